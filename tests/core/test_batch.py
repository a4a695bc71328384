"""`Batch` on a minimal problem: seeds, threads, restarts, saving and error messages."""

import itertools
from typing import NamedTuple
from unittest import mock

import numpy as np
import pytest

from allocenv import make_problem
from allocenv.core import Observation, Sizes
from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from tests.support.training import SMALL_PARAMS


class Count(NamedTuple):
    left: np.ndarray  # [B]  steps until the episode ends


class Countdown:
    """A counter that every step decrements. Slot 0 is available while it is even, and the reward is the slot."""

    sizes = Sizes(slots=2, bins=1, variants=1, slot_features=1, bin_features=1, context=1, placement_features=1)

    def allocate_state(self, n_rows):
        return Count(np.zeros(n_rows, np.int64))

    def sample_instance(self, rng):
        return int(rng.integers(1, 1000))

    def reset_row(self, state, row, instance):
        state.left[row] = instance

    def step(self, state, actions, out, lo, hi):
        state.left[lo:hi] -= 1
        out.rewards[lo:hi] = actions[lo:hi, 0]
        out.terminated[lo:hi] = state.left[lo:hi] == 0

    def observe(self, state, out, lo, hi):
        for row in range(lo, hi):
            out.context[row] = state.left[row]
            if state.left[row] % 2 == 0:
                out.slot_mask[row, 0] = True
                out.slot_bin[row, 0] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        out[lo:hi, 0] = slots[lo:hi] == 0

    def placement_features(self, state, slots, out, lo, hi):
        out[lo:hi, 0, 0] = slots[lo:hi]

    def cost(self, state, row):
        return float(state.left[row])


def batch_of(n_rows, **options):
    batch = Batch(Countdown(), n_rows, **options)
    batch.reset()
    return batch


@pytest.mark.parametrize("name", ["vm", "missions"])
def test_copies_of_an_instance_play_as_if_each_had_been_loaded(name):
    problem = make_problem(name, **SMALL_PARAMS[name])
    instance = problem.sample_instance(np.random.default_rng(0))
    loaded = Batch(problem, 3)
    loaded.load([instance] * 3)
    copied = Batch(problem, 3)
    copied.reset()  # so that every row holds another instance
    copied.load_copies(instance)
    policy = random_legal(np.random.default_rng(0))

    for _ in range(3):
        actions = policy(loaded)
        np.testing.assert_equal(copied.observe(), loaded.observe())
        np.testing.assert_equal(copied.step(actions), loaded.step(actions))


def test_the_instance_of_a_row_does_not_depend_on_the_batch_size():
    assert batch_of(2, seed=5).state.left.tolist() == batch_of(7, seed=5).state.left[:2].tolist()


def test_another_seed_gives_other_instances():
    assert batch_of(2, seed=5).state.left.tolist() != batch_of(2, seed=6).state.left.tolist()


def test_restarting_one_row_leaves_the_others():
    batch = batch_of(3)
    before = batch.state.left.copy()
    batch.restart([1])

    assert batch.state.left[[0, 2]].tolist() == before[[0, 2]].tolist()
    assert batch.state.left[1] != before[1]


def test_a_reset_with_the_first_seed_repeats_the_first_instances():
    batch = batch_of(3)
    before = batch.state.left.copy()
    batch.reset()
    batch.reset(seed=0)

    assert batch.state.left.tolist() == before.tolist()


@pytest.mark.parametrize("threads", [2, 3, 8])
def test_threads_do_not_change_the_results(threads):
    serial = batch_of(5)
    threaded = batch_of(5, threads=threads)
    actions = np.arange(10).reshape(5, 2)

    assert threaded.step(actions).rewards.tolist() == serial.step(actions).rewards.tolist()
    assert threaded.state.left.tolist() == serial.state.left.tolist()

    threaded.close()
    threaded.close()  # closing twice is harmless


@pytest.mark.parametrize("options", [{}, {"threads": 2}, {"threads": 8}])
def test_only_the_given_rows_take_a_step(options):
    batch = batch_of(7, **options)
    before = batch.state.left.copy()

    outcome = batch.step_rows(np.ones((7, 2), np.int32), np.array([0, 1, 3, 5, 6]))

    assert outcome.rewards.tolist() == (before - batch.state.left).tolist() == [1, 1, 0, 1, 0, 1, 1]


