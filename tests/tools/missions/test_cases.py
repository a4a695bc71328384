"""Missions from the field: constraints of other tools, least travel, missing ways, nights, and short time limits."""

import json
import re

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

from allocenv.cli.app import app
from allocenv.core.solving.clock import counted
from allocenv.problems.missions.readers.mission import read_mission_file
from allocenv.problems.missions.readers.to_routing import to_routing_mission
from allocenv.problems.missions.routing.model import Schedule
from allocenv.problems.missions.routing.planner import plan_routing
from allocenv.tools.missions.document import plan_json
from allocenv.tools.missions.figure import plan_figure
from allocenv.tools.missions.pipeline import plan_missions
from allocenv.utils.errors import InputError
from tests.reference.mission_judge import Judge
from tests.support.paths import DATA
from tests.support.random_missions import drawn_mission

CASES = DATA / "cases" / "task"


def read_case(name):
    return json.loads((CASES / f"{name}.json").read_text())


def one_task(**fields):
    return {"entities": [{"id": "van"}], "tasks": [{"id": "job", **fields}]}


def make_plan(mission, folder, seconds=0.1, **options):
    (folder / "mission.json").write_text(json.dumps(mission))
    return plan_missions(folder / "mission.json", seconds=seconds, **options).document


def starts(plan):
    return {service.task: service.starts for service in plan.services}


@pytest.mark.parametrize(
    ("mission", "message"),
    [
        (read_case("load"), r"entities\[0\], capacity: found '10'.* --carry capacity,delivery"),
        (read_case("allowed"), "allowed_vehicles: .* use abilities and needs"),
        (read_case("delay"), "min_delay: found '120'"),
        (read_case("night"), "30:00 here, .* 25:00 for 01:00"),
        (one_task(zone="north"), "--carry zone"),
        (one_task(customer_rank=1), "--carry customer_rank"),
        (one_task(optional=False), "--carry optional"),
        (one_task(time_window=[[0, 120], [200, 300]]), "several are not supported"),
        (one_task(time_window=["08:00-10:00", "14:00-16:00"]), "several are not supported"),
        (one_task(time_window="08:00-10:00;14:00-16:00"), "several are not supported"),
        (one_task(needs={"gas": 1}, levels={"volts": 3}), "volts among the task's needs"),
        ({**one_task(), "objective": "fuel"}, "expected `finish` or `travel`"),
    ],
)
def test_a_field_that_could_be_a_constraint_is_never_ignored(mission, message, tmp_path):
    with pytest.raises(InputError, match=message):
        make_plan(mission, tmp_path)


def test_descriptions_empty_fields_and_listed_fields_are_carried(tmp_path):
    mission = one_task(CustomerName="Ada", zip_code=8001, breaks=[], priority="A", time_window=[[5, 9]])
    plan = make_plan({**mission, "carry": ["priority"]}, tmp_path)

    assert plan.carried_fields["job"] == {"CustomerName": "Ada", "zip_code": "8001", "breaks": "", "priority": "A"}
    assert starts(plan) == {"job": 5}


def test_the_command_carries_fields_and_takes_an_objective(tmp_path):
    options = ["--carry", "capacity,delivery", "--objective", "travel", "--seconds", "0.1", "--out", str(tmp_path)]
    result = CliRunner().invoke(app, ["plan", "missions", "--input", str(CASES / "load.json"), *options])

    assert result.exit_code == 0, result.output
    assert "not used to plan: capacity, delivery" in result.output


def test_a_night_is_planned_when_written_as_the_error_suggests(tmp_path):
    text = json.dumps(read_case("night")).replace("06:00", "30:00").replace("01:00-03:00", "25:00-27:00")
    assert starts(make_plan(json.loads(text), tmp_path)) == {"a": 23 * 60, "b": 25 * 60}


@pytest.mark.parametrize("team", [1, 2])
def test_least_travel_sends_one_team_down_the_street(team, tmp_path):
    mission = read_case("one_trip")
    for task in mission["tasks"]:
        task["needs"] = [team]

    plan = make_plan(mission, tmp_path)

    assert not plan.unserved
    assert plan.travel < 82 * team
    assert make_plan(mission, tmp_path, objective="finish").makespan < plan.makespan


def test_null_in_a_travel_matrix_means_no_route(tmp_path):
    mission = read_case("islands")
    assert starts(make_plan(mission, tmp_path)) == {"a": 3, "b": 4}

    mission["tasks"][1]["entity"] = "left"
    (unserved,) = make_plan(mission, tmp_path).unserved

    assert "travel_times has no direct route there" in unserved.reason


@pytest.mark.slow
@settings(max_examples=30)
@given(st.integers(0, 2**32), st.sampled_from(["finish", "travel"]), st.sampled_from([0.0, 0.2, 0.7]))
def test_plans_are_legal_with_missing_routes_and_either_objective(tmp_path_factory, seed, objective, missing):
    rng = np.random.default_rng(seed)
    mission = drawn_mission(rng, 6, 12)
    size = max(len(mission["entities"]) + len(mission["tasks"]), 5 * ("place" in mission["tasks"][0]))
    times = rng.integers(1, 90, (size, size))
    mission["travel_times"] = np.where(rng.random(times.shape) < missing, None, times).tolist()
    plan = make_plan(mission, tmp_path_factory.mktemp("m"), 0.02, objective=objective)

    assert Judge(mission).faults(json.loads(plan_json(plan))) == []
    assert np.isfinite(plan.travel)
    assert plan.value <= plan.bound + 1e-6


