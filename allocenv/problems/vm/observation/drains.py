"""Looking a whole machine ahead: which machines could be emptied, and by which moves.

A bundle of `look_ahead.py` has at most five VMs, which may all count on the same target. Emptying a machine often takes
more moves, and the room on the targets decides whether it works. So this module tries it on a copy of the free
resources.

A *drain* moves the VMs of one machine, the largest first, to their tightest fits among the machines in use. If a VM
fits nowhere, the fewest VMs of another machine, its *blockers*, make way first. Drains are tried independently of each
other, and only those that promise the fewest moves. They see anti-affinity, and the pairs that a subclass forbids, as
these are before their first move. So that move is always legal, and the later ones are estimates.

Axes: B rows, M VMs, N machines, R resources and K kinds of VMs, as in `look_ahead.py`. X counts the blockers of one VM.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.constraints import permits
from allocenv.problems.vm.model import Dimensions, State
from allocenv.problems.vm.observation.look_ahead import IMPOSSIBLE, MAX_KINDS, NO_KIND, NO_PM, Outlook, has_migrated

# These bound the time of one step.
MAX_BLOCKERS = 6  # for one VM
MAX_TRIED = 24  # drains
MAX_FOUND = 8

SPARED = 100.0  # added to the slack of a machine that may be emptied later; more than any real slack
NEVER = 1_000_000_000  # moves
UNKNOWN = -1
NOT_TRIED = -1


@by_address
class Drains(NamedTuple):
    """The drains that have worked in B episodes. A VM that is part of several shows the shortest."""

    tried_at: Annotated[IntArray, "B"]  # the steps that were left when the row was last updated, or NOT_TRIED
    forbidden: Annotated[BoolArray, "B P Q"]  # [B, M, N] if a subclass forbids pairs; otherwise empty
    weight: Annotated[Array, "B R"]  # one over the mean capacity

    length: Annotated[IntArray, "B N"]  # the moves that empty the machine, or 0
    effort: Annotated[Array, "B N"]  # an estimate of them, plus a fraction that grows with the machine's load
    is_spared: Annotated[BoolArray, "B N"]  # it is among the easiest to empty, as far as the steps last

    drained_pm: Annotated[IntArray, "B M"]  # the machine that the VM helps to empty, or NO_PM
    is_first: Annotated[BoolArray, "B M"]  # its move begins that drain
    target: Annotated[IntArray, "B M 2"]  # its machine and variant in that drain

    # Scratch space
    free: Annotated[LongArray, "B N R"]
    size: Annotated[Array, "B S"]  # of each shape, in mean capacities
    order: Annotated[IntArray, "B N"]
    n_homes: Annotated[IntArray, "B K"]  # the machines in use with room for the kind, up to 2
    n_blockers: Annotated[IntArray, "B K"]  # the fewest that make room for the kind, or UNKNOWN
    deficit: Annotated[LongArray, "B R"]
    blockers: Annotated[IntArray, "B X"]
    has_left: Annotated[BoolArray, "B M"]  # in the present trial
    log: Annotated[IntArray, "B M 3"]  # its moves: VM, machine and variant


class NoDrains(NamedTuple):
    """What a state has in place of `Drains` if its observation shows none."""


def allocate_drains(n_rows: int, dims: Dimensions, forbids_pairs: bool) -> Drains:
    """Return room for the drains of `n_rows` episodes."""
    sizes = {"B": n_rows, "M": dims.vms, "N": dims.pms, "R": dims.resources, "S": dims.shapes, "X": MAX_BLOCKERS}
    pairs = {"P": dims.vms * forbids_pairs, "Q": dims.pms * forbids_pairs}
    return allocate_arrays(Drains, **sizes, **pairs, K=min(dims.vms, MAX_KINDS))


@kernel
def update_drains(state: State, outlook: Outlook, drains: Drains, lo: int, hi: int) -> None:
    """Try the most promising drains of the rows that have taken a step. The outlook must be up to date."""
    for row in range(lo, hi):
        if drains.tried_at[row] == state.steps_left[row]:
            continue
        drains.tried_at[row] = state.steps_left[row]
        _clear(state, drains, row)
        _count_homes(state, outlook, drains, row)

        n_found = 0
        for rank in range(min(_rank_machines(state, outlook, drains, row), MAX_TRIED)):
            pm = drains.order[row, rank]
            n_moves = _try_drain(state, outlook, drains, row, pm)
            if n_moves <= state.steps_left[row] and _largest_left(state, drains, row, pm) == NO_ITEM:
                _record(drains, row, pm, n_moves)
                n_found += 1

            for move in range(n_moves):
                vm = drains.log[row, move, 0]
                _shift(state, drains, row, vm, drains.log[row, move, 1], drains.log[row, move, 2], -1)
            if n_found == MAX_FOUND:
                break


@kernel
def _clear(state: State, drains: Drains, row: int) -> None:
    alloc = state.alloc
    n_pms = alloc.n_bins[row]
    for vm in range(alloc.n_items[row]):
        drains.drained_pm[row, vm] = NO_PM
        drains.is_first[row, vm] = False
        drains.has_left[row, vm] = False

    for pm in range(n_pms):
        drains.length[row, pm] = 0
        drains.is_spared[row, pm] = False

    for resource in range(alloc.used.shape[1]):
        total = 0.0
        for pm in range(n_pms):
            total += alloc.capacity[row, resource, pm]
            drains.free[row, pm, resource] = alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm]
        drains.weight[row, resource] = n_pms / total if total > 0 else 0.0

    for shape in range(drains.size.shape[1]):
        drains.size[row, shape] = 0.0
        for resource in range(alloc.used.shape[1]):
            drains.size[row, shape] += alloc.demand[row, shape, 0, resource] * drains.weight[row, resource]


@kernel
def _record(drains: Drains, row: int, pm: int, n_moves: int) -> None:
    """Keep the trial in the log as the machine's drain."""
    drains.length[row, pm] = n_moves
    for move in range(n_moves):
        vm = drains.log[row, move, 0]
        rival = drains.drained_pm[row, vm]
        if rival == NO_PM or n_moves < drains.length[row, rival]:
            drains.drained_pm[row, vm] = pm
            drains.is_first[row, vm] = move == 0
            drains.target[row, vm, 0] = drains.log[row, move, 1]
            drains.target[row, vm, 1] = drains.log[row, move, 2]


