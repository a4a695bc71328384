"""The dynamics and the offers of `missions`: by hand, against a plain-Python twin, and against a judge."""

from dataclasses import replace
from itertools import combinations, filterfalse

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.solving.replay import replay
from allocenv.heuristics import random_legal
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.generators import technicians
from allocenv.problems.missions.model import DEFAULT_TEAM
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.model import Routing
from allocenv.problems.missions.solvers.priority import PriorityRule
from tests.reference.missions_offers_reference import Prospects, take_step
from tests.reference.missions_reference import Twin
from tests.support.mission_episodes import check_episodes, small_routing, start

SEEDS = st.integers(0, 2**32)


def on_a_line(**fields):
    """Two robots at 0, and tasks at 1 and 2 that take 3 and 1. The second task needs both robots."""
    defaults = {"need": [[1], [2]], "duration": [3, 1], "speed": 1.0, "objective": "makespan"}
    return Routing.create([0, 0], [[1], [1]], [[1, 0], [2, 0]], **(defaults | fields))


def legal_teams(twin):
    """Return the teams of each ready task. One without offers has only its default team."""
    return {task: [twin.default_team(task)] for task in twin.ready_teams()} | Prospects(twin).offers


def keys_of(batch, actions):
    return batch.problem.decision_keys(batch.state, np.zeros(len(actions), np.int32), np.array(actions, np.int32))


@settings(max_examples=60)
@given(SEEDS)
def test_a_random_episode_goes_as_in_the_twin(seed):
    rng = np.random.default_rng(seed)
    routing = small_routing(rng)
    batch = start(routing, padding=[small_routing(rng)])
    twin = Twin(routing)
    rule = PriorityRule(*rng.normal(size=3).tolist())

    while twin.ready_teams():
        teams = legal_teams(twin)
        assert np.flatnonzero(batch.observe().slot_mask[0]).tolist() == sorted(Prospects(twin).offers)
        for task in range(batch.problem.sizes.slots):
            assert batch.placement_mask(np.array([task])).sum() == len(teams.get(task, ()))

        scores = {task: twin.priority(task, team, rule) for task, team in twin.ready_teams().items()}
        task, team = rule(batch)[0].tolist()
        assert scores[task] == pytest.approx(min(scores.values()))
        assert teams[task][team] == twin.default_team(task)

        actions = random_legal(rng)(batch)
        task, team = actions[0].tolist()
        outcome = batch.step(actions)
        reward, parts = take_step(twin, task, teams[task][team])
        assert outcome.rewards[0] == pytest.approx(reward, rel=1e-5, abs=1e-6)
        assert batch.item_rewards()[0, : routing.n_tasks] == pytest.approx(parts, rel=1e-5, abs=1e-6)
        assert outcome.terminated[0] == (not twin.ready_teams())
        assert batch.costs()[0] == pytest.approx(twin.objective())
        batch.problem.check(batch.state, 0)

    assert batch.problem.schedule(batch.state, 0).routes == twin.routes
    assert batch.state.tasks.n_open[0] == 0


def test_solvers_may_serve_a_task_that_is_not_offered():
    routing = technicians(np.random.default_rng(0), n_entities=8, n_tasks=40)
    batch = start(routing)
    twin = Twin(routing)
    task = next(task for task in twin.ready_teams() if not batch.observe().slot_mask[0, task])

    assert batch.step(np.array([[task, DEFAULT_TEAM + 1]])).illegal[0]
    assert not batch.step(np.array([[task, DEFAULT_TEAM]])).illegal[0]
    assert set(np.flatnonzero(batch.state.schedule.team[0, task])) == twin.default_team(task).members


@pytest.mark.slow
def test_no_episode_earns_more_than_its_bound_and_some_reach_it():
    margins = []
    for seed in range(100):
        rng = np.random.default_rng(seed)
        batch = start(small_routing(rng))
        remaining = np.zeros(0)
        while not batch.outcome.terminated[0]:
            remaining = np.append(remaining, batch.graph().return_bounds)
            remaining -= batch.step(random_legal(rng)(batch)).rewards[0]
        margins += remaining[:-1].tolist()

    assert min(margins) == pytest.approx(0.0, abs=1e-4)


def test_there_is_no_bound_if_a_detour_can_save_time():
    travel_times = on_a_line().travel_times.copy()
    travel_times[2:, 1] = 100.0

    assert start(on_a_line()).graph().return_bounds[0] < np.inf
    assert start(on_a_line(travel_times=travel_times)).graph().return_bounds[0] == np.inf


