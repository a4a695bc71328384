"""Estimates with 95% confidence intervals, by Student's t. Unlike a bootstrap, it keeps its level on small samples."""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core.types import Array

type Values = Sequence[float] | Array

TAIL = 0.025  # the probability beyond each end of a 95% interval
TIE_TOLERANCE = 1e-12  # a smaller difference is rounding noise
MIN_EQUAL_DIFFERENCES = 6  # by chance alone, fewer have the same sign more often than one time in twenty


class Interval(NamedTuple):
    """An estimate with its 95% confidence interval."""

    mean: float
    low: float
    high: float

    def __str__(self) -> str:
        return f"{self.mean:.4f} [{self.low:.4f}, {self.high:.4f}]"

    @property
    def margin(self) -> float:
        """Half the width of the interval."""
        return (self.high - self.low) / 2

    def widened(self, half_width: float) -> Interval:
        """Return the interval with an independent uncertainty added in quadrature."""
        if half_width == 0:
            return self

        below = math.hypot(self.mean - self.low, half_width)
        above = math.hypot(self.high - self.mean, half_width)
        return Interval(self.mean, self.mean - below, self.mean + above)


def mean_interval(values: Values) -> Interval:
    """Return the mean of independent values with Student's t interval. That of a single value has no width."""
    mean = float(np.mean(values))
    margin = margin_of_error(values) if math.isfinite(mean) else 0.0
    return Interval(mean, mean - margin, mean + margin)


def means_by_name(records: Iterable[Mapping[str, float]]) -> dict[str, float]:
    """Return the mean of each metric over those records that have it. One such as a delay may exist only in some."""
    values_by_name = defaultdict(list)
    for record in records:
        for name, value in record.items():
            values_by_name[name].append(value)
    return {name: float(np.mean(values)) for name, values in values_by_name.items()}


def paired_differences(costs: Array, other_costs: Array) -> Array:
    """Return `costs - other_costs`, with zeros where two large sums differ only by their rounding."""
    return np.where(np.isclose(costs, other_costs, rtol=TIE_TOLERANCE, atol=0), 0.0, costs - other_costs)


def difference_interval(differences: Values, tail: float = TAIL) -> Interval:
    """Return the mean of paired differences, one per instance, with Student's t interval.

    It is unbounded if the sample says nothing about the spread: with one instance, or if a few all differ by the same
    amount, as they easily do where the objective is a count. Differences within rounding noise count as zero.
    `tail` is the probability beyond each end.
    """
    sample = np.asarray(differences, np.float64)
    sample = np.where(np.abs(sample) <= TIE_TOLERANCE, 0.0, sample)
    mean = float(sample.mean())

    if not np.isfinite(sample).all():
        return Interval(mean, -math.inf, math.inf)
    if np.ptp(sample) <= TIE_TOLERANCE and len(sample) < MIN_EQUAL_DIFFERENCES and sample.any():
        return Interval(mean, -math.inf, math.inf)

    margin = margin_of_error(sample, tail) + _continuity_correction(sample)
    return Interval(mean, mean - margin, mean + margin)


def one_per_source(values: Values, sources: Sequence[str]) -> Array:
    """Return the mean of each source of the values, such as the recording from which several instances were cut.

    A source then has the same weight however many values it has. Weighted by size, a large one would pull the mean
    to itself and so seem to have no error. Without any `sources`, the values are independent and stay as they are.
    """
    sample = np.asarray(values, np.float64)
    if len(sources) == 0:
        return sample

    _, source_of_value, sizes = np.unique(sources, return_inverse=True, return_counts=True)
    means: Array = np.bincount(source_of_value, weights=sample) / sizes
    return means


class Tally(NamedTuple):
    """How often a method has won, tied and lost against another."""

    wins: int
    ties: int
    losses: int

    @classmethod
    def of(cls, differences: Values) -> Tally:
        """Count paired differences of costs, of which the negative ones are wins."""
        sample = np.asarray(differences, np.float64)
        wins = int(np.sum(sample < -TIE_TOLERANCE))
        ties = int(np.sum(np.abs(sample) <= TIE_TOLERANCE))
        return cls(wins, ties, len(sample) - wins - ties)


def win_rate(differences: Values) -> float:
    """Return the fraction of paired differences of costs that are negative. A tie counts as half."""
    tally = Tally.of(differences)
    return (tally.wins + 0.5 * tally.ties) / sum(tally)


def performance_profile(gaps: Values, thresholds: Values) -> Array:
    """Return the fraction of instances whose gap is within each threshold (Dolan and Moré, 2002)."""
    is_within = np.asarray(gaps)[None, :] <= np.asarray(thresholds)[:, None] + TIE_TOLERANCE
    fractions: Array = is_within.mean(axis=1)
    return fractions


def margin_of_error(values: Values, tail: float = TAIL) -> float:
    """Return half the width of Student's t interval for the mean of independent values; 0 for a single value."""
    n = len(values)
    if n < 2:
        return 0.0
    return float(t_quantile(n - 1, tail) * np.std(values, ddof=1) / np.sqrt(n))


def t_quantile(degrees_of_freedom: float, tail: float = TAIL) -> float:
    """Return the value of Student's t that is exceeded with the probability `tail`."""
    from scipy.special import stdtrit

    return float(stdtrit(degrees_of_freedom, 1 - tail))


def interquartile_mean(values: Array, axis: int) -> Array:
    """Return the mean without the lowest and the highest quarter of the values, rounded down."""
    n_values = values.shape[axis]
    n_outer = n_values // 4
    means: Array = np.sort(values, axis).take(range(n_outer, n_values - n_outer), axis).mean(axis)
    return means


def _continuity_correction(sample: Array) -> float:
    """Return the step in which the mean of counts moves; 0 if no value occurs twice.

    Without it, seven coin flips would show a difference one time in eight. The usual half step is too small for eight.
    """
    gaps = np.diff(np.sort(sample))
    steps = gaps[gaps > TIE_TOLERANCE]
    if len(steps) in (0, len(gaps)):
        return 0.0
    return float(steps.min()) / len(sample)