# Which machines to try


@kernel
def _count_homes(state: State, outlook: Outlook, drains: Drains, row: int) -> None:
    for kind in range(outlook.n_kinds[row]):
        n_homes = 0
        for pm in range(state.alloc.n_bins[row]):
            n_homes += state.alloc.n_held[row, pm] > 0 and outlook.arrival_gain[row, kind, pm] > IMPOSSIBLE
            if n_homes == 2:
                break
        drains.n_homes[row, kind] = n_homes
        drains.n_blockers[row, kind] = UNKNOWN


@kernel
def _has_home(outlook: Outlook, drains: Drains, row: int, vm: int, pm: int) -> bool:
    """Return whether a machine in use, other than its own, had room for the VM before any trial."""
    kind = outlook.kind_of[row, vm]
    has_home: bool = drains.n_homes[row, kind] > int(outlook.arrival_gain[row, kind, pm] > IMPOSSIBLE)
    return has_home


@kernel
def _rank_machines(state: State, outlook: Outlook, drains: Drains, row: int) -> int:
    """Sort the machines that might be emptied by their effort, spare the first ones, and return how many there are."""
    alloc = state.alloc
    n_candidates = 0
    for pm in range(alloc.n_bins[row]):
        if not state.active[row, pm] or not 0 < alloc.n_held[row, pm] <= state.steps_left[row]:
            continue
        effort = _estimate_effort(state, outlook, drains, row, pm)
        if effort >= state.steps_left[row] + 1:
            continue

        drains.effort[row, pm] = effort
        rank = n_candidates
        while rank > 0 and drains.effort[row, drains.order[row, rank - 1]] > effort:
            drains.order[row, rank] = drains.order[row, rank - 1]
            rank -= 1
        drains.order[row, rank] = pm
        n_candidates += 1

    n_moves = 0
    for rank in range(n_candidates):
        pm = drains.order[row, rank]
        n_moves += int(drains.effort[row, pm])
        drains.is_spared[row, pm] = n_moves <= state.steps_left[row]
    return n_candidates


