"""Results as tables, one row per method, and as files: for the terminal, a README, the report and other tools.

The bootstrap resamples instances, each with all its values (Agarwal et al., "Deep reinforcement learning at the
edge of the statistical precipice", NeurIPS 2021, sections 4.1 to 4.3). `scipy.stats` gives the same intervals,
but importing it takes longer than many evaluations.
"""

import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from rich.console import Console
from rich.table import Table
from scipy.special import ndtr, ndtri, stdtrit

from allocenv.core import Array
from allocenv.core.result_files import write_results
from allocenv.core.results import Column, Results, Row
from allocenv.utils.console import report_console, summary_table
from allocenv.utils.io import between_marks, read_text, validate_folder, write_atomically
from allocenv.utils.provenance import machine

RESAMPLES = 5_000
NEAR_ZERO = 0.1  # share of the objective before any action


class Interval(NamedTuple):
    """Estimate with its 95 % interval."""

    mean: float
    low: float
    high: float

    def __str__(self) -> str:
        return f"{self.mean:.4f} [{self.low:.4f}, {self.high:.4f}]"

    def widened(self, half_width: float) -> "Interval":
        """Return the interval with an independent uncertainty added in quadrature."""
        below = math.hypot(self.mean - self.low, half_width)
        above = math.hypot(self.high - self.mean, half_width)
        return Interval(self.mean, self.mean - below, self.mean + above) if half_width else self


def mean_interval(values: Sequence[float] | Array, seed: int = 0) -> Interval:
    """Return the mean of one value per instance, with a bias-corrected bootstrap interval over instances."""
    return _interval(np.asarray(values, np.float64), _mean, seed, corrected=True)


def iqm_interval(values: Sequence[float] | Array, seed: int = 0) -> Interval:
    """Return the mean of the middle half of the values, [n] or [n, S] for n instances with S seeds, with its interval.

    The bootstrap resamples instances, each with all its seeds. Unlike the mean, it is robust against single instances.
    """
    return _interval(np.asarray(values, np.float64), _iqm, seed, corrected=False)


def improvement(ours: Sequence[float] | Array, theirs: Sequence[float] | Array, seed: int = 0) -> Interval:
    """Return the probability that `ours` [n] is lower than `theirs` [n] on an instance; ties count half."""
    ours, theirs = np.asarray(ours, np.float64), np.asarray(theirs, np.float64)
    return _interval((ours < theirs - 1e-12) + 0.5 * (np.abs(ours - theirs) <= 1e-12), _mean, seed, corrected=False)


def profile(gaps: Sequence[float] | Array, at: Sequence[float] | Array) -> Array:
    """Return the share of instances whose gap is at most each of `at`: [len(at)] (Dolan and More, 2002)."""
    share: Array = np.mean(np.asarray(gaps)[None] <= np.asarray(at)[:, None] + 1e-12, axis=1)
    return share


def margin(values: Sequence[float] | Array) -> float:
    """Return half the width of the 95 % interval of the mean of a few seeds (Student's t); 0 for a single one."""
    n = len(values)
    return float(stdtrit(n - 1, 0.975) * np.std(values, ddof=1) / np.sqrt(n)) if n > 1 else 0.0


def _mean(values: Array) -> Array:
    """Return the mean over the last axis."""
    mean: Array = values.mean(axis=-1)
    return mean


def _iqm(values: Array) -> Array:
    """Return the mean over the last axis, without the lowest and the highest quarter, rounded down."""
    cut = values.shape[-1] // 4
    mean: Array = np.sort(values, axis=-1)[..., cut : values.shape[-1] - cut].mean(axis=-1)
    return mean


def _interval(values: Array, statistic: Callable[[Array], Array], seed: int, corrected: bool) -> Interval:
    """Return the statistic of all values, [n] or [n, S], with its interval over instances, the first axis."""
    value = float(statistic(values.reshape(-1)))
    n = len(values)
    if n < 2 or np.ptp(values) == 0 or not np.isfinite(values).all():
        return Interval(value, value, value)
    drawn = np.random.default_rng(seed).integers(n, size=(RESAMPLES, n))
    again = statistic(values[drawn].reshape(RESAMPLES, -1))
    levels = np.array([0.025, 0.975])
    if corrected:
        levels = _corrected(levels, value, again, values, statistic)
    low, high = np.quantile(again, levels)
    return Interval(value, float(low), float(high))


