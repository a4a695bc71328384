"""A picture of a cluster before and after a plan: the whole chunks that are free, and the remainders beside them."""

from collections.abc import Sequence
from functools import cache

import numpy as np
from matplotlib.axes import Axes
from matplotlib.collections import PolyCollection
from matplotlib.colors import Colormap, LinearSegmentedColormap
from matplotlib.figure import Figure
from matplotlib.patches import Rectangle
from matplotlib.typing import ColorType

from allocenv.core import BoolArray, LongArray
from allocenv.problems.vm.render.figure import headline
from allocenv.problems.vm.render.fragmentation import FragmentationView
from allocenv.utils.display.plotting import DPI

MAX_SHADED_CHUNKS = 3  # cells with at least this many whole chunks get the darkest blue
REMAINDER_COLOURS = ("#f4f4f4", "#fde3c8", "#fdbe85", "#f58025", "#a63603")  # from none to almost a chunk
CHUNK_COLOURS = ("#f4f4f4", "#a6cee8", "#3787c0", "#08306b")  # from none to MAX_SHADED_CHUNKS
INACTIVE_COLOUR = "#bdbdbd"
OUTLINE_COLOUR = "#222222"

# A machine is drawn with one row per cell, each of two squares of size 1.
MACHINE_WIDTH = 2
MACHINE_GAP = 0.5
PANEL_ASPECT = 1.45  # width divided by height


def draw_chunks(view: FragmentationView) -> Figure:
    """Draw every machine before and after, and a histogram of the remainders.

    A machine is a block with one row per cell. The left half of a row shows the remainder (orange), the right half the
    whole chunks (blue). In both panels the machines are sorted by their remainder before the migrations.
    """
    # The margins are fixed, since a layout engine would draw everything twice.
    figure = Figure(figsize=(11, 6.2), dpi=DPI)
    top, bottom = figure.subfigures(2, 1, height_ratios=(3.2, 1.5), squeeze=False)[:, 0]
    figure.suptitle(headline(view).replace("->", "→"), fontsize=13, weight="bold", y=0.995, va="top")

    top_margins = {"left": 0.01, "right": 0.99, "bottom": 0.0, "top": 0.89, "wspace": 0.05}
    before_axes, after_axes = top.subplots(1, 2, gridspec_kw=top_margins)
    order = np.argsort(-view.remainders(view.before).sum(axis=0), kind="stable")
    has_changed = (view.before != view.after).any(axis=0)
    _draw_machines(before_axes, view, view.before, order, np.zeros_like(has_changed), "before")
    _draw_machines(after_axes, view, view.after, order, has_changed, "after (outlined: machines that changed)")

    bottom_margins = {"left": 0.065, "right": 0.99, "bottom": 0.24, "top": 0.86, "wspace": 0.02}
    histogram_axes, legend_axes = bottom.subplots(1, 2, width_ratios=(2.2, 1), gridspec_kw=bottom_margins)
    _draw_histogram(histogram_axes, view)
    _draw_legend(legend_axes, view)
    return figure


