"""`read_table` finds the header and the columns, and refuses whatever has two readings."""

import json

import pytest

from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import MAX_COMPARED_FRACTIONS
from allocenv.utils.files.numbers import with_plain_numbers
from allocenv.utils.files.records import read_tables
from allocenv.utils.files.tables import BATCH_ROWS, read_table

FIELDS = ("id", "km", "place")


def read(text, whole=(), **options):
    return list(with_plain_numbers(read_table("a.csv", text.encode(), FIELDS, **options), ["km"], whole).records())


@pytest.mark.parametrize(
    "text",
    [
        'id,km,place\na,7.5,"Basel, Süd"\n\nb,1234.5,\n',
        'id,km,place\na,"7,5","Basel, Süd"\n\nb,"1,234.5",\n',
        'id ; km;place;;\r\n a;7,5;"Basel, Süd";;\r\n;;;;\r\nb;1.234,5;;;\r\n',
        "id\tkm\tplace\na\t7,5\tBasel, Su\u0308d\n\nb\t1234,5\t\n",
        ',ID,Km,PLACE\n0,a,7.5,"Basel, Süd"\n,ID,Km,PLACE\n1,b,1 234.5,\n',
    ],
)
def test_separators_decimal_commas_and_empty_lines_make_no_difference(text):
    assert read(text) == [
        (2, {"id": "a", "km": "7.5", "place": "Basel, Süd"}),
        (4, {"id": "b", "km": "1234.5", "place": ""}),
    ]


def test_text_keeps_its_commas():
    assert read("km;id\n7,5;7,5") == [(2, {"km": "7.5", "id": "7,5"})]


def test_line_numbers_count_titles_and_breaks_within_quotes():
    text = 'sep=;\n"Best" places, by km\nid;place\na;"Basel\nSüd"\n' + "b;x\n" * 2 * BATCH_ROWS

    assert [line for line, _ in read(text)] == [4, *range(6, 6 + 2 * BATCH_ROWS)]


def test_a_table_within_a_cell_is_not_the_header():
    assert read('id\n"see\nid|km|place\n"\n') == [(2, {"id": "see\nid|km|place"})]


def test_a_single_column_may_hold_semicolons():
    assert read("Our places\n\nplace\na;km\n") == [(4, {"place": "a;km"})]


def test_an_exact_name_outranks_another_spelling():
    assert read("KM,km\n1,2\n") == [(2, {"KM": "1", "km": "2"})]


def test_a_column_of_ever_new_fractions_keeps_its_order():
    cells = [f"{row}.5" for row in range(2 * MAX_COMPARED_FRACTIONS)] + ["0.5", "7"]

    assert read_table("a.csv", "\n".join(["km", *cells]).encode(), FIELDS).column("km").tolist() == cells


def test_a_cell_may_have_any_length():
    assert len(read(f"id,place\na,{'x' * 10**6}\n")[0][1]["place"]) == 10**6


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("id;x;id\na;1;2\n", "line 1, column: found 'id', expected each column once"),
        ("ID;Id\na;1\n", "line 1, column: found 'id', expected each column once"),
        ("id;x\na;1\nb\n", "line 3: found '1 cells', expected 2"),
        ("id;x\na;1\nb;2;3\n", "line 3: found '3 cells', expected 2"),
        ('id;x\n"a;1\nb;2\n', "line 2: found"),
        ("id,km,\na,1,\nb,2,urgent\n", "line 3, field 3: found 'urgent', expected an empty cell"),
        ("id,km\na,1\n,\nExported by Ana,\n", "line 4: found 'Exported by Ana', expected data, and no remark"),
        ("id;km\n1.1;1.200\n1.2;480\n", "line 2, field km: found '1.200', expected a number that has only one"),
        ('id,km\n"1,2","1,200"\nb,7.5\n', "line 2, field km: found '1,200', expected a number that has only one"),
        ("id\tkm\na\t1,200\n", "line 2, field km: found '1,200', expected a number that has only one reading"),
        ("id;km\na;1.200\nb;7,5\n", "line 2, field km: found '1.200', expected a number that has only one reading"),
        ("id;km\na;1.200\n", "line 2, field km: found '1.200', expected a number that has only one reading"),
        ("i\0d\0\n\0", "line 1: found '\\x00', expected UTF-8 text"),
    ],
)
def test_errors_name_the_line(text, expected):
    with pytest.raises(InputError) as caught:
        read(text)
    assert str(caught.value).startswith(f"a.csv: {expected}")


@pytest.mark.parametrize(
    "text",
    [
        "a,1\nid,km\nz,2",
        "a,1\n,\nid,km\nz,2",
        "a,,Basel\nid,km,place\nz,2,Zug",
        "a,1,\nid,km,place\nz,2,Zug",
        "a,Basel\nid,place\nz,Zug",
        "a,\nid,km\ny,\nz,2",
        "Ana\nid\nPaulo",
    ],
)
def test_a_row_of_data_above_the_header_is_refused(text):
    with pytest.raises(InputError, match=r"line 1: .* no data above the header"):
        read(text)


@pytest.mark.parametrize(
    "title", ["Week 12,,", "Week 12", ",Trips,", "Site,North,", "Exported,,Monday\n,,", "#TYPE Trip"]
)
def test_a_title_is_skipped(title):
    assert [cells["id"] for _, cells in read(f"{title}\nid,km,place\na,1,Zug\n")] == ["a"]


