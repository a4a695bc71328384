"""The greedy rule for a waiting VM: it goes where the fewest and smallest VMs have to leave, as in preemption.

Unlike `ejection.py`, it tries only one set of victims on each machine, and takes the first that find room elsewhere.
A kind of VM that has found none is not chosen again. So the rule is fast on any cluster, and a set may have any size.
"""

import numpy as np

from allocenv.core import LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.problems.vm.solvers.layout import ACTIVE, FIRST, NEXT, PROFILE, SHAPE, VARIANT, Layout
from allocenv.problems.vm.solvers.moves import is_displaced, is_permitted, undo_move
from allocenv.problems.vm.solvers.packing.chains import (
    MAX_CHAIN,
    MAX_MACHINES,
    Scratch,
    insert_sorted,
    keep_chain,
    move_to_tightest,
    variant_lack,
    weighted_lack,
)

SIZE_WEIGHT = 0.01  # of two victims that help equally, the smaller one leaves


@kernel
def find_evictions(layout: Layout, scratch: Scratch, vm: int, max_moves: int) -> int:
    """Write moves that make room for the VM and place it into `best_chain`. Return their number, or 0 if none fit."""
    max_victims = min(max_moves, MAX_CHAIN) - 1
    machines = scratch.machines

    n_machines = 0
    for pm in range(layout.pms.shape[0]):
        lack = weighted_lack(layout, scratch, vm, pm)
        if n_machines == MAX_MACHINES and lack >= scratch.lack[MAX_MACHINES - 1]:
            continue
        is_open = layout.pms[pm, ACTIVE] and is_permitted(layout, vm, pm)
        if is_open and _choose_victims(layout, scratch, vm, pm, max_victims) > 0:
            n_machines = insert_sorted(machines, scratch.lack, n_machines, pm, lack)

    # Sort them again, by the number of victims. An entry is read before the sorted part can reach it.
    for index in range(n_machines):
        pm = machines[index]
        insert_sorted(machines, scratch.lack, index, pm, float(_choose_victims(layout, scratch, vm, pm, max_victims)))

    for pm in machines[:n_machines]:
        n_victims = _choose_victims(layout, scratch, vm, pm, max_victims)
        if n_victims > 0 and _try_victims(layout, scratch, vm, pm, n_victims):
            keep_chain(scratch, n_victims + 1)
            return n_victims + 1
    return 0


@kernel
def _choose_victims(layout: Layout, scratch: Scratch, vm: int, pm: int, max_victims: int) -> int:
    """Write `victims` whose departure makes room for the VM on the machine. Return their number, or 0 if none do."""
    _write_missing(layout, scratch, vm, pm)
    for n_victims in range(max_victims):
        victim = _most_helpful(layout, scratch, pm, scratch.victims[:n_victims])
        if victim == NO_ITEM:
            return 0
        scratch.victims[n_victims] = victim

        has_room = True
        for resource in range(scratch.missing.size):
            freed = layout.demand[layout.vms[victim, SHAPE], layout.vms[victim, VARIANT], resource]
            scratch.missing[resource] = max(scratch.missing[resource] - freed, 0)
            has_room &= scratch.missing[resource] == 0
        if has_room:
            return n_victims + 1
    return 0


@kernel
def _write_missing(layout: Layout, scratch: Scratch, vm: int, pm: int) -> None:
    """Write what the machine lacks for the VM, as the variant for which that is least."""
    shape = layout.vms[vm, SHAPE]
    min_lack = np.inf
    for variant in range(layout.n_variants[shape]):
        lack = variant_lack(layout, scratch, shape, variant, pm)
        if lack < min_lack:
            min_lack = lack
            for resource in range(scratch.missing.size):
                scratch.missing[resource] = max(layout.demand[shape, variant, resource] - layout.free[pm, resource], 0)


@kernel
def _most_helpful(layout: Layout, scratch: Scratch, pm: int, chosen: LongArray) -> int:
    """Return the machine's unmoved VM that frees most of what is `missing`, apart from the chosen; or NO_ITEM."""
    best_vm = NO_ITEM
    best_score = -np.inf

    vm = layout.pms[pm, FIRST]
    while vm != NO_ITEM:
        cover = 0.0
        size = 0.0
        for resource in range(scratch.missing.size):
            demand = layout.demand[layout.vms[vm, SHAPE], layout.vms[vm, VARIANT], resource]
            cover += scratch.weight[resource] * min(demand, scratch.missing[resource])
            size += scratch.weight[resource] * demand

        score = cover - SIZE_WEIGHT * size
        may_leave = not (scratch.is_stuck[layout.vms[vm, PROFILE]] or is_displaced(layout.vms, vm))
        if may_leave and cover > 0 and score > best_score and vm not in chosen:
            best_vm = vm
            best_score = score
        vm = layout.vms[vm, NEXT]
    return best_vm


@kernel
def _try_victims(layout: Layout, scratch: Scratch, vm: int, pm: int, n_victims: int) -> bool:
    """Return whether all victims find room, and the VM may then enter. The moves are logged in `chain`, and undone."""
    length = 0
    while length < n_victims and move_to_tightest(layout, scratch, scratch.victims[length], pm, False, length) < np.inf:
        length += 1
    if length < n_victims:
        scratch.is_stuck[layout.vms[scratch.victims[length], PROFILE]] = True
    elif move_to_tightest(layout, scratch, vm, pm, True, length) < np.inf:
        length += 1

    for position in range(length - 1, -1, -1):
        undo_move(layout, scratch.chain, position)
    return length > n_victims
