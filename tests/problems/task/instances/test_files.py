"""Mission files as instances of `task`: what is read, and the messages for bad ones."""

import json

import numpy as np
import pytest

from allocenv.problems.missions.instances.example import example_mission
from allocenv.problems.task.instance import build_instance, find_impossible_tasks
from allocenv.problems.task.instances.files import read_instance
from allocenv.problems.task.problem import TaskAllocation
from allocenv.utils.errors import InputError

ENTITIES = [{"id": "a", "cost": 1, "abilities": [3]}, {"id": "b", "cost": 2, "abilities": [4]}]
TASK = {"id": "t", "value": 5, "needs": [6]}


@pytest.fixture
def write_file(tmp_path):
    """A function that writes a small mission with some fields replaced, and returns its path."""

    def write(**fields):
        path = tmp_path / "mission.json"
        path.write_text(json.dumps({"slots": 2, "entities": ENTITIES, "tasks": [TASK]} | fields))
        return str(path)

    return write


def with_entity(**fields):
    return {"entities": [ENTITIES[0], ENTITIES[1] | fields]}


def with_task(**fields):
    return {"tasks": [TASK | fields]}


def test_a_file_is_a_source_of_the_problem(write_file):
    problem = TaskAllocation(source=write_file())

    assert problem.sizes.slots == 3
    assert problem.sample_instance(np.random.default_rng(0)).entity_names == ("a", "b")


def test_fractions_are_read_in_thousandths_and_tasks_are_sorted_by_arrival(write_file):
    entities = [{"abilities": [3, 0.5]}, {"abilities": [4, 1]}]
    first = {"id": "first", "needs": [5, 1], "work": 1, "arrival": 3}
    second = {"id": "second", "needs": [9, 9], "work": 2, "arrival": 0}

    instance = read_instance(write_file(entities=entities, tasks=[first, second]))

    assert instance.ability.tolist() == [[3000, 500], [4000, 1000]]
    assert instance.task_names == ("second", "first")
    assert instance.need.tolist() == [[9000, 9000], [5000, 1000]]
    assert find_impossible_tasks(instance.ability, instance.need, instance.owner).tolist() == [0]
    assert instance.work.tolist() == [2.0, 1.0]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        (with_entity(abilities=[4, 1]), r"entities\[1\], abilities: found '2 abilities', expected 1"),
        (with_entity(cost=-1), r"entities\[1\], cost: found -1"),
        (with_entity(speed=3), r"entities\[1\]: found 'speed'"),
        (with_task(owner="zoe"), r"tasks\[0\], owner: found 'zoe', expected the id of an entity"),
        (with_task(needs=[]), r"tasks\[0\], needs: found \[\]"),
        (with_task(deadline=100), r"tasks\[0\], deadline: found 100.*`task` supports"),
        (with_task(value=None), r"tasks\[0\], value: found None"),
        ({"tasks": []}, r"tasks: found \[\]"),
        ({"slots": 0}, r"slots: found 0"),
        ({"slots": "two"}, r"slots: found 'two'"),
        ({"horizon": 0}, r"horizon: found 0.0, expected a time above 0"),
        ({"speed": 0}, r"speed: found 0"),
        ({"decay": 1.5}, r"decay: found 1.5, expected the share of its value"),
        ({"preset": "grid"}, r"preset: found 'grid', expected one of rbf"),
        ({"return_home": True}, r"return_home: found True"),
        ({"coordinates": "lonlat", "travel_times": [[0]]}, "Convert degrees to kilometres"),
        (with_task(arrival=1.6e9) | {"horizon": 1440}, r"horizon: found 1440.0, expected a Unix time after"),
        ({"tasks": [TASK | {"arrival": 1.6e9}, TASK | {"id": "u", "arrival": 5}]}, r"found 5.0, expected a Unix time"),
    ],
)
def test_a_bad_field_is_named(write_file, fields, message):
    with pytest.raises(InputError, match=message):
        read_instance(write_file(**fields))


def test_broken_json_is_reported_with_its_line(tmp_path):
    path = tmp_path / "mission.json"
    path.write_text('{"slots": 2,\n "entities": [}')

    with pytest.raises(InputError, match="line 2"):
        read_instance(str(path))


def test_a_file_with_time_windows_is_referred_to_the_problem_instances(tmp_path):
    path = tmp_path / "mission.json"
    path.write_text(json.dumps(example_mission(np.random.default_rng(0))))

    with pytest.raises(InputError, match="use the problem `missions`"):
        read_instance(str(path))


@pytest.mark.parametrize(
    ("fields", "message"),
    [({"xy": [[np.nan, 0]]}, "xy 0"), ({"owner": 3}, "owner of task 0"), ({"need": [[-1]]}, "need 0")],
)
def test_an_instance_is_checked_when_it_is_built(fields, message):
    valid_fields = {"cost": [1], "ability": [[1]], "value": [1], "need": [[1]], "slots": 1}

    with pytest.raises(InputError, match=message):
        build_instance(**valid_fields | fields)
