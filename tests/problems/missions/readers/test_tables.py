"""Missions from pairs of tables: what is read, and the messages for bad ones."""

import pytest

from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.utils.errors import InputError

PEOPLE = "id,cost,ability_1,ability_2,x,y\nann,1.5,3,0.5,0,0\nbob,2,4,1,1,2\n"
JOBS = "id,value,need_1,need_2,x,y,work,arrival\nfirst,10,5,1,2,2,1,3\nsecond,7,9,9,0,1,2,0\n"


def csv_files(tmp_path, people=PEOPLE, jobs=JOBS):
    (tmp_path / "entities.csv").write_text(people)
    (tmp_path / "tasks.csv").write_text(jobs)
    return tmp_path / "entities.csv", tmp_path / "tasks.csv"


def test_amounts_are_read_in_thousandths_if_some_are_fractions(tmp_path):
    file = read_mission_file(*csv_files(tmp_path))

    assert file.amounts(file.entities, "abilities").tolist() == [[3000, 500], [4000, 1000]]
    assert file.amounts(file.tasks, "needs").tolist() == [[5000, 1000], [9000, 9000]]
    assert [task["work"] for task in file.tasks] == [1.0, 2.0]


@pytest.mark.parametrize(
    ("people", "jobs", "message"),
    [
        (PEOPLE.replace("4,1", "-4,1"), JOBS, r"entities\.csv: line 3, ability_1: found '-4'"),
        (PEOPLE.replace("4,1", "4,nan"), JOBS, r"entities\.csv: line 3, ability_2: found 'nan'"),
        (PEOPLE.replace("bob", "ann"), JOBS, r"line 3, id: found 'ann', expected a unique id"),
        (PEOPLE, JOBS.replace("2,2,1,3", "nan,2,1,3"), r"tasks\.csv: line 2, x: found 'nan', expected a finite"),
        (PEOPLE, JOBS.replace("5,1,2", "5,-1,2"), r"tasks\.csv: line 2, need_2: found '-1'"),
        (PEOPLE, JOBS.replace("5,1,2,2", "0,0,2,2"), r"tasks\.csv: line 2, needs: .* at least one above 0"),
        (
            PEOPLE,
            JOBS.replace("arrival", "arival"),
            r"tasks\.csv: line 2: found 'arival', expected one of id, .*did you mean 'arrival'",
        ),
        (PEOPLE, JOBS + "third,1\n", r"tasks\.csv: line 4: found '2 cells', expected 8"),
        (
            PEOPLE,
            "id,value,need_3\nfirst,10,5\n",
            r"line 2, needs: found '3', expected an ability that an entity has: 1, 2",
        ),
        (PEOPLE, JOBS.replace("value", "worth"), r"found 'worth'.* did you mean 'value'"),
    ],
)
def test_a_bad_table_is_reported_by_file_line_and_field(tmp_path, people, jobs, message):
    with pytest.raises(InputError, match=message):
        read_mission_file(*csv_files(tmp_path, people, jobs))


def test_a_table_with_both_a_list_of_needs_and_columns_of_needs_is_rejected(tmp_path):
    people = "id,ability_electric,ability_plumbing\nann,1,1\n"
    jobs = "id,needs,need_plumbing\nsink,electric,1\n"

    with pytest.raises(InputError, match=r"tasks\.csv: line 1, column: found 'need_plumbing'.* or `needs`, not both"):
        read_mission_file(*csv_files(tmp_path, people, jobs))


def test_a_location_next_to_lon_and_lat_is_a_description(tmp_path):
    file = read_mission_file(*csv_files(tmp_path, "id,lon,lat\nann,8,50\n", "lon,lat,location\n8,51,cellar\n"))

    assert file.tasks[0].carried_fields == {"location": "cellar"}


@pytest.mark.parametrize(("preamble", "line"), [("", 1), ("sep=,\n", 2), ("\n\n", 3)])
def test_two_columns_for_one_need_are_rejected_at_the_header_line(tmp_path, preamble, line):
    with pytest.raises(InputError, match=f"line {line}, column: found 'skill_1', expected only one column"):
        read_mission_file(*csv_files(tmp_path, jobs=f"{preamble}need_1,skill_1\n1,2\n"))


def test_decimal_commas_are_converted_in_lists_of_numbers_but_not_of_names(tmp_path):
    people = 'id;abilities;available\n1,5;"1,5;2,5";"0,5;7,5"\n'
    file = read_mission_file(*csv_files(tmp_path, people, 'needs;entity\n"0,5;1";1,5\n'))

    assert file.entities[0]["abilities"] == [1.5, 2.5]
    assert file.entities[0]["available"] == (0.5, 7.5)
    assert file.tasks[0]["needs"] == [0.5, 1.0]
    assert file.tasks[0]["entity"] == ["1,5"]


def test_abilities_match_in_any_spelling_unless_one_list_has_both(tmp_path):
    people = "abilities\nHeat pump;C;c\nheat-pump\n"
    file = read_mission_file(*csv_files(tmp_path, people, "need_HEAT_PUMP,need_c\n1,2\n"))

    assert file.abilities == ("Heat pump", "C", "c")
    assert [entity["abilities"] for entity in file.entities] == [[1, 1, 1], [1, 0, 0]]
    assert file.tasks[0]["needs"] == [1, 0, 2]


def test_a_users_ability_named_anyone_stays_distinct(tmp_path):
    file = read_mission_file(*csv_files(tmp_path, "abilities\nanyone\ngas\n", "id\nvisit\n"))

    assert file.abilities == ("anyone", "gas", "anyone_")


@pytest.mark.parametrize(
    ("people", "message"),
    [
        ("abilities\nelectric\n", "found 'electrik', expected an ability that an entity has: electric; did you"),
        ("abilities\n1;2\n", r"found 'gas', expected an ability that an entity has: 1, 2\.$"),
    ],
)
def test_an_unknown_need_lists_only_the_abilities_of_entities(tmp_path, people, message):
    with pytest.raises(InputError, match=message):
        read_mission_file(*csv_files(tmp_path, people, "needs\ngas\nelectrik\n"))


def test_similar_needs_that_nobody_has_are_not_typos_of_each_other(tmp_path):
    file = read_mission_file(*csv_files(tmp_path, "abilities\nelectric\n", "needs\ngas_a\ngas_b\n"))

    assert file.abilities == ("electric", "gas_a", "gas_b")


def abilities_of(folder, first, second):
    (folder / "people.csv").write_text(f"id,abilities\nAna,{first}\nBen,{second}\n")
    (folder / "jobs.csv").write_text(f"id,needs\nweld,{first}\n")
    return read_mission_file(folder / "people.csv", folder / "jobs.csv").abilities


def test_a_hyphen_in_an_ability_is_a_space(tmp_path):
    assert abilities_of(tmp_path, "A-12", "A1-2") == ("A-12", "A1-2")
    assert abilities_of(tmp_path, "First-Aid", "first aid") == ("First-Aid",)


def test_symbols_that_differ_only_in_case_are_refused(tmp_path):
    with pytest.raises(InputError, match="line 3, abilities: found 'mW', expected 'MW'"):
        abilities_of(tmp_path, "MW", "mW")
