"""The figures of `compare --by`: each metric against the parameter, and one metric against another.

The means of two methods overlap wherever the instances differ much. Only the paired difference shows who is ahead, so
it stands beside each metric.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from allocenv.core.reporting.charts import DARK
from allocenv.core.reporting.differences import in_percent
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation.analysis.metrics import OBJECTIVE, measure
from allocenv.evaluation.analysis.series import Series
from allocenv.evaluation.analysis.summary import heuristic_of, shown_summaries, summarize
from allocenv.evaluation.report.charts import (
    CHARACTERS_PER_INCH,
    CHART_INCHES,
    Styles,
    add_axes,
    assign_styles,
    new_chart,
    report_style,
    to_svg,
    with_roles,
    wrapped,
)
from allocenv.evaluation.tables.grid import metric_title, reference_in
from allocenv.utils.display.escaping import chart_text, spreadsheet_csv

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

CSV_HEADER = "parameter,value,metric,method,mean,low,high,reference,percent,percent_low,percent_high"

PANEL_INCHES = (3.5, 2.6)  # two fill the width of a paper
TRADE_OFF_INCHES = (4.8, 3.4)
LEGEND_ROW_INCHES = 0.22
LEGEND_HANDLE_INCHES = 0.5
LEGEND_COLUMNS = 4
LOG_SCALE_RATIO = 8  # values that span this factor get a logarithmic axis
SPREAD = 0.04  # the share of the axis over which the methods at one value are spread, so that their bars show

_MISSING = Interval(math.nan, math.nan, math.nan)

Lines = Mapping[str, Sequence[Interval]]  # each method's point at each value of the parameter


class _PointLabel(NamedTuple):
    text: str
    point: tuple[float, float]
    colour: str
    is_left: bool  # above and to the right of its point, it would lie on a line that rises


def series_figure(series: Series, metrics: Sequence[str], reference: str | None) -> "Figure":
    """Return a figure for a paper, with a row of two charts for each metric. The bars are 95% confidence intervals."""
    from matplotlib.figure import Figure

    width, height = PANEL_INCHES
    n_columns, legend_height = _legend_layout(series, 2 * width)
    with report_style("series"):
        figure = Figure(figsize=(2 * width, len(metrics) * height + legend_height))
        figure.set_layout_engine("constrained", hspace=0.08, wspace=0.08)
        for number, (label, lines, is_difference) in enumerate(_panels(series, metrics, reference), start=1):
            _draw(add_axes(figure, len(metrics), 2, number), series, label, lines, is_difference)
        _add_legend(figure, n_columns)
    return figure


def plot_series(series: Series, metrics: Sequence[str], reference: str | None) -> list[str]:
    """Return each chart of `series_figure` as an SVG of its own."""
    svgs: list[str] = []
    for label, lines, is_difference in _panels(series, metrics, reference):
        with new_chart(f"series {len(svgs)}") as (figure, axes):
            _draw(axes, series, label, lines, is_difference)
            _add_legend(figure, _legend_layout(series, CHART_INCHES[0])[0])
            svgs.append(to_svg(figure))
    return svgs


def trade_off_figure(series: Series, metrics: Sequence[str], reference: str | None) -> "Figure":
    """Return the second of two metrics against the first, with a line for each method through the parameter's values.

    The bars are the 95% confidence intervals of the means.
    """
    from matplotlib.figure import Figure

    width, height = TRADE_OFF_INCHES
    n_columns, legend_height = _legend_layout(series, width)
    (xs, _), (ys, _) = (_lines(series, metric, reference) for metric in metrics)
    styles = styles_of(series)

    with report_style("trade-off"):
        figure = Figure(figsize=(width, height + legend_height), layout="constrained")
        axes = add_axes(figure)
        labels = []
        for method in series.methods:
            (x, x_margins), (y, y_margins) = _means_and_margins(xs[method]), _means_and_margins(ys[method])
            bars = axes.errorbar(
                x, y, y_margins, x_margins, label=_legend_text(method), elinewidth=0.6, **styles[method]
            )
            for lines in bars.lines[2]:
                lines.set_alpha(0.35)
            labels += _point_labels(list(series.evaluations), x, y, styles[method]["color"])
        _draw_labels(axes, labels)

        first = next(iter(series.evaluations.values()))
        x_label, y_label = (metric_title(first, metric) for metric in metrics)
        axes.set(xlabel=wrapped(x_label, width), ylabel=wrapped(y_label, height))
        axes.set_title(wrapped(f"Points are labelled with their {series.parameter}", width), loc="right", size=8)
        _add_legend(figure, n_columns)
    return figure


def plot_trade_off(series: Series, metrics: Sequence[str], reference: str | None) -> str:
    """Return `trade_off_figure` as an SVG."""
    with report_style("trade-off"):
        return to_svg(trade_off_figure(series, metrics, reference))


def _point_labels(values: Sequence[str], x: Sequence[float], y: Sequence[float], colour: str) -> list[_PointLabel]:
    """Return the parameter's values at a method's points, the line's ends first; none if it stays in one place."""
    values_by_point: dict[tuple[float, float], list[str]] = {}
    for value, point in zip(values, zip(x, y, strict=True), strict=True):
        if np.isfinite(point).all():
            values_by_point.setdefault(point, []).append(value)

    points = sorted(values_by_point)
    is_rising = bool(points) and points[-1][1] > points[0][1]
    labels = [
        _PointLabel(", ".join(own), point, colour, is_rising)
        for point, own in values_by_point.items()
        if len(own) < len(values)
    ]
    return labels[-1:] + labels[:-1]


