"""Plans for random Kubernetes clusters, every step checked by the reference scheduler.

python -m tests.support.fuzz_kubernetes FIRST LAST [mutated|planner]   (prints what the reference refuses)

`mutated`: one or two fields of each snapshot are missing, renamed or wrong; the answer may be a one-line error.
`planner`: the whole planner drains a node or places gangs, and the reference also judges the reasons that it gives.
"""

import json
import random
import sys
import traceback
from collections import Counter
from pathlib import Path

import numpy as np

from allocenv.core.solving.clock import counted
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.pending import is_placeholder, place_waiting_last
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.solvers.ruin_recreate import ruin_and_recreate
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.plan.assembly import make_plan
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.gangs import keep_startable
from allocenv.tools.vm.search.gpu_models import keep_gpu_models
from allocenv.tools.vm.search.scenarios import close_machines, evacuate, prepare_for_objective
from tests.reference.kubernetes_scheduler import ReferenceScheduler
from tests.support.fuzz_documents import mutated_json
from tests.support.kubernetes_clusters import random_cluster, random_gangs

ALLOW_OPTIONS = ((), ("jobs",), ("memory-volumes",), ("local-volumes", "jobs"))
MAX_MOVES = 20
SEARCH_SECONDS = 0.02
N_RANDOM_STEPS = 30
REPORT_EVERY = 1000


