"""The results of each method over all instances: its mean cost, its score, and its difference to the best rule.

Instances from one source, such as the windows of a recording or the near copies of a file, count as one everywhere.
"""

import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Literal, NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.decimals import format_number
from allocenv.core.reporting.rows import Column, Row
from allocenv.core.reporting.score import Scale, Verdict, verdict
from allocenv.core.reporting.statistics import (
    TAIL,
    Interval,
    Tally,
    difference_interval,
    interquartile_mean,
    margin_of_error,
    mean_interval,
    one_per_source,
    paired_differences,
    win_rate,
)
from allocenv.evaluation import kinds
from allocenv.evaluation.analysis.result_data import SHOWN, ResultData
from allocenv.utils.errors import ArgumentError
from allocenv.utils.frozen import computed_once

REFERENCE_ROLES = (kinds.NAIVE, kinds.HEURISTIC, kinds.PRETRAINED)  # these words stand for a method, as in `against`
GAP_TOLERANCE = 1e-9  # an objective this close to the best known one, or to a bound, has reached it

# Percentages are misleading when the best known objective is near zero. Gaps are therefore reported as absolute
# differences when it is below this fraction of the initial objective.
MIN_FRACTION_FOR_PERCENTAGES = 0.1


class MetricSummary(NamedTuple):
    """The values of one of a problem's own columns."""

    mean: float
    margin: float  # half the width of the 95% interval over seeds; 0 if the column shows none


@dataclass(frozen=True)
class MethodSummary:
    """The results of one method over all instances."""

    method: str
    kind: str
    n_runs: int  # the number of training runs; with several, the interval of `objective` is over them
    legal: bool  # the environment accepted all plans
    valid: bool  # legal and without a warning; only valid methods are ranked

    objective: Interval  # as a cost
    score: Interval | None  # None if the results have no scale, or the method is not valid
    difference: Interval  # the cost minus the reference method's, paired by instance
    is_compared: bool  # whether that difference counts: both methods are valid, and they are not the same
    verdict: Verdict | None  # None unless it `is_compared`, on several instances that chose neither checkpoint
    win_rate: float  # the fraction of instances with a lower cost than the reference method's; a tie counts as half
    tally: Tally  # the same in counts
    gap: float  # the mean of `gaps`
    gap_iqm: float  # the interquartile mean of `gaps`
    best_fraction: float  # the fraction of instances on which no method was better
    n_proven: int  # the number of plans that the method has proven optimal
    n_out_of_time: int  # the number of plans for which it needed more time; a search uses its time by design
    n_plans: int

    decisions: float  # the mean length of a plan; NaN if they are not counted
    wall: float  # mean seconds
    cpu: float  # mean seconds
    peak_mb: float
    metrics: tuple[MetricSummary, ...]  # one for each of `ResultData.columns`


class GapUnit(NamedTuple):
    """How gaps are printed."""

    factor: float
    digits: int
    suffix: str

    def number(self, gap: float) -> str:
        """Return a gap in this unit, without the suffix."""
        return format_number(self.factor * gap, self.digits)

    def text(self, gap: float) -> str:
        """Return a gap in this unit, such as `4.20%`."""
        return self.number(gap) + self.suffix


PERCENT = GapUnit(factor=100.0, digits=2, suffix="%")
USED_TIME_SHARE = 0.9  # an exact solver without a proof has been stopped by its limit if it took this much of it
ABSOLUTE = GapUnit(factor=1.0, digits=4, suffix="")


def summarize(results: ResultData, reference: str | None = None) -> list[MethodSummary]:
    """Return a summary of each method at its longest time limit: best first, and invalid methods last.

    Args:
        results: the results of all methods.
        reference: the baseline for paired differences; see `choose_reference`.
    """
    results = results.final()
    reference = choose_reference(results, reference)
    scale = scale_of(results)

    summaries = [_summarize_method(results, method, reference, scale) for method in results.methods]
    return sorted(summaries, key=lambda summary: (not summary.valid, summary.objective.mean))


def shown_summaries(results: ResultData, reference: str | None = None) -> list[MethodSummary]:
    """Return the rows of a table: those that `compare --show` has picked, in its order, or else all of `summarize`."""
    summaries = {summary.method: summary for summary in summarize(results, reference)}
    return [summaries[method] for method in results.details.get(SHOWN, summaries)]


