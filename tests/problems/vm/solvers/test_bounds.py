"""The lower bound on the objective: no plan goes below it, and easy clusters reach it."""

import numpy as np
import pytest

from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.problems.vm.reward.objective import objective_of
from allocenv.problems.vm.solvers.bounds import lower_bound
from allocenv.problems.vm.solvers.exact.solver import solve_exact
from allocenv.problems.vm.solvers.greedy import greedy
from tests.support.vm_crowded_clusters import crowded_cluster
from tests.support.vm_examples import compiled_objective_of, two_node_cluster


@pytest.mark.slow
@pytest.mark.parametrize(
    "objective", ["cpu:2", "cpu:4x2", "memory:3", "empty", "0.5*cpu:3 + 0.5*memory:2", "cpu:3 + empty"]
)
def test_the_optimum_is_never_below_the_bound(objective):
    n_tight = 0
    for seed in range(12):
        cluster = crowded_cluster(seed, cells=1 if seed % 4 == 0 and "x2" not in objective else 2)
        compiled_objective = compiled_objective_of(cluster, objective)
        max_moves = 1 + seed % 4

        optimum = solve_exact(cluster, compiled_objective, max_moves, seconds=60.0, workers=1)
        bound = lower_bound(cluster, compiled_objective, max_moves)

        assert optimum.proven
        assert bound <= optimum.objective + 1e-9
        assert bound <= objective_of(cluster, compiled_objective)
        n_tight += optimum.objective <= bound + 1e-9

    assert n_tight >= 1


def test_greedy_reaches_the_bound_with_few_moves_in_a_large_cluster():
    cluster = calibrated_cluster(300, np.random.default_rng(0))
    objective = compiled_objective_of(cluster)

    plan = greedy(cluster, objective, max_moves=10)

    assert plan.objective == pytest.approx(lower_bound(cluster, objective, max_moves=10), abs=1e-9)


def test_the_bound_for_emptying_machines_lets_vms_change_nodes():
    """Both VMs are on the first node, which holds only one of them. They fit on one machine if one changes nodes."""
    cluster = two_node_cluster(2, [(0, (0,), 8), (1, (0,), 8)], cores=10)
    assert lower_bound(cluster, compiled_objective_of(cluster, "empty"), max_moves=5) == pytest.approx(-0.5)
