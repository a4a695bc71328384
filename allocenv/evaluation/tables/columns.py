"""The cells of a results table: what the terminal, Markdown, LaTeX and the HTML report show for each method.

Summaries hold costs. Cells show them in the objective's natural sign.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from allocenv.agents.files.runs import CheckpointInfo
from allocenv.agents.files.step_unit import DECISIONS
from allocenv.agents.training.summary import describe_earlier_checkpoints
from allocenv.core.reporting.decimals import decimals_for, format_margin, format_number
from allocenv.core.reporting.differences import format_difference, format_tie
from allocenv.core.reporting.score import Verdict, score_decimals
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import MethodSummary, gap_unit, mean_cost, mean_gap, row_gaps, shown_summaries
from allocenv.evaluation.kinds import INITIAL
from allocenv.evaluation.tables.trainings import decisions_of
from allocenv.utils.frozen import computed_once

NO_VALUE = "–"
TIME = "time (s)"


class Difference(NamedTuple):
    """A difference to the reference method in words."""

    text: str  # such as `3.6% ± 1.2 better`
    verdict: Verdict | None = None
    tie: str = ""  # if the verdict is undecided, the ends of the interval, which the report shows in place of the text


class Cell(NamedTuple):
    """A cell, with the header of its column."""

    header: str
    text: str
    number: float | None = None  # the value to sort by; None in a text column
    interval: str = ""
    optional: bool = False  # whether its column is left out if all rows have the same text
    difference: Difference | None = None  # set if the cell shows one

    @property
    def full_text(self) -> str:
        """The text, followed by the interval."""
        return f"{self.text} {self.interval}" if self.interval else self.text


def name_cell(summary: MethodSummary, results: ResultData, warning: str | None, is_plain: bool = False) -> Cell:
    """Return the method's name, followed by the `remarks_on` it."""
    remarks = remarks_on(summary, results, warning, is_plain)
    return Cell("method", f"{summary.method} ({', '.join(remarks)})" if remarks else summary.method)


def checkpoint_remark(results: ResultData, method: str) -> str:
    """Return a remark if a trained agent plays with an earlier checkpoint than its last; otherwise nothing."""
    checkpoints = results.checkpoints.get(method, ())
    if _count_untrained(checkpoints) == len(checkpoints) or results.kinds.get(method) == INITIAL:
        return ""
    steps = [(checkpoint.step, checkpoint.last_step) for checkpoint in checkpoints]
    return describe_earlier_checkpoints(steps, checkpoints[0].unit)


def describe_checkpoints(results: ResultData) -> list[str]:
    """Return each `checkpoint_remark` as a sentence, for a table whose names have no room for it."""
    remarks = {each.method: checkpoint_remark(results, each.method) for each in shown_summaries(results)}
    return [f"{method}: {remark}." for method, remark in remarks.items() if remark]


def _count_untrained(checkpoints: Sequence[CheckpointInfo]) -> int:
    return sum(checkpoint.step == 0 and not checkpoint.has_init for checkpoint in checkpoints)


def remarks_on(summary: MethodSummary, results: ResultData, warning: str | None, is_plain: bool = False) -> list[str]:
    """Return a method's faults and, unless it `is_plain`, its number of training seeds and any earlier checkpoint."""
    checkpoints = results.checkpoints.get(summary.method, ())

    remarks = []
    if summary.n_runs > 1 and not is_plain:
        remarks.append(f"{summary.n_runs} seeds")
    if n_untrained := _count_untrained(checkpoints):
        remarks.append("UNTRAINED" if n_untrained == len(checkpoints) else f"{n_untrained} UNTRAINED")
    if not is_plain and (earlier := checkpoint_remark(results, summary.method)):
        remarks.append(earlier)
    if any(checkpoint.edited_code for checkpoint in checkpoints):
        remarks.append("file changed")
    if any(checkpoint.last_step < checkpoint.total_steps for checkpoint in checkpoints):
        remarks.append("unfinished")
    if summary.n_out_of_time:
        remarks.append("out of time")
    if not summary.legal:
        remarks.append("ILLEGAL")
    if warning is not None:
        remarks.append(warning)
    return remarks


