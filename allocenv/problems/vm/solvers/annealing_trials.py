"""The inner loop of `annealing.py`: random moves, accepted by the Metropolis criterion.

VMs of one kind are interchangeable, so two of them should never be displaced where one would do. A *twin* of a VM is a
displaced VM of the same kind. If a twin is at the place that a VM would leave, the twin leaves instead. If the target
is a twin's home, the twin returns there and the VM takes the twin's place.
"""

from typing import NamedTuple

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM, has_room_in
from allocenv.jit import kernel
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.solvers.layout import ACTIVE, BIN, HOME_BIN, HOME_VARIANT, KIND, SHAPE, VARIANT, Layout
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    computed_gain,
    is_displaced,
    is_permitted,
    is_tabular,
    move_gain,
    read_move,
    relocate,
    table_gain,
    total_value,
    write_move,
)
from allocenv.problems.vm.solvers.packing.sampling import INDEX_BITS, choose
from allocenv.problems.vm.solvers.places import N_BUCKETS, PlaceIndex, update_places

# Indices of `AnnealingState.n_displaced` and `AnnealingState.value`
CURRENT = 0
BEST = 1

# The columns of `AnnealingState.lookups`
LOOKUP_TABLE = 0
LOOKUP_RESOURCE = 1
LOOKUP_DEMAND = 2

# Bit offsets of the fields in a trial's random number
VM_OFFSET = 8
PLACE_OFFSET = 28
THRESHOLD_OFFSET = 53


class AnnealingState(NamedTuple):
    """The state of the search, apart from the layout and its index of places."""

    displaced: LongArray  # [max_moves + EXTRA_MOVES]  the displaced VMs
    position: LongArray  # [M]  the VM's index in `displaced`, or -1
    n_displaced_on: LongArray  # [N]  displaced VMs that are on the machine
    n_displaced_from: LongArray  # [N]  displaced VMs whose home is on the machine
    best_moves: LongArray  # [max_moves, 3]  the displaced VMs of the best plan, with their places
    n_displaced: LongArray  # [2]  CURRENT and BEST
    value: Array  # [2]  the value minus the price of the displaced VMs: CURRENT and BEST
    guide: Array  # [tables, amounts]  a smoothed version of `Layout.tables`
    lookups: LongArray  # [S, V, k, 3]  the entries of the tables that a VM affects
    n_lookups: LongArray  # [S]
    candidates: LongArray  # the VMs whose moves can change the objective
    thresholds: Array  # `sampling.THRESHOLDS`
    rng: KernelRng


@kernel
def displace_all(layout: Layout, state: AnnealingState, moves: LongArray) -> bool:
    """Make the moves [n, 3], and record the result if it is the best so far. Return whether it is feasible."""
    for i in range(moves.shape[0]):
        vm, pm, variant = read_move(moves, i)
        _displace(layout, state, vm, pm, variant)

    for i in range(moves.shape[0]):
        vm, pm, _ = read_move(moves, i)
        for resource in range(layout.free.shape[1]):
            if layout.free[pm, resource] < 0:
                return False
        if not is_permitted(layout, vm, pm):
            return False

    value, price = total_value(layout)
    state.value[CURRENT] = value - price
    if state.value[CURRENT] > state.value[BEST]:
        _record_best(layout.vms, state)
    return True