def _draw_labels(axes: "Axes", labels: Sequence[_PointLabel]) -> None:
    """Write each label beside its point, unless it would cover an earlier one."""
    axes.autoscale_view()

    boxes: list[Any] = []
    for text, point, colour, is_left in labels:
        offset, side = ((-4, 3), "right") if is_left else ((4, 3), "left")
        label = axes.annotate(
            chart_text(text), point, offset, textcoords="offset points", size=7, color=colour, ha=side
        )
        if (box := label.get_window_extent().padded(2)).count_overlaps(boxes):
            label.remove()
        else:
            boxes.append(box)


def series_csv(series: Series, metrics: Sequence[str], reference: str | None) -> str:
    """Return a line for each point of the figure. The objective and its differences have their natural sign."""
    references = [reference_in(results, reference) for results in series.evaluations.values()]

    lines: list[Sequence[object]] = [CSV_HEADER.split(",")]
    for metric in metrics:
        means, percentages = _lines(series, metric, reference)
        for method in series.methods:
            for value, mean, other, percent in zip(
                series.evaluations, means[method], references, percentages[method], strict=True
            ):
                if not math.isnan(mean.mean):
                    lines.append([series.parameter, value, metric, method, *_cells(mean), other, *_cells(percent)])
    return spreadsheet_csv(lines)


def _cells(interval: Interval) -> list[float | None]:
    return [number if math.isfinite(number) else None for number in interval]


def _panels(series: Series, metrics: Sequence[str], reference: str | None) -> Iterator[tuple[str, Lines, bool]]:
    """Yield the label and the lines of each chart, and whether these are differences."""
    evaluations = list(series.evaluations.values())
    references = [reference_in(results, reference) for results in evaluations]
    are_heuristics = references == [heuristic_of(results.final()) for results in evaluations]
    name = references[0] if len(set(references)) == 1 else "the best heuristic" if are_heuristics else "the reference"

    for metric in metrics:
        means, percentages = _lines(series, metric, reference)
        arrow = f" {evaluations[0].objective_label.arrow}" if metric == OBJECTIVE else ""
        yield metric_title(evaluations[0], metric), means, False
        yield f"% difference to {name}{arrow}", percentages, True


