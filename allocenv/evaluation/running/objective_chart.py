"""The chart beside the picture of an episode: the objective of several methods so far, over the problem's own clock."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from allocenv.core import Array
from allocenv.core.reporting.charts import DARK, add_panel
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.utils.display.escaping import chart_text
from allocenv.utils.display.plotting import DPI, shrink_to_fit, to_pixels

INCHES = (5.0, 5.2)
CHART_PIXELS = round(INCHES[0] * DPI)  # its width, at which the report cuts a stored picture in two


class Line(NamedTuple):
    """One method's objective at n moments of its episode."""

    label: str
    style: Mapping[str, Any]  # the arguments of `plot`
    times: Array  # [n]  on the problem's clock
    costs: Array  # [n]


class ObjectiveChart:
    """The lines of several methods, and a cursor that moves along the first.

    Args:
        lines: the pictured method's line, and then those of its baselines.
        objective: the objective's name and sign.
        unit: what the problem's clock counts.
    """

    def __init__(self, lines: Sequence[Line], objective: ObjectiveLabel, unit: str) -> None:
        from matplotlib.figure import Figure
        from matplotlib.lines import Line2D

        self.objective = objective
        self.figure = Figure(figsize=INCHES, dpi=DPI)
        axes = add_panel(self.figure, (0.14, 0.33, 0.8, 0.56), chart_text(unit))
        axes.locator_params(axis="y", integer=False, nbins=7)
        axes.xaxis.set_major_formatter("{x:,.10g}")
        title = f"{objective.name[:1].upper()}{objective.name[1:]} so far {objective.arrow}"
        self.figure.text(0.04, 0.96, chart_text(title), fontsize=14, weight="bold", va="center")

        # A line goes on after its episode has ended, at the dot. Otherwise a method that does nothing would have none.
        end_time = max(line.times[-1] for line in lines)
        handles: list[Any] = []
        for line in lines:
            values = objective.natural(line.costs)
            handles += axes.step([*line.times, end_time], [*values, values[-1]], where="post", **line.style)
            axes.plot(line.times[-1], values[-1], "o", markersize=5, color=line.style["color"])

        self.cursor = axes.axvline(lines[0].times[0], color=DARK, linewidth=0.8, zorder=1)
        (self.ring,) = axes.plot([], [], "o", markersize=11, fillstyle="none", markeredgewidth=1.5, color="black")

        moment = Line2D([], [], color=DARK, linestyle="none", marker="|", markersize=16)
        handles += [(moment, self.ring), Line2D([], [], color=DARK, linestyle="none", marker="o", markersize=5)]
        labels = [
            *(chart_text(line.label) for line in lines),
            "the moment that the picture shows",
            "the end of an episode",
        ]
        legend = self.figure.legend(handles, labels, loc="upper left", bbox_to_anchor=(0.02, 0.245), frameon=False)
        self.figure.draw_without_rendering()  # only then do the labels have their places
        for text in legend.get_texts():
            shrink_to_fit(text, self.figure)

    def pixels_at(self, time: float, cost: float) -> NDArray[np.uint8]:
        """Return the chart as an image, [height, width, 3], with the cursor at a moment of the first line."""
        self.cursor.set_xdata([time, time])
        self.ring.set_data([time], [self.objective.natural(cost)])
        return to_pixels(self.figure)