@kernel
def run_trials(
    layout: Layout,
    places: PlaceIndex,
    state: AnnealingState,
    n_trials: int,
    temperature: float,
    move_penalty: float,
    max_moves: int,
    restart: bool,
) -> float:
    """Try moves at one temperature, and return the mean number of displaced VMs over the trials.

    Args:
        layout: the current placement, modified in place.
        places: the layout's place index, which is kept up to date.
        state: the search state, which records the best plan of at most `max_moves` moves.
        n_trials: the number of moves to try.
        temperature: the annealing temperature, in chunks.
        move_penalty: the extra price of each displaced VM, in chunks.
        max_moves: the maximum number of moves in a plan.
        restart: whether to return to the best plan first.
    """
    if restart:
        _restore_best(layout, places, state)

    tabular = is_tabular(layout)
    constrained = layout.constraints.allowed.shape[1] > 1 or layout.constraints.group_of.shape[2] > 0
    total_displaced = 0

    for trial in range(n_trials):
        bits = next_bits(state.rng)
        n_displaced = state.n_displaced[CURRENT]
        total_displaced += n_displaced

        # Every other trial moves a displaced VM. Two trials in eight send a VM home if it is displaced.
        if n_displaced == 0 or (trial & 1):
            vm = state.candidates[choose(bits, VM_OFFSET, INDEX_BITS, state.candidates.size)]
        else:
            vm = state.displaced[choose(bits, VM_OFFSET, INDEX_BITS, n_displaced)]
        shape = layout.vms[vm, SHAPE]
        source = layout.vms[vm, BIN]
        source_variant = layout.vms[vm, VARIANT]
        displaced = is_displaced(layout.vms, vm)

        # Choose the target: the VM's home, or a random place that may have room.
        goes_home = displaced and (trial & 7) < 2
        if goes_home:
            pm = layout.vms[vm, HOME_BIN]
            variant = layout.vms[vm, HOME_VARIANT]
        else:
            family = places.family_of[shape]
            first_rank = places.start[family, places.min_bucket[shape]]
            n_places = places.start[family, N_BUCKETS] - first_rank
            if n_places == 0:
                continue
            place = places.order[family, first_rank + choose(bits, PLACE_OFFSET, INDEX_BITS, n_places)]
            pm = place >> places.variant_bits[family]
            variant = place - (pm << places.variant_bits[family])

        # Most moves are rejected by a bound that needs no search for twins.
        min_increase = _min_increase(state, source, pm, displaced, goes_home)
        if min_increase == 1 and n_displaced == state.displaced.size:
            continue
        if pm == source and variant == source_variant:
            continue

        # Compute the gain of the move.
        leaving = source_variant if pm == source else NO_VARIANT
        gain = _guide_gain(layout, state, shape, source, source_variant, pm, variant)
        if not tabular:
            if not has_room_in(layout.free, layout.demand, pm, shape, leaving, variant):
                continue
            gain += _computed_move_gain(layout, shape, source, source_variant, pm, variant)

        # Reject it if it fails the Metropolis test even at its lowest possible price, or if there is no room.
        accept_threshold = temperature * state.thresholds[bits >> THRESHOLD_OFFSET]
        if (move_penalty + layout.price[vm]) * min_increase - gain > accept_threshold:
            continue
        if not has_room_in(layout.free, layout.demand, pm, shape, leaving, variant):
            continue

        # Prefer moving an identical VM that is already displaced, which uses no more of the budget.
        if not displaced and state.n_displaced_on[source] > 0:
            twin = _find_twin(layout.vms, state, vm, BIN, VARIANT, source, source_variant)
            if twin != NO_ITEM:
                vm = twin
        if constrained and not is_permitted(layout, vm, pm):
            continue

        # Test the move at its exact price, make it, and record a new best plan.
        if _move_if_accepted(layout, state, vm, pm, variant, gain, move_penalty, accept_threshold):
            update_places(places, layout.free, source)
            update_places(places, layout.free, pm)
            if state.value[CURRENT] > state.value[BEST] + EPSILON and state.n_displaced[CURRENT] <= max_moves:
                _record_best(layout.vms, state)

    return total_displaced / n_trials


@kernel
def _min_increase(state: AnnealingState, source: int, pm: int, displaced: bool, goes_home: bool) -> int:
    """Return a lower bound on a move's change in the number of displaced VMs. It is exact if there are no twins."""
    if state.n_displaced_from[pm] == 0:  # the target is no VM's home
        if displaced:
            return 0
        if state.n_displaced_on[source] == 0:
            return 1
    elif not goes_home and (displaced or state.n_displaced_on[source] > 0):
        return -2  # both the VM and a twin may end up at home
    return -1


@kernel
def _guide_gain(
    layout: Layout, state: AnnealingState, shape: int, source: int, source_variant: int, pm: int, variant: int
) -> float:
    """Return the gain of a move according to the guide. It is meaningless if the target has no room."""
    if pm == source:
        return table_gain(layout.free, layout.demand, layout.table_of, state.guide, pm, shape, source_variant, variant)

    leave = _lookup_gain(layout.free, state.guide, state.lookups, state.n_lookups, source, shape, source_variant, 1)
    enter = _lookup_gain(layout.free, state.guide, state.lookups, state.n_lookups, pm, shape, variant, -1)
    return leave + enter


@kernel
def _lookup_gain(
    free: IntArray, guide: Array, lookups: LongArray, n_lookups: LongArray, pm: int, shape: int, variant: int, sign: int
) -> float:
    """Return the guide's gain on one machine, which a VM leaves (`sign` 1) or enters (`sign` -1)."""
    gain = 0.0
    for i in range(n_lookups[shape]):
        table = lookups[shape, variant, i, LOOKUP_TABLE]
        amount = free[pm, lookups[shape, variant, i, LOOKUP_RESOURCE]]
        gain += guide[table, amount + sign * lookups[shape, variant, i, LOOKUP_DEMAND]] - guide[table, amount]
    return gain


