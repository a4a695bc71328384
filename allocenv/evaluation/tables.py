"""Results as tables, one row per method, and as files: for the terminal, a README, the report and other tools.

The bootstrap resamples instances, each with all its values (Agarwal et al., "Deep reinforcement learning at the
edge of the statistical precipice", NeurIPS 2021, sections 4.1 to 4.3). `scipy.stats` gives the same intervals,
but importing it takes longer than many evaluations.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

import numpy as np
from rich.console import Console
from rich.table import Table

from allocenv.core.result_files import write_results
from allocenv.core.results import Results
from allocenv.evaluation.summary import Line, gap_unit, lines, reference_of
from allocenv.utils.console import report_console, summary_table
from allocenv.utils.io import write_atomically
from allocenv.utils.provenance import machine

HEADERS = (
    "method", "kind", "objective (95 %)", "gap to best", "IQM of gaps (95 %)", "against {}", "better than it",
    "best on", "proven", "decisions", "wall s", "cpu s", "peak MB",
)  # fmt: skip
README = ("method", "kind", "objective (95 %)", "gap to best", "against {}", "best on", "proven", "wall s", "cpu s")


def headers(results: Results, reference: str | None = None) -> tuple[str, ...]:
    """Return the headers of the columns of `cells`."""
    general = (header.format(reference_of(results.final(), reference)) for header in HEADERS)
    return (*general, *(column.header for column in results.columns))


def named(line: Line, warnings: Mapping[str, str]) -> str:
    """Return the method's name, its number of seeds and, in capitals, why its figures do not count."""
    why = [*([] if line.legal else ["ILLEGAL"]), *([warnings[line.method]] if line.method in warnings else [])]
    if line.n_runs > 1:
        why.insert(0, f"{line.n_runs} seeds")
    return f"{line.method} ({', '.join(why)})" if why else line.method


def _mean_over_seeds(line: Line) -> str:
    mean, _, high = line.objective
    return f"{mean:.4f} ± {high - mean:.4f}" if line.n_runs > 1 else f"{mean:.4f}"


def seeds_note(results: Results) -> str:
    """Return a sentence that explains rows of several training seeds; empty if there are none."""
    if not any(row.run for row in results.rows):
        return ""
    return " ±: half the 95 % interval over training seeds; differences include it."


def _difference_range(line: Line, results: Results) -> str:
    mean, low, high = line.difference
    digits = 6 if 5e-7 < max(-low, high) < 1e-3 else 4  # on budgets, 0.0001 is a large difference
    if low == high and len(results.labels) * len(results.seeds) == 1:  # one measurement has no interval
        return f"{mean:+.{digits}f}"
    return f"{low:+.{digits}f} to {high:+.{digits}f}"


def cells(line: Line, results: Results) -> tuple[str, ...]:
    """Return one row of the table as text."""
    n = len(results.labels) * len(results.seeds) * line.n_runs
    factor, digits, unit = gap_unit(results)
    gap, iqm, low, high = (f"{factor * value:.{digits}f}" for value in (line.gap, *line.iqm))
    compared = (
        f"{gap}{unit}",
        f"{iqm} [{low}, {high}]{unit}",
        f"{line.difference.mean:+.4f} [{line.difference.low:+.4f}, {line.difference.high:+.4f}]",
        f"{100 * line.better.mean:.0f} %",
        f"{100 * line.won:.0f} %",
        f"{line.proven}/{n}",
    )
    return (
        named(line, results.warnings),
        line.kind,
        _mean_over_seeds(line) if line.n_runs > 1 else str(line.objective),
        *(compared if line.counts else ["–"] * len(compared)),
        f"{line.decisions:.1f}",
        f"{line.wall:.3g}",
        f"{line.cpu:.3g}",
        f"{line.peak_mb:.3g}",
        *(text for _, text in line.own),
    )


def title_of(results: Results) -> str:
    """Return problem, instances and seeds in one line."""
    seeds = f", {len(results.seeds)} seeds" if len(results.seeds) > 1 else ""
    n = len(results.labels)
    counted = f"{n} instance{'s' if n > 1 else ''}{seeds}"
    return f"{results.problem}, {results.instances}: {counted}; {results.objective}"


