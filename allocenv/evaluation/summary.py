"""TODO."""

import itertools
import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.results import Column, Results, Row
from allocenv.evaluation.statistics import Interval, improvement, iqm_interval, margin, mean_interval

NEAR_ZERO = 0.1  # share of the objective before any action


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