@pytest.mark.parametrize(
    ("rows", "line"),
    [
        ("a,10,1\nb,20,2\nc,45,4\nYhteensä,75,7", 5),
        ("a,10,1\nb,20,2\nc,45,4\n,75,7", 5),
        ("a,10,x\nb,20,y\nc,45,z\nAll,75,", 5),
        ("All,75,7\na,10,1\nb,20,2\nc,45,4", 2),
        ("a,10,1\nb,20,2\nTotal,75,7\nz,45,4", 4),
        ("a,0:30,x\nb,1:00,y\nc,0:45,z\nAll,2:15,", 5),
        ("a,10,1\nb,20,5\nZusammen,30,6", 4),
        ("a,10,x\nb,20,y\nTotal,30,", 4),
        ("a,1,x\nb,2,x\nx Total,3,\nc,4,y\ny Total,4,\nGrand Total,7,", 7),
    ],
)
def test_a_row_of_totals_is_known_by_its_sums(rows, line):
    with pytest.raises(InputError, match=f"line {line}: .* holds the sums"):
        read(f"id,km,place\n{rows}\n")


@pytest.mark.parametrize("rows", ["a,16,64\nb,16,64\nAverage,16,64", "a,10,1\nb,20,3\nTotal,30,4\nMean:,15,2"])
def test_a_last_row_of_averages_is_refused(rows):
    with pytest.raises(InputError, match="no row of averages"):
        read(f"id,km,place\n{rows}\n")


@pytest.mark.parametrize(
    "rows",
    [
        "a,10,x\nb,20,y\nc,30,z",
        "a,16,64\nb,16,64\nlarge,32,128",
        "a,16,64\nb,16,64\nlarge,48,192\nc,16,64",
        "Imran,,gas\nPaulo,,gas\nSuma,,roofing",
        "a,1,1\nb,2,2\nTotal Energies,45,4",
        "sum,3,8\nproduct,5,8\naverage,7,8",
        "a,1,x\nSuma,2,y\nc,1,z",
        "a,0,0\nb,0,0\nc,0,0\nd,0,0",
    ],
)
def test_neither_a_name_nor_a_likely_sum_makes_a_row_of_totals(rows):
    assert len(read(f"id,km,place\n{rows}\n")) == len(rows.splitlines())


@pytest.mark.parametrize("text", ["id\tkm\na\t1,200\nb\t7,5\n", "id;km\na;1,200\n", "id;km\na;1.200\nb;7.5\n"])
def test_a_mark_is_a_decimal_mark_if_the_rest_of_the_table_shows_it(text):
    assert float(read(text)[0][1]["km"]) == 1.2


def test_a_count_has_no_decimals():
    assert [cells["km"] for _, cells in read("id;km\na;1.000\nb;2.345\n", whole=["km"])] == ["1000", "2345"]


def test_a_surplus_cell_in_some_rows_may_be_a_shift():
    assert len(read("id,km\na,1,\nb,2,\n", row_length="same")) == 2
    with pytest.raises(InputError, match="line 3: found '3 cells', expected 2"):
        read("id,km\na,1\nb,2,\n", row_length="same")


def test_json_values_keep_their_types_and_records_their_lines(tmp_path):
    records = [{"ID": 1}, {"km": 2}, {"ID": True}, {"ID": 1.0}, {"ID": [1]}, {"ID": "1"}]
    (tmp_path / "a").write_text("\n".join(map(json.dumps, records)))

    ids, lengths = read_tables(str(tmp_path / "a"), FIELDS)

    assert repr(ids.column("id").tolist()) == "[1, True, 1.0, [1], '1']"
    assert (ids.lines.tolist(), lengths.lines.tolist()) == ([1, 3, 4, 5, 6], [2])


@pytest.mark.parametrize(
    "text",
    [
        "id,km,place\na,10,1\nb,20,3\nc,5,1\nTotal,30,4",
        "id,km,place\na,10,1\nTOTAL:,7,-",
        "id,km,place\na,10,x\nb,20,y\nGrand total,,",
        "id,km,place\na,10,1\nb,20,3\nSubtotal (2),31,4\nc,5,1",
        "km,id\n10,a\n20,b\n35,Summe",
        ",id,km\n0,a,10\n1,b,20\n2,Total,35 km",
    ],
)
def test_a_row_called_total_is_refused_whatever_its_numbers(text):
    with pytest.raises(InputError, match="no row of totals"):
        read(text)


@pytest.mark.parametrize(
    "text",
    [
        "id,km,place\na,10,north\nTotal,7,south",
        "id,place,km\n1,Bakery,10\n2,Total,7",
        "id,km\na,10\ntotal,7\nb,4",
        "id,km\na,10\ntotal-01,7",
    ],
)
def test_data_with_such_a_name_is_read(text):
    assert len(read(text)) == text.count("\n")


@pytest.mark.parametrize(
    "text", ["Ana Berg,\nid,place\nTom,north\nPaulo,south", "Ana,\nid,km\nPaulo,1\nTom,2", "Ana\nid,place\nPaulo,north"]
)
def test_a_name_without_other_cells_above_the_header_is_refused(text):
    with pytest.raises(InputError, match="no data above the header"):
        read(text)


@pytest.mark.parametrize("separator", "\t|")
def test_no_decimal_mark_goes_with_tabs_or_bars(separator):
    with pytest.raises(InputError, match=r"write 1024 or 1\.0240"):
        read("id,km\na,1.024\nb,512".replace(",", separator))
    assert len(read("id,km\na,1.024\nb,0.5".replace(",", separator))) == 2