def score_cell(summary: MethodSummary, results: ResultData) -> Cell:
    """Return the score. That of the naive method is 0 by definition, so it has no interval."""
    if summary.score is None:
        return Cell("score", NO_VALUE, math.nan)

    decimals = score_decimals(summary.score)
    margin = "" if summary.method == results.naive else format_margin(summary.score.margin, decimals)
    return Cell("score", format_number(summary.score.mean, decimals), summary.score.mean, margin)


def objective_cell(summary: MethodSummary, results: ResultData) -> Cell:
    """Return the mean objective. Its margin is over the instances or, if any method has several, the training runs."""
    if not summary.legal:  # an unfinished plan can cost less than any finished one
        return Cell("objective", NO_VALUE, math.nan)

    mean = results.objective_label.natural(summary.objective.mean)
    decimals = objective_decimals(results)
    has_margin = summary.n_runs > 1 or not _has_several_runs(results)
    margin = format_margin(summary.objective.margin, decimals) if has_margin else ""
    return Cell("objective", format_number(mean, decimals), mean, margin)


def decisions_cell(summary: MethodSummary, results: ResultData) -> Cell:
    """Return the length of an agent's training."""
    decisions = decisions_of(results, summary.method)
    return Cell(DECISIONS, "" if decisions is None else f"{decisions:,}", decisions or 0)


def gap_cell(summary: MethodSummary, results: ResultData) -> Cell:
    """Return the mean of the instances' gaps. With illegal plans, it is that of the others, which are counted."""
    unit = gap_unit(results)
    if summary.legal or not results.best_known or summary.method in results.warnings:
        return Cell("gap to best", unit.text(summary.gap) if summary.valid else NO_VALUE, summary.gap)

    legal_rows = [row for row in results.final().rows_of(summary.method) if row.legal]
    text = unit.text(mean_gap(row_gaps(results, legal_rows))) if legal_rows else NO_VALUE
    return Cell("gap to best", text, math.nan, interval=f"({len(legal_rows)}/{summary.n_plans})")


def excess_cells(summary: MethodSummary, results: ResultData) -> list[Cell]:
    """Return the excess of the mean objective over the mean of a user's bound, if there is one."""
    excess = results.excess(summary.objective.mean)
    if excess is None:
        return []
    return [Cell("excess", f"{100 * excess:.2f}%", excess) if summary.legal else Cell("excess", NO_VALUE, math.nan)]


def difference_of(summary: MethodSummary, results: ResultData, reference: str) -> Difference:
    """Return the paired difference to the reference method. That method itself has an empty one."""
    if summary.method == reference:
        return Difference("")
    if not (summary.is_compared and results.is_fair_to(summary.method) and results.is_fair_to(reference)):
        return Difference(NO_VALUE)

    difference = summary.difference
    reference_cost = mean_cost(results.final(), reference)
    text = format_difference(difference if summary.verdict else difference.mean, reference_cost)
    tie = format_tie(difference, reference_cost) if summary.verdict == "undecided" else ""
    return Difference(text, summary.verdict, tie)


def difference_cell(summary: MethodSummary, results: ResultData, reference: str) -> Cell:
    """Return the cell of `difference_of`."""
    difference = difference_of(summary, results, reference)
    number = math.nan if difference.text == NO_VALUE else summary.difference.mean
    return Cell(f"vs. {reference}", difference.text, number, difference=difference)


def main_cells(summary: MethodSummary, results: ResultData, reference: str) -> list[Cell]:
    """Return the cells that follow the method's name in every format."""
    return [
        Cell("kind", summary.kind),
        decisions_cell(summary, results),
        score_cell(summary, results),
        objective_cell(summary, results),
        *([gap_cell(summary, results)] if results.best_known else []),
        *excess_cells(summary, results),
        difference_cell(summary, results, reference),
        Cell(TIME, _seconds_text(summary.wall), summary.wall),
    ]


