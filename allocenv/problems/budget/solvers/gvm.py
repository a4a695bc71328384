"""Gradient variance minimisation, from GVM-RAFT (arXiv 2505.02391)."""

import numpy as np

from allocenv.core import FloatArray, LongArray
from allocenv.problems.budget.reward import MIN_GROUP
from allocenv.problems.budget.solvers.apportion import largest_remainder
from allocenv.problems.budget.solvers.knapsack_rl import estimate_rates

# Regularisation constants from the paper's formula
ALPHA = 1e-3
BETA = 2.0


def gvm(recent_rewards: FloatArray, mean_group: int) -> LongArray:
    """Return rollouts, [M], in proportion to G / sqrt(p + alpha / p^(beta - 1)), given recent rewards, [M, W].

    The published rule draws 8 extra samples per prompt before each stage, to estimate the success rate p and the
    gradient norm G. It is adapted here: p is the mean of the latest 16 rewards, a prompt without enough of them gets
    the mean group, and G is the same for all prompts. A minimum of two rollouts keeps the estimates up to date.
    """
    rates, has_estimate = estimate_rates(recent_rewards)
    was_solved = has_estimate & (rates > 0)
    if not was_solved.any():
        return np.full(len(rates), mean_group)

    solved_rates = rates[was_solved]
    weights = 1.0 / np.sqrt(solved_rates + ALPHA / solved_rates ** (BETA - 1))

    counts = np.where(has_estimate, MIN_GROUP, mean_group)
    counts[was_solved] += largest_remainder(weights, mean_group * len(rates) - int(counts.sum()))
    return counts
