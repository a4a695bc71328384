"""Knapsack RL as published (arXiv 2509.25849, and its code at liziniu/KnapsackRL).

Its objective has a quirk: zero extra rollouts (beyond the first two) are valued at 0, but k >= 1 extra rollouts get the
full value V(2 + k) rather than the increase over V(2). Since V(3) - 0 > V(4) - V(3) > ..., this objective is still
concave, so greedy finds the same optimum as the published dynamic program.
"""

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.allocator.knapsack import take_largest
from allocenv.problems.budget.estimators import LastRewards
from allocenv.problems.budget.solvers.rules.apportion import equal_groups, spread_evenly
from allocenv.problems.budget.solvers.rules.base import MAX_ROLLOUTS, MIN_ROLLOUTS, Rule
from allocenv.problems.budget.values import VALUES, known_rates, value_table

COLD_START_ROLLOUTS = 8  # for a prompt with too few rewards for an estimate
FALLBACK_RISK = 0.1  # a prompt has enough rollouts once P(all give its likelier outcome) falls to this


class KnapsackRL(Rule):
    """Solves the knapsack using the mean of the latest 16 rewards. Hopeless or solved prompts get what is left."""

    estimator: LastRewards

    def __init__(self, n_prompts: int) -> None:
        super().__init__(LastRewards(n_prompts))

    def allocate(self, prompts: LongArray, total: int, rng: np.random.Generator) -> LongArray:
        has_estimate = self.estimator.is_reliable(prompts)
        counts = np.where(has_estimate, MIN_ROLLOUTS, COLD_START_ROLLOUTS)
        n_left = total - int(counts.sum())
        if n_left < 0 or not has_estimate.any():
            return equal_groups(total, len(prompts))

        rates = self.estimator.mean(prompts)
        counts[has_estimate] += _allocate_extra(rates[has_estimate], n_left)
        return _enforce_cap(counts, is_hopeless=rates <= 0)


def published_gains(rates: Array) -> Array:
    """Return the gain in the published objective from each rollout beyond the minimum, [M, 126]."""
    values = value_table(VALUES["infogain"], known_rates(rates), MAX_ROLLOUTS)[:, MIN_ROLLOUTS:]
    values[:, 0] = 0.0
    return np.diff(values, axis=1)


def _allocate_extra(rates: Array, n_extra: int) -> LongArray:
    """Return `n_extra` rollouts beyond the minimum, [M], for prompts with these estimated success rates."""
    is_learnable = (rates > 0) & (rates < 1)
    is_hopeless = rates <= 0

    # The paper's fallback: what the learnable prompts do not need goes to hopeless ones, or else to solved ones.
    is_fallback = is_hopeless if is_hopeless.any() else ~is_learnable
    if not is_learnable.any():
        return spread_evenly(n_extra, is_fallback)

    n_for_knapsack = min(n_extra, int(is_learnable.sum()) * (MAX_ROLLOUTS - MIN_ROLLOUTS))
    if is_fallback.any():
        likelier_outcome = np.maximum(rates, 1 - rates)[is_learnable]
        n_needed = np.minimum(MAX_ROLLOUTS, np.log(FALLBACK_RISK) / np.log(likelier_outcome)).sum()
        n_for_knapsack = min(n_for_knapsack, int(n_needed))
    else:
        is_fallback = is_learnable

    extra_counts = spread_evenly(n_extra - n_for_knapsack, is_fallback)
    extra_counts[is_learnable] += take_largest(published_gains(rates[is_learnable]), n_for_knapsack)
    return extra_counts


def _enforce_cap(counts: LongArray, is_hopeless: BoolArray) -> LongArray:
    """Return the counts with all rollouts above MAX_ROLLOUTS moved to other prompts, to hopeless ones first."""
    capped_counts = np.minimum(counts, MAX_ROLLOUTS)
    n_excess = int(counts.sum() - capped_counts.sum())

    all_prompts = np.ones(len(counts), np.bool_)
    for receivers in (is_hopeless, all_prompts):
        while n_excess > 0:
            has_room = receivers & (capped_counts < MAX_ROLLOUTS)
            if not has_room.any():
                break

            added_counts = np.minimum(spread_evenly(n_excess, has_room), MAX_ROLLOUTS - capped_counts)
            capped_counts += added_counts
            n_excess -= int(added_counts.sum())
    return capped_counts
