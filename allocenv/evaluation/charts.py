"""The charts of the HTML report, as inline SVG whose lines and text take the colour of the page.

The palette is Okabe and Ito's (2008), which colour-blind readers can distinguish. The markers differ as well.
"""

import itertools
import re
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from io import StringIO
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from allocenv.core import Array
from allocenv.core.score import ObjectiveLabel, Scale
from allocenv.core.statistics import margin_of_error, performance_profile
from allocenv.evaluation.results import Results
from allocenv.evaluation.summary import PERCENT, MethodSummary, best_known, gap_scale, gap_unit, gaps
from allocenv.utils.escaping import chart_text

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#8c8c8c", "#7a5fb5")
MARKERS = ("o", "s", "^", "D", "v", "P", "X", "*")
BASELINE_DASHES = (":", "--", "-.", (0, (1, 4)), (0, (9, 3)), (0, (6, 2, 1, 2, 1, 2)))
TEXT_COLOUR = "#010203"  # a placeholder that `_to_svg` replaces with the page's text colour

FIGURE_INCHES = (7.2, 3.6)
LINE_WIDTH = 1.6
MAX_METHODS = len(COLOURS)
LINEAR_GAP_RANGE = 1.0  # gap axes are logarithmic, but linear below this value, where the best methods lie
PROFILE_QUANTILE = 0.95  # a performance profile leaves out the gaps above this quantile


@dataclass(frozen=True)
class LearningCurve:
    """The validation cost of one config at n points of its training, for each of S seeds."""

    name: str
    problem: str
    objective: ObjectiveLabel
    steps: Array  # [n]  training steps, in the agent's own unit
    minutes: Array  # [n]  the mean over the seeds
    values: Array  # [n, S]
    baselines: Mapping[str, float] = field(default_factory=dict)  # name -> cost on the same instances
    rule: str | None = None  # the best rule among them
    scale: Scale | None = None
    validation_set: str = ""  # a key; curves with the same one have the same instances and baselines, and share a chart


def methods_to_plot(summaries: Sequence[MethodSummary]) -> list[str]:
    """Return the best valid methods, and the worst one for scale. The summaries are sorted best first."""
    valid = [summary for summary in summaries if summary.valid]
    methods = [summary.method for summary in valid or summaries]
    if len(methods) <= MAX_METHODS:
        return methods
    return [*methods[: MAX_METHODS - 1], methods[-1]]


def plot_gap_over_time(results: Results, methods: Sequence[str]) -> str:
    """Plot each method's mean gap against its measured wall time, with one point per time limit."""
    with _chart("time") as (figure, axes):
        max_gap = 0.0
        for method, style in zip(methods, _styles(), strict=False):
            seconds, mean_gaps = _time_and_gap_by_limit(results, method)
            axes.plot(seconds, mean_gaps, label=chart_text(method), clip_on=False, **style)
            max_gap = np.nanmax([max_gap, *mean_gaps])

        _use_decades(axes)
        axes.set_xlabel("measured seconds per instance")
        axes.set_yscale("symlog", linthresh=LINEAR_GAP_RANGE)
        axes.set_ylim(_gap_limits(max_gap))
        axes.set_ylabel(_gap_label(results))
        _add_legend(axes)
        return _to_svg(figure)


def plot_gaps_by_instance(results: Results, methods: Sequence[str]) -> str:
    """Plot the gap of every method on every instance."""
    n_instances = len(results.labels)
    offsets = np.linspace(-0.3, 0.3, n_instances) if n_instances > 1 else np.zeros(1)  # separates equal gaps

    with _chart("instances") as (figure, axes):
        max_gap = 0.0
        for position, (method, style) in enumerate(zip(methods, _styles(), strict=False)):
            instance_gaps = _instance_gaps(results, method)
            axes.plot(instance_gaps, position + offsets, clip_on=False, linestyle="none", **style)
            max_gap = np.nanmax([max_gap, *instance_gaps])

        axes.set_xscale("symlog", linthresh=LINEAR_GAP_RANGE)
        axes.set_xlim(_gap_limits(max_gap))
        axes.set_xlabel(_gap_label(results))
        axes.set_yticks(range(len(methods)), [chart_text(method) for method in methods])
        axes.set_ylim(len(methods) - 0.5, -0.5)  # the best at the top
        return _to_svg(figure)


