"""How many waiting pods run after a plan, on the benchmark of "Priority Matters" (arXiv 2511.08373).

python -m tests.benchmarks.pending COUNT [NODES,PODS,PRIORITIES,USE ...]     (about 1 s of one core an instance)
python -m tests.benchmarks.pending methods COUNT                         (about 4 s an instance)

Of the instances in which pods wait after the default scheduler has done what it can, it counts those in which the plan
runs more pods, compared by priority from the highest; those in which this is proven to be impossible; and the plans
proven optimal in both aims. Every move is replayed in millicores and bytes.

`methods` compares the learned agent, one greedy trajectory, with the default scheduler, the search and the exact
solver on COUNT instances of each number of nodes.
"""

import json
import sys
import time
from collections import Counter
from itertools import cycle, islice, product
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.agents.pretrained.solvers import pretrained_solvers
from allocenv.core.clock import counted
from allocenv.core.replay import replay
from allocenv.core.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.plan.planner import SnapshotPlan, plan_snapshot
from allocenv.problems.vm.problem import VM
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.solvers.actions import moves_of
from tests.support.priority_matters import Cell, Scheduled, scheduled, snapshot

CELLS = [Cell(*cell) for cell in product((4, 8, 16, 32), (4, 8), (1, 2, 4), (0.9, 0.95, 1.0, 1.05))]
MOVES = 50  # of running pods


def kind_of(pod: str) -> int:
    """Return the replica set of a pod called `default/set3-1`."""
    return int(pod.partition("/set")[2].partition("-")[0])


def expect_legal(found: Scheduled, planned: SnapshotPlan) -> None:
    """Replay the plan step by step and raise AssertionError if a node ever holds more than it offers."""
    free = [[room - sum(found.sets[kind].needs[r] for kind in held) for r, room in enumerate(found.room)]
            for held in found.held]  # fmt: skip
    document = planned.document
    steps = [(move.vm, move.from_pm, move.to_pm) for move in document.moves]
    for pod, source, target in steps + [(one.vm, None, one.pm) for one in document.pending if one.pm]:
        for r, need in enumerate(found.sets[kind_of(pod)].needs):
            free[int(target.partition("-")[2])][r] -= need
        assert min(map(min, free)) >= 0, (pod, source, target)
        if source is not None:
            for r, need in enumerate(found.sets[kind_of(pod)].needs):
                free[int(source.partition("-")[2])][r] += need


def measure(cell: Cell, count: int, seconds: float = 1.0) -> None:
    result: Counter[str] = Counter()
    index, used = 0, 0.0
    while result["pending"] < count:
        found = scheduled(cell, index)
        index += 1
        if not found.waiting:
            result["all run"] += 1
            continue
        cluster = read_kubernetes(Path("x"), json.dumps(snapshot(found)))
        began = time.process_time()
        with counted():
            planned = plan_snapshot(cluster, "pending", seconds=seconds)
        used += time.process_time() - began
        expect_legal(found, planned)
        placed = sum(one.pm is not None for one in planned.document.pending)
        result["pending"] += 1
        result["better"] += placed > 0
        result["none possible"] += placed == 0 and planned.result.proven
        result["proven"] += planned.result.proven
        result["placed"] += placed
        result["moves"] += len(planned.document.moves)
    print(
        f"{cell.nodes:3d} x {cell.pods_a_node} {cell.priorities} {cell.use:4.2f} | {result['all run']:3d} | "
        f"{result['better']:3d} {result['none possible']:3d} {result['proven']:3d} of {count} | "
        f"{result['placed'] / count:5.2f} {result['moves'] / max(result['better'], 1):5.2f} | {used / count:5.2f}",
        flush=True,
    )


class Outcome(NamedTuple):
    """What a method achieves on an instance."""

    nodes: int
    better: bool  # than the default scheduler: more pods run, compared by priority from the highest
    running: float  # share of all pods, each weighted by its priority
    moves: int  # of running pods
    seconds: float  # of the processor


def compare(count: int) -> None:
    """Print the table of methods."""
    results: dict[str, list[Outcome]] = {}
    for nodes in (4, 8, 16, 32):
        cells = cycle([cell for cell in CELLS if cell.nodes == nodes])
        index = 0
        for cell in islice(cells, count):
            while not (found := scheduled(cell, index)).waiting:
                index += 1
            index += 1
            for name, outcome in outcomes(found).items():
                results.setdefault(name, []).append(outcome)
    heads = ["method", "pods running", "more run on 4 nodes", "8", "16", "32", "moves", "CPU s", "at most"]
    print(f"| {' | '.join(heads)} |\n| --- |{' ---: |' * (len(heads) - 1)}")
    for name, all_ in results.items():
        shares = [np.mean([one.better for one in all_ if one.nodes == nodes]) for nodes in (4, 8, 16, 32)]
        running, moves, seconds = (np.mean([one[i] for one in all_]) for i in (2, 3, 4))
        print(f"| {name} | {running:.2%} | " + " | ".join(f"{share:.0%}" for share in shares)
              + f" | {moves:.1f} | {seconds:.3f} | {max(one.seconds for one in all_):.3f} |")  # fmt: skip


def outcomes(found: Scheduled) -> dict[str, Outcome]:
    """Return what each method achieves, given an instance as the default scheduler leaves it."""
    cluster = read_kubernetes(Path("x"), json.dumps(snapshot(found))).with_placeholders
    weight = [one.priority for one in found.sets]
    total = sum(one.priority * one.replicas for one in found.sets)
    runs = sum(weight[kind] for held in found.held for kind in held)
    results = {"default scheduler": Outcome(len(found.held), False, runs / total, 0, 0.0)}
    waits = [] if cluster is None else waiting_mask(cluster).tolist()
    problem = None if cluster is None else VM.on(cluster, objective="pending", max_moves=MOVES + sum(waits))
    for name in ("two_stage_pruned", "ejection", "room", "exact"):
        moves, seconds = [], 0.0
        if problem is not None:
            solver = {**solvers_of(problem), **pretrained_solvers(problem)}[name].solver
            began = time.process_time()
            with counted():
                plan = solver(problem, cluster, SolverOptions(1.0, np.random.default_rng(0)))
            seconds = time.process_time() - began
            assert not replay(problem, cluster, plan.actions).illegal.any()
            moves = [int(vm) for vm, _, _ in moves_of(problem, plan.actions)]
        placed = {vm for vm in moves if waits[vm]}
        gained = sum(weight[kind_of(cluster.vm_ids[vm])] for vm in placed)
        migrated = sum(not waits[vm] for vm in moves)
        results[name] = Outcome(len(found.held), bool(placed), (runs + gained) / total, migrated, seconds)
    return results


if __name__ == "__main__":
    if sys.argv[1] == "methods":
        outcomes(scheduled(Cell(4, 4, 4, 1.0), 0))  # compiles
        compare(int(sys.argv[2]))
        sys.exit()
    chosen = [Cell(*(int(a) for a in text.split(",")[:3]), float(text.split(",")[3])) for text in sys.argv[2:]]
    print("nodes  priorities use | all run | better, none possible, proven | placed, moves | CPU s")
    for one in chosen or CELLS:
        measure(one, int(sys.argv[1]))
