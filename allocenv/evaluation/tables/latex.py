"""Results as a table for a paper, with plain names and one kind of interval: that of a paired difference."""

import textwrap
from collections.abc import Iterable, Sequence

from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import (
    MethodSummary,
    best_rule,
    choose_reference,
    scale_of,
    shown_summaries,
    summarize,
)
from allocenv.evaluation.tables.columns import Cell, checkpoint_remark, main_cells, name_cell, without_constant_columns
from allocenv.evaluation.tables.grid import METHOD, Grid
from allocenv.evaluation.tables.sentences import (
    NOT_SIGNIFICANT_SENTENCE,
    PARTIAL_GAP,
    count_instances,
    interval_units,
    origin_ending,
    setting_sentences,
    table_title,
)
from allocenv.utils.display.escaping import latex_text, unknown_to_pdflatex
from allocenv.utils.errors import printable

NOTE_WIDTH = 80  # characters; a longer line would widen a table of LaTeX
BETWEEN_TABLES = "\n\\medskip\n"
GRID_WIDTH = 92  # characters that fit the text of a page
SCRIPT_SIZE = 0.75  # the width of the differences' small type, relative to the usual one


def latex_table(results: ResultData, reference: str | None = None) -> str:
    """Return a `tabular`, with a note that explains its figures. It needs the package booktabs."""
    results = results.final()
    reference = choose_reference(results, reference)
    rows = without_constant_columns(
        [_row(summary, results, reference) for summary in shown_summaries(results, reference)]
    )
    alignments = "".join("l" if cell.number is None or cell.header == "score" else "r" for cell in rows[0])
    lines = [_line(latex_text(cell.header) for cell in rows[0]), r"\midrule"]
    lines += [_line(map(_cell_text, row)) for row in rows]
    return _tabular(table_title(results), alignments, lines, _notes(results, reference))


def grid_as_latex(grid: Grid) -> str:
    """Return a `tabular` with each difference in small type below its mean. It needs the package booktabs."""
    parts = list(grid.parts(GRID_WIDTH, SCRIPT_SIZE))
    notes = [[] if part is not parts[-1] else [f"{grid.title}.", *grid.notes] for part in parts]
    return BETWEEN_TABLES.join(map(_grid_part, parts, notes, strict=True))


def _grid_part(grid: Grid, notes: Sequence[str]) -> str:
    lines: list[str] = []
    for heading, rows in grid.blocks.items():
        lines += [r"\midrule"] if lines else []
        lines += [_line(map(latex_text, [heading or METHOD, *grid.headers])), r"\midrule"]

        for method, entries in rows.items():
            lines.append(_line([latex_text(method), *(_number(entry.value) for entry in entries)]))
            if any(entry.difference.text for entry in entries):
                differences = (rf"{{\scriptsize {latex_text(entry.difference.text)}}}" for entry in entries)
                lines[-1] += "[-0.6ex]"
                lines.append(_line(["", *differences]))
    return _tabular(grid.title, "l" + "r" * len(grid.headers), lines, notes)


def _row(summary: MethodSummary, results: ResultData, reference: str) -> list[Cell]:
    name = name_cell(summary, results, results.warnings.get(summary.method), is_plain=True)
    is_trained = summary.n_runs > 1 or summary.method in results.checkpoints
    seeds = Cell("seeds", str(summary.n_runs) if is_trained else "", summary.n_runs)

    _, decisions, score, objective, *gap, difference, seconds = main_cells(summary, results, reference)
    return [name, seeds, decisions, score, objective._replace(interval=""), *gap, difference, seconds]


def _notes(results: ResultData, reference: str) -> list[str]:
    sentences = [f"Objective: {results.objective_label}; mean of {count_instances(results)}{origin_ending(results)}."]
    if scale_of(results) is not None:
        sentences.append(f"Score: 0 is {results.naive}, and 1 is the best heuristic, {best_rule(results)}.")
    if len(results.methods) > 1 and (units := interval_units(results)):
        sentences.append(f"± is the 95% confidence interval of a paired difference, over {' and '.join(units)}.")
    if any(summary.verdict == "undecided" for summary in summarize(results, reference)):
        sentences.append(NOT_SIGNIFICANT_SENTENCE)
    if results.best_known and not all(row.legal for row in results.rows):
        sentences.append(PARTIAL_GAP)
    return [*sentences, *_earlier_checkpoints(results), *setting_sentences(results)]


def _earlier_checkpoints(results: ResultData) -> list[str]:
    """Return what the other formats add to a name. Here the name may be a paper's label, which stays as it is."""
    remarks = {each.method: checkpoint_remark(results, each.method) for each in shown_summaries(results)}
    return [f"{method}: {remark}." for method, remark in remarks.items() if remark]


def _cell_text(cell: Cell) -> str:
    is_text = cell.number is None or cell.header.startswith("vs. ")
    return latex_text(cell.full_text) if is_text else _number(cell.full_text)


def _tabular(title: str, alignments: str, lines: Sequence[str], notes: Sequence[str]) -> str:
    """Return a `tabular` of booktabs with these lines of LaTeX. The title becomes a comment."""
    note_lines = map(latex_text, textwrap.wrap(" ".join(notes), NOTE_WIDTH, break_on_hyphens=False))
    all_lines = [
        rf"\begin{{tabular}}{{{alignments}}}",
        r"\toprule",
        *lines,
        r"\bottomrule",
        *(rf"\multicolumn{{{len(alignments)}}}{{l}}{{\footnotesize {text}}} \\" for text in note_lines),
        r"\end{tabular}",
    ]
    comments = [f"% {printable(title)}"]
    if unknown := unknown_to_pdflatex("".join(all_lines)):
        comments.append(f"% Compile with LuaLaTeX, the package fontspec, and a font that has these: {unknown}")
    return "\n".join([*comments, *all_lines]) + "\n"


def _line(cells: Iterable[str]) -> str:
    """Return a row of a `tabular`, given the LaTeX of its cells."""
    return " & ".join(cells) + r" \\"


def _number(text: str) -> str:
    """Return a number and its margin as mathematics, for a true minus sign. A cell without digits stays a text."""
    if not any(map(str.isdigit, text)):
        return latex_text(text)
    return "$" + text.replace("±", r"\pm").replace("%", r"\%").replace(",", "{,}") + "$"
