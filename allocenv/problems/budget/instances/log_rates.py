"""The success rates of the prompts in a user's rollout log, by empirical Bayes.

A log of one epoch has only a few rollouts of each prompt. The posterior mean under a fixed prior would move every rate
towards one half, and the simulation would then have far more groups with both outcomes than the log. So the Beta prior
is fitted to the log, and each prompt's rate is drawn from its posterior. The rates then have the log's own spread.

Source: Efron and Hastie, "Computer Age Statistical Inference", 2016, chapter 6.
"""

from collections.abc import Sequence

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.utils.hashing import DIGEST_BYTES, checksum

MIN_PROMPTS_OF_A_PRIOR = 25  # a data set with fewer takes the prior of the whole log
LOG_PARAMETER_BOUNDS = (-5.0, 5.0)  # a log without any mixed group would drive both parameters to zero


def fit_priors(correct: Array, rollouts: Array, source: IntArray) -> Array:
    """Return the two parameters of each prompt's Beta prior, [P, 2], given its totals and its data set, each [P]."""
    priors = np.tile(_fit_beta_binomial(correct, rollouts), (len(source), 1))
    for index in np.flatnonzero(np.bincount(source) >= MIN_PROMPTS_OF_A_PRIOR):
        is_member = source == index
        priors[is_member] = _fit_beta_binomial(correct[is_member], rollouts[is_member])
    return priors


def draw_rates(correct: Array, rollouts: Array, priors: Array, ids: Sequence[str]) -> Array:
    """Return rates [P, K] from the posteriors, given the counts near each stage, [P, K], and the priors, [P, 2].

    A prompt's id decides its quantile, so the same log always gives the same pool, in any order and under any name.
    """
    from scipy.special import betaincinv

    hashes = np.array([int(checksum(f"rate of {prompt_id}"), 16) for prompt_id in ids], np.float64)
    quantiles = hashes / 256.0**DIGEST_BYTES

    wrong = np.maximum(rollouts - correct, 0.0)
    rates: Array = betaincinv(priors[:, :1] + correct, priors[:, 1:] + wrong, quantiles[:, None])
    return rates


def _fit_beta_binomial(correct: Array, rollouts: Array) -> Array:
    """Return the parameters of the Beta distribution under which these counts are most likely."""
    from scipy.optimize import minimize
    from scipy.special import betaln

    counts, frequencies = np.unique(np.column_stack([correct, rollouts - correct]), axis=0, return_counts=True)

    def mean_loss(log_parameters: Array) -> float:
        alpha, beta = np.exp(log_parameters)
        log_likelihoods = betaln(alpha + counts[:, 0], beta + counts[:, 1]) - betaln(alpha, beta)
        return -float(np.average(log_likelihoods, weights=frequencies))

    parameters: Array = np.exp(minimize(mean_loss, [-1.0, -1.0], bounds=2 * [LOG_PARAMETER_BOUNDS]).x)
    return parameters
