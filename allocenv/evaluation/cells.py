"""The cells of a results table: what the terminal, Markdown, LaTeX and the HTML report show for each method."""

from typing import NamedTuple

from allocenv.core.statistics import Interval
from allocenv.evaluation.result_data import ResultData
from allocenv.evaluation.summary import MethodSummary, choose_reference, gap_unit

NOT_RANKED = "–"  # in place of a comparison with an invalid method


class Cell(NamedTuple):
    """A cell, with the header of its column."""

    header: str
    text: str
    number: float | None = None  # the value to sort by; None in a text column
    interval: str = ""
    brief: bool = True  # whether the cell is also part of the format's short table

    @property
    def full_text(self) -> str:
        """The text, followed by the interval."""
        return f"{self.text} {self.interval}" if self.interval else self.text


def name_cell(summary: MethodSummary, warning: str | None) -> Cell:
    """Return the method's name, annotated with its number of training seeds and anything that went wrong."""
    remarks = []
    if summary.n_runs > 1:
        remarks.append(f"{summary.n_runs} seeds")
    if summary.n_out_of_time:
        remarks.append("out of time")
    if not summary.legal:
        remarks.append("ILLEGAL")
    if warning is not None:
        remarks.append(warning)

    text = f"{summary.method} ({', '.join(remarks)})" if remarks else summary.method
    return Cell("method", text)


def objective_cell(summary: MethodSummary) -> Cell:
    """Return the mean objective, with its interval over instances or its margin of error over training runs."""
    header = "objective (95 %)"
    mean, _, high = summary.objective
    if summary.n_runs > 1:
        return Cell(header, f"{mean:.4f} ± {high - mean:.4f}", mean)
    return _interval_cell(header, summary.objective, ".4f")


def general_cells(summary: MethodSummary, results: ResultData, reference: str | None) -> list[Cell]:
    """Return the cells common to all problems. Markdown shows the brief ones; the HTML report shows all."""
    comparisons = _comparison_cells(summary, results, choose_reference(results.final(), reference))
    if not summary.valid:
        comparisons = [cell._replace(text=NOT_RANKED, interval="") for cell in comparisons]

    return [
        objective_cell(summary),
        *comparisons,
        Cell("decisions", f"{summary.decisions:.1f}", summary.decisions, brief=False),
        Cell("time (s)", f"{summary.wall:.3g}", summary.wall),
        Cell("CPU time (s)", f"{summary.cpu:.3g}", summary.cpu),
        Cell("peak memory (MB)", f"{summary.peak_mb:.3g}", summary.peak_mb, brief=False),
    ]


def metric_cells(summary: MethodSummary, results: ResultData) -> list[Cell]:
    """Return the cells of the problem's own columns, such as `4.21 ± 0.03`. The brief ones appear in a terminal."""
    cells = []
    for column, metric in zip(results.columns, summary.metrics, strict=True):
        text = f"{metric.mean:,.{column.digits}f}"
        margin = round(metric.margin, column.digits)
        if margin > 0:
            text += f" ± {margin:,.{column.digits}f}"
        cells.append(Cell(column.header, text, metric.mean, brief=column.brief))
    return cells


def _comparison_cells(summary: MethodSummary, results: ResultData, reference: str) -> list[Cell]:
    """Return the cells that compare a method with the best known objectives, the reference and its own bounds."""
    unit = gap_unit(results)
    iqm = summary.gap_iqm
    iqm_range = f"[{unit.number(iqm.low)}, {unit.number(iqm.high)}]"
    win_rate = summary.improvement.mean

    return [
        Cell("gap to best", unit.text(summary.gap), summary.gap),
        Cell("IQM of gaps (95 %)", unit.text(iqm.mean), iqm.mean, iqm_range, brief=False),
        _interval_cell(f"difference to {reference}", summary.difference, "+.4f"),
        Cell(f"win rate against {reference}", f"{100 * win_rate:.0f} %", win_rate, brief=False),
        Cell("best or tied", f"{100 * summary.best_fraction:.0f} %", summary.best_fraction),
        Cell("proven optimal", f"{summary.n_proven}/{summary.n_plans}", summary.n_proven),
    ]


def _interval_cell(header: str, interval: Interval, number_format: str) -> Cell:
    mean, low, high = (format(value, number_format) for value in interval)
    has_spread = interval.low != interval.high  # a single measurement has no interval
    return Cell(header, mean, interval.mean, f"[{low}, {high}]" if has_spread else "")
