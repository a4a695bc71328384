"""Several evaluations in one table, with a line for each problem and agent. The terminal and the report share it."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rich import box
from rich.console import Console
from rich.table import Table

from allocenv.core.reporting.decimals import decimals_beside, decimals_to_show, format_number
from allocenv.core.reporting.differences import format_margin, in_percent
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.advice import advice_on_undecided_agents
from allocenv.evaluation.analysis.recommendation import describe_recommendation
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, choose_reference, featured_methods, summarize
from allocenv.evaluation.tables.columns import NO_VALUE, name_cell
from allocenv.evaluation.tables.text import (
    INTERVAL_SENTENCE,
    UNDECIDED_SENTENCE,
    cautions,
    describe_warnings,
    markdown_grid,
    wrap_sentences,
)
from allocenv.utils.display.console import print_lines
from allocenv.utils.display.escaping import markdown_text
from allocenv.utils.display.spelling import shortest_names

TEXT_COLUMNS = ("problem", "objective", "agent")


class OverviewRow(NamedTuple):
    """An agent beside the methods that it is compared with.

    Attributes:
        problem: the label of the evaluation.
        results: the evaluation.
        agent: one of the user's agents or, if there are none, another method.
        reference: the method that the verdicts refer to, which is usually the best heuristic.
        naive: the naive baseline, if it has played.
        pretrained: the pretrained agent, if it has played beside one of the user's.
    """

    problem: str
    results: ResultData
    agent: MethodSummary
    reference: MethodSummary
    naive: MethodSummary | None
    pretrained: MethodSummary | None

    @property
    def has_reference(self) -> bool:
        """Whether there is another method to compare the agent with."""
        return self.reference.method != self.agent.method

    @property
    def agent_name(self) -> str:
        """The agent's name, with its number of seeds and anything that went wrong."""
        name = name_cell(self.agent, self.results, self.results.warnings.get(self.agent.method)).text
        return f"{kinds.PRETRAINED} {name}" if self.agent.kind == kinds.PRETRAINED != self.agent.method else name


class Overview(NamedTuple):
    """The texts of the table."""

    headers: list[str]
    rows: list[list[str]]
    legend: list[str]  # sentences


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
    """Return a row for each of the user's agents or, without any, for each of the `featured_methods`.

    The `reference` applies if the evaluation has that method.
    """
    results = results.final()
    reference = choose_reference(results, reference if reference in results.methods else None)
    summaries = {summary.method: summary for summary in summarize(results, reference)}

    featured = featured_methods(results, reference)
    own_agents = [summary for summary in featured if summary.kind == kinds.YOURS]
    pretrained = next((summary for summary in featured if summary.kind == kinds.PRETRAINED and own_agents), None)
    return [
        OverviewRow(label, results, agent, summaries[reference], summaries.get(results.naive), pretrained)
        for agent in own_agents or featured
    ]


def overview_of(rows: Sequence[OverviewRow]) -> Overview:
    """Return the table of these rows. It leaves out columns that would be empty, and names that say nothing."""
    reference = "heuristic" if all(row.reference.method in row.results.rules for row in rows) else "reference"
    are_all_yours = all(row.agent.kind == kinds.YOURS for row in rows)
    result = "yours" if are_all_yours else "result"

    columns = {
        "problem": [row.problem for row in rows],
        "objective": [f"{row.results.objective} {row.results.objective_label.arrow}" for row in rows],
        "naive": [_objective_text(row, row.naive) for row in rows],
        reference: [_objective_text(row, row.reference) if row.has_reference else NO_VALUE for row in rows],
        "agent": [row.agent_name for row in rows],
        result: [_objective_text(row, row.agent) for row in rows],
        f"vs. {reference}": [verdict_text(row, row.agent) for row in rows],
        "pretrained": [verdict_text(row, row.pretrained, with_margin=False) for row in rows],
    }

    has_one_row_each = len({row.problem for row in rows}) == len(rows)
    if are_all_yours and has_one_row_each and all(row.agent_name == row.agent.method for row in rows):
        del columns["agent"]

    columns = {header: cells for header, cells in columns.items() if set(cells) != {NO_VALUE}}
    return Overview(
        list(columns), [list(cells) for cells in zip(*columns.values(), strict=True)], _legend(rows, reference)
    )


def verdict_text(row: OverviewRow, method: MethodSummary | None, with_margin: bool = True) -> str:
    """Return a method's difference to the row's reference and its verdict, such as `10.4% ± 4.5 better`.

    `undecided` gives no direction, so its difference has a sign.
    """
    if method is None or not method.is_compared:
        return NO_VALUE

    percent = in_percent(method.difference, row.reference.objective.mean, row.results.objective_label)
    difference, unit = (percent, "%") if percent else (method.difference, "")
    mean = percent.mean if percent else row.results.objective_label.natural(difference.mean)

    is_significant = method.verdict in ("better", "worse")
    decimals = decimals_to_show(mean, 1) if is_significant else 1  # such a difference never reads as zero
    size = f"{format_number(abs(mean), decimals)}{unit}"
    signed_size = f"{format_number(mean, decimals, '+')}{unit}"
    margin = format_margin(difference, decimals) if with_margin else ""

    if method.verdict is None:
        return signed_size
    if is_significant:
        return f"{size}{margin} {method.verdict}"
    return f"{signed_size}{margin}, undecided"


