"""Results as a table with one row per method: for the terminal, as Markdown, and as LaTeX.

If the results have `columns` of their own, these replace the general columns.
"""

import math
from collections.abc import Sequence

import numpy as np
from rich.console import Console
from rich.table import Table

from allocenv.core.statistics import Interval
from allocenv.evaluation.cells import NOT_RANKED, Cell, general_cells, metric_cells, name_cell, objective_cell
from allocenv.evaluation.result_data import ResultData
from allocenv.evaluation.summary import MethodSummary, choose_reference, gap_unit, summarize
from allocenv.utils.console import report_console, summary_table
from allocenv.utils.errors import printable
from allocenv.utils.escaping import latex_text, markdown_code, markdown_text
from allocenv.utils.provenance import machine

# Differences in this range get six digits instead of four: for some objectives, 0.0001 is a large difference.
MIN_SMALL_DIFFERENCE = 5e-7
MAX_SMALL_DIFFERENCE = 1e-3


def print_table(results: ResultData, reference: str | None = None, console: Console | None = None) -> None:
    """Print the table, the notes of the evaluation, and a warning for each invalid method."""
    console = console or report_console()
    console.print(terminal_table(results, reference))

    for note in [*footnotes(results), *results.details.get("notes", ())]:
        console.print(note, soft_wrap=True)
    for warning in describe_invalid_methods(results):
        console.print(f"Warning: {warning}", soft_wrap=True)


def terminal_table(results: ResultData, reference: str | None = None) -> Table:
    """Return a `rich` table of the few columns that fit a terminal."""
    reference = choose_reference(results.final(), reference)
    rows = [_terminal_row(summary, results, reference) for summary in summarize(results, reference)]

    if not results.columns:
        caption = f"Gaps are to the best result on each instance, differences to {reference}.{_runs_note(results)}"
    elif len(results.seeds) > 1 or _runs_note(results):
        caption = f"{results.note} ±: half the 95 % interval over seeds."
    else:
        caption = results.note

    return summary_table(table_title(results), _headers(rows), _texts(rows), caption=caption)


def markdown_table(results: ResultData, reference: str | None = None) -> str:
    """Return the table as Markdown, followed by the command, the method of measurement and the machine."""
    rows = _document_rows(results, reference)
    alignments = ["---" if cell.number is None else "---:" for cell in rows[0]]
    table = "\n".join(map(_markdown_row, [_headers(rows), alignments, *_texts(rows)]))

    machine_name = results.provenance.get("machine") or machine()
    footer = f"{_describe_measurement(results)}; {machine_name}."
    if results.note:
        footer += f" {results.note}"
    footer = " ".join([footer + _runs_note(results), *footnotes(results)])
    return f"{table}\n\n{markdown_code(results.command)}; {markdown_text(footer)}\n"


