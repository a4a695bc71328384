"""Statistics of a matrix of scores, [R runs, T tasks], with intervals over both the runs and the test instances.

An interval describes the luck of training and of the test sets on these tasks, and says nothing about other tasks.
The statistics and the stratified bootstrap are those of rliable, which resamples the runs of each task on their own.
Its percentile intervals are too narrow with a few runs, so the bootstrap gives only the standard errors here. Those
over the runs are multiplied by Student's t, with the degrees of freedom of Welch and Satterthwaite.

Source: Agarwal et al., "Deep reinforcement learning at the edge of the statistical precipice", NeurIPS 2021, section 4.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.core.reporting.statistics import Interval, interquartile_mean, t_quantile

N_RESAMPLES = 5_000
RESAMPLES_PER_BLOCK = 250  # limits the memory for many runs or instances


class ScoreSample(NamedTuple):
    """An algorithm's scores, and what they would have been on other test sets."""

    scores: Array  # [R, T]
    on_resampled_instances: Array  # [N_RESAMPLES, R, T]


def mean_of_cut_scores(sample: ScoreSample, seed: int = 0) -> Interval:
    """Return the mean of all scores, of which those below 0 count as 0, with its 95% interval."""
    cut_sample = sample._replace(scores=np.maximum(sample.scores, 0))
    mean, margin = map(float, _estimate_and_margin(cut_means, cut_sample, seed))
    return Interval(mean, max(mean - margin, 0.0), mean + margin)


def iqm_of_scores(sample: ScoreSample, seed: int = 0) -> Interval:
    """Return the mean of the middle half of all scores, with its 95% interval."""
    mean, margin = map(float, _estimate_and_margin(_interquartile_means, sample, seed))
    return Interval(mean, mean - margin, mean + margin)


def score_profile(sample: ScoreSample, thresholds: Array, seed: int = 0) -> tuple[Array, Array, Array]:
    """Return the fraction of all scores above each of n thresholds, and the ends of its 95% band; each is [n]."""

    def fractions_above(samples: Array) -> Array:
        fractions: Array = (samples[..., None] > thresholds).mean(axis=(1, 2))
        return fractions

    fractions, margins = _estimate_and_margin(fractions_above, sample, seed)
    return fractions, (fractions - margins).clip(0, 1), (fractions + margins).clip(0, 1)


def probability_of_higher_score(sample: ScoreSample, other_sample: ScoreSample) -> Interval:
    """Return the probability that a run beats a run of another algorithm on a random task. A tie counts as half.

    One time in ten, three runs are all ahead of three equally good ones or all behind, and a bootstrap then finds no
    error at all. So the variance over the runs is that of Mann and Whitney's statistic, at each task's share of wins
    with one more win and one more loss.
    """
    (n_runs, n_tasks), n_other_runs = sample.scores.shape, len(other_sample.scores)
    shares = _shares_of_wins(sample.scores[None], other_sample.scores[None])[0]

    n_duels = min(n_runs, n_other_runs)
    smoothed = (n_duels * shares + 1) / (n_duels + 2)
    variances = smoothed * (1 - smoothed) * (n_runs + n_other_runs + 1) / (3 * n_runs * n_other_runs)
    degrees_of_freedom = n_tasks * max(n_runs + n_other_runs - 2, 1)
    over_runs = t_quantile(degrees_of_freedom) * math.sqrt(variances.sum()) / n_tasks

    over_instances = _margin_over_instances(lambda *stacks: _shares_of_wins(*stacks).mean(axis=1), sample, other_sample)
    mean, margin = float(shares.mean()), math.hypot(over_runs, over_instances)
    return Interval(mean, max(mean - margin, 0.0), min(mean + margin, 1.0))


def cut_means(scores: Array) -> Array:
    """Return the mean of each matrix in [..., R, T], with scores below 0 counted as 0."""
    means: Array = np.maximum(scores, 0).mean(axis=(-2, -1))
    return means


def resampled_means(deviations: Array, seed: int) -> Array:
    """Return the means of K series [K, I] in each draw of the instances, [N_RESAMPLES, K]. All share the draws.

    Each series has the mean 0. The draws are spread out so that their normal interval is the series' t interval,
    since a test set may have only four independent recordings.
    """
    rng = np.random.default_rng(seed)
    n_instances = deviations.shape[1]

    blocks = []
    for _ in range(N_RESAMPLES // RESAMPLES_PER_BLOCK):
        draws = rng.integers(n_instances, size=(RESAMPLES_PER_BLOCK, n_instances))
        counts = np.stack([np.bincount(draw, minlength=n_instances) for draw in draws])
        blocks.append(counts @ deviations.T / n_instances)

    spread = _t_factor(n_instances, n_instances - 1) / t_quantile(math.inf)
    return np.asarray(spread * np.concatenate(blocks))


def _interquartile_means(samples: Array) -> Array:
    return interquartile_mean(samples.reshape(len(samples), -1), axis=1)


def _shares_of_wins(samples: Array, other_samples: Array) -> Array:
    """Return the share of the pairs of runs that the first algorithm wins, [n, T], given two stacks [n, R, T]."""
    differences = samples[:, :, None, :] - other_samples[:, None, :, :]
    shares: Array = (np.sign(differences).mean(axis=(1, 2)) + 1) / 2
    return shares


def _estimate_and_margin(statistic: Callable[[Array], Array], sample: ScoreSample, seed: int) -> tuple[Array, Array]:
    """Return a statistic and half the width of its 95% interval.

    Args:
        statistic: a function of a stack of scores [n, R, T], which returns [n, ...].
        sample: the scores of an algorithm.
        seed: the random seed for resampling its runs.
    """
    rng = np.random.default_rng(seed)
    scores = sample.scores

    blocks = []
    for _ in range(N_RESAMPLES // RESAMPLES_PER_BLOCK):
        runs = rng.integers(len(scores), size=(RESAMPLES_PER_BLOCK, *scores.shape))
        blocks.append(statistic(np.take_along_axis(scores[None], runs, axis=1)))

    over_runs = _t_factor(len(scores), _degrees_of_freedom(scores)) * np.concatenate(blocks).std(axis=0)
    return statistic(scores[None])[0], np.hypot(over_runs, _margin_over_instances(statistic, sample))


def _margin_over_instances(statistic: Callable[..., Array], *samples: ScoreSample) -> Array:
    """Return the margin of error that the test instances cause in a statistic of one stack [n, R, T] per sample."""
    blocks = [
        statistic(*(sample.on_resampled_instances[first : first + RESAMPLES_PER_BLOCK] for sample in samples))
        for first in range(0, N_RESAMPLES, RESAMPLES_PER_BLOCK)
    ]
    margin: Array = t_quantile(math.inf) * np.concatenate(blocks).std(axis=0)
    return margin


def _degrees_of_freedom(scores: Array) -> float:
    """Return those of a sum of the tasks' means. They fall to R - 1 if the runs of one task vary far the most."""
    variances = scores.var(axis=0)
    n_effective_tasks = variances.sum() ** 2 / (variances**2).sum() if variances.any() else 1.0
    return float((len(scores) - 1) * n_effective_tasks)


def _t_factor(n_values: int, degrees_of_freedom: float) -> float:
    """Return the margin of error per standard deviation of a bootstrap, which divides its variance by n, not n - 1."""
    return t_quantile(degrees_of_freedom) * math.sqrt(n_values / (n_values - 1)) if n_values > 1 else 0.0
