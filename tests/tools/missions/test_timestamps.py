"""Missions in Unix time are planned as exactly as any other, and their plans are in Unix time too."""

import json

import pytest

import allocenv
from tests.support.paths import DATA

WEEK = DATA / "cases" / "task" / "epoch_week.json"
MONDAY = 1_767_600_000
SHIFT = {"id": "ann", "available": [MONDAY, MONDAY + 28_800]}


@pytest.fixture
def plan(tmp_path):
    """Plan a mission with one entity, and return the plan's document."""

    def call(entity, *tasks, **options):
        file = tmp_path / "mission.json"
        file.write_text(json.dumps({"entities": [entity], "tasks": tasks}))
        return allocenv.plan("missions", file, seconds=0.01, **options).document

    return call


def test_a_week_is_served_within_its_windows_and_shifts():
    mission = json.loads(WEEK.read_text())
    windows = {task["id"]: task["time_window"] for task in mission["tasks"]}
    shifts = {entity["id"]: entity["available"] for entity in mission["entities"]}

    document = allocenv.plan("missions", WEEK, seconds=0.1).document

    assert len(document.services) == 30
    for service in document.services:
        assert windows[service.task][0] <= service.starts < service.done <= windows[service.task][1]
    for entity, visits in document.itineraries().items():
        assert shifts[entity][0] <= visits[0].journey.leaves < visits[-1].journey.arrives <= shifts[entity][1]


def test_a_deadline_that_is_missed_by_a_second_is_missed(plan):
    document = plan(SHIFT, {"work": 601, "deadline": MONDAY + 600})

    (unserved,) = document.unserved
    assert f"it can end at {MONDAY + 601}.00 at the earliest, but must end by {MONDAY + 600}.00" in unserved.reason


def test_an_entity_without_a_shift_leaves_in_time_for_the_first_window(plan):
    (service,) = plan({"id": "ann", "x": 0}, {"x": 900, "work": 600, "time_window": [MONDAY, MONDAY + 600]}).services

    assert (service.team[0].leaves, service.starts) == (MONDAY - 900, MONDAY)


def test_milliseconds_and_a_horizon(plan):
    start = 1000 * MONDAY
    entity = {"available": [start, start + 10_000]}
    document = plan(entity, {"work": 3000, "arrival": 0}, {"work": 3000}, horizon=start + 5000)

    assert [(service.starts, service.done) for service in document.services] == [(start, start + 3000)]


def test_the_rest_of_a_day_is_replanned(plan, tmp_path):
    first = {"id": "first", "work": 600, "latest_start": MONDAY}
    plan(SHIFT, first, out=tmp_path / "morning")
    current = tmp_path / "morning" / "plan.json"

    document = plan(SHIFT, first, {"id": "new", "work": 60}, current=current, now=MONDAY + 900)

    assert [(service.task, service.starts) for service in document.services] == [
        ("first", MONDAY),
        ("new", MONDAY + 900),
    ]
    with pytest.raises(allocenv.UserError, match="--now: expected a Unix timestamp"):
        plan(SHIFT, first, current=current, now=900)


@pytest.mark.parametrize(
    ("entity", "task", "message"),
    [
        (SHIFT, {"deadline": 3600}, "Unix timestamps in one unit"),
        (SHIFT, {"deadline": "12:00"}, "Unix timestamps in one unit"),
        (SHIFT, {"deadline": 1000 * MONDAY}, "Unix timestamps in one unit"),
        (SHIFT, {"work": MONDAY}, "at most 1e9"),
        ({}, {"deadline": MONDAY}, "a start as well as the ends"),
    ],
)
def test_times_that_do_not_fit_together_are_refused(plan, entity, task, message):
    with pytest.raises(allocenv.UserError, match=message):
        plan(entity, task)
