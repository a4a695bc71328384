"""Text and matplotlib views of a cluster before and after its migrations.

Both show the first term of the objective. For each cell (NUMA node, GPU, or the whole machine) they show how many
whole chunks fit into the free amount, and the remainder that no chunk can use.
"""

from collections.abc import Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import ResourceState
from allocenv.problems.vm.cluster import VM, Cluster
from allocenv.problems.vm.model import State
from allocenv.problems.vm.objective import (
    ON_HOST,
    ChunkTerm,
    Objective,
    Rules,
    chunks_in,
    compile_rules,
    resource_of,
    term_rows,
)
from allocenv.problems.vm.units import UNITS, in_mib

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

UNIT_NAMES = {"cpu": "core", "memory": "GiB", "gpu": "GPU"}
MOST_DRAWN = 400  # machines in the figure of a plan
MOST_BINS = 16  # of the histogram
MOST_CHUNKS = 3  # cells with at least this many whole chunks get the darkest blue
ORANGE = ("#f4f4f4", "#fde3c8", "#fdbe85", "#f58025", "#a63603")  # no remainder ... almost a chunk
BLUE = ("#f4f4f4", "#a6cee8", "#3787c0", "#08306b")  # no whole chunk ... MOST_CHUNKS
INACTIVE = "#bdbdbd"
OUTLINE = "#222222"
COUNTED = "pods", "volumes of "  # resources of which every VM takes a few: no figure shows them
GAP = 0.5  # between machines, in cells
PANEL = 1.45  # width of a panel divided by its height


class View(NamedTuple):
    """Free amounts of the first term's resource, before and after the migrations."""

    before: LongArray  # [K, N]
    after: LongArray  # [K, N]
    exists: BoolArray  # [K, N]  whether the machine has the cell
    active: BoolArray  # [N]
    chunk: int  # amount one chunk takes from a cell
    nodes: int  # cells one chunk takes; 0: host-level resource
    unit: int  # stored amount of one core (GiB, GPU)
    unit_name: str
    cells: str  # plural word for cells
    moves: int


def view_of_clusters(cluster: Cluster, rules: Rules, after: Cluster) -> View:
    """Return the view of a cluster and of the same cluster after its migrations."""
    moved = (cluster.bin_of != after.bin_of) | (cluster.variant_of != after.variant_of)
    return _view(rules, cluster, cluster.capacity, cluster.used, after.used, cluster.active, int(moved.sum()))


def view_of_row(rules: Rules, state: State, b: int, example: Cluster) -> View:
    """Return the view of row b at the start of its episode and now; `example` provides the resource names."""
    alloc, n = state.alloc, int(state.alloc.n_bins[b])
    before, now = _used_at_home(alloc, state, b)[:, :n], alloc.used[b, :, :n]
    return _view(rules, example, alloc.capacity[b, :, :n], before, now, state.active[b, :n], int(state.n_moves[b]))


def _view(
    rules: Rules,
    names: Cluster,
    capacity: IntArray,
    before: LongArray,
    after: IntArray | LongArray,
    active: BoolArray,
    moves: int,
) -> View:
    """Return the view of machines with this capacity, of which so much was and is in use: [R, N]."""
    rows, nodes = term_rows(rules, 0), int(rules.term_nodes[0])
    name = resource_of(names, rules, 0)
    whole = nodes == ON_HOST or rules.n_cells == 1
    return View(
        before=capacity[rows].astype(np.int64) - before[rows],
        after=capacity[rows].astype(np.int64) - after[rows],
        exists=capacity[rows] > 0,
        active=active,
        chunk=int(rules.term_chunk[0]),
        nodes=nodes,
        unit=UNITS.get(name, 1),
        unit_name=UNIT_NAMES.get(name, name),
        cells="machines" if whole else "GPUs" if name == "gpu" else "NUMA nodes",
        moves=moves,
    )


def fragment_rate(view: View, free: LongArray) -> float:
    """Return the share of the free amount on active machines that no chunk can use (VMR2L, section 3)."""
    total = int(free[:, view.active].sum())
    return 1.0 - n_chunks(view, free) * view.chunk * max(view.nodes, 1) / total if total else 0.0


def n_chunks(view: View, free: LongArray) -> int:
    """Return how many more chunks fit on the active machines."""
    return int(chunks_in(free[:, view.active], view.chunk, view.nodes).sum())


