"""Whether the pricing kernel finds, for every machine, the change that is worth most."""

from itertools import product

import numpy as np
import pytest

from allocenv.problems.vm.objective import coefficients_of
from allocenv.problems.vm.solvers.columns import ColumnGeneration, Prices
from allocenv.problems.vm.solvers.kinds import kinds_of
from allocenv.problems.vm.solvers.lattice import lattice_of
from tests.support.vm_crowded_clusters import crowded_cluster, rules_of


def generation_of(seed: int, objective: str) -> ColumnGeneration:
    # one cell, or memory tied to cores: then nothing is relaxed, and pricing is exact
    cluster = crowded_cluster(seed, cells=1 + seed % 2, tied_memory=True)
    rules = rules_of(cluster, objective)
    coefficients, kinds = coefficients_of(cluster, rules), kinds_of(cluster, rules)
    lattice = lattice_of(cluster, rules, coefficients, kinds)
    assert lattice is not None
    return ColumnGeneration(cluster, rules, coefficients, kinds, lattice)


def every_change(generation: ColumnGeneration, machine_type: int) -> np.ndarray:
    """All changes of a machine of the type, possible or not: [n, Q, 3]."""
    lattice, kinds = generation.lattice, generation.kinds
    ranges = []
    for kind in range(len(kinds.shape)):
        for part in range(3):
            held = int(lattice.n_held[machine_type, kind, part])
            comes = int(kinds.counts[kind].sum()) if lattice.may_enter[machine_type, kind, part] else 0
            ranges.append(range(-held, comes + 1))
    changes = [c for c in product(*ranges) if sum(map(abs, c)) <= 4]
    return np.array(changes, np.int64).reshape(-1, len(kinds.shape), 3)


@pytest.mark.parametrize("objective", ["cpu:4", "cpu:4x2", "0.6*cpu:3 + 0.4*memory:4", "cpu:4 + 0.5*empty"])
@pytest.mark.parametrize("seed", range(6))
def test_pricing_is_never_below_any_change_and_names_one_that_reaches_it(seed, objective):
    generation = generation_of(seed, objective)
    rng = np.random.default_rng(seed)
    generation.price_machines(rng.integers(-8, 9, len(generation.kinds.shape)) / 8, int(rng.integers(0, 5)) / 8)
    prices: Prices = generation.price_history[0]
    named = prices.values(generation.columns)[len(generation.n_machines) :]  # the first columns are empty changes
    for t in range(len(generation.n_machines)):
        changes = every_change(generation, t)
        generation.add_columns(np.full(len(changes), t), changes)
    columns = generation.columns
    values = prices.values(columns)
    for t, best in enumerate(prices.best_values):
        assert values[columns.pm_type == t].max() <= best + 1e-9
    if not len(
        generation.cluster.group_scope
    ):  # anti-affinity groups, which pricing relaxes, may forbid the best change
        reached = values[: len(generation.n_machines)].copy()
        np.maximum.at(reached, columns.pm_type[len(reached) : len(reached) + len(named)], named)
        assert reached == pytest.approx(prices.best_values)


def test_any_prices_give_a_bound():
    generation = generation_of(1, "cpu:4")
    generation.run(2, np.inf)
    tightest = generation.bound(2)
    rng = np.random.default_rng(0)
    for _ in range(20):
        generation.price_machines(rng.random(len(generation.kinds.shape)), rng.random())
        assert (
            generation.n_machines @ generation.price_history[-1].best_values + 2 * generation.price_history[-1].per_move
            >= tightest - 1e-9
        )
