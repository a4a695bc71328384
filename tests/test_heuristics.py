"""The general heuristics, mostly on a toy problem whose instance is the capacities of two bins for three items."""

import numpy as np
import pytest

from allocenv.core.batch import Batch
from allocenv.heuristics import HEURISTICS, first_fit, greedy
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.problem import VMRescheduling
from tests.support.toy_problem import Toy

N_ITEMS = 3


def toy_batch(*capacities):
    batch = Batch(Toy(), len(capacities))
    batch.load([np.array(row) for row in capacities])
    return batch


@pytest.mark.parametrize("name", HEURISTICS)
def test_a_heuristic_acts_legally_until_the_episode_ends(name):
    batch = toy_batch(*[[1, 2]] * 5)
    policy = HEURISTICS[name](np.random.default_rng(0))

    for _ in range(N_ITEMS):
        outcome = batch.step(policy(batch))
        assert not outcome.illegal.any()

    assert outcome.terminated.all()


@pytest.mark.parametrize("name", HEURISTICS)
def test_the_same_seed_gives_the_same_actions(name):
    batch = toy_batch(*[[2, 2]] * 20)

    first = HEURISTICS[name](np.random.default_rng(3))(batch)
    second = HEURISTICS[name](np.random.default_rng(3))(batch)

    assert first.tolist() == second.tolist()


def test_first_fit_puts_the_first_item_into_the_first_bin_with_room():
    batch = toy_batch([1, 2])
    assert first_fit(batch).tolist() == [[0, 0]]

    batch.step(first_fit(batch))
    assert first_fit(batch).tolist() == [[1, 1]]  # item 0 has filled bin 0


def test_greedy_takes_the_first_action_with_the_highest_reward():
    batch = toy_batch([1, 2], [2, 1])
    assert greedy(batch).tolist() == [[2, 0], [2, 0]]  # item 2 earns most, in either bin


def test_greedy_does_not_change_the_batch():
    batch = toy_batch([1, 2], [2, 1])
    state_before = batch.state_dict()["state"]

    greedy(batch)

    for name, array in batch.state_dict()["state"].items():
        np.testing.assert_array_equal(array, state_before[name])


def test_greedy_stops_when_no_action_earns_anything():
    """Two machines of 8 cores hold a VM of 4 each. One move frees a chunk of 8, and no further move gains."""
    pms = [PM(name, ({"cpu": 8000, "memory": 100},)) for name in "pq"]
    vms = [VM("a", "p", (0,), {"cpu": 4000}), VM("b", "q", (0,), {"cpu": 4000})]
    problem = VMRescheduling.on(build_cluster("test", pms, vms), objective="cpu:8")
    batch = Batch(problem, 1)
    batch.reset()

    assert batch.step(greedy(batch)).rewards[0] == 1.0
    assert greedy(batch).tolist() == [list(problem.noop_action)]


def test_the_random_policy_reaches_every_legal_action():
    capacities = [1, 2]
    batch = toy_batch(*[capacities] * 200)

    actions = HEURISTICS["random"](np.random.default_rng(0))(batch)

    assert len(np.unique(actions, axis=0)) == N_ITEMS * len(capacities)