def metric_cells(summary: MethodSummary, results: ResultData, brief: bool = False) -> list[Cell]:
    """Return the cells of the problem's own columns; with `brief`, only those for a terminal."""
    cells = []
    for column, metric in zip(results.columns, summary.metrics, strict=True):
        margin = round(metric.margin, column.digits)
        interval = f"± {margin:,.{column.digits}f}" if margin > 0 else ""
        if column.brief or not brief:
            text = _blank_if_unknown(metric.mean, f",.{column.digits}f")
            is_optional = not (column.is_main or column.is_absolute)
            cells.append(Cell(column.header, text, metric.mean, interval, is_optional))
    return cells


def main_metric_cells(summary: MethodSummary, results: ResultData) -> list[Cell]:
    """Return the cells of those own columns that even the short table has."""
    cells = zip(results.columns, metric_cells(summary, results), strict=True)
    return [cell for column, cell in cells if column.is_main]


def proof_cell(summary: MethodSummary) -> Cell:
    """Return the number of plans that the method has proven optimal."""
    if summary.n_proven == 0:
        return Cell("proven optimal", "", 0)
    return Cell("proven optimal", f"{summary.n_proven}/{summary.n_plans}", summary.n_proven)


def detail_cells(summary: MethodSummary, results: ResultData) -> list[Cell]:
    """Return the cells that only the HTML report has room for."""
    unit = gap_unit(results)
    tally = " / ".join(map(str, summary.tally))
    rankings = [
        Cell("wins / ties / losses", tally if summary.is_compared else "", summary.win_rate),
        *([] if results.best_known else [gap_cell(summary, results)]),  # otherwise, it is among the main cells
        Cell("IQM of gaps", unit.text(summary.gap_iqm), summary.gap_iqm),
        Cell("best or tied", f"{100 * summary.best_fraction:.0f}%", summary.best_fraction),
    ]
    if not summary.valid:
        rankings = [cell._replace(text=NO_VALUE) for cell in rankings]

    costs = [
        Cell("decisions per episode", _blank_if_unknown(summary.decisions, ".1f"), summary.decisions),
        Cell("CPU time (s)", _seconds_text(summary.cpu), summary.cpu),
        Cell("peak memory (MB)", _blank_if_unknown(summary.peak_mb, ".3g"), summary.peak_mb),
    ]
    return [cell._replace(optional=True) for cell in (*rankings, *costs)]


def without_constant_columns(rows: Sequence[Sequence[Cell]]) -> list[list[Cell]]:
    """Return the rows without the columns that are empty, or optional and the same in several rows."""

    def is_informative(column: Sequence[Cell]) -> bool:
        texts = {cell.full_text for cell in column}
        is_constant = len(column) > 1 and len(texts) == 1
        return not texts <= {"", NO_VALUE} and not (column[0].optional and is_constant)

    columns = [column for column in zip(*rows, strict=True) if is_informative(column)]
    return [list(row) for row in zip(*columns, strict=True)]


@computed_once
def _has_several_runs(results: ResultData) -> bool:
    return any(row.run > 0 for row in results.rows)


@computed_once
def objective_decimals(results: ResultData) -> int:
    """Return the number of decimals with which all objectives of a table are shown."""
    return decimals_for(row.objective for row in results.rows)


def _seconds_text(seconds: float) -> str:
    """Return a time in at most six characters, without an exponent."""
    if seconds < 0.01:
        return f"{seconds:.4f}"
    return _blank_if_unknown(seconds, ".3g" if seconds < 100 else ".0f")


def _blank_if_unknown(value: float, spec: str) -> str:
    return "" if math.isnan(value) else format(value, spec)
