"""Knapsack RL as published (arXiv 2509.25849, and its code at liziniu/KnapsackRL).

Its objective has a quirk: no rollout beyond the first two has the value 0, but k >= 1 further rollouts have the whole
value V(2 + k), not its increase over V(2). Since V(3) - 0 > V(4) - V(3) > ..., this objective is concave too, so greedy
finds the same optimum as the published dynamic programme.
"""

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.budget.estimators import LastRewards
from allocenv.problems.budget.knapsack import take_largest
from allocenv.problems.budget.solvers.rules.apportion import equal_groups, spread_evenly
from allocenv.problems.budget.solvers.rules.base import MAX_ROLLOUTS, MIN_ROLLOUTS, Rule
from allocenv.problems.budget.values import VALUES, known_rates, value_table

COLD_START_ROLLOUTS = 8  # for a prompt with too few rewards for an estimate
FALLBACK_RISK = 0.1  # a prompt has enough rollouts once a group of only its likelier outcome is this improbable


class KnapsackRL(Rule):
    """A knapsack at the mean of the latest 16 rewards. Prompts that look hopeless or solved get what is left."""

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
        return _enforce_cap(counts, hopeless=rates <= 0)


def published_gains(rates: Array) -> Array:
    """Return the gain in the published objective from each rollout beyond the minimum, [M, 126]."""
    values = value_table(VALUES["infogain"], known_rates(rates), MAX_ROLLOUTS)[:, MIN_ROLLOUTS:]
    values[:, 0] = 0.0
    return np.diff(values, axis=1)


def _allocate_extra(rates: Array, n_extra: int) -> LongArray:
    """Return `n_extra` rollouts beyond the minimum, [M], for prompts with these estimated success rates."""
    learnable = (rates > 0) & (rates < 1)
    hopeless = rates <= 0

    # The paper's fallback: what the learnable prompts do not need goes to hopeless ones, or else to solved ones.
    fallback = hopeless if hopeless.any() else ~learnable
    if not learnable.any():
        return spread_evenly(n_extra, fallback)

    n_for_knapsack = min(n_extra, int(learnable.sum()) * (MAX_ROLLOUTS - MIN_ROLLOUTS))
    if fallback.any():
        likelier_outcome = np.maximum(rates, 1 - rates)[learnable]
        n_needed = np.minimum(MAX_ROLLOUTS, np.log(FALLBACK_RISK) / np.log(likelier_outcome)).sum()
        n_for_knapsack = min(n_for_knapsack, int(n_needed))
    else:
        fallback = learnable

    extra = spread_evenly(n_extra - n_for_knapsack, fallback)
    extra[learnable] += take_largest(published_gains(rates[learnable]), n_for_knapsack)
    return extra


def _enforce_cap(counts: LongArray, hopeless: BoolArray) -> LongArray:
    """Return the counts with all rollouts above MAX_ROLLOUTS moved to other prompts, to hopeless ones first."""
    capped = np.minimum(counts, MAX_ROLLOUTS)
    n_excess = int(counts.sum() - capped.sum())

    all_prompts = np.ones(len(counts), np.bool_)
    for receivers in (hopeless, all_prompts):
        while n_excess > 0:
            has_room = receivers & (capped < MAX_ROLLOUTS)
            if not has_room.any():
                break

            added = np.minimum(spread_evenly(n_excess, has_room), MAX_ROLLOUTS - capped)
            capped += added
            n_excess -= int(added.sum())
    return capped
