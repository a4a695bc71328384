"""Knapsack RL as published (arXiv 2509.25849, and its code at liziniu/KnapsackRL).

Its objective has a quirk: zero extra rollouts (beyond the first two) are valued at 0, but k >= 1 extra rollouts get the
full value V(2 + k) rather than the increase over V(2). Since V(3) - 0 > V(4) - V(3) > ..., this objective is still
concave, so greedy finds the same optimum as the published dynamic program.
"""

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, LongArray
from allocenv.problems.budget.reward import MIN_GROUP
from allocenv.problems.budget.solvers.apportion import spread_evenly

MAX_ROLLOUTS = 128
MIN_REWARDS = 8  # a prompt with fewer has no estimate yet
FALLBACK_RISK = 0.1  # a prompt has enough rollouts once P(all give its likelier outcome) falls to this


def knapsack_rl(recent_rewards: FloatArray, mean_group: int) -> LongArray:
    """Return the rollouts of M prompts, [M], which add up to `mean_group` per prompt.

    A prompt without an estimate gets the mean group. The others share the rest as the knapsack's solution says, and
    those that seem hopeless or solved get only what it does not need.

    Args:
        recent_rewards: each prompt's latest rewards from 0 to 1, and NaN where it has had fewer, [M, W].
        mean_group: from MIN_GROUP to MAX_ROLLOUTS.
    """
    rates, has_estimate = estimate_rates(recent_rewards)
    counts = np.where(has_estimate, MIN_GROUP, mean_group)

    n_extra = mean_group * len(rates) - int(counts.sum())
    counts[has_estimate] += _allocate_extra(rates[has_estimate], n_extra)
    return _enforce_cap(counts, is_hopeless=has_estimate & (rates <= 0))


def estimate_rates(recent_rewards: FloatArray) -> tuple[Array, BoolArray]:
    """Return the mean of each prompt's recent rewards, [M], and whether there are enough of them, [M]."""
    n_rewards = np.count_nonzero(~np.isnan(recent_rewards), axis=1)
    rates = np.nansum(recent_rewards, axis=1, dtype=np.float64) / np.maximum(n_rewards, 1)
    return rates, n_rewards >= MIN_REWARDS


def solve_knapsack(rates: Array, n_extra: int) -> LongArray:
    """Return the `n_extra` rollouts beyond the minimum, [M], that maximise the published objective.

    A group of n is worth the probability that it has both outcomes, times the information gain p (1-p)^2.
    """
    p = rates[:, None]
    sizes = np.arange(MIN_GROUP, min(MIN_GROUP + n_extra, MAX_ROLLOUTS) + 1)
    values = (1.0 - p**sizes - (1.0 - p) ** sizes) * p * (1.0 - p) ** 2
    values[:, 0] = 0.0

    gains = np.diff(values, axis=1)
    largest_gains = np.argsort(-gains, axis=None, kind="stable")[:n_extra]
    prompts, _ = np.unravel_index(largest_gains, gains.shape)
    return np.bincount(prompts, minlength=len(rates))


def _allocate_extra(rates: Array, n_extra: int) -> LongArray:
    """Return `n_extra` rollouts beyond the minimum, [M], for prompts with these estimated success rates."""
    is_learnable = (rates > 0) & (rates < 1)
    is_hopeless = rates <= 0

    # The paper's fallback: what the learnable prompts do not need goes to hopeless ones, or else to solved ones.
    is_fallback = is_hopeless if is_hopeless.any() else ~is_learnable
    if not is_learnable.any():
        return spread_evenly(n_extra, is_fallback)

    n_for_knapsack = min(n_extra, int(is_learnable.sum()) * (MAX_ROLLOUTS - MIN_GROUP))
    if is_fallback.any():
        likelier_outcome = np.maximum(rates, 1 - rates)[is_learnable]
        n_needed = np.minimum(MAX_ROLLOUTS, np.log(FALLBACK_RISK) / np.log(likelier_outcome)).sum()
        n_for_knapsack = min(n_for_knapsack, int(n_needed))
    else:
        is_fallback = is_learnable

    extra_counts = spread_evenly(n_extra - n_for_knapsack, is_fallback)
    extra_counts[is_learnable] += solve_knapsack(rates[is_learnable], n_for_knapsack)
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
