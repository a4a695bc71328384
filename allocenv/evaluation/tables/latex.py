"""Results as a table for a paper, with plain names and one kind of interval: that of a paired difference."""

import textwrap
from collections.abc import Iterable

from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import (
    MethodSummary,
    best_rule,
    choose_reference,
    scale_of,
    shown_summaries,
    summarize,
)
from allocenv.evaluation.tables.columns import NO_VALUE, Cell, main_cells, name_cell, without_constant_columns
from allocenv.evaluation.tables.sentences import (
    NOT_SIGNIFICANT_SENTENCE,
    PARTIAL_GAP,
    count_instances,
    interval_units,
    origin_ending,
    setting_sentences,
    table_title,
)
from allocenv.utils.display.escaping import latex_text
from allocenv.utils.errors import printable

NOTE_WIDTH = 80  # characters; a longer line would widen the table


def latex_table(results: ResultData, reference: str | None = None) -> str:
    """Return a `tabular`, with a note that explains its figures. It needs the package booktabs."""
    results = results.final()
    reference = choose_reference(results, reference)
    rows = without_constant_columns(
        [_row(summary, results, reference) for summary in shown_summaries(results, reference)]
    )
    alignments = "".join("l" if cell.number is None or cell.header == "score" else "r" for cell in rows[0])
    note_lines = map(_with_plus_minus, textwrap.wrap(_note(results, reference), NOTE_WIDTH, break_on_hyphens=False))

    lines = [
        f"% {printable(table_title(results))}",
        rf"\begin{{tabular}}{{{alignments}}}",
        r"\toprule",
        _line(latex_text(cell.header) for cell in rows[0]),
        r"\midrule",
        *(_line(map(_cell_text, row)) for row in rows),
        r"\bottomrule",
        *(rf"\multicolumn{{{len(alignments)}}}{{l}}{{\footnotesize {text}}} \\" for text in note_lines),
        r"\end{tabular}",
    ]
    return "\n".join(lines) + "\n"


def _row(summary: MethodSummary, results: ResultData, reference: str) -> list[Cell]:
    name = name_cell(summary, results, results.warnings.get(summary.method), with_seeds=False)
    is_trained = summary.n_runs > 1 or summary.method in results.checkpoints
    seeds = Cell("seeds", str(summary.n_runs) if is_trained else "", summary.n_runs)

    _, decisions, score, objective, *gap, difference, seconds = main_cells(summary, results, reference)
    return [name, seeds, decisions, score, objective._replace(interval=""), *gap, difference, seconds]


def _note(results: ResultData, reference: str) -> str:
    sentences = [f"Objective: {results.objective_label}; mean of {count_instances(results)}{origin_ending(results)}."]
    if scale_of(results) is not None:
        sentences.append(f"Score: 0 is {results.naive}, and 1 is the best heuristic, {best_rule(results)}.")
    if len(results.methods) > 1 and (units := interval_units(results)):
        sentences.append(f"± is the 95% confidence interval of a paired difference, over {' and '.join(units)}.")
    if any(summary.verdict == "undecided" for summary in summarize(results, reference)):
        sentences.append(NOT_SIGNIFICANT_SENTENCE)
    if results.best_known and not all(row.legal for row in results.rows):
        sentences.append(PARTIAL_GAP)
    return " ".join([*sentences, *setting_sentences(results)])


def _cell_text(cell: Cell) -> str:
    if cell.number is None or cell.text in ("", NO_VALUE) or cell.header.startswith("vs. "):
        return _with_plus_minus(cell.full_text)
    return (
        "$" + cell.full_text.replace("±", r"\pm").replace("%", r"\%").replace(",", "{,}") + "$"
    )  # for a true minus sign


def _with_plus_minus(text: str) -> str:
    return latex_text(text).replace("±", r"$\pm$")


def _line(texts: Iterable[str]) -> str:
    return " & ".join(texts) + r" \\"
