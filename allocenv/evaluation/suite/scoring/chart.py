"""The benchmark's plots: the scores on each task with their means and performance profiles, and the learning curves."""

import itertools
import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from allocenv.core import Array
from allocenv.core.reporting.charts import GREY
from allocenv.evaluation.kinds import RANDOM
from allocenv.evaluation.report.charts import COLOURS, MARKERS
from allocenv.evaluation.suite.scoring.aggregates import score_profile
from allocenv.evaluation.suite.scoring.scores import BenchmarkScores
from allocenv.evaluation.suite.scoring.tables import in_order, title
from allocenv.evaluation.suite.task import SYNTHETIC
from allocenv.utils.display.escaping import chart_text

# The axis reaches as low as the learners' scores, within these limits. Random play can score -30, which would squeeze
# all else into a line, so it is drawn at the edge.
LOWEST_SCORE_LIMITS = (-8.0, -0.5)
HIGHEST_SCORE = 2.0
MARGIN = 0.08
N_THRESHOLDS = 251
ROW_SPREAD = 0.6  # the share of a task's row over which the algorithms are spread
ORACLE_COLOUR = "#999999"
CURVES_PER_ROW = 4
LOWEST_CURVE_SCORE = -0.5

Styles = Mapping[str, Mapping[str, Any]]


def plot_results(results: BenchmarkScores) -> Figure:
    """Return the plot of the synthetic track."""
    styles = _styles(results)

    figure = Figure(figsize=(10.5, 5.6), layout="constrained")
    charts = figure.subplot_mosaic([["tasks", "means"], ["tasks", "profiles"]])
    figure.suptitle(f"{title(results, SYNTHETIC)}: 0 = naive baseline, 1 = best heuristic", fontsize=11)

    learners = [record for record in results.records if record.algorithm_key != RANDOM]
    worst_score = min((record.scores.get(SYNTHETIC, 0.0) for record in learners), default=0.0)
    for axes in charts.values():
        _draw_scale(axes, lowest_score=float(np.clip(worst_score - MARGIN, *LOWEST_SCORE_LIMITS)))

    _plot_tasks(charts["tasks"], results, styles)
    _plot_means(charts["means"], results, styles)
    _plot_profiles(charts["profiles"], results, styles)

    figure.legend(loc="outside lower center", ncols=4, frameon=False, fontsize=9)
    return figure


def plot_curves(results: BenchmarkScores) -> Figure:
    """Return the learning curves, with a chart for each task, and the mean and the range of each algorithm's seeds."""
    styles = _styles(results)
    n_columns = min(len(results.tasks), CURVES_PER_ROW)
    n_rows = math.ceil(len(results.tasks) / n_columns)

    figure = Figure(figsize=(10.5, 1.0 + 2.2 * n_rows), layout="constrained")
    figure.suptitle("Validation score by thousands of decisions: the mean and the range of the seeds", fontsize=11)

    with_curves = [record for record in results.records if record.curve and not record.is_stale]
    lines = {}
    for index, task in enumerate(results.tasks):
        axes = figure.add_subplot(n_rows, n_columns, index + 1)
        heights = [1.0]
        for algorithm, style in styles.items():
            curves = [run.curve for run in with_curves if (run.algorithm, run.task) == (algorithm, task.name)]
            if curves:
                decisions, scores = _on_common_points(curves)
                lowest = scores.min(axis=0)
                highest = scores.max(axis=0)
                (lines[algorithm],) = axes.plot(decisions / 1000, scores.mean(axis=0), markersize=2, **style)
                axes.fill_between(decisions / 1000, lowest, highest, color=style["color"], alpha=0.15, linewidth=0)
                heights += [*lowest, *highest]

        axes.set(xlim=(0, None), ylim=(max(min(heights) - MARGIN, LOWEST_CURVE_SCORE), max(heights) + MARGIN))
        axes.axhline(1, color=GREY, linestyle=":", linewidth=1, zorder=1)
        axes.set_title(task.name, fontsize=9)
        axes.spines[["top", "right"]].set_visible(False)
        axes.tick_params(labelsize=8)

    labels = [chart_text(algorithm) for algorithm in lines]
    figure.legend(lines.values(), labels, loc="outside lower center", ncols=4, frameon=False, fontsize=9)
    return figure


def _on_common_points(curves: Sequence[Sequence[tuple[int, float]]]) -> tuple[Array, Array]:
    """Return the decisions [n] and each seed's scores [seeds, n], interpolated within the stretch that all cover.

    Seeds are scored after different numbers of decisions, and lack a point where an episode was invalid.
    """
    series = [np.array(curve).T for curve in curves]
    start = max(decisions[0] for decisions, _ in series)
    end = min(decisions[-1] for decisions, _ in series)

    points = np.unique(np.clip(series[0][0], start, end))
    return points, np.array([np.interp(points, decisions, scores) for decisions, scores in series])


