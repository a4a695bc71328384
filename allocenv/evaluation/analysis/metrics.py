"""The mean of any metric that a problem reports, and its paired difference to that of a reference method."""

import math
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.statistics import (
    Interval,
    difference_interval,
    margin_of_error,
    mean_interval,
    paired_differences,
)
from allocenv.evaluation.analysis.result_data import ResultData
from allocenv.evaluation.analysis.summary import (
    existing_mean,
    existing_values,
    independent_values,
    is_valid,
    metric_by_run,
    values_by_run,
)

OBJECTIVE = "objective"


class MetricResult(NamedTuple):
    """One method's result in one metric. The objective is a cost here.

    Both intervals cover the instances and any training seeds. Their ends are NaN if there is only one measurement.

    Attributes:
        value: the mean over the instances that have the metric.
        difference: the method's value minus the reference's, over the instances on which both have one. None for the
            reference itself, and unless both methods are valid and were tested fairly.
        reference_value: the reference's mean on those instances.
    """

    value: Interval
    difference: Interval | None = None
    reference_value: float = math.nan


def metric_names(results: ResultData) -> list[str]:
    """Return the names of the problem's metrics besides its objective."""
    names = dict.fromkeys(name for row in results.rows for name in row.metrics)
    return [name for name in names if name != OBJECTIVE]


def measure(results: ResultData, method: str, metric: str, reference: str) -> MetricResult | None:
    """Return a method's result in a metric or the `OBJECTIVE`; None if it lacks the metric, or has an illegal plan."""
    results = results.final()
    values = _values(results, method, metric)
    if np.isnan(values).all() or not all(row.legal for row in results.rows_of(method)):
        return None

    sample = _sample(results, _mean_of_runs(values))
    value = _bounded_if_repeated(mean_interval(sample).widened(_margin_over_runs(results, values)), sample)
    if method == reference or not all(
        is_valid(results, each) and results.is_fair_to(each) for each in (method, reference)
    ):
        return MetricResult(value)

    reference_values = _values(results, reference, metric)
    differences = paired_differences(_mean_of_runs(values), _mean_of_runs(reference_values))
    if np.isnan(differences).all():
        return MetricResult(value)

    sample = _sample(results, differences)
    over_runs = math.hypot(_margin_over_runs(results, values), _margin_over_runs(results, reference_values))
    paired_values = np.where(np.isnan(differences), np.nan, _mean_of_runs(reference_values))
    difference = _bounded_if_repeated(difference_interval(sample).widened(over_runs), sample)
    return MetricResult(value, difference, existing_mean(results, paired_values))


def _values(results: ResultData, method: str, metric: str) -> Array:
    """Return a metric, [training runs, instances, seeds]; NaN where an episode lacks it."""
    return values_by_run(results, method) if metric == OBJECTIVE else metric_by_run(results, method, metric)


def _mean_of_runs(values: Array) -> Array:
    """Return the mean over those training runs that have a value, [instances, seeds]."""
    means: Array = np.ma.masked_where(np.isnan(values), values).mean(axis=0).filled(np.nan)
    return means


def _sample(results: ResultData, values: Array) -> Array:
    return existing_values(results, values) if np.isnan(values).any() else independent_values(results, values)


def _margin_over_runs(results: ResultData, values: Array) -> float:
    means = [existing_mean(results, of_run) for of_run in values]
    return margin_of_error([mean for mean in means if not math.isnan(mean)])


def _bounded_if_repeated(interval: Interval, sample: Array) -> Interval:
    return interval if len(sample) > 1 else Interval(interval.mean, math.nan, math.nan)
