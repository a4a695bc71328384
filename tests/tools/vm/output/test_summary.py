"""The summary's claims about a plan. Those about its savings are checked against an exhaustive search."""

import json
import re
from collections.abc import Iterator

import numpy as np
import pytest

from allocenv.core import IntArray
from allocenv.core.solving.clock import counted
from allocenv.core.solving.solver import Solution
from allocenv.planner import PlanResult
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.solvers.packing.savings import DEFAULT_MIN_RATIO, disruption_of
from allocenv.tools.vm.output.summary import summary_line
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from benchmarks.clusters.kubernetes_objects import cluster as kubernetes_list
from benchmarks.clusters.kubernetes_objects import node, pod

N_NODES = 4
PODS_PER_NODE = 2
CORES_PER_NODE = 12
MAX_MOVES = 4  # enough to empty two nodes
ROUNDING_ERROR = 0.0005  # of a percentage with one decimal


def priced_cluster(pod_cores: IntArray, rng: np.random.Generator) -> Cluster:
    """Return a cluster of equal nodes with random prices, in which only the cores limit a move."""
    names = [f"node-{index}" for index in range(N_NODES)]
    nodes = [node(name, str(CORES_PER_NODE), labels={"node.kubernetes.io/instance-type": name}) for name in names]
    pods = [pod(f"web-{index}", names[index // PODS_PER_NODE], str(cores)) for index, cores in enumerate(pod_cores)]
    prices = {(name, ""): rng.uniform(0.1, 1.0) for name in names}
    return read_kubernetes("cluster.json", json.dumps(kubernetes_list(*nodes, *pods)), prices=prices)


def neighbours(node_of: tuple[int, ...], pod_cores: IntArray) -> Iterator[tuple[int, ...]]:
    """Yield the node of each pod after every legal move."""
    free_cores = CORES_PER_NODE - np.bincount(node_of, pod_cores, N_NODES)
    for moved_pod, target in np.argwhere(pod_cores[:, None] <= free_cores).tolist():
        yield (*node_of[:moved_pod], target, *node_of[moved_pod + 1 :])


def trade_off(cluster: Cluster, node_of: IntArray) -> float:
    """Return the savings of a placement minus its weighted disruption, both as fractions of the cluster's totals."""
    savings = np.delete(cluster.price, node_of).sum() / cluster.price.sum()
    disruption = cluster.cost[node_of != cluster.bin_of].sum() / disruption_of(cluster)
    return float(savings - DEFAULT_MIN_RATIO * disruption)


def best_trade_off(cluster: Cluster, pod_cores: IntArray) -> float:
    """Return the best trade-off of all placements that `MAX_MOVES` legal moves can reach."""
    placements = {tuple(cluster.bin_of.tolist())}
    for _ in range(MAX_MOVES):
        placements |= {neighbour for placement in placements for neighbour in neighbours(placement, pod_cores)}
    return max(trade_off(cluster, np.array(placement)) for placement in placements)


@pytest.mark.slow
def test_no_plan_improves_the_savings_by_more_than_the_summary_allows() -> None:
    n_proofs = 0
    n_suboptimal_plans = 0

    for seed in range(20):
        rng = np.random.default_rng(seed)
        pod_cores = rng.integers(1, 7, N_NODES * PODS_PER_NODE)
        cluster = priced_cluster(pod_cores, rng)
        optimum = best_trade_off(cluster, pod_cores)

        for seconds in (0.001, 0.5):  # the first limit cuts the search short
            with counted():
                planned = plan_snapshot(cluster, PlanRequest("empty", max_moves=MAX_MOVES), seconds=seconds)
            summary = summary_line(planned)
            shortfall = optimum - trade_off(cluster, cluster.after_moves(planned.savings.moves.tolist()).bin_of)

            if margin := re.search(r"No plan can improve .* by more than ([\d.]+)% of the total price", summary):
                assert shortfall <= float(margin[1]) / 100 + ROUNDING_ERROR, (seed, summary)
                n_suboptimal_plans += shortfall > ROUNDING_ERROR
            else:
                assert "proven to be the best trade-off" in summary, (seed, summary)
                assert shortfall == pytest.approx(0, abs=1e-6), (seed, summary)
                n_proofs += 1

    assert n_proofs > 0
    assert n_suboptimal_plans > 0


def test_the_bound_of_balance_is_a_standard_deviation():
    pms = [PM(name, ({"cpu": 8000},)) for name in "abc"]
    vms = [VM(f"vm{index}", "a", (0,), {"cpu": 1000}) for index in range(8)]
    planned = plan_snapshot(build_cluster("x", pms, vms), PlanRequest("balance", max_moves=1), seconds=0.05)

    bounded = planned._replace(result=PlanResult(Solution(np.zeros((0, 2)), 1.0), start=1.0, bound=0.1239**2))

    assert "No plan within the move limit brings it below 12.3%." in summary_line(bounded)
