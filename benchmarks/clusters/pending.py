"""How many pending pods run after a plan, on the benchmark of "Priority Matters" (arXiv 2511.08373).

python -m benchmarks.clusters.pending COUNT [NODES,PODS,PRIORITIES,USE ...]     (about 1 s of one core an instance)
python -m benchmarks.clusters.pending methods COUNT [METHOD ...]                (about 4 s an instance for all methods)

Of the instances in which pods are still pending after the default scheduler, it counts those in which the plan
runs more pods, compared by priority from the highest; those in which this is proven to be impossible; and the plans
proven optimal in both aims. Every move is replayed in millicores and bytes.

`methods` compares the default scheduler, the rule `ejection`, the search and the exact solver on COUNT instances of
each number of nodes.
"""

import json
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import cycle, islice, product
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core.reporting.statistics import margin_of_error
from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.solvers.actions import moves_of
from allocenv.tools.vm.planner import PlanRequest, SnapshotPlan, plan_snapshot
from benchmarks.clusters.priority_matters import Cell, Scheduled, scheduled, snapshot

NODE_COUNTS = (4, 8, 16, 32)
CELLS = [Cell(*cell) for cell in product(NODE_COUNTS, (4, 8), (1, 2, 4), (0.9, 0.95, 1.0, 1.05))]
METHODS = ("ejection", "room", "exact")
MAX_MOVES = 50  # of running pods


class Outcome(NamedTuple):
    """What a method achieves on an instance."""

    n_nodes: int
    better: bool  # than the default scheduler: more pods run, compared by priority from the highest
    running: float  # share of all pods, each weighted by its priority
    n_moves: int  # of running pods
    cpu_seconds: float


def replica_set_of(pod: str) -> int:
    """Return the index of the replica set of a pod called `default/set3-1`."""
    return int(pod.partition("/set")[2].partition("-")[0])


def node_index(node: str) -> int:
    """Return the index of a node called `node-3`."""
    return int(node.partition("-")[2])


def assert_legal(instance: Scheduled, planned: SnapshotPlan) -> None:
    """Replay the plan step by step and raise AssertionError if a node ever holds more than it offers."""
    requests = np.array([replica_set.needs for replica_set in instance.sets], np.int64)
    free = np.array([np.array(instance.room) - requests[list(held)].sum(axis=0) for held in instance.held])

    plan = planned.document
    steps = [(move.vm, move.from_pm, move.to_pm) for move in plan.moves]
    steps += [(entry.vm, None, entry.pm) for entry in plan.pending if entry.pm]
    for pod, source, target in steps:
        free[node_index(target)] -= requests[replica_set_of(pod)]
        assert free.min() >= 0, (pod, source, target)
        if source is not None:
            free[node_index(source)] += requests[replica_set_of(pod)]


def measure(cell: Cell, count: int, seconds: float = 1.0) -> None:
    """Plan the first `count` instances of a cell that have pending pods, and print one line."""
    totals = Counter[str]()
    cpu_seconds = 0.0
    index = 0
    while totals["pending"] < count:
        instance = scheduled(cell, index)
        index += 1
        if not instance.waiting:
            totals["all run"] += 1
            continue

        cluster = read_kubernetes(Path("x"), json.dumps(snapshot(instance)))
        start_time = time.process_time()
        with counted():
            planned = plan_snapshot(cluster, PlanRequest("pending"), seconds=seconds)
        cpu_seconds += time.process_time() - start_time
        assert_legal(instance, planned)

        n_placed = planned.document.n_placed
        totals["pending"] += 1
        totals["better"] += n_placed > 0
        totals["none possible"] += n_placed == 0 and planned.result.proven
        totals["proven"] += planned.result.proven
        totals["placed"] += n_placed
        totals["moves"] += len(planned.document.moves)

    columns = [
        f"{cell.nodes:3d} x {cell.pods_a_node} {cell.priorities} {cell.use:4.2f}",
        f"{totals['all run']:3d}",
        f"{totals['better']:3d} {totals['none possible']:3d} {totals['proven']:3d} of {count}",
        f"{totals['placed'] / count:5.2f} {totals['moves'] / max(totals['better'], 1):5.2f}",
        f"{cpu_seconds / count:5.2f}",
    ]
    print(" | ".join(columns), flush=True)


