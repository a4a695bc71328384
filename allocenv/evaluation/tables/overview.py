"""Several evaluations in one table, with a line for each problem and agent. The terminal and the report share it."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rich import box
from rich.console import Console
from rich.table import Table

from allocenv.core.reporting.decimals import decimals_beside, format_number
from allocenv.core.reporting.differences import NOT_SIGNIFICANT, format_difference
from allocenv.core.reporting.score import verdict
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.advice import describe_recommendation
from allocenv.evaluation.analysis.result_data import SHOWN, ResultData
from allocenv.evaluation.analysis.summary import (
    MethodSummary,
    choose_reference,
    difference_between,
    featured_methods,
    find_reference,
    heuristic_of,
    summarize,
)
from allocenv.evaluation.tables.columns import NO_VALUE, describe_checkpoints, difference_of, remarks_on
from allocenv.evaluation.tables.sentences import (
    NOT_SIGNIFICANT_SENTENCE,
    describe_coverage,
    doubts,
)
from allocenv.evaluation.tables.text import markdown_grid, wrap_sentences
from allocenv.evaluation.tables.trainings import describe_differences, describe_lengths
from allocenv.utils.display.console import print_lines
from allocenv.utils.display.escaping import markdown_text
from allocenv.utils.display.spelling import shortest_names

TEXT_COLUMNS = ("problem", "objective", "agent")
# In this order, they give way if the table would wrap. The objectives then stand below it.
DISPENSABLE_COLUMNS = ("naive", "pretrained", "heuristic", "vs. naive", "objective")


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
        method, n_runs = self.agent.method, self.agent.n_runs
        faults = remarks_on(self.agent, self.results, self.results.warnings.get(method), is_plain=True)
        parts = [f"{n_runs} seeds", *faults] if n_runs > 1 else faults
        name = f"{method} ({', '.join(parts)})" if parts else method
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
    reference = choose_reference(results, reference and find_reference(results, reference))
    summaries = {summary.method: summary for summary in summarize(results, reference)}

    featured = featured_methods(results, reference)
    if shown := results.details.get(SHOWN):
        picked = [summaries[method] for method in shown if method != reference]
        featured = [summary for summary in picked if summary in featured] or picked[:1] or [summaries[reference]]
    own_agents = [summary for summary in featured if summary.kind == kinds.YOURS]
    pretrained = next((summary for summary in featured if summary.kind == kinds.PRETRAINED and own_agents), None)
    return [
        OverviewRow(label, results, agent, summaries[reference], summaries.get(results.naive), pretrained)
        for agent in own_agents or featured
    ]


def overview_of(rows: Sequence[OverviewRow]) -> Overview:
    """Return the table of these rows. It leaves out columns that would be empty, and names that say nothing."""
    reference = reference_role(rows)
    are_all_yours = all(row.agent.kind == kinds.YOURS for row in rows)
    result = "yours" if are_all_yours else "result"

    columns = {
        "problem": [row.problem for row in rows],
        "objective": [f"{row.results.objective} {row.results.objective_label.arrow}" for row in rows],
        "naive": [objective_text(row, row.naive) for row in rows],
        reference: [objective_text(row, row.reference) if row.has_reference else NO_VALUE for row in rows],
        "agent": [row.agent_name for row in rows],
        result: [objective_text(row, row.agent) for row in rows],
        "vs. naive": [_lead_over_naive(row) for row in rows],
        f"vs. {reference}": [difference_text(row) for row in rows],
        "pretrained": [objective_text(row, row.pretrained) for row in rows],
    }

    has_one_row_each = len({row.results.problem for row in rows}) == len(rows)
    if are_all_yours and has_one_row_each and all(row.agent_name == row.agent.method for row in rows):
        del columns["agent"]

    columns = {header: cells for header, cells in columns.items() if set(cells) != {NO_VALUE}}
    texts = [list(cells) for cells in zip(*columns.values(), strict=True)]
    return Overview(list(columns), texts, _legend(rows))


def difference_text(row: OverviewRow) -> str:
    """Return the agent's difference to the row's reference, such as `10.4% ± 4.5 better`."""
    return difference_of(row.agent, row.results, row.reference.method).text or NO_VALUE


def describe_result(row: OverviewRow) -> str:
    """Return a sentence with the agent's verdict, and the two objectives behind it; empty without a verdict."""
    relations = {"better": "beats", "worse": "loses to", "undecided": "ties with"}
    agent, results = row.agent, row.results
    if agent.verdict is None:
        return ""

    subjects = {kinds.YOURS: f"Your agent {agent.method}", kinds.PRETRAINED: "The pretrained agent"}
    is_named = agent.kind == kinds.PRETRAINED != agent.method
    subject = subjects.get(agent.kind, row.agent_name) + (f" {agent.method}" if is_named else "")
    whose = (
        f"the mean {results.objective} of its {agent.n_runs} seeds" if agent.n_runs > 1 else f"its {results.objective}"
    )
    own, other = (objective_text(row, method) for method in (agent, row.reference))

    difference = difference_of(agent, results, row.reference.method)
    sample = f"{len(results.labels):,} instances"
    if results.n_independent < len(results.labels):
        sample += f", which count as {results.n_independent:,}"
    return (
        f"{subject} {relations[agent.verdict]} {row.reference.method}: {whose} is {own} against {other} "
        f"({difference.tie or difference.text}, on {sample})."
    )


