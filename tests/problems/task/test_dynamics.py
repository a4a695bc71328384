"""The dynamics with entities as actions: against a plain-Python twin, and by hand."""

import re
from typing import NamedTuple

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.problems.task.instance import build_instance, find_impossible_tasks
from allocenv.problems.task.params import PRESET_PARAMS
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.state import CLOSED, OPEN
from allocenv.problems.task.teams.bounds import upper_bound
from tests.reference.task_reference import Twin

SMALL_SIZES = {"n_entities": (3, 9), "n_slots": (1, 4), "n_tasks": (2, 7), "n_abilities": (1, 4)}
ARRIVAL_RATES = {"rbf": 1.0, "material": 0.0, "electric": 0.5, "almighty": 0.0, "plain": 1.0}
N_ROWS = 3
N_STEPS = 60
STEPS_PER_FULL_CHECK = 6  # comparing all masks and invariants takes most of the time
WAIT_PROBABILITY = 0.3


class Step(NamedTuple):
    reward: float
    terminated: bool = False
    illegal: bool = False


def small_problem(preset):
    sizes = {"n_abilities": (2, 4)} if preset == "almighty" else SMALL_SIZES
    rules = {"decay": 0.95, "grace": 1.0, "speed": 1.5} if preset == "plain" else {}
    return TaskAllocation(preset, **sizes, **rules, arrivals=ARRIVAL_RATES[preset], horizon=60.0, action="entity")


def all_masks(batch):
    """Return the legal pairs of an entity and a placement in each row, [B, M + 1, T + 1]."""
    entities = range(batch.problem.sizes.slots)
    return np.stack([batch.placement_mask(np.full(batch.n, entity)) for entity in entities], axis=1)


def twin_mask(problem, twin):
    """Return the twin's legal pairs in the padded sizes, where the last row and column mean no entity and waiting."""
    mask = np.zeros((problem.sizes.slots, problem.sizes.bins), bool)
    for entity, row in enumerate([*range(twin.no_entity), -1]):
        for placement, column in enumerate([*range(twin.wait_placement), -1]):
            mask[row, column] = twin.is_legal(entity, placement)
    return mask


def random_action(problem, mask, rng):
    if rng.random() < WAIT_PROBABILITY:
        return problem.noop_action
    return rng.choice(np.argwhere(mask)).tolist()


@settings(max_examples=40, suppress_health_check=list(HealthCheck))
@given(preset=st.sampled_from(sorted(PRESET_PARAMS)), seed=st.integers(0, 2**20))
def test_a_random_episode_goes_as_in_the_twin(preset, seed):
    problem = small_problem(preset)
    rng = np.random.default_rng(seed)
    instances = [problem.sample_instance(rng) for _ in range(N_ROWS)]
    twins = [Twin(instance, problem.model_params) for instance in instances]
    batch = Batch(problem, N_ROWS)
    batch.load(instances)
    state = batch.state.model

    for step in range(N_STEPS):
        masks = all_masks(batch)
        np.testing.assert_array_equal(batch.observe().slot_mask, masks.any(axis=2))
        if step % STEPS_PER_FULL_CHECK == 0:
            for row, twin in enumerate(twins):
                np.testing.assert_array_equal(masks[row], twin_mask(problem, twin))
                problem.check(batch.state, row)

        actions = [random_action(problem, mask, rng) for mask in masks]
        outcome = batch.step(np.array(actions))
        earned = [
            twin.step(min(entity, twin.no_entity), min(placement, twin.wait_placement))
            for twin, (entity, placement) in zip(twins, actions, strict=True)
        ]

        assert outcome.terminated.tolist() == [twin.is_over for twin in twins]
        np.testing.assert_allclose(outcome.rewards, earned / state.reward_scale, rtol=1e-4, atol=1e-5)
        np.testing.assert_allclose(state.now, [twin.now for twin in twins])
        np.testing.assert_allclose(batch.costs(), [-twin.net_value for twin in twins])


def start(instance, **params):
    batch = Batch(TaskAllocation.on(instance, action="entity", **params), 1)
    batch.reset(seed=0)
    return batch


def act(batch, entity, placement):
    outcome = batch.step(np.array([[entity, placement]]))
    return Step(float(outcome.rewards[0]), bool(outcome.terminated[0]), bool(outcome.illegal[0]))


def commit(batch, entity):
    """Commit the entity to the task in the first bin."""
    return act(batch, entity, 0)


def disband(batch):
    no_entity, _ = batch.problem.noop_action
    return act(batch, no_entity, 0)


def wait(batch):
    return act(batch, *batch.problem.noop_action)


def task_for_two():
    """Return an instance whose only task, of value 10 at (2, 1), needs both entities. They cost 3, from (0, 0)."""
    return build_instance(cost=[1, 2], ability=[[3], [4]], value=[10], need=[[6]], slots=1, task_xy=[[2, 1]])