def test_decisions_have_the_same_key_only_if_their_task_team_and_start_agree():
    batch = start(on_a_line(need=[[1], [1]], cost=[1, 9]))
    by_first_robot, by_second_robot = keys_of(batch, [[1, 0], [1, 1]]).tolist()
    batch.step(np.array([[0, DEFAULT_TEAM]]))  # which delays the first robot
    later_keys = keys_of(batch, [[1, 0], [1, 1]]).tolist()

    assert by_second_robot in later_keys
    assert by_first_robot not in later_keys


@pytest.mark.slow
@settings(max_examples=60)
@given(SEEDS)
def test_no_team_at_all_can_start_before_the_earliest_one(seed):
    rng = np.random.default_rng(seed)
    routing = small_routing(rng)
    batch = start(routing)
    twin = Twin(routing)
    all_teams = [team for size in twin.entities for team in combinations(twin.entities, size + 1)]

    while True:
        for task in filterfalse(twin.is_blocked, twin.unserved_tasks()):
            assert batch.state.tasks.start[0, task] == min(twin.start_of(team, task) for team in all_teams)
        if not twin.ready_teams():
            break
        actions = random_legal(rng)(batch)
        batch.step(actions)
        task, team = actions[0].tolist()
        twin.serve(task, legal_teams(twin)[task][team])


@pytest.mark.slow
def test_the_judge_of_mission_files_accepts_every_episode():
    faults, n_served = check_episodes(300, seed=0, max_entities=10, max_tasks=20)

    assert faults == []
    assert n_served > 2000


@pytest.mark.parametrize(("order", "starts"), [([0, 1], [1.0, 5.0]), ([1, 0], [4.0, 2.0])])
def test_the_objective_of_a_benchmark_is_the_time_at_which_all_are_home(order, starts):
    batch = start(on_a_line())
    for task in order:
        assert batch.costs()[0] > 8.0  # an unfinished schedule is never better
        outcome = batch.step(np.array([[task, DEFAULT_TEAM]]))

    assert outcome.terminated[0]
    assert batch.problem.schedule(batch.state, 0).start.tolist() == starts
    assert batch.costs()[0] == 8.0


def test_a_further_offer_waits_for_the_cheap_entity():
    batch = start(on_a_line(need=[[1], [1]], cost=[1, 9], shift=[[5, 99], [0, 99]], objective="finish"))
    batch.step(np.array([[0, 1]]))
    batch.step(np.array([[1, DEFAULT_TEAM]]))

    schedule = batch.problem.schedule(batch.state, 0)
    assert schedule.routes == [[0], [1]]
    assert schedule.start.tolist() == [6.0, 2.0]


def test_a_mission_in_which_nothing_can_be_served_ends_with_one_legal_step():
    env = allocenv.make(Missions(source=(MissionInstance(on_a_line(latest_end=0.5)),)))
    obs, _ = env.reset(seed=0)
    for _ in ("task", "team"):
        assert np.flatnonzero(obs["action_mask"]).tolist() == [0]
        obs, reward, terminated, _, info = env.step(0)

    assert reward == 0.0
    assert terminated
    assert not info["illegal"]
    assert info["metrics/unserved"] == 2.0


@pytest.mark.parametrize(
    ("actions", "reason"),
    [
        ([[1, 0]], "a predecessor has not been served"),
        ([[0, 0], [0, 0]], "served already"),
        ([[0, 3]], "no such team"),
        ([[2, 0]], "no such task"),
    ],
)
def test_an_illegal_action_is_explained(actions, reason):
    instance = MissionInstance(on_a_line(precedences=((0, 1),)))

    assert reason in replay(Missions(source=(instance,)), instance, np.array(actions)).refused


def test_observations_and_rewards_do_not_depend_on_the_unit_of_time():
    in_days = technicians(np.random.default_rng(3), n_entities=5, n_tasks=12)
    time_fields = ("shift", "duration", "earliest_start", "latest_end", "travel_times")
    in_minutes = replace(in_days, **{name: 480 * getattr(in_days, name) for name in time_fields})
    first = start(in_days)
    second = start(in_minutes)

    for _ in range(5):
        for first_array, second_array in zip(first.observe(), second.observe(), strict=True):
            np.testing.assert_allclose(first_array, second_array, atol=1e-5)
        actions = random_legal(np.random.default_rng(0))(first)
        assert first.step(actions).rewards == pytest.approx(second.step(actions).rewards, abs=1e-6)


def test_a_batch_that_would_fill_the_memory_is_refused():
    with pytest.raises(ValueError, match=r"128 episodes of 5000 tasks need 26 GB.*train\.n_envs"):
        Batch(Missions(n_tasks=5000), 128)
