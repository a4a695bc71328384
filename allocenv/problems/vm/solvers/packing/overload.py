"""The inner loop of `packing.py`: annealing that removes overloads by relocating and swapping VMs.

It minimises the overload plus a penalty per displaced VM. An overload-free state counts as a plan only if a sequence of
legal moves reaches it, possibly with detours that park a VM on a third machine.
"""

from typing import NamedTuple

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.vm.solvers.layout import BIN, HOME_BIN, HOME_VARIANT, SHAPE, VARIANT, Layout
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    MOVE_VM,
    N_MOVE_COLUMNS,
    is_displaced,
    is_legal,
    is_permitted,
    relocate,
    relocate_and_log,
    undo_move,
)
from allocenv.problems.vm.solvers.packing.sampling import INDEX_BITS, THRESHOLD_BITS, bit_field, choose

# Indices of `Subproblem.cost`
CURRENT = 0
BEST = 1

# Bit offsets of the fields in a trial's random number
VM_OFFSET = 0
TARGET_OFFSET = 20
THRESHOLD_OFFSET = 40
PARTNER_VARIANT_OFFSET = 50
VARIANT_OFFSET = 55
VARIANT_BITS = 5

# Flag bits that select the type of trial
PREFER_OVERLOADED_BIT = 1 << 60
SWAP_BIT = 1 << 61
GO_HOME_BIT = 1 << 62

N_PROBES = 8  # the number of VMs inspected when looking for one on an overloaded machine
NO_CHANGE = (-1, 0)  # the (shape, variant) that means no VM leaves, or no VM enters


@by_address
class Subproblem(NamedTuple):
    """The n machines and m VMs that one annealing run works on, and the best plan found for them."""

    pms: LongArray  # [n]  the selected machines
    is_selected: BoolArray  # [N]  whether the machine is one of `pms`
    movable_vms: LongArray  # [m]  the VMs that the search may move
    is_waiting: BoolArray  # [M]  the VM started on a placeholder, so placing it is not a move
    relative_cost: Array  # [M]  the cost of moving the VM, normalised by the mean cost
    resources: LongArray  # [r]  the contested resources
    weight: Array  # [r]  the overload per unit over capacity, normalised by mean VM demand

    overload: Array  # [N]  the machine's weighted demand in excess of its capacity
    n_overloaded: LongArray  # [1]  the number of overloaded machines
    cost: Array  # [2]  the total move cost of the CURRENT state and of the BEST plan

    best_moves: LongArray  # [max_moves, 3]  the best plan's moves, in a legal order
    n_best_moves: LongArray  # [1]
    best_bin: LongArray  # [M]  where the best plan leaves each VM
    best_variant: LongArray  # [M]

    queue: LongArray  # [m]  scratch space: displaced VMs whose moves are not ordered yet
    log: LongArray  # [max_moves, N_LOG_COLUMNS]  scratch space: the moves ordered so far
    thresholds: Array  # `sampling.THRESHOLDS`
    rng: KernelRng


class _Trial(NamedTuple):
    """The effect that a relocation or a swap would have on its two machines and on the cost."""

    source: int
    source_overload: float
    target: int
    target_overload: float
    extra_cost: float


@kernel
def compute_insertion_overloads(
    layout: Layout, subproblem: Subproblem, vm: int, overloads: Array, variants: LongArray
) -> None:
    """Compute the overload that inserting the VM would cause on each selected machine.

    Args:
        layout: the current placement.
        subproblem: the selected machines and the resource weights.
        vm: the VM to insert.
        overloads: receives the smallest overload over the VM's variants, [N]. It must be initialised to infinity,
            and stays so for machines that the VM may not enter.
        variants: receives the variant with that overload, [N].
    """
    shape = layout.vms[vm, SHAPE]
    for pm in range(layout.pms.shape[0]):
        if not subproblem.is_selected[pm] or not is_permitted(layout, vm, pm):
            continue
        for variant in range(layout.n_variants[shape]):
            overload = _overload_after(layout, subproblem, pm, NO_CHANGE, (shape, variant))
            if overload < overloads[pm]:
                overloads[pm] = overload
                variants[pm] = variant


