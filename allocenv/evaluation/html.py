"""The self-contained HTML report of evaluations, training runs and hyperparameter searches.

This module prepares the values; `report.html.jinja` lays them out and escapes them.
"""

import base64
import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import jinja2

from allocenv.evaluation import charts, kinds
from allocenv.evaluation.cells import Cell, general_cells, metric_cells, name_cell, objective_cell
from allocenv.evaluation.charts import LearningCurve
from allocenv.evaluation.results import Results
from allocenv.evaluation.summary import MethodSummary, summarize
from allocenv.evaluation.tables import describe_invalid_methods, footnotes, table_title

TEMPLATE = "report.html.jinja"


@dataclass(frozen=True)
class SavedEvaluation:
    """The results of an evaluation, and the folder that holds its pictures."""

    results: Results
    folder: Path

    @property
    def title(self) -> str:
        """The problem and the instance set."""
        return f"{self.results.problem}: {self.results.subject}"

    def applicable_reference(self, reference: str | None) -> str | None:
        """Return the reference if it is one of this evaluation's methods, and otherwise None for the default."""
        return reference if reference in self.results.methods else None


@dataclass(frozen=True)
class TuningTrials:
    """The trials of `allocenv tune`: their table and their plot."""

    name: str
    headers: Sequence[str]
    rows: Sequence[Sequence[str]]
    png: bytes


class _Chart(NamedTuple):
    svg: str
    caption: str


class _Picture(NamedTuple):
    png: bytes
    caption: str


class _Section(NamedTuple):
    """The template's data for one evaluation."""

    title: str
    description: str
    overview: list[list[Cell]]  # its rows in the table at the top of the page
    warnings: list[str]
    notes: list[str]
    rows: list[list[Cell]]
    charts: list[_Chart]
    pictures: list[_Picture]
    command: str
    provenance: dict[str, str]


def render_report(
    evaluations: Sequence[SavedEvaluation],
    curves: Sequence[LearningCurve] = (),
    reference: str | None = None,
    searches: Sequence[TuningTrials] = (),
) -> str:
    """Return the HTML document.

    Args:
        evaluations: the evaluations to show, each in a section with its table, charts and pictures.
        curves: the learning curves of training runs.
        reference: the baseline for paired differences, in the evaluations that include this method.
        searches: the results of hyperparameter searches.
    """
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(Path(__file__).parent),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters["png_url"] = _png_url

    return environment.get_template(TEMPLATE).render(
        sections=[_section(evaluation, reference) for evaluation in evaluations],
        training_charts=_training_charts(curves),
        searches=searches,
    )


def _section(evaluation: SavedEvaluation, reference: str | None) -> _Section:
    results = evaluation.results
    reference = evaluation.applicable_reference(reference)
    summaries = summarize(results, reference)

    return _Section(
        title=evaluation.title,
        description=table_title(results),
        overview=_overview_rows(results),
        notes=[_explain_kinds(summaries), *footnotes(results), *results.details.get("notes", ())],
        warnings=describe_invalid_methods(results),
        rows=[_table_row(summary, results, reference) for summary in summaries],
        charts=_evaluation_charts(results, charts.methods_to_plot(summaries)),
        pictures=_read_pictures(evaluation),
        command=results.command,
        provenance=_provenance(results),
    )


def _overview_rows(results: Results) -> list[list[Cell]]:
    """Return a row for each of the user's agents, or else for the best method, beside the best of the other methods."""
    ranking = [summary for summary in summarize(results) if summary.kind != kinds.ORACLE] or summarize(results)
    subjects = [summary.method for summary in ranking if summary.kind == kinds.YOURS] or [ranking[0].method]
    rival = next((summary for summary in ranking if summary.valid and summary.method not in subjects), None)

    summaries = summarize(results, reference=rival.method if rival else None)
    return [_overview_row(summary, rival) for summary in summaries if summary.method in subjects]


def _overview_row(summary: MethodSummary, rival: MethodSummary | None) -> list[Cell]:
    return [
        Cell("method", f"{summary.method} ({summary.kind})"),
        objective_cell(summary),
        Cell("best other method", f"{rival.method} ({rival.kind})" if rival else "none"),
        objective_cell(rival)._replace(header="its objective") if rival else Cell("its objective", ""),
        Cell("result", _verdict(summary) if rival else ""),
    ]


def _verdict(summary: MethodSummary) -> str:
    """Return how a method compares with the reference, by the 95 % interval of their paired difference."""
    if not summary.valid:
        return "not valid"
    if summary.difference.high < 0:
        return "ahead"
    return "behind" if summary.difference.low > 0 else "a tie"


def _explain_kinds(summaries: Sequence[MethodSummary]) -> str:
    shown_kinds = {summary.kind for summary in summaries}
    return " ".join(f"{kind.capitalize()}: {text}." for kind, text in kinds.DESCRIPTIONS.items() if kind in shown_kinds)


def _table_row(summary: MethodSummary, results: Results, reference: str | None) -> list[Cell]:
    return [
        name_cell(summary, results.warnings.get(summary.method)),
        Cell("kind", summary.kind),
        *general_cells(summary, results, reference),
        *metric_cells(summary, results),
    ]


def _evaluation_charts(results: Results, methods: Sequence[str]) -> list[_Chart]:
    return [
        _Chart(charts.plot_gap_over_time(results, methods), "Quality against time: lower and further left is better."),
        _Chart(charts.plot_gaps_by_instance(results, methods), "Gaps, with one marker per instance."),
        _Chart(charts.plot_performance_profiles(results, methods), "Performance profiles: higher is better."),
    ]


def _training_charts(curves: Sequence[LearningCurve]) -> list[_Chart]:
    """Return two charts for each validation set: by steps and by minutes."""
    curves_by_set: dict[str, list[LearningCurve]] = {}
    for curve in curves:
        curves_by_set.setdefault(curve.validation_set, []).append(curve)

    training_charts = []
    for validation_set, group in curves_by_set.items():
        subject = f"Learning curves on {validation_set or 'the validation instances'}"
        training_charts.append(_Chart(charts.plot_learning_curves(group, "steps"), f"{subject}, by steps."))
        training_charts.append(_Chart(charts.plot_learning_curves(group, "minutes"), f"{subject}, by minutes."))
    return training_charts


def _read_pictures(evaluation: SavedEvaluation) -> list[_Picture]:
    """Return the evaluation's pictures, skipping any whose file no longer exists."""
    pictures = []
    for name, caption in evaluation.results.pictures.items():
        file = evaluation.folder / name
        if file.is_file():
            pictures.append(_Picture(file.read_bytes(), caption))
    return pictures


def _provenance(results: Results) -> dict[str, str]:
    """Return everything that is needed to reproduce the results, as text."""
    values = {
        **results.provenance,
        "parameters": dict(results.params) or "the defaults",
        "instances": ", ".join(f"{label} {fingerprint}" for label, fingerprint in results.fingerprints.items()),
    }
    return {key: value if isinstance(value, str) else json.dumps(value, default=str) for key, value in values.items()}


def _png_url(png: bytes) -> str:
    return f"data:image/png;base64,{base64.b64encode(png).decode()}"
