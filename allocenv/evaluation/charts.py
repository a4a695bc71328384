"""TODO."""

import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from io import StringIO
from typing import Any, Literal

import numpy as np

from allocenv.core import Array
from allocenv.core.results import Results
from allocenv.evaluation.statistics import margin, profile
from allocenv.evaluation.summary import Line, gap_unit, gaps

COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#8c8c8c", "#7a5fb5")
MARKERS = ("o", "s", "^", "D", "v", "P", "X", "*")
DASHES = (":", "--", "-.", (0, (1, 4)), (0, (9, 3)), (0, (6, 2, 1, 2, 1, 2)))  # of reference lines
INK = "#010203"  # replaced by the page's own colour
MOST = 8  # maximum number of methods in a chart
SIZE = (7.2, 3.6)  # inches


def shown(lines: Sequence[Line]) -> list[str]:
    """Return the methods to show in a chart: the best ones, and the last for scale."""
    names = [line.method for line in lines if line.counts] or [line.method for line in lines]
    return names if len(names) <= MOST else [*names[: MOST - 1], names[-1]]


def quality_over_time(results: Results, lines: Sequence[Line]) -> str:
    """Plot the mean gap to the best known against the measured wall time, with one point per time limit."""
    highest = 0.0
    with _chart("time") as (axes, out):
        for name, style in zip(shown(lines), _styles(), strict=False):
            points = []
            for limit in sorted({row.limit for row in results.rows if row.method == name}):
                rows = [row for row in results.rows if row.method == name and row.limit == limit]
                points.append((np.mean([row.wall for row in rows]), _mean_gap(results, rows)))
            axes.plot(*zip(*points, strict=True), label=name, clip_on=False, **style)
            highest = np.nanmax([highest, *(gap for _, gap in points)])
        axes.set_xscale("log")
        _symlog(axes, "y", highest)
        axes.set_xlabel("seconds an instance (measured)")
        axes.set_ylabel(_gap_label(results))
        _legend(axes)
    return out[0]


def profiles(results: Results, lines: Sequence[Line]) -> str:
    """Plot the share of instances on which a method's gap is at most x."""
    final = results.final()
    of = {name: gap_unit(results)[0] * gaps(final, name).mean(axis=1) for name in shown(lines)}
    top = max(1e-3, float(np.nanmax([np.nanquantile(values, 0.95) for values in of.values()])))
    at = np.linspace(0.0, top, 200)
    with _chart("profile") as (axes, out):
        for (name, values), style in zip(of.items(), _styles(), strict=False):
            axes.plot(at, profile(values, at), label=name, color=style["color"], linewidth=1.6)
        axes.set_xlabel(f"{_gap_label(results)}, at most")
        axes.set_ylabel("share of instances")
        axes.set_ylim(-0.03, 1.03)
        _legend(axes)
    return out[0]


def by_instance_chart(results: Results, lines: Sequence[Line]) -> str:
    """Plot the gap of every method on every instance."""
    final, highest = results.final(), 0.0
    with _chart("instances") as (axes, out):
        for (i, name), style in zip(enumerate(shown(lines)), _styles(), strict=False):
            values = gap_unit(results)[0] * gaps(final, name).mean(axis=1)
            spread = np.linspace(-0.3, 0.3, len(values)) if len(values) > 1 else np.zeros(1)
            axes.plot(values, i + spread, clip_on=False, **{**style, "linewidth": 0})
            highest = np.nanmax([highest, *values])
        axes.set_yticks(range(len(shown(lines))), shown(lines))
        axes.set_ylim(len(shown(lines)) - 0.5, -0.5)
        _symlog(axes, "x", highest)
        axes.set_xlabel(f"{_gap_label(results)}; a mark an instance")
    return out[0]


@dataclass(frozen=True)
class Curve:
    """Learning curve of one config: the validation objective at n evaluations, for each of S seeds."""

    name: str
    steps: Array  # [n] of training, as the agent counts them
    minutes: Array  # [n] of training, mean over the seeds
    values: Array  # [n, S]
    marks: Mapping[str, float] = field(default_factory=dict)  # reference line -> objective
    judged_on: str = ""  # the validation instances; curves judged on the same ones share a chart


