"""The dynamics and the observation of `missions`: by hand, against a plain-Python twin, and against a judge."""

from dataclasses import replace
from itertools import combinations

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import allocenv
from allocenv.core.batch import Batch
from allocenv.core.replay import replay
from allocenv.heuristics import random_legal
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.generators import MissionGenerator, technicians
from allocenv.problems.missions.model import CHEAPEST, EARLIEST
from allocenv.problems.missions.observation import IS_BLOCKED
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.model import Routing
from allocenv.problems.missions.solvers.priority import PriorityRule
from tests.reference.missions_reference import Observer, Twin
from tests.support.mission_episodes import check_episodes, parse_content, random_file

SEEDS = st.integers(0, 2**32)


def small_routing(rng):
    """Return a mission from a random file, or from one of the generators."""
    if rng.random() < 0.3:
        return MissionGenerator("mixed", entities=(1, 6), tasks=(1, 8)).sample(rng).routing
    return parse_content(random_file(rng, max_entities=6, max_tasks=8)).problem


def start(routing, padding=()):
    """Return a batch of one episode, with room for the `padding` missions too, which its row has held before."""
    instances = [MissionInstance(each) for each in (*padding, routing)]
    batch = Batch(Missions(source=tuple(instances)), 1)
    for instance in instances:
        batch.load([instance])
    return batch


def on_a_line(**fields):
    """Two robots at 0, and tasks at 1 and 2 that take 3 and 1. The second task needs both robots."""
    defaults = {"need": [[1], [2]], "duration": [3, 1], "speed": 1.0, "objective": "makespan"}
    return Routing.create([0, 0], [[1], [1]], [[1, 0], [2, 0]], **(defaults | fields))


def assert_same_observation(batch, twin):
    obs = batch.observe()
    observer = Observer(twin)
    assert np.flatnonzero(obs.slot_mask[0]).tolist() == list(observer.ready)
    assert obs.bins[0, 0].tolist() == pytest.approx(observer.fleet_features(), abs=1e-5)
    assert obs.context[0].tolist() == pytest.approx(observer.context(), abs=1e-5)

    for task, features in enumerate(obs.slots[0]):
        if task in observer.ready:
            np.testing.assert_allclose(features, observer.ready_task_features(task), atol=1e-5)
        else:
            assert features.any() == features[IS_BLOCKED] == twin.is_blocked(task)

    for task in observer.ready:
        is_proposed = [team is not None for team in twin.teams(task)]
        assert batch.placement_mask(np.array([task]))[0].tolist() == is_proposed
        features = batch.placement_features(np.array([task]))[0]
        for team in np.flatnonzero(is_proposed):
            np.testing.assert_allclose(features[team], observer.placement_features(task, team), atol=1e-5)


@settings(max_examples=60)
@given(SEEDS)
def test_a_random_episode_goes_as_in_the_twin(seed):
    rng = np.random.default_rng(seed)
    routing = small_routing(rng)
    batch = start(routing, padding=[small_routing(rng)])
    twin = Twin(routing)
    rule = PriorityRule(*rng.normal(size=3).tolist())

    while twin.ready_teams():
        assert_same_observation(batch, twin)

        observer = Observer(twin)
        scores = {task: observer.priority(task, rule) for task in observer.ready}
        task, team = rule(batch)[0].tolist()
        latest_start = observer.ready[task].start if twin.has_deadlines else np.inf
        allowed_teams = [each for each in twin.teams(task) if each and each.start <= latest_start]
        assert scores[task] == pytest.approx(min(scores.values()))
        assert twin.teams(task)[team] == min(allowed_teams, key=lambda each: twin.team_cost(task, each))

        actions = random_legal(rng)(batch)
        outcome = batch.step(actions)
        assert outcome.rewards[0] == pytest.approx(twin.step(*actions[0].tolist()), rel=1e-5, abs=1e-6)
        assert outcome.terminated[0] == (not twin.ready_teams())
        assert batch.costs()[0] == pytest.approx(twin.objective())
        batch.problem.check(batch.state, 0)

    assert batch.problem.schedule(batch.state, 0).routes == twin.routes
    assert batch.state.proposals.n_ready[0] == 0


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
        for task in twin.open_tasks():
            assert batch.state.proposals.start[0, task] == min(twin.start_of(team, task) for team in all_teams)
        if not twin.ready_teams():
            break
        actions = random_legal(rng)(batch)
        batch.step(actions)
        twin.step(*actions[0].tolist())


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
        outcome = batch.step(np.array([[task, EARLIEST]]))

    assert outcome.terminated[0]
    assert batch.problem.schedule(batch.state, 0).start.tolist() == starts
    assert batch.costs()[0] == 8.0


def test_the_cheapest_team_waits_for_the_cheap_entity():
    batch = start(on_a_line(need=[[1], [1]], cost=[1, 9], shift=[[5, 99], [0, 99]], objective="finish"))
    batch.step(np.array([[0, CHEAPEST]]))
    batch.step(np.array([[1, EARLIEST]]))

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
