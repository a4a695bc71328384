"""Statistics of a matrix of scores, [R runs, T tasks], as rliable computes them.

The bootstrap is stratified: the runs of each task are resampled on their own. So an interval describes the luck of
training on these tasks, and says nothing about other tasks.

Source: Agarwal et al., "Deep reinforcement learning at the edge of the statistical precipice", NeurIPS 2021, section 4.
"""

from collections.abc import Callable

import numpy as np

from allocenv.core import Array
from allocenv.core.statistics import Interval, interquartile_mean

N_RESAMPLES = 5_000
PERCENTILES = (2.5, 97.5)
RESAMPLES_PER_BLOCK = 250  # limits the memory for many runs


def iqm_of_scores(scores: Array, seed: int = 0) -> Interval:
    """Return the mean of the middle half of all scores, with its 95 % interval."""
    return Interval(*map(float, _stratified_bootstrap(_interquartile_means, [scores], seed)))


def score_profile(scores: Array, thresholds: Array, seed: int = 0) -> tuple[Array, Array, Array]:
    """Return the fraction of all scores above each of n thresholds, and the ends of its 95 % band; each is [n]."""

    def fractions_above(samples: Array) -> Array:
        fractions: Array = (samples[..., None] > thresholds).mean(axis=(1, 2))
        return fractions

    return _stratified_bootstrap(fractions_above, [scores], seed)


def probability_of_higher_score(scores: Array, other_scores: Array, seed: int = 0) -> Interval:
    """Return the probability that a run beats a run of another algorithm on a random task. A tie counts as half."""
    return Interval(*map(float, _stratified_bootstrap(_shares_of_wins, [scores, other_scores], seed)))


def _interquartile_means(samples: Array) -> Array:
    return interquartile_mean(samples.reshape(len(samples), -1), axis=1)


def _shares_of_wins(samples: Array, other_samples: Array) -> Array:
    differences = samples[:, :, None, :] - other_samples[:, None, :, :]  # all pairs of runs
    shares: Array = (np.sign(differences).mean(axis=(1, 2, 3)) + 1) / 2
    return shares


def _stratified_bootstrap(
    statistic: Callable[..., Array], matrices: list[Array], seed: int
) -> tuple[Array, Array, Array]:
    """Return a statistic and the ends of its percentile interval.

    Args:
        statistic: a function of one stack [n, R, T] for each matrix, which returns [n, ...].
        matrices: the scores of one or more algorithms. They are resampled independently.
        seed: the random seed for resampling.
    """
    rng = np.random.default_rng(seed)
    estimate = statistic(*(matrix[None] for matrix in matrices))[0]

    blocks = []
    for _ in range(N_RESAMPLES // RESAMPLES_PER_BLOCK):
        blocks.append(statistic(*(_resample(matrix, rng) for matrix in matrices)))

    low, high = np.percentile(np.concatenate(blocks), PERCENTILES, axis=0)
    return estimate, low, high


def _resample(scores: Array, rng: np.random.Generator) -> Array:
    n_runs, n_tasks = scores.shape
    runs = rng.integers(n_runs, size=(RESAMPLES_PER_BLOCK, n_runs, n_tasks))
    samples: Array = scores[runs, np.arange(n_tasks)]
    return samples
