"""Several evaluations in one table, with a row for each problem and agent."""

import math
from collections.abc import Sequence

from rich.console import Console

from allocenv.core.reporting.overview import (
    LEGEND,
    MethodResult,
    OverviewRow,
    overview_cells,
    overview_headers,
    print_overview,
    shortest_names,
)
from allocenv.evaluation.analysis.advice import advice_on_undecided_agents
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, choose_reference, featured_methods, summarize
from allocenv.evaluation.tables.columns import name_cell
from allocenv.evaluation.tables.text import cautions, describe_warnings, markdown_grid
from allocenv.utils.console import print_lines
from allocenv.utils.escaping import markdown_text


def problem_labels(evaluations: Sequence[ResultData]) -> list[str]:
    """Return each evaluation's problem, with its parameters and its instances only where these tell it from another."""
    return shortest_names([(each.problem, each.name, f"{each.name}: {each.subject}") for each in evaluations])


def overview_rows(results: ResultData, label: str, reference: str | None = None) -> list[OverviewRow]:
    """Return a row for each of the `featured_methods`. The `reference` applies if the evaluation has that method."""
    results = results.final()
    reference = choose_reference(results, reference if reference in results.methods else None)
    summaries = {summary.method: summary for summary in summarize(results, reference)}

    def result_of(summary: MethodSummary) -> MethodResult:
        name = name_cell(summary, results, results.warnings.get(summary.method)).text
        return MethodResult(name, summary.objective.mean if summary.legal else math.inf)

    return [
        OverviewRow(
            problem=label,
            objective=results.objective_label,
            n_instances=len(results.labels),
            agent=result_of(summary),
            naive=result_of(summaries[results.naive]) if results.naive in summaries else None,
            reference=None if summary.method == reference else result_of(summaries[reference]),
            is_best_rule=reference in (*results.rules, summary.method),
            difference=summary.difference if summary.verdict else None,
        )
        for summary in featured_methods(results, reference)
    ]


def print_evaluations(
    console: Console, evaluations: Sequence[ResultData], reference: str | None = None, command: Sequence[str] = ()
) -> None:
    """Print what could be misread in each evaluation, and then the table. `command` is for the advice below it."""
    print_lines(console, _remarks(evaluations))
    print_overview(console, _all_rows(evaluations, reference))

    labelled = list(zip(problem_labels(evaluations), evaluations, strict=True))
    print_lines(console, advice_on_undecided_agents(labelled, reference, command))


def markdown_overview(evaluations: Sequence[ResultData]) -> str:
    """Return the table as Markdown, followed by its legend, the cautions and the warnings."""
    rows = _all_rows(evaluations, None)
    texts = [[", ".join(filter(None, cell)).replace(", ±", " ±") for cell in cells] for cells in overview_cells(rows)]

    footer = " ".join([LEGEND, *_remarks(evaluations)])
    return f"{markdown_grid(overview_headers(rows), texts)}\n\n{markdown_text(footer)}\n"


def _all_rows(evaluations: Sequence[ResultData], reference: str | None) -> list[OverviewRow]:
    labelled = zip(evaluations, problem_labels(evaluations), strict=True)
    return [row for results, label in labelled for row in overview_rows(results, label, reference)]


def _remarks(evaluations: Sequence[ResultData]) -> list[str]:
    """Return the cautions that concern the table's rows, and all warnings, each after the name of its problem."""
    lines = []
    for label, results in zip(problem_labels(evaluations), evaluations, strict=True):
        methods = [summary.method for summary in featured_methods(results)]
        warnings = [f"Warning: {warning}" for warning in describe_warnings(results)]
        lines += [f"{label} | {sentence}" for sentence in (*cautions(results, methods), *warnings)]
    return lines