def test_a_team_leaves_when_it_covers_the_need_and_is_paid_when_it_is_done():
    batch = start(task_for_two(), period=0.0)
    state = batch.state.model

    assert commit(batch, 0) == Step(reward=0.0)
    assert state.phase[0, 0] == OPEN
    assert commit(batch, 1) == Step(reward=0.0)
    assert state.phase[0, 0] == CLOSED

    assert wait(batch) == Step(reward=pytest.approx((10 - 3) / 10), terminated=True)
    assert state.now[0] == 4.0  # three units of travel and one of work
    assert batch.problem.metrics(batch.state, 0)["cost"] == 3.0


def test_a_forming_team_can_be_disbanded_at_no_cost_and_a_complete_one_cannot():
    batch = start(task_for_two())
    commit(batch, 0)

    assert disband(batch) == Step(reward=0.0)
    assert batch.observe().slot_bin[0].tolist() == [-1, -1, -1]

    commit(batch, 0)
    commit(batch, 1)
    assert disband(batch).illegal


def test_a_value_decays_until_the_task_is_done():
    batch = start(task_for_two(), preset="material", period=12.0, decay=0.5, grace=10.0)
    wait(batch)
    commit(batch, 0)
    commit(batch, 1)

    last_step = wait(batch)

    assert batch.state.model.now[0] == 15.0  # a period, two units of travel and one of work
    assert last_step.reward == pytest.approx((10 * 0.5**5 - 3) / 10)


def test_a_need_that_decays_lets_an_incomplete_team_leave():
    batch = start(task_for_two(), horizon=200.0)
    commit(batch, 0)

    while batch.state.model.phase[0, 0] == OPEN:
        wait(batch)

    assert batch.state.model.now[0] == 79.0  # 69 units after the grace period, the need is 6 * 0.99 ** 69 = 2.999
    batch.problem.check(batch.state, 0)


def test_an_area_whose_own_request_is_open_cannot_serve():
    entities = {"cost": [0, 0], "ability": [[5], [5]], "xy": [[0, 0], [3, 4]], "rate": [0.4, 0.2]}
    task = {"value": [10], "need": [[2]], "task_xy": [[0, 0]], "task_rate": [0.4], "owner": [0]}
    batch = start(build_instance(**entities, **task, slots=1), preset="electric")
    assert batch.observe().slot_mask[0].tolist() == [False, True, True]

    commit(batch, 1)

    transport_cost = (0.2 + 0.4) / 2 * 5
    assert wait(batch).reward == pytest.approx((10 - transport_cost) / 10)


def test_a_task_that_only_its_owner_could_cover_counts_as_impossible():
    instance = build_instance(cost=[0, 0], ability=[[5], [1]], value=[10, 10], need=[[4], [4]], slots=1, owner=[0, 1])
    batch = start(instance, preset="electric")

    assert batch.problem.metrics(batch.state, 0)["impossible"] == 1.0


def test_the_bound_covers_a_peak_just_after_the_decay_begins():
    """Once the need has shrunk by 0.005%, the paid entity is not needed, and 99.995% of the value is earned."""
    instance = build_instance(cost=[0, 9], ability=[[99_995], [5]], value=[100_000], need=[[100_000]], slots=1)

    assert 99_995 <= upper_bound(PRESET_PARAMS["rbf"], instance) <= 100_000


def test_a_task_that_the_fleet_cannot_cover_is_reported_and_keeps_its_slot():
    instance = build_instance(cost=[1], ability=[[3]], value=[10], need=[[6]], slots=1)
    batch = start(instance)

    assert find_impossible_tasks(instance.ability, instance.need, instance.owner).tolist() == [0]
    assert batch.problem.metrics(batch.state, 0)["impossible"] == 1.0
    assert re.search("needs? more", batch.problem.render_text(batch.state, 0))

    while not wait(batch).terminated:
        pass
    assert batch.state.model.now[0] == 100.0


def test_a_task_opens_at_the_first_refill_after_its_arrival():
    instance = build_instance(cost=[1], ability=[[9]], value=[5, 5], need=[[6], [6]], slots=1, arrival=[0, 7])
    batch = start(instance, period=0.0)
    state = batch.state.model

    commit(batch, 0)
    wait(batch)
    assert state.now[0] == 1.0

    wait(batch)
    assert state.now[0] == 10.0  # `rbf` refills at multiples of 5
    assert state.bin_task[0, 0] == 1


@pytest.mark.parametrize(
    "params",
    [
        {"preset": "vm"},
        {"mode": "exact"},
        {"n_entities": 0},
        {"n_tasks": (5, 2)},
        {"n_slots": (1, 2, 3)},
        {"horizon": -1.0},
        {"arrivals": -1.0},
        {"preset": "almighty", "n_entities": 3},
        {"step_limit": 0},
        {"speed": 0.0},
        {"preset": "plain", "mode": "paper"},
        {"preset": "plain", "source": "published"},
    ],
)
def test_bad_parameters_are_refused(params):
    with pytest.raises(ValueError, match="Expected"):
        _ = TaskAllocation(**params).instance_source
