"""Hand-written index policies that raise one prompt at a time.

A group contributes its size times the standard deviation of its rewards to the gradient (see `simulator.py`). So each
rollout of a prompt adds about E[sqrt(p (1-p))] to the signal, however many rollouts the prompt already has. The
policies raise the prompt with the largest such index by one level, until the budget is spent.
"""

import math

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel, merged
from allocenv.problems.budget.beliefs import posterior
from allocenv.problems.budget.model import State, is_legal, next_level, rollouts_left
from allocenv.problems.budget.problem import Budget

NO_PLACEMENT = -1


def even(batch: Batch[Budget]) -> IntArray:
    """Stop immediately, which gives equal groups."""
    return np.tile(np.array(batch.problem.noop_action, np.int32), (batch.n, 1))


def signal_index(batch: Batch[Budget]) -> IntArray:
    """Raise the prompt whose rewards are expected to vary most under the posterior."""
    actions = even(batch)
    _raise_largest_index(batch.state, False, actions)
    return actions


def oracle_signal(batch: Batch[Budget]) -> IntArray:
    """Raise the prompt whose rewards vary most at the true success rates, which no agent can know."""
    actions = even(batch)
    _raise_largest_index(batch.state, True, actions)
    return actions


@kernel
def _raise_largest_index(state: State, use_true_rates: bool, actions: IntArray) -> None:
    """Overwrite each row's action with the next level of its best prompt, if any prompt can still be raised."""
    for row in range(actions.shape[0]):
        best_index = 0.0

        for slot in range(state.learner.prompt.shape[1]):
            if use_true_rates:
                rate = state.learner.rate[row, slot]
                index = math.sqrt(rate * (1.0 - rate))
            else:
                alpha, beta = posterior(state.beliefs, state.learner, row, slot)
                index = _expected_reward_std(alpha, beta)
            if index <= best_index:
                continue

            placement = _next_placement(state, row, slot)
            if placement != NO_PLACEMENT:
                best_index = index
                actions[row, 0] = slot
                actions[row, 1] = placement


@merged
def _expected_reward_std(alpha: float, beta: float) -> float:
    """Return E[sqrt(p (1-p))] for p ~ Beta(alpha, beta), which is B(alpha + 1/2, beta + 1/2) / B(alpha, beta)."""
    log_ratio = math.lgamma(alpha + 0.5) - math.lgamma(alpha) + math.lgamma(beta + 0.5) - math.lgamma(beta)
    return math.exp(log_ratio) / (alpha + beta)


@merged
def _next_placement(state: State, row: int, slot: int) -> int:
    """Return the prompt's next level in the legal pool with the most rollouts left, or NO_PLACEMENT."""
    n_levels = state.alloc.demand.shape[2]
    level = next_level(state.alloc, row, slot)

    best_placement = NO_PLACEMENT
    max_left = -1
    for pool in range(state.alloc.n_bins[row]):
        placement = pool * n_levels + level
        n_left = rollouts_left(state.alloc, row, pool)
        if level < n_levels and n_left > max_left and is_legal(state, row, slot, placement):
            best_placement = placement
            max_left = n_left
    return best_placement
