"""The agent, the rules and the search know the critical path, on made-up projects and on real ones."""

import json
from dataclasses import replace

import numpy as np
import pytest

import allocenv
from allocenv.core.solving.graph_rule import read_graph_rule
from allocenv.core.solving.rollout import rollout
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.generators import dcmrta
from allocenv.problems.missions.instances.projects import plain_project
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.readers.aircraft import AIRCRAFT_SETS, FILE, as_mission
from allocenv.problems.missions.routing.model import Routing
from allocenv.problems.missions.solvers.first_schedule import best_rule_schedule
from allocenv.problems.missions.solvers.priority import CRITICAL_PATH
from allocenv.problems.missions.solvers.registry import LINEAR_WEIGHTS, linear
from allocenv.tools.missions.planner import search_from_rules
from allocenv.utils.files.compressed import decompress
from allocenv.utils.files.paths import data_file
from tests.support.mission_episodes import start


def project(n_people, durations, team_sizes=1, **options):
    needs = np.broadcast_to(team_sizes, len(durations))[:, None]
    return Routing.create(0.0, np.ones((n_people, 1)), 0.0, needs, durations, objective="makespan", **options)


@pytest.mark.parametrize("seed", range(5))
def test_a_tail_is_the_longest_chain_that_begins_with_the_task(seed):
    rng = np.random.default_rng(seed)
    order = rng.permutation(9).tolist()
    precedences = tuple((order[i], order[j]) for j in range(9) for i in range(j) if rng.random() < 0.3)
    routing = project(1, rng.integers(0, 9, 9), precedences=precedences)

    def tail(task):
        return routing.duration[task] + max((tail(second) for first, second in precedences if first == task), default=0)

    assert routing.tails.tolist() == [tail(task) for task in range(9)]


def test_the_rule_begins_with_a_long_chain_at_the_end_of_the_list():
    routing = project(3, [1] * 60, precedences=tuple((task, task + 1) for task in range(40, 59)))

    results = allocenv.evaluate(
        "missions", instances=[MissionInstance(routing)], against="critical_path,earliest_start"
    )

    assert {row.method: row.objective for row in results.rows} == {"critical_path": 20, "earliest_start": 33}


def test_the_rule_begins_with_the_short_tasks_that_lead_to_a_deadline():
    routing = project(2, [3] * 10 + [1, 1, 2], latest_end=[np.inf] * 11 + [2, np.inf], precedences=((10, 11),))

    (row,) = allocenv.evaluate("missions", instances=[MissionInstance(routing)], against="critical_path").rows

    assert (row.metrics["unserved"], row.objective) == (0, 17)


def test_a_chain_does_not_take_the_robots_weights_from_linear():
    routing = replace(dcmrta(np.random.default_rng(0), 20, 50), precedences=((0, 1), (1, 2)))
    batch = start(routing)

    for _ in range(10):
        actions = linear(batch)
        assert actions.tolist() == read_graph_rule(LINEAR_WEIGHTS["dcmrta"])(batch).tolist()
        batch.step(actions)


def test_plain_projects_have_chains_and_teams_but_no_other_limits():
    rng = np.random.default_rng(0)
    projects = [plain_project(rng, 12, 30) for _ in range(50)]

    for routing in projects:
        assert (routing.need <= routing.ability.sum(axis=0)).all()
        assert routing.need.any(axis=1).all()
        assert all(first < second for first, second in routing.precedences)
        assert routing.shift.tolist() == [[0, np.inf]] * 12
        assert np.isinf(routing.latest_end).all()
        assert not routing.travel_times.any()
        assert routing.objective == "makespan"

    assert np.median([routing.tails.max() / routing.duration.max() for routing in projects]) > 1.5
    assert np.median([routing.need.max() for routing in projects]) >= 3


@pytest.mark.parametrize(("deadline", "preset"), [(np.inf, "plain_projects"), (3.0, "projects")])
def test_linear_has_other_weights_for_a_project_with_a_near_deadline(deadline, preset):
    routing = plain_project(np.random.default_rng(0), 20, 40)
    batch = start(replace(routing, latest_end=np.append(deadline, np.full(39, np.inf))))

    assert linear(batch).tolist() == read_graph_rule(LINEAR_WEIGHTS[preset])(batch).tolist()


def offered_tasks(batch):
    return set(batch.graph().choices.slots.tolist())


def test_equal_offers_go_to_the_longer_tails():
    assert offered_tasks(start(project(3, np.arange(1, 61)))) == set(range(40, 60))


def test_the_longest_tail_and_the_way_to_a_deadline_are_offered_although_they_would_keep_a_team_waiting():
    routing = project(
        3,
        [1] * 60 + [30, 0.25, 0.25],
        earliest_start=[0] * 60 + [2, 2, 0],
        latest_end=[np.inf] * 62 + [5],
        precedences=((61, 62),),
    )

    assert offered_tasks(start(routing)) == {*range(20), 60, 61}