@kernel
def recompute_totals(layout: Layout, subproblem: Subproblem) -> None:
    """Compute the current overloads and cost from scratch."""
    subproblem.n_overloaded[0] = 0
    for i in range(subproblem.pms.size):
        pm = subproblem.pms[i]
        subproblem.overload[pm] = _overload_after(layout, subproblem, pm, NO_CHANGE, NO_CHANGE)
        if subproblem.overload[pm] > 0.0:
            subproblem.n_overloaded[0] += 1

    subproblem.cost[CURRENT] = 0.0
    for i in range(subproblem.movable_vms.size):
        vm = subproblem.movable_vms[i]
        if is_displaced(layout.vms, vm):
            subproblem.cost[CURRENT] += subproblem.relative_cost[vm]


@kernel
def restore_best(layout: Layout, subproblem: Subproblem) -> None:
    """Move every movable VM to its place in the best plan, or back to its initial place if no plan was found."""
    for i in range(subproblem.movable_vms.size):
        vm = subproblem.movable_vms[i]
        pm = subproblem.best_bin[vm]
        variant = subproblem.best_variant[vm]
        if layout.vms[vm, BIN] != pm or layout.vms[vm, VARIANT] != variant:
            relocate(layout, vm, pm, variant)


# Trials


@kernel
def anneal_overload(
    layout: Layout, start: Layout, subproblem: Subproblem, n_trials: int, temperature: float, move_penalty: float
) -> None:
    """Relocate and swap VMs at one temperature, and record each better plan.

    Args:
        layout: the current placement, modified in place.
        start: the placement that plans start from. It is used to validate moves, and then restored.
        subproblem: the search state. Call `recompute_totals` on it first.
        n_trials: the number of relocations and swaps to try.
        temperature: the annealing temperature, in units of overload.
        move_penalty: the penalty for displacing a VM of average cost, in units of overload.
    """
    if _may_be_best(subproblem):
        _record_if_reachable(layout, start, subproblem)

    for _ in range(n_trials):
        bits = next_bits(subproblem.rng)
        vm = _choose_vm(layout, subproblem, bits)
        accept_threshold = temperature * subproblem.thresholds[bit_field(bits, THRESHOLD_OFFSET, THRESHOLD_BITS)]

        if bits & SWAP_BIT:
            accepted = _try_swap(layout, subproblem, vm, bits, move_penalty, accept_threshold)
        else:
            accepted = _try_relocation(layout, subproblem, vm, bits, move_penalty, accept_threshold)

        if accepted and _may_be_best(subproblem):
            _record_if_reachable(layout, start, subproblem)


@kernel
def _may_be_best(subproblem: Subproblem) -> bool:
    is_cheaper: bool = subproblem.cost[CURRENT] < subproblem.cost[BEST] - EPSILON
    return is_cheaper and subproblem.n_overloaded[0] == 0


@kernel
def _choose_vm(layout: Layout, subproblem: Subproblem, bits: int) -> int:
    """Return a random movable VM. Half of the trials prefer one on an overloaded machine."""
    n_movable = subproblem.movable_vms.size
    index = choose(bits, VM_OFFSET, INDEX_BITS, n_movable)

    if bits & PREFER_OVERLOADED_BIT and subproblem.n_overloaded[0] > 0:
        for _ in range(N_PROBES):
            if subproblem.overload[layout.vms[subproblem.movable_vms[index], BIN]] > 0.0:
                break
            index += n_movable // N_PROBES + 1
            if index >= n_movable:
                index -= n_movable

    vm: int = subproblem.movable_vms[index]
    return vm


@kernel
def _try_relocation(
    layout: Layout, subproblem: Subproblem, vm: int, bits: int, move_penalty: float, accept_threshold: float
) -> bool:
    """Move the VM home or to a random place if the Metropolis criterion accepts that. Return whether it moved."""
    shape = layout.vms[vm, SHAPE]
    source = layout.vms[vm, BIN]

    if bits & GO_HOME_BIT and is_displaced(layout.vms, vm) and subproblem.is_selected[layout.vms[vm, HOME_BIN]]:
        pm = layout.vms[vm, HOME_BIN]
        variant = layout.vms[vm, HOME_VARIANT]
    else:
        pm = subproblem.pms[choose(bits, TARGET_OFFSET, INDEX_BITS, subproblem.pms.size)]
        variant = choose(bits, VARIANT_OFFSET, VARIANT_BITS, layout.n_variants[shape])
    if pm == source:
        return False

    extra_cost = _extra_cost(layout, subproblem, vm, pm, variant)
    source_overload = _overload_after(layout, subproblem, source, (shape, layout.vms[vm, VARIANT]), NO_CHANGE)
    target_overload = _overload_after(layout, subproblem, pm, NO_CHANGE, (shape, variant))
    trial = _Trial(source, source_overload, pm, target_overload, extra_cost)
    delta = _penalty_change(subproblem, trial, move_penalty)
    if delta > accept_threshold or not is_permitted(layout, vm, pm):
        return False

    relocate(layout, vm, pm, variant)
    _update_totals(subproblem, trial)
    return True


