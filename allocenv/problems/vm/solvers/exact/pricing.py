"""The pricing step of column generation: the best change for each machine class at given VM prices.

Within one part of a machine (a cell, or both cells at once) this is a knapsack over the levels that the change frees.
The number of freed levels may be negative, so it is stored as an *offset*, with `max_level` added. More room is never
worth less, so only the changes that are not dominated in both room and value are combined across the parts.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.solvers.exact.lattice import BOTH_CELLS, CELL0, CELL1, IMPOSSIBLE, N_PARTS, Lattice


@by_address
class _Knapsacks(NamedTuple):
    """The prices, and the working arrays for one machine."""

    vm_price: Array  # [Q]
    move_price: Array  # [Q]
    tables: Array  # [N_PARTS, Q + 1, offsets]  the best value of a change in the first q classes with each offset
    frontier: LongArray  # [N_PARTS, offsets]  the offsets that are not dominated, in descending order
    frontier_size: LongArray  # [N_PARTS]


def best_changes(lattice: Lattice, vm_price: Array, move_price: Array) -> tuple[Array, LongArray]:
    """Find the most valuable change for each machine class.

    Args:
        lattice: the T machine classes and the Q VM classes.
        vm_price: what an arriving VM of each class costs, and what a leaving one earns, [Q].
        move_price: what a leaving VM pays in addition, [Q].

    Returns:
        The machine's gain after the change minus these payments, [T], and the change as arriving minus leaving VMs,
        [T, Q, N_PARTS].
    """
    n_machine_classes = len(lattice.level)
    n_vm_classes = len(lattice.size)
    n_offsets = 2 * lattice.gain_tables.shape[1] - 1
    knapsacks = _Knapsacks(
        vm_price=vm_price,
        move_price=move_price,
        tables=np.empty((N_PARTS, n_vm_classes + 1, n_offsets)),
        frontier=np.empty((N_PARTS, n_offsets), np.int64),
        frontier_size=np.empty(N_PARTS, np.int64),
    )

    values = np.empty(n_machine_classes)
    changes = np.empty((n_machine_classes, n_vm_classes, N_PARTS), np.int64)
    _price_all_machine_classes(lattice, knapsacks, values, changes)
    return values, changes


@kernel
def _price_all_machine_classes(lattice: Lattice, knapsacks: _Knapsacks, values: Array, changes: LongArray) -> None:
    for machine_class in range(lattice.level.shape[0]):
        for part in range(N_PARTS):
            _fill_table(lattice, knapsacks, machine_class, part)
            _find_frontier(knapsacks, part)

        values[machine_class], offsets = _best_combination(lattice, knapsacks, machine_class)
        for part in range(N_PARTS):
            _trace_back(lattice, knapsacks, machine_class, part, offsets[part], changes[machine_class])


@kernel
def _fill_table(lattice: Lattice, knapsacks: _Knapsacks, machine_class: int, part: int) -> None:
    """Solve the knapsack of one part by dynamic programming over the classes."""
    table = knapsacks.tables[part]
    max_offset = table.shape[1] - 1

    # With no classes, only the middle offset, which means no change, is possible.
    for offset in range(max_offset + 1):
        table[0, offset] = IMPOSSIBLE
    table[0, max_offset // 2] = 0.0

    for vm_class in range(lattice.size.size):
        before = table[vm_class]
        after = table[vm_class + 1]
        for offset in range(max_offset + 1):
            after[offset] = before[offset]

        size = lattice.size[vm_class]
        n_held = lattice.n_held[machine_class, vm_class, part]
        vm_price = knapsacks.vm_price[vm_class]
        if size == 0:
            continue

        if n_held > 0:  # up to `n_held` VMs leave
            for offset in range(max_offset + 1):
                if before[offset] > IMPOSSIBLE:
                    for n_leaving in range(1, min(n_held, (max_offset - offset) // size) + 1):
                        value = before[offset] + n_leaving * (vm_price - knapsacks.move_price[vm_class])
                        after[offset + n_leaving * size] = max(after[offset + n_leaving * size], value)

        if lattice.may_enter[machine_class, vm_class, part]:  # any number of VMs arrive
            for offset in range(max_offset, size - 1, -1):
                if after[offset] > IMPOSSIBLE:
                    after[offset - size] = max(after[offset - size], after[offset] - vm_price)


@kernel
def _find_frontier(knapsacks: _Knapsacks, part: int) -> None:
    """List the part's offsets that are worth more than all larger ones."""
    values = knapsacks.tables[part, -1]
    best_value = IMPOSSIBLE
    size = 0
    for offset in range(values.size - 1, -1, -1):
        if values[offset] > best_value:
            best_value = values[offset]
            knapsacks.frontier[part, size] = offset
            size += 1
    knapsacks.frontier_size[part] = size


