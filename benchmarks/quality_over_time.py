"""The VM page's plot of quality against time, drawn from its stored results. `tables.py` writes it."""

import numpy as np
from matplotlib.axes import Axes

from allocenv.core.reporting.charts import COLOURS, add_legend, panels
from allocenv.evaluation.files.result_files import read_results
from allocenv.evaluation.results import Results
from allocenv.utils.io import write_atomically
from allocenv.utils.plotting import to_png
from benchmarks.pages import ROOT, STORED

PICTURE = ROOT / "docs" / "pictures" / "quality_over_time.png"
TITLES = {"vm-instances": "easy: T1, simulated from a real cluster", "vm-pods": "hard: pods, with anti-affinity"}
METHODS = {  # name -> label and marker
    "greedy": ("rule: greedy", "v"),
    "look_ahead": ("rule: look_ahead", "^"),
    "linear": ("rule: linear", ">"),
    "two_stage": ("agent, one episode", "*"),
    "ruin_recreate": ("search: ruin_recreate", "s"),
    "exact": ("exact solver", "D"),
    "planner": ("planner", "o"),
}


def draw_quality_over_time() -> None:
    """Write the picture: one chart per instance set, with one point per method and time limit."""
    figure, charts = panels("Fragment rate after 50 moves, with time limits of 0.01, 0.1 and 1 s", len(TITLES))
    for axes, (name, title) in zip(charts, TITLES.items(), strict=True):
        _plot_methods(axes, read_results(STORED / name))
        axes.set(title=title, xscale="log", xlabel="measured CPU seconds per cluster")

    charts[0].set_ylabel("fragment rate, lower is better")
    add_legend(charts[-1])
    write_atomically(PICTURE, to_png(figure))


def _plot_methods(axes: Axes, results: Results) -> None:
    for (method, (label, marker)), colour in zip(METHODS.items(), COLOURS, strict=False):
        rows = [row for row in results.rows if row.method == method]
        rows_by_limit = [[row for row in rows if row.limit == limit] for limit in sorted({row.limit for row in rows})]

        seconds = [np.mean([row.cpu for row in limit_rows]) for limit_rows in rows_by_limit]
        objectives = [np.mean([row.objective for row in limit_rows]) for limit_rows in rows_by_limit]
        axes.plot(seconds, objectives, color=colour, marker=marker, markersize=11 if marker == "*" else 6, label=label)