def _corrected(levels: Array, value: float, again: Array, values: Array, statistic: Callable[[Array], Array]) -> Array:
    """Return quantile levels of the bootstrap distribution, corrected for its bias and skew (BCa: Efron, 1987)."""
    n = len(values)
    bias = ndtri(np.mean((again < value) + 0.5 * (again == value)))
    left_out = statistic(np.broadcast_to(values, (n, n))[~np.eye(n, dtype=np.bool_)].reshape(n, n - 1))
    away = left_out.mean() - left_out
    spread = (away**2).sum() ** 1.5
    if spread == 0 or not np.isfinite(bias):
        return levels  # values that differ by less than floating-point precision
    skew = (away**3).sum() / (6 * spread)
    shifted = bias + ndtri(levels)
    found: Array = ndtr(bias + shifted / (1 - skew * shifted))
    return found


HEADERS = (
    "method", "kind", "objective (95 %)", "gap to best", "IQM of gaps (95 %)", "against {}", "better than it",
    "best on", "proven", "decisions", "wall s", "cpu s", "peak MB",
)  # fmt: skip
README = ("method", "kind", "objective (95 %)", "gap to best", "against {}", "best on", "proven", "wall s", "cpu s")


class Line(NamedTuple):
    """Summary of one method over all instances."""

    method: str
    kind: str
    objective: Interval
    gap: float  # mean objective / mean best known - 1
    iqm: Interval  # interquartile mean of the gaps of single instances, shares of the mean best known
    difference: Interval  # of the objective to the reference, paired by instance
    better: Interval  # probability of the lower objective on an instance
    won: float  # share of instances on which no method was better
    proven: int
    decisions: float
    wall: float  # mean seconds
    cpu: float
    peak_mb: float
    legal: bool
    counts: bool  # legal, and without a warning; otherwise it is compared with nobody
    own: tuple[tuple[float, str], ...]  # mean and text of each of `Results.columns`
    n_runs: int = 1  # training seeds; with several, the interval of `objective` is over them


def by_instance(results: Results, method: str, what: str = "objective") -> Array:
    """Return one figure of a method, [instances, seeds], averaged over its training seeds."""
    means: Array = by_run(results, method, what).mean(axis=0)
    return means


def by_run(results: Results, method: str, what: str = "objective") -> Array:
    """Return one figure of a method, [training seeds, instances, seeds]."""
    values = {(row.run, row.instance, row.seed): getattr(row, what) for row in results.rows if row.method == method}
    axes = (sorted({run for run, _, _ in values}), results.labels, results.seeds)
    table = np.array([values[key] for key in itertools.product(*axes)], np.float64)
    return table.reshape([len(axis) for axis in axes])


def seed_margin(results: Results, method: str) -> float:
    """Return half the 95 % interval of a method's mean objective over its training seeds; 0 for a single one."""
    return margin(by_run(results, method).mean(axis=(1, 2)))


def best_known(results: Results) -> Array:
    """Return the lowest objective of a valid plan for each instance, [instances]; NaN where there is none."""
    best = dict.fromkeys(results.labels, np.nan)
    for row in results.rows:
        if row.legal and row.method not in results.warnings:
            best[row.instance] = float(np.fmin(best[row.instance], row.objective))
    return np.array(list(best.values()))


def counts(results: Results, method: str) -> bool:
    """Return whether the method is ranked: all its plans are legal, and it has no warning."""
    legal = all(row.legal for row in results.rows if row.method == method)
    return legal and method not in results.warnings


def gaps(results: Results, method: str) -> Array:
    """Return the method's gaps to the best known, [instances, seeds], as shares of the mean best known.

    NaN for a method that does not count.
    """
    if not counts(results, method):
        return np.full((len(results.labels), len(results.seeds)), np.nan)
    differences = by_instance(results, method) - best_known(results)[:, None]
    return differences / (_gap_scale(results) or 1.0)


def _gap_scale(results: Results) -> float:
    """Return the size of the mean best known, or 0 if it is so near zero that percentages of it would say little."""
    best = best_known(results)
    scale = abs(float(np.nanmean(best))) if np.isfinite(best).any() else 0.0
    start = abs(float(np.mean([row.start for row in results.rows])))
    return 0.0 if scale < NEAR_ZERO * start else scale


def gap_unit(results: Results) -> tuple[float, int, str]:
    """Return factor, digits and unit of printed gaps: percentages or, near a best known of zero, differences."""
    return (100.0, 2, " %") if _gap_scale(results.final()) else (1.0, 4, "")


def reference_of(results: Results, wanted: str | None = None) -> str:
    """Return the baseline for paired differences: `wanted`, the evaluation's own, or the best valid non-oracle.

    Raises:
        ValueError: `wanted` is not a method.
    """
    names = results.methods
    if wanted is not None:
        if wanted not in names:
            raise ValueError(f"--reference: expected one of {', '.join(names)}, got {wanted!r}.")
        return wanted
    if results.details.get("reference") in names:
        return str(results.details["reference"])
    oracle = {name: results.kinds.get(name) == "oracle" for name in names}
    return min(names, key=lambda name: (not counts(results, name), oracle[name], by_instance(results, name).mean()))


