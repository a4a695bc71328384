"""The search for drains, among the machines that promise the fewest moves. `state.py` explains the terms."""

import numpy as np

from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.problems.vm.model import State
from allocenv.problems.vm.observation.drains.state import MAX_BLOCKERS, NEVER, Drains, order_of
from allocenv.problems.vm.observation.drains.trial import easiest_room, try_drain, undo_trial
from allocenv.problems.vm.observation.look_ahead import (
    IMPOSSIBLE,
    NO_KIND,
    NO_PM,
    TOLERANCE,
    Outlook,
    has_migrated,
)

# These bound the time of one step.
MAX_TRIED_MOVES = 2_000  # in all drains together
ENOUGH_TRIED_MOVES = 200  # the same once one has worked
MAX_FOUND = 8  # drains
MAX_EXTRA_MOVES = 4  # of a drain, beyond the shortest so far

LOAD_GRID = 2.0**20  # loads are rounded, so that equal ones stay equal whatever the order of their sums
UNKNOWN = -1


@kernel
def update_drains(state: State, outlook: Outlook, drains: Drains, lo: int, hi: int) -> None:
    """Try the most promising drains of the rows that have taken a step. The outlook must be up to date."""
    for row in range(lo, hi):
        if drains.tried_at[row] == state.steps_left[row]:
            continue
        drains.tried_at[row] = state.steps_left[row]
        _clear(state, drains, row)
        _count_homes(state, outlook, drains, row)
        _list_movable_vms(state, outlook, drains, row)

        n_found = 0
        n_tried_moves = 0
        max_moves = int(state.steps_left[row])
        for rank in range(_rank_machines(state, outlook, drains, row)):
            pm = drains.order[row, rank]
            if drains.effort[row, pm] >= max_moves + 1:
                break
            if _repeats_a_failure(state, outlook, drains, row, pm):
                continue

            n_moves, has_worked = try_drain(state, outlook, drains, row, pm, max_moves)
            if has_worked:
                max_moves = min(max_moves, n_moves + MAX_EXTRA_MOVES)
                _record(state, drains, row, pm, n_moves)
                n_found += 1
            undo_trial(state, drains, row)

            n_tried_moves += n_moves + 1
            if n_found == MAX_FOUND or n_tried_moves >= (ENOUGH_TRIED_MOVES if n_found else MAX_TRIED_MOVES):
                break


@kernel
def _clear(state: State, drains: Drains, row: int) -> None:
    alloc = state.alloc
    n_pms = alloc.n_bins[row]
    for vm in range(alloc.n_items[row]):
        drains.drained_pm[row, vm] = NO_PM
        drains.is_first[row, vm] = False

    for pm in range(n_pms):
        drains.length[row, pm] = 0
        drains.is_spared[row, pm] = False

    undo_trial(state, drains, row)
    for resource in range(alloc.used.shape[1]):
        total = 0.0
        for pm in range(n_pms):
            total += alloc.capacity[row, resource, pm]
        drains.weight[row, resource] = n_pms / total if total > 0 else 0.0

    for shape in range(drains.size.shape[1]):
        drains.size[row, shape] = 0.0
        for resource in range(alloc.used.shape[1]):
            drains.size[row, shape] += alloc.demand[row, shape, 0, resource] * drains.weight[row, resource]


@kernel
def _record(state: State, drains: Drains, row: int, pm: int, n_moves: int) -> None:
    """Keep the trial in the log as the machine's drain."""
    drains.length[row, pm] = n_moves
    drains.n_spoiled[row, pm] = 0
    drains.leftover[row, pm] = 0.0

    for move in range(n_moves):
        vm = drains.log[row, move]
        target = drains.trial_target[row, vm, 0]
        variant = drains.trial_target[row, vm, 1]
        drains.n_spoiled[row, pm] += drains.is_spared[row, target]

        leftover = 1.0
        for resource in range(state.alloc.used.shape[1]):
            if state.alloc.demand[row, state.alloc.shape_of[row, vm], variant, resource] > 0:
                leftover = min(leftover, drains.free[row, target, resource] * drains.weight[row, resource])
        drains.leftover[row, pm] += leftover / n_moves

        rival = drains.drained_pm[row, vm]
        if rival == NO_PM or order_of(drains, row, pm) < order_of(drains, row, rival):
            drains.drained_pm[row, vm] = pm
            drains.is_first[row, vm] = move == 0
            drains.target[row, vm, 0] = target
            drains.target[row, vm, 1] = variant