@kernel
def _try_swap(
    layout: Layout, subproblem: Subproblem, vm: int, bits: int, move_penalty: float, accept_threshold: float
) -> bool:
    """Swap the VM with a random partner if the Metropolis criterion accepts that. Return whether they moved."""
    partner = subproblem.movable_vms[choose(bits, TARGET_OFFSET, INDEX_BITS, subproblem.movable_vms.size)]
    source = layout.vms[vm, BIN]
    pm = layout.vms[partner, BIN]
    if pm == source:
        return False

    shape = layout.vms[vm, SHAPE]
    partner_shape = layout.vms[partner, SHAPE]
    variant = choose(bits, VARIANT_OFFSET, VARIANT_BITS, layout.n_variants[shape])
    partner_variant = choose(bits, PARTNER_VARIANT_OFFSET, VARIANT_BITS, layout.n_variants[partner_shape])

    extra_cost = _extra_cost(layout, subproblem, vm, pm, variant)
    extra_cost += _extra_cost(layout, subproblem, partner, source, partner_variant)

    vm_before = (shape, layout.vms[vm, VARIANT])
    partner_before = (partner_shape, layout.vms[partner, VARIANT])
    source_overload = _overload_after(layout, subproblem, source, vm_before, (partner_shape, partner_variant))
    target_overload = _overload_after(layout, subproblem, pm, partner_before, (shape, variant))
    trial = _Trial(source, source_overload, pm, target_overload, extra_cost)
    delta = _penalty_change(subproblem, trial, move_penalty)
    if delta > accept_threshold or not is_permitted(layout, vm, pm) or not is_permitted(layout, partner, source):
        return False

    relocate(layout, partner, source, partner_variant)
    relocate(layout, vm, pm, variant)
    _update_totals(subproblem, trial)
    return True


@kernel
def _penalty_change(subproblem: Subproblem, trial: _Trial, move_penalty: float) -> float:
    """Return how much the trial would raise the overload plus the penalty for moves."""
    total_after = move_penalty * trial.extra_cost + trial.source_overload + trial.target_overload
    change: float = total_after - subproblem.overload[trial.source] - subproblem.overload[trial.target]
    return change


@kernel
def _update_totals(subproblem: Subproblem, trial: _Trial) -> None:
    """Record the overloads and the cost of an accepted trial."""
    _set_overload(subproblem, trial.source, trial.source_overload)
    _set_overload(subproblem, trial.target, trial.target_overload)
    subproblem.cost[CURRENT] += trial.extra_cost


@kernel
def _overload_after(
    layout: Layout, subproblem: Subproblem, pm: int, leaving: tuple[int, int], entering: tuple[int, int]
) -> float:
    """Return the machine's overload after a change. `leaving` and `entering` are (shape, variant) or NO_CHANGE."""
    leaving_shape, leaving_variant = leaving
    entering_shape, entering_variant = entering

    overload = 0.0
    for i in range(subproblem.resources.size):
        resource = subproblem.resources[i]
        free = layout.free[pm, resource]
        if leaving_shape >= 0:
            free += layout.demand[leaving_shape, leaving_variant, resource]
        if entering_shape >= 0:
            free -= layout.demand[entering_shape, entering_variant, resource]
        if free < 0:
            overload -= free * subproblem.weight[i]
    return overload


@kernel
def _extra_cost(layout: Layout, subproblem: Subproblem, vm: int, pm: int, variant: int) -> float:
    """Return the change in the total move cost if the VM moves to this place."""
    extra_cost = 0.0
    if pm != layout.vms[vm, HOME_BIN] or variant != layout.vms[vm, HOME_VARIANT]:
        extra_cost += subproblem.relative_cost[vm]
    if is_displaced(layout.vms, vm):
        extra_cost -= subproblem.relative_cost[vm]
    return extra_cost


