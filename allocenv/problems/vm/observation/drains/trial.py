"""One drain, tried on a copy of the free resources. `state.py` explains the terms."""

import numpy as np

from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel
from allocenv.problems.vm.constraints import permits
from allocenv.problems.vm.model import State
from allocenv.problems.vm.observation.drains.state import MAX_BLOCKERS, NEVER, Drains
from allocenv.problems.vm.observation.look_ahead import (
    NO_PM,
    Outlook,
)

HOMELESS_MOVES = 3  # a guess at the moves of a blocker that needs blockers itself
SPARED = 100.0  # added to the slack of a machine that may be emptied later; more than any real slack


@kernel
def try_drain(state: State, outlook: Outlook, drains: Drains, row: int, pm: int, max_moves: int) -> tuple[int, bool]:
    """Make the moves of a machine's drain in `free`, and write them into `log` and `trial_target`.

    Returns:
        How many VMs it has set in motion, and whether at most `max_moves` of them have emptied the machine.
    """
    n_moved = 0
    n_waiting = 0
    load = 0.0
    while n_moved + n_waiting <= max_moves:
        if n_waiting == 0:
            vm = _largest_left(state, drains, row, pm)
            if vm == NO_ITEM:
                return n_moved, True
            n_waiting = _push(drains, row, n_waiting, vm)
            load += drains.size[row, state.alloc.shape_of[row, vm]]
            continue

        vm = drains.waiting[row, n_waiting - 1]
        if drains.trial_target[row, vm, 0] != NO_PM:  # its blockers have left
            _add_to_free(state, drains, row, vm, state.alloc.bin_of[row, vm], state.alloc.variant_of[row, vm], 1)
            drains.log[row, n_moved] = vm
            n_moved += 1
            n_waiting -= 1
            continue

        target, variant = _tightest_fit(state, drains, row, vm, pm)
        if target == NO_PM:
            _, target, variant = easiest_room(state, drains, row, vm, pm)
            if target == NO_PM:
                break
            n_blockers, _, _ = _list_blockers(state, drains, row, vm, target, variant, NEVER)
            for i in range(n_blockers - 1, -1, -1):
                n_waiting = _push(drains, row, n_waiting, drains.blocker_vm[row, drains.blockers[row, i]])

        # The VM takes its room at once, so that none of its blockers can.
        drains.trial_target[row, vm, 0] = target
        drains.trial_target[row, vm, 1] = variant
        _add_to_free(state, drains, row, vm, target, variant, -1)

    drains.failed_load[row, outlook.kind_of[row, drains.waiting[row, 0]]] = load
    return n_moved + n_waiting, False


@kernel
def undo_trial(state: State, drains: Drains, row: int) -> None:
    """Put all VMs back where they are."""
    alloc = state.alloc
    for vm in range(alloc.n_items[row]):
        drains.is_moving[row, vm] = False
    for pm in range(alloc.n_bins[row]):
        for resource in range(alloc.used.shape[1]):
            drains.free[row, pm, resource] = alloc.capacity[row, resource, pm] - alloc.used[row, resource, pm]


@kernel
def _push(drains: Drains, row: int, n_waiting: int, vm: int) -> int:
    """Put a VM on the stack of those that must move, and return its new height."""
    drains.waiting[row, n_waiting] = vm
    drains.is_moving[row, vm] = True
    drains.trial_target[row, vm, 0] = NO_PM
    return n_waiting + 1


@kernel
def _add_to_free(state: State, drains: Drains, row: int, vm: int, pm: int, variant: int, sign: int) -> None:
    alloc = state.alloc
    for resource in range(alloc.used.shape[1]):
        drains.free[row, pm, resource] += sign * alloc.demand[row, alloc.shape_of[row, vm], variant, resource]


@kernel
def _largest_left(state: State, drains: Drains, row: int, pm: int) -> int:
    """Return the machine's largest VM that the trial has not moved, the first of equals; or NO_ITEM."""
    largest = NO_ITEM
    largest_size = -1.0
    vm = state.alloc.first_held[row, pm]
    while vm != NO_ITEM:
        size = drains.size[row, state.alloc.shape_of[row, vm]]
        if not drains.is_moving[row, vm] and (size > largest_size or (size == largest_size and vm < largest)):
            largest = vm
            largest_size = size
        vm = state.alloc.next_held[row, vm]
    return largest


@inlined
def _may_go(state: State, drains: Drains, row: int, vm: int, pm: int) -> bool:
    """Return whether the VM may run on the machine if there is room."""
    if drains.forbidden.shape[1] > 0 and drains.forbidden[row, vm, pm]:
        return False
    return permits(state.constraints, row, vm, state.alloc.bin_of[row, vm], pm)


