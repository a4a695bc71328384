"""The pricing step of column generation: the best change for each machine type at given VM prices.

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

    kind_price: Array  # [Q]
    move_price: Array  # [Q]
    tables: Array  # [N_PARTS, Q + 1, offsets]  the best value of a change in the first q kinds with each offset
    frontier: LongArray  # [N_PARTS, offsets]  the offsets that are not dominated, in descending order
    frontier_size: LongArray  # [N_PARTS]


def best_changes(lattice: Lattice, kind_price: Array, move_price: Array) -> tuple[Array, LongArray]:
    """Find the most valuable change for each machine type.

    Args:
        lattice: the T machine types and the Q kinds of VMs.
        kind_price: what an arriving VM of each kind costs, and what a leaving one earns, [Q].
        move_price: what a leaving VM pays in addition, [Q].

    Returns:
        The machine's gain after the change minus these payments, [T], and the change as arriving minus leaving VMs,
        [T, Q, N_PARTS].
    """
    n_types = len(lattice.level)
    n_kinds = len(lattice.size)
    n_offsets = 2 * lattice.gain_tables.shape[1] - 1
    knapsacks = _Knapsacks(
        kind_price=kind_price,
        move_price=move_price,
        tables=np.empty((N_PARTS, n_kinds + 1, n_offsets)),
        frontier=np.empty((N_PARTS, n_offsets), np.int64),
        frontier_size=np.empty(N_PARTS, np.int64),
    )

    values = np.empty(n_types)
    changes = np.empty((n_types, n_kinds, N_PARTS), np.int64)
    _price_all_types(lattice, knapsacks, values, changes)
    return values, changes


@kernel
def _price_all_types(lattice: Lattice, knapsacks: _Knapsacks, values: Array, changes: LongArray) -> None:
    for pm_type in range(lattice.level.shape[0]):
        for part in range(N_PARTS):
            _fill_table(lattice, knapsacks, pm_type, part)
            _find_frontier(knapsacks, part)

        values[pm_type], offsets = _best_combination(lattice, knapsacks, pm_type)
        for part in range(N_PARTS):
            _trace_back(lattice, knapsacks, pm_type, part, offsets[part], changes[pm_type])


@kernel
def _fill_table(lattice: Lattice, knapsacks: _Knapsacks, pm_type: int, part: int) -> None:
    """Solve the knapsack of one part by dynamic programming over the kinds."""
    table = knapsacks.tables[part]
    max_offset = table.shape[1] - 1

    # With no kinds, only the middle offset, which means no change, is possible.
    for offset in range(max_offset + 1):
        table[0, offset] = IMPOSSIBLE
    table[0, max_offset // 2] = 0.0

    for kind in range(lattice.size.size):
        before = table[kind]
        after = table[kind + 1]
        for offset in range(max_offset + 1):
            after[offset] = before[offset]

        size = lattice.size[kind]
        n_held = lattice.n_held[pm_type, kind, part]
        kind_price = knapsacks.kind_price[kind]
        if size == 0:
            continue

        if n_held > 0:  # up to `n_held` VMs leave
            for offset in range(max_offset + 1):
                if before[offset] > IMPOSSIBLE:
                    for n_leaving in range(1, min(n_held, (max_offset - offset) // size) + 1):
                        value = before[offset] + n_leaving * (kind_price - knapsacks.move_price[kind])
                        after[offset + n_leaving * size] = max(after[offset + n_leaving * size], value)

        if lattice.may_enter[pm_type, kind, part]:  # any number of VMs arrive
            for offset in range(max_offset, size - 1, -1):
                if after[offset] > IMPOSSIBLE:
                    after[offset - size] = max(after[offset - size], after[offset] - kind_price)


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
def _best_combination(lattice: Lattice, knapsacks: _Knapsacks, pm_type: int) -> tuple[float, tuple[int, int, int]]:
    """Return the largest total value of one change from each part's frontier, and their offsets, by part."""
    gains = lattice.gain_tables[lattice.table_of[pm_type]]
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
            level0 = lattice.level[pm_type, 0] + offset_both + offset0 - 2 * max_level
            partial_value = values_both[offset_both] + values0[offset0]
            if level0 < 0 or level0 > max_level or partial_value + max_rest <= best_value:
                continue

            for k in range(knapsacks.frontier_size[CELL1]):
                offset1 = knapsacks.frontier[CELL1, k]
                level1 = lattice.level[pm_type, 1] + offset_both + offset1 - 2 * max_level
                if level1 < 0 or level1 >= gains.shape[1]:
                    continue

                value = partial_value + values1[offset1] + gains[level0, level1]
                if value > best_value:
                    best_value = value
                    best_offsets = (offset0, offset1, offset_both)
    return best_value, best_offsets


@kernel
def _trace_back(
    lattice: Lattice, knapsacks: _Knapsacks, pm_type: int, part: int, offset: int, change: LongArray
) -> None:
    """Write the part's best change with this offset into `change`, [Q, N_PARTS]."""
    table = knapsacks.tables[part]
    max_offset = table.shape[1] - 1

    for kind in range(lattice.size.size - 1, -1, -1):
        size = lattice.size[kind]
        kind_price = knapsacks.kind_price[kind]
        best_count = 0
        best_value = table[kind, offset]

        # Find the step that produced this entry: VMs leaving (a negative count), VMs arriving, or neither.
        if size > 0:
            for n_leaving in range(1, min(lattice.n_held[pm_type, kind, part], offset // size) + 1):
                value = table[kind, offset - n_leaving * size] + n_leaving * (kind_price - knapsacks.move_price[kind])
                if value > best_value:
                    best_count = -n_leaving
                    best_value = value

        if size > 0 and lattice.may_enter[pm_type, kind, part]:
            for n_arriving in range(1, (max_offset - offset) // size + 1):
                value = table[kind, offset + n_arriving * size] - n_arriving * kind_price
                if value > best_value:
                    best_count = n_arriving
                    best_value = value

        # Record it, and continue from the entry that it started from.
        change[kind, part] = best_count
        offset += best_count * size
