"""The objective `balance`: machines loaded alike, by few moves."""

import numpy as np
import pytest

from allocenv.core.clock import counted
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM
from allocenv.problems.vm.objective import objective_of
from allocenv.problems.vm.solvers.annealing import anneal
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.problems.vm.solvers.exact import solve_exact
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.tools.vm.planner import plan_snapshot
from tests.reference import vm_reference as brute
from tests.support.vm_crowded_clusters import crowded_cluster, rules_of


def cluster_of(*machines: tuple[int, list[int]]):
    """Machines of so many cores, with VMs of so many cores. There is plenty of memory, and VMs take none."""
    pms = [PM(f"pm{n}", ({"cpu": 1000 * cores, "memory": 1024},)) for n, (cores, _) in enumerate(machines)]
    sizes = [(n, size) for n, (_, held) in enumerate(machines) for size in held]
    vms = [VM(f"vm{i}", f"pm{n}", (0,), {"cpu": 1000 * size}) for i, (n, size) in enumerate(sizes)]
    return build_cluster("x", pms, vms)


def test_the_imbalance_is_the_variance_of_use():
    cluster = cluster_of((10, [8]), (10, [2]))  # 80 % and 20 %: a standard deviation of 30 %, and none in memory
    assert objective_of(cluster, rules_of(cluster, "balance")) == pytest.approx(0.3**2 / 2)
    larger = cluster_of((10, [5]), (40, [20]))  # what counts is the share
    assert objective_of(larger, rules_of(larger, "balance")) == pytest.approx(0.0)


@pytest.mark.parametrize("seed", range(12))
def test_no_plan_is_below_the_bound_and_search_finds_the_best_of_all_assignments(seed):
    cluster, moves = crowded_cluster(seed, cells=1 + seed % 2), 1 + seed % 3
    rules = rules_of(cluster, "balance")
    best = brute.lowest(cluster, rules, brute.after_sequences(cluster, moves))
    assert lower_bound(cluster, rules, moves) <= best + 1e-9
    found = anneal(cluster, rules, moves, 10.0, 0, max_trials=20_000)
    assert found.objective == pytest.approx(best, abs=1e-9)
    assert greedy(cluster, rules, moves).objective >= best - 1e-9


def test_the_bound_is_near_the_plan_where_there_are_many_vms():
    rng = np.random.default_rng(0)
    cluster = cluster_of(*((64, rng.choice([1, 2, 4], 2 + 2 * n).tolist()) for n in range(12)))
    rules = rules_of(cluster, "balance")
    found, bound, start = (
        anneal(cluster, rules, 8, 10.0, 0, max_trials=100_000),
        lower_bound(cluster, rules, 8),
        (objective_of(cluster, rules)),
    )
    assert bound <= found.objective < start
    assert found.objective - bound < 0.1 * (start - bound)


def test_a_plan_relieves_the_fullest_machine_and_leaves_small_differences_alone():
    cluster = cluster_of((32, [4, 4, 4, 4, 4, 4]), (32, [4]), (32, [8, 6, 1]), (32, [4, 8, 4]))
    with counted():
        planned = plan_snapshot(cluster, "balance", seconds=0.3)
    assert {(move.from_pm, move.to_pm) for move in planned.document.moves} == {("pm0", "pm1")}
    assert len(planned.document.moves) in (2, 3)
    assert planned.document.moves[0].reason == "evens out the load of pm0 and pm1"
    with counted():
        again = plan_snapshot(cluster.with_placement(*after(cluster, planned.moves)), "balance", seconds=0.3)
    assert not again.document.moves


def after(cluster, moves):
    bin_of, variant_of = cluster.bin_of.copy(), cluster.variant_of.copy()
    for vm, pm, variant in moves:
        bin_of[vm], variant_of[vm] = pm, variant
    return bin_of, variant_of


def test_balance_has_no_exact_solver():
    cluster = cluster_of((10, [8]), (10, [2]))
    with pytest.raises(ValueError, match="without `balance`"):
        solve_exact(cluster, rules_of(cluster, "cpu:4 + balance"), 1, 1.0)
