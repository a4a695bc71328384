"""Shared styling for charts that compare methods, and for the pictures of episodes."""

from collections.abc import Mapping, Sequence
from itertools import cycle
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core.solving.solver import ORACLE
from allocenv.core.types import Array, BoolArray
from allocenv.utils.display.escaping import chart_text
from allocenv.utils.display.plotting import DPI

if TYPE_CHECKING:
    from matplotlib.artist import Artist
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

COLOURS = ("#1f5fa8", "#f58025", "#2e8b57", "#b03060", "#7a5ca8", "#8c6d31", "#3fb6c6", "#888888")
GREY = "#555555"  # for the baseline

# In every picture of an episode, a colour has one meaning. They also differ in lightness, for colour-blind readers.
DECIDED = "#e8650a"  # the latest decision, and nothing else
GAINED = "#2168b0"  # what the agent is after
LIGHT_BLUE = "#9cc3ea"  # journeys, and finished work
WASTED = "#f5dfa3"
NEUTRAL = "#c5cad0"
DARK = "#59636e"

# In every chart that compares methods, a role has one look.
AGENT_LINE: dict[str, Any] = {"color": GAINED, "linewidth": 2.4}
HEURISTIC_LINE: dict[str, Any] = {"color": "#e8650a", "linewidth": 1.6, "linestyle": "--"}
NAIVE_LINE: dict[str, Any] = {"color": "#747e89", "linewidth": 1.8, "linestyle": ":"}
REFERENCE_LINE: dict[str, Any] = {"color": "#009e73", "linewidth": 1.6, "linestyle": "-."}  # any other opponent

OUTLINE: dict[str, Any] = {"facecolor": "none", "edgecolor": DECIDED, "linewidth": 2.2, "zorder": 2, "clip_on": False}

EPISODE_INCHES = (8.0, 4.8)
MIN_LABEL_DISTANCE = 0.06  # as a share of a map's width
RATE_TICKS = (0.1, 0.25, 0.5, 0.75, 0.9)
MAX_NAME_LENGTH = 14  # characters


def panels(title: str, n: int = 1) -> "tuple[Figure, list[Axes]]":
    """Return a figure and its `n` empty charts, side by side."""
    from matplotlib.figure import Figure

    width = 8.5 if n == 1 else 5.75 * n
    figure = Figure(figsize=(width, 4), layout="constrained")
    figure.suptitle(chart_text(title), fontsize=9)

    charts = list(figure.subplots(1, n, squeeze=False)[0])
    for axes in charts:
        axes.spines[["top", "right"]].set_visible(False)
        axes.set_axisbelow(True)
        axes.grid(axis="y", color="#dddddd", linewidth=0.6)
    return figure, charts


def plot_lines(axes: "Axes", x: Array, lines: Mapping[str, Array], roles: Mapping[str, Mapping[str, Any]]) -> None:
    """Plot one line per method. Oracles are dashed.

    Args:
        axes: the axes to draw on.
        x: the x values, [n].
        lines: the y values of each method, [n].
        roles: the styles of the methods that have a role, such as `NAIVE_LINE`.
    """
    colours = cycle(COLOURS[2:-1])  # the others resemble those of the roles
    for name, y in lines.items():
        linestyle = "--" if name.startswith(ORACLE) else "-"
        style = roles.get(name) or {"color": next(colours), "linestyle": linestyle, "linewidth": 1.2}
        axes.plot(x, y, label=chart_text(name), **style)


def add_legend(axes: "Axes") -> None:
    """Add a legend beside the chart."""
    axes.legend(frameon=False, fontsize=8, loc="upper left", bbox_to_anchor=(1.0, 1.0))


# Pictures of episodes


def episode_figure(result: str, decision: str) -> "Figure":
    """Return an empty figure under two lines: the result so far, and the latest decision.

    The size and the margins are fixed, so the frames of an animation match, and no layout engine draws them twice.
    """
    from matplotlib.figure import Figure

    figure = Figure(figsize=EPISODE_INCHES, dpi=DPI)
    figure.text(0.02, 0.945, chart_text(result), fontsize=12.5, weight="bold")
    figure.text(0.02, 0.89, chart_text(decision), fontsize=10.5, color="#b84a00")  # DECIDED is too light for text
    return figure


def add_panel(figure: "Figure", box: tuple[float, float, float, float], xlabel: str = "", ylabel: str = "") -> "Axes":
    """Add a chart at (left, bottom, width, height), in shares of the figure."""
    axes = figure.add_axes(box)
    axes.spines[["top", "right"]].set_visible(False)
    axes.spines[["left", "bottom"]].set_color(NEUTRAL)
    axes.tick_params(labelsize=9, color=NEUTRAL, labelcolor=DARK)
    axes.locator_params(integer=True, nbins=5)
    axes.set_xlabel(xlabel, fontsize=9.5)
    axes.set_ylabel(ylabel, fontsize=9.5)
    return axes


def add_map(figure: "Figure", xy: Array) -> "Axes":
    """Add a square map on the left, which has room for the places [n, 2]."""
    axes = add_panel(figure, (0.02, 0.135, 0.42, 0.7))
    axes.spines[:].set(visible=True, color=NEUTRAL)

    x, y = (xy.min(axis=0) + xy.max(axis=0)) / 2
    radius = 0.58 * np.ptp(xy, axis=0).max() or 1.0
    axes.set(xlim=(x - radius, x + radius), ylim=(y - radius, y + radius), xticks=[], yticks=[])
    return axes


