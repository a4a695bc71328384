"""Statistics of a matrix of scores, [R runs, T tasks], with intervals over both the runs and the test instances.

The bootstrap is stratified as in rliable: the runs of each task are resampled on their own. Each resample also has its
own draw of each task's I test instances. So an interval describes the luck of training and of the test sets on these
tasks, and says nothing about other tasks.

Source: Agarwal et al., "Deep reinforcement learning at the edge of the statistical precipice", NeurIPS 2021, section 4.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.statistics import Interval, interquartile_mean

N_RESAMPLES = 5_000
PERCENTILES = (2.5, 97.5)
RESAMPLES_PER_BLOCK = 250  # limits the memory for many runs or instances


class ScoreSample(NamedTuple):
    """An algorithm's scores, and what they would have been on other test sets."""

    scores: Array  # [R, T]
    on_resampled_instances: Array  # [N_RESAMPLES, R, T]


def mean_of_cut_scores(sample: ScoreSample, seed: int = 0) -> Interval:
    """Return the mean of all scores, of which those below 0 count as 0, with its 95% interval."""
    return Interval(*map(float, _stratified_bootstrap(cut_means, [sample], seed)))


def iqm_of_scores(sample: ScoreSample, seed: int = 0) -> Interval:
    """Return the mean of the middle half of all scores, with its 95% interval."""
    return Interval(*map(float, _stratified_bootstrap(_interquartile_means, [sample], seed)))


def score_profile(sample: ScoreSample, thresholds: Array, seed: int = 0) -> tuple[Array, Array, Array]:
    """Return the fraction of all scores above each of n thresholds, and the ends of its 95% band; each is [n]."""

    def fractions_above(samples: Array) -> Array:
        fractions: Array = (samples[..., None] > thresholds).mean(axis=(1, 2))
        return fractions

    return _stratified_bootstrap(fractions_above, [sample], seed)


def probability_of_higher_score(sample: ScoreSample, other_sample: ScoreSample, seed: int = 0) -> Interval:
    """Return the probability that a run beats a run of another algorithm on a random task. A tie counts as half."""
    return Interval(*map(float, _stratified_bootstrap(_shares_of_wins, [sample, other_sample], seed)))


def cut_means(scores: Array) -> Array:
    """Return the mean of each matrix in [..., R, T], with scores below 0 counted as 0."""
    means: Array = np.maximum(scores, 0).mean(axis=(-2, -1))
    return means


def resampled_means(values: Array, seed: int) -> Array:
    """Return the means of K series [K, I] in each draw of the instances, [N_RESAMPLES, K]. All share the draws."""
    rng = np.random.default_rng(seed)
    n_instances = values.shape[1]

    blocks = []
    for _ in range(N_RESAMPLES // RESAMPLES_PER_BLOCK):
        draws = rng.integers(n_instances, size=(RESAMPLES_PER_BLOCK, n_instances))
        counts = np.stack([np.bincount(draw, minlength=n_instances) for draw in draws])
        blocks.append(counts @ values.T / n_instances)
    return np.concatenate(blocks)


def _interquartile_means(samples: Array) -> Array:
    return interquartile_mean(samples.reshape(len(samples), -1), axis=1)


def _shares_of_wins(samples: Array, other_samples: Array) -> Array:
    differences = samples[:, :, None, :] - other_samples[:, None, :, :]  # all pairs of runs
    shares: Array = (np.sign(differences).mean(axis=(1, 2, 3)) + 1) / 2
    return shares


def _stratified_bootstrap(
    statistic: Callable[..., Array], samples: list[ScoreSample], seed: int
) -> tuple[Array, Array, Array]:
    """Return a statistic and the ends of its percentile interval.

    Args:
        statistic: a function of one stack [n, R, T] for each sample, which returns [n, ...].
        samples: the scores of one or more algorithms. Their runs are resampled independently.
        seed: the random seed for resampling.
    """
    rng = np.random.default_rng(seed)
    estimate = statistic(*(sample.scores[None] for sample in samples))[0]

    blocks = []
    for first in range(0, N_RESAMPLES, RESAMPLES_PER_BLOCK):
        stacks = [sample.on_resampled_instances[first : first + RESAMPLES_PER_BLOCK] for sample in samples]
        blocks.append(statistic(*(_resample_runs(stack, rng) for stack in stacks)))

    low, high = np.percentile(np.concatenate(blocks), PERCENTILES, axis=0)
    return estimate, low, high


def _resample_runs(stack: Array, rng: np.random.Generator) -> Array:
    runs = rng.integers(stack.shape[1], size=stack.shape)
    return np.take_along_axis(stack, runs, axis=1)
