"""Rules with equal groups: GRPO (arXiv 2402.03300) and the dynamic sampling of DAPO (arXiv 2503.14476)."""

import numpy as np

from allocenv.core import BoolArray, LongArray
from allocenv.problems.budget.solvers.rules.apportion import equal_groups
from allocenv.problems.budget.solvers.rules.base import Rule


class Uniform(Rule):
    """Equal groups, as in GRPO."""

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        return equal_groups(total, len(prompts))


class DapoFilter(Uniform):
    """Equal groups, where other prompts replace the groups without a gradient until the batch is full.

    If half of the groups have no gradient, a batch costs about twice the rollouts.
    """

    refills_batch = True

    def trains_on(self, n_correct: LongArray, n_rollouts: LongArray) -> BoolArray:
        return (n_correct > 0) & (n_correct < n_rollouts)
