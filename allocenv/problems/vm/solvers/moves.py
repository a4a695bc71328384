"""Evaluating and making moves on a `Layout`: the kernels that all searches share.

Several of them look at a machine after a hypothetical change, which is described as in `model.machine_value`: a VM of
the shape `shape` leaves as the variant `leaving`, and one arrives as the variant `arriving`. Either may be NO_VARIANT.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.resource_state import has_room_in
from allocenv.jit import kernel
from allocenv.problems.vm.constraints import count_member, permits
from allocenv.problems.vm.model import ANY_SHAPE, NO_VARIANT
from allocenv.problems.vm.reward.fill import machine_fill
from allocenv.problems.vm.reward.objective import LOAD_SCALE
from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    FIRST,
    HOME_BIN,
    HOME_VARIANT,
    N_HELD,
    NEXT,
    PAIR_CHUNK,
    PAIR_N_CELLS,
    PAIR_RESOURCE,
    PAIR_STRIDE,
    SHAPE,
    VARIANT,
    Layout,
)

EPSILON = 1e-9  # smaller gains are rounding errors
NO_PM = -1

# The columns of an array of moves
MOVE_VM = 0
MOVE_PM = 1
MOVE_VARIANT = 2
N_MOVE_COLUMNS = 3

# A log of moves that can be undone also holds where each VM came from.
MOVE_SOURCE = 3
MOVE_SOURCE_VARIANT = 4
N_LOG_COLUMNS = 5


class SearchResult(NamedTuple):
    """The placement that a search has reached. It has minimised the sum of `objective` and `price`."""

    bin_of: IntArray  # [M]
    variant_of: IntArray  # [M]
    moves: IntArray  # [n, 3]  (VM, machine, variant), in a legal order
    objective: float
    price: float  # the price of the displaced VMs, in the objective's unit


def result_of(layout: Layout, moves: IntArray) -> SearchResult:
    """Return the result of a search whose moves have led to the layout."""
    objective, price = objective_at(layout)
    return SearchResult(
        bin_of=layout.vms[:, BIN].astype(np.int32),
        variant_of=layout.vms[:, VARIANT].astype(np.int32),
        moves=moves,
        objective=objective,
        price=price,
    )


def objective_at(layout: Layout) -> tuple[float, float]:
    """Return the objective of the layout and the price of its displaced VMs, both in the objective's unit."""
    value, price = total_value(layout)
    return layout.base - layout.unit * value, layout.unit * price


# Values


@kernel
def total_value(layout: Layout) -> tuple[float, float]:
    """Return the value of all active machines, and the price of the displaced VMs."""
    value = 0.0
    for pm in range(layout.pms.shape[0]):
        if layout.pms[pm, ACTIVE]:
            value += _machine_value(layout, pm)

    price = 0.0
    for vm in range(layout.vms.shape[0]):
        if is_displaced(layout.vms, vm):
            price += layout.price[vm]
    return value, price


@kernel
def _machine_value(layout: Layout, pm: int) -> float:
    value = layout.emptied_value if layout.pms[pm, N_HELD] == 0 else 0.0
    for resource in range(layout.table_of.size):
        table = layout.table_of[resource]
        if table >= 0:
            value += layout.tables[table, layout.free[pm, resource]]
    for term in range(layout.pair_terms.shape[0]):
        value += layout.pair_value[term] * _count_pair_chunks(layout, term, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT)
    for i in range(layout.load_loss.size):
        value -= layout.load_loss[i] * _machine_load(layout, i, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT)
    if layout.fill_value:
        value += layout.fill_value * _fill_after(layout, pm, ANY_SHAPE, NO_VARIANT, NO_VARIANT)
    return value


