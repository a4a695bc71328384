"""The end of `train --input`: which method to use on the user's data, and a small table that shows why."""

from collections.abc import Mapping

from rich.console import Console

from allocenv.core.reporting.decimals import format_number
from allocenv.core.reporting.differences import format_margin, in_percent
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.recommendation import TIE_SHARE, describe_recommendation
from allocenv.evaluation.analysis.summary import MethodSummary, default_reference, summarize
from allocenv.evaluation.results import Results
from allocenv.evaluation.tables.columns import NO_VALUE, name_cell, objective_cell
from allocenv.evaluation.tables.text import cautions, describe_warnings, wrap_sentences
from allocenv.utils.display.console import print_lines, summary_table

NO_HEURISTIC = (
    "Caution: this problem has no heuristic to compare with, so a better method may be missing from the table. "
    "To compare all methods, evaluate the run with --against all."
)


def print_answer(console: Console, results: Results, held_out: str, names: Mapping[str, str]) -> None:
    """Print the recommendation and the table.

    Args:
        console: where to print.
        results: the evaluation on the held-out data.
        held_out: that data in words, such as `the last 2 of 6 files`.
        names: the folder of each row's best run.
    """
    reference = default_reference(results)
    summaries = summarize(results, reference)
    (baseline,) = (summary for summary in summaries if summary.method == reference)

    title = f"Results on {held_out or 'the held-out data'}. Objective: {results.objective_label}."
    headers = ("method", "kind", "objective", f"vs. {reference}")
    rows = [_row(results, summary, baseline) for summary in summaries]

    uncertainty = f"One instance gives no confidence interval. Differences under {TIE_SHARE:.0%} count as ties."
    if len(results.labels) > 1:
        uncertainty = f"± is the 95% confidence interval over {len(results.labels)} instances."

    print_lines(console, ["", describe_recommendation(results, names), ""])
    print_lines(console, wrap_sentences([title], console.width))
    table = summary_table("", headers, rows)
    table.show_edge = False
    console.print(table)

    warnings = [f"Warning: {warning}" for warning in describe_warnings(results)]
    print_lines(console, [uncertainty, *cautions(results), *([] if results.rules else [NO_HEURISTIC]), *warnings])


def _row(results: Results, summary: MethodSummary, baseline: MethodSummary) -> list[str]:
    percent = in_percent(summary.difference, baseline.objective.mean, results.objective_label)

    difference = "" if summary is baseline else NO_VALUE
    if summary.is_compared and percent is not None:
        difference = f"{format_number(percent.mean, 1, '+')}%{format_margin(percent, 1)}"

    name = name_cell(summary, results, "NOT RANKED" if summary.method in results.warnings else None)
    return [name.text, kinds.label(summary.kind), objective_cell(summary, results).text, difference]
