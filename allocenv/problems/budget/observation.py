"""The observation of the rollout budget environment: the meaning, scale and order of its features.

The true success rates and the learner's traits and ability are hidden. A prompt's "posterior" is the Beta
distribution of its success rate, given all outcomes so far, including the current batch.
"""

import numpy as np

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation
from allocenv.jit import inlined, kernel
from allocenv.problems.budget.beliefs import ALL_CORRECT, ALL_WRONG, BOTH_OUTCOMES, NEVER_VISITED, posterior
from allocenv.problems.budget.model import Rules, State, is_legal, is_over, next_level, rollouts_left

SLOT_FEATURES = (
    "is the stop slot",
    "posterior mean",
    "posterior standard deviation x 2",
    "evidence: log(1 + discounted rollouts) / 5",
    "visits / 20, at most 2",
    "updates since the last visit / 40, at most 2",
    "the last group was all wrong",
    "the last group had both outcomes",
    "the last group was all correct",
    "rollouts so far / mean group size / 4",
    "fraction of correct rollouts so far",
    "has both outcomes so far",
)
BIN_FEATURES = (
    "fraction of the pool's rollouts that are left",
    "fraction of the batch's prompts that use the pool",
)
CONTEXT_FEATURES = (
    "fraction of the batch's rollouts that are left",
    "fraction of the episode's updates that are left",
    "fraction of the prompts with rollouts",
    "fraction of the prompts with both outcomes",
    "mean of the prior",
    "log(first parameter of the prior) / 3",
    "log(second parameter of the prior) / 3",
    "signal of the last update x 2",
    "fraction of effective rollouts in the last update",
)
PLACEMENT_FEATURES = (
    "is the stop action",
    "added rollouts / mean group size / 4",
    "increase in the probability of both outcomes",
    "that increase per added rollout x 8",
    "that increase per added rollout, weighted by p (1-p)^2 as in Knapsack RL, x 50",
    "fraction of the pool's rollouts that are left afterwards",
)
FEATURE_NAMES = FeatureNames(SLOT_FEATURES, BIN_FEATURES, CONTEXT_FEATURES, PLACEMENT_FEATURES)

MAX_HISTORY_FEATURE = 2.0  # caps the scaled visit count and the scaled time since the last visit


@kernel
def observe(rules: Rules, state: State, out: Observation, lo: int, hi: int) -> None:
    """Write the observation of each row."""
    alloc = state.alloc
    batch_size = state.learner.prompt.shape[1]
    stop_slot = batch_size

    for row in range(lo, hi):
        for slot in range(batch_size):
            _write_prompt_features(rules, state, row, slot, out.slots)
            out.slot_bin[row, slot] = alloc.bin_of[row, slot]
            out.slot_mask[row, slot] = _can_raise(state, row, slot)

        out.slots[row, stop_slot, 0] = 1.0
        out.slot_mask[row, stop_slot] = not is_over(state, row)

        for pool in range(alloc.n_bins[row]):
            capacity = max(alloc.capacity[row, 0, pool], 1)
            out.bins[row, pool, 0] = 1.0 - alloc.used[row, 0, pool] / capacity
            out.bins[row, pool, 1] = alloc.n_held[row, pool] / batch_size

        _write_context(rules, state, row, out.context)


@inlined
def _can_raise(state: State, row: int, slot: int) -> bool:
    """Return whether the prompt has a legal action. If any higher level fits, the next one does too."""
    n_levels = state.alloc.demand.shape[2]
    level = next_level(state.alloc, row, slot)
    if level >= n_levels:
        return False

    can_raise = False
    for pool in range(state.alloc.n_bins[row]):
        can_raise |= is_legal(state, row, slot, pool * n_levels + level)
    return can_raise


@inlined
def _write_prompt_features(rules: Rules, state: State, row: int, slot: int, out: FloatArray) -> None:
    beliefs = state.beliefs
    learner = state.learner
    prompt = learner.prompt[row, slot]
    n_rollouts = learner.rollouts[row, slot]
    n_correct = learner.correct[row, slot]

    # The posterior
    alpha, beta = posterior(beliefs, learner, row, slot)
    mean = alpha / (alpha + beta)
    out[row, slot, 1] = mean
    out[row, slot, 2] = 2.0 * np.sqrt(mean * (1.0 - mean) / (alpha + beta + 1.0))
    out[row, slot, 3] = np.log1p(beliefs.correct[row, prompt] + beliefs.wrong[row, prompt] + n_rollouts) / 5.0

    # Earlier visits
    out[row, slot, 4] = min(beliefs.visits[row, prompt] / 20.0, MAX_HISTORY_FEATURE)
    last_visit = beliefs.last_visit[row, prompt]
    if last_visit == NEVER_VISITED:
        out[row, slot, 5] = MAX_HISTORY_FEATURE
    else:
        out[row, slot, 5] = min((learner.n_updates[row] - last_visit) / 40.0, MAX_HISTORY_FEATURE)

    last_outcome = beliefs.last_outcome[row, prompt]
    out[row, slot, 6] = last_outcome == ALL_WRONG
    out[row, slot, 7] = last_outcome == BOTH_OUTCOMES
    out[row, slot, 8] = last_outcome == ALL_CORRECT

    # The current group
    out[row, slot, 9] = n_rollouts / (4.0 * rules.group_size)
    out[row, slot, 10] = n_correct / max(n_rollouts, 1)
    out[row, slot, 11] = 0 < n_correct < n_rollouts