def _styles(results: BenchmarkScores) -> Styles:
    looks = zip(in_order(results), itertools.cycle(COLOURS), itertools.cycle(MARKERS), strict=False)
    return {algorithm: {"color": colour, "marker": marker} for algorithm, colour, marker in looks}


def _plot_tasks(axes: Axes, results: BenchmarkScores, styles: Styles) -> None:
    tasks = results.tasks
    offsets = ROW_SPREAD * ((np.arange(len(styles)) + 0.5) / len(styles) - 0.5)

    for (algorithm, style), offset in zip(styles.items(), offsets, strict=True):
        axes.plot([], [], linestyle="", label=chart_text(algorithm), **style)
        for row, task in enumerate(tasks):
            scores = list(results.task_scores(algorithm, task.name).values())
            if scores:
                _draw_range(axes, row + offset, float(np.mean(scores)), min(scores), max(scores), style)

    rows = np.arange(len(tasks))
    if not results.is_validation:
        anchors = [results.anchors[task.name][SYNTHETIC] for task in tasks]
        _draw_ceilings(axes, [each.search for each in anchors], "black", "search, without the future")
        _draw_ceilings(axes, [each.oracle for each in anchors], ORACLE_COLOUR, "oracle, with the future")

    for row in rows[::2]:
        axes.axhspan(row - 0.5, row + 0.5, color="#f3f3f3", zorder=0)
    axes.set_yticks(rows, [task.name for task in tasks])
    axes.set_ylim(len(tasks) - 0.5, -0.5)
    axes.set_xlabel("score (line: range of the seeds; hollow: beyond the axis)")


def _plot_means(axes: Axes, results: BenchmarkScores, styles: Styles) -> None:
    algorithms = list(results.scores())
    for row, algorithm in enumerate(algorithms):
        mean, low, high = results.mean_score(algorithm)
        _draw_range(axes, row, mean, low, high, styles[algorithm])

        x = np.clip(high, *_score_range(axes))
        axes.annotate(f"{mean:.2f}", (x, row), xytext=(7, 0), textcoords="offset points", va="center", fontsize=9)

    axes.set_yticks(range(len(algorithms)), [chart_text(algorithm) for algorithm in algorithms])
    axes.set_ylim(max(len(algorithms), 1) - 0.5, -0.5)
    axes.set_title("mean score, floored at 0 (line: 95% CI)", fontsize=9)


def _plot_profiles(axes: Axes, results: BenchmarkScores, styles: Styles) -> None:
    thresholds = np.linspace(*_score_range(axes), N_THRESHOLDS)
    for algorithm in results.scores():
        fractions, low, high = score_profile(results.sample(algorithm), thresholds)
        colour = styles[algorithm]["color"]
        axes.plot(thresholds, 100 * fractions, color=colour, linewidth=1.5)
        axes.fill_between(thresholds, 100 * low, 100 * high, color=colour, alpha=0.15, linewidth=0)

    axes.set_ylim(-3, 103)
    axes.set_title("performance profile", fontsize=9)
    axes.set_xlabel("score")
    axes.set_ylabel("% of the runs that\nscore higher")


def _draw_ceilings(axes: Axes, ceilings: Sequence[float | None], colour: str, label: str) -> None:
    scores = np.array(ceilings, float)  # None becomes NaN, which is not drawn
    rows = np.arange(len(scores))
    axes.vlines(scores, rows - 0.35, rows + 0.35, colour, label=label)

    for row in rows[scores > HIGHEST_SCORE + MARGIN]:
        axes.text(HIGHEST_SCORE + MARGIN, row + 0.3, f"{scores[row]:.1f} →", ha="right", fontsize=8, color=colour)


def _draw_range(axes: Axes, row: float, mean: float, low: float, high: float, style: Mapping[str, Any]) -> None:
    shown_mean, shown_low, shown_high = np.clip([mean, low, high], *_score_range(axes))
    face_colour = style["color"] if shown_mean == mean else "white"

    axes.plot([shown_low, shown_high], [row, row], color=style["color"], linewidth=1.2)
    axes.plot(shown_mean, row, markersize=5, markerfacecolor=face_colour, **style)


def _score_range(axes: Axes) -> tuple[float, float]:
    return axes.get_xlim()[0] + MARGIN, HIGHEST_SCORE


def _draw_scale(axes: Axes, lowest_score: float) -> None:
    """Set the range of the scores, and mark the two anchors."""
    for anchor in (0, 1):
        axes.axvline(anchor, color=GREY, linestyle=":", linewidth=1, zorder=1)

    axes.set_xlim(lowest_score - MARGIN, HIGHEST_SCORE + MARGIN)
    axes.spines[["top", "right"]].set_visible(False)
    axes.tick_params(labelsize=9)
    axes.xaxis.label.set_fontsize(9)
    axes.yaxis.label.set_fontsize(9)