def _draw_machines(
    axes: Axes, view: FragmentationView, free: LongArray, order: LongArray, is_outlined: BoolArray, title: str
) -> None:
    """Draw the machines in a grid, in this order, with the free amounts [K, N]."""
    n_cells, n_machines = free.shape
    x_pitch = MACHINE_WIDTH + MACHINE_GAP
    y_pitch = n_cells + MACHINE_GAP
    ideal_columns = round(float(np.sqrt(n_machines * PANEL_ASPECT * y_pitch / x_pitch)))
    n_columns = max(1, min(n_machines, ideal_columns))
    n_rows = -(-n_machines // n_columns)

    squares = []
    colours: list[ColorType] = []
    outlines = []
    for position, pm in enumerate(order):
        row, column = divmod(position, n_columns)
        x = column * x_pitch
        y = row * y_pitch
        if is_outlined[pm]:
            outlines.append(_corners(x, y, MACHINE_WIDTH, n_cells))
        for cell in np.flatnonzero(view.has_cell[:, pm]):
            squares += [_corners(x, y + cell, 1, 1), _corners(x + 1, y + cell, 1, 1)]
            colours += _cell_colours(view, int(free[cell, pm]), bool(view.active[pm]))

    axes.add_collection(PolyCollection(squares, facecolors=colours, edgecolors="white", linewidths=0.3))
    if outlines:
        line_width = 0.9 if n_machines < 200 else 0.6
        axes.add_collection(
            PolyCollection(outlines, facecolors="none", edgecolors=OUTLINE_COLOUR, linewidths=line_width)
        )

    axes.set_xlim(-MACHINE_GAP, n_columns * x_pitch)
    axes.set_ylim(n_rows * y_pitch, -MACHINE_GAP)
    axes.set_aspect("equal")
    axes.set_axis_off()
    axes.set_title(title, fontsize=10)


def _corners(x: float, y: float, width: float, height: float) -> list[tuple[float, float]]:
    return [(x, y), (x + width, y), (x + width, y + height), (x, y + height)]


def _cell_colours(view: FragmentationView, free: int, active: bool) -> tuple[ColorType, ColorType]:
    """Return the colours of a cell's remainder and of its whole chunks."""
    if not active:
        return INACTIVE_COLOUR, INACTIVE_COLOUR
    n_chunks, remainder = divmod(free, view.chunk)
    return _shade(REMAINDER_COLOURS, remainder / view.chunk), _chunk_colour(n_chunks)


def _chunk_colour(n_chunks: int) -> ColorType:
    return _shade(CHUNK_COLOURS, min(n_chunks, MAX_SHADED_CHUNKS) / MAX_SHADED_CHUNKS)


@cache
def _shade(colours: tuple[str, ...], position: float) -> ColorType:
    """Return the colour at a position from 0 to 1 on the gradient through these colours."""
    return _colormap(colours)(float(position))


@cache
def _colormap(colours: tuple[str, ...]) -> Colormap:
    return LinearSegmentedColormap.from_list("", colours)


def _draw_histogram(axes: Axes, view: FragmentationView) -> None:
    """Draw the histogram of cells with a remainder. The title gives the number of the others, usually the majority."""
    before = view.histogram(view.before)
    after = view.histogram(view.after)
    axes.set_title(f"{view.cells_name} with nothing left over: {before[0]} → {after[0]}", fontsize=10)

    x = np.arange(len(before) - 1)
    axes.bar(x - 0.2, before[1:], width=0.4, color="#b5b5b5", label="before")
    axes.bar(x + 0.2, after[1:], width=0.4, color="#2b2b2b", label="after")

    axes.set_xticks(x, view.bin_labels()[1:], fontsize=8)
    axes.tick_params(axis="y", labelsize=8)
    axes.set_xlabel(f"free {view.units_name} that no chunk can use", fontsize=9)
    axes.set_ylabel(view.cells_name, fontsize=9)
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, fontsize=9)


def _draw_legend(axes: Axes, view: FragmentationView) -> None:
    """Draw the colour scales of the two halves of a cell."""
    axes.set_axis_off()
    axes.set_xlim(0, 10)
    axes.set_ylim(0, 7)

    chunk_in_units = view.chunk / view.unit
    remainders = [
        (f"{chunk_in_units * fraction:.3g}", _shade(REMAINDER_COLOURS, fraction)) for fraction in (0, 0.25, 0.5, 0.75)
    ]
    _draw_scale(axes, 5.6, f"left half of a cell: {view.units_name} left over", remainders)

    chunks = [(str(n_chunks), _chunk_colour(n_chunks)) for n_chunks in range(MAX_SHADED_CHUNKS)]
    chunks.append((f"{MAX_SHADED_CHUNKS}+", _chunk_colour(MAX_SHADED_CHUNKS)))
    _draw_scale(axes, 2.4, f"right half: whole {view.chunk_name} chunks free", chunks)

    if not view.active.all():
        _draw_swatch(axes, 0, 0, INACTIVE_COLOUR)
        axes.text(1.3, 0.45, "not active", fontsize=8, va="center")


def _draw_scale(axes: Axes, y: float, title: str, entries: Sequence[tuple[str, ColorType]]) -> None:
    axes.text(0, y + 1.0, title, fontsize=9, va="center")
    for i, (label, colour) in enumerate(entries):
        x = i * 2.3
        _draw_swatch(axes, x, y - 1.0, colour)
        axes.text(x + 1.2, y - 0.5, label, fontsize=8, va="center")


def _draw_swatch(axes: Axes, x: float, y: float, colour: ColorType) -> None:
    axes.add_patch(Rectangle((x, y), 1.0, 1.0, facecolor=colour, edgecolor="#999999", linewidth=0.5))
