"""Text and a picture of a cluster during its migrations.

Both show the first term of the objective: for each cell, how many whole chunks fit into the free amount, and the
remainder that no chunk can use. Pending VMs are drawn on their placeholders (`pending.py`), after the machines.
"""

import math
from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.reporting.charts import (
    DARK,
    DECIDED,
    GAINED,
    LIGHT_BLUE,
    NEUTRAL,
    OUTLINE,
    WASTED,
    add_key,
    add_panel,
    draw_arrow,
    draw_boxes,
    episode_figure,
)
from allocenv.problems.vm.cluster.text import count_of
from allocenv.problems.vm.model import State
from allocenv.problems.vm.render.fragmentation import FragmentationView
from allocenv.problems.vm.reward.objective import chunks_in

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

MAX_SHELVES = 4
MAX_LABELLED_COLUMNS = 16
LINE_HEIGHT = 0.045  # of a label, as a share of the largest cell
COLUMNS_PER_SHELF = 65
MACHINE_GAP = 0.5  # in columns
SHELF_PITCH = 1.28  # in heights of the largest cell


class MachineGrid(NamedTuple):
    """The places of the machines in the picture. A cell is a column of width 1, as high as its capacity."""

    machines: LongArray  # the machines that are drawn
    x: Array  # [K, N]  the left edge of each cell
    y: Array  # [N]  the floor of each machine
    capacity: IntArray  # [K, N]


def render_text(view: FragmentationView) -> str:
    """Render the cluster as five lines: fragment rate, chunks, and a histogram of the remainders."""
    labels = view.bin_labels()
    before = view.histogram(view.before)
    after = view.histogram(view.after)
    column_width = 1 + max(len(str(value)) for value in (*labels, *before, *after))

    def table_row(name: str, values: Iterable[object]) -> str:
        return f"{name:<10}" + "".join(str(value).rjust(column_width) for value in values)

    lines = [
        headline(view),
        f"{view.chunk_name} chunks that fit: {view.count_chunks(view.before)} -> {view.count_chunks(view.after)}",
        table_row("left over", labels) + f"  (up to so many {view.units_name})",
        table_row("before", before) + f"  ({view.cells_name})",
        table_row("after", after),
    ]
    return "\n".join(lines)


def headline(view: FragmentationView) -> str:
    """Return a one-line summary of the change in the fragment rate."""
    change = f"{view.fragment_rate(view.before):.4f} -> {view.fragment_rate(view.after):.4f}"
    return f"{view.chunk_name} fragment rate {change}, {count_of(view.n_moves, 'move')}"


def pending_result(state: State, row: int, is_placeholder: BoolArray) -> str:
    """Return a one-line summary of how many VMs are still pending, given which machines are placeholders, [N]."""
    n_at_start = int(is_placeholder.sum())
    n_pending = int(is_placeholder[state.alloc.bin_of[row, : state.alloc.n_items[row]]].sum())

    start = f"Pending VMs: {n_at_start:,} at the start"
    n_moves = int(state.n_moves[row])
    return f"{start}, {n_pending:,} after {count_of(n_moves, 'move')}" if n_moves else start


def render_figure(
    view: FragmentationView, state: State, row: int, rows: list[int], objective: str | None, is_placeholder: BoolArray
) -> "Figure":
    """Draw each machine as a group of columns, one for each cell, in which its VMs are stacked under the free amount.

    Args:
        view: the row's free amounts.
        state: the episodes.
        row: the episode to draw.
        rows: the rows of the capacity that the view shows, one for each cell.
        objective: the name of an objective that counts no chunks; None if it does.
        is_placeholder: which machines only stand for pending VMs, [N].
    """
    has_pending = is_placeholder.any()
    result = pending_result(state, row, is_placeholder) if has_pending else _result(view, state, row, objective)
    figure = episode_figure(result, _decision(view, state, row, rows, is_placeholder))

    machines = _machines_to_draw(state, row, len(rows))
    real_machines = machines[~is_placeholder[machines]]

    xlabel = "machines"
    if len(rows) > 1:
        xlabel += f", with a column for each of their {view.cells_name}"
    if len(real_machines) < (n_real := np.count_nonzero(~is_placeholder)):
        xlabel += f" ({len(real_machines)} of {n_real:,} are shown)"
    if len(real_machines) < len(machines):
        xlabel += ", and then the pending VMs"
    axes = add_panel(figure, (0.075, 0.21, 0.895, 0.64), xlabel, view.units_name)

    capacity = state.alloc.capacity[row, rows, : len(view.active)]
    grid = _arrange_machines(axes, machines, capacity, view.unit, is_placeholder)
    _draw_free_amounts(axes, grid._replace(machines=real_machines), view, counts_chunks=objective is None)
    _draw_vms(axes, grid, state, row, rows, is_placeholder)
    if state.n_moves[row]:
        _draw_last_move(axes, grid, view, state, row, rows)

    areas = {"virtual machine (VM)": NEUTRAL, "moved earlier": DARK, "just moved": DECIDED, "free": WASTED}
    if objective is None:
        areas["free, but too small"] = areas.pop("free")
        areas[f"room for a new {view.chunk_name} VM"] = GAINED
    if has_pending:
        areas["pending"] = LIGHT_BLUE
    add_key(figure, areas)
    return figure


