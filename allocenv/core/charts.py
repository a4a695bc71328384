"""Shared styling for charts that compare methods."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from allocenv.core.solver import ORACLE
from allocenv.core.types import Array
from allocenv.utils.escaping import chart_text

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

COLOURS = ("#1f5fa8", "#f58025", "#2e8b57", "#b03060", "#7a5ca8", "#8c6d31", "#3fb6c6", "#888888")
GREY = "#555555"  # for the baseline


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


def plot_lines(axes: "Axes", x: Array, lines: Mapping[str, Array], baseline: str = "", marker: str = "") -> None:
    """Plot one line per method. Oracles are dashed.

    Args:
        axes: the axes to draw on.
        x: the x values, [n].
        lines: the y values of each method, [n].
        baseline: the name of the reference method, which is drawn grey and dotted.
        marker: a matplotlib marker style.
    """
    colours = iter(COLOURS)
    for name, y in lines.items():
        if name == baseline:
            colour = GREY
            style = ":"
        else:
            colour = next(colours)
            style = "--" if name.startswith(ORACLE) else "-"
        label = chart_text(name)
        axes.plot(x, y, color=colour, linestyle=style, marker=marker, markersize=3, linewidth=1.4, label=label)


def add_legend(axes: "Axes") -> None:
    """Add a legend beside the chart."""
    axes.legend(frameon=False, fontsize=8, loc="upper left", bbox_to_anchor=(1.0, 1.0))