def print_evaluations(console: Console, evaluations: Sequence[ResultData], reference: str | None = None) -> None:
    """Print the table, what could be misread in each evaluation, and any advice."""
    overview = overview_of_all(evaluations, reference)
    console.print(terminal_table(overview, console.width))
    print_lines(console, ["", *wrap_sentences(overview.legend, console.width), *remarks(evaluations)])

    for label, results in zip(problem_labels(evaluations), evaluations, strict=True):
        if advice := describe_recommendation(results):
            print_lines(console, [f"{label}: {advice}"])


def markdown_overview(evaluations: Sequence[ResultData]) -> str:
    """Return the table as Markdown, followed by its legend, the cautions and the warnings."""
    overview = overview_of_all(evaluations)
    footer = " ".join([*overview.legend, *remarks(evaluations)])
    return f"{markdown_grid(overview.headers, overview.rows)}\n\n{markdown_text(footer)}\n"


def overview_of_all(evaluations: Sequence[ResultData], reference: str | None = None) -> Overview:
    """Return the table of these evaluations."""
    labelled = zip(evaluations, problem_labels(evaluations), strict=True)
    return overview_of([row for results, label in labelled for row in overview_rows(results, label, reference)])


def objective_text(row: OverviewRow, method: MethodSummary | None) -> str:
    """Return a method's mean objective, with enough decimals to tell the row's agent from its reference."""
    if method is None:
        return NO_VALUE
    if not method.legal:
        return "invalid"

    decimals = decimals_beside([row.agent.objective.mean], row.reference.objective.mean)
    return format_number(row.results.objective_label.natural(method.objective.mean), decimals)


def _lead_over_naive(row: OverviewRow) -> str:
    """Return the agent's difference to the naive baseline. It is usually so large that it needs no interval."""
    results, agent, naive = row.results, row.agent, row.naive
    if naive is None or naive.method == row.reference.method or not naive.valid or difference_text(row) == NO_VALUE:
        return NO_VALUE

    difference = difference_between(results, agent.method, naive.method)
    is_doubtful = agent.verdict is not None and verdict(difference) == "undecided"
    return format_difference(difference.mean, naive.objective.mean) + (NOT_SIGNIFICANT if is_doubtful else "")


def _legend(rows: Sequence[OverviewRow]) -> list[str]:
    """Return the sentences that say what the data is, and explain the marks."""
    sentences = describe_rows(rows)
    if any(text.endswith(NOT_SIGNIFICANT) for row in rows for text in (difference_text(row), _lead_over_naive(row))):
        sentences.append(NOT_SIGNIFICANT_SENTENCE)
    return sentences


def describe_rows(rows: Sequence[OverviewRow]) -> list[str]:
    """Return the sentences on the data, the references and what the intervals cover."""
    origins = {row.problem: row.results.origin or "data of unknown origin" for row in rows}
    sentences = [f"Tested on {_with_their_problems(origins)}."]
    if any(row.problem.startswith(f"{row.results.name} [") for row in rows):
        sentences.append("Numbers in brackets mark separate evaluations of one problem.")

    references = {row.problem: row.reference.method for row in rows if row.has_reference}
    if references and not _are_all_against_heuristics(rows):
        sentences.append(f"The reference is {_with_their_problems(references)}.")

    if any(row.agent.verdict for row in rows):
        sentences.append(describe_coverage([row.results for row in rows]))
    return sentences


def reference_role(rows: Sequence[OverviewRow]) -> str:
    """Return the header for the rows' references: `heuristic` only if each of them is the method that scores 1."""
    return "heuristic" if _are_all_against_heuristics(rows) else "reference"


def _are_all_against_heuristics(rows: Sequence[OverviewRow]) -> bool:
    return all(row.reference.method == heuristic_of(row.results) for row in rows)


def _with_their_problems(text_by_problem: Mapping[str, str]) -> str:
    """Return each distinct text once, as in `greedy (vm, task), heat (storage)`. A single one needs no problems."""
    problems_by_text: dict[str, list[str]] = {}
    for problem, text in text_by_problem.items():
        problems_by_text.setdefault(text, []).append(problem)

    if len(problems_by_text) == 1:
        return next(iter(problems_by_text))
    return ", ".join(f"{text} ({', '.join(problems)})" for text, problems in problems_by_text.items())


def terminal_table(overview: Overview, width: int) -> Table:
    """Return the table for a terminal of this width, without the columns that must give way."""
    columns = dict(zip(overview.headers, zip(*overview.rows, strict=True), strict=True))
    for header in DISPENSABLE_COLUMNS:
        if sum(max(map(len, (name, *cells))) + 2 for name, cells in columns.items()) - 2 > width:
            columns.pop(header, None)

    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, collapse_padding=True)
    if "objective" not in columns:
        objectives = dict(row[:2] for row in overview.rows)
        table.caption = f"\nObjectives: {_with_their_problems(objectives)}."
        table.caption_justify, table.caption_style = "left", "none"

    for header in columns:
        if header in TEXT_COLUMNS:
            table.add_column(header, overflow="fold")
        else:
            table.add_column(header, justify="right", no_wrap=True)

    for cells in zip(*columns.values(), strict=True):
        table.add_row(*cells)
    return table


def remarks(evaluations: Sequence[ResultData]) -> list[str]:
    """Return how the trainings differ, the cautions on the table's rows and all warnings, each after its problem."""
    lines = []
    for label, results in zip(problem_labels(evaluations), evaluations, strict=True):
        trainings = [*describe_lengths(results), *describe_differences(results), *describe_checkpoints(results)]
        lines += [f"{label} | {sentence}" for sentence in (*trainings, *doubts(results))]
    return lines