def markdown_grid(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a Markdown table with names in its first column, and numbers in the others."""
    alignments = ["---", *["---:"] * (len(headers) - 1)]
    return "\n".join(map(_markdown_row, [headers, alignments, *rows]))


def latex_table(results: ResultData, reference: str | None = None) -> str:
    """Return the columns of the Markdown table as a LaTeX `tabular`, which needs the package booktabs."""
    rows = _document_rows(results, reference)
    alignments = "".join("l" if cell.number is None else "r" for cell in rows[0])

    lines = [
        f"% {printable(table_title(results))}",
        rf"\begin{{tabular}}{{{alignments}}}",
        r"\toprule",
        _latex_row(_headers(rows)),
        r"\midrule",
        *map(_latex_row, _texts(rows)),
        r"\bottomrule",
        r"\end{tabular}",
    ]
    return "\n".join(lines) + "\n"


def table_title(results: ResultData) -> str:
    """Return the problem, the instances, the seeds and the objective in one line."""
    size = _count_instances(results)
    if len(results.seeds) > 1:
        size += f", {len(results.seeds)} seeds"
    return f"{results.problem}, {results.subject}: {size}; {results.objective}"


def footnotes(results: ResultData) -> list[str]:
    """Return the sentences that belong under every table: the bound, and the solvers that ran out of time."""
    sentences = []
    if len(results.bounds) == len(results.labels):
        sentences.append(f"Bound: no method can have a mean objective below {np.mean([*results.bounds.values()]):.4f}.")

    for summary in summarize(results):
        if summary.n_out_of_time:
            sentences.append(
                f"{summary.method} ran out of time in {summary.n_out_of_time} of {summary.n_plans} runs, and then "
                "counts with the best plan that it had."
            )
    return sentences


def describe_invalid_methods(results: ResultData) -> list[str]:
    """Return a sentence for each warning, and for each method with an illegal plan."""
    sentences = [f"{method}: {warning.lower()}; it is not ranked." for method, warning in results.warnings.items()]

    for method in results.methods:
        illegal_rows = [row for row in results.rows if row.method == method and not row.legal]
        if not illegal_rows:
            continue

        n_instances = len({row.instance for row in illegal_rows})
        first = illegal_rows[0]
        example = f", such as {first.instance}, {first.refused}" if first.refused else ""
        sentences.append(f"{method}: ILLEGAL on {n_instances} of {len(results.labels)} instances{example}.")
    return sentences


def _terminal_row(summary: MethodSummary, results: ResultData, reference: str) -> list[Cell]:
    # The warning itself would make the column too wide; it is printed below the table.
    name = name_cell(summary, "NOT RANKED" if summary.method in results.warnings else None)
    if results.columns:
        brief_cells = [cell for cell in metric_cells(summary, results) if cell.brief]
        return [name, Cell("kind", summary.kind), *brief_cells, *_difference_cells(summary, results, reference)]

    gap = gap_unit(results).text(summary.gap) if summary.valid else NOT_RANKED
    difference = ""
    if summary.valid and summary.method != reference:
        difference = _difference_range(summary.difference, n_measurements=len(results.labels) * len(results.seeds))

    return [
        name,
        Cell("kind", summary.kind),
        Cell("objective", objective_cell(summary).text),
        Cell("gap to best", gap),
        Cell("difference (95 %)", difference),
        Cell("time (s)", f"{summary.wall:.3g}"),
    ]


def _difference_cells(summary: MethodSummary, results: ResultData, reference: str) -> list[Cell]:
    """Return the paired difference that follows a problem's own columns. A single instance has none."""
    if len(results.labels) == 1:
        return []

    text = ""
    if summary.valid and summary.method != reference:
        text = f"{summary.difference.low:+.3f} to {summary.difference.high:+.3f}"
    return [Cell(f"objective minus {reference} (95 %)", text)]


def _difference_range(difference: Interval, n_measurements: int) -> str:
    mean, low, high = difference
    digits = 6 if MIN_SMALL_DIFFERENCE < max(-low, high) < MAX_SMALL_DIFFERENCE else 4

    if low == high and n_measurements == 1:  # a single measurement has no interval
        return f"{mean:+.{digits}f}"
    return f"{low:+.{digits}f} to {high:+.{digits}f}"


def _document_rows(results: ResultData, reference: str | None) -> list[list[Cell]]:
    """Return the rows of the Markdown and LaTeX tables."""
    rows = []
    for summary in summarize(results, reference):
        name = name_cell(summary, results.warnings.get(summary.method))
        if results.columns:
            differences = _difference_cells(summary, results, choose_reference(results.final(), reference))
            rows.append([name, Cell("kind", summary.kind), *metric_cells(summary, results), *differences])
        else:
            brief_cells = [cell for cell in general_cells(summary, results, reference) if cell.brief]
            rows.append([name, Cell("kind", summary.kind), *brief_cells])
    return rows


def _headers(rows: Sequence[Sequence[Cell]]) -> list[str]:
    return [cell.header for cell in rows[0]]


def _texts(rows: Sequence[Sequence[Cell]]) -> list[list[str]]:
    return [[cell.full_text for cell in row] for row in rows]


def _markdown_row(texts: Sequence[str]) -> str:
    return f"| {' | '.join(map(markdown_text, texts))} |"


def _latex_row(texts: Sequence[str]) -> str:
    return " & ".join(map(latex_text, texts)) + r" \\"


def _count_instances(results: ResultData) -> str:
    n_instances = len(results.labels)
    return "1 instance" if n_instances == 1 else f"{n_instances} instances"


def _describe_measurement(results: ResultData) -> str:
    """Describe the sample that the numbers were measured on, and what their intervals mean."""
    n_seeds = len(results.seeds)
    if results.columns and n_seeds == 1:
        return f"{results.instances}; 1 seed"
    if results.columns:
        return f"{results.instances}; {n_seeds} seeds, ± is half the 95 % interval"

    sample = _count_instances(results)
    if n_seeds > 1:
        sample += f" with {n_seeds} seeds"
    resampling_unit = "instances" if len(results.labels) > 1 else "seeds"

    times = "times are measured"
    if any(math.isfinite(row.limit) for row in results.rows):
        times = "time limits count work done, so results repeat exactly; the times shown are measured"
    return f"{sample}, 95 % BCa bootstrap intervals over {resampling_unit}; {times}"


def _runs_note(results: ResultData) -> str:
    """Return a note (with a leading space) that explains multi-seed rows; empty if there are none."""
    if not any(row.run > 0 for row in results.rows):
        return ""
    return " ±: half the 95 % interval over training seeds; differences include it."
