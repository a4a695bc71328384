"""Rules that solve the knapsack exactly, given a value function and a belief about the success rates.

Depending on the value function, this gives VIP (arXiv 2602.01601), HORA (arXiv 2605.07114), or, with the Knapsack RL
value (arXiv 2509.25849), the rules used by `Allocator` and the oracles they are compared against.
"""

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.budget.allocator.knapsack import allocate
from allocenv.problems.budget.estimators import Estimator
from allocenv.problems.budget.solvers.rules.base import MAX_ROLLOUTS, MIN_ROLLOUTS, Rule, TrueRatesFn
from allocenv.problems.budget.values import Value, known_rates


class ExpectedValue(Rule):
    """Maximises the expected value under an estimator's posterior.

    Args:
        estimator: the success-rate estimator.
        value: the value function to maximise.
        min_fraction: the minimum group size as a fraction of the mean group size; never below MIN_ROLLOUTS.
    """

    estimator: Estimator

    def __init__(self, estimator: Estimator, value: Value, min_fraction: float = 0.0) -> None:
        super().__init__(estimator)
        self.value = value
        self.min_fraction = min_fraction

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        low = max(MIN_ROLLOUTS, int(self.min_fraction * total / max(len(prompts), 1)))
        up = max(MAX_ROLLOUTS, low)
        return allocate(self.value, self.estimator.posterior(prompts), total, low, up)


class DoubleEvidence(ExpectedValue):
    """An oracle that sees a free second outcome for each rollout. It measures the value of more information."""

    def __init__(self, estimator: Estimator, value: Value, true_rates_fn: TrueRatesFn) -> None:
        super().__init__(estimator, value)
        self.true_rates_fn = true_rates_fn
        self.rng = np.random.default_rng(0)  # used during the warm-up, then replaced by each step's generator

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        self.rng = rng
        return super().allocate(prompts, total, rng)

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        extra_correct = self.rng.binomial(n_rollouts, self.true_rates_fn(prompts))
        super().observe(prompts, n_correct + extra_correct, 2 * n_rollouts)


class KnownRates(Rule):
    """An oracle that maximises the value at the true success rates."""

    def __init__(self, value: Value, true_rates_fn: TrueRatesFn) -> None:
        super().__init__()
        self.value = value
        self.true_rates_fn = true_rates_fn

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        belief = known_rates(self.true_rates_fn(prompts))
        return allocate(self.value, belief, total, MIN_ROLLOUTS, MAX_ROLLOUTS)
