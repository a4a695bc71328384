"""What `ejection.py` and `evictions.py` share: trying a chain of moves that ends with the placement of a waiting VM."""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import (
    BIN,
    PROFILE,
    SHAPE,
    Layout,
)
from allocenv.problems.vm.solvers.moves import (
    N_LOG_COLUMNS,
    N_MOVE_COLUMNS,
    NO_PM,
    is_legal,
    relocate_and_log,
)

MAX_VICTIMS = 3  # VMs that leave a machine for one waiting VM, in the search of `ejection.py`
MAX_CANDIDATES = 16  # VMs of a machine that are considered as victims
MAX_CHAIN = 128  # moves for one waiting VM
MAX_MACHINES = 128  # on which victims are sought


@by_address
class Scratch(NamedTuple):
    """The working arrays of the search for one waiting VM."""

    weight: Array  # [R]  the resource weights for slack, the capacity that a move leaves free on its target
    machines: LongArray  # [MAX_MACHINES]  those on which room can be made, the one that lacks least first
    lack: Array  # [MAX_MACHINES]  the weighted amounts that each of them lacks
    n_lookups: LongArray  # [1]
    candidates: LongArray  # [MAX_CANDIDATES]  the VMs of a machine that may leave, the smallest first
    sizes: Array  # [MAX_CANDIDATES]  their weighted demands
    choice: LongArray  # [MAX_VICTIMS]  ascending indices into `candidates`
    victims: LongArray  # [MAX_CHAIN]  the VMs that are to leave a machine
    missing: LongArray  # [R]  what that machine lacks once they have left
    is_stuck: BoolArray  # by profile: such a victim has found no room; see `evictions.py`
    second_victim: LongArray  # [1]  a VM that a victim ejects in turn
    chain: LongArray  # [MAX_CHAIN, N_LOG_COLUMNS]  the moves being tried
    best_chain: LongArray  # [MAX_CHAIN, 3]


def allocate_scratch(layout: Layout, weights: CompiledObjective) -> Scratch:
    """Return scratch space in which each resource is normalised by the largest machine's capacity."""
    weight = 1 / np.maximum(layout.capacity.max(axis=0), 1)
    weight[weights.term_resource] = 0.0  # the resources of placeholders

    return Scratch(
        weight=weight,
        machines=np.empty(MAX_MACHINES, np.int64),
        lack=np.empty(MAX_MACHINES),
        n_lookups=np.zeros(1, np.int64),
        candidates=np.empty(MAX_CANDIDATES, np.int64),
        sizes=np.empty(MAX_CANDIDATES),
        choice=np.empty(MAX_VICTIMS, np.int64),
        victims=np.empty(MAX_CHAIN, np.int64),
        missing=np.empty(len(weight), np.int64),
        is_stuck=np.zeros(layout.vms[:, PROFILE].max(initial=0) + 1, np.bool_),
        second_victim=np.empty(1, np.int64),
        chain=np.empty((MAX_CHAIN, N_LOG_COLUMNS), np.int64),
        best_chain=np.empty((MAX_CHAIN, N_MOVE_COLUMNS), np.int64),
    )


@kernel
def weighted_lack(layout: Layout, scratch: Scratch, vm: int, pm: int) -> float:
    """Return the weighted amounts that the machine lacks for the VM, as the variant for which they are least."""
    shape = layout.vms[vm, SHAPE]
    min_lack = np.inf
    for variant in range(layout.n_variants[shape]):
        min_lack = min(min_lack, variant_lack(layout, scratch, shape, variant, pm))
    return min_lack


@kernel
def variant_lack(layout: Layout, scratch: Scratch, shape: int, variant: int, pm: int) -> float:
    """Return the weighted amounts that the machine lacks for one variant of a shape."""
    lack = 0.0
    for resource in range(scratch.weight.size):
        missing = layout.demand[shape, variant, resource] - layout.free[pm, resource]
        lack += scratch.weight[resource] * max(missing, 0)
    return lack


@kernel
def insert_sorted(items: LongArray, keys: Array, length: int, item: int, key: float) -> int:
    """Insert an item into a list with ascending keys, and return its new length. A full list loses its last item."""
    length = min(length + 1, len(items))
    position = length - 1
    while position > 0 and keys[position - 1] > key:
        items[position] = items[position - 1]
        keys[position] = keys[position - 1]
        position -= 1

    items[position] = item
    keys[position] = key
    return length


@kernel
def keep_chain(scratch: Scratch, length: int) -> None:
    """Make the first moves of `chain` the `best_chain`."""
    for i in range(length):
        for column in range(N_MOVE_COLUMNS):
            scratch.best_chain[i, column] = scratch.chain[i, column]


@kernel
def move_to_tightest(layout: Layout, scratch: Scratch, vm: int, pm: int, onto_pm: bool, position: int) -> float:
    """Move the VM to its tightest fit: on `pm` if `onto_pm`, and otherwise on any other machine.

    The move is logged at `position` of the chain. Returns its slack, or infinity if there is no legal move.
    """
    free, demand, weight = layout.free, layout.demand, scratch.weight
    source = layout.vms[vm, BIN]
    shape = layout.vms[vm, SHAPE]
    n_variants = layout.n_variants[shape]

    min_slack = np.inf
    best_pm = NO_PM
    best_variant = NO_VARIANT

    first_target, end = (pm, pm + 1) if onto_pm else (0, layout.pms.shape[0])
    scratch.n_lookups[0] += end - first_target
    for target in range(first_target, end):
        if target == pm and not onto_pm:
            continue
        for variant in range(n_variants):
            # The slack is the weighted capacity that would be left free.
            slack = 0.0
            has_room = True
            for resource in range(weight.size):
                need = demand[shape, variant, resource]
                slack += weight[resource] * (free[target, resource] - need)
                has_room &= need <= max(free[target, resource], 0)

            # Few machines get past the first test, which is twice as fast without branches.
            if (slack < min_slack) & (has_room | (target == source)) and is_legal(layout, vm, target, variant):
                min_slack = slack
                best_pm = target
                best_variant = variant

    if best_pm != NO_PM:
        relocate_and_log(layout, scratch.chain, position, vm, best_pm, best_variant)
    return min_slack