# Which machines to try


@kernel
def _count_homes(state: State, outlook: Outlook, drains: Drains, row: int) -> None:
    for kind in range(outlook.n_kinds[row]):
        n_homes = 0
        for pm in range(state.alloc.n_bins[row]):
            n_homes += state.alloc.n_held[row, pm] > 0 and outlook.arrival_gain[row, kind, pm] > IMPOSSIBLE
            if n_homes > MAX_BLOCKERS:
                break
        drains.n_homes[row, kind] = n_homes
        drains.room_moves[row, kind] = UNKNOWN
        drains.failed_load[row, kind] = np.inf


@kernel
def _other_homes(outlook: Outlook, drains: Drains, row: int, vm: int, pm: int) -> int:
    """Return how many machines in use, other than its own, had room for the VM before any trial."""
    kind = outlook.kind_of[row, vm]
    n_homes: int = drains.n_homes[row, kind] - int(outlook.arrival_gain[row, kind, pm] > IMPOSSIBLE)
    return n_homes


@kernel
def _list_movable_vms(state: State, outlook: Outlook, drains: Drains, row: int) -> None:
    """Lay out the possible blockers of each machine side by side. Searching among them takes most of the time."""
    alloc = state.alloc
    n_listed = 0
    for pm in range(alloc.n_bins[row]):
        drains.first_blocker[row, pm] = n_listed
        vm = alloc.first_held[row, pm]
        while vm != NO_ITEM:
            if outlook.kind_of[row, vm] != NO_KIND and not has_migrated(state, row, vm):
                shape = alloc.shape_of[row, vm]
                drains.blocker_vm[row, n_listed] = vm
                drains.blocker_homes[row, n_listed] = _other_homes(outlook, drains, row, vm, pm)
                drains.blocker_size[row, n_listed] = drains.size[row, shape]
                for resource in range(alloc.used.shape[1]):
                    demand = alloc.demand[row, shape, alloc.variant_of[row, vm], resource]
                    drains.blocker_demand[row, n_listed, resource] = demand
                n_listed += 1
            vm = alloc.next_held[row, vm]
    drains.first_blocker[row, alloc.n_bins[row]] = n_listed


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
        if _other_homes(outlook, drains, row, vm, pm) == 0:
            if drains.room_moves[row, kind] == UNKNOWN:
                drains.room_moves[row, kind] = easiest_room(state, drains, row, vm, NO_PM)[0]
            n_moves += max(drains.room_moves[row, kind], 1)
        vm = state.alloc.next_held[row, vm]
    return n_moves + float(np.floor(LOAD_GRID * load / (1.0 + load))) / LOAD_GRID


@kernel
def _repeats_a_failure(state: State, outlook: Outlook, drains: Drains, row: int, pm: int) -> bool:
    """Return whether a drain has failed on one of the machine's kinds of VMs, with no more load ahead of it.

    In a full cluster, most machines with few VMs fail alike. Those with many small ones may still be emptied.
    """
    alloc = state.alloc
    vm = alloc.first_held[row, pm]
    while vm != NO_ITEM:
        failed_load = drains.failed_load[row, outlook.kind_of[row, vm]]
        if failed_load < np.inf:
            load = 0.0
            other = alloc.first_held[row, pm]
            while other != NO_ITEM:
                size = drains.size[row, alloc.shape_of[row, other]]
                load += size if size >= drains.size[row, alloc.shape_of[row, vm]] else 0.0
                other = alloc.next_held[row, other]
            if load >= failed_load - TOLERANCE:
                return True
        vm = alloc.next_held[row, vm]
    return False
