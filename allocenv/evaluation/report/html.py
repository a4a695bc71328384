"""The self-contained HTML report of evaluations, training runs and hyperparameter searches.

This module prepares the values; `report.html.jinja` lays them out and escapes them.
"""

import base64
import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, NamedTuple

import jinja2

from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.advice import advice_on_undecided
from allocenv.evaluation.analysis.summary import MethodSummary, choose_reference, default_reference, summarize
from allocenv.evaluation.report import charts
from allocenv.evaluation.report.charts import CurveGroup, Styles
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables.columns import (
    Cell,
    comparison_cells,
    detail_cells,
    main_cells,
    metric_cells,
    name_cell,
    objective_cell,
    proof_cell,
    score_cell,
    without_constant_columns,
)
from allocenv.evaluation.tables.text import count_instances, describe_warnings, footnotes, legend, table_title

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
    curves: Sequence[CurveGroup] = (),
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

    styles = charts.assign_styles(curves, [summarize(evaluation.results) for evaluation in evaluations])
    return environment.get_template(TEMPLATE).render(
        sections=[_section(evaluation, reference, styles) for evaluation in evaluations],
        summary_charts=_score_charts(evaluations, styles) + _training_charts(curves, "decisions", styles),
        training_charts=_training_charts(curves, "minutes", styles),
        searches=searches,
    )


def _section(evaluation: SavedEvaluation, reference: str | None, styles: Styles) -> _Section:
    results = evaluation.results
    reference = choose_reference(results.final(), evaluation.applicable_reference(reference))
    summaries = summarize(results, reference)
    notes = [" ".join(legend(results, reference)), *advice_on_undecided(results, reference)]
    notes += [_explain_kinds(summaries), results.note, *footnotes(results)]

    return _Section(
        title=evaluation.title,
        description=table_title(results),
        overview=_overview_rows(results),
        notes=list(filter(None, notes)),
        warnings=describe_warnings(results),
        rows=without_constant_columns([_table_row(summary, results, reference) for summary in summaries]),
        charts=_evaluation_charts(results, charts.methods_to_plot(summaries), styles),
        pictures=_read_pictures(evaluation),
        command=results.command,
        provenance=_provenance(results),
    )


def _overview_rows(results: Results) -> list[list[Cell]]:
    """Return a row for each of the user's agents, or else for the best non-oracle method, beside the best rule."""
    reference = default_reference(results.final())
    summaries = summarize(results, reference)
    rival = next(summary for summary in summaries if summary.method == reference)

    subjects = [summary for summary in summaries if summary.kind == kinds.YOURS]
    others = [summary for summary in summaries if summary.kind != kinds.ORACLE and summary is not rival]
    return [_overview_row(summary, rival, results) for summary in subjects or others[:1] or [rival]]


def _overview_row(summary: MethodSummary, rival: MethodSummary, results: Results) -> list[Cell]:
    difference, verdict = comparison_cells(summary, results, rival.method)
    return [
        Cell("measure", str(results.objective_label)),
        Cell("sample", count_instances(results)),
        name_cell(summary, results, results.warnings.get(summary.method)),
        score_cell(summary, results),
        objective_cell(summary, results),
        Cell("compared with", "" if summary is rival else name_cell(rival, results, None).text),
        difference._replace(header="difference"),
        verdict,
    ]


def _explain_kinds(summaries: Sequence[MethodSummary]) -> str:
    shown_kinds = {summary.kind for summary in summaries}
    return " ".join(f"{kind.capitalize()}: {text}." for kind, text in kinds.DESCRIPTIONS.items() if kind in shown_kinds)


def _table_row(summary: MethodSummary, results: Results, reference: str) -> list[Cell]:
    return [
        name_cell(summary, results, results.warnings.get(summary.method)),
        *main_cells(summary, results, reference),
        proof_cell(summary),
        *metric_cells(summary, results),
        *detail_cells(summary, results, reference),
    ]


def _evaluation_charts(results: Results, methods: Sequence[str], styles: Styles) -> list[_Chart]:
    return [
        _Chart(
            charts.plot_gap_over_time(results, methods, styles),
            "Quality against time: lower and further left is better.",
        ),
        _Chart(charts.plot_gaps_by_instance(results, methods, styles), "Gaps, with one marker per instance."),
        _Chart(charts.plot_performance_profiles(results, methods, styles), "Performance profiles: higher is better."),
    ]


def _score_charts(evaluations: Sequence[SavedEvaluation], styles: Styles) -> list[_Chart]:
    """Return a chart for each evaluation that has scores."""
    score_charts = []
    for evaluation in evaluations:
        scores = {summary.method: summary.score for summary in summarize(evaluation.results) if summary.score}
        if scores:
            scores[evaluation.results.naive] = Interval(0.0, 0.0, 0.0)  # by definition
            caption = f"{evaluation.title}. The lines are 95 % intervals of the difference to the best rule."
            score_charts.append(_Chart(charts.plot_scores(evaluation.title, scores, styles), caption))
    return score_charts


def _training_charts(
    groups: Sequence[CurveGroup], unit: Literal["decisions", "minutes"], styles: Styles
) -> list[_Chart]:
    """Return a chart for each validation set."""
    training_charts = []
    for group in groups:
        caption = f"Validation of {group.setting}, with the baselines on the same instances."
        if any(curve.n_seeds > 1 for curve in group.curves):
            caption += " A band is the 95 % interval over the seeds."
        training_charts.append(_Chart(charts.plot_learning_curves(group, unit, styles), caption))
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