def learning_curves(title: str, curves: Sequence[Curve], unit: Literal["steps", "minutes"]) -> str:
    """Plot validation objectives against steps or minutes of training, with reference lines.

    Of several seeds, the mean and its 95 % interval (Student's t) are shown.
    """
    marks = {name: value for curve in curves for name, value in curve.marks.items()}
    with _chart(f"learning {title} {unit}") as (axes, out):
        for curve, style in zip(curves, _styles(), strict=False):
            progress = curve.steps if unit == "steps" else curve.minutes
            mean = curve.values.mean(axis=1)
            axes.plot(progress, mean, label=curve.name, clip_on=False, **style)
            spread = np.array([margin(values) for values in curve.values])
            if spread.any():
                axes.fill_between(progress, mean - spread, mean + spread, color=style["color"], alpha=0.2, lw=0)
        for (baseline, value), dash in zip(marks.items(), itertools.cycle(DASHES), strict=False):
            axes.axhline(value, color=INK, linestyle=dash, linewidth=1, label=baseline)
        axes.set_xlabel(f"{unit} of training")
        axes.xaxis.set_major_formatter("{x:,.10g}")
        axes.locator_params(axis="x", nbins=5)
        axes.set_ylabel("validation objective, lower is better")
        _legend(axes)
    return out[0]


def _mean_gap(results: Results, rows: Sequence[Any]) -> float:
    from allocenv.evaluation.summary import best_known

    best = dict(zip(results.labels, best_known(results), strict=True))
    scale = abs(float(np.nanmean(list(best.values())))) or 1.0
    return gap_unit(results)[0] * float(np.mean([row.objective - best[row.instance] for row in rows])) / scale


def _gap_label(results: Results) -> str:
    return f"gap to the best known{gap_unit(results)[2].replace(' ', ', ')}"


def _styles() -> Iterator[dict[str, Any]]:
    for colour, marker in zip(itertools.cycle(COLOURS), itertools.cycle(MARKERS), strict=False):
        yield {"color": colour, "marker": marker, "markersize": 4, "linewidth": 1.6}


def _symlog(axes: Any, which: str, highest: float) -> None:
    """Set a log scale that is linear below one percent, where the best methods lie; leave room for markers."""
    getattr(axes, f"set_{which}scale")("symlog", linthresh=1.0)
    getattr(axes, f"set_{which}lim")(-0.15, 1.5 * max(1.0, highest))


def _legend(axes: Any) -> None:
    axes.legend(frameon=False, fontsize=8, loc="center left", bbox_to_anchor=(1.0, 0.5))


@contextmanager
def _chart(salt: str) -> Iterator[tuple[Any, list[str]]]:
    """Provide axes to draw on, and a list that receives the SVG afterwards."""
    import matplotlib as mpl
    from matplotlib.figure import Figure

    ink: dict[Any, Any] = dict.fromkeys(
        ("text.color", "axes.labelcolor", "axes.edgecolor", "xtick.color", "ytick.color"), INK
    )
    with mpl.rc_context({"svg.fonttype": "none", "svg.hashsalt": salt, "font.size": 9, **ink}):
        figure = Figure(figsize=SIZE, layout="constrained")
        axes = figure.subplots()
        axes.spines[["top", "right"]].set_visible(False)
        axes.grid(color=INK, alpha=0.12)
        out: list[str] = []
        yield axes, out
        text = StringIO()
        figure.savefig(
            text, format="svg", transparent=True, metadata={"Date": None}, bbox_inches="tight", pad_inches=0.15
        )
        out.append(_inline(text.getvalue()))


def _inline(svg: str) -> str:
    """Return an SVG file to embed in a page: no prolog, sized by the page, hidden from screen readers (see caption)."""
    body = svg[svg.index("<svg") :]
    body = re.sub(r"<metadata>.*?</metadata>", "", body, flags=re.S)
    body = re.sub(r'(<svg[^>]*?) width="[^"]*"', r"\1", body, count=1)
    body = re.sub(r'(<svg[^>]*?) height="[^"]*"', r"\1", body, count=1)
    body = body.replace("<svg", '<svg aria-hidden="true" focusable="false"', 1)
    return body.replace(INK, "currentColor")
