"""Tables are read as spreadsheets export them."""

import pytest

from allocenv.utils.errors import InputError
from allocenv.utils.files.tables import read_cells, read_records


@pytest.mark.parametrize(
    "text",
    [
        'id,km,place\na,7.5,"Basel, Süd"\n\nb,1234.5,\n',
        'id ; km;place;;\r\n a;7,5;"Basel, Süd";;\r\n;;;;\r\nb;1.234,5;;;\r\n',
        "id\tkm\tplace\na\t7,5\tBasel, Su\u0308d\n\nb\t1234,5\t\n",
    ],
)
def test_separators_decimal_commas_and_empty_lines_make_no_difference(text: str) -> None:
    expected = [(2, {"id": "a", "km": "7.5", "place": "Basel, Süd"}), (4, {"id": "b", "km": "1234.5", "place": ""})]

    assert list(read_records("a.csv", text)) == expected


def test_cells_can_be_read_verbatim() -> None:
    assert next(read_records("a.csv", "km\tid\n7,5\ta", as_written=True))[1]["km"] == "7,5"


def test_line_numbers_count_breaks_within_quotes_and_the_line_that_names_the_separator() -> None:
    assert list(read_cells("a.csv", 'sep=;\nid;place\na;"Basel\nSüd"\nb;x\n')) == [
        (2, ["id", "place"]),
        (3, ["a", "Basel\nSüd"]),
        (5, ["b", "x"]),
    ]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("id;x;id\na;1;2\n", "a.csv: line 1, column: found 'id', expected each column once"),
        ("id;x\na;1\nb\n", "a.csv: line 3: found '1 cells', expected 2"),
        ("id;x\na;1\nb;2;3\n", "a.csv: line 3: found '3 cells', expected 2"),
        ('id;x\n"a;1\nb;2\n', "a.csv: line 2: found"),
    ],
)
def test_errors_name_the_line(text: str, expected: str) -> None:
    with pytest.raises(InputError) as caught:
        list(read_records("a.csv", text))
    assert str(caught.value).startswith(expected)


@pytest.mark.parametrize("text", ["id\tkm\na\t1,200\n", "id;km\na;1.200\nb;7,5\n"])
def test_a_mark_that_may_separate_thousands_is_refused(text: str) -> None:
    with pytest.raises(InputError, match=r"line 2: found '1.200', expected .* write 1200 or 1.2000"):
        list(read_records("a.csv", text))


@pytest.mark.parametrize("text", ["id\tkm\na\t1,200\nb\t7,5\n", "id;km\na;1,200\n", "id;km\na;1.200\nb;7.5\n"])
def test_a_mark_is_a_decimal_mark_if_the_rest_of_the_table_shows_it(text: str) -> None:
    assert float(next(read_records("a.csv", text))[1]["km"]) == 1.2