@pytest.mark.parametrize(
    ("limits", "is_working_day", "n_at_risk"),
    [
        ({"shift": [(0, np.inf), (0, 3), (6, np.inf)]}, False, 0),
        ({"shift": (0, 25)}, False, 0),
        ({"latest_end": 25}, False, 0),
        ({"latest_end": [5] + [np.inf] * 29}, False, 2),
        ({"latest_end": 12}, False, 0),
        ({"shift": [(0, 12), (0, 12), (0, 3)]}, False, 0),
        ({"shift": (0, 9)}, True, 30),
        ({"shift": [(0, 9), (9, 18), (18, 27)]}, True, 30),
    ],
    ids=[
        "absence",
        "long shifts",
        "distant deadlines",
        "one deadline",
        "horizon",
        "last shifts",
        "short shifts",
        "relays",
    ],
)
def test_only_near_deadlines_for_most_tasks_make_a_working_day(limits, is_working_day, n_at_risk):
    mission = start(project(3, [1] * 30, precedences=((0, 1),), **limits)).state.mission

    assert (mission.is_working_day[0], mission.is_at_risk.sum()) == (is_working_day, n_at_risk)


@pytest.mark.parametrize("policy", [CRITICAL_PATH, linear, "missions_two_stage"], ids=["rule", "linear", "agent"])
def test_a_deadline_that_a_project_can_meet_costs_no_task_whoever_comes_after_it(policy):
    hands, fitter, welder, both = (1, 0, 0), (1, 1, 0), (1, 0, 1), (1, 1, 1)
    people = [(hands, 0, 999), (hands, 0, 999), (fitter, 0, 999), (hands, 0, 32), (welder, 0, 64), (hands, 64, 160)]
    people += [(both, 64, 534), (hands, 384, 999), (both, 640, 999)]
    tasks = [(2, hands), (1, (2, 0, 0)), (1, hands), (1, fitter), *[(1, welder)] * 3, (8, (2, 0, 0)), (64, (4, 0, 0))]
    abilities, starts, ends = zip(*people, strict=True)
    work, needs = zip(*tasks, strict=True)

    shifts = np.column_stack([starts, np.minimum(ends, 79.2)])
    routing = Routing.create(0.0, abilities, np.zeros((9, 2)), needs, work, latest_end=79.2, shift=shifts)
    missions = [MissionInstance(routing, "project")]
    problem = Missions().for_instances(missions)
    if isinstance(policy, str):
        policy = allocenv.load(policy).policy(problem)

    assert rollout(problem, missions, policy)[0].metrics["unserved"] == 0


def test_someone_who_comes_after_the_end_does_not_change_the_expected_end():
    batch = start(project(3, [1] * 30, shift=[(0, np.inf), (0, 5), (500, np.inf)]))
    batch.graph()

    assert (batch.state.outlook.now[0], batch.state.outlook.expected_end[0]) == (0, 25)


def test_a_job_that_needs_everyone_for_a_whole_shift_comes_first():
    shifts = [(0, np.inf)] * 3 + [(0, 8), (8, 24)]
    routing = project(5, [0.25] * 64 + [8], team_sizes=[1] * 64 + [4], shift=shifts)

    assert search_from_rules(routing, seconds=0.02, seed=0).makespan == 12


def test_no_rule_takes_the_time_of_a_short_search():
    assert best_rule_schedule(project(50, [1] * 500), search_seconds=0.01) is None


def test_a_technician_is_one_entity_for_each_stretch_of_presence():
    technicians = [{"certificates": ["B2"], "absent": [[5, 9], [0, 2], [6, 7]]}]
    tasks = {"work": [4, 1], "people": [1, 1], "certificates": [["B2"], []], "after": [[1], []]}

    routing = as_mission({"name": "small", "best_known_relaxed": 13, "technicians": technicians, **tasks}).routing

    assert routing.shift.tolist() == [[2, 5], [9, np.inf]]
    assert best_rule_schedule(routing, search_seconds=1.0).start.tolist() == [9, 2]


@pytest.mark.data
def test_the_rule_is_within_two_percent_of_the_best_known_schedules_of_the_aircraft():
    projects = json.loads(decompress(data_file(FILE).read_bytes()))
    best_known = {project["name"]: project["best_known_relaxed"] for project in projects}

    results = allocenv.evaluate("missions", instances="aircraft", against="critical_path")
    gaps = [row.objective / best_known[row.instance] - 1 for row in results.rows]

    assert results.to_pandas().gap["critical_path"] == pytest.approx(np.mean(gaps))
    assert len(gaps) == 18
    assert min(gaps) >= 0
    assert np.mean(gaps) < 0.02


@pytest.mark.data
@pytest.mark.parametrize(("n_deadlines", "largest_gap"), [(0, 0.03), (1, 0.06)])
def test_the_pretrained_agent_is_near_the_best_known_schedules_of_the_aircraft(n_deadlines, largest_gap):
    """A deadline is the very time at which a random task ends in the best known schedule."""
    rng = np.random.default_rng(43016)
    missions = []
    for aircraft in json.loads(decompress(data_file(FILE).read_bytes())):
        n_tasks = len(aircraft["work"])
        if n_tasks in AIRCRAFT_SETS["aircraft"]:
            missions.append(as_mission(aircraft))
            for task in rng.integers(n_tasks, size=n_deadlines):
                missions[-1].routing.latest_end[task] = aircraft["best_start"][task] + aircraft["work"][task]

    table = allocenv.evaluate("missions", instances=missions, against="two_stage").to_pandas()

    assert 0 < table.gap["two_stage"] < largest_gap