@kernel
def _estimate_effort(state: State, outlook: Outlook, drains: Drains, row: int, pm: int) -> float:
    """Return the machine's VMs and their blockers, each counted as if it moved alone, and a fraction for its load."""
    n_moves = 0
    load = 0.0
    vm = state.alloc.first_held[row, pm]
    while vm != NO_ITEM:
        kind = outlook.kind_of[row, vm]
        if kind == NO_KIND or has_migrated(state, row, vm):
            return float(NEVER)

        n_moves += 1
        load += drains.size[row, state.alloc.shape_of[row, vm]]
        if not _has_home(outlook, drains, row, vm, pm):
            if drains.n_blockers[row, kind] == UNKNOWN:
                drains.n_blockers[row, kind] = _easiest_room(state, outlook, drains, row, vm, NO_PM)[0]
            n_moves += max(drains.n_blockers[row, kind], 1)
        vm = state.alloc.next_held[row, vm]
    return n_moves + load / (1.0 + load)


# One trial


@kernel
def _try_drain(state: State, outlook: Outlook, drains: Drains, row: int, pm: int) -> int:
    """Make the drain's moves in `free`, as far as they work. Return how many were logged."""
    n_moves = 0
    while True:
        vm = _largest_left(state, drains, row, pm)
        if vm == NO_ITEM:
            return n_moves

        target, variant = _tightest_fit(state, drains, row, vm, pm)
        if target == NO_PM:
            n_blockers, target, variant = _easiest_room(state, outlook, drains, row, vm, pm)
            if target == NO_PM:
                return n_moves

            _list_blockers(state, outlook, drains, row, vm, target, variant, n_blockers)
            for i in range(n_blockers):
                blocker = drains.blockers[row, i]
                other_target, other_variant = _tightest_fit(state, drains, row, blocker, pm)
                if other_target == NO_PM:
                    return n_moves
                n_moves = _log_move(state, drains, row, n_moves, blocker, other_target, other_variant)

        n_moves = _log_move(state, drains, row, n_moves, vm, target, variant)


@kernel
def _log_move(state: State, drains: Drains, row: int, n_moves: int, vm: int, pm: int, variant: int) -> int:
    drains.log[row, n_moves, 0] = vm
    drains.log[row, n_moves, 1] = pm
    drains.log[row, n_moves, 2] = variant
    _shift(state, drains, row, vm, pm, variant, 1)
    return n_moves + 1


@kernel
def _shift(state: State, drains: Drains, row: int, vm: int, pm: int, variant: int, sign: int) -> None:
    """Move the VM in `free` (`sign` 1), or undo that (`sign` -1)."""
    alloc = state.alloc
    shape = alloc.shape_of[row, vm]
    source = alloc.bin_of[row, vm]
    drains.has_left[row, vm] = sign > 0
    for resource in range(alloc.used.shape[1]):
        drains.free[row, source, resource] += sign * alloc.demand[row, shape, alloc.variant_of[row, vm], resource]
        drains.free[row, pm, resource] -= sign * alloc.demand[row, shape, variant, resource]


@kernel
def _largest_left(state: State, drains: Drains, row: int, pm: int) -> int:
    """Return the machine's largest VM that the trial has not moved, the first of equals; or NO_ITEM."""
    largest = NO_ITEM
    largest_size = -1.0
    vm = state.alloc.first_held[row, pm]
    while vm != NO_ITEM:
        size = drains.size[row, state.alloc.shape_of[row, vm]]
        if not drains.has_left[row, vm] and (size > largest_size or (size == largest_size and vm < largest)):
            largest = vm
            largest_size = size
        vm = state.alloc.next_held[row, vm]
    return largest


@kernel
def _may_go(state: State, drains: Drains, row: int, vm: int, pm: int) -> bool:
    """Return whether the VM may run on the machine if there is room."""
    if drains.forbidden.shape[1] > 0 and drains.forbidden[row, vm, pm]:
        return False
    return permits(state.constraints, row, vm, state.alloc.bin_of[row, vm], pm)