def compare(count: int, methods: Sequence[str]) -> None:
    """Print the table of methods, and the paired difference between the first two."""
    by_method = defaultdict[str, list[Outcome]](list)
    for n_nodes in NODE_COUNTS:
        cells = cycle([cell for cell in CELLS if cell.nodes == n_nodes])
        index = 0
        for cell in islice(cells, count):
            while not (instance := scheduled(cell, index)).waiting:
                index += 1
            index += 1
            for method, outcome in run_methods(instance, methods).items():
                by_method[method].append(outcome)

    header = ["method", "pods running", "more run on 4 nodes", "8", "16", "32", "moves", "CPU s", "at most"]
    print(f"| {' | '.join(header)} |")
    print("| --- |" + " ---: |" * (len(header) - 1))
    for method, outcomes in by_method.items():
        cells = [method, f"{np.mean([outcome.running for outcome in outcomes]):.2%}"]
        for n_nodes in NODE_COUNTS:
            cells.append(f"{np.mean([outcome.better for outcome in outcomes if outcome.n_nodes == n_nodes]):.0%}")

        cpu_seconds = [outcome.cpu_seconds for outcome in outcomes]
        cells.append(f"{np.mean([outcome.n_moves for outcome in outcomes]):.1f}")
        cells += [f"{np.mean(cpu_seconds):.3f}", f"{max(cpu_seconds):.3f}"]
        print(f"| {' | '.join(cells)} |")

    if len(methods) > 1:
        first, second = (np.array([outcome.running for outcome in by_method[method]]) for method in methods[:2])
        lead = 100 * (first - second)
        print(f"\n{methods[0]} - {methods[1]}: {lead.mean():+.2f} ± {margin_of_error(lead):.2f} points (95%)")


def run_methods(instance: Scheduled, methods: Sequence[str]) -> dict[str, Outcome]:
    """Return what each method achieves, given an instance as the default scheduler leaves it."""
    n_nodes = len(instance.held)
    weights = [replica_set.priority for replica_set in instance.sets]
    total_weight = sum(replica_set.priority * replica_set.replicas for replica_set in instance.sets)
    running_weight = sum(weights[replica_set] for held in instance.held for replica_set in held)

    unchanged = Outcome(n_nodes, better=False, running=running_weight / total_weight, n_moves=0, cpu_seconds=0.0)
    outcomes = dict.fromkeys(("default scheduler", *methods), unchanged)
    cluster = read_kubernetes(Path("x"), json.dumps(snapshot(instance))).with_placeholders
    if cluster is None:  # no move can help any pending pod
        return outcomes

    is_pending = waiting_mask(cluster).tolist()
    problem = VMRescheduling.on(cluster, objective="pending", max_moves=MAX_MOVES + sum(is_pending))
    solvers = solvers_of(problem)
    for method in methods:
        start_time = time.process_time()
        with counted():
            solution = solvers[method].solver(problem, cluster, SolverOptions(1.0, np.random.default_rng(0)))
        cpu_seconds = time.process_time() - start_time
        assert not replay(problem, cluster, solution.actions).illegal.any()

        moved = [int(vm) for vm, _, _ in moves_of(problem, solution.actions)]
        placed = {vm for vm in moved if is_pending[vm]}
        placed_weight = sum(weights[replica_set_of(cluster.vm_ids[vm])] for vm in placed)
        outcomes[method] = Outcome(
            n_nodes=n_nodes,
            better=bool(placed),
            running=(running_weight + placed_weight) / total_weight,
            n_moves=sum(not is_pending[vm] for vm in moved),
            cpu_seconds=cpu_seconds,
        )
    return outcomes


def parse_cell(text: str) -> Cell:
    nodes, pods, priorities, use = text.split(",")
    return Cell(int(nodes), int(pods), int(priorities), float(use))


def main(arguments: list[str]) -> None:
    if arguments[0] == "methods":
        methods = arguments[2:] or METHODS
        run_methods(scheduled(Cell(4, 4, 4, 1.0), 0), methods)  # compiles the kernels
        compare(int(arguments[1]), methods)
        return

    print("nodes  priorities use | all run | better, none possible, proven | placed, moves | CPU s")
    for cell in [parse_cell(text) for text in arguments[1:]] or CELLS:
        measure(cell, int(arguments[0]))


if __name__ == "__main__":
    main(sys.argv[1:])
