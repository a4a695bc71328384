"""A concave utility of each prompt's rollouts over all epochs, after CERO (arXiv 2606.05606)."""

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.budget.allocator.knapsack import take_largest
from allocenv.problems.budget.estimators import DiscountedBeta
from allocenv.problems.budget.solvers.rules.apportion import equal_groups
from allocenv.problems.budget.solvers.rules.base import MAX_ROLLOUTS, MIN_ROLLOUTS, Rule

DISCOUNT = 0.9  # applied to a prompt's cumulative rollouts at each visit


class Cero(Rule):
    """Maximises the sum of E[p (1-p)] log(1 + cumulative rollouts), with a Beta posterior for each prompt.

    The posterior and the concave utility follow CERO, with one change: CERO prices a budget across all epochs through
    its Fenchel dual, whereas here the price is set so that each step spends exactly its own budget.
    """

    estimator: DiscountedBeta

    def __init__(self, n_prompts: int) -> None:
        super().__init__(DiscountedBeta(n_prompts))
        self.cumulative_rollouts: Array = np.zeros(n_prompts)

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        n_extra = total - MIN_ROLLOUTS * len(prompts)
        if n_extra < 0:
            return equal_groups(total, len(prompts))

        belief = self.estimator.posterior(prompts)
        alpha = belief.alpha[:, 0]
        beta = belief.beta[:, 0]
        reward_variance = alpha * beta / ((alpha + beta) * (alpha + beta + 1))  # E[p (1-p)]

        group_sizes = np.arange(MIN_ROLLOUTS, MAX_ROLLOUTS + 1)
        earlier_rollouts = DISCOUNT * self.cumulative_rollouts[prompts]
        utilities = np.log(1 + earlier_rollouts[:, None] + group_sizes)  # [M, group sizes]

        gains = reward_variance[:, None] * np.diff(utilities, axis=1)
        return MIN_ROLLOUTS + take_largest(gains, n_extra)

    def observe(self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray) -> None:
        super().observe(prompts, n_correct, n_rollouts)
        self.cumulative_rollouts[prompts] = DISCOUNT * self.cumulative_rollouts[prompts] + n_rollouts