def featured_methods(results: ResultData, reference: str | None = None) -> list[MethodSummary]:
    """Return the methods that stand for an evaluation beside the reference.

    They are the user's agents, best first, and then the pretrained ones. Without any, it is the best that is no oracle.
    """
    reference = choose_reference(results.final(), reference)
    summaries = summarize(results, reference)
    others = [summary for summary in summaries if summary.method != reference]

    agents = [summary for summary in others if summary.kind == kinds.YOURS]
    pretrained = [summary for summary in others if summary.kind == kinds.PRETRAINED]
    without_oracles = [summary for summary in others if summary.kind != kinds.ORACLE]
    only_reference = [summary for summary in summaries if summary.method == reference]
    return agents + pretrained or (without_oracles or only_reference)[:1]


def choose_reference(results: ResultData, requested: str | None = None) -> str:
    """Return the baseline for paired differences: the requested one, that of the evaluation, or `default_reference`.

    Raises:
        UserError: the requested method is not among the results.
    """
    validate_reference(requested, {method: results.kinds.get(method, kinds.HEURISTIC) for method in results.methods})
    name = requested or results.details.get("reference")
    return (name and find_reference(results, name)) or default_reference(results)


def find_reference(results: ResultData, name: str) -> str | None:
    """Return the method that has this name, or else the one for which it stands as one of the `REFERENCE_ROLES`."""
    if name in results.methods:
        return name
    if name == kinds.NAIVE and results.naive in results.methods:
        return results.naive
    if name == kinds.HEURISTIC and (rule := best_rule(results)):
        return rule

    def rank(method: str) -> tuple[bool, float]:
        return not is_valid(results, method), mean_cost(results, method)

    of_kind = [method for method in results.methods if results.kinds.get(method) == name and name in REFERENCE_ROLES]
    return min((method for method in of_kind if method not in results.searches), key=rank, default=None)


def default_reference(results: ResultData) -> str:
    """Return the problem's best rule. Failing that, return the best valid method, preferably a rule and no oracle.

    A win over a method that is worse than random play says nothing, so random play then takes its place.
    """
    preferences = {kinds.HEURISTIC: 0, kinds.NAIVE: 0, kinds.INITIAL: 2, kinds.YOURS: 2, kinds.ORACLE: 3}

    def rank(method: str) -> tuple[bool, int, float]:
        preference = preferences.get(results.kinds.get(method, kinds.HEURISTIC), 1)
        return not is_valid(results, method), preference, mean_cost(results, method)

    reference = best_rule(results) or min(results.methods, key=rank)
    naive_methods = [method for method in results.methods if results.kinds.get(method) == kinds.NAIVE]
    random_play = [method for method in naive_methods if method.endswith(kinds.RANDOM) and is_valid(results, method)]
    return min([reference, *random_play], key=lambda method: mean_cost(results, method))


def best_rule(results: ResultData) -> str | None:
    """Return the best of the problem's rules, or None if the results have no valid one."""
    rules = [rule for rule in results.rules if is_valid(results, rule)]
    return min(rules, key=lambda rule: mean_cost(results, rule), default=None)


def heuristic_of(results: ResultData) -> str | None:
    """Return the method that scores 1: the `best_rule`, unless a rule that could be better has not played."""
    return best_rule(results) if set(results.rules) <= set(results.methods) else None


def has_scale_methods(results: ResultData) -> bool:
    """Return whether the naive method and the best rule are valid, and no rule that could be better is missing."""
    return heuristic_of(results) is not None and is_valid(results, results.naive)


def scale_of(results: ResultData) -> Scale | None:
    """Return the scale of scores, or None unless the results show that the best rule beats the naive method."""
    rule = best_rule(results)
    if rule is None or not has_scale_methods(results):
        return None

    naive_costs = independent_values(results, values_by_instance(results, results.naive))
    rule_costs = independent_values(results, values_by_instance(results, rule))
    return Scale.between(naive_costs, rule_costs)


def validate_reference(reference: str | None, kind_by_method: Mapping[str, str]) -> None:
    """Raise UserError unless the reference is None, one of the methods, or the role of one."""
    roles = [role for role in REFERENCE_ROLES if role in kind_by_method.values()]
    choices = list(dict.fromkeys([*kind_by_method, *roles]))
    if reference is not None and reference not in choices:
        raise ArgumentError(f"`reference`: expected one of {', '.join(choices)}, got {reference!r}.")


@computed_once
def is_valid(results: ResultData, method: str) -> bool:
    """Return whether a method was run, all of its plans are legal, and it has no warning."""
    legal = [row.legal for row in results.rows_of(method)]
    return bool(legal) and all(legal) and method not in results.warnings


@computed_once
def values_by_run(results: ResultData, method: str, field: Literal["objective", "start"] = "objective") -> Array:
    """Return a field of a method's rows, [training runs, instances, seeds]."""
    return _arranged(results, method, attrgetter(field))


def values_by_instance(results: ResultData, method: str, field: Literal["objective", "start"] = "objective") -> Array:
    """Return a field of a method's rows, averaged over its training runs, [instances, seeds]."""
    means: Array = values_by_run(results, method, field).mean(axis=0)
    return means


