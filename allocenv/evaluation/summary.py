"""The results of each method over all instances: its mean objective, its gap to the best, and paired differences."""

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.rows import Column, Row
from allocenv.core.statistics import (
    Interval,
    iqm_interval,
    margin_of_error,
    mean_interval,
    probability_of_improvement,
)
from allocenv.evaluation import kinds
from allocenv.evaluation.result_data import ResultData
from allocenv.utils.errors import ArgumentError

GAP_TOLERANCE = 1e-9  # an objective this close to the best known one, or to a bound, has reached it

# Percentages are misleading when the best known objective is near zero. Gaps are therefore reported as absolute
# differences when it is below this fraction of the initial objective.
MIN_FRACTION_FOR_PERCENTAGES = 0.1


class MetricSummary(NamedTuple):
    """The values of one of a problem's own columns."""

    mean: float
    margin: float  # half the width of the 95 % interval over seeds; 0 if the column shows none


@dataclass(frozen=True)
class MethodSummary:
    """The results of one method over all instances."""

    method: str
    kind: str
    n_runs: int  # the number of training runs; with several, the interval of `objective` is over them
    legal: bool  # the environment accepted all plans
    valid: bool  # legal and without a warning; only valid methods are ranked

    objective: Interval
    gap: float  # the mean of `gaps`
    gap_iqm: Interval  # the interquartile mean of `gaps`
    difference: Interval  # objective minus the reference method's, paired by instance
    improvement: Interval  # the probability of a lower objective than the reference method's
    best_fraction: float  # the fraction of instances on which no method was better
    n_proven: int  # the number of plans that the method has proven optimal
    n_plans: int

    decisions: float  # the mean length of a plan
    wall: float  # mean seconds
    cpu: float  # mean seconds
    peak_mb: float
    metrics: tuple[MetricSummary, ...]  # one for each of `ResultData.columns`

    @property
    def n_out_of_time(self) -> int:
        """The number of plans for which an exact solver has run out of time."""
        return self.n_plans - self.n_proven if self.kind == kinds.EXACT else 0


class GapUnit(NamedTuple):
    """How gaps are printed."""

    factor: float
    digits: int
    suffix: str

    def number(self, gap: float) -> str:
        """Return a gap in this unit, without the suffix."""
        text = f"{self.factor * gap:.{self.digits}f}"
        return text.removeprefix("-") if float(text) == 0 else text  # rounding noise would print as -0.00

    def text(self, gap: float) -> str:
        """Return a gap in this unit, such as `4.20 %`."""
        return self.number(gap) + self.suffix


PERCENT = GapUnit(factor=100.0, digits=2, suffix=" %")
ABSOLUTE = GapUnit(factor=1.0, digits=4, suffix="")


def summarize(results: ResultData, reference: str | None = None) -> list[MethodSummary]:
    """Return a summary of each method at its longest time limit: best first, and invalid methods last.

    Args:
        results: the results of all methods.
        reference: the baseline for paired differences; see `choose_reference`.
    """
    results = results.final()
    reference = choose_reference(results, reference)

    summaries = [_summarize_method(results, method, reference) for method in results.methods]
    return sorted(summaries, key=lambda summary: (not summary.valid, summary.objective.mean))


def choose_reference(results: ResultData, requested: str | None = None) -> str:
    """Return the baseline for paired differences.

    In order of preference: the requested method, the reference that the evaluation was run with, or the best valid
    non-oracle method.

    Raises:
        UserError: the requested method is not among the results.
    """
    if requested is not None:
        validate_reference(requested, results.methods)
        return requested
    if results.details.get("reference") in results.methods:
        return str(results.details["reference"])

    def rank(method: str) -> tuple[bool, bool, float]:
        is_oracle = results.kinds.get(method) == kinds.ORACLE
        return not is_valid(results, method), is_oracle, values_by_instance(results, method).mean()

    return min(results.methods, key=rank)


def validate_reference(reference: str | None, methods: Sequence[str]) -> None:
    """Raise UserError unless the reference is None or one of the methods."""
    if reference is not None and reference not in methods:
        raise ArgumentError(f"`reference`: expected one of {', '.join(methods)}, got {reference!r}.")


def is_valid(results: ResultData, method: str) -> bool:
    """Return whether all of a method's plans are legal, and it has no warning."""
    all_legal = all(row.legal for row in results.rows if row.method == method)
    return all_legal and method not in results.warnings


def values_by_run(results: ResultData, method: str, field: Literal["objective", "start"] = "objective") -> Array:
    """Return a field of a method's rows, [training runs, instances, seeds]."""
    values = {(row.run, row.instance, row.seed): getattr(row, field) for row in results.rows if row.method == method}
    runs = sorted({run for run, _, _ in values})
    labels = results.labels
    seeds = results.seeds

    flat = np.array([values[key] for key in itertools.product(runs, labels, seeds)], np.float64)
    return flat.reshape(len(runs), len(labels), len(seeds))


