"""The success rates of the prompts in a user's rollout log, by empirical Bayes.

A log of one epoch has only a few rollouts of each prompt. The posterior mean under a fixed prior would move every rate
towards one half, and the simulation would then have far more groups with both outcomes than the log. So the Beta prior
is fitted to the log, and each prompt's rate is drawn from its posterior. The rates then have the log's own spread.

Averaging over a prompt's visits has the same danger: one that was always wrong and then always right would become a
coin. So only steady prompts are averaged. The others follow their single visits, with a prior for each stage.

Axes: P prompts, K stages of training, V visits of one prompt.

Source: Efron and Hastie, "Computer Age Statistical Inference", 2016, chapter 6.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.budget.instances.pool import N_STAGES
from allocenv.utils.hashing import DIGEST_BYTES, checksum

# In the run of the set `grpo`, binomial noise explains 0.0258 of the mean squared difference of 0.0259 between
# consecutive visits. Rates drift so slowly that it is right to average over 10 to 20 visits; this kernel averages 17.
KERNEL_STD_VISITS = 5.0

MIN_PROMPTS_OF_A_PRIOR = 25  # a data set with fewer takes the prior of all data sets
LOG_PARAMETER_BOUNDS = (-5.0, 5.0)  # a log without any mixed group would drive both parameters to zero


class Visits(NamedTuple):
    """The groups that one prompt got, in chronological order. None is empty."""

    correct: Array  # [V]
    rollouts: Array  # [V]


def draw_rates(prompts: Sequence[Visits], source: IntArray, ids: Sequence[str]) -> Array:
    """Return success rates, [P, K], given each prompt's visits, data set and id. The stages span all its visits.

    A prompt's id decides its quantile, so the same log always gives the same pool, in any order and under any name.
    """
    from scipy.special import betaincinv

    counts = np.zeros((len(prompts), 2, N_STAGES))
    priors = np.zeros_like(counts)
    is_changing = _are_changing(prompts, ids)

    steady = np.flatnonzero(~is_changing).tolist()
    if steady:
        counts[steady] = [smoothed_counts(prompts[prompt]) for prompt in steady]
        totals = np.array([np.sum(prompts[prompt], axis=1) for prompt in steady])
        priors[steady] = _fit_priors(totals, source[steady])[..., None]

    changing = np.flatnonzero(is_changing).tolist()
    if changing:
        counts[changing] = [_single_counts(prompts[prompt]) for prompt in changing]
        for stage in range(N_STAGES):
            priors[changing, :, stage] = _fit_priors(counts[changing, :, stage], source[changing])

    hashes = np.array([int(checksum(f"rate of {prompt_id}"), 16) for prompt_id in ids], np.float64)
    quantiles = hashes / 256.0**DIGEST_BYTES

    correct = counts[:, 0]
    wrong = np.maximum(counts[:, 1] - correct, 0.0)
    rates: Array = betaincinv(priors[:, 0] + correct, priors[:, 1] + wrong, quantiles[:, None])
    return rates


def mixed_shares(prompts: Sequence[Visits], rates: Array) -> tuple[float, float]:
    """Return the share of visits with both outcomes, and the share to expect at these rates, [P, K]."""
    correct, rollouts = np.hstack(prompts)
    stages = (_spread(len(visits.correct), over=N_STAGES) for visits in prompts)
    rate = np.concatenate([rates[prompt, of_visits] for prompt, of_visits in enumerate(stages)])

    is_mixed = (correct > 0) & (correct < rollouts)
    return float(is_mixed.mean()), float(np.mean(1 - rate**rollouts - (1 - rate) ** rollouts))


def smoothed_counts(visits: Visits) -> Array:
    """Return the correct and the total rollouts near each stage, [2, K]."""
    n_visits = len(visits.correct)
    weights = _kernel(np.linspace(0, n_visits - 1, N_STAGES)[:, None] - np.arange(n_visits))
    return np.array([weights @ visits.correct, weights @ visits.rollouts])


def _single_counts(visits: Visits) -> Array:
    """Return the correct and the total rollouts of the one visit that falls on each stage, [2, K]."""
    return np.array(visits)[:, _spread(N_STAGES, over=len(visits.correct))]


def _spread(n_points: int, over: int) -> LongArray:
    """Return evenly spaced indices below `over`, [n_points]."""
    return (2 * np.arange(n_points) + 1) * over // (2 * n_points)


def _kernel(distances: Array) -> Array:
    return np.exp(-0.5 * (distances / KERNEL_STD_VISITS) ** 2)


def _are_changing(prompts: Sequence[Visits], ids: Sequence[str]) -> BoolArray:
    """Return the fewest prompts without which the others' visits vary, in sum, no more than chance explains, [P].

    A few rollouts seldom prove that a single prompt has changed, but the whole log shows how many have.
    """
    changes = np.array([_change(visits) for visits in prompts])
    ranked = np.lexsort((np.array(ids), changes))

    is_changing = np.zeros(len(prompts), np.bool_)
    is_changing[ranked] = changes[ranked].cumsum() > 0
    return is_changing


def _change(visits: Visits) -> float:
    """Return how much more often two rollouts differ between nearby visits than within one. It averages 0 by chance."""
    correct, rollouts = visits
    n_visits = len(correct)
    n_pairs_within = rollouts @ (rollouts - 1)
    if n_visits < 2 or n_pairs_within == 0:
        return 0.0

    distances = np.arange(1 - n_visits, n_visits)
    weights = _kernel(distances) * (distances != 0)
    wrong = rollouts - correct
    wrong_nearby, rollouts_nearby = (np.convolve(weights, counts, "valid") for counts in (wrong, rollouts))

    between = (correct @ wrong_nearby) / (rollouts @ rollouts_nearby)
    return float(2 * (between - correct @ wrong / n_pairs_within))


def _fit_priors(counts: Array, source: IntArray) -> Array:
    """Return the parameters of each prompt's Beta prior, [P, 2], given its correct and total rollouts, [P, 2]."""
    priors = np.tile(_fit_beta_binomial(counts), (len(source), 1))
    for index in np.flatnonzero(np.bincount(source) >= MIN_PROMPTS_OF_A_PRIOR):
        is_member = source == index
        priors[is_member] = _fit_beta_binomial(counts[is_member])
    return priors


def _fit_beta_binomial(counts: Array) -> Array:
    """Return the parameters of the Beta distribution under which these counts, [P, 2], are most likely."""
    from scipy.optimize import minimize
    from scipy.special import betaln

    correct, rollouts = counts.T
    outcomes, frequencies = np.unique(np.column_stack([correct, rollouts - correct]), axis=0, return_counts=True)

    def mean_loss(log_parameters: Array) -> float:
        alpha, beta = np.exp(log_parameters)
        log_likelihoods = betaln(alpha + outcomes[:, 0], beta + outcomes[:, 1]) - betaln(alpha, beta)
        return -float(np.average(log_likelihoods, weights=frequencies))

    parameters: Array = np.exp(minimize(mean_loss, [-1.0, -1.0], bounds=2 * [LOG_PARAMETER_BOUNDS]).x)
    return parameters