def render_text(view: View) -> str:
    """Render the cluster as five lines: fragment rate, chunks, and a histogram of the remainders."""
    before, after = _histogram(view, view.before), _histogram(view, view.after)
    heads = _bin_names(view)
    wide = max(len(text) for text in [*heads, *map(str, [*before, *after])]) + 1
    line = lambda name, values: f"{name:<10}" + "".join(f"{value!s:>{wide}}" for value in values)  # noqa: E731
    return "\n".join(
        [
            f"{headline(view)}",
            f"{_chunk_name(view)} chunks that fit: {n_chunks(view, view.before)} -> {n_chunks(view, view.after)}",
            line("left over", heads) + f"  (up to so many {_plural(view.unit_name)})",
            line("before", before) + f"  ({view.cells})",
            line("after", after),
        ]
    )


def headline(view: View) -> str:
    """Return a one-line summary of the change in the fragment rate."""
    rate = f"{fragment_rate(view, view.before):.4f} -> {fragment_rate(view, view.after):.4f}"
    return f"{_chunk_name(view)} fragment rate {rate}, {view.moves} {'move' if view.moves == 1 else 'moves'}"


def figure_of_plan(cluster: Cluster, rules: Rules, moves: Sequence[tuple[int, int, int]]) -> "Figure":
    """Draw a plan: how full the machines are before and after it if they are to be emptied, else the free chunks.

    Of a large cluster, chunks are drawn on the machines of the first moves. If VMs wait, the figure shows the room for
    the one with the highest priority on the existing machines.
    """
    if cluster.waiting:
        chunk = _chunk_for(cluster, max(cluster.waiting, key=lambda one: (not one.reason, one.priority)).vm)
        rules = compile_rules(Objective((chunk,)), cluster.n_cells, cluster.cell_resources, cluster.host_resources)
        moves = [move for move in moves if move[0] < cluster.n_vms]
    emptying = not rules.term_weight.any()
    pms = np.arange(cluster.n_pms)
    if cluster.n_pms > MOST_DRAWN and not emptying:
        moves = moves[: MOST_DRAWN // 2]
        touched = {int(pm) for vm, target, _ in moves for pm in (cluster.bin_of[vm], target)}
        pms = np.sort([*touched, *[pm for pm in range(MOST_DRAWN) if pm not in touched][: MOST_DRAWN - len(touched)]])
    after = cluster.after_moves(moves)
    return (
        figure_emptied(cluster, after)
        if emptying
        else figure_before_after(cluster.subcluster(pms), rules, after.subcluster(pms))
    )


def _chunk_for(cluster: Cluster, vm: VM) -> ChunkTerm:
    """Return the chunk that a VM needs, of the resource of which it takes the largest share of a machine."""
    c, most, found = (
        len(cluster.cell_resources),
        0.0,
        ChunkTerm((cluster.cell_resources + cluster.host_resources)[0], 1.0),
    )
    for row, name in enumerate(cluster.cell_resources + cluster.host_resources):
        rows = [k * c + row for k in range(cluster.n_cells)] if row < c else [row + (cluster.n_cells - 1) * c]
        amount = (vm.per_cell if row < c else vm.per_host).get(name, 0)
        share = amount / max(int(cluster.capacity[rows].max()), 1)
        if share > most and in_mib(name, 0)[0] == name and not name.startswith(COUNTED):
            most, found = share, ChunkTerm(name, amount / UNITS.get(name, 1))
    return found


def figure_before_after(cluster: Cluster, rules: Rules, after: Cluster) -> "Figure":
    """Draw the cluster before and after its migrations as a matplotlib Figure, without pyplot."""
    return render_figure(view_of_clusters(cluster, rules, after))


def figure_emptied(cluster: Cluster, after: Cluster) -> "Figure":
    """Draw how full the machines are before and after the migrations, fullest first, as a matplotlib Figure."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, 4.2), dpi=110)
    axes = figure.subplots(gridspec_kw={"left": 0.055, "right": 0.98, "bottom": 0.13, "top": 0.9})
    in_use, edges = [], np.arange(cluster.n_pms + 1)
    for one, name in ((cluster, "before"), (after, "after")):
        in_use.append(int(np.count_nonzero(np.bincount(one.bin_of))))
        share = np.sort((one.used / np.maximum(one.capacity, 1)).max(axis=0))[::-1]
        steps, label = 100 * np.append(share, 0), f"{name}: {in_use[-1]} machines in use"
        if one is cluster:
            axes.fill_between(edges, steps, step="post", color="#b5b5b5", linewidth=0, label=label)
        else:
            axes.plot(edges, steps, drawstyle="steps-post", color="#a63603", linewidth=1.5, label=label)
    axes.set_xlim(0, cluster.n_pms)
    axes.set_ylim(0, 100)
    axes.set_xlabel("machines, the fullest first", fontsize=9)
    axes.set_ylabel("% used of the scarcest resource", fontsize=9)
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(framealpha=1, fontsize=9, loc="lower left")
    moves = int(((cluster.bin_of != after.bin_of) | (cluster.variant_of != after.variant_of)).sum())
    title = f"{in_use[0]} → {in_use[1]} machines in use, {moves} {'move' if moves == 1 else 'moves'}"
    figure.suptitle(title, fontsize=13, weight="bold")
    return figure


def render_figure(view: View) -> "Figure":
    """Draw every machine before and after, and a histogram of the remainders.

    A machine is a block with one row per cell. The left half of a row shows the remainder (orange), the right half the
    whole chunks (blue). In both panels the machines are sorted by their remainder before the migrations.
    """
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, 6.2), dpi=110)  # with fixed margins: a layout engine would draw everything twice
    parts: Any = figure.subfigures(2, 1, height_ratios=(3.2, 1.5))
    above, below = parts
    figure.suptitle(headline(view).replace("->", "→"), fontsize=13, weight="bold", y=0.995, va="top")
    panels = above.subplots(1, 2, gridspec_kw={"left": 0.01, "right": 0.99, "bottom": 0.0, "top": 0.89, "wspace": 0.05})
    order = np.argsort(-_left_over(view, view.before).sum(axis=0), kind="stable")
    changed = (view.before != view.after).any(axis=0)
    _draw_machines(panels[0], view, view.before, order, np.zeros_like(changed), "before")
    _draw_machines(panels[1], view, view.after, order, changed, "after (outlined: machines that changed)")
    margins = {"left": 0.065, "right": 0.99, "bottom": 0.24, "top": 0.86, "wspace": 0.02}
    bars, keys = below.subplots(1, 2, width_ratios=(2.2, 1), gridspec_kw=margins)
    _draw_histogram(bars, view)
    _draw_keys(keys, view)
    return figure


def _draw_machines(axes: "Axes", view: View, free: LongArray, order: Array, outlined: BoolArray, title: str) -> None:
    from matplotlib.collections import PolyCollection

    cells, n = free.shape
    columns = _columns(n, cells)
    halves, frames = [], []
    colours: list[Any] = []
    for i, pm in enumerate(order):
        x, y = (i % columns) * (2 + GAP), (i // columns) * (cells + GAP)
        if outlined[pm]:
            frames.append(_box(x, y, 2, cells))
        for k in np.flatnonzero(view.exists[:, pm]):
            halves += [_box(x, y + k, 1, 1), _box(x + 1, y + k, 1, 1)]
            colours += _colours(view, int(free[k, pm]), bool(view.active[pm]))
    axes.add_collection(PolyCollection(halves, facecolors=colours, edgecolors="white", linewidths=0.3))
    if frames:
        width = 0.9 if n < 200 else 0.6
        axes.add_collection(PolyCollection(frames, facecolors="none", edgecolors=OUTLINE, linewidths=width))
    axes.set_xlim(-GAP, columns * (2 + GAP))
    axes.set_ylim(-(-n // columns) * (cells + GAP), -GAP)
    axes.set_aspect("equal")
    axes.set_axis_off()
    axes.set_title(title, fontsize=10)


def _colours(view: View, free: int, active: bool) -> tuple[Any, Any]:
    """Return the colours of a cell's remainder and of its whole chunks."""
    if not active:
        return INACTIVE, INACTIVE
    rest, whole = free % view.chunk, free // view.chunk
    return _shade(ORANGE, rest / view.chunk), _shade(BLUE, min(whole, MOST_CHUNKS) / MOST_CHUNKS)


@cache
def _shade(colours: tuple[str, ...], share: float) -> Any:
    return _scale(colours)(float(share))


@cache
def _scale(colours: tuple[str, ...]) -> Any:
    from matplotlib.colors import LinearSegmentedColormap

    return LinearSegmentedColormap.from_list("", colours)


def _box(x: float, y: float, width: float, height: float) -> list[tuple[float, float]]:
    return [(x, y), (x + width, y), (x + width, y + height), (x, y + height)]


def _columns(n: int, cells: int) -> int:
    """Return the number of machines per row that gives the panel its aspect ratio."""
    return max(1, min(n, round(float(np.sqrt(n * PANEL * (cells + GAP) / (2 + GAP))))))


def _draw_histogram(axes: "Axes", view: View) -> None:
    """Draw the histogram of cells with a remainder. The title gives the number of the others, usually the majority."""
    before, after = _histogram(view, view.before), _histogram(view, view.after)
    names = _bin_names(view)
    axes.set_title(f"{view.cells} with nothing left over: {before[0]} → {after[0]}", fontsize=10)
    before, after, names = before[1:], after[1:], names[1:]
    x = np.arange(len(before))
    axes.bar(x - 0.2, before, 0.4, color="#b5b5b5", label="before")
    axes.bar(x + 0.2, after, 0.4, color="#2b2b2b", label="after")
    axes.set_xticks(x, names, fontsize=8)
    axes.tick_params(axis="y", labelsize=8)
    axes.set_xlabel(f"left over of a cell, up to so many {_plural(view.unit_name)}", fontsize=9)
    axes.set_ylabel(view.cells, fontsize=9)
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, fontsize=9)


