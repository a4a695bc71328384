"""Self-contained HTML page of evaluation results: summary, tables, charts, pictures and provenance.

Charts are SVG, whose lines and text take the page's colour. The palette is Okabe and Ito's (2008), which colour-blind
readers can distinguish; markers differ as well. Every figure in a chart is also in a table of the page.
"""

import base64
import itertools
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from html import escape
from io import StringIO
from pathlib import Path
from typing import Any, Literal

import numpy as np

from allocenv.core import Array
from allocenv.core.results import Results
from allocenv.evaluation.benchmark import KINDS
from allocenv.evaluation.output import (
    Line,
    cells,
    faults,
    gap_unit,
    gaps,
    headers,
    lines,
    margin,
    profile,
    title_of,
)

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
    from allocenv.evaluation.output import best_known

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


_HERE = Path(__file__).parent
TITLE = "allocenv: what was compared, and how it went"
_WORDS = 2  # number of text columns at the start of a table


@dataclass(frozen=True)
class Chapter:
    """Results of one comparison, with the folder of its pictures."""

    results: Results
    folder: Path


@dataclass(frozen=True)
class Search:
    """Trials of `allocenv tune`, with their plot."""

    name: str
    head: Sequence[str]
    rows: Sequence[Sequence[str]]
    picture: bytes  # PNG


def page(
    chapters: Sequence[Chapter],
    curves: Sequence[Curve] = (),
    reference: str | None = None,
    searches: Sequence[Search] = (),
) -> str:
    """Return the whole HTML document."""
    names = _anchors(chapters)
    links = [f'<li><a href="#{at}">{escape(title)}</a></li>' for at, title in names]
    if curves:
        links.append('<li><a href="#training">Training</a></li>')
    links += [f'<li><a href="#search{i}">Search: {escape(s.name)}</a></li>' for i, s in enumerate(searches)]
    parts = [_chapter(chapter, at, title, reference) for chapter, (at, title) in zip(chapters, names, strict=True)]
    return f"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{TITLE}</title>