@pytest.mark.parametrize(("seconds_per_thread", "n_calls"), [(np.inf, 1), (1e-12, 3)])
def test_spare_threads_are_used_only_after_a_slow_step(monkeypatch, seconds_per_thread, n_calls):
    monkeypatch.setattr("allocenv.core.batch.SECONDS_PER_THREAD", seconds_per_thread)
    monkeypatch.setattr("allocenv.core.batch.time.thread_time", itertools.count().__next__)
    batch = batch_of(6)
    batch.use_spare_threads(2)
    before = batch.state.left.copy()
    batch.step(np.zeros((6, 2), np.int32))

    with mock.patch.object(batch.problem, "step", wraps=batch.problem.step) as step:
        batch.step(np.zeros((6, 2), np.int32))

    assert step.call_count == n_calls
    assert (before - batch.state.left).tolist() == 6 * [2]


@pytest.mark.parametrize("index", [2**32, -(2**32), 2.0**32])
def test_an_index_beyond_32_bits_is_illegal(index):
    batch = batch_of(2)

    assert batch.step(np.array([[index, 0], [1, 0]])).rewards.tolist() == [-1, 1]
    assert batch.step_rows(np.array([[index, 0], [1, 0]]), np.array([0])).rewards.tolist() == [-1, 0]
    assert batch.placement_mask(np.array([index, 0]))[:, 0].tolist() == [False, True]


def test_load_gives_each_row_its_instance():
    batch = batch_of(2)

    batch.load([10, 20])

    assert batch.costs().tolist() == [10.0, 20.0]


def test_refreshing_an_observation_overwrites_only_the_given_rows():
    batch = batch_of(3)
    batch.load([2, 4, 6])
    observation = batch.observe()
    batch.load([3, 5, 7])
    batch.refresh_observation(observation, [1])

    assert observation.context[:, 0].tolist() == [2, 5, 6]
    assert observation.slot_mask[:, 0].tolist() == [True, False, True]
    assert observation.slot_bin[:, 0].tolist() == [0, -1, 0]


def test_observations_are_fresh_arrays():
    batch = batch_of(1)
    first = batch.observe()

    for array, again in zip(first, batch.observe(), strict=True):
        assert not np.shares_memory(array, again)


def test_a_restored_batch_draws_the_same_next_instances():
    original = batch_of(2)
    saved = original.state_dict()
    original.restart([0, 1])

    restored = batch_of(2, seed=9)
    restored.load_state_dict(saved)
    restored.restart([0, 1])

    assert restored.state.left.tolist() == original.state.left.tolist()


def test_a_saved_batch_of_another_size_is_refused():
    with pytest.raises(ValueError, match=r"field left of shape \(3,\), the saved one has \(2,\)"):
        batch_of(3).load_state_dict(batch_of(2).state_dict())


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: Batch(Countdown(), 0), "at least 1 instance, got 0"),
        (lambda: Batch(Countdown(), 1, threads=0), "at least 1 thread, got 0"),
        (lambda: batch_of(2).load([10]), "Expected 2 instances, one per row, got 1"),
        (lambda: batch_of(2).step(np.zeros((2, 3))), r"actions of shape \(2, 2\), got \(2, 3\)"),
        (lambda: batch_of(1).step(np.array([[1.5, 0]])), "actions that are whole numbers"),
        (lambda: batch_of(2).placement_mask(np.zeros(3)), r"shape \(2,\), got \(3,\)"),
    ],
)
def test_errors_say_what_was_expected(call, message):
    with pytest.raises(ValueError, match=message):
        call()


def test_an_empty_observation_has_no_legal_slot_and_no_assignment():
    blank = Observation.zeros(2, Countdown.sizes)

    assert not blank.slot_mask.any()
    assert (blank.slot_bin == -1).all()
    assert blank.slots.shape == (2, 2, 1)


def test_an_instance_that_is_too_large_is_refused_with_a_hint():
    larger = make_problem("vm", n_pms=9).sample_instance(np.random.default_rng(0))
    small = make_problem("vm", n_pms=4)

    with pytest.raises(ValueError, match=r"for_instances.* has room .*could not broadcast"):
        Batch(small, 1).load([larger])

    Batch(small.for_instances([larger]), 1).load([larger])