def plot_performance_profiles(results: Results, methods: Sequence[str]) -> str:
    """Plot the fraction of instances on which each method's gap is at most x."""
    gaps_by_method = {method: _instance_gaps(results, method) for method in methods}
    quantiles = [np.nanquantile(instance_gaps, PROFILE_QUANTILE) for instance_gaps in gaps_by_method.values()]
    max_threshold = max(1e-3, float(np.nanmax(quantiles)))
    thresholds = np.linspace(0.0, max_threshold, 200)

    with _chart("profile") as (figure, axes):
        for method, colour in zip(methods, COLOURS, strict=False):
            fractions = performance_profile(gaps_by_method[method], thresholds)
            axes.plot(thresholds, fractions, label=chart_text(method), color=colour, linewidth=LINE_WIDTH)

        axes.set_xlabel(_gap_label(results))
        axes.set_ylabel("share of instances within this gap")
        axes.set_ylim(-0.03, 1.03)
        _add_legend(axes)
        return _to_svg(figure)


def plot_learning_curves(curves: Sequence[LearningCurve], unit: Literal["steps", "minutes"]) -> str:
    """Plot curves of the same validation set against the steps or minutes of training, with their baselines.

    A curve of several seeds shows their mean, and its 95 % interval (Student's t) as a band.
    """
    label = curves[0].objective
    baselines = {name: label.natural(cost) for name, cost in curves[0].baselines.items()}

    with _chart(f"learning {curves[0].validation_set} {unit}") as (figure, axes):
        for curve, style in zip(curves, _styles(), strict=False):
            progress = curve.steps if unit == "steps" else curve.minutes
            means = np.array([label.natural(cost) for cost in curve.values.mean(axis=1)])
            axes.plot(progress, means, label=chart_text(curve.name), clip_on=False, **style)

            margins = np.array([margin_of_error(values) for values in curve.values])
            if margins.any():
                axes.fill_between(progress, means - margins, means + margins, color=style["color"], alpha=0.2, lw=0)

        for (name, objective), dashes in zip(baselines.items(), itertools.cycle(BASELINE_DASHES), strict=False):
            axes.axhline(objective, color=TEXT_COLOUR, linestyle=dashes, linewidth=1, label=chart_text(name))

        if (scale := curves[0].scale) is not None:
            _add_score_axis(axes, scale, label)

        axes.set_xlabel(f"{unit} of training")
        axes.xaxis.set_major_formatter("{x:,.10g}")
        axes.locator_params(axis="x", nbins=5)
        axes.set_ylabel(f"{chart_text(label.name)},\n{label.direction}")
        figure.legend(frameon=False, fontsize=8, loc="outside right center")  # clear of the score's axis
        return _to_svg(figure)


def _instance_gaps(results: Results, method: str) -> Array:
    """Return a method's gap on each instance at its longest time limit, in axis units, [instances]."""
    instance_gaps: Array = gap_unit(results).factor * gaps(results.final(), method).mean(axis=1)
    return instance_gaps


def _time_and_gap_by_limit(results: Results, method: str) -> tuple[list[float], list[float]]:
    """Return a method's mean wall time and mean gap (in axis units) for each of its time limits."""
    best_by_instance = dict(zip(results.labels, best_known(results), strict=True))
    scale = gap_scale(results.final()) or 1.0
    factor = gap_unit(results).factor
    method_rows = [row for row in results.rows if row.method == method]

    seconds = []
    mean_gaps = []
    for limit in sorted({row.limit for row in method_rows}):
        rows = [row for row in method_rows if row.limit == limit]
        mean_difference = float(np.mean([row.objective - best_by_instance[row.instance] for row in rows]))
        seconds.append(float(np.mean([row.wall for row in rows])))
        mean_gaps.append(factor * mean_difference / scale)
    return seconds, mean_gaps