def lines(results: Results, reference: str | None = None) -> list[Line]:
    """Return a summary of each method, sorted by mean objective, best first; last, those that do not count."""
    results = results.final()
    reference = reference_of(results, reference)
    found = [_line(results, name, reference) for name in results.methods]
    return sorted(found, key=lambda line: (not line.counts, line.objective.mean))


def _units(values: Array) -> Array:
    """Return the units to resample of values [instances, seeds]: instances or, if there is only one, its seeds."""
    units: Array = values.mean(axis=1) if len(values) > 1 else values[0]
    return units


def _line(results: Results, name: str, reference: str) -> Line:
    rows = [row for row in results.rows if row.method == name]
    ours, above = _units(by_instance(results, name)), gaps(results, name)
    theirs = _units(by_instance(results, reference))

    objective = mean_interval(ours)
    half = seed_margin(results, name)
    if results.n_runs(name) > 1:
        objective = Interval(objective.mean, objective.mean - half, objective.mean + half)

    # A difference has to hold on other instances and for other trainings, so the two uncertainties are combined.
    difference = mean_interval(ours - theirs)
    if name != reference:
        difference = difference.widened(math.hypot(half, seed_margin(results, reference)))

    return Line(
        method=name,
        kind=results.kinds.get(name, "rule"),
        objective=objective,
        gap=float(above.mean()),
        iqm=iqm_interval(above),
        difference=difference,
        better=improvement(ours, theirs),
        won=float(np.mean(above <= 1e-9)),
        proven=sum(row.objective <= row.bound + 1e-9 for row in rows),
        decisions=float(np.mean([row.decisions for row in rows])),
        wall=float(np.mean([row.wall for row in rows])),
        cpu=float(np.mean([row.cpu for row in rows])),
        peak_mb=float(np.max([row.peak_mb for row in rows])),
        legal=all(row.legal for row in rows),
        counts=counts(results, name),
        own=tuple(_own(column, rows) for column in results.columns),
        n_runs=results.n_runs(name),
    )


def _own(column: Column, rows: Sequence[Row]) -> tuple[float, str]:
    """Return the mean of a problem's figure, and its text such as `4.21 ± 0.03`."""
    values = column.scale * np.array([row.metrics.get(column.metric, np.nan) for row in rows])
    mean, half = float(values.mean()), round(margin(values), column.digits) if column.interval else 0.0
    return mean, f"{mean:,.{column.digits}f}" + (f" ± {half:,.{column.digits}f}" if half > 0 else "")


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


def marks_of(problem: str, own: bool = False) -> str:
    """Return the NAME in the README markers <!-- NAME:start --> and <!-- NAME:end -->.

    `own`: for the problem's own comparison, not for its instance sets.
    """
    return problem if own else f"{problem}-instances"


def expect_targets(out: Path | None, readme: Path | None, marks: str) -> None:
    """Raise ValueError where results could not be written, before a long run starts."""
    if out is not None:
        validate_folder(out)
    if readme is not None:
        between_marks(readme, "", marks)


def save(results: Results, draw: Draw, out: Path, reference: str | None = None) -> list[Path]:
    """Write the results, their table and their pictures into a folder; return the files."""
    write_results(results, out)  # first: drawing may fail
    write_atomically(out / "table.md", markdown_table(results, reference))

    pictures = draw(results)
    for name, (_, content) in pictures.items():
        write_atomically(out / name, content)

    results = replace(results, pictures={name: caption for name, (caption, _) in pictures.items()})
    return [*write_results(results, out), *(out / name for name in pictures), out / "table.md"]


def report(results: Results, draw: Draw, out: Path | None, readme: Path | None, reference: str | None = None) -> None:
    """Write the requested files, then print the table; `reference`: see `reference_of`."""
    written = [] if out is None else save(results, draw, out, reference)
    if readme is not None:
        insert_table(readme, results, reference, out.name if out else "")
        written.append(readme)
    print_table(results, reference)
    if written:
        report_console().print(f"Written: {', '.join(map(str, written))}", soft_wrap=True)


def insert_table(readme: Path, results: Results, reference: str | None = None, name: str = "") -> None:
    """Insert the table into a file, between the markers of this name or else of its kind. Raises InputError."""
    marks = marks_of(results.problem, bool(results.columns))
    if name.startswith(marks) and f"<!-- {name}:start -->" in read_text(readme):
        marks = name
    write_atomically(readme, between_marks(readme, markdown_table(results, reference), marks))


def print_table(results: Results, reference: str | None = None, console: Console | None = None) -> None:
    """Print the table, and a warning for each method whose figures do not count."""
    console = console or report_console()
    console.print(terminal_table(results, reference))
    for line in results.details.get("notes", ()):
        console.print(line, soft_wrap=True)
    for line in faults(results):
        console.print(f"Warning: {line}", soft_wrap=True)