def mean_cost(results: ResultData, method: str) -> float:
    """Return a method's mean cost, in which each source of instances counts once."""
    return results.mean_over_sources(values_by_instance(results, method).mean(axis=1))


def costs_by_run(results: ResultData, method: str) -> Array:
    """Return the `mean_cost` of each of a method's training runs, [training runs]."""
    return np.array([results.mean_over_sources(costs) for costs in values_by_run(results, method).mean(axis=2)])


@computed_once
def metric_by_run(results: ResultData, method: str, metric: str) -> Array:
    """Return a metric of a method's rows, [training runs, instances, seeds]; NaN where an episode lacks it."""
    return _arranged(results, method, lambda row: row.metrics.get(metric, np.nan))


def _arranged(results: ResultData, method: str, value_of: Callable[[Row], float]) -> Array:
    values = {(row.run, row.instance, row.seed): value_of(row) for row in results.rows_of(method)}
    runs = sorted({run for run, _, _ in values})
    labels = results.labels
    seeds = results.seeds

    flat = np.array([values[key] for key in itertools.product(runs, labels, seeds)], np.float64)
    return flat.reshape(len(runs), len(labels), len(seeds))


def existing_values(results: ResultData, values: Array) -> Array:
    """Return the mean of each source, given values [instances, ...] of which any may be NaN. Those are left out."""
    flat = values.reshape(len(values), -1)
    has_value = np.asarray(~np.isnan(flat).all(axis=1))
    sources = list(itertools.compress(results.source_names, has_value))
    return one_per_source(np.nanmean(flat[has_value], axis=1), sources)


def existing_mean(results: ResultData, values: Array) -> float:
    """Return the mean of the `existing_values`; NaN if there is none."""
    existing = existing_values(results, values)
    return float(existing.mean()) if len(existing) else math.nan


@computed_once
def best_known(results: ResultData) -> Array:
    """Return each instance's given best cost, or else the lowest of a valid plan, [instances]; NaN without either."""
    best = dict.fromkeys(results.labels, np.nan)
    for row in results.rows:
        if row.legal and row.method not in results.warnings:
            best[row.instance] = float(np.fmin(best[row.instance], row.objective))
    return np.array([results.best_known.get(label, cost) for label, cost in best.items()])


def gaps(results: ResultData, method: str) -> Array:
    """Return how far a method's objectives lie above the best known ones, [instances, seeds].

    Each gap is a fraction of its own instance's best known objective, or else a difference; see `gap_unit`. They are
    NaN for an invalid method, and where there is no fraction since the best objective is zero.
    """
    if not is_valid(results, method):
        return np.full((len(results.labels), len(results.seeds)), np.nan)
    return _gaps_to(best_known(results)[:, None], values_by_instance(results, method), gap_unit(results))


def row_gaps(results: ResultData, rows: Sequence[Row]) -> Array:
    """Return the gap of each of these rows of the results; NaN for an illegal plan, and as in `gaps`."""
    best = dict(zip(results.labels, best_known(results), strict=True))
    costs = np.array([row.objective if row.legal else np.nan for row in rows])
    return _gaps_to(np.array([best[row.instance] for row in rows]), costs, gap_unit(results))


def _gaps_to(best: Array, costs: Array, unit: GapUnit) -> Array:
    differences: Array = costs - best
    if unit == ABSOLUTE:
        return differences
    return differences / np.where(np.abs(best) > GAP_TOLERANCE, np.abs(best), np.nan)


def mean_gap(values: Array) -> float:
    """Return the mean of those gaps that exist; NaN if none does."""
    existing = values[~np.isnan(values)]
    return float(existing.mean()) if len(existing) else math.nan


def count_zero_best(results: ResultData) -> int:
    """Return the number of instances whose best known objective is zero."""
    return int(np.sum(np.abs(best_known(results)) <= GAP_TOLERANCE))


@computed_once
def gap_unit(results: ResultData) -> GapUnit:
    """Return the unit of the gaps: percent, unless the best known objectives are too near zero to divide by.

    With given best values, it is percent as long as one is not zero, since that is what papers report.
    """
    sizes = np.abs(best_known(results))
    if not np.isfinite(sizes).any() or (np.nanmax if results.best_known else np.nanmin)(sizes) <= GAP_TOLERANCE:
        return ABSOLUTE

    initial_objective = abs(float(np.mean([row.start for row in results.rows])))
    is_small = np.nanmean(sizes) < MIN_FRACTION_FOR_PERCENTAGES * initial_objective
    return ABSOLUTE if is_small and not results.best_known else PERCENT