def _draw_keys(axes: "Axes", view: View) -> None:
    """Draw the legend for the two halves of a cell."""
    axes.set_axis_off()
    axes.set_xlim(0, 10)
    axes.set_ylim(0, 7)
    most = view.chunk / view.unit
    rest = [(f"{most * share:.3g}", _shade(ORANGE, share)) for share in (0, 0.25, 0.5, 0.75)]
    whole = [(str(i) if i < MOST_CHUNKS else f"{i}+", _shade(BLUE, i / MOST_CHUNKS)) for i in range(MOST_CHUNKS + 1)]
    _draw_key(axes, 5.6, f"left half of a cell: {_plural(view.unit_name)} left over", rest)
    _draw_key(axes, 2.4, f"right half: whole {_chunk_name(view)} chunks free", whole)
    if not view.active.all():
        axes.add_patch(_patch(0, 0, INACTIVE))
        axes.text(1.3, 0.45, "not active", fontsize=8, va="center")


def _draw_key(axes: "Axes", y: float, title: str, entries: list[tuple[str, Any]]) -> None:
    axes.text(0, y + 1.0, title, fontsize=9, va="center")
    for i, (label, colour) in enumerate(entries):
        axes.add_patch(_patch(i * 2.3, y - 1.0, colour))
        axes.text(i * 2.3 + 1.2, y - 0.5, label, fontsize=8, va="center")