@kernel
def _tightest_fit(state: State, drains: Drains, row: int, vm: int, drained_pm: int) -> tuple[int, int]:
    """Return the machine in use, and the variant, that leave the least of what the VM needs; or NO_PM.

    A blocker may also go to other cells of its own machine.
    """
    alloc = state.alloc
    shape = alloc.shape_of[row, vm]
    best = (NO_PM, 0)
    least_slack = np.inf

    for pm in range(alloc.n_bins[row]):
        if pm == drained_pm or alloc.n_held[row, pm] == 0:
            continue
        for variant in range(alloc.n_variants[row, shape]):
            if pm == alloc.bin_of[row, vm] and variant == alloc.variant_of[row, vm]:
                continue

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
def easiest_room(state: State, drains: Drains, row: int, vm: int, drained_pm: int) -> tuple[int, int, int]:
    """Return the fewest moves that may make room for the VM, with that machine and its variant; or NEVER and NO_PM.

    Among equals, a machine that is not spared comes first, and then the one with the smallest blockers.
    """
    alloc = state.alloc
    best = (NEVER, NO_PM, 0)
    best_key = np.inf

    for pm in range(alloc.n_bins[row]):
        is_target = pm != drained_pm and pm != alloc.bin_of[row, vm] and alloc.n_held[row, pm] > 0
        if not is_target or not _may_go(state, drains, row, vm, pm):
            continue
        for variant in range(alloc.n_variants[row, alloc.shape_of[row, vm]]):
            _, n_moves, size = _list_blockers(state, drains, row, vm, pm, variant, best[0])
            key = n_moves + (drains.is_spared[row, pm] + size / (1.0 + size)) / 2
            if n_moves != NEVER and key < best_key:
                best = (n_moves, pm, variant)
                best_key = key
    return best


@kernel
def _list_blockers(
    state: State, drains: Drains, row: int, vm: int, pm: int, variant: int, max_moves: int
) -> tuple[int, int, float]:
    """Write the VMs that make room for a placement into `blockers`. One of the machine's VMs must stay.

    Returns:
        Their number, an estimate of the moves that they take, and their size. The moves are NEVER if there are no such
        VMs, or if they would exceed `max_moves`.
    """
    alloc = state.alloc
    shape = alloc.shape_of[row, vm]
    own_size = drains.size[row, shape]
    for resource in range(drains.deficit.shape[1]):
        need = alloc.demand[row, shape, variant, resource]
        if need > alloc.capacity[row, resource, pm]:
            return 0, NEVER, 0.0
        drains.deficit[row, resource] = need - drains.free[row, pm, resource] if need > 0 else 0

    n_blockers = 0
    n_moves = 0
    total_size = 0.0
    while True:
        is_missing = False
        for resource in range(drains.deficit.shape[1]):
            is_missing |= drains.deficit[row, resource] > 0
        if not is_missing:
            return n_blockers, n_moves, total_size
        if n_moves == max_moves or n_blockers == min(MAX_BLOCKERS, alloc.n_held[row, pm] - 1):
            break

        blocker = _best_blocker(drains, row, pm, n_blockers, own_size, max_moves - n_moves)
        if blocker == NO_ITEM:
            break

        drains.blockers[row, n_blockers] = blocker
        n_moves += _moves_of_blocker(drains, row, blocker, n_blockers)
        n_blockers += 1
        total_size += drains.blocker_size[row, blocker]
        for resource in range(drains.deficit.shape[1]):
            drains.deficit[row, resource] -= drains.blocker_demand[row, blocker, resource]
    return 0, NEVER, 0.0


@inlined
def _moves_of_blocker(drains: Drains, row: int, index: int, n_chosen: int) -> int:
    """Return a guess at the moves of a blocker. Each that was chosen before it may have taken one of its homes."""
    return 1 if drains.blocker_homes[row, index] > n_chosen else HOMELESS_MOVES


@inlined
def _best_blocker(drains: Drains, row: int, pm: int, n_chosen: int, own_size: float, max_moves: int) -> int:
    """Return the index of the machine's VM that covers the most of the deficit per move; or NO_ITEM.

    Of equals, it is the smallest, and then the first. A VM that needs blockers itself must be smaller than the one for
    which it makes way, so that chains come to an end.
    """
    best = NO_ITEM
    best_rate = 0.0
    for index in range(drains.first_blocker[row, pm], drains.first_blocker[row, pm + 1]):
        n_moves = _moves_of_blocker(drains, row, index, n_chosen)
        size = drains.blocker_size[row, index]
        if n_moves > max_moves or (n_moves > 1 and size >= own_size):
            continue

        covered = 0.0
        for resource in range(drains.deficit.shape[1]):
            missing = max(drains.deficit[row, resource], 0)
            covered += min(drains.blocker_demand[row, index, resource], missing) * drains.weight[row, resource]
        rate = covered / n_moves
        if rate == 0 or rate < best_rate:
            continue
        vm = drains.blocker_vm[row, index]
        if rate == best_rate and (size, vm) > (drains.blocker_size[row, best], drains.blocker_vm[row, best]):
            continue

        is_free = not drains.is_moving[row, vm]
        for i in range(n_chosen):
            is_free &= drains.blockers[row, i] != index
        if is_free:
            best = index
            best_rate = rate
    return best