def margin_over_trainings(results: ResultData, method: str, other: str, tail: float = TAIL) -> float:
    """Return the margin of error of the difference between two methods that is due to their training seeds."""
    return math.hypot(*(margin_of_error(costs_by_run(results, each), tail) for each in (method, other)))


@computed_once
def _summarize_method(results: ResultData, method: str, reference: str, scale: Scale | None) -> MethodSummary:
    rows = results.rows_of(method)
    kind = results.kinds.get(method, kinds.HEURISTIC)
    valid = is_valid(results, method)
    method_gaps = gaps(results, method)
    existing_gaps = existing_values(results, method_gaps) if results.sources else method_gaps[~np.isnan(method_gaps)]
    is_best = values_by_instance(results, method) <= best_known(results)[:, None] + GAP_TOLERANCE

    objective = mean_interval(independent_values(results, values_by_instance(results, method)))
    if results.n_runs(method) > 1:
        objective = mean_interval(costs_by_run(results, method))

    score = None
    if valid and scale is not None and (rule := best_rule(results)) is not None:
        score = scale.score_interval(difference_between(results, method, rule))

    difference = difference_between(results, method, reference)
    differences = independent_differences(results, method, reference)
    is_compared = valid and method != reference and is_valid(results, reference)
    is_unseen = results.is_fair_to(method) and results.is_fair_to(reference)
    has_verdict = is_compared and is_unseen and has_interval(results, method, reference)

    return MethodSummary(
        method=method,
        kind=kind,
        n_runs=results.n_runs(method),
        legal=all(row.legal for row in rows),
        valid=valid,
        objective=objective,
        score=score,
        difference=difference,
        is_compared=is_compared,
        verdict=verdict(difference) if has_verdict else None,
        win_rate=win_rate(differences),
        tally=Tally.of(differences),
        gap=existing_mean(results, method_gaps),
        gap_iqm=float(interquartile_mean(existing_gaps, axis=0)) if len(existing_gaps) else math.nan,
        best_fraction=results.mean_over_sources((valid & (is_best | (method_gaps <= GAP_TOLERANCE))).mean(axis=1)),
        n_proven=sum(row.proven for row in rows),
        n_out_of_time=sum(_needed_more_time(results, row) for row in rows),
        n_plans=len(rows),
        decisions=float(np.array([row.decisions for row in rows], np.float64).mean()),  # None becomes NaN
        wall=float(np.mean([row.wall for row in rows])),
        cpu=float(np.mean([row.cpu for row in rows])),
        peak_mb=float(np.max([row.peak_mb for row in rows])),
        metrics=tuple(_summarize_metric(results, method, column) for column in results.columns),
    )


def _needed_more_time(results: ResultData, row: Row) -> bool:
    # A user's solver keeps its own time, of which the counted clock knows nothing.
    if results.kinds.get(row.method) == kinds.EXACT:
        return not row.proven and (row.out_of_time or row.wall >= USED_TIME_SHARE * row.limit)
    return row.out_of_time and not results.is_search(row.method)


def difference_between(results: ResultData, method: str, other: str, tail: float = TAIL) -> Interval:
    """Return a method's mean cost minus another's. It has to hold on other instances, and for other training runs.

    `tail` is the probability beyond each end of the interval.
    """
    difference = difference_interval(independent_differences(results, method, other), tail)
    if method == other:
        return difference
    return difference.widened(margin_over_trainings(results, method, other, tail))


def has_interval(results: ResultData, method: str, other: str) -> bool:
    """Return whether the difference between two methods has been measured more than once."""
    return len(independent_differences(results, method, other)) > 1


def independent_differences(results: ResultData, method: str, other: str) -> Array:
    """Return a method's costs minus another's, with one for each of the `independent_values`."""
    differences = paired_differences(values_by_instance(results, method), values_by_instance(results, other))
    return independent_values(results, differences)


def independent_values(results: ResultData, values: Array) -> Array:
    """Return one of the values [instances, seeds] per instance or source or, with a single instance, one per seed.

    Seeds that all give the same value have only repeated one measurement.
    """
    if len(values) == 1 and np.ptp(values) > 0:
        over_seeds: Array = values[0]
        return over_seeds
    return one_per_source(values.mean(axis=1), results.source_names)


def _summarize_metric(results: ResultData, method: str, column: Column) -> MetricSummary:
    """Return a metric's mean over the instances, and its margin of error over the training runs or else the seeds."""
    values = column.scale * metric_by_run(results, method, column.metric)
    repetitions = values if len(values) > 1 else values[0].T

    means = [existing_mean(results, repetition) for repetition in repetitions]
    return MetricSummary(float(np.mean(means)), margin_of_error(means) if column.interval else 0.0)