def _add_score_axis(axes: "Axes", scale: Scale, label: ObjectiveLabel) -> None:
    """Show on the right which score each objective has."""
    zero = label.natural(scale.naive)
    unit = label.natural(scale.rule) - zero
    functions = (lambda objective: (objective - zero) / unit, lambda score: zero + unit * score)
    axes.secondary_yaxis("right", functions).set_ylabel("score")


def _use_decades(axes: "Axes") -> None:
    """Make the x axis logarithmic, and label only powers of ten: within a narrow range, other labels would overlap."""
    from matplotlib.ticker import NullFormatter

    axes.set_xscale("log")
    low, high = np.log10(axes.get_xlim())
    axes.set_xlim(10 ** np.floor(low), 10 ** np.ceil(high))
    axes.xaxis.set_major_formatter("{x:g}")
    axes.xaxis.set_minor_formatter(NullFormatter())


def _gap_label(results: Results) -> str:
    return "gap to the best known (%)" if gap_unit(results) == PERCENT else "gap to the best known"


def _gap_limits(max_gap: float) -> tuple[float, float]:
    """Return the limits for a gap axis, with room for the markers at both ends."""
    return -0.15, 1.5 * max(LINEAR_GAP_RANGE, max_gap)


def _styles() -> Iterator[dict[str, Any]]:
    """Yield `plot` style arguments for successive lines."""
    for colour, marker in itertools.cycle(zip(COLOURS, MARKERS, strict=True)):
        yield {"color": colour, "marker": marker, "markersize": 4, "linewidth": LINE_WIDTH}


def _add_legend(axes: "Axes") -> None:
    axes.legend(frameon=False, fontsize=8, loc="center left", bbox_to_anchor=(1.0, 0.5))


@contextmanager
def _chart(name: str) -> Iterator[tuple["Figure", "Axes"]]:
    """Provide an empty chart in the report's style. The name makes the ids within its SVG reproducible."""
    import matplotlib
    from matplotlib.figure import Figure

    settings: dict[Any, Any] = {
        "svg.fonttype": "none",
        "svg.hashsalt": name,
        "font.size": 9,
        "text.color": TEXT_COLOUR,
        "axes.labelcolor": TEXT_COLOUR,
        "axes.edgecolor": TEXT_COLOUR,
        "xtick.color": TEXT_COLOUR,
        "ytick.color": TEXT_COLOUR,
    }
    with matplotlib.rc_context(settings):
        figure = Figure(figsize=FIGURE_INCHES, layout="constrained")
        axes = figure.subplots()
        axes.spines[["top", "right"]].set_visible(False)
        axes.grid(color=TEXT_COLOUR, alpha=0.12)
        yield figure, axes


def _to_svg(figure: "Figure") -> str:
    """Return a figure as an `<svg>` element to embed in a page."""
    buffer = StringIO()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # names may have characters that the font lacks, or leave little room
        figure.savefig(
            buffer, format="svg", transparent=True, metadata={"Date": None}, bbox_inches="tight", pad_inches=0.15
        )
    document = buffer.getvalue()

    svg = document[document.index("<svg") :]
    svg = re.sub(r"<metadata>.*?</metadata>", "", svg, flags=re.DOTALL)

    # The page sets the size.
    svg = re.sub(r'(<svg[^>]*?) width="[^"]*"', r"\1", svg, count=1)
    svg = re.sub(r'(<svg[^>]*?) height="[^"]*"', r"\1", svg, count=1)

    # Screen readers get the caption instead, and the numbers from the tables.
    svg = svg.replace("<svg", '<svg aria-hidden="true" focusable="false"', 1)
    return svg.replace(TEXT_COLOUR, "currentColor")