<link rel="icon" href="data:,">
<style>{(_HERE / "page.css").read_text()}</style>
</head>
<body>
<header>
<h1>{TITLE}</h1>
<p class="soft">Objectives are minimised. Everybody acted on the same instances; the environment replayed every plan.
Intervals are 95 % BCa bootstrap intervals over instances.</p>
<nav aria-label="Contents"><ul>{"".join(links)}</ul></nav>
</header>
<main>
{_summary(chapters, names) if chapters else ""}
{"".join(parts)}
{_training(curves)}
{"".join(_search(search, f"search{i}") for i, search in enumerate(searches))}
</main>
<script>{(_HERE / "page.js").read_text()}</script>
</body>
</html>
"""


def _anchors(chapters: Sequence[Chapter]) -> list[tuple[str, str]]:
    return [(f"part{i}", f"{c.results.problem}: {c.results.instances}") for i, c in enumerate(chapters)]


def _summary(chapters: Sequence[Chapter], names: Sequence[tuple[str, str]]) -> str:
    """Return a table of the best non-oracle method of each comparison."""
    rows = []
    for chapter, (at, title) in zip(chapters, names, strict=True):
        results = chapter.results
        line = min(lines(results), key=lambda line: (not line.counts, line.kind == "oracle", line.objective.mean))
        factor, digits, unit = gap_unit(results)
        found = [
            f'<th scope="row"><a href="#{at}">{escape(title)}</a></th>',
            f"<td>{len(results.labels)}</td>",
            f'<td class="word">{escape(line.method)} ({KINDS.get(line.kind, line.kind)})</td>',
            f"<td>{escape(str(line.objective))}</td>",
            f"<td>{factor * line.gap:.{digits}f}{unit}</td>",
            f"<td>{line.wall:.3g}</td>",
        ]
        rows.append(f"<tr>{''.join(found)}</tr>")
    heads = (
        "comparison",
        "instances",
        "best that knows no future",
        "objective (95 %)",
        "gap to best known",
        "wall s",
    )
    marks = "".join(f'<th scope="col"{_word(i in (0, 2))}>{head}</th>' for i, head in enumerate(heads))
    return (
        '<section aria-labelledby="summary"><h2 id="summary">Summary</h2>'
        '<div class="scroll" role="region" aria-labelledby="summary" tabindex="0"><table>'
        f"<thead><tr>{marks}</tr></thead><tbody>{''.join(rows)}</tbody></table></div></section>"
    )


def _wanted(results: Results, reference: str | None) -> str | None:
    """Return the reference if it is one of the methods."""
    return reference if reference in results.methods else None


def _chapter(chapter: Chapter, at: str, title: str, reference: str | None) -> str:
    results = chapter.results
    wanted = _wanted(results, reference)
    found = lines(results, wanted)
    table = _table(results, found, at, headers(results, wanted))
    charts = [
        _figure(quality_over_time(results, found), "Quality against time: lower and further left is better."),
        _figure(by_instance_chart(results, found), "Gap on every instance."),
        _figure(profiles(results, found), "Performance profile: higher is better; the share of instances at each gap."),
    ]
    warned = "".join(f'<p class="bad">{escape(line)}</p>' for line in faults(results))
    return (
        f'<section aria-labelledby="{at}"><h2 id="{at}">{escape(title)}</h2>'
        f"<p>{escape(title_of(results))}.</p>{warned}{table}"
        f'<div class="charts">{"".join(charts)}{_pictures(chapter)}</div>{_provenance(results)}</section>'
    )


def _table(results: Results, found: Sequence[Line], at: str, heads: Sequence[str]) -> str:
    """Return the comparison table, best first; it is sortable if scripts are enabled."""
    labels = [escape(head).replace(" %", "&nbsp;%") for head in heads]
    buttons = "".join(
        f'<th scope="col"{_word(i < _WORDS)}><button type="button">{label}</button></th>'
        for i, label in enumerate(labels)
    )
    body = "".join(f"<tr>{_row(cells(line, results), _values(line))}</tr>" for line in found)
    return (
        f'<div class="scroll" role="region" aria-labelledby="{at}" tabindex="0"><table class="sortable">'
        "<caption>A column's name sorts by it.</caption>"
        f"<thead><tr>{buttons}</tr></thead><tbody>{body}</tbody></table></div>"
    )


def _row(texts: Sequence[str], values: Sequence[float]) -> str:
    name, kind, *others = texts
    numbers = "".join(
        f'<td data-value="{value:.9g}">{_number(text)}</td>' for text, value in zip(others, values, strict=True)
    )
    return f'<th scope="row">{escape(name)}</th><td class="word">{escape(KINDS.get(kind, kind))}</td>{numbers}'


def _number(text: str) -> str:
    """Return a table cell with its interval on a second line, so that all columns fit on the screen."""
    return re.sub(r" (\[.*\])(.*)", r'\2 <span class="interval">\1</span>', escape(text))


def _values(line: Line) -> tuple[float, ...]:
    """Return the sort keys of the numeric columns."""
    return (
        line.objective.mean, line.gap, line.iqm.mean, line.difference.mean, line.better.mean, line.won, line.proven,
        line.decisions, line.wall, line.cpu, line.peak_mb, *(value for value, _ in line.own),
    )  # fmt: skip


def _word(is_word: bool) -> str:
    return ' class="word"' if is_word else ""


def _figure(svg: str, caption: str) -> str:
    return f"<figure>{svg}<figcaption>{escape(caption)}</figcaption></figure>"


def _pictures(chapter: Chapter) -> str:
    """Return the pictures whose files still exist."""
    shown = [(chapter.folder / name, escape(caption)) for name, caption in chapter.results.pictures.items()]
    return "".join(
        f'<figure><img alt="{caption}" src="data:image/png;base64,{base64.b64encode(file.read_bytes()).decode()}">'
        f"<figcaption>{caption}</figcaption></figure>"
        for file, caption in shown
        if file.is_file()
    )


def _provenance(results: Results) -> str:
    """Return everything needed to reproduce the results."""
    told = {**results.provenance, "parameters": dict(results.params) or "the defaults"}
    told["instances"] = ", ".join(f"{label} {mark}" for label, mark in results.fingerprints.items())
    items = "".join(f"<dt>{escape(key)}</dt><dd>{escape(_told(value))}</dd>" for key, value in told.items())
    return f"<h3>How to repeat it</h3><p><code>{escape(results.command)}</code></p><dl>{items}</dl>"


def _told(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, default=str)


def _training(curves: Sequence[Curve]) -> str:
    if not curves:
        return ""
    shared: dict[str, list[Curve]] = {}
    for curve in curves:
        shared.setdefault(curve.judged_on, []).append(curve)
    charts = [
        _figure(
            learning_curves(judged_on, together, unit),
            f"Learning curves on {judged_on or 'the validation instances'}, by {unit}.",
        )
        for judged_on, together in shared.items()
        for unit in ("steps", "minutes")
    ]
    return (
        '<section aria-labelledby="training"><h2 id="training">Training</h2>'
        f'<div class="charts">{"".join(charts)}</div></section>'
    )


def _search(search: Search, at: str) -> str:
    """Return the table of a search, one row per trial, and its plot."""
    head = "".join(f'<th scope="col">{escape(word)}</th>' for word in search.head)
    rows = "".join(f"<tr>{''.join(f'<td>{escape(text)}</td>' for text in row)}</tr>" for row in search.rows)
    told = f"Trials of the search {search.name}"
    data = base64.b64encode(search.picture).decode()
    return (
        f'<section aria-labelledby="{at}"><h2 id="{at}">{escape(told)}</h2>'
        f'<div class="scroll" tabindex="0" role="region" aria-label="{escape(told)}">'
        f"<table><thead><tr>{head}</tr></thead><tbody>{rows}</tbody></table></div>"
        f'<img alt="Objective against each value that was searched." src="data:image/png;base64,{data}"></section>'
    )
