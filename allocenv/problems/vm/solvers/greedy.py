"""Greedy search: repeat the best single move, or empty one machine after the other.

This is the usual baseline (VMR2L's `HA`, EuroSys 2025). VMs of one shape prefer the same machine, so each step finds
the best machine per shape and adds the gain of removing each VM.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import UNPLACED, has_room_in
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import RACK
from allocenv.problems.vm.constraints import permits as may_run
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    FIRST,
    HOME_BIN,
    HOME_VARIANT,
    NEXT,
    SHAPE,
    VARIANT,
    WANT,
    Layout,
    Plan,
    apply,
    compact,
    gain,
    is_displaced,
    leave_gain,
    legal,
    move_gain,
    permits,
    plan_of,
    total_worth,
)

EPSILON = 1e-9  # smaller gains are rounding errors


def greedy(cluster: Cluster, rules: Rules, max_moves: int) -> Plan:
    """Repeat the best legal move until none gains, `max_moves` are made, or the goal is reached."""
    layout = compact(cluster, rules)
    return plan_of(layout, greedy_moves(layout, max_moves, rules.goal))


def greedy_moves(layout: Layout, max_moves: int, goal: float = -np.inf, first: LongArray | None = None) -> IntArray:
    """Improve the layout in place until the goal is reached or no move gains; return the moves made: [n, 3].

    The moves `first` [m, 3] are carried out before, without a legality check.
    """
    moves = np.empty((max_moves, 3), np.int32)
    given = np.zeros((0, 3), np.int64) if first is None else first
    wanting = _wanting(layout)
    prospects = _no_prospects(layout, len(wanting.example))
    n = _climb(layout, prospects, wanting, given, moves, (layout.base - goal) / layout.unit)
    return moves[:n]


class Wanting(NamedTuple):
    """One example VM per want (see `compact.WANT`), and which wants need a check of every machine for every VM."""

    of: LongArray  # [M]  want of each VM
    example: LongArray  # [wants]  index of a VM
    in_rack_group: BoolArray  # [wants]  in a group with rack scope, for which the VM's own rack counts differently


def _wanting(layout: Layout) -> Wanting:
    example = np.unique(layout.vms[:, WANT], return_index=True)[1]
    scopes = np.append(layout.where.group_scope[0], -1)[layout.where.group_of[0, example]]
    return Wanting(layout.vms[:, WANT].copy(), example, (scopes == RACK).any(axis=1))


class Prospects(NamedTuple):
    """Current gains of entering, leaving and changing cells, without prices."""

    entry: Array  # [S, N] float64  best gain of entering the machine, or -inf: no room
    entry_variant: LongArray  # [S, N]
    leave: Array  # [M] float64
    flip: Array  # [M] float64  best gain of changing cells on the same machine, or -inf
    flip_variant: LongArray  # [M]
    best: LongArray  # [wants, 2]  best and second-best machine to enter, or -1
    most: Array  # [wants] float64  limit of the gain of entering any machine


def _no_prospects(layout: Layout, n_wants: int) -> Prospects:
    shapes, pms, vms = len(layout.demand), len(layout.room), len(layout.vms)
    return Prospects(
        entry=np.full((shapes, pms), -np.inf),
        entry_variant=np.zeros((shapes, pms), np.int64),
        leave=np.zeros(vms),
        flip=np.full(vms, -np.inf),
        flip_variant=np.zeros(vms, np.int64),
        best=np.full((n_wants, 2), -1, np.int64),
        most=np.full(n_wants, np.inf),
    )


@kernel
def _climb(x, p, wanting, given, moves, worth_goal):
    """Repeat the best move until none gains; return the number of moves."""
    for i in range(given.shape[0]):
        apply(x, given[i, 0], given[i, 1], given[i, 2])
    worth = total_worth(x)[0]
    for pm in range(x.pms.shape[0]):
        _refresh(x, p, pm)
    for want in range(wanting.example.size):
        _find_best(x, p, want, wanting.example[want])
    for n in range(moves.shape[0]):
        if worth >= worth_goal - EPSILON:
            return n
        vm, pm, variant, total = _best_move(x, p, wanting)
        if total <= EPSILON:
            return n
        moves[n, 0], moves[n, 1], moves[n, 2] = vm, pm, variant
        worth += move_gain(x, vm, pm, variant)
        source = x.vms[vm, BIN]
        apply(x, vm, pm, variant)
        _refresh(x, p, source)
        _refresh(x, p, pm)
        for want in range(wanting.example.size):
            _update_best(x, p, want, wanting.example[want], vm, source, pm)
    return moves.shape[0]


@kernel
def _refresh(x, p, pm):
    """Recompute all values that depend on the machine."""
    if not x.pms[pm, ACTIVE]:
        return
    refresh_entry(x, pm, p.entry, p.entry_variant)
    vm = x.pms[pm, FIRST]
    while vm >= 0:
        shape, now = x.vms[vm, SHAPE], x.vms[vm, VARIANT]
        p.leave[vm] = leave_gain(x, vm)
        p.flip[vm] = -np.inf
        for variant in range(x.n_variants[shape]):
            if variant != now and has_room_in(x.room, x.demand, pm, shape, now, variant):
                worth = gain(x, pm, shape, now, variant)
                if worth > p.flip[vm]:
                    p.flip[vm] = worth
                    p.flip_variant[vm] = variant
        vm = x.vms[vm, NEXT]


@merged
def refresh_entry(x, pm, entry, entry_variant):
    """Recompute the best gain of entering the machine for each shape [S, N] (-inf: no room), and its variant."""
    for shape in range(entry.shape[0]):
        entry[shape, pm] = -np.inf
        for variant in range(x.n_variants[shape]):
            if has_room_in(x.room, x.demand, pm, shape, -1, variant):
                worth = gain(x, pm, shape, -1, variant)
                if worth > entry[shape, pm]:
                    entry[shape, pm] = worth
                    entry_variant[shape, pm] = variant


@kernel
def _find_best(x, p, want, vm):
    """Find the two best machines for VMs of the want that come from another machine."""
    shape = x.vms[vm, SHAPE]
    first, second = -1, -1
    for pm in range(x.pms.shape[0]):
        worth = p.entry[shape, pm]
        if worth == -np.inf or (second >= 0 and worth <= p.entry[shape, second]):
            continue
        if not may_run(x.where, 0, vm, UNPLACED, pm):
            continue
        if first < 0 or worth > p.entry[shape, first]:
            first, second = pm, first
        else:
            second = pm
    p.best[want, 0], p.best[want, 1] = first, second


@kernel
def _update_best(x, p, want, vm, moved, source, target):
    """Update the two best machines after another VM has moved, which changed only its source and its target."""
    first, second = p.best[want, 0], p.best[want, 1]
    again = first in (source, target) or second in (source, target)
    for i in range(x.where.group_of.shape[2]):  # in another rack, the count of a common group changes everywhere
        group = x.where.group_of[0, vm, i]
        for j in range(x.where.group_of.shape[2]):
            again |= group >= 0 and group == x.where.group_of[0, moved, j]
    if again:
        _find_best(x, p, want, vm)
        return
    shape = x.vms[vm, SHAPE]
    for i in range(2):
        pm = source if i == 0 else target
        if p.entry[shape, pm] == -np.inf or not _is_better(p, shape, pm, p.best[want, 1]):
            continue
        if not may_run(x.where, 0, vm, UNPLACED, pm):
            continue
        if _is_better(p, shape, pm, p.best[want, 0]):
            p.best[want, 1], p.best[want, 0] = p.best[want, 0], pm
        else:
            p.best[want, 1] = pm


@inlined
def _is_better(p, shape, pm, other):
    """Return whether entering the machine gains more than entering the other (-1: none); the first one wins ties."""
    if other < 0:
        return True
    return p.entry[shape, pm] > p.entry[shape, other] or (p.entry[shape, pm] == p.entry[shape, other] and pm < other)


@kernel
def _best_move(x, p, wanting):
    """Return the legal move (VM, PM, variant) with the largest gain minus price, and that value."""
    best_vm, best_pm, best_variant, best = -1, -1, -1, 0.0
    for want in range(wanting.example.size):
        p.most[want] = -np.inf
        if wanting.in_rack_group[want]:
            p.most[want] = np.inf
        elif p.best[want, 0] >= 0:
            p.most[want] = p.entry[x.vms[wanting.example[want], SHAPE], p.best[want, 0]]
    for vm in range(x.vms.shape[0]):
        if max(p.leave[vm] + p.most[wanting.of[vm]], p.flip[vm]) + x.price[vm] <= best or not x.movable[vm]:
            continue
        shape, now, want = x.vms[vm, SHAPE], x.vms[vm, BIN], x.vms[vm, WANT]
        away = is_displaced(x.vms, vm)
        price = 0.0 if away else x.price[vm]
        if p.flip[vm] - price > best and permits(x, vm, now):
            best_vm, best_pm, best_variant, best = vm, now, p.flip_variant[vm], p.flip[vm] - price
        if wanting.in_rack_group[want]:  # its own rack counts differently: check every machine
            for pm in range(x.pms.shape[0]):
                total = p.leave[vm] + p.entry[shape, pm] - price
                if pm != now and total > best and permits(x, vm, pm):
                    best_vm, best_pm, best_variant, best = vm, pm, p.entry_variant[shape, pm], total
        else:
            pm = p.best[want, 0] if p.best[want, 0] != now else p.best[want, 1]
            if pm >= 0 and p.leave[vm] + p.entry[shape, pm] - price > best:
                total = p.leave[vm] + p.entry[shape, pm] - price
                best_vm, best_pm, best_variant, best = vm, pm, p.entry_variant[shape, pm], total
        if away and legal(x, vm, x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT]):
            total = move_gain(x, vm, x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT]) + x.price[vm]
            if total > best:
                best_vm, best_pm, best_variant, best = vm, x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT], total
    return best_vm, best_pm, best_variant, best