def refused_steps(seed: int, counts: Counter[str], mutated: bool = False) -> list[str]:
    """Return the reference's objections to a plan and to a random walk, and count what was checked in `counts`."""
    document = random_cluster(seed, waiting=0.15 * (seed % 2), cordoned=0.15 * (seed % 5 == 0))
    allow = ALLOW_OPTIONS[seed // 2 % len(ALLOW_OPTIONS)]
    content = json.dumps(document).encode()
    if mutated:
        content = mutated_json(content, random.Random(seed))

    counts["clusters"] += 1
    try:
        snapshot = keep_gpu_models(read_kubernetes(Path("x"), content, allow))
    except ValueError as error:
        counts["errors"] += 1
        is_one_clear_line = str(error).startswith("x: ") and "\n" not in str(error)
        return [] if mutated and is_one_clear_line else [repr(error)]

    drained = snapshot.pm_ids[:1] if seed % 3 == 0 else ()
    if drained:
        objective = "empty"
        cluster = close_machines(snapshot, drained)
        search_cluster = evacuate(cluster, drained)
    else:
        objective = "empty" if snapshot.with_placeholders is None else "pending"
        cluster = prepare_for_objective(snapshot, objective)
        search_cluster = cluster
    if not search_cluster.movable.any():
        return []

    compiled_objective = planning_problem(cluster, objective, MAX_MOVES).compiled_objective
    search_objective = (
        compiled_objective
        if search_cluster is cluster
        else planning_problem(search_cluster, "pending", MAX_MOVES).compiled_objective
    )
    with counted():
        moves = ruin_and_recreate(
            search_cluster, search_objective, MAX_MOVES, SEARCH_SECONDS, np.random.default_rng(seed)
        )
    moves = place_waiting_last(search_cluster, [tuple(move) for move in moves.tolist()])
    plan = make_plan(cluster, compiled_objective, objective, keep_startable(cluster, compiled_objective, moves))
    counts["pods drained"] += sum(move.from_pm in drained for move in plan.moves)

    try:
        document = json.loads(content, object_hook=_without_nulls)
        refusals = _check_plan(plan, ReferenceScheduler(document, allow), drained, counts)
        refusals += _check_walk(
            cluster, MutableCluster(cluster, compiled_objective), ReferenceScheduler(document, allow), seed, counts
        )
    except Exception as error:  # the reference expects valid objects, even those that no plan depends on
        if not mutated or "/allocenv/problems/" in traceback.extract_tb(error.__traceback__)[-1].filename:
            raise
        counts["not readable for the reference"] += 1
        return []
    return [refusal for refusal in refusals if refusal]


def refused_plan(seed: int, counts: Counter[str]) -> list[str]:
    """Return the reference's objections to what the planner does and says, and count what was checked in `counts`."""
    document = random_cluster(seed)
    drained = ("node-0",) if seed % 2 else ()
    if not drained:
        document["items"] += random_gangs(seed)

    snapshot = read_kubernetes(Path("x"), json.dumps(document), drain=drained)
    with counted():
        plan = plan_snapshot(
            snapshot, PlanRequest(max_moves=MAX_MOVES, drain_pms=drained), seconds=SEARCH_SECONDS
        ).document

    reference = ReferenceScheduler(document)
    refusals = _check_plan(plan, reference, drained, counts)
    counts["pods of gangs placed"] += sum(bool(entry.gang and entry.pm) for entry in plan.pending)

    for vm, reason in plan.drain.get("node-0", {}).items():
        if reason.startswith(("may run on no", "may not", "finds no room")):
            counts["reasons"] += 1
            open_nodes = [
                node for node in reference.other_nodes_for(vm) if snapshot.active[snapshot.pm_ids.index(node)]
            ]
            refusals += [f"{vm} {reason}, but {node} takes it" for node in open_nodes]

    _, remainder = check_plan(plan, snapshot)
    if remainder.n_placed != plan.n_placed:
        refusals.append(f"the check places {remainder.n_placed} pods, the plan {plan.n_placed}")
    return [refusal for refusal in refusals if refusal]


def _without_nulls(fields: dict) -> dict:
    return {name: value for name, value in fields.items() if value is not None}


def _check_plan(plan: Plan, reference: ReferenceScheduler, drained: tuple, counts: Counter[str]) -> list[str | None]:
    waves = {move.wave for move in plan.moves}
    refusals = [reference.wave([move.vm for move in plan.moves if move.wave == wave]) for wave in waves]
    refusals += [reference.move(move.vm, move.from_pm, move.to_pm) for move in plan.moves]
    refusals += [reference.place(entry.vm, entry.pm) for entry in plan.pending if entry.pm is not None]
    refusals += reference.split_gangs()
    refusals += [f"{node} holds {pods}" for node in plan.emptied if (pods := reference.holds(node))]
    refusals += [f"{move.vm} enters {move.to_pm}" for move in plan.moves if move.to_pm in drained]

    counts["moves of plans"] += len(plan.moves)
    counts["pods placed"] += plan.n_placed
    counts["nodes emptied"] += len(plan.emptied)
    return refusals


def _check_walk(
    cluster: Cluster, current: MutableCluster, reference: ReferenceScheduler, seed: int, counts: Counter[str]
) -> list[str | None]:
    """Take random steps that the library permits, and return the reference's verdict on each."""
    rng = np.random.default_rng(seed)
    vms = rng.choice(np.flatnonzero(cluster.movable), N_RANDOM_STEPS).tolist()
    targets = rng.integers(cluster.n_pms, size=N_RANDOM_STEPS).tolist()

    refusals = []
    for vm, target in zip(vms, targets, strict=True):
        source = int(current.bin_of[vm])
        is_pending = is_placeholder(cluster, source)
        was_placed = is_placeholder(cluster, int(cluster.bin_of[vm])) and not is_pending
        if was_placed or source == target or current.obstacle(vm, target, 0) is not None:
            continue

        current.move(vm, target, 0)
        if is_pending:
            refusals.append(reference.place(cluster.vm_ids[vm], cluster.pm_ids[target]))
        else:
            refusals.append(reference.move(cluster.vm_ids[vm], cluster.pm_ids[source], cluster.pm_ids[target]))
        counts["random steps"] += 1
    return refusals


def main(seeds: range, mutated: bool, planner: bool) -> None:
    counts: Counter[str] = Counter()
    for seed in seeds:
        try:
            refusals = refused_plan(seed, counts) if planner else refused_steps(seed, counts, mutated)
        except Exception:
            refusals = [traceback.format_exc()]

        for refusal in refusals:
            print(seed, refusal, flush=True)
            counts["refused"] += 1
        if (seed + 1) % REPORT_EVERY == 0:
            print(dict(counts), flush=True)
    print(dict(counts))


if __name__ == "__main__":
    main(range(int(sys.argv[1]), int(sys.argv[2])), mutated="mutated" in sys.argv, planner="planner" in sys.argv)