def _patch(x: float, y: float, colour: Any) -> Any:
    from matplotlib.patches import Rectangle

    return Rectangle((x, y), 1.0, 1.0, facecolor=colour, edgecolor="#999999", linewidth=0.5)


def _left_over(view: View, free: LongArray) -> LongArray:
    """Return the remainder of each cell that no chunk can use, zero on inactive machines: [K, N]."""
    rest: LongArray = np.where(view.exists & view.active, free % view.chunk, 0)
    return rest


def _histogram(view: View, free: LongArray) -> LongArray:
    """Count the cells of active machines by remainder: first those without one, then in bins of width `_step`."""
    last = len(_bin_names(view)) - 1
    rest = _left_over(view, free)[view.exists & view.active]
    return np.bincount(np.minimum(-(-rest // _step(view)), last), minlength=last + 1)


def _bin_names(view: View) -> list[str]:
    """Return the upper edge of each bin, in units."""
    step = _step(view)
    last = max(-(-(view.chunk - step) // step), 1)
    digits = "g" if step % view.unit == 0 else ".2g"
    return [f"{i * step / view.unit:{digits}}" for i in range(last + 1)]


def _step(view: View) -> int:
    """Return the bin width: whole units if the chunk is at least four units large."""
    if view.chunk >= 4 * view.unit:
        return view.unit * -(-view.chunk // (MOST_BINS * view.unit))
    return -(-view.chunk // MOST_BINS)


def _chunk_name(view: View) -> str:
    amount = view.chunk * max(view.nodes, 1) / view.unit
    pair = " (on two cells)" if view.nodes == 2 else ""
    return f"{amount:g}-{view.unit_name}{pair}"


def _plural(unit: str) -> str:
    return unit if unit == "GiB" else f"{unit}s"


def _used_at_home(alloc: ResourceState, state: State, b: int) -> LongArray:
    """Return the resources that the VMs of row b used on each machine at the start: [R, N]."""
    m = int(alloc.n_items[b])
    used = np.zeros(alloc.used.shape[1:], np.int64)
    taken = alloc.demand[b, alloc.shape_of[b, :m], state.home_variant[b, :m]]
    np.add.at(used.T, state.home_bin[b, :m], taken)
    return used
