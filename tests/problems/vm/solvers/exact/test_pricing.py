"""The pricing step of column generation, which finds the most valuable change to each class of machine."""

from itertools import product

import numpy as np
import pytest

from allocenv.problems.vm.reward.objective import coefficients_of
from allocenv.problems.vm.solvers.exact.columns import ColumnGeneration, DualPrices
from allocenv.problems.vm.solvers.exact.lattice import lattice_of
from allocenv.problems.vm.solvers.exact.vm_classes import vm_classes_of
from tests.support.vm_crowded_clusters import crowded_cluster
from tests.support.vm_examples import compiled_objective_of

N_PARTS = 3  # a VM is on the first cell, on the second, or on both
MAX_CHANGED_VMS = 4


def column_generation(seed: int, objective: str) -> ColumnGeneration:
    # With memory tied to cores, pricing relaxes no capacity, so it is exact.
    cluster = crowded_cluster(seed, cells=1 + seed % 2, tied_memory=True)
    compiled_objective = compiled_objective_of(cluster, objective)
    coefficients = coefficients_of(cluster, compiled_objective)
    vm_classes = vm_classes_of(cluster, compiled_objective)

    lattice = lattice_of(cluster, compiled_objective, coefficients, vm_classes)
    assert lattice is not None
    return ColumnGeneration(cluster, compiled_objective, coefficients, vm_classes, lattice)


def all_small_changes(generation: ColumnGeneration, machine_class: int) -> np.ndarray:
    """Return all small changes to the VM counts of a machine, feasible or not: [changes, classes, parts]."""
    n_vm_classes = len(generation.vm_classes.shape)

    ranges = []
    for vm_class, part in product(range(n_vm_classes), range(N_PARTS)):
        max_leaving = int(generation.lattice.n_held[machine_class, vm_class, part])
        may_enter = generation.lattice.may_enter[machine_class, vm_class, part]
        max_arriving = int(generation.vm_classes.counts[vm_class].sum()) if may_enter else 0
        ranges.append(range(-max_leaving, max_arriving + 1))

    changes = [change for change in product(*ranges) if sum(map(abs, change)) <= MAX_CHANGED_VMS]
    return np.array(changes, np.int64).reshape(-1, n_vm_classes, N_PARTS)


def best_column_values(generation: ColumnGeneration, prices: DualPrices) -> np.ndarray:
    """Return the value of the best column so far for each class of machine."""
    values = prices.values(generation.columns)
    machine_classes = range(len(generation.n_machines))
    return np.array(
        [values[generation.columns.machine_class == machine_class].max() for machine_class in machine_classes]
    )


@pytest.mark.parametrize("objective", ["cpu:4", "cpu:4x2", "0.6*cpu:3 + 0.4*memory:4", "cpu:4 + 0.5*empty"])
@pytest.mark.parametrize("seed", range(6))
def test_pricing_finds_the_most_valuable_change(seed, objective):
    generation = column_generation(seed, objective)
    rng = np.random.default_rng(seed)
    kind_prices = rng.integers(-8, 9, len(generation.vm_classes.shape)) / 8
    move_price = int(rng.integers(0, 5)) / 8

    generation.price_machines(kind_prices, move_price)
    prices = generation.price_history[0]

    # It adds a column that reaches the value it reports, unless anti-affinity, which it relaxes, forbids that change.
    if len(generation.cluster.group_scope) == 0:
        assert best_column_values(generation, prices) == pytest.approx(prices.best_values)

    # No other change is worth more.
    for machine_class in range(len(generation.n_machines)):
        changes = all_small_changes(generation, machine_class)
        generation.add_columns(np.full(len(changes), machine_class), changes)
    assert (best_column_values(generation, prices) <= prices.best_values + 1e-9).all()


def test_random_prices_give_no_tighter_bound_than_the_optimal_ones():
    max_moves = 2
    generation = column_generation(1, "cpu:4")
    generation.run(max_moves, np.inf)
    tightest_bound = generation.bound(max_moves)
    rng = np.random.default_rng(0)

    for _ in range(20):
        generation.price_machines(rng.random(len(generation.vm_classes.shape)), rng.random())

        prices = generation.price_history[-1]
        bound = generation.n_machines @ prices.best_values + max_moves * prices.per_move
        assert bound >= tightest_bound - 1e-9