def add_key(figure: "Figure", areas: Mapping[str, str], marks: "Sequence[Artist]" = ()) -> None:
    """Add the legend at the bottom: the colour of each kind of area, and then artists that have a label."""
    from matplotlib.patches import Patch

    handles = [*(Patch(color=colour, label=chart_text(label)) for label, colour in areas.items()), *marks]
    n_columns = len(handles) if len(handles) <= 4 else -(-len(handles) // 2)
    spacing = {"handlelength": 1.2, "handletextpad": 0.5, "columnspacing": 1.6, "labelspacing": 0.3}
    figure.legend(
        handles=handles,
        loc="center",
        bbox_to_anchor=(0.5, 0.05),
        ncols=n_columns,
        frameon=False,
        fontsize=9.5,
        **spacing,
    )


def draw_boxes(axes: "Axes", x: ArrayLike, y: ArrayLike, width: ArrayLike, height: ArrayLike, **style: Any) -> None:
    """Draw rectangles from their lower left corners. As one collection, they are far faster than `axes.bar`."""
    from matplotlib.collections import PolyCollection

    left, bottom, widths, heights = np.broadcast_arrays(np.atleast_1d(x), y, width, height)
    xs = np.stack([left, left + widths, left + widths, left], axis=1)
    ys = np.stack([bottom, bottom, bottom + heights, bottom + heights], axis=1)
    style = {"edgecolor": "white", "linewidth": 0.6, **style}
    axes.add_collection(PolyCollection(list(np.stack([xs, ys], axis=2)), **style))


def outline_decision(axes: "Axes", is_decided: BoolArray, heights: Array) -> "Artist":
    """Outline the column of the latest decision, among columns of width 1. Return a mark for the legend."""
    from matplotlib.patches import Patch

    draw_boxes(axes, np.flatnonzero(is_decided), 0, 1, heights[is_decided], **OUTLINE)
    return Patch(label="latest decision", **OUTLINE)


def draw_arrow(
    axes: "Axes", start: ArrayLike, end: ArrayLike, colour: str = DECIDED, bend: float = 0.0, gap: float = 0.0
) -> None:
    """Draw an arrow that stops `gap` points before its end. That of the latest decision is bold, and on top."""
    from matplotlib.patches import FancyArrowPatch
    from matplotlib.patheffects import withStroke

    is_latest = colour == DECIDED
    arrow = FancyArrowPatch(
        tuple(np.asarray(start)),
        tuple(np.asarray(end)),
        arrowstyle="-|>",
        connectionstyle=f"arc3,rad={bend}",
        color=colour,
        linewidth=1.6 if is_latest else 0.9,
        mutation_scale=12 if is_latest else 9,
        shrinkA=0,
        shrinkB=gap,
        zorder=2.6 if is_latest else 2.5,
        clip_on=False,
    )
    if is_latest:
        arrow.set_path_effects([withStroke(linewidth=2.8, foreground="white")])
    axes.add_artist(arrow)


def numbered_name(noun: str, number: int, names: Sequence[str]) -> str:
    """Return `task 3`, or `bakery (3)` if a user's file has names. A map has room only for the number."""
    if not names:
        return f"{noun} {number}"

    name = names[number]
    if len(name) > MAX_NAME_LENGTH:  # names often differ only at their end
        name = f"{name[: MAX_NAME_LENGTH // 2]}\N{HORIZONTAL ELLIPSIS}{name[1 - MAX_NAME_LENGTH // 2 :]}"
    return f"{name} ({number})"


def draw_numbered_places(axes: "Axes", xy: Array, numbers: Sequence[int], colours: Sequence[str]) -> None:
    """Draw places [n, 2] as discs with their numbers. One that would touch an earlier disc becomes a dot."""
    min_distance = MIN_LABEL_DISTANCE * np.ptp(axes.get_xlim())
    numbered: list[int] = []
    for i, place in enumerate(xy):
        if (np.linalg.norm(xy[numbered] - place, axis=1) >= min_distance).all():
            numbered.append(i)
            ink = "black" if colours[i] in (NEUTRAL, WASTED) else "white"
            axes.text(
                place[0], place[1], str(numbers[i]), color=ink, fontsize=8, ha="center", va="center_baseline", zorder=5
            )

    axes.scatter(xy[:, 0], xy[:, 1], s=30, c=list(colours), edgecolor="white", linewidth=0.6, zorder=3)
    axes.scatter(xy[numbered, 0], xy[numbered, 1], s=220, c=[colours[i] for i in numbered], edgecolor="white", zorder=4)


def label_by_rate(axes: "Axes", rates: Array) -> None:
    """Mark where success rates [n] pass round values, on an x axis with a column of width 1 for each, in order."""
    ticks: dict[int, str] = {}
    for rate in RATE_TICKS:
        edge = int(np.searchsorted(rates, rate))  # the columns to its left are below this rate
        is_apart = all(edge - other >= MIN_LABEL_DISTANCE * len(rates) for other in ticks)
        if 0 < edge < len(rates) and is_apart:
            ticks[edge] = f"{rate:.0%}"

    axes.set_xticks(list(ticks), list(ticks.values()))
    axes.set_xlim(-0.2, len(rates) + 0.2)
