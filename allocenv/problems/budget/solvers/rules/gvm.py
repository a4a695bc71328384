"""Gradient variance minimisation, from GVM-RAFT (arXiv 2505.02391)."""

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.budget.estimators import LastRewards
from allocenv.problems.budget.solvers.rules.apportion import equal_groups, largest_remainder
from allocenv.problems.budget.solvers.rules.base import MIN_ROLLOUTS, Rule

# Regularisation constants from the paper's formula
ALPHA = 1e-3
BETA = 2.0


class Gvm(Rule):
    """Rollouts in proportion to G / sqrt(p + alpha / p^(beta - 1)). Prompts that were never solved get the minimum.

    The published rule draws 8 samples per prompt before each stage, to estimate the success rate p and the gradient
    norm G. It is adapted here: p is the mean of the latest 16 rewards, G is the same for all prompts, and the minimum
    of two rollouts keeps the estimates up to date.
    """

    estimator: LastRewards

    def __init__(self, n_prompts: int) -> None:
        super().__init__(LastRewards(n_prompts))

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        rates = self.estimator.mean(prompts)
        was_solved = rates > 0
        n_extra = total - MIN_ROLLOUTS * len(prompts)
        if n_extra < 0 or not was_solved.any():
            return equal_groups(total, len(prompts))

        p = rates[was_solved]
        weights = np.zeros(len(prompts))
        weights[was_solved] = 1.0 / np.sqrt(p + ALPHA / p ** (BETA - 1))
        return MIN_ROLLOUTS + largest_remainder(weights, n_extra)
