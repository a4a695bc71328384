"""Estimates with 95 % confidence intervals.

The bootstrap resamples instances, each with all of its seeds. See Agarwal et al., "Deep reinforcement learning at the
edge of the statistical precipice", NeurIPS 2021, sections 4.1 to 4.3.
"""

import math
import warnings
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple, TypeAlias

import numpy as np

from allocenv.core.types import Array

Values: TypeAlias = Sequence[float] | Array

N_RESAMPLES = 5_000
TIE_TOLERANCE = 1e-12  # a smaller difference is rounding noise
MIN_EQUAL_DIFFERENCES = 6  # by chance alone, fewer have the same sign more often than one time in twenty


class Interval(NamedTuple):
    """An estimate with its 95 % confidence interval."""

    mean: float
    low: float
    high: float

    def __str__(self) -> str:
        return f"{self.mean:.4f} [{self.low:.4f}, {self.high:.4f}]"

    def widened(self, half_width: float) -> "Interval":
        """Return the interval with an independent uncertainty added in quadrature."""
        if half_width == 0:
            return self

        below = math.hypot(self.mean - self.low, half_width)
        above = math.hypot(self.high - self.mean, half_width)
        return Interval(self.mean, self.mean - below, self.mean + above)


def mean_interval(values: Values, seed: int = 0) -> Interval:
    """Return the mean of one value per instance, with its bias-corrected and accelerated (BCa) bootstrap interval."""
    return _bootstrap(values, np.mean, "BCa", seed)


def difference_interval(differences: Values) -> Interval:
    """Return the mean of paired differences, one per instance, with Student's t interval.

    It is unbounded if the sample says nothing about the spread: with one instance, or if a few all differ by the same
    amount, as they easily do where the objective is a count. Differences within rounding noise count as zero.
    """
    sample = np.asarray(differences, np.float64)
    sample = np.where(np.abs(sample) <= TIE_TOLERANCE, 0.0, sample)
    mean = float(sample.mean())

    if not np.isfinite(sample).all():
        return Interval(mean, -math.inf, math.inf)
    if np.ptp(sample) <= TIE_TOLERANCE and len(sample) < MIN_EQUAL_DIFFERENCES and sample.any():
        return Interval(mean, -math.inf, math.inf)

    margin = margin_of_error(sample)
    return Interval(mean, mean - margin, mean + margin)


def iqm_interval(values: Values, seed: int = 0) -> Interval:
    """Return the interquartile mean, which is robust against outliers, with its percentile bootstrap interval.

    Args:
        values: the sample, [instances] or [instances, seeds].
        seed: the random seed for resampling.
    """
    return _bootstrap(values, interquartile_mean, "percentile", seed)


def probability_of_improvement(objectives: Values, baseline: Values, seed: int = 0) -> Interval:
    """Return the fraction of instances whose objective is lower than the baseline's. A tie counts as half."""
    objectives = np.asarray(objectives, np.float64)
    baseline = np.asarray(baseline, np.float64)

    wins = objectives < baseline - TIE_TOLERANCE
    ties = np.abs(objectives - baseline) <= TIE_TOLERANCE
    return _bootstrap(wins + 0.5 * ties, np.mean, "percentile", seed)


def performance_profile(gaps: Values, thresholds: Values) -> Array:
    """Return the fraction of instances whose gap is within each threshold (Dolan and Moré, 2002)."""
    is_within = np.asarray(gaps)[None, :] <= np.asarray(thresholds)[:, None] + TIE_TOLERANCE
    fractions: Array = is_within.mean(axis=1)
    return fractions


def margin_of_error(values: Values) -> float:
    """Return half the width of Student's t interval for the mean of a few seeds; 0 for a single value."""
    from scipy.special import stdtrit

    n = len(values)
    if n < 2:
        return 0.0
    return float(stdtrit(n - 1, 0.975) * np.std(values, ddof=1) / np.sqrt(n))


def interquartile_mean(values: Array, axis: int) -> Array:
    """Return the mean without the lowest and the highest quarter of the values, rounded down."""
    from scipy.stats import trim_mean

    means: Array = trim_mean(values, 0.25, axis=axis)
    return means


def _bootstrap(
    values: Values, statistic: Callable[..., Array], method: Literal["BCa", "percentile"], seed: int
) -> Interval:
    """Return `statistic(values, axis=...)` of all values, [instances] or [instances, seeds], with its interval."""
    sample = np.asarray(values, np.float64)
    estimate = float(statistic(sample.reshape(-1), axis=-1))
    if len(sample) < 2 or not np.isfinite(sample).all() or np.ptp(sample) == 0:
        return Interval(estimate, estimate, estimate)

    from scipy.stats import bootstrap  # takes half a second to import

    # Each seed is one of SciPy's paired samples, so an instance is always resampled with all of its seeds.
    samples_by_seed = tuple(sample.reshape(len(sample), -1).T)

    def pooled_statistic(*samples: Array, axis: int) -> Array:
        return statistic(np.concatenate(samples, axis=axis), axis=axis)

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", RuntimeWarning)  # about a degenerate sample, which is handled below
        low, high = bootstrap(
            samples_by_seed,
            pooled_statistic,
            n_resamples=N_RESAMPLES,
            paired=True,
            method=method,
            rng=np.random.default_rng(seed),
        ).confidence_interval

    # The correction is undefined for values that differ by hardly more than the floating-point precision.
    if method == "BCa" and not np.isfinite([low, high]).all():
        return _bootstrap(sample, statistic, "percentile", seed)
    return Interval(estimate, float(low), float(high))
