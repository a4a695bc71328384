"""The pricing step of column generation, which finds the most valuable change to each type of machine."""

from itertools import product

import numpy as np
import pytest

from allocenv.problems.vm.reward.objective import coefficients_of
from allocenv.problems.vm.solvers.exact.columns import ColumnGeneration, Prices
from allocenv.problems.vm.solvers.exact.lattice import lattice_of
from allocenv.problems.vm.solvers.exact.vm_classes import kinds_of
from tests.support.vm_crowded_clusters import crowded_cluster
from tests.support.vm_examples import rules_of

N_PARTS = 3  # a VM is on the first cell, on the second, or on both
MAX_CHANGED_VMS = 4


def column_generation(seed: int, objective: str) -> ColumnGeneration:
    # With memory tied to cores, pricing relaxes no capacity, so it is exact.
    cluster = crowded_cluster(seed, cells=1 + seed % 2, tied_memory=True)
    rules = rules_of(cluster, objective)
    coefficients = coefficients_of(cluster, rules)
    kinds = kinds_of(cluster, rules)

    lattice = lattice_of(cluster, rules, coefficients, kinds)
    assert lattice is not None
    return ColumnGeneration(cluster, rules, coefficients, kinds, lattice)


def all_small_changes(generation: ColumnGeneration, pm_type: int) -> np.ndarray:
    """Return all small changes to the VM counts of a machine, feasible or not: [changes, kinds, parts]."""
    n_kinds = len(generation.kinds.shape)

    ranges = []
    for kind, part in product(range(n_kinds), range(N_PARTS)):
        max_leaving = int(generation.lattice.n_held[pm_type, kind, part])
        may_enter = generation.lattice.may_enter[pm_type, kind, part]
        max_arriving = int(generation.kinds.counts[kind].sum()) if may_enter else 0
        ranges.append(range(-max_leaving, max_arriving + 1))

    changes = [change for change in product(*ranges) if sum(map(abs, change)) <= MAX_CHANGED_VMS]
    return np.array(changes, np.int64).reshape(-1, n_kinds, N_PARTS)


def best_column_values(generation: ColumnGeneration, prices: Prices) -> np.ndarray:
    """Return the value of the best column so far for each type of machine."""
    values = prices.values(generation.columns)
    pm_types = range(len(generation.n_machines))
    return np.array([values[generation.columns.pm_type == pm_type].max() for pm_type in pm_types])


@pytest.mark.parametrize("objective", ["cpu:4", "cpu:4x2", "0.6*cpu:3 + 0.4*memory:4", "cpu:4 + 0.5*empty"])
@pytest.mark.parametrize("seed", range(6))
def test_pricing_finds_the_most_valuable_change(seed, objective):
    generation = column_generation(seed, objective)
    rng = np.random.default_rng(seed)
    kind_prices = rng.integers(-8, 9, len(generation.kinds.shape)) / 8
    move_price = int(rng.integers(0, 5)) / 8

    generation.price_machines(kind_prices, move_price)
    prices = generation.price_history[0]

    # It adds a column that reaches the value it reports, unless anti-affinity, which it relaxes, forbids that change.
    if len(generation.cluster.group_scope) == 0:
        assert best_column_values(generation, prices) == pytest.approx(prices.best_values)

    # No other change is worth more.
    for pm_type in range(len(generation.n_machines)):
        changes = all_small_changes(generation, pm_type)
        generation.add_columns(np.full(len(changes), pm_type), changes)
    assert (best_column_values(generation, prices) <= prices.best_values + 1e-9).all()


def test_random_prices_give_no_tighter_bound_than_the_optimal_ones():
    max_moves = 2
    generation = column_generation(1, "cpu:4")
    generation.run(max_moves, np.inf)
    tightest_bound = generation.bound(max_moves)
    rng = np.random.default_rng(0)

    for _ in range(20):
        generation.price_machines(rng.random(len(generation.kinds.shape)), rng.random())

        prices = generation.price_history[-1]
        bound = generation.n_machines @ prices.best_values + max_moves * prices.per_move
        assert bound >= tightest_bound - 1e-9
