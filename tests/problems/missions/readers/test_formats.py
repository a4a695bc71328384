"""Missions from files: what is read, and what is said about bad ones."""

import json

import numpy as np
import pytest

from allocenv.problems.missions.instances.example import example_mission
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.task.instances.files import read_mission, to_mission
from allocenv.problems.task.mission import build_mission
from allocenv.problems.task.problem import Task
from allocenv.utils.errors import InputError

PEOPLE = "id,cost,ability_1,ability_2,x,y\nann,1.5,3,0.5,0,0\nbob,2,4,1,1,2\n"
JOBS = "id,value,need_1,need_2,x,y,work,arrival\nfirst,10,5,1,2,2,1,3\nsecond,7,9,9,0,1,2,0\n"


def csv_files(tmp_path, people=PEOPLE, jobs=JOBS):
    (tmp_path / "entities.csv").write_text(people)
    (tmp_path / "tasks.csv").write_text(jobs)
    return tmp_path / "entities.csv", tmp_path / "tasks.csv"


def read(*paths):
    return to_mission(read_mission_file(*paths))


def record(**changes):
    content = {
        "slots": 2,
        "entities": [{"id": "a", "cost": 1, "abilities": [3]}, {"id": "b", "cost": 2, "abilities": [4]}],
        "tasks": [{"id": "t", "value": 5, "needs": [6]}],
    }
    for path, value in changes.items():
        *parents, last = path.split("__")
        table = content
        for key in parents:
            table = table[int(key) if key.isdigit() else key]
        table[int(last) if last.isdigit() else last] = value
    return content


def test_tables_give_a_mission_in_thousandths_where_they_have_fractions(tmp_path):
    mission = read(*csv_files(tmp_path))
    assert mission.ability.tolist() == [[3000, 500], [4000, 1000]]
    assert mission.task_names == ("second", "first")  # by arrival
    assert mission.need.tolist() == [[9000, 9000], [5000, 1000]]
    assert mission.impossible_tasks.tolist() == [0]
    assert mission.work.tolist() == [2.0, 1.0]


def test_a_problem_begins_at_a_file(tmp_path):
    (tmp_path / "mission.json").write_text(json.dumps(record()))
    problem = Task(source=str(tmp_path / "mission.json"))
    assert problem.sizes.slots == 3
    assert problem.sample_instance(np.random.default_rng(0)).entity_names == ("a", "b")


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
def test_a_bad_table_is_told_by_file_line_and_field(tmp_path, people, jobs, message):
    with pytest.raises(InputError, match=message):
        read(*csv_files(tmp_path, people, jobs))


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"tasks__0__owner": "zoe"}, r"tasks\[0\], owner: found 'zoe', expected the id of an entity"),
        ({"entities__1__abilities": [4, 1]}, r"entities\[1\], abilities: found '2 abilities', expected 1"),
        ({"entities__1__cost": -1}, r"entities\[1\], cost: found -1"),
        ({"entities__1__speed": 3}, r"entities\[1\]: found 'speed'"),
        ({"tasks__0__needs": []}, r"tasks\[0\], needs: found \[\]"),
        ({"tasks": []}, r"tasks: found 0"),
        ({"slots": 0}, r"slots: found 0"),
        ({"horizon": 100}, r"horizon: found 100.*benchmark rules"),
        ({"tasks__0__deadline": 100}, r"tasks\[0\], deadline: found 100.*benchmark rules"),
        ({"slots": "two"}, r"slots: found 'two'"),
        ({"tasks__0__value": None}, r"tasks\[0\], value: found None"),
    ],
)
def test_bad_json_is_told_by_file_and_field(tmp_path, changes, message):
    (tmp_path / "mission.json").write_text(json.dumps(record(**changes)))
    with pytest.raises(InputError, match=message):
        read(tmp_path / "mission.json")


def test_broken_json_is_told(tmp_path):
    path = tmp_path / "mission.json"
    path.write_text('{"slots": 2,\n "entities": [}')
    with pytest.raises(InputError, match="line 2"):
        read(path)


def test_a_mission_is_checked_when_it_is_built():
    with pytest.raises(InputError, match="xy 0"):
        build_mission([1], [[1]], [1], [[1]], slots=1, xy=[[np.nan, 0]])
    with pytest.raises(InputError, match="owner of task 0"):
        build_mission([1], [[1]], [1], [[1]], slots=1, owner=3)
    with pytest.raises(InputError, match="need 0"):
        build_mission([1], [[1]], [1], [[-1]], slots=1)


@pytest.mark.parametrize(
    "params",
    [
        {"preset": "vm"},
        {"mode": "exact"},
        {"n_entities": 0},
        {"n_tasks": (5, 2)},
        {"n_slots": (1, 2, 3)},
        {"horizon": -1.0},
        {"gamma_per_time": 1.5},
        {"arrivals": -1.0},
        {"preset": "almighty", "n_entities": 3},
        {"step_limit": 0},
    ],
)
def test_bad_parameters_are_refused(params):
    with pytest.raises(ValueError, match="Expected"):
        _ = Task(**params).missions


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


def test_a_file_with_time_windows_is_referred_to_the_problem_missions(tmp_path):
    path = tmp_path / "mission.json"
    path.write_text(json.dumps(example_mission(np.random.default_rng(0))))

    with pytest.raises(InputError, match="use the problem `missions`"):
        read_mission(str(path))
