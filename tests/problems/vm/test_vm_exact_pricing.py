"""Whether the pricing kernel finds, for every machine, the change that is worth most."""

from itertools import product

import numpy as np
import pytest

from allocenv.problems.vm.objective import coefficients_of
from allocenv.problems.vm.solvers.columns import Generator, Prices, lattice_of
from allocenv.problems.vm.solvers.kinds import kinds_of
from tests.support.vm_crowded_clusters import crowded_cluster, rules_of


def generator_of(seed: int, objective: str) -> Generator:
    # one cell, or memory tied to cores: then nothing is relaxed, and pricing is exact
    cluster = crowded_cluster(seed, cells=1 + seed % 2, tied_memory=True)
    rules = rules_of(cluster, objective)
    worth, kinds = coefficients_of(cluster, rules), kinds_of(cluster, rules)
    lattice = lattice_of(cluster, rules, worth, kinds)
    assert lattice is not None
    return Generator(cluster, rules, worth, kinds, lattice)


def every_change(found: Generator, machine_type: int) -> np.ndarray:
    """All changes of a machine of the type, possible or not: [n, Q, 3]."""
    lattice, kinds = found.lattice, found.kinds
    ranges = []
    for kind in range(len(kinds.shape)):
        for part in range(3):
            held = int(lattice.held[machine_type, kind, part])
            comes = int(kinds.before[kind].sum()) if lattice.enters[machine_type, kind, part] else 0
            ranges.append(range(-held, comes + 1))
    changes = [c for c in product(*ranges) if sum(map(abs, c)) <= 4]
    return np.array(changes, np.int64).reshape(-1, len(kinds.shape), 3)


@pytest.mark.parametrize("objective", ["cpu:4", "cpu:4x2", "0.6*cpu:3 + 0.4*memory:4", "cpu:4 + 0.5*empty"])
@pytest.mark.parametrize("seed", range(6))
def test_pricing_is_never_below_any_change_and_names_one_that_reaches_it(seed, objective):
    found = generator_of(seed, objective)
    rng = np.random.default_rng(seed)
    found._price(rng.integers(-8, 9, len(found.kinds.shape)) / 8, int(rng.integers(0, 5)) / 8)
    prices: Prices = found.tried[0]
    named = prices.worth(found.columns)[len(found.n_of) :]  # the first columns are empty changes
    for t in range(len(found.n_of)):
        changes = every_change(found, t)
        found.add(np.full(len(changes), t), changes)
    columns = found.columns
    worth = prices.worth(columns)
    for t, best in enumerate(prices.best):
        assert worth[columns.type == t].max() <= best + 1e-9
    if not len(found.cluster.group_scope):  # anti-affinity groups, which pricing relaxes, may forbid the best change
        reached = worth[: len(found.n_of)].copy()
        np.maximum.at(reached, columns.type[len(reached) : len(reached) + len(named)], named)
        assert reached == pytest.approx(prices.best)


def test_any_prices_give_a_bound():
    found = generator_of(1, "cpu:4")
    found.run(2, np.inf)
    tightest = found.bound(2)
    rng = np.random.default_rng(0)
    for _ in range(20):
        found._price(rng.random(len(found.kinds.shape)), rng.random())
        assert found.n_of @ found.tried[-1].best + 2 * found.tried[-1].move >= tightest - 1e-9
