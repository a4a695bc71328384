"""The compiled search against the greedy rule, and against EPLB."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.problems.experts.balance import align_slots, imbalance
from allocenv.problems.experts.eplb import eplb
from allocenv.problems.experts.instance_sets import instance_set
from allocenv.problems.experts.problem import Experts
from allocenv.problems.experts.solvers.greedy import greedy
from allocenv.problems.experts.solvers.search import rebalance


@settings(max_examples=40)
@given(st.integers(0, 10_000))
def test_the_compiled_descent_is_the_greedy_rule(seed):
    problem = Experts(20, 4, 6, 9)
    layer = problem.sample_instance(np.random.default_rng(seed))
    batch = Batch(problem, 1)
    batch.load([layer])
    costs, action = [batch.costs()[0]], greedy(batch)
    while action[0, 0] != problem.slots:
        batch.step(action)
        costs.append(batch.costs()[0])
        action = greedy(batch)
    placement = rebalance(layer.loads, layer.current, 6, 9, rounds=0, target_imbalance=0.0)
    assert imbalance(layer.loads, placement, 6) == pytest.approx(min(costs), abs=1e-6)


@given(st.integers(0, 10_000), st.integers(1, 9))
def test_the_search_keeps_to_the_limit_and_to_its_seed_and_never_loses(seed, limit):
    layer = Experts(20, 4, 6, 9).sample_instance(np.random.default_rng(seed))
    placement = rebalance(layer.loads, layer.current, 6, limit, target_imbalance=0.0, seed=seed)
    assert np.count_nonzero(placement != layer.current) <= limit
    assert set(placement) == set(range(20))
    assert imbalance(layer.loads, placement, 6) <= imbalance(layer.loads, layer.current, 6)
    np.testing.assert_array_equal(
        placement, rebalance(layer.loads, layer.current, 6, limit, target_imbalance=0.0, seed=seed)
    )


@pytest.mark.parametrize("drift", ["small", "large"])
def test_at_most_64_of_288_copies_level_the_gpus_better_than_eplb_does(drift):
    layers = [layer for label, layer in instance_set("default", 256, 288, 32) if label.startswith(drift)]
    placement = [rebalance(layer.loads, layer.current, 32, 64) for layer in layers]
    anew = [align_slots(layer.current, eplb(layer.loads, 288, 32), 32) for layer in layers]
    ours, theirs = (
        [imbalance(layer.loads, each, 32) for layer, each in zip(layers, placements, strict=True)]
        for placements in (placement, anew)
    )
    assert max(ours) <= 1.005
    assert np.mean(ours) < np.mean(theirs) < 1.01
    assert max(np.count_nonzero(each != layer.current) for layer, each in zip(layers, placement, strict=True)) <= 64
    assert min(np.count_nonzero(each != layer.current) for layer, each in zip(layers, anew, strict=True)) > 250
