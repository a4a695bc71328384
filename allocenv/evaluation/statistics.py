"""TODO."""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
from scipy.special import ndtr, ndtri, stdtrit

from allocenv.core import Array

RESAMPLES = 5_000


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
