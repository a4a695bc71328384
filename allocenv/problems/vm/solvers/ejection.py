"""Room for waiting VMs by ejection: like the preemption of a scheduler, but the victims move instead of ending.

For each waiting VM, the important ones first, it finds the machine from which the fewest VMs have to leave, all of
which find room elsewhere. A victim may in turn eject one VM (ejection chains: Glover, Discrete Applied Mathematics 65,
1996). It takes milliseconds, and the learned policy imitates it. `room.py` places more VMs, with more moves.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.jit import kernel
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    FIRST,
    NEXT,
    SHAPE,
    VARIANT,
    Layout,
    apply,
    compact,
    copied,
    is_displaced,
    leave_gain,
    legal,
    permits,
    relocate,
)

MOST = 3  # VMs that leave a machine for one waiting VM
LOOKED_AT = 16  # VMs of a machine
SPARE = 1e-3  # of the score, for a machine's worth of room to spare: fewer moves come first
Step = tuple[int, int, int]  # VM, PM, variant


class Work(NamedTuple):
    """Work space, and the room that counts."""

    held: LongArray  # [LOOKED_AT]  VMs of a machine that may leave
    chosen: LongArray  # [MOST + 1]  those that leave, and the VM that takes their place
    aside: LongArray  # [1]  a VM that makes room elsewhere
    steps: LongArray  # [2 MOST + 1, 5]  moves on trial: (VM, PM, variant, previous PM, previous variant)
    best: LongArray  # [2 MOST + 1, 5]  the best ones so far
    share: Array  # [R] float64  a unit as a share of the largest machine


def eject(cluster: Cluster, rules: Rules, max_moves: int, tries: int, seconds: float = np.inf) -> IntArray:
    """Return at most `max_moves` moves (VM, PM, variant) [n, 3]. Each waiting VM is placed as soon as it has room.

    The best of several tries is kept. All but the first choose other machines and another order of equally important
    VMs, since each resource gets a random weight.
    """
    start, waits, until = compact(cluster, rules), waiting_mask(cluster), perf_counter() + seconds
    value = {int(vm): float(leave_gain(start, vm)) for vm in np.flatnonzero(waits)}
    space = _work_space(start, rules)
    rng, found, most = np.random.default_rng(0), np.zeros((0, 3), np.int32), (0.0, 0)
    for k in range(tries):
        weight = space.share * rng.lognormal(0.0, 1.5 * (k > 0), len(space.share))
        x, work = copied(start), space._replace(share=weight)
        size = (x.demand[x.vms[:, SHAPE], 0] * weight).max(1) * rng.lognormal(0.0, 0.3 * (k > 0), len(x.vms))
        moves = _one_by_one(x, work, sorted(value, key=lambda vm: (-value[vm], size[vm])), max_moves, until)
        gained = sum(value.get(vm, 0.0) for vm, _, _ in moves), -len(moves)
        if gained > most:
            found, most = np.array(moves, np.int32), gained
        if perf_counter() >= until or not value:
            break
    return found


def _work_space(start: Layout, rules: Rules) -> Work:
    share = 1 / np.maximum(start.capacity.max(0), 1)
    share[np.unique(rules.term_resource)] = 0.0  # they only count who waits
    steps, best = np.empty((2, 2 * MOST + 1, 5), np.int64)
    return Work(np.empty(LOOKED_AT, np.int64), np.empty(MOST + 1, np.int64), np.empty(1, np.int64), steps, best, share)


def _one_by_one(x: Layout, work: Work, left: list[int], max_moves: int, until: float) -> list[list[int]]:
    """Place the waiting VMs in this order, again and again until none finds room; return the moves."""
    moves: list[list[int]] = []
    before = len(left) + 1
    while len(left) < before:  # moves for one VM may have made room for another
        before, again = len(left), []
        for vm in left:
            n = make_way(x, vm, work, max_moves - len(moves)) if perf_counter() < until else 0
            for step in work.best[:n, :3].tolist():
                apply(x, *step)
                moves.append(step)
            if n == 0:
                again.append(vm)
        left = again
    return moves


@kernel
def make_way(x, vm, work, limit):
    """Write the fewest moves that place the VM, at most `limit`, and return their number; 0: there are none."""
    least, moves = np.inf, 0
    for count in range(MOST + 1):
        if count >= limit or 0 < moves <= count + 1:
            break
        for pm in range(x.pms.shape[0]):
            if not x.pms[pm, ACTIVE] or not permits(x, vm, pm):
                continue
            n = 0
            one = x.pms[pm, FIRST]
            while one >= 0 and n < LOOKED_AT:
                if not is_displaced(x.vms, one):
                    work.held[n] = one
                    n += 1
                one = x.vms[one, NEXT]
            a, b, c = 0, 1, 2  # a choice of `count` of them; the others do not matter
            while count <= n:
                work.chosen[0], work.chosen[1], work.chosen[2] = work.held[a], work.held[b], work.held[c]
                work.chosen[count] = vm
                if has_room_without(x, vm, pm, work.chosen, count):
                    score, made = _try(x, pm, work, count, limit, least)
                    if score < least:
                        least, moves = score, made
                if count == 3 and c < n - 1:
                    c += 1
                elif count >= 2 and b < n - count + 1:
                    b += 1
                    c = b + 1
                elif count >= 1 and a < n - count:
                    a += 1
                    b = a + 1
                    c = a + 2
                else:
                    break
    return moves


@kernel
def has_room_without(x, vm, pm, gone, count):
    """Return whether the VM has room on the machine once the first `count` VMs of `gone` have left it."""
    shape = x.vms[vm, SHAPE]
    for variant in range(x.n_variants[shape]):
        fits = True
        for r in range(x.demand.shape[2]):
            free = x.room[pm, r] - x.demand[shape, variant, r]
            for i in range(count):
                free += x.demand[x.vms[gone[i], SHAPE], x.vms[gone[i], VARIANT], r]
            fits = fits and free >= 0
        if fits:
            return True
    return False


@kernel
def _try(x, pm, work, count, limit, least):
    """Let the first `count` chosen VMs leave the machine and the next one enter it; then undo all.

    Each goes to its tightest fit. If it has none, one VM makes room for it elsewhere. Returns the score, lower is
    better, and the number of moves. They become the best ones if the score is below `least`.
    """
    steps, n, spare = work.steps, 0, 0.0
    for i in range(count + 1):
        vm = work.chosen[i]
        room = tightest(x, vm, pm, i == count, work.share, steps, n)
        if room == np.inf and i < count and count < MOST:
            room = _swap_in(x, vm, pm, work, n, work.chosen[count] if i == count - 1 else -1)
            n += room < np.inf
        spare += room
        if spare == np.inf:
            break
        n += 1
    score = n + SPARE * spare
    if n <= limit and score < least:
        for i in range(n):
            for column in range(5):
                work.best[i, column] = steps[i, column]
    elif n > limit:
        score = np.inf
    for i in range(n - 1, -1, -1):
        relocate(x, steps[i, 0], steps[i, 3], steps[i, 4])
    return score, n


@kernel
def _swap_in(x, vm, pm, work, n, next_):
    """Let a VM leave another machine than `pm` for its tightest fit, so that the VM may enter it: steps n and n + 1.

    It may also go to `pm` if the VM `next_` (-1: none) still has room there afterwards. Returns what is left free on
    both machines in the best case; infinity if there is none.
    """
    least, best, at, into = np.inf, -1, 0, False
    for again in range(2):  # find the best one, then carry it out
        for target in range(x.pms.shape[0]):
            if target == pm or not x.pms[target, ACTIVE] or (again == 1 and target != at):
                continue
            one = x.pms[target, FIRST]
            while one >= 0:
                work.aside[0] = one
                fit = x.vms[one, BIN] == target and not is_displaced(x.vms, one) and (again == 0 or one == best)
                if fit and has_room_without(x, vm, target, work.aside, 1):
                    for way in range(2):
                        there = way == 1
                        if (there and next_ < 0) or (again == 1 and there != into):
                            continue
                        spare = tightest(x, one, pm, there, work.share, work.steps, n)
                        if spare == np.inf:
                            continue
                        spare += tightest(x, vm, target, True, work.share, work.steps, n + 1)
                        if again == 1:
                            return spare
                        fits = spare < np.inf and (not there or has_room_without(x, next_, pm, work.aside, 0))
                        if spare < np.inf:
                            relocate(x, vm, work.steps[n + 1, 3], work.steps[n + 1, 4])
                        if fits and spare < least:
                            least, best, at, into = spare, one, target, there
                        relocate(x, one, work.steps[n, 3], work.steps[n, 4])
                one = x.vms[one, NEXT]
        if best < 0:
            break
    return least


@kernel
def tightest(x, vm, pm, there, share, steps, n):
    """Move the VM to its tightest fit: on the machine if `there`, else on any other. Return what is left free on it.

    The move is written as the n-th step; infinity: there is none.
    """
    shape, least = x.vms[vm, SHAPE], np.inf
    for target in range(x.pms.shape[0]):
        if (target == pm) != there:
            continue
        for variant in range(x.n_variants[shape]):
            if not legal(x, vm, target, variant):
                continue
            spare = 0.0
            for r in range(share.size):
                spare += share[r] * (x.room[target, r] - x.demand[shape, variant, r])
            if spare < least:
                least = spare
                steps[n, 1], steps[n, 2] = target, variant
    if least < np.inf:
        steps[n, 0], steps[n, 3], steps[n, 4] = vm, x.vms[vm, BIN], x.vms[vm, VARIANT]
        relocate(x, vm, steps[n, 1], steps[n, 2])
    return least