def _result(view: FragmentationView, state: State, row: int, objective: str | None) -> str:
    moves = count_of(view.n_moves, "move")
    if objective is not None:
        change = f"{state.start_objective[row]:,.5g} → {state.objective[row]:,.5g}"
        return f"{objective[0].upper()}{objective[1:]}: {change} after {moves}"

    start = f"Room for new {view.chunk_name} VMs: {view.count_chunks(view.before):,} at the start"
    return f"{start}, {view.count_chunks(view.after):,} after {moves}" if view.n_moves else start


def _decision(view: FragmentationView, state: State, row: int, rows: list[int], is_placeholder: BoolArray) -> str:
    if view.n_moves == 0:
        return "No VM has moved yet."

    vm, source, variant = state.last_move[row]
    size = _demand(state, row, vm, variant)[rows].sum() / view.unit
    amount = f"{size:g} {view.unit_name if size == 1 else view.units_name}"
    target = state.alloc.bin_of[row, vm]
    if is_placeholder[source]:
        return f"Latest decision: start a pending VM with {amount} on machine {target}."

    route = f"within machine {source}" if source == target else f"from machine {source} to machine {target}"
    return f"Latest decision: move a VM with {amount} {route}."


def _demand(state: State, row: int, vm: int, variant: int) -> IntArray:
    demand: IntArray = state.alloc.demand[row, state.alloc.shape_of[row, vm], variant]
    return demand


def _has_moved(state: State, row: int) -> BoolArray:
    """Return whether each VM is elsewhere than at the start, [M], without padding."""
    alloc = state.alloc
    has_moved: BoolArray = (alloc.bin_of[row] != state.home_bin[row]) | (
        alloc.variant_of[row] != state.home_variant[row]
    )
    return has_moved[: alloc.n_items[row]]


def _machines_to_draw(state: State, row: int, n_cells: int) -> LongArray:
    """Return as many machines as fit, in order. Those that VMs have left or entered are preferred."""
    n_shown = max(int(MAX_SHELVES * COLUMNS_PER_SHELF / (n_cells + MACHINE_GAP)), 2)
    priority = np.zeros(state.alloc.n_bins[row])
    moved = np.flatnonzero(_has_moved(state, row))
    priority[state.home_bin[row, moved]] = 1
    priority[state.alloc.bin_of[row, moved]] = 1

    if state.n_moves[row]:
        vm, source, _ = state.last_move[row]
        priority[[source, state.alloc.bin_of[row, vm]]] = 2
    return np.sort(np.argsort(-priority, kind="stable")[:n_shown])


def _arrange_machines(
    axes: "Axes", machines: LongArray, capacity: IntArray, unit: int, is_placeholder: BoolArray
) -> MachineGrid:
    """Arrange the machines on shelves, and label the axes. The capacity is [K, N]."""
    n_cells = len(capacity)
    pitch = n_cells + MACHINE_GAP
    n_shelves = min(math.ceil(len(machines) * pitch / COLUMNS_PER_SHELF), MAX_SHELVES)
    per_shelf = math.ceil(len(machines) / n_shelves)
    shelf, position = np.divmod(np.arange(len(machines)), per_shelf)

    height = max(int(capacity[:, machines].max()), 1)
    floors = -SHELF_PITCH * height * np.arange(n_shelves)
    x = np.zeros(capacity.shape)
    y = np.zeros(capacity.shape[1])
    x[:, machines] = position * pitch + np.arange(n_cells)[:, None]
    y[machines] = floors[shelf]

    axes.spines[:].set_visible(False)
    axes.set(xlim=(-MACHINE_GAP, per_shelf * pitch), ylim=(floors[-1], height), xticks=[])
    axes.set_yticks([*floors, *(floors + height)], ["0"] * n_shelves + [f"{round(height / unit, 1):g}"] * n_shelves)
    if n_shelves == 1:
        is_real = ~is_placeholder[machines]
        axes.set_xticks(position[is_real] * pitch + n_cells / 2, [str(machine) for machine in machines[is_real]])
    return MachineGrid(machines, x, y, capacity)