def describe_result(row: OverviewRow) -> str:
    """Return a sentence with the agent's verdict, and the two objectives behind it; empty without a verdict."""
    relations = {"better": "beats", "worse": "is behind", "undecided": "is not clearly different from"}
    if row.agent.verdict is None:
        return ""

    subject = f"Your agent {row.agent.method}" if row.agent.kind == kinds.YOURS else row.agent_name
    own, other = (_objective_text(row, method) for method in (row.agent, row.reference))
    return (
        f"{subject} {relations[row.agent.verdict]} {row.reference.method}: its {row.results.objective} is {own} "
        f"against {other} ({verdict_text(row, row.agent)}, on {len(row.results.labels):,} instances)."
    )


def print_evaluations(console: Console, evaluations: Sequence[ResultData], reference: str | None = None) -> None:
    """Print what could be misread in each evaluation, and then the table and the recommendations."""
    overview = _overview_of_all(evaluations, reference)
    print_lines(console, _remarks(evaluations))
    console.print(_terminal_table(overview))
    print_lines(console, ["", *wrap_sentences(overview.legend, console.width)])

    labelled = list(zip(problem_labels(evaluations), evaluations, strict=True))
    advice = [(label, describe_recommendation(results)) for label, results in labelled]
    print_lines(console, [f"{label}: {sentence}" for label, sentence in advice if sentence])
    print_lines(console, advice_on_undecided_agents(labelled, reference))


def markdown_overview(evaluations: Sequence[ResultData]) -> str:
    """Return the table as Markdown, followed by its legend, the cautions and the warnings."""
    overview = _overview_of_all(evaluations, None)
    footer = " ".join([*overview.legend, *_remarks(evaluations)])
    return f"{markdown_grid(overview.headers, overview.rows)}\n\n{markdown_text(footer)}\n"


def _overview_of_all(evaluations: Sequence[ResultData], reference: str | None) -> Overview:
    labelled = zip(evaluations, problem_labels(evaluations), strict=True)
    return overview_of([row for results, label in labelled for row in overview_rows(results, label, reference)])


def _objective_text(row: OverviewRow, method: MethodSummary | None) -> str:
    """Return a method's mean objective, with enough decimals to tell the row's agent from its reference."""
    if method is None:
        return NO_VALUE
    if not method.legal:
        return "invalid"

    decimals = decimals_beside([row.agent.objective.mean], row.reference.objective.mean)
    return format_number(row.results.objective_label.natural(method.objective.mean), decimals)


def _legend(rows: Sequence[OverviewRow], reference: str) -> list[str]:
    """Return the sentences that say what the data is, and explain the columns."""
    references = {row.problem: row.reference.method for row in rows if row.has_reference}

    sentences = [
        _describe_data({row.problem: row.results for row in rows}),
        "↑ means higher is better, and ↓ means lower is better.",
        INTERVAL_SENTENCE,
    ]
    if any(method and method.verdict == "undecided" for row in rows for method in (row.agent, row.pretrained)):
        sentences.append(UNDECIDED_SENTENCE)
    if references:
        names = ", ".join(f"{name} ({problem})" for problem, name in references.items())
        sentences.append(f"{reference.capitalize()}s: {names}.")
    if any(row.pretrained or row.agent.kind == kinds.PRETRAINED for row in rows):
        sentences.append(f"The pretrained agent ships with allocenv and is also compared with the {reference}.")
        sentences.append("We selected it from our own runs, many of which trained for longer than the default.")
    return sentences


def _describe_data(results: Mapping[str, ResultData]) -> str:
    """Return a sentence with the number of each problem's test instances, and their origin."""
    sizes = {problem: f"{len(each.labels):,}" for problem, each in results.items()}
    origins = {each.origin for each in results.values()}
    if len(origins) > 1:
        parts = [
            f"{sizes[problem]} for {problem} ({each.origin or 'unknown origin'})" for problem, each in results.items()
        ]
        return f"Test instances: {', '.join(parts)}."

    (origin,) = origins
    return f"Test instances per problem: {_usually(sizes)}" + (f", from {origin}." if origin else ".")


def _usually(values: Mapping[str, str]) -> str:
    """Return the most common of the problems' values, followed by any others, such as `100 (200 for task)`."""
    ((usual, _),) = Counter(values.values()).most_common(1)
    exceptions = [f"{value} for {problem}" for problem, value in values.items() if value != usual]
    return f"{usual} ({', '.join(exceptions)})" if exceptions else usual


def _terminal_table(overview: Overview) -> Table:
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, collapse_padding=True)
    for header in overview.headers:
        if header in TEXT_COLUMNS:
            table.add_column(header, overflow="fold")
        else:
            table.add_column(header, justify="right", no_wrap=True)

    for cells in overview.rows:
        table.add_row(*cells)
    return table


def _remarks(evaluations: Sequence[ResultData]) -> list[str]:
    """Return the cautions that concern the table's rows, and all warnings, each after the name of its problem."""
    lines = []
    for label, results in zip(problem_labels(evaluations), evaluations, strict=True):
        methods = [summary.method for summary in featured_methods(results)]
        warnings = [f"Warning: {warning}" for warning in describe_warnings(results)]
        lines += [f"{label} | {sentence}" for sentence in (*cautions(results, methods), *warnings)]
    return lines
