"""Rules that solve the knapsack exactly, for some value and some belief about the success rates.

With the values of their papers, these are VIP (arXiv 2602.01601) and HORA (arXiv 2605.07114). With the value of
Knapsack RL (arXiv 2509.25849), they are the rules of `Allocator`, and oracles to compare them with.
"""

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.budget.estimators import Estimator
from allocenv.problems.budget.knapsack import allocate
from allocenv.problems.budget.solvers.rules.base import MAX_ROLLOUTS, MIN_ROLLOUTS, Rule, TrueRates
from allocenv.problems.budget.values import Value, known_rates


class ExpectedValue(Rule):
    """Maximises the expected value under an estimator's posterior.

    Args:
        estimator: gives the posterior.
        value: what to maximise.
        min_share: every prompt gets at least this share of the mean group size, and in any case MIN_ROLLOUTS.
    """

    estimator: Estimator

    def __init__(self, estimator: Estimator, value: Value, min_share: float = 0.0) -> None:
        super().__init__(estimator)
        self.value = value
        self.min_share = min_share

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        low = max(MIN_ROLLOUTS, int(self.min_share * total / max(len(prompts), 1)))
        up = max(MAX_ROLLOUTS, low)
        return allocate(self.value, self.estimator.posterior(prompts), total, low, up)


class DoubleEvidence(ExpectedValue):
    """An oracle that sees a free second outcome for each rollout. It measures the value of more information."""

    def __init__(self, estimator: Estimator, value: Value, true_rates: TrueRates) -> None:
        super().__init__(estimator, value)
        self.true_rates = true_rates
        self.rng = np.random.default_rng(0)  # for the warm-up; afterwards, that of the current step

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        self.rng = rng
        return super().allocate(prompts, total, rng)

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        extra_correct = self.rng.binomial(n_rollouts, self.true_rates(prompts))
        super().observe(prompts, n_correct + extra_correct, 2 * n_rollouts)


class KnownRates(Rule):
    """An oracle that maximises the value at the true success rates."""

    def __init__(self, value: Value, true_rates: TrueRates) -> None:
        super().__init__()
        self.value = value
        self.true_rates = true_rates

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        belief = known_rates(self.true_rates(prompts))
        return allocate(self.value, belief, total, MIN_ROLLOUTS, MAX_ROLLOUTS)