def values_by_instance(results: ResultData, method: str, field: Literal["objective", "start"] = "objective") -> Array:
    """Return a field of a method's rows, averaged over its training runs, [instances, seeds]."""
    means: Array = values_by_run(results, method, field).mean(axis=0)
    return means


def best_known(results: ResultData) -> Array:
    """Return the lowest objective of a valid plan on each instance, [instances]; NaN where there is none."""
    best = dict.fromkeys(results.labels, np.nan)
    for row in results.rows:
        if row.legal and row.method not in results.warnings:
            best[row.instance] = float(np.fmin(best[row.instance], row.objective))
    return np.array(list(best.values()))


def gaps(results: ResultData, method: str) -> Array:
    """Return how far a method's objectives lie above the best known ones, [instances, seeds].

    Gaps are fractions of the mean best known objective, or absolute differences if that is near zero; see `gap_unit`.
    They are NaN for an invalid method.
    """
    if not is_valid(results, method):
        return np.full((len(results.labels), len(results.seeds)), np.nan)

    differences: Array = values_by_instance(results, method) - best_known(results)[:, None]
    return differences / (gap_scale(results) or 1.0)


def gap_scale(results: ResultData) -> float | None:
    """Return the magnitude of the mean best known objective, or None if it is too near zero to divide by."""
    best = best_known(results)
    if not np.isfinite(best).any():
        return None

    scale = abs(float(np.nanmean(best)))
    initial_objective = abs(float(np.mean([row.start for row in results.rows])))
    if scale == 0 or scale < MIN_FRACTION_FOR_PERCENTAGES * initial_objective:
        return None
    return scale


def gap_unit(results: ResultData) -> GapUnit:
    """Return the unit in which the gaps of these results are printed."""
    return ABSOLUTE if gap_scale(results.final()) is None else PERCENT


def _summarize_method(results: ResultData, method: str, reference: str) -> MethodSummary:
    rows = [row for row in results.rows if row.method == method]
    objectives = _independent_objectives(results, method)
    reference_objectives = _independent_objectives(results, reference)
    method_gaps = gaps(results, method)

    objective = mean_interval(objectives)
    training_margin = _training_margin(results, method)
    if results.n_runs(method) > 1:
        objective = Interval(objective.mean, objective.mean - training_margin, objective.mean + training_margin)

    # A difference has to hold on other instances and for other training runs, so both uncertainties are combined.
    difference = mean_interval(objectives - reference_objectives)
    if method != reference:
        difference = difference.widened(math.hypot(training_margin, _training_margin(results, reference)))

    return MethodSummary(
        method=method,
        kind=results.kinds.get(method, kinds.RULE),
        n_runs=results.n_runs(method),
        legal=all(row.legal for row in rows),
        valid=is_valid(results, method),
        objective=objective,
        gap=float(method_gaps.mean()),
        gap_iqm=iqm_interval(method_gaps),
        difference=difference,
        improvement=probability_of_improvement(objectives, reference_objectives),
        best_fraction=float(np.mean(method_gaps <= GAP_TOLERANCE)),
        n_proven=sum(row.proven for row in rows),
        n_plans=len(rows),
        decisions=float(np.mean([row.decisions for row in rows])),
        wall=float(np.mean([row.wall for row in rows])),
        cpu=float(np.mean([row.cpu for row in rows])),
        peak_mb=float(np.max([row.peak_mb for row in rows])),
        metrics=tuple(_summarize_metric(column, rows) for column in results.columns),
    )


def _independent_objectives(results: ResultData, method: str) -> Array:
    """Return the objectives that the bootstrap resamples: one per instance or, with one instance, one per seed."""
    objectives = values_by_instance(results, method)
    independent: Array = objectives.mean(axis=1) if len(objectives) > 1 else objectives[0]
    return independent


def _training_margin(results: ResultData, method: str) -> float:
    """Return the margin of error of a method's mean objective over its training runs; 0 for a single run."""
    return margin_of_error(values_by_run(results, method).mean(axis=(1, 2)))


def _summarize_metric(column: Column, rows: Sequence[Row]) -> MetricSummary:
    """Return a metric's mean over the instances, and its margin of error over the training runs or else the seeds."""
    has_several_runs = any(row.run > 0 for row in rows)

    repetitions: dict[int, list[float]] = {}
    for row in rows:
        repetition = row.run if has_several_runs else row.seed
        repetitions.setdefault(repetition, []).append(row.metrics.get(column.metric, np.nan))

    values = column.scale * np.array([np.mean(repetition) for repetition in repetitions.values()])
    margin = margin_of_error(values) if column.interval else 0.0
    return MetricSummary(float(values.mean()), margin)