@inlined
def _write_context(rules: Rules, state: State, row: int, out: FloatArray) -> None:
    learner = state.learner
    batch_size = learner.prompt.shape[1]

    budget = 0
    n_left = 0
    for pool in range(state.alloc.n_bins[row]):
        budget += state.alloc.capacity[row, 0, pool]
        n_left += rollouts_left(state.alloc, row, pool)
    out[row, 0] = n_left / max(budget, 1)
    out[row, 1] = state.updates_left[row] / rules.n_updates

    n_groups = 0
    n_effective = 0
    for slot in range(batch_size):
        if learner.rollouts[row, slot] > 0:
            n_groups += 1
        if 0 < learner.correct[row, slot] < learner.rollouts[row, slot]:
            n_effective += 1
    out[row, 2] = n_groups / batch_size
    out[row, 3] = n_effective / batch_size

    prior_alpha = state.beliefs.prior[row, 0]
    prior_beta = state.beliefs.prior[row, 1]
    out[row, 4] = prior_alpha / (prior_alpha + prior_beta)
    out[row, 5] = np.log(prior_alpha) / 3.0
    out[row, 6] = np.log(prior_beta) / 3.0

    out[row, 7] = 2.0 * learner.signal[row]
    out[row, 8] = learner.effective[row]


@kernel
def placement_mask(state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the legal placements of each row's chosen slot."""
    for row in range(lo, hi):
        for placement in range(out.shape[1]):
            out[row, placement] = is_legal(state, row, slots[row], placement)


@kernel
def placement_features(rules: Rules, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
    """Write the features of each placement of each row's chosen slot."""
    stop_slot = state.learner.prompt.shape[1]

    for row in range(lo, hi):
        out[row] = 0.0
        slot = slots[row]
        if slot == stop_slot:
            out[row, :, 0] = 1.0
        elif 0 <= slot < stop_slot:
            _write_level_features(rules, state, row, slot, out)


@inlined
def _write_level_features(rules: Rules, state: State, row: int, slot: int, out: FloatArray) -> None:
    """Write the cost and gain of raising a prompt to each level, in each pool."""
    alloc = state.alloc
    n_levels = alloc.demand.shape[2]
    alpha, beta = posterior(state.beliefs, state.learner, row, slot)
    n_rollouts = state.learner.rollouts[row, slot]
    n_correct = state.learner.correct[row, slot]

    for pool in range(alloc.n_bins[row]):
        capacity = max(alloc.capacity[row, 0, pool], 1)

        for level in range(n_levels):
            placement = pool * n_levels + level
            n_added = alloc.demand[row, 0, level, 0] - n_rollouts
            n_left = rollouts_left(alloc, row, pool) - n_added
            out[row, placement, 1] = n_added / (4.0 * rules.group_size)
            out[row, placement, 5] = max(n_left / capacity, -1.0)

            if n_added > 0:
                gain = _effective_gain(alpha, beta, n_rollouts, n_correct, n_added)
                weighted_gain = _weighted_effective_gain(alpha, beta, n_rollouts, n_correct, n_added)
                out[row, placement, 2] = gain
                out[row, placement, 3] = 8.0 * gain / n_added
                out[row, placement, 4] = 50.0 * weighted_gain / n_added


@kernel
def _effective_gain(alpha: float, beta: float, n_rollouts: int, n_correct: int, n_added: int) -> float:
    """Return how much `n_added` rollouts raise a group's probability of both outcomes, if p ~ Beta(alpha, beta)."""
    if 0 < n_correct < n_rollouts:
        return 0.0

    all_wrong = 1.0
    all_correct = 1.0
    for i in range(n_added):
        all_wrong *= (beta + i) / (alpha + beta + i)
        all_correct *= (alpha + i) / (alpha + beta + i)

    if n_rollouts == 0:
        return 1.0 - all_wrong - all_correct
    return 1.0 - (all_wrong if n_correct == 0 else all_correct)


@kernel
def _weighted_effective_gain(alpha: float, beta: float, n_rollouts: int, n_correct: int, n_added: int) -> float:
    """Return `_effective_gain` weighted by p (1-p)^2. The weight tilts the belief to Beta(alpha + 1, beta + 2)."""
    mean_weight = alpha * beta * (beta + 1.0) / ((alpha + beta) * (alpha + beta + 1.0) * (alpha + beta + 2.0))
    return mean_weight * _effective_gain(alpha + 1.0, beta + 2.0, n_rollouts, n_correct, n_added)
