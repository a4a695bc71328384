"""Plans for random Kubernetes clusters, every step checked by the reference scheduler.

python -m tests.support.fuzz_kubernetes FIRST LAST [mutated]     (0.02 s a cluster; prints what the reference refuses)

`mutated`: one or two fields of each snapshot are missing, renamed or wrong; the answer may be a one-line error.
"""

import json
import random
import sys
import traceback
from collections import Counter
from pathlib import Path

import numpy as np

from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.pending import is_placeholder, place_waiting_last
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.solvers.annealing import anneal
from allocenv.tools.vm.assembly import make_plan
from allocenv.tools.vm.document import Plan
from allocenv.tools.vm.scenarios import close_machines, evacuate, prepare_for_objective
from tests.reference.kubernetes_scheduler import ReferenceScheduler
from tests.support.fuzz_documents import mutated_json
from tests.support.kubernetes_clusters import random_cluster

ALLOW = ((), ("jobs",), ("memory-volumes",), ("local-volumes", "jobs"))
STEPS = 30


def refused_steps(seed: int, count: Counter[str], mutated: bool = False) -> list[str]:
    """Return what the reference refuses of a plan and of a random walk; `count` says how much it saw."""
    document = random_cluster(seed, waiting=0.15 * (seed % 2), cordoned=0.15 * (seed % 5 == 0))
    allow = ALLOW[seed // 2 % len(ALLOW)]
    content = json.dumps(document).encode()
    if mutated:
        content = mutated_json(content, random.Random(seed))
    count["clusters"] += 1
    try:
        snapshot = read_kubernetes(Path("x"), content, allow)
    except ValueError as error:
        count["errors"] += 1
        return [] if mutated and str(error).startswith("x: ") and "\n" not in str(error) else [repr(error)]
    objective = "empty" if snapshot.with_placeholders is None else "pending"
    cluster = searched = prepare_for_objective(snapshot, objective)
    drained = snapshot.pm_ids[:1] if seed % 3 == 0 else ()
    if drained:
        objective, cluster = "empty", close_machines(snapshot, drained)
        searched = evacuate(cluster, drained)
    if not searched.movable.any():
        return []
    problem = planning_problem(cluster, objective, 20)
    target = problem if searched is cluster else planning_problem(searched, "pending", 20)
    found = anneal(searched, target.rules, 20, 60.0, seed, max_trials=2000)
    moves = place_waiting_last(searched, [tuple(map(int, m)) for m in found.moves])
    plan = make_plan(cluster, problem.rules, objective, moves)
    count["pods driven out"] += sum(move.from_pm in drained for move in plan.moves)
    try:
        document = json.loads(content, object_hook=lambda some: {k: v for k, v in some.items() if v is not None})
        walked = _walk(cluster, Placement(cluster, problem.rules), ReferenceScheduler(document, allow), seed, count)
        return [wrong for wrong in (*_judged(plan, document, allow, drained, count), *walked) if wrong]
    except Exception as error:  # the reference expects valid objects, also where no plan depends on them
        if not mutated or "/allocenv/problems/" in traceback.extract_tb(error.__traceback__)[-1].filename:
            raise
        count["not readable for the reference"] += 1
        return []


def _judged(plan: Plan, document: dict, allow: tuple, drained: tuple, count: Counter[str]) -> list[str | None]:
    reference, waves = ReferenceScheduler(document, allow), ReferenceScheduler(document, allow)
    refused = [reference.move(move.vm, move.from_pm, move.to_pm) for move in plan.moves]
    refused += [reference.place(one.vm, one.pm) for one in plan.pending if one.pm is not None]
    refused += [f"{name} holds {held}" for name in plan.emptied if (held := reference.holds(name))]
    refused += [f"{move.vm} enters {move.to_pm}" for move in plan.moves if move.to_pm in drained]
    for wave in {move.wave for move in plan.moves}:
        refused.append(waves.wave([move.vm for move in plan.moves if move.wave == wave]))
    count["moves of plans"] += len(plan.moves)
    count["pods placed"] += len(plan.pending)
    count["nodes emptied"] += len(plan.emptied)
    return refused


def _walk(
    cluster: Cluster, replay: Placement, reference: ReferenceScheduler, seed: int, count: Counter[str]
) -> list[str | None]:
    """Random steps that the library's rules permit."""
    rng = np.random.default_rng(seed)
    movers = np.flatnonzero(cluster.movable)
    refused = []
    for vm, pm in zip(rng.choice(movers, STEPS), rng.integers(cluster.n_pms, size=STEPS), strict=True):
        source = int(replay.bin_of[vm])
        placed = is_placeholder(cluster, int(cluster.bin_of[vm])) and not is_placeholder(cluster, source)
        if placed or source == pm or replay.obstacle(int(vm), int(pm), 0) is not None:
            continue
        replay.move(int(vm), int(pm), 0)
        name, target = cluster.vm_ids[vm], cluster.pm_ids[pm]
        waits = is_placeholder(cluster, source)
        refused.append(reference.place(name, target) if waits else reference.move(name, cluster.pm_ids[source], target))
        count["random steps"] += 1
    return refused


if __name__ == "__main__":
    seen: Counter[str] = Counter()
    for number in range(int(sys.argv[1]), int(sys.argv[2])):
        try:
            lines = refused_steps(number, seen, "mutated" in sys.argv)
        except Exception:
            lines = [traceback.format_exc()]
        for line in lines:
            print(number, line, flush=True)
            seen["refused"] += 1
        if number % 1000 == 999:
            print(dict(seen), flush=True)
    print(dict(seen))
