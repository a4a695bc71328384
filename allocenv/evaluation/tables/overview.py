"""Several evaluations in one table, with a line for each problem and agent. The terminal and the report share it."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from rich import box
from rich.console import Console
from rich.table import Table

from allocenv.core.reporting.decimals import decimals_beside, decimals_to_show, format_number
from allocenv.core.reporting.differences import format_margin, in_percent
from allocenv.core.reporting.statistics import Interval
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.advice import advice_on_undecided_agents
from allocenv.evaluation.analysis.recommendation import describe_recommendation
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, choose_reference, featured_methods, summarize
from allocenv.evaluation.tables.columns import NO_VALUE, name_cell, score_cell
from allocenv.evaluation.tables.text import cautions, describe_warnings, markdown_grid, wrap_sentences
from allocenv.utils.display.console import print_lines
from allocenv.utils.display.escaping import markdown_text
from allocenv.utils.display.spelling import shortest_names


class OverviewRow(NamedTuple):
    """An agent beside the method that it is compared with, which is usually the best heuristic."""

    problem: str
    results: ResultData
    agent: MethodSummary
    reference: MethodSummary

    @property
    def percent(self) -> Interval | None:
        """The difference in per cent, in its natural sign; None if there is none, or the reference's mean is zero."""
        if not self.agent.is_compared:
            return None
        return in_percent(self.agent.difference, self.reference.objective.mean, self.results.objective_label)

    def objective_of(self, method: MethodSummary) -> float:
        """Return a method's mean objective in its natural sign; NaN after an invalid plan."""
        return self.results.objective_label.natural(method.objective.mean) if method.legal else math.nan


def problem_labels(evaluations: Sequence[ResultData]) -> list[str]:
    """Return each evaluation's problem, with its parameters and its instances only where these tell it from another."""
    numbered = enumerate(evaluations, start=1)
    return shortest_names(
        [
            (each.problem, each.name, f"{each.name}: {each.subject}", f"{each.name} [{number}]")
            for number, each in numbered
        ]
    )


def overview_rows(results: ResultData, label: str, reference: str | None = None) -> list[OverviewRow]:
    """Return a row for each of the `featured_methods`. The `reference` applies if the evaluation has that method."""
    results = results.final()
    reference = choose_reference(results, reference if reference in results.methods else None)
    (baseline,) = (summary for summary in summarize(results, reference) if summary.method == reference)
    return [OverviewRow(label, results, agent, baseline) for agent in featured_methods(results, reference)]


def overview_headers(rows: Sequence[OverviewRow]) -> list[str]:
    """Return the names of the columns."""
    are_heuristics = all(row.reference.method in (*row.results.rules, row.agent.method) for row in rows)
    return [
        "problem",
        "best heuristic" if are_heuristics else "compared with",
        "agent",
        "objective",
        "score",
        "verdict",
        "n",
    ]


def overview_cells(row: OverviewRow) -> list[str]:
    """Return the texts of a row."""
    results, agent = row.results, row.agent
    decimals = decimals_beside([agent.objective.mean], row.reference.objective.mean)

    def objective(method: MethodSummary) -> str:
        return format_number(row.objective_of(method), decimals) if method.legal else "invalid"

    name = name_cell(agent, results, results.warnings.get(agent.method)).text
    if agent.kind == kinds.PRETRAINED != agent.method:
        name = f"{kinds.PRETRAINED} {name}"

    return [
        row.problem,
        NO_VALUE if row.reference.method == agent.method else f"{row.reference.method} {objective(row.reference)}",
        name,
        f"{objective(agent)} {results.objective_label.arrow}",
        score_cell(agent, results).text,
        verdict_text(row),
        f"{len(results.labels):,}",
    ]


def verdict_text(row: OverviewRow) -> str:
    """Return a verdict in words, such as `10.4 % ± 4.5 better`. A difference that decides never reads as zero."""
    verdict = row.agent.verdict
    if verdict is None:
        return NO_VALUE
    if verdict == "undecided":
        return "no clear difference"

    difference, unit = (row.percent, " %") if row.percent else (row.agent.difference, "")
    decimals = decimals_to_show(difference.mean, 1)
    return f"{format_number(abs(difference.mean), decimals)}{unit}{format_margin(difference, decimals)} {verdict}"


def overview_legend(rows: Sequence[OverviewRow]) -> list[str]:
    """Return the sentences that say what the data is, and explain the columns."""
    results_by_problem = {row.problem: row.results for row in rows}
    origins = {results.origin for results in results_by_problem.values()}

    sentences = []
    if len(origins) == 1 and all(origins):
        sentences.append(f"The n instances are {min(origins)}.")
    else:
        sentences += [f"{problem} has {each.origin}." for problem, each in results_by_problem.items() if each.origin]

    sentences += ["Score: 0 is the naive method, and 1 the best heuristic.", "± is half the 95 % interval."]
    if any(row.agent.kind == kinds.PRETRAINED for row in rows):
        sentences.append("A pretrained agent is a selected training, often a longer one.")

    objectives = "; ".join(f"{results.objective} ({problem})" for problem, results in results_by_problem.items())
    return [*sentences, f"The objectives, where ↓ means that lower is better: {objectives}."]


def print_evaluations(
    console: Console, evaluations: Sequence[ResultData], reference: str | None = None, command: Sequence[str] = ()
) -> None:
    """Print what could be misread in each evaluation, and then the table. `command` is for the advice below it."""
    rows = _all_rows(evaluations, reference)
    print_lines(console, _remarks(evaluations))
    console.print(_terminal_table(rows))
    print_lines(console, wrap_sentences(overview_legend(rows), console.width))

    labelled = list(zip(problem_labels(evaluations), evaluations, strict=True))
    advice = [(label, describe_recommendation(results)) for label, results in labelled]
    print_lines(console, [f"{label}: {sentence}" for label, sentence in advice if sentence])
    print_lines(console, advice_on_undecided_agents(labelled, reference, command))


def markdown_overview(evaluations: Sequence[ResultData]) -> str:
    """Return the table as Markdown, followed by its legend, the cautions and the warnings."""
    rows = _all_rows(evaluations, None)
    footer = " ".join([*overview_legend(rows), *_remarks(evaluations)])
    return f"{markdown_grid(overview_headers(rows), [*map(overview_cells, rows)])}\n\n{markdown_text(footer)}\n"


def _terminal_table(rows: Sequence[OverviewRow]) -> Table:
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, collapse_padding=True)
    problem, reference, agent, *figures = overview_headers(rows)
    table.add_column(problem, overflow="fold")
    table.add_column(reference, justify="right", overflow="fold")
    table.add_column(agent, overflow="fold")
    for header in figures:
        table.add_column(header, justify="right", no_wrap=True)

    for row in rows:
        table.add_row(*overview_cells(row), style="bold" if row.agent.kind == kinds.YOURS else None)
    return table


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
