"""Breaks are taken wherever their entity is. Any other missing position or duration is refused."""

import json
import tracemalloc

import numpy as np
import pytest

import allocenv
from allocenv.core.solving.clock import counted
from allocenv.tools.missions.document import plan_json
from allocenv.utils.errors import InputError
from tests.reference.mission_judge import Judge, most_value
from tests.support.notes import words
from tests.support.random_missions import drawn_mission

pytestmark = pytest.mark.slow

LUNCH = {"id": "lunch", "entity": "Ana", "time_window": [180, 270], "work": 30, "value": 100}


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def plan(mission, **options):
    with open("mission.json", "w") as file:
        json.dump(mission, file)
    return allocenv.plan("missions", "mission.json", seconds=0.05, **options)


def job(name, x, work=180, y=0):
    return {"id": name, "x": x, "y": y, "work": work}


def day(*tasks, **settings):
    return {"entities": [{"id": "Ana", "x": 0, "y": 0}], "tasks": list(tasks), **settings}


def starts(result):
    return {service.task: service.starts for service in result.document.services}


def with_breaks(rng, most_people, most_tasks):
    mission = drawn_mission(rng, most_people, most_tasks)
    if "travel_times" in mission and "place" not in mission["tasks"][0]:
        for place, record in enumerate([*mission["entities"], *mission["tasks"]]):
            record["place"] = place

    for index in range(rng.integers(1, most_people + 2)):
        person = mission["entities"][rng.integers(len(mission["entities"]))]
        start, work, slack = rng.integers(0, (200, 40, 100)).tolist()
        pause = {"id": f"break {index}", "entity": person["id"], "work": work, "value": int(rng.integers(1, 100))}
        if rng.random() < 0.2:
            mission["tasks"][0]["after"] = pause["id"]
        mission["tasks"].append(pause | {"time_window": [start, start + work + slack]})
    return mission


def test_a_break_is_taken_at_the_last_job_and_the_journey_follows_it():
    result = plan(day(job("a", 50), job("b", 60), LUNCH, horizon=510, return_home=True), out="plan")

    assert sorted(starts(result).values()) in ([50, 230, 270], [60, 240, 280])
    assert result.document.travel == 120
    assert "lunch" in words(result.notes)


def test_a_break_is_no_way_to_skip_a_journey():
    result = plan(day(job("east", 50), job("west", -50), LUNCH, horizon=500))

    assert len(starts(result)) == 2


def test_replanning_goes_on_from_the_place_of_the_break():
    mission = day(job("a", 50) | {"deadline": 230}, job("b", 60), LUNCH)
    plan(mission, out="plan")

    for now in (100, 240):
        assert starts(plan(mission, current="plan/plan.json", now=now)) == pytest.approx(
            {"a": 50, "lunch": 230, "b": 270}
        )


@pytest.mark.parametrize("seed", range(60))
def test_plans_with_breaks_keep_every_rule(seed):
    mission = with_breaks(np.random.default_rng(seed), most_people=4, most_tasks=15)

    with counted():
        assert Judge(mission).faults(json.loads(plan_json(plan(mission).document))) == []


@pytest.mark.parametrize("seed", range(30))
def test_tiny_missions_with_breaks_are_served_as_well_as_possible(seed):
    mission = with_breaks(np.random.default_rng(seed), most_people=2, most_tasks=3)

    with counted():
        assert plan(mission).document.value == pytest.approx(most_value(mission))


def test_entities_without_positions_start_at_their_first_tasks():
    result = plan({"entities": [{"id": "Ana"}], "tasks": [job("a", 5000), job("b", 5010)]}, out="plan")

    assert sorted(starts(result).values()) == [0, 190]
    assert "first task" in words(result.notes)


@pytest.mark.parametrize(
    ("mission", "message"),
    [
        (day(job("a", 1), {"id": "b", "work": 5}), r"tasks\[1\], position.*since a has one"),
        (day({"id": "b", "work": 5}), r"tasks\[0\], position.*since Ana has"),
        (day(job("a", 1), LUNCH | {"id": "dentist"}), r"tasks\[1\], position.*an id such as `break 1`"),
        (day(job("a", 1), LUNCH | {"id": "breaker at the lunch room"}), "A break needs none if"),
        (day(job("a", 1), LUNCH | {"needs": {"gas": 1}}), "A break needs none if"),
        (day(job("a", 1), entities=[{"id": "Ana", "x": 1, "y": 1}, {"id": "Ben"}]), r"entities\[1\], position"),
        (day(job("a", 1), entities=[{"id": "Ana"}], return_home=True), "it has to return there"),
        (day(job("a", 1), {"id": "b", "x": 1, "y": 1}), r"tasks\[1\], work"),
    ],
)
def test_a_gap_among_positions_or_durations_is_refused(mission, message):
    with pytest.raises(InputError, match=message):
        plan(mission)


def test_points_that_may_be_degrees_need_the_option():
    mission = day(job("a", 43.5, y=62.5), entities=[{"id": "Ana", "x": 41.5, "y": 62.5}])

    with pytest.raises(InputError, match="--coordinates plane"):
        plan(mission)
    assert starts(plan(mission, coordinates="plane")) == {"a": 2}
    assert starts(plan(mission, coordinates="lonlat"))["a"] == pytest.approx(133.5, abs=0.1)
    allocenv.make_problem("missions", source="mission.json", coordinates="plane").sample_instance(
        np.random.default_rng()
    )


def test_the_environment_refuses_a_break():
    plan(day(job("a", 1), LUNCH))

    with pytest.raises(InputError, match="Only the search"):
        allocenv.make("missions", source="mission.json")


def test_the_matrix_exists_once_on_any_number_of_cores(monkeypatch):
    monkeypatch.setattr("allocenv.problems.missions.routing.planner.usable_cores", lambda: 8)
    people = [{"id": f"p{index}", "x": index, "y": 0} for index in range(10)]
    jobs = [job(f"j{index}", index * 7919 % 300, 10, index * 104729 % 307) for index in range(1500)]
    plan(day(*jobs[:50], horizon=100))  # imports and compiles

    tracemalloc.start()
    try:
        plan({"entities": people, "tasks": jobs, "horizon": 100})
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak_bytes < 2 * 8 * 1510**2


@pytest.mark.parametrize("name", ["break 1", "lunch Ana", "Ana's lunch break", "lunchA", "PAUSE_2"])
def test_a_break_is_known_by_its_name(name):
    assert name in starts(plan(day(job("a", 1), LUNCH | {"id": name})))


@pytest.mark.parametrize(
    ("mission", "fields"),
    [
        (day(job("a", 1), entities=[{"id": "Ana", "shift_end": 960}]), r"id, abilities, .*`available`, as in"),
        (day(job("a", 1) | {"open_min": 480}), r"id, needs, .* work, .*`time_window`, as in .*--carry open_min"),
    ],
)
def test_an_unknown_field_is_shown_those_that_exist(mission, fields):
    with pytest.raises(InputError, match=fields):
        plan(mission)
