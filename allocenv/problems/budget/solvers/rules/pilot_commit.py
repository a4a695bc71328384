"""A small group for each prompt first, then a large one for the promising prompts: Pilot-Commit (arXiv 2605.26606)."""

import numpy as np

from allocenv.core import LongArray
from allocenv.problems.budget.solvers.rules.apportion import deal_chunks
from allocenv.problems.budget.solvers.rules.base import Rule

PILOT_ROLLOUTS = 16
COMMIT_ROLLOUTS = 48

# Thresholds on the pilot's success rate
SKIP_THRESHOLD = 0.75
DEFER_THRESHOLD = 0.125


class PilotCommit(Rule):
    """A pilot of 16 rollouts, then 48 more unless the prompt looks solved (skipped) or hopeless (deferred).

    Groups keep their published sizes regardless of the total, so a small total covers only a random subset of the
    prompts. Pilots are started only when the remaining budget could also pay for their commits. Any budget left at the
    end goes to the last pilots.
    """

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        return _start_pilots(np.zeros(len(prompts), np.int64), total, rng)

    def next_round(
        self, prompts: LongArray, n_correct: LongArray, n_rollouts: LongArray, n_left: int, rng: np.random.Generator
    ) -> LongArray:
        rates = n_correct / np.maximum(n_rollouts, 1)
        is_promising = (n_rollouts == PILOT_ROLLOUTS) & (rates >= DEFER_THRESHOLD) & (rates <= SKIP_THRESHOLD)
        if is_promising.any():
            return deal_chunks(is_promising, COMMIT_ROLLOUTS, n_left, rng)
        return _start_pilots(n_rollouts, n_left, rng)


def _start_pilots(n_rollouts: LongArray, n_left: int, rng: np.random.Generator) -> LongArray:
    """Return pilots, [M], for some random prompts that have no rollouts yet."""
    n_pilots = max(n_left // (PILOT_ROLLOUTS + COMMIT_ROLLOUTS), 1)
    candidates = rng.permutation(np.flatnonzero(n_rollouts == 0))

    is_piloted = np.zeros(len(n_rollouts), np.bool_)
    is_piloted[candidates[:n_pilots]] = True
    return deal_chunks(is_piloted, PILOT_ROLLOUTS, n_left, rng)