def _lines(series: Series, metric: str, reference: str | None) -> tuple[Lines, Lines]:
    """Return the means, and the differences in per cent. A method that is not ranked has no point."""
    means = {method: [_MISSING] * len(series.evaluations) for method in series.methods}
    percentages = {method: list(points) for method, points in means.items()}

    for index, results in enumerate(series.evaluations.values()):
        label = results.objective_label if metric == OBJECTIVE else ObjectiveLabel()
        for summary in shown_summaries(results):
            result = measure(results, summary.method, metric, reference_in(results, reference))
            if result is None or not summary.valid:
                continue

            mean, *ends = map(label.natural, result.value)
            means[summary.method][index] = Interval(mean, *sorted(ends))
            if result.difference is not None:
                percent = in_percent(result.difference, result.reference_value, label)
                percentages[summary.method][index] = percent or _MISSING
    return means, percentages


def _draw(axes: "Axes", series: Series, label: str, lines: Lines, is_difference: bool) -> None:
    # A logarithmic axis is drawn as a linear one of the logarithms, since it has a tick at each value anyway.
    numbers = series.numbers
    positions = np.array(numbers or range(len(series.evaluations)), np.float64)
    if numbers and 0 < LOG_SCALE_RATIO * positions[0] <= positions[-1]:
        positions = np.log(positions)
        axes.set_xlabel(f"{chart_text(series.parameter)} (logarithmic)")
    else:
        axes.set_xlabel(chart_text(series.parameter))

    styles = styles_of(series)
    offsets = SPREAD * np.ptp(positions) * ((np.arange(len(lines)) + 0.5) / len(lines) - 0.5)
    for (method, points), offset in zip(lines.items(), offsets, strict=True):
        means, margins = _means_and_margins(points)
        style: dict[str, Any] = styles[method] | {
            "elinewidth": 1.0,
            "capsize": 2,
            "linestyle": "-" if numbers else "none",
        }
        axes.errorbar(positions + offset, means, margins, label=_legend_text(method), **style)

    if is_difference:
        axes.axhline(0, color=DARK, linewidth=0.8, zorder=1)
    axes.set_xticks(positions, [chart_text(value) for value in series.evaluations])
    axes.set_ylabel(wrapped(label, PANEL_INCHES[1]))


def _means_and_margins(points: Sequence[Interval]) -> tuple[list[float], list[float]]:
    margins = [point.margin if math.isfinite(point.margin) else math.nan for point in points]
    return [point.mean for point in points], margins


def styles_of(series: Series) -> Styles:
    """Return the styles of the methods. The best heuristic has its usual one only if it is the same at all values."""
    evaluations = [results.final() for results in series.evaluations.values()]
    summaries = {summary.method: summary for results in evaluations for summary in summarize(results)}
    heuristics = {heuristic_of(results) for results in evaluations}

    styles = assign_styles([], [[summaries[method] for method in series.methods]])
    return with_roles(styles, heuristics.pop() if len(heuristics) == 1 else None, evaluations[0].naive)


def _legend_text(method: str) -> str:
    return wrapped(method, CHART_INCHES[0])


def _legend_layout(series: Series, inches: float) -> tuple[int, float]:
    """Return the number of columns with which the legend fits this width, and its height in inches."""
    texts = [_legend_text(method).splitlines() for method in series.methods]
    column_inches = LEGEND_HANDLE_INCHES + max(len(line) for text in texts for line in text) / CHARACTERS_PER_INCH
    n_columns = int(np.clip(inches // column_inches, 1, LEGEND_COLUMNS))
    return n_columns, LEGEND_ROW_INCHES * math.ceil(sum(map(len, texts)) / n_columns)


def _add_legend(figure: "Figure", n_columns: int) -> None:
    bars: list[Any] = figure.axes[0].containers  # all of them, whereas matplotlib would skip names such as `_mine`
    labels = [str(each.get_label()) for each in bars]
    figure.legend(bars, labels, loc="outside lower center", ncols=n_columns, frameon=False, fontsize=8)