def test_rules_broken_by_work_that_has_begun_are_listed(tmp_path):
    mission = one_task(work=30, deadline=60)
    mission["entities"][0]["available"] = [0, 80]
    (tmp_path / "plan.json").write_text(plan_json(make_plan(mission, tmp_path)))
    replanning = {"current": tmp_path / "plan.json", "now": 20}

    assert make_plan(mission, tmp_path, **replanning).violations == ()

    mission["tasks"][0]["work"] = 90
    assert make_plan(mission, tmp_path, **replanning).violations == (
        "job ends at 90.00, but must end by 60.00",
        "van is busy until 90.00, but only available until 80.00",
    )


def test_each_route_has_its_own_colour_and_name_on_a_map(tmp_path):
    vans = {f"van{i}": (i, 0) for i in range(8)}
    jobs = {f"job{i}": (i, 5) for i in range(8)}
    tasks = [{"id": job, "entity": van} for job, van in zip(jobs, vans, strict=True)]
    plan = make_plan({"entities": [{"id": van} for van in vans], "tasks": tasks}, tmp_path)
    _, *maps = plan_figure(plan, vans, jobs).axes

    assert [text.get_text() for axes in maps for text in axes.get_legend().texts] == list(vans)
    assert [len({line.get_color() for line in axes.lines}) for axes in maps] == [6, 2]


def test_a_lunch_that_is_dropped_needs_only_its_own_entity_and_a_high_value_keeps_it(tmp_path):
    mission = read_case("lunch_busy")
    reasons = {entry.task: entry.reason for entry in make_plan(mission, tmp_path).unserved}

    assert reasons["lunchA"].endswith(" with A")
    assert not any("more any" in reason for reason in reasons.values())

    for lunch in mission["tasks"][-2:]:
        lunch["value"] = 100
    assert {"lunchA", "lunchB"} <= starts(make_plan(mission, tmp_path)).keys()


def test_the_last_pass_swaps_a_served_task_for_a_more_valuable_one(tmp_path):
    """No search runs, and inserting the tasks by value gives no more than the schedule to start from."""
    sizes = {"long": (20, 4.5), "first": (10, 4), "second": (10, 4), "cheap": (10, 1), "dear": (10, 3)}
    tasks = [{"id": name, "work": work, "value": value} for name, (work, value) in sizes.items()]
    (tmp_path / "mission.json").write_text(json.dumps({"entities": [{"id": "van"}], "tasks": tasks}))
    problem = to_routing_mission(read_mission_file(tmp_path / "mission.json", None, []), 30.0, None).problem

    start = Schedule.empty(problem.n_tasks, problem.n_entities)
    start.start[1:4] = (0, 10, 20)
    start.team[1:4] = True
    start.routes[0].extend((1, 2, 3))
    schedule = plan_routing(problem, stop=lambda: True, starts=[start])

    assert sorted(schedule.routes[0]) == [1, 2, 4]


def replan_day(mission, folder, now, **options):
    """Replan the case `day`, in which r1 was to work its way east and r2 west, now that it has become `mission`."""
    morning = read_case("day")
    for index, task in enumerate(morning["tasks"]):
        task["entity"] = "r1" if task["x"] > 0 else "r2"
        task["latest_start"] = 1 + 11 * (index % 4)
    (folder / "plan.json").write_text(plan_json(make_plan(morning, folder)))

    (folder / "mission.json").write_text(json.dumps(mission))
    with counted():
        result = plan_missions(folder / "mission.json", seconds=0.2, current=folder / "plan.json", now=now, **options)

    assert Judge(mission).faults(json.loads(plan_json(result.document))) == []
    assert not result.document.unserved
    return result


@pytest.mark.parametrize(("work", "now"), [(100, 44), (100, 20), (1000, 60)])
def test_tasks_do_not_wait_for_a_delayed_entity_while_another_is_free(work, now, tmp_path):
    mission = read_case("day")
    mission["tasks"][0]["work"] = work

    result = replan_day(mission, tmp_path, now)

    assert result.document.makespan == pytest.approx(work + 2)
    assert [starts(result.document)[f"west{number}"] for number in (1, 2, 3, 4)] == pytest.approx([1, 12, 23, 34])
    assert "more changes" not in str(result)


@pytest.mark.slow
def test_a_far_shorter_day_is_named_with_an_option_that_gives_it(tmp_path):
    mission = read_case("day")
    mission["entities"] += [{"id": name, "x": 0, "y": 0} for name in ("r3", "r4")]

    result = replan_day(mission, tmp_path, now=2)
    (horizon,) = re.findall(r"--horizon (\S+): it could end at 28.00 instead of 48.00", result.notes[-1].text)

    assert result.document.makespan == pytest.approx(48)
    assert replan_day(mission, tmp_path, now=2, horizon=horizon).document.makespan <= float(horizon) < 35


def test_far_less_travel_is_named(tmp_path):
    mission = read_case("day")
    mission["tasks"][3]["x"] = -4  # far from the route of r1, and on that of r2
    mission["tasks"][2]["work"] = 1

    result = replan_day(mission, tmp_path, now=2, objective="travel")

    assert "the travel time could be 14.00 instead of 22.00" in result.notes[-1].text


@pytest.mark.parametrize("objective", ["finish", "travel"])
@pytest.mark.parametrize("now", [2, 99])
def test_a_day_that_goes_as_planned_has_no_better_plan(objective, now, tmp_path):
    assert "more changes" not in str(replan_day(read_case("day"), tmp_path, now, objective=objective))
