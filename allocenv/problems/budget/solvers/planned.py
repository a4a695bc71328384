"""Policies that plan all groups of an update at once: equal groups, the published rules, and the oracle."""

from collections.abc import Callable

import numpy as np

from allocenv.core import FloatArray, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import interpreted
from allocenv.problems.budget.instances.pool import expected_lengths
from allocenv.problems.budget.model import TOKENS, UPDATE, State, current_stage
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.reward import GRPO_GROUP, MIN_GROUP, first_value_at_rates, freshness

#: The slot and the number of rollouts of each group, in the order in which they are started.
type Groups = list[tuple[int, int]]
#: (problem, state, row) -> the groups of the row's current update
type PlanUpdate = Callable[[Budget, State, int], Groups]
#: (the recent rewards of M prompts [M, W], the mean group size) -> the rollouts of each prompt [M]
type DivideRollouts = Callable[[FloatArray, int], LongArray]

_current_stage = interpreted(current_stage)
_freshness = interpreted(freshness)  # takes arrays


class PlannedPolicy:
    """A policy that follows a plan until the update's tokens are used up, and stops if the plan ends before that.

    It skips the prompts to which another policy has given a group.
    """

    def __init__(self, plan_update: PlanUpdate) -> None:
        self.plan_update = plan_update
        self._plans: dict[int, tuple[int, Groups]] = {}  # by row, with the number of their update

    def __call__(self, batch: Batch[Budget]) -> IntArray:
        state = batch.state
        actions = np.tile(np.array(batch.problem.noop_action, np.int32), (batch.n, 1))

        for row in np.flatnonzero(state.update < state.n_updates).tolist():
            update, groups = self._plans.get(row, (None, []))
            if state.alloc.n_held[row, UPDATE] == 0 or update != state.update[row]:
                groups = self.plan_update(batch.problem, state, row)
                self._plans[row] = int(state.update[row]), groups

            while groups and state.alloc.bin_of[row, groups[0][0]] != UNPLACED:
                del groups[0]
            if groups:
                slot, n_rollouts = groups[0]
                actions[row] = slot, n_rollouts - MIN_GROUP
        return actions


def equal_groups(size: int, problem: Budget, state: State, row: int) -> Groups:
    """Go through the pool in epochs, and give each prompt the same number of rollouts, as GRPO does."""
    return [(slot, size) for slot in _in_epoch_order(state, row).tolist()]


def unequal_groups(divide_rollouts: DivideRollouts, problem: Budget, state: State, row: int) -> Groups:
    """Go through the pool in epochs, and let a rule divide 8 rollouts per prompt among the prompts of each batch.

    The published rules count rollouts, not tokens. So a batch grows until its groups use up the update's tokens.
    """
    alloc = state.alloc
    order = _in_epoch_order(state, row)

    groups: Groups = []
    for batch_size in range(1, len(order) + 1):
        slots = order[:batch_size]
        sizes = divide_rollouts(state.beliefs.recent_rewards[row, state.offered[row, slots]], GRPO_GROUP)
        sizes = np.minimum(sizes, problem.max_group)
        tokens = alloc.demand[row, slots, sizes - MIN_GROUP, TOKENS]

        # Only the last group may overdraw the update, so the most expensive one goes last.
        if tokens.sum() - tokens.max() >= alloc.capacity[row, TOKENS, UPDATE]:
            break
        groups = [(int(slots[i]), int(sizes[i])) for i in np.argsort(tokens, kind="stable")]
        if tokens.sum() >= alloc.capacity[row, TOKENS, UPDATE]:
            break
    return groups


def oracle_groups(problem: Budget, state: State, row: int) -> Groups:
    """Take the groups with the highest expected value per token, by the true rates and lengths that no agent knows."""
    prompts = state.offered[row, : state.alloc.n_items[row]]
    rates = state.rates[row, prompts, _current_stage(state, row)]

    sizes = range(MIN_GROUP, problem.max_group + 1)
    values_per_rollout = np.array([first_value_at_rates(problem.saturation, rates, size) / size for size in sizes])
    best_sizes = MIN_GROUP + values_per_rollout.argmax(axis=0)

    values = values_per_rollout.max(axis=0) * _freshness(problem.repeat_discount, state.beliefs.n_mixed[row, prompts])
    order = np.argsort(-values / expected_lengths(rates, state.lengths[row, prompts]), kind="stable")
    return [(slot, int(best_sizes[slot])) for slot in order.tolist()]


def _in_epoch_order(state: State, row: int) -> LongArray:
    """Return the slots, those with the fewest visits first."""
    prompts = state.offered[row, : state.alloc.n_items[row]]
    return np.argsort(state.beliefs.n_visits[row, prompts], kind="stable")