@kernel
def _set_overload(subproblem: Subproblem, pm: int, overload: float) -> None:
    if subproblem.overload[pm] > 0.0:
        subproblem.n_overloaded[0] -= 1
    if overload > 0.0:
        subproblem.n_overloaded[0] += 1
    subproblem.overload[pm] = overload


# From a placement to a plan


@kernel
def _record_if_reachable(layout: Layout, start: Layout, subproblem: Subproblem) -> None:
    """Record the layout as the best plan if a cheaper sequence of legal moves reaches it from `start`."""
    # Queue the VMs that have to migrate.
    n_queued = 0
    for i in range(subproblem.movable_vms.size):
        vm = subproblem.movable_vms[i]
        if is_displaced(layout.vms, vm) and not subproblem.is_waiting[vm]:
            subproblem.queue[n_queued] = vm
            n_queued += 1

    # Make their moves on `start` as they become legal. If all are blocked, spend a spare move on a detour.
    max_moves = subproblem.log.shape[0]
    n_moves = 0
    while n_queued > 0 and n_moves + n_queued <= max_moves:
        n_moved = _make_legal_moves(layout, start, subproblem, n_queued, n_moves)
        n_queued -= n_moved
        n_moves += n_moved
        if n_moved == 0:
            if n_moves + n_queued == max_moves or not _make_detour(layout, start, subproblem, n_queued, n_moves):
                break
            n_moves += 1

    # Keep the plan if it is complete, and still the cheapest once its detours are counted.
    cost = 0.0
    for i in range(n_moves):
        cost += subproblem.relative_cost[subproblem.log[i, MOVE_VM]]
    if n_queued == 0 and cost < subproblem.cost[BEST] - EPSILON:
        _store_best(layout, subproblem, n_moves, cost)

    # Restore `start`.
    for i in range(n_moves - 1, -1, -1):
        undo_move(start, subproblem.log, i)


@kernel
def _make_legal_moves(layout: Layout, start: Layout, subproblem: Subproblem, n_queued: int, position: int) -> int:
    """Go through the queue once, moving each VM on `start` to its place in `layout` if that is legal.

    Moved VMs are dequeued, and their moves are logged from `position` onwards. Returns the number of VMs moved.
    """
    n_moved = 0
    i = 0
    while i < n_queued - n_moved:
        vm = subproblem.queue[i]
        pm = layout.vms[vm, BIN]
        variant = layout.vms[vm, VARIANT]
        if is_legal(start, vm, pm, variant):
            relocate_and_log(start, subproblem.log, position + n_moved, vm, pm, variant)
            n_moved += 1
            subproblem.queue[i] = subproblem.queue[n_queued - n_moved]
        else:
            i += 1
    return n_moved


@kernel
def _make_detour(layout: Layout, start: Layout, subproblem: Subproblem, n_queued: int, position: int) -> bool:
    """Park a queued VM on another machine of `start` to unblock a different VM. Return whether that succeeded."""
    for i in range(n_queued):
        vm = subproblem.queue[i]
        variant = start.vms[vm, VARIANT]

        for k in range(subproblem.pms.size):
            pm = subproblem.pms[k]
            if pm == start.vms[vm, BIN] or not is_legal(start, vm, pm, variant):
                continue

            # Keep the detour if another queued VM can now reach its target.
            relocate_and_log(start, subproblem.log, position, vm, pm, variant)
            for j in range(n_queued):
                other = subproblem.queue[j]
                if j != i and is_legal(start, other, layout.vms[other, BIN], layout.vms[other, VARIANT]):
                    return True
            undo_move(start, subproblem.log, position)
    return False


@kernel
def _store_best(layout: Layout, subproblem: Subproblem, n_moves: int, cost: float) -> None:
    subproblem.cost[BEST] = cost
    subproblem.n_best_moves[0] = n_moves
    for i in range(n_moves):
        for column in range(N_MOVE_COLUMNS):
            subproblem.best_moves[i, column] = subproblem.log[i, column]

    for i in range(subproblem.movable_vms.size):
        vm = subproblem.movable_vms[i]
        subproblem.best_bin[vm] = layout.vms[vm, BIN]
        subproblem.best_variant[vm] = layout.vms[vm, VARIANT]