def _draw_free_amounts(axes: "Axes", grid: MachineGrid, view: FragmentationView, counts_chunks: bool) -> None:
    """Draw the free amount of each cell from its top down: the whole chunks that fit, and then the rest."""
    free = np.maximum(view.after[:, grid.machines], 0)

    # A chunk on two cells needs room on both, so a cell's own room may be of no use.
    n_fitting = chunks_in(free, view.chunk, view.cells_per_chunk) * view.active[grid.machines] * counts_chunks
    running_total = np.minimum(free // view.chunk, n_fitting).cumsum(axis=0)
    n_chunks = np.diff(np.minimum(running_total, n_fitting * max(view.cells_per_chunk, 1)), axis=0, prepend=0)

    boxes = []
    colours = []
    for cell, i in np.argwhere(free):
        machine = grid.machines[i]
        heights = [view.chunk] * n_chunks[cell, i] + [free[cell, i] - view.chunk * n_chunks[cell, i]]
        floors = grid.y[machine] + grid.capacity[cell, machine] - np.cumsum(heights)
        boxes += [(grid.x[cell, machine], floor, height) for floor, height in zip(floors, heights, strict=True)]
        colours += [GAINED] * n_chunks[cell, i] + [WASTED]
    x, y, height = np.reshape(boxes, (-1, 3)).T
    draw_boxes(axes, x, y, 1, height, facecolor=colours)

    if view.after.size <= MAX_LABELLED_COLUMNS:
        line_height = LINE_HEIGHT * max(float(grid.capacity.max()), 1)
        for i in np.flatnonzero(height >= line_height):
            label = f"{height[i] / view.unit:.3g}" + ("\nfree" if height[i] >= 2.5 * line_height else "")
            style = {"color": "white" if colours[i] == GAINED else DARK, "fontsize": 8.5, "ha": "center", "va": "top"}
            axes.text(x[i] + 0.5, y[i] + height[i] - 0.2 * line_height, label, style)


def _draw_vms(
    axes: "Axes", grid: MachineGrid, state: State, row: int, rows: list[int], is_placeholder: BoolArray
) -> None:
    """Stack the VMs in their cells: the moved ones above the others, and the last one on top."""
    alloc = state.alloc
    layer = _has_moved(state, row).astype(int)
    if state.n_moves[row]:
        layer[state.last_move[row, 0]] = 2

    vms = np.flatnonzero(np.isin(alloc.bin_of[row, : len(layer)], grid.machines))
    used = np.zeros(grid.capacity.shape, np.int64)
    boxes = []
    colours = []
    for vm in vms[np.argsort(layer[vms], kind="stable")]:
        machine = alloc.bin_of[row, vm]
        demand = _demand(state, row, vm, alloc.variant_of[row, vm])[rows]
        for cell in np.flatnonzero(demand):
            boxes.append((grid.x[cell, machine], grid.y[machine] + used[cell, machine], demand[cell]))
            colours.append(LIGHT_BLUE if is_placeholder[machine] else (NEUTRAL, DARK, DECIDED)[layer[vm]])
        used[:, machine] += demand

    x, y, heights = np.reshape(boxes, (-1, 3)).T
    draw_boxes(axes, x, y, 1, heights, facecolor=colours)


def _draw_last_move(
    axes: "Axes", grid: MachineGrid, view: FragmentationView, state: State, row: int, rows: list[int]
) -> None:
    """Outline the room that the last VM has left, and draw an arrow from there to the VM."""
    vm, source, old_variant = state.last_move[row]
    target = state.alloc.bin_of[row, vm]
    old_demand = _demand(state, row, vm, old_variant)[rows]
    new_demand = _demand(state, row, vm, state.alloc.variant_of[row, vm])[rows]
    tops = grid.y + grid.capacity - view.after

    cells = np.flatnonzero(old_demand)
    draw_boxes(axes, grid.x[cells, source], tops[cells, source], 1, old_demand[cells], linestyle=(0, (2, 1)), **OUTLINE)

    old_cell = old_demand.argmax()
    new_cell = new_demand.argmax()
    start = (grid.x[old_cell, source] + 0.5, tops[old_cell, source] + old_demand[old_cell] / 2)
    end = (grid.x[new_cell, target] + 0.5, tops[new_cell, target] - new_demand[new_cell] / 2)
    draw_arrow(axes, start, end, bend=0.17 if start[0] < end[0] else -0.17)
