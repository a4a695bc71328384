"""The objective `balance`, which evens out the load of the machines with few moves."""

import numpy as np
import pytest

from allocenv.core.solving.clock import counted
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import objective_of
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.problems.vm.solvers.exact.solver import solve_exact
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.problems.vm.solvers.registry import SOLVERS
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from tests.reference import vm_reference as reference
from tests.support.vm_crowded_clusters import crowded_cluster
from tests.support.vm_examples import CORE, GIB, compiled_objective_of


def cluster_of(*machines: tuple[int, list[int]]):
    """Return a cluster in which each machine is (its cores, the cores of its VMs). The VMs need no memory."""
    pms = []
    vms = []
    for index, (cores, vm_sizes) in enumerate(machines):
        pms.append(PM(f"pm{index}", ({"cpu": cores * CORE, "memory": GIB},)))
        for size in vm_sizes:
            vms.append(VM(f"vm{len(vms)}", f"pm{index}", (0,), {"cpu": size * CORE}))
    return build_cluster("x", pms, vms)


def search(cluster, max_moves):
    problem = VMRescheduling.on(cluster, objective="balance", max_moves=max_moves)
    with counted():
        return SOLVERS["ruin_recreate"].solver(problem, cluster, SolverOptions(0.2, np.random.default_rng(0)))


def test_imbalance_is_the_variance_of_utilisation():
    cluster = cluster_of((10, [8]), (10, [2]))

    # At 80% and 20%, the standard deviation is 0.3 for cores and 0 for memory. The two variances are averaged.
    assert objective_of(cluster, compiled_objective_of(cluster, "balance")) == pytest.approx(0.3**2 / 2)


def test_machines_of_different_sizes_are_balanced_at_equal_utilisation():
    cluster = cluster_of((10, [5]), (40, [20]))
    assert objective_of(cluster, compiled_objective_of(cluster, "balance")) == pytest.approx(0.0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_bound_search_and_greedy_agree_with_brute_force(seed):
    cluster = crowded_cluster(seed, cells=1 + seed % 2)
    max_moves = 1 + seed % 3
    objective = compiled_objective_of(cluster, "balance")
    optimum = reference.lowest_value(cluster, objective, reference.after_sequences(cluster, max_moves))

    solution = search(cluster, max_moves)

    assert solution.objective == pytest.approx(optimum, abs=1e-9)
    assert lower_bound(cluster, objective, max_moves) <= optimum + 1e-9
    assert greedy(cluster, objective, max_moves).objective >= optimum - 1e-9


def test_the_bound_is_tight_with_many_vms():
    rng = np.random.default_rng(0)
    cluster = cluster_of(*((64, rng.choice([1, 2, 4], n_vms).tolist()) for n_vms in range(2, 26, 2)))
    objective = compiled_objective_of(cluster, "balance")
    max_moves = 8

    solution = search(cluster, max_moves)
    bound = lower_bound(cluster, objective, max_moves)

    start = objective_of(cluster, objective)
    assert bound <= solution.objective < start
    assert solution.objective - bound < 0.1 * (start - bound)


@pytest.fixture
def uneven_cluster():
    """Four machines with 24, 4, 15 and 16 of their 32 cores in use."""
    return cluster_of((32, [4, 4, 4, 4, 4, 4]), (32, [4]), (32, [8, 6, 1]), (32, [4, 8, 4]))


def test_a_plan_moves_vms_only_from_the_fullest_machine_to_the_emptiest(uneven_cluster):
    moves = plan_snapshot(uneven_cluster, PlanRequest("balance"), seconds=0.3).document.moves

    assert {(move.from_pm, move.to_pm) for move in moves} == {("pm0", "pm1")}
    assert len(moves) in (2, 3)
    assert moves[0].reason == "evens out the load of pm0 and pm1"


@pytest.mark.slow
def test_a_second_plan_leaves_the_remaining_differences_alone(uneven_cluster):
    balanced = uneven_cluster.after_moves(plan_snapshot(uneven_cluster, PlanRequest("balance"), seconds=0.3).moves)
    assert not plan_snapshot(balanced, PlanRequest("balance"), seconds=0.3).document.moves


def test_the_exact_solver_refuses_balance():
    cluster = cluster_of((10, [8]), (10, [2]))
    with pytest.raises(ValueError, match="without `balance`"):
        solve_exact(cluster, compiled_objective_of(cluster, "cpu:4 + balance"), max_moves=1, seconds=1.0)
