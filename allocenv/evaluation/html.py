"""Self-contained HTML page of evaluation results: summary, tables, charts, pictures and provenance.

Charts are SVG, whose lines and text take the page's colour. The palette is Okabe and Ito's (2008), which colour-blind
readers can distinguish; markers differ as well. Every figure in a chart is also in a table of the page.
"""

import base64
import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from pathlib import Path

from allocenv.core.results import Results
from allocenv.evaluation.benchmark import KINDS
from allocenv.evaluation.charts import Curve, by_instance_chart, learning_curves, profiles, quality_over_time
from allocenv.evaluation.summary import Line, gap_unit, lines
from allocenv.evaluation.tables import cells, faults, headers, title_of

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