@kernel
def _computed_move_gain(layout: Layout, shape: int, source: int, source_variant: int, pm: int, variant: int) -> float:
    """Return the part of a move's gain that no table covers."""
    if pm == source:
        return computed_gain(layout, pm, shape, source_variant, variant)

    leave = computed_gain(layout, source, shape, source_variant, NO_VARIANT)
    enter = computed_gain(layout, pm, shape, NO_VARIANT, variant)
    return leave + enter


@kernel
def _move_if_accepted(
    layout: Layout,
    state: AnnealingState,
    vm: int,
    pm: int,
    variant: int,
    gain: float,
    move_penalty: float,
    accept_threshold: float,
) -> bool:
    """Make a legal move unless its exact price exceeds `gain` by over `accept_threshold`. Return whether it did."""
    twin = NO_ITEM
    if state.n_displaced_from[pm] > 0:
        twin = _find_twin(layout.vms, state, vm, HOME_BIN, HOME_VARIANT, pm, variant)

    increase = -1 if state.position[vm] >= 0 else 0  # the change in the number of displaced VMs
    final_pm = pm
    final_variant = variant
    if twin != NO_ITEM:  # the twin goes home, and the VM takes its place
        final_pm = layout.vms[twin, BIN]
        final_variant = layout.vms[twin, VARIANT]
        increase -= 1
    if final_pm != layout.vms[vm, HOME_BIN] or final_variant != layout.vms[vm, HOME_VARIANT]:
        increase += 1

    if state.n_displaced[CURRENT] + increase > state.displaced.size:
        return False
    if (move_penalty + layout.price[vm]) * increase - gain > accept_threshold:
        return False

    state.value[CURRENT] += move_gain(layout, vm, pm, variant) - layout.price[vm] * increase
    if twin != NO_ITEM:
        _displace(layout, state, twin, pm, variant)
    _displace(layout, state, vm, final_pm, final_variant)
    return True


@kernel
def _find_twin(
    vms: LongArray, state: AnnealingState, vm: int, bin_column: int, variant_column: int, pm: int, variant: int
) -> int:
    """Return a twin of the VM that has this machine and variant in the given columns of `vms`, or NO_ITEM."""
    for i in range(state.n_displaced[CURRENT]):
        other: int = state.displaced[i]
        is_at_place = vms[other, bin_column] == pm and vms[other, variant_column] == variant
        if is_at_place and other != vm and vms[other, KIND] == vms[vm, KIND]:
            return other
    return NO_ITEM


@kernel
def _displace(layout: Layout, state: AnnealingState, vm: int, pm: int, variant: int) -> None:
    """Move the VM, possibly to its home, and update the list of displaced VMs."""
    home = layout.vms[vm, HOME_BIN]

    if state.position[vm] >= 0:  # remove it from the list, whose last VM fills the gap
        state.n_displaced_on[layout.vms[vm, BIN]] -= 1
        state.n_displaced_from[home] -= 1
        state.n_displaced[CURRENT] -= 1
        last_vm = state.displaced[state.n_displaced[CURRENT]]
        state.displaced[state.position[vm]] = last_vm
        state.position[last_vm] = state.position[vm]
        state.position[vm] = -1

    relocate(layout, vm, pm, variant)

    if is_displaced(layout.vms, vm):
        state.position[vm] = state.n_displaced[CURRENT]
        state.displaced[state.n_displaced[CURRENT]] = vm
        state.n_displaced[CURRENT] += 1
        state.n_displaced_on[pm] += 1
        state.n_displaced_from[home] += 1


@kernel
def _record_best(vms: LongArray, state: AnnealingState) -> None:
    state.value[BEST] = state.value[CURRENT]
    state.n_displaced[BEST] = state.n_displaced[CURRENT]
    for i in range(state.n_displaced[CURRENT]):
        vm = state.displaced[i]
        write_move(state.best_moves, i, vm, vms[vm, BIN], vms[vm, VARIANT])


@kernel
def _restore_best(layout: Layout, places: PlaceIndex, state: AnnealingState) -> None:
    while state.n_displaced[CURRENT] > 0:
        vm = state.displaced[0]
        _displace(layout, state, vm, layout.vms[vm, HOME_BIN], layout.vms[vm, HOME_VARIANT])

    for i in range(state.n_displaced[BEST]):
        vm, pm, variant = read_move(state.best_moves, i)
        _displace(layout, state, vm, pm, variant)
    state.value[CURRENT] = state.value[BEST]

    for pm in range(layout.pms.shape[0]):
        if layout.pms[pm, ACTIVE]:
            update_places(places, layout.free, pm)
