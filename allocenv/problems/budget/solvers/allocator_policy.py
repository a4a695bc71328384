"""A policy that runs `Allocator`, as used in real trainers, in the simulated environment."""

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.problems.budget.allocator.allocator import Allocator
from allocenv.problems.budget.estimators.discounted_beta import Counts, DiscountedBeta
from allocenv.problems.budget.model import State
from allocenv.problems.budget.problem import Budget


def allocator_policy(batch: Batch[Budget]) -> IntArray:
    """Give the next prompt the group that `Allocator()` chooses for it, rounded to the environment's levels.

    As in a trainer, the groups depend only on earlier updates, never on outcomes of the current batch.
    """
    state: State = batch.state
    actions = np.tile(np.array(batch.problem.noop_action, np.int32), (batch.n, 1))

    for row in range(batch.n):
        levels = state.alloc.demand[row, 0, :, 0]
        left_in_pool = state.alloc.capacity[row, 0] - state.alloc.used[row, 0]
        group_sizes = _round_to_levels(_allocate(state, row), levels)
        pending_sizes = np.where(state.learner.rollouts[row] == 0, group_sizes, 0)

        # The largest group goes into the emptiest pool, so that small ones fill the gaps.
        affordable_size = min(pending_sizes.max(), left_in_pool.max())
        level = np.count_nonzero(levels <= affordable_size) - 1
        if level >= 0:
            actions[row, 0] = pending_sizes.argmax()
            actions[row, 1] = left_in_pool.argmax() * len(levels) + level

    return actions


def _allocate(state: State, row: int) -> LongArray:
    """Return the rollouts, [M], that an `Allocator` with this row's history gives the current batch."""
    prompts = state.learner.prompt[row]
    beliefs = state.beliefs
    estimator = DiscountedBeta(len(prompts))
    estimator.state = Counts(beliefs.correct[row, prompts], beliefs.wrong[row, prompts], beliefs.pool[row])
    allocator = Allocator(estimator=lambda n_prompts: estimator, n_prompts=len(prompts))

    # The default bounds may not allow the environment's budget.
    total = int(state.alloc.capacity[row, 0].sum())
    mean_group_size = total // len(prompts)
    allocator.n_low = min(allocator.n_low, mean_group_size)
    allocator.n_up = max(allocator.n_up, mean_group_size)

    return allocator.allocate(range(len(prompts)), total)


def _round_to_levels(counts: LongArray, levels: IntArray) -> LongArray:
    """Round each count, [M], to a neighbouring level or to 0, by largest remainder. The sum does not grow."""
    sizes = np.concatenate([[0], levels])
    lower_index = np.searchsorted(sizes, counts, side="right") - 1
    upper_index = np.minimum(lower_index + 1, len(levels))
    rounded_counts: LongArray = sizes[lower_index]
    gaps = sizes[upper_index] - rounded_counts

    remainders = (counts - rounded_counts) / np.maximum(gaps, 1)
    for prompt in np.argsort(-remainders, kind="stable"):
        if rounded_counts.sum() + gaps[prompt] <= counts.sum():
            rounded_counts[prompt] += gaps[prompt]

    return rounded_counts
