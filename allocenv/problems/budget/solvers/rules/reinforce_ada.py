"""Sampling in rounds until a prompt has enough useful rollouts: Reinforce-Ada (arXiv 2510.04996)."""

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.budget.solvers.rules.apportion import deal_chunks
from allocenv.problems.budget.solvers.rules.base import Rule

QUOTA = 2  # the paper's training group of 4 needs this many correct rollouts and this many wrong ones
MAX_ROUNDS = 8


class ReinforceAda(Rule):
    """Samples equal chunks in rounds until each prompt meets its quota. The rule has no memory of earlier steps.

    The published rule has at most 4 rounds of 8 rollouts, regardless of cost. To stay within the step's total, it is
    adapted to at most 8 rounds of half the mean group size. If all quotas are met, the rest of the total is not spent.

    Args:
        balanced: whether the quota is two correct and two wrong rollouts, or only two correct ones.
    """

    def __init__(self, balanced: bool) -> None:
        super().__init__()
        self.balanced = balanced
        self.chunk_size = 0
        self.round = 0

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        self.chunk_size = max(1, total // (2 * max(len(prompts), 1)))
        self.round = 1
        return deal_chunks(np.ones(len(prompts), np.bool_), self.chunk_size, total, rng)

    def next_round(
        self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray, n_left: int, rng: np.random.Generator
    ) -> LongArray:
        self.round += 1
        if self.round > MAX_ROUNDS:
            return np.zeros(len(prompts), np.int64)

        below_quota = n_correct < QUOTA
        if self.balanced:
            below_quota |= n_rollouts - n_correct < QUOTA
        return deal_chunks(below_quota, self.chunk_size, n_left, rng)
