"""Unusual clusters and parameters are either refused with a reason or handled like any others."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.builder import ClusterError, build_cluster
from allocenv.problems.vm.cluster.cluster import INT_MAX, PM, VM, Group
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import Objective, compile_objective
from allocenv.problems.vm.solvers.registry import SOLVERS

CORES = {"cpu": 16_000}
HALF_CORE = {"cpu": 500}


@pytest.mark.parametrize(
    ("pms", "vms", "groups", "message"),
    [
        ([PM("a", ())], [], [], r"PMs: found 'no resource', expected machines that offer something"),
        ([PM("a", ({},))], [VM("v", "a", (0,), {})], [], r"PMs: found 'no resource'"),
        ([PM("a", (CORES,))], [VM("v", "a", (0,), CORES, cost=1e300)], [], r"VM v: cost: found 1e\+300"),
        ([PM("a", (CORES,))], [VM("v", "a", (0,), CORES, cost=float("nan"))], [], r"VM v: cost: found nan"),
        ([PM("a", (CORES,))], [VM("v", "a", (0,), CORES)], [Group(("v",), limit=INT_MAX + 1)], r"limit: found 21"),
    ],
)
def test_a_cluster_that_the_arrays_cannot_represent_is_refused(pms, vms, groups, message):
    with pytest.raises(ClusterError, match=message):
        build_cluster("odd", pms, vms, groups)


def test_a_vm_that_needs_no_cell_resource_occupies_no_cell():
    """Otherwise it would seem to fit on the second cell of b, which does not exist."""
    pms = [PM("a", (CORES, CORES), {"gpu": 1}), PM("b", (CORES,), {"gpu": 1})]

    cluster = build_cluster("odd", pms, [VM("v", "a", (1,), {"cpu": 0}, {"gpu": 1})])

    assert cluster.cells_of(0, int(cluster.variant_of[0])) == ()
    assert cluster.n_variants.tolist() == [1]


TWO_PMS = [PM("a", (CORES,)), PM("b", (CORES,))]
SMALL_VM = VM("v", "a", (0,), HALF_CORE)

# The machines, the VMs and any groups of each cluster.
ODD_CLUSTERS = {
    "no VM": (TWO_PMS, []),
    "one machine": (TWO_PMS[:1], [SMALL_VM]),
    "no movable VM": (TWO_PMS, [replace(SMALL_VM, movable=False)]),
    "no active machine": ([PM("a", (CORES,), active=False)], [VM("v", "a", (0,), CORES)]),
    "no cells": ([PM("a", (), CORES), PM("b", (), CORES)], [VM("v", "a", (), {}, HALF_CORE)]),
    "a machine without cells": ([PM("a", (CORES,)), PM("b", ())], [SMALL_VM]),
    "twelve cells": ([PM("a", (CORES,) * 12), PM("b", (CORES,) * 12)], [VM("v", "a", (0, 1, 2), HALF_CORE)]),
    "huge amounts": (
        [PM(name, ({"cpu": 2**31 - 2**27},) * 2) for name in "ab"],
        [VM("v", "a", (0, 1), {"cpu": 2**30}), VM("w", "b", (0,), {"cpu": 2**29})],
    ),
    "a group of one": (TWO_PMS, [SMALL_VM], [Group(("v",))]),
    "no permitted machine": (TWO_PMS, [replace(SMALL_VM, may_run_on=frozenset())]),
}


@pytest.mark.parametrize("solver_name", SOLVERS)
@pytest.mark.parametrize("cluster_name", ODD_CLUSTERS)
def test_every_solver_returns_a_legal_plan_for_an_odd_cluster(cluster_name, solver_name):
    cluster = build_cluster("odd", *ODD_CLUSTERS[cluster_name])
    chunk = "cpu:131072" if cluster_name == "huge amounts" else "cpu:16"
    problem = VMRescheduling.on(cluster, objective=f"{chunk} + 0.1*empty", max_moves=3)

    solution = SOLVERS[solver_name].solver(problem, cluster, SolverOptions(0.1, np.random.default_rng(0)))

    episode = replay(problem, cluster, solution.actions)
    assert not episode.illegal.any()
    assert episode.costs[-1] <= episode.costs[0] + 1e-12


@pytest.mark.parametrize(
    ("objective", "message"),
    [
        ("cpu:16x3", "1 or 2 nodes"),
        (f"cpu:{'9' * 400}", "0 < chunk <="),
        (f"{'9' * 400}*cpu:16", "weight of at most"),
        (f"{'9' * 400}*empty", "weight of at most"),
        ("x" * 9000, r"got 'xxx.*\.\.\..*xxx'"),
    ],
)
def test_an_invalid_objective_is_refused_with_a_short_message(objective, message):
    with pytest.raises(ValueError, match=message) as caught:
        Objective.parse(objective)
    assert len(str(caught.value)) < 1000


def test_a_chunk_larger_than_any_amount_is_refused():
    with pytest.raises(ValueError, match="chunk of cpu from 1 to 2147483647 units, got 3000000000"):
        compile_objective(Objective.parse("cpu:3000000"), build_cluster("x", [PM("a", ({"cpu": 1000},))], []))


@pytest.mark.parametrize(
    "params",
    [
        {"max_moves": 10**9},
        {"n_pms": 10**9},
        {"goal": float("nan")},
        {"move_price": float("inf")},
        {"move_price": 1e30},
    ],
)
def test_parameters_out_of_bounds_are_refused(params):
    with pytest.raises(ValueError, match="Expected"):
        VMRescheduling(**params)