@kernel
def _tightest_fit(state: State, drains: Drains, row: int, vm: int, drained_pm: int) -> tuple[int, int]:
    """Return the other machine in use, and the variant, that leave the least of what the VM needs; or NO_PM."""
    alloc = state.alloc
    shape = alloc.shape_of[row, vm]
    best = (NO_PM, 0)
    least_slack = np.inf

    for pm in range(alloc.n_bins[row]):
        if pm == alloc.bin_of[row, vm] or pm == drained_pm or alloc.n_held[row, pm] == 0:
            continue
        for variant in range(alloc.n_variants[row, shape]):
            slack = SPARED * drains.is_spared[row, pm]
            for resource in range(alloc.used.shape[1]):
                need = alloc.demand[row, shape, variant, resource]
                if need > 0:
                    if need > drains.free[row, pm, resource]:
                        slack = np.inf
                        break
                    slack += drains.free[row, pm, resource] * drains.weight[row, resource]
            if slack < least_slack and _may_go(state, drains, row, vm, pm):
                best = (pm, variant)
                least_slack = slack
    return best


@kernel
def _easiest_room(
    state: State, outlook: Outlook, drains: Drains, row: int, vm: int, drained_pm: int
) -> tuple[int, int, int]:
    """Return the fewest blockers that make room for the VM, with their machine and its variant; or NEVER and NO_PM.

    Of equal numbers, those on a machine that is not spared come first, and then the smallest.
    """
    alloc = state.alloc
    best = (NEVER, NO_PM, 0)
    best_key = np.inf

    for pm in range(alloc.n_bins[row]):
        if pm == drained_pm or alloc.n_held[row, pm] == 0 or not _may_go(state, drains, row, vm, pm):
            continue
        limit = min(best[0], MAX_BLOCKERS, alloc.n_held[row, pm] - 1)  # replacing all its VMs would gain nothing
        for variant in range(alloc.n_variants[row, alloc.shape_of[row, vm]]):
            n_blockers, size = _list_blockers(state, outlook, drains, row, vm, pm, variant, limit)
            key = n_blockers + (drains.is_spared[row, pm] + size / (1.0 + size)) / 2
            if n_blockers != NEVER and key < best_key:
                best = (n_blockers, pm, variant)
                best_key = key
    return best


@kernel
def _list_blockers(
    state: State, outlook: Outlook, drains: Drains, row: int, vm: int, pm: int, variant: int, limit: int
) -> tuple[int, float]:
    """Write at most `limit` VMs that make room for a placement into `blockers`. Return their number and their size.

    The number is NEVER if they are not enough.
    """
    alloc = state.alloc
    deficit = drains.deficit[row]
    for resource in range(deficit.size):
        need = alloc.demand[row, alloc.shape_of[row, vm], variant, resource]
        deficit[resource] = need - drains.free[row, pm, resource] if need > 0 else 0

    total_size = 0.0
    for n_blockers in range(limit + 1):
        is_missing = False
        for resource in range(deficit.size):
            is_missing |= deficit[resource] > 0
        if not is_missing:
            return n_blockers, total_size

        blocker = _best_blocker(state, outlook, drains, row, pm, n_blockers) if n_blockers < limit else NO_ITEM
        if blocker == NO_ITEM:
            break

        shape = alloc.shape_of[row, blocker]
        drains.blockers[row, n_blockers] = blocker
        total_size += drains.size[row, shape]
        for resource in range(deficit.size):
            deficit[resource] -= alloc.demand[row, shape, alloc.variant_of[row, blocker], resource]
    return NEVER, 0.0


@kernel
def _best_blocker(state: State, outlook: Outlook, drains: Drains, row: int, pm: int, n_listed: int) -> int:
    """Return the machine's VM that covers the most of the deficit, the smallest and first of equals; or NO_ITEM."""
    alloc = state.alloc
    best = NO_ITEM
    best_key = (0.0, 0.0, 0)

    vm = alloc.first_held[row, pm]
    while vm != NO_ITEM:
        may_leave = outlook.kind_of[row, vm] != NO_KIND and not drains.has_left[row, vm]
        may_leave = may_leave and _has_home(outlook, drains, row, vm, pm) and not has_migrated(state, row, vm)
        for i in range(n_listed):
            may_leave &= drains.blockers[row, i] != vm

        if may_leave:
            shape = alloc.shape_of[row, vm]
            covered = 0.0
            for resource in range(alloc.used.shape[1]):
                held = alloc.demand[row, shape, alloc.variant_of[row, vm], resource]
                covered += min(held, max(drains.deficit[row, resource], 0)) * drains.weight[row, resource]

            key = (covered, -drains.size[row, shape], -int(vm))
            if covered > 0 and key > best_key:
                best = vm
                best_key = key
        vm = alloc.next_held[row, vm]
    return best
