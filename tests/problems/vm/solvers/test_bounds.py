"""No plan, however good, goes below the bound by counting, and where moves are easy the bound is reached."""

import numpy as np
import pytest

from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM
from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.problems.vm.objective import objective_of
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.problems.vm.solvers.exact import solve_exact
from allocenv.problems.vm.solvers.greedy import greedy
from tests.support.vm_crowded_clusters import crowded_cluster, rules_of


@pytest.mark.parametrize(
    "objective", ["cpu:2", "cpu:4x2", "memory:3", "empty", "0.5*cpu:3 + 0.5*memory:2", "cpu:3 + empty"]
)
def test_the_optimum_is_never_below_the_bound(objective):
    reached = 0
    for seed in range(12):
        cluster, moves = crowded_cluster(seed, cells=1 if seed % 4 == 0 and "x2" not in objective else 2), 1 + seed % 4
        rules = rules_of(cluster, objective)
        best, bound = solve_exact(cluster, rules, moves, 60.0, workers=1), lower_bound(cluster, rules, moves)
        assert best.proven
        assert bound <= best.objective + 1e-9
        assert bound <= objective_of(cluster, rules)
        reached += best.objective <= bound + 1e-9
    assert reached >= 1


def test_greedy_is_proven_optimal_where_there_is_choice():
    cluster = calibrated_cluster(300, np.random.default_rng(0))
    rules = rules_of(cluster, "cpu:16")
    assert greedy(cluster, rules, 10).objective == pytest.approx(lower_bound(cluster, rules, 10), abs=1e-9)


def test_vms_may_change_the_node_when_machines_are_emptied():
    # both machines hold 8 cores on node 0; one can take them all, since node 1 of each is free
    pms = [PM(f"pm{n}", ({"cpu": 10_000},) * 2) for n in range(2)]
    cluster = build_cluster("x", pms, [VM(f"vm{n}", f"pm{n}", (0,), {"cpu": 8_000}) for n in range(2)])
    assert lower_bound(cluster, rules_of(cluster, "empty"), 5) == pytest.approx(-0.5)
