"""TODO."""

from collections.abc import Sequence

import numpy as np

from allocenv.core import LongArray
from allocenv.core.clock import perf_counter
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.solvers.ejection import Step, _work_space, make_way
from allocenv.problems.vm.solvers.layout import (
    BIN,
    HOME_BIN,
    HOME_VARIANT,
    VARIANT,
    Layout,
    apply,
    compact,
    copied,
    leave_gain,
    legal,
)
from allocenv.problems.vm.solvers.ordering import ordered

SHORTER_TRIES = 200  # for a cheaper plan
MOST_AGAIN = 3  # placed VMs that wait again in each of them


def shorten_plan(
    cluster: Cluster, rules: Rules, moves: Sequence[Step], seconds: float, tries: int = SHORTER_TRIES
) -> list[Step]:
    """Return moves that let as important VMs run at a lower cost, or the same moves if none are found.

    Large neighbourhood search (Shaw, CP 1998) on the final placement: a few of the placed VMs wait again, all VMs that
    can return home do so, and room is made again for those that wait.
    """
    home, until, rng = compact(cluster, rules), perf_counter() + seconds, np.random.default_rng(0)
    waits = waiting_mask(cluster)
    waiting, running = np.flatnonzero(waits), np.flatnonzero(cluster.can_move & ~waits)
    value = np.array([leave_gain(home, vm) for vm in waiting.tolist()])
    now, space, shortest = copied(home), _work_space(home, rules), list(moves)
    for step in moves:
        apply(now, *step)

    def moved(x: Layout) -> LongArray:
        places, homes = x.vms[running][:, [BIN, VARIANT]], x.vms[running][:, [HOME_BIN, HOME_VARIANT]]
        away: LongArray = running[(places != homes).any(1)]
        return away

    def rank(x: Layout, movers: LongArray) -> tuple[float, float, int]:
        gained = value[x.vms[waiting, BIN] != x.vms[waiting, HOME_BIN]].sum()
        return -round(float(gained), 9), round(float(cluster.cost[movers].sum()), 6), len(movers)

    def ranked(x: Layout, steps: Sequence[Step]) -> tuple[float, float, int]:
        return rank(x, np.array([vm for vm, _, _ in steps if not waits[vm]], np.int64))

    best, least = rank(now, moved(now)), ranked(now, moves)  # a plan may move a VM twice
    for _ in range(tries):
        if perf_counter() >= until or not least[2]:
            break
        x = copied(now)
        placed = waiting[x.vms[waiting, BIN] != x.vms[waiting, HOME_BIN]]
        for vm in rng.permutation(placed)[: rng.integers(1, MOST_AGAIN + 1)].tolist():
            apply(x, vm, x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT])
        for vm in rng.permutation(moved(x)).tolist():
            if legal(x, vm, x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT]):
                apply(x, vm, x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT])
        work = space._replace(share=space.share * rng.lognormal(0.0, 1.0, len(space.share)))
        again = rng.permutation(np.flatnonzero(x.vms[waiting, BIN] == x.vms[waiting, HOME_BIN]))
        for i in again[np.argsort(-value[again], kind="stable")].tolist():
            n = make_way(x, int(waiting[i]), work, best[2] - len(moved(x)) + 1)
            for step in work.best[:n, :3].tolist():
                apply(x, *step)
        if rank(x, moved(x)) > best:
            continue
        now, best = x, rank(x, moved(x))
        if best < least:
            steps = [(vm, pm, way) for vm, pm, way in ordered(home, x.vms[:, BIN], x.vms[:, VARIANT])[0].tolist()]
            after = copied(home)
            for step in steps:
                apply(after, *step)
            if ranked(after, steps) < least:  # otherwise its moves block each other
                least, shortest = ranked(after, steps), steps
    return shortest
