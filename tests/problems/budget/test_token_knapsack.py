"""Allocation by tokens against dynamic programming and its own bound."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.budget.allocator.knapsack import allocate
from allocenv.problems.budget.allocator.token_knapsack import allocate_tokens
from allocenv.problems.budget.values import VALUES, beta_belief, known_rates, value_table
from tests.reference import budget_reference as reference

INFOGAIN, GRADIENT = VALUES["infogain"], VALUES["gradient"]


def random_instance(seed, m):
    rng = np.random.default_rng(seed)
    belief = (
        beta_belief(rng.uniform(0.2, 6, m), rng.uniform(0.2, 6, m))
        if seed % 2
        else known_rates(rng.choice([0, 0.2, 0.5, 1], m))
    )
    low = rng.integers(0, 3, m)
    up = low + rng.integers(0, 5, m)
    costs = rng.integers(1, 7, m)
    return belief, low, up, costs, int(rng.integers(low @ costs, up @ costs + 3))


@settings(max_examples=300)
@given(st.integers(0, 2**32), st.integers(1, 6))
def test_the_best_allocation_by_tokens_lies_between_what_is_found_and_its_bound(seed, m):
    belief, low, up, costs, tokens = random_instance(seed, m)
    allocation = allocate_tokens(GRADIENT, belief, costs, tokens, low, up)
    best = reference.best_at_costs(value_table(GRADIENT, belief, int(up.max())), costs, low, up, tokens)
    assert allocation.value - 1e-9 <= best <= allocation.bound + 1e-9
    assert ((allocation.counts >= low) & (allocation.counts <= up)).all()
    assert allocation.tokens == allocation.counts @ costs <= tokens


@pytest.mark.parametrize("m", [256, 2048])
@pytest.mark.parametrize("low", [0, 2])
def test_tokens_are_allocated_within_a_ten_thousandth_of_the_bound(m, low):
    rng = np.random.default_rng(m)
    p = rng.beta(0.35, 0.7, m)
    costs = np.exp(rng.normal(6, 0.5, m))
    for belief in (known_rates(p), beta_belief(0.35 + 8 * p, 0.7 + 8 * (1 - p))):
        allocation = allocate_tokens(INFOGAIN, belief, costs, 8 * costs.sum(), low)
        assert allocation.bound >= allocation.value >= allocation.bound * (1 - 1e-4)


def test_equal_costs_give_the_allocation_by_rollouts():
    belief = beta_belief([0.5, 3, 1, 7], [2.0, 2, 1, 0.3])
    allocation = allocate_tokens(INFOGAIN, belief, [50.0] * 4, 50 * 31)
    assert allocation.counts.tolist() == allocate(INFOGAIN, belief, 31).tolist()
    assert allocation.value == pytest.approx(allocation.bound)


def test_enough_tokens_buy_everything():
    allocation = allocate_tokens(INFOGAIN, known_rates([0.5, 0.0]), [1, 1], 10**6, 2, 5)
    assert allocation.counts.tolist() == [5, 5]


@pytest.mark.parametrize(
    ("costs", "tokens", "message"),
    [
        ([1.0], 9, "one cost for each of 2"),
        ([1.0, 0.0], 9, "above 0"),
        ([1.0, np.nan], 9, "nan"),
        ([2.0, 3.0], 9, "at least 10 tokens.*got 9"),
        ([1.0, 1.0], np.nan, "at least 4 tokens"),
    ],
)
def test_bad_costs_are_refused(costs, tokens, message):
    with pytest.raises(ValueError, match=message):
        allocate_tokens(INFOGAIN, known_rates([0.2, 0.4]), costs, tokens)
