"""The dynamics of every registered problem: masks, determinism, saving and restoring. New problems are covered too."""

from dataclasses import replace

import gymnasium
import numpy as np
import pytest

import allocenv
from allocenv.checker.check import check_environment
from allocenv.core import Problem
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.registry import PROBLEMS, REGISTRY, built_in
from allocenv.wrappers.conversion import as_dict, copy_row
from allocenv.wrappers.spaces import state_space
from tests.support.training import SMALL_PARAMS

N_STEPS = 30
N_ROWS = 3
MAX_FEATURE = 10

# Each problem is created once, so that it loads its data only once.
CASES = {name: problem_class() for name, problem_class in PROBLEMS.items()}
CASES |= {
    form.env_name: PROBLEMS[name](**form.params) for name, entry in REGISTRY.items() for form in entry.forms.values()
}
CASES["task by entities"] = PROBLEMS["task"](action="entity")

every_problem = pytest.mark.parametrize("problem", CASES.values(), ids=CASES)


def start(problem, n_rows=N_ROWS, **options):
    batch = Batch(problem, n_rows, **options)
    batch.reset()
    return batch


def mixed_actions(batch, rng):
    """Return random actions. Most are legal, some are illegal, and some are out of range."""
    actions = random_legal(rng)(batch)
    sizes = batch.problem.sizes

    for row in range(batch.n):
        if rng.random() < 0.3:
            actions[row] = rng.integers([-1, -1], [sizes.slots + 1, sizes.placements + 1])
    return actions


def ended_rows(batch):
    return np.flatnonzero(batch.outcome.terminated | batch.outcome.truncated).tolist()


def play(batch, n_steps=N_STEPS, seed=0):
    """Step with mixed actions, and restart the rows that end. Yield the actions and the outcome of each step."""
    rng = np.random.default_rng(seed)
    for _ in range(n_steps):
        actions = mixed_actions(batch, rng)
        yield actions, batch.step(actions)
        batch.restart(ended_rows(batch))


def assert_arrays_equal(arrays, expected_arrays):
    for array, expected in zip(arrays, expected_arrays, strict=True):
        np.testing.assert_array_equal(array, expected)


@pytest.mark.parametrize("name", PROBLEMS)
def test_a_registered_name_has_a_problem_and_a_gymnasium_id(name):
    assert isinstance(CASES[name], Problem)
    assert f"allocenv/{REGISTRY[name].env_name}" in gymnasium.registry


@every_problem
@pytest.mark.slow
def test_the_checker_finds_no_fault(problem):
    """It compares the masks with each other and with `step`, and a reused row of a batch with a new state."""
    check_environment(problem, episodes=200, seconds=0.1)


@pytest.mark.slow
@every_problem
def test_the_checker_finds_no_fault_in_whole_episodes(problem):
    notes = allocenv.check_problem(replace(problem, **SMALL_PARAMS[built_in(type(problem))]), episodes=3)

    assert not [note for note in notes if "no episode" in note]


# Actions and masks


@every_problem
def test_the_state_stays_consistent_under_any_actions(problem):
    """`check` recomputes every total and every cached feature from scratch."""
    batch = start(problem)

    for step, _ in enumerate(play(batch)):
        if step % 10 == 0:
            for row in range(batch.n):
                problem.check(batch.state, row)


@every_problem
def test_an_illegal_action_is_penalised_and_changes_neither_assignment_nor_cost(problem):
    batch = start(problem)
    assignment = batch.observe().slot_bin
    costs = batch.costs()

    outcome = batch.step(np.full((batch.n, 2), -1, np.int32))

    assert outcome.illegal.all()
    assert (outcome.rewards < 0).all()
    np.testing.assert_array_equal(batch.observe().slot_bin, assignment)
    np.testing.assert_array_equal(batch.costs(), costs)


@every_problem
def test_the_noop_action_is_legal(problem):
    outcome = start(problem).step(np.array([problem.noop_action] * N_ROWS, np.int32))

    assert not outcome.illegal.any()


@every_problem
def test_an_episode_ends_within_max_steps(problem):
    batch = start(problem, n_rows=1)

    rng = np.random.default_rng(1)
    for _ in range(problem.max_steps):
        batch.step(mixed_actions(batch, rng))
        if ended_rows(batch):
            break

    assert ended_rows(batch) == [0]


# Determinism


@every_problem
def test_the_single_environment_matches_the_first_row_of_a_batch(problem):
    has_one_slot = problem.sizes.slots == 1
    env = allocenv.make(problem, two_step=False)
    obs, _ = env.reset(seed=11)
    batch = Batch(problem, N_ROWS)
    batch.reset(seed=11)
    rng = np.random.default_rng(0)

    for _ in range(N_STEPS):
        for key, array in as_dict(batch.observe()).items():
            np.testing.assert_array_equal(obs[key], array[0])

        actions = mixed_actions(batch, rng)
        if has_one_slot:
            actions[:, 0] = 0  # the environment's action is the placement alone
        outcome = batch.step(actions)
        obs, reward, terminated, truncated, info = env.step(actions[0, 1] if has_one_slot else actions[0])

        assert reward == outcome.rewards[0]
        assert terminated == outcome.terminated[0]
        assert truncated == outcome.truncated[0]
        assert info["illegal"] == outcome.illegal[0]
        if terminated or truncated:
            break


@every_problem
def test_a_row_depends_neither_on_the_threads_nor_on_the_batch_size(problem):
    small = start(problem, n_rows=2)
    large = start(problem, n_rows=5, threads=3)
    shared_rows = slice(small.n)
    rng = np.random.default_rng(0)

    for _ in range(N_STEPS):
        assert_arrays_equal(small.observe(), (array[shared_rows] for array in large.observe()))

        actions = mixed_actions(large, rng)
        assert_arrays_equal(small.step(actions[shared_rows]), (array[shared_rows] for array in large.step(actions)))

        small.restart(ended_rows(small))
        large.restart(ended_rows(large))

    large.close()


@every_problem
def test_a_restored_batch_continues_exactly(problem):
    def next_rewards(batch):
        return [outcome.rewards.copy() for _, outcome in play(batch, seed=5)]

    original = start(problem)
    list(play(original, n_steps=7))

    restored = start(problem, seed=99)
    saved = original.state_dict()
    expected_rewards = next_rewards(original)
    restored.load_state_dict(saved)

    assert_arrays_equal(next_rewards(restored), expected_rewards)
    assert_arrays_equal(restored.observe(), original.observe())


# Observations and metrics


@every_problem
def test_observations_lie_in_their_space_and_are_not_overwritten(problem):
    batch = start(problem)
    space = state_space(problem.sizes)
    first_observation = batch.observe()
    copies = [array.copy() for array in first_observation]

    for _ in play(batch):
        obs = as_dict(batch.observe())
        assert all(space.contains(copy_row(obs, row)) for row in range(batch.n))

    assert_arrays_equal(first_observation, copies)
    assert {array.dtype.name for array in first_observation} == {"float32", "bool", "int32"}


@every_problem
def test_features_are_of_the_order_of_one(problem):
    batch = start(problem)
    legal_slots = random_legal(np.random.default_rng(0))(batch)[:, 0]
    observation = batch.observe()

    for features in (observation.slots, observation.bins, observation.context, batch.placement_features(legal_slots)):
        assert np.isfinite(features).all()
        assert np.abs(features).max() <= MAX_FEATURE


@every_problem
def test_metrics_are_python_floats(problem):
    metrics = problem.metrics(start(problem).state, 0)

    assert metrics
    assert all(type(value) is float for value in metrics.values())