@kernel
def _best_combination(
    lattice: Lattice, knapsacks: _Knapsacks, machine_class: int
) -> tuple[float, tuple[int, int, int]]:
    """Return the largest total value of one change from each part's frontier, and their offsets, by part."""
    gains = lattice.gain_tables[lattice.table_of[machine_class]]
    max_level = gains.shape[0] - 1
    values0 = knapsacks.tables[CELL0, -1]
    values1 = knapsacks.tables[CELL1, -1]
    values_both = knapsacks.tables[BOTH_CELLS, -1]

    # The most that cell 1 and the machine's gain can add, for pruning
    max_value1 = values1[knapsacks.frontier[CELL1, knapsacks.frontier_size[CELL1] - 1]]
    max_rest = max_value1 + gains[max_level, gains.shape[1] - 1]

    best_value = IMPOSSIBLE
    best_offsets = (max_level, max_level, max_level)  # no change
    for i in range(knapsacks.frontier_size[BOTH_CELLS]):
        offset_both = knapsacks.frontier[BOTH_CELLS, i]

        for j in range(knapsacks.frontier_size[CELL0]):
            offset0 = knapsacks.frontier[CELL0, j]
            level0 = lattice.level[machine_class, 0] + offset_both + offset0 - 2 * max_level
            partial_value = values_both[offset_both] + values0[offset0]
            if level0 < 0 or level0 > max_level or partial_value + max_rest <= best_value:
                continue

            for k in range(knapsacks.frontier_size[CELL1]):
                offset1 = knapsacks.frontier[CELL1, k]
                level1 = lattice.level[machine_class, 1] + offset_both + offset1 - 2 * max_level
                if level1 < 0 or level1 >= gains.shape[1]:
                    continue

                value = partial_value + values1[offset1] + gains[level0, level1]
                if value > best_value:
                    best_value = value
                    best_offsets = (offset0, offset1, offset_both)
    return best_value, best_offsets


@kernel
def _trace_back(
    lattice: Lattice, knapsacks: _Knapsacks, machine_class: int, part: int, offset: int, change: LongArray
) -> None:
    """Write the part's best change with this offset into `change`, [Q, N_PARTS]."""
    table = knapsacks.tables[part]
    max_offset = table.shape[1] - 1

    for vm_class in range(lattice.size.size - 1, -1, -1):
        size = lattice.size[vm_class]
        vm_price = knapsacks.vm_price[vm_class]
        best_count = 0
        best_value = table[vm_class, offset]

        # Find the step that produced this entry: VMs leaving (a negative count), VMs arriving, or neither.
        if size > 0:
            for n_leaving in range(1, min(lattice.n_held[machine_class, vm_class, part], offset // size) + 1):
                value = table[vm_class, offset - n_leaving * size] + n_leaving * (
                    vm_price - knapsacks.move_price[vm_class]
                )
                if value > best_value:
                    best_count = -n_leaving
                    best_value = value

        if size > 0 and lattice.may_enter[machine_class, vm_class, part]:
            for n_arriving in range(1, (max_offset - offset) // size + 1):
                value = table[vm_class, offset + n_arriving * size] - n_arriving * vm_price
                if value > best_value:
                    best_count = n_arriving
                    best_value = value

        # Record it, and continue from the entry that it started from.
        change[vm_class, part] = best_count
        offset += best_count * size