@kernel
def _count_pair_chunks(layout: Layout, term: int, pm: int, shape: int, leaving: int, arriving: int) -> float:
    """Return how many chunks of one of `pair_terms` fit on the machine after the change."""
    total = 0.0  # a float, because a sum of integers takes numba seconds to compile
    max_per_cell = 0.0
    for cell in range(layout.pair_terms[term, PAIR_N_CELLS]):
        resource = layout.pair_terms[term, PAIR_RESOURCE] + cell * layout.pair_terms[term, PAIR_STRIDE]
        free = layout.free[pm, resource]
        if leaving >= 0:
            free += layout.demand[shape, leaving, resource]
        if arriving >= 0:
            free -= layout.demand[shape, arriving, resource]

        n_halves = float(free // layout.pair_terms[term, PAIR_CHUNK])
        total += n_halves
        max_per_cell = max(max_per_cell, n_halves)

    n_chunks: float = min(np.floor(total / 2), total - max_per_cell)  # the halves must lie on different cells
    return n_chunks


@kernel
def _machine_load(layout: Layout, index: int, pm: int, shape: int, leaving: int, arriving: int) -> np.int64:
    """Return the machine's load in one of the balanced resources after the change."""
    capacity = 0
    used = 0
    for cell in range(layout.load_rows.shape[1]):
        resource = layout.load_rows[index, cell]
        if resource < 0:
            continue

        capacity += layout.capacity[pm, resource]
        used += layout.capacity[pm, resource] - layout.free[pm, resource]
        if leaving >= 0:
            used -= layout.demand[shape, leaving, resource]
        if arriving >= 0:
            used += layout.demand[shape, arriving, resource]

    return np.int64(LOAD_SCALE * used * used / capacity) if capacity > 0 else np.int64(0)


@kernel
def _fill_after(layout: Layout, pm: int, shape: int, leaving: int, arriving: int) -> int:
    """Return the machine's fill after the change."""
    free = layout.trial_free
    for resource in range(free.size):
        free[resource] = layout.free[pm, resource]
        if leaving >= 0:
            free[resource] += layout.demand[shape, leaving, resource]
        if arriving >= 0:
            free[resource] -= layout.demand[shape, arriving, resource]
    return machine_fill(layout.typical, free, layout.n_cells, layout.n_cell_resources)


# Gains


@kernel
def move_gain(layout: Layout, vm: int, pm: int, variant: int) -> float:
    """Return the gain of a move, without its price."""
    shape = layout.vms[vm, SHAPE]
    if layout.vms[vm, BIN] == pm:
        return machine_gain(layout, pm, shape, layout.vms[vm, VARIANT], variant)
    return leave_gain(layout, vm) + machine_gain(layout, pm, shape, NO_VARIANT, variant)


@kernel
def leave_gain(layout: Layout, vm: int) -> float:
    """Return the gain of taking the VM off its machine."""
    return machine_gain(layout, layout.vms[vm, BIN], layout.vms[vm, SHAPE], layout.vms[vm, VARIANT], NO_VARIANT)


@kernel
def machine_gain(layout: Layout, pm: int, shape: int, leaving: int, arriving: int) -> float:
    """Return the increase in the machine's value caused by the change."""
    gain = _table_gain(layout.free, layout.demand, layout.table_of, layout.tables, pm, shape, leaving, arriving)
    if not _is_tabular(layout):
        gain += _computed_gain(layout, pm, shape, leaving, arriving)
    return gain


@kernel
def _is_tabular(layout: Layout) -> bool:
    """Return whether the tables cover the whole objective."""
    has_pair_terms: bool = layout.pair_terms.shape[0] > 0
    return (
        not has_pair_terms and layout.emptied_value == 0.0 and layout.load_loss.size == 0 and layout.fill_value == 0.0
    )


@kernel
def _table_gain(
    free: IntArray,
    demand: IntArray,
    table_of: LongArray,
    tables: Array,
    pm: int,
    shape: int,
    leaving: int,
    arriving: int,
) -> float:
    """Return the part of `machine_gain` that the tables cover. The arrays are those of a `Layout`."""
    gain = 0.0
    for resource in range(table_of.size):
        table = table_of[resource]
        if table < 0:
            continue

        change = 0
        if leaving >= 0:
            change += demand[shape, leaving, resource]
        if arriving >= 0:
            change -= demand[shape, arriving, resource]
        if change != 0:
            amount = free[pm, resource]
            gain += tables[table, amount + change] - tables[table, amount]
    return gain


@kernel
def _computed_gain(layout: Layout, pm: int, shape: int, leaving: int, arriving: int) -> float:
    """Return the rest of `machine_gain`: chunks that take two cells, loads, fill and emptied machines."""
    gain = 0.0
    for term in range(layout.pair_terms.shape[0]):
        chunks_before = _count_pair_chunks(layout, term, pm, shape, NO_VARIANT, NO_VARIANT)
        chunks_after = _count_pair_chunks(layout, term, pm, shape, leaving, arriving)
        gain += layout.pair_value[term] * (chunks_after - chunks_before)

    for i in range(layout.load_loss.size):
        load_before = _machine_load(layout, i, pm, shape, NO_VARIANT, NO_VARIANT)
        load_after = _machine_load(layout, i, pm, shape, leaving, arriving)
        gain += layout.load_loss[i] * (load_before - load_after)

    if layout.fill_value:
        fill_before = _fill_after(layout, pm, shape, NO_VARIANT, NO_VARIANT)
        gain += layout.fill_value * (_fill_after(layout, pm, shape, leaving, arriving) - fill_before)

    if arriving < 0 and layout.pms[pm, N_HELD] == 1:
        gain += layout.emptied_value
    elif leaving < 0 and layout.pms[pm, N_HELD] == 0:
        gain -= layout.emptied_value
    return gain


# Legality


@kernel
def is_legal(layout: Layout, vm: int, pm: int, variant: int) -> bool:
    """Return whether the VM may move to the machine as `variant`. Staying in place is not a move."""
    shape = layout.vms[vm, SHAPE]
    if not layout.movable[vm] or variant < 0 or variant >= layout.n_variants[shape]:
        return False

    leaving = NO_VARIANT
    if layout.vms[vm, BIN] == pm:
        leaving = layout.vms[vm, VARIANT]
        if leaving == variant:
            return False
    return has_room_in(layout.free, layout.demand, pm, shape, leaving, variant) and is_permitted(layout, vm, pm)


@kernel
def is_permitted(layout: Layout, vm: int, pm: int) -> bool:
    """Return whether the VM may run on the machine if there is room."""
    return permits(layout.constraints, 0, vm, layout.vms[vm, BIN], pm)


@kernel
def is_displaced(vms: LongArray, vm: int) -> bool:
    """Return whether the VM is away from its home, given `Layout.vms`."""
    displaced: bool = vms[vm, BIN] != vms[vm, HOME_BIN] or vms[vm, VARIANT] != vms[vm, HOME_VARIANT]
    return displaced


# Making moves


@kernel
def apply_move(layout: Layout, vm: int, pm: int, variant: int) -> None:
    """Move the VM, without checking that this is legal."""
    source = layout.vms[vm, BIN]
    relocate(layout, vm, pm, variant)
    if source == pm:
        return

    predecessor = layout.pms[source, FIRST]
    if predecessor == vm:
        layout.pms[source, FIRST] = layout.vms[vm, NEXT]
    else:
        while layout.vms[predecessor, NEXT] != vm:
            predecessor = layout.vms[predecessor, NEXT]
        layout.vms[predecessor, NEXT] = layout.vms[vm, NEXT]

    layout.vms[vm, NEXT] = layout.pms[pm, FIRST]
    layout.pms[pm, FIRST] = vm


@kernel
def relocate(layout: Layout, vm: int, pm: int, variant: int) -> None:
    """Move the VM like `apply_move`, but leave the machines' lists of VMs (FIRST and NEXT) as they are."""
    shape = layout.vms[vm, SHAPE]
    source = layout.vms[vm, BIN]
    source_variant = layout.vms[vm, VARIANT]

    for resource in range(layout.demand.shape[2]):
        layout.free[source, resource] += layout.demand[shape, source_variant, resource]
        layout.free[pm, resource] -= layout.demand[shape, variant, resource]
    layout.vms[vm, BIN] = pm
    layout.vms[vm, VARIANT] = variant

    if source != pm:
        count_member(layout.constraints, 0, vm, source, -1)
        count_member(layout.constraints, 0, vm, pm, 1)
        layout.pms[source, N_HELD] -= 1
        layout.pms[pm, N_HELD] += 1


@kernel
def write_move(moves: IntArray | LongArray, index: int, vm: int, pm: int, variant: int) -> None:
    """Store a move in an array of moves."""
    moves[index, MOVE_VM] = vm
    moves[index, MOVE_PM] = pm
    moves[index, MOVE_VARIANT] = variant


@kernel
def read_move(moves: LongArray, index: int) -> tuple[int, int, int]:
    """Return the VM, machine and variant of a move in an array of moves."""
    return moves[index, MOVE_VM], moves[index, MOVE_PM], moves[index, MOVE_VARIANT]


@kernel
def relocate_and_log(layout: Layout, log: LongArray, index: int, vm: int, pm: int, variant: int) -> None:
    """Relocate the VM, and store the move in `log`, [n, N_LOG_COLUMNS], for `undo_move`."""
    write_move(log, index, vm, pm, variant)
    log[index, MOVE_SOURCE] = layout.vms[vm, BIN]
    log[index, MOVE_SOURCE_VARIANT] = layout.vms[vm, VARIANT]
    relocate(layout, vm, pm, variant)


@kernel
def undo_move(layout: Layout, log: LongArray, index: int) -> None:
    """Undo a move of `relocate_and_log`."""
    relocate(layout, log[index, MOVE_VM], log[index, MOVE_SOURCE], log[index, MOVE_SOURCE_VARIANT])
