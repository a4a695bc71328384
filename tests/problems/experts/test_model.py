"""Expert placement: actions, masks and bounds against direct simulation."""

import itertools

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.heuristics import random_legal
from allocenv.problems.experts.balance import imbalance
from allocenv.problems.experts.eplb import eplb, replicate
from allocenv.problems.experts.model import Layer, copy_expert, gpu_loads, gpu_loads_after, legal_targets
from allocenv.problems.experts.problem import Experts
from allocenv.problems.experts.solvers.actions import actions_to

SMALL = {"experts": 9, "spare": 3, "gpus": 4, "max_copies": 5}


def batch_of(loads, current, **params):
    current = np.array(current, np.int32)
    batch = Batch(Experts(len(loads), len(current) - len(loads), **params), 1)
    batch.load([Layer(np.array(loads, float), current, current)])
    return batch


def after_random_steps(seed, steps):
    """A small layer after so many random actions."""
    batch = Batch(Experts(**SMALL), 1, seed=seed)
    batch.reset()
    rng = np.random.default_rng(seed)
    for _ in range(steps):
        action = random_legal(rng)(batch)
        if action[0, 0] < batch.problem.slots:
            batch.step(action)
    return batch


def test_a_copy_shares_the_load_and_a_last_copy_changes_places():
    batch = batch_of([6, 2, 3, 1], [0, 1, 0, 2, 3, 0], gpus=3)  # loads 4, 5, 3: the mean is 4
    assert batch.costs()[0] == pytest.approx(5 / 4)
    outcome = batch.step(np.array([[3, 5]]))  # expert 2 in place of a third copy of expert 0
    assert batch.state.placement[0].tolist() == [0, 1, 0, 2, 3, 2]
    assert outcome.rewards[0] == pytest.approx(5 / 4 - 5 / 4)  # 3 + 2, 3 + 1.5, 1 + 1.5
    batch.step(np.array([[1, 4]]))  # expert 3 has no other copy
    assert batch.state.placement[0].tolist() == [0, 3, 0, 2, 1, 2]
    assert batch.problem.metrics(batch.state, 0)["copied"] == 3


@settings(max_examples=20)
@given(st.integers(0, 10_000), st.integers(0, 5))
def test_masks_and_loads_are_those_of_carrying_out_each_action(seed, steps):
    batch = after_random_steps(seed, steps)
    slots, gpus, limit = batch.problem.slots, batch.problem.gpus, batch.problem.max_copies
    allowed, before = legal_targets(batch.state, 0, np.arange(slots), limit), batch.state_dict()
    for source in range(slots):
        after = gpu_loads_after(batch.state, 0, source, gpus)
        for slot in range(slots):
            different = batch.state.placement[0, source] != batch.state.placement[0, slot]
            copy_expert(batch.state, 0, source, slot)
            assert allowed[source, slot] == (different and batch.state.n_changed[0] <= limit)
            if different:
                np.testing.assert_allclose(after[slot], gpu_loads(batch.state, 0, gpus))
            batch.load_state_dict(before)


@settings(max_examples=20)
@given(st.lists(st.integers(1, 50), min_size=3, max_size=3))
def test_no_placement_is_cooler_than_the_bound(loads):
    loads = np.array(loads, float)
    bound = max(1.0, (loads / replicate(loads, 6)).max() * 3 / loads.sum())
    every = (each for each in itertools.product(range(3), repeat=6) if set(each) == {0, 1, 2})
    assert min(imbalance(loads, np.array(each), 3) for each in every) >= bound - 1e-9


def test_eplb_keeps_groups_of_experts_on_a_node():
    loads = np.random.default_rng(0).lognormal(size=16)
    placement = eplb(loads, 24, 8, n_groups=4, n_nodes=2)
    groups = [set(half // 4) for half in placement.reshape(2, 12)]
    assert [len(each) for each in groups] == [2, 2]
    assert not groups[0] & groups[1]
    assert set(placement) == set(range(16))


@settings(max_examples=40)
@given(st.integers(0, 10_000))
def test_actions_lead_to_any_placement_within_the_limit(seed):
    """Even to one that shares nothing with the present one."""
    rng = np.random.default_rng(seed)
    current, target = (rng.permutation([*range(9), *rng.integers(9, size=3)]).astype(np.int32) for _ in range(2))
    batch = batch_of(np.ones(9), current, gpus=4, max_copies=max(1, np.count_nonzero(current != target)))
    for action in actions_to(current, target):
        assert not batch.step(action[None]).illegal[0]
    np.testing.assert_array_equal(batch.state.placement[0], target)


@pytest.mark.parametrize(
    ("params", "message"),
    [({"experts": 1}, "experts of at least 2"), ({"spare": 1}, "a multiple of gpus, got 257 for 32")],
)
def test_parameters_out_of_range_are_clear_errors(params, message):
    with pytest.raises(ValueError, match=message):
        Experts(**params)