def terminal_table(results: Results, reference: str | None = None) -> Table:
    """Return a `rich` table of the main columns; the files and the page have all."""
    unfair = dict.fromkeys(results.warnings, "DOES NOT COUNT")
    if results.columns:
        shown = [i for i, column in enumerate(results.columns) if column.brief]
        heads = ("method", *(results.columns[i].header for i in shown))
        found = [(named(line, unfair), *(line.own[i][1] for i in shown)) for line in lines(results)]
        intervals = " ±: half the 95 % interval over seeds." if len(results.seeds) > 1 else ""
        return summary_table(title_of(results), heads, found, caption=results.note + intervals)
    theirs = reference_of(results.final(), reference)
    factor, digits, unit = gap_unit(results)
    columns = ("method", "objective", "gap to best", "difference (95 %)", "wall s")
    rows = [
        (
            named(line, unfair),
            _mean_over_seeds(line),
            f"{factor * line.gap:.{digits}f}{unit}" if line.counts else "–",
            _difference_range(line, results) if line.counts and line.method != theirs else "",
            f"{line.wall:.3g}",
        )
        for line in lines(results, reference)
    ]
    return summary_table(
        title_of(results),
        columns,
        rows,
        caption=f"Gaps are to the best result on each instance, differences to {theirs}.{seeds_note(results)}",
    )


def faults(results: Results) -> list[str]:
    """Return a sentence for each method whose figures do not count."""
    told = [f"{name}: {why.lower()}; its figures do not count." for name, why in results.warnings.items()]
    for name in results.methods:
        broken = [row for row in results.rows if row.method == name and not row.legal]
        if broken:
            where = f"{len({row.instance for row in broken})} of {len(results.labels)} instances"
            why = f", such as {broken[0].instance}, {broken[0].refused}" if broken[0].refused else ""
            told.append(f"{name}: ILLEGAL on {where}{why}.")
    return told


def markdown_table(results: Results, reference: str | None = None) -> str:
    """Return the table for a README, followed by the command, the intervals and the machine."""
    found = [headers(results, reference), *(cells(line, results) for line in lines(results, reference))]
    own = [0, *range(len(HEADERS), len(found[0]))]
    shown, words = (own, 1) if results.columns else ([HEADERS.index(header) for header in README], 2)
    head, *body = ([row[i] for i in shown] for row in found)
    body = [head, ["---"] * words + ["---:"] * (len(shown) - words), *body]
    text = "\n".join(f"| {' | '.join(row)} |" for row in body)
    measured = results.provenance.get("machine") or machine()
    note = f" {results.note}" if results.note else ""
    return f"{text}\n\n`{results.command}`; {_protocol(results)}; {measured}.{note}{seeds_note(results)}\n"


def _protocol(results: Results) -> str:
    """Return how the figures of the Markdown table were measured."""
    n, seeds = len(results.labels), len(results.seeds)
    if results.columns:
        return f"{results.instances}; {f'{seeds} seeds, ± is half the 95 % interval' if seeds > 1 else '1 seed'}"
    limits = any(np.isfinite(row.limit) for row in results.rows)
    return (
        f"{n} instance{'s' if n > 1 else ''}{f' with {seeds} seeds' if seeds > 1 else ''}, "
        f"95 % BCa bootstrap intervals over {'instances' if n > 1 else 'seeds'}; "
        f"{'limits are those of the counted clock, ' if limits else ''}"
        "wall and CPU time are measured"
    )


Draw = Callable[[Results], Mapping[str, tuple[str, bytes]]]  # returns file name -> caption and content


def save(results: Results, draw: Draw, out: Path, reference: str | None = None) -> list[Path]:
    """Write the results, their table and their pictures into a folder; return the files."""
    write_results(results, out)  # first: drawing may fail
    write_atomically(out / "table.md", markdown_table(results, reference))

    pictures = draw(results)
    for name, (_, content) in pictures.items():
        write_atomically(out / name, content)

    results = replace(results, pictures={name: caption for name, (caption, _) in pictures.items()})
    return [*write_results(results, out), *(out / name for name in pictures), out / "table.md"]


def report(results: Results, draw: Draw, out: Path | None, reference: str | None = None) -> None:
    """Write the requested files, then print the table; `reference`: see `reference_of`."""
    written = [] if out is None else save(results, draw, out, reference)
    print_table(results, reference)
    if written:
        report_console().print(f"Written: {', '.join(map(str, written))}", soft_wrap=True)


def print_table(results: Results, reference: str | None = None, console: Console | None = None) -> None:
    """Print the table, and a warning for each method whose figures do not count."""
    console = console or report_console()
    console.print(terminal_table(results, reference))
    for line in results.details.get("notes", ()):
        console.print(line, soft_wrap=True)
    for line in faults(results):
        console.print(f"Warning: {line}", soft_wrap=True)
