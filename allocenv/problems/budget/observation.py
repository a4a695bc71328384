"""What an agent observes: features of the offered prompts (slots), the update (the bin), the budget and group sizes.

Those of prompts use only `beliefs.py`. The true success rates and lengths are hidden, and so are the outcomes of the
current update. A prompt's features stay the same throughout an update.

**To add a feature**, append a line to its table below and assign that column in the matching `describe_*` function.
"""

import math

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.jit import kernel
from allocenv.problems.budget.beliefs import Beliefs, estimate, mean_length, wear
from allocenv.problems.budget.model import TOKENS, UPDATE, Params, State, is_legal, is_over
from allocenv.problems.budget.reward import GRPO_GROUP, MIN_GROUP, expected_first_value, freshness

MAX_VARIANCE = 0.25  # the largest variance of a reward that is 0 or 1
MAX_LOGARITHM = 8.0  # logarithms of ratios are clipped to plus or minus this
MAX_SCALED_AMOUNT = 4.0  # scaled counts and budgets are clipped to this
PASSES_SCALE = 4.0

# Written by `describe_prompt`. Logarithms are natural.
SLOT_FEATURES = FeatureTable()
IS_NEW = SLOT_FEATURES.add("it has never had a group")
UNCERTAINTY = SLOT_FEATURES.add("1 / (1 + its discounted rollouts / 2)")
LOG_CORRECT = SLOT_FEATURES.add("log(1 + its discounted correct rollouts) / 2")
LOG_WRONG = SLOT_FEATURES.add("log(1 + its discounted wrong rollouts) / 2")
CENTRED_RATE = SLOT_FEATURES.add("2 x the posterior mean of its success rate p, less 1")
LOG_VARIANCE = SLOT_FEATURES.add("log(4 x the posterior mean of p (1-p))")
LOG_FRESHNESS = SLOT_FEATURES.add("log(the share of value left by its mixed groups, or by its forgotten visits)")
LOG_LENGTH = SLOT_FEATURES.add("log(its expected tokens per rollout / those of all sources)")
LOG_LENGTH_IN_SOURCE = SLOT_FEATURES.add("log(its expected tokens per rollout / those of its source)")
CENTRED_SOURCE_RATE = SLOT_FEATURES.add("2 x the mean success rate of its source, less 1")
LOG_SOURCE_VARIANCE = SLOT_FEATURES.add("log(4 x the mean of p (1-p) in its source)")
IS_STOP_SLOT = SLOT_FEATURES.add("this is the stop slot")

# Written by `observe`
BIN_FEATURES = FeatureTable()
FREE_SHARE = BIN_FEATURES.add("the share of the update's tokens that is not reserved yet")

CONTEXT_FEATURES = FeatureTable()
FREE_ROLLOUTS = CONTEXT_FEATURES.add("the update's unreserved tokens, in mean rollouts per offered prompt (up to 4)")
PASSES_LEFT = CONTEXT_FEATURES.add("the budget of the remaining updates, in passes with groups of 8 (up to 16), / 4")

# Written by `_describe_group_sizes`. They are 0 for the stop slot.
PLACEMENT_FEATURES = FeatureTable()
GROUP_SIZE = PLACEMENT_FEATURES.add("log(the group's rollouts / 2)")
GROUP_VALUE = PLACEMENT_FEATURES.add("the group's expected value / that of a mixed pair of a new prompt")
GROUP_EFFICIENCY = PLACEMENT_FEATURES.add("log(the group's expected value per rollout / that of a pair)")

FEATURE_NAMES = FeatureNames(
    SLOT_FEATURES.descriptions,
    BIN_FEATURES.descriptions,
    CONTEXT_FEATURES.descriptions,
    PLACEMENT_FEATURES.descriptions,
)


@kernel
def observe(params: Params, state: State, out: Observation, lo: int, hi: int) -> None:
    """Write the observation of each row."""
    alloc = state.alloc
    stop_slot = state.offered.shape[1]

    for row in range(lo, hi):
        n_offered = alloc.n_items[row]
        for slot in range(n_offered):
            prompt = state.offered[row, slot]
            describe_prompt(params.repeat_discount, state.beliefs, row, prompt, out.slots[row, slot])
            out.slot_bin[row, slot] = alloc.bin_of[row, slot]
            out.slot_mask[row, slot] = is_legal(state, row, slot, 0)

        out.slots[row, stop_slot, IS_STOP_SLOT] = 1.0
        out.slot_mask[row, stop_slot] = not is_over(state, row)

        capacity = alloc.capacity[row, TOKENS, UPDATE]
        free_tokens = capacity - alloc.used[row, TOKENS, UPDATE]
        passes_left = (state.n_updates[row] - state.update[row]) * n_offered / (GRPO_GROUP * state.n_prompts[row])
        out.bins[row, UPDATE, FREE_SHARE] = free_tokens / max(capacity, 1)
        out.context[row, FREE_ROLLOUTS] = min(free_tokens / (state.mean_length[row] * n_offered), MAX_SCALED_AMOUNT)
        out.context[row, PASSES_LEFT] = min(passes_left / PASSES_SCALE, MAX_SCALED_AMOUNT)


@kernel
def describe_prompt(repeat_discount: float, beliefs: Beliefs, row: int, prompt: int, out: FloatArray) -> None:
    """Write the features of a prompt into `out`, [F]."""
    correct = beliefs.correct[row, prompt]
    wrong = beliefs.wrong[row, prompt]
    out[IS_NEW] = beliefs.n_visits[row, prompt] == 0
    out[UNCERTAINTY] = 1.0 / (1.0 + (correct + wrong) / 2.0)
    out[LOG_CORRECT] = _clipped_log(1.0 + correct) / 2.0
    out[LOG_WRONG] = _clipped_log(1.0 + wrong) / 2.0
    out[LOG_FRESHNESS] = _clipped_log(freshness(repeat_discount, wear(beliefs, row, prompt)))

    expected = estimate(beliefs, row, prompt)
    evidence = expected.alpha + expected.beta
    variance = expected.alpha * expected.beta / (evidence * (evidence + 1.0))
    out[CENTRED_RATE] = 2.0 * expected.alpha / evidence - 1.0
    out[LOG_VARIANCE] = _clipped_log(variance / MAX_VARIANCE)

    out[LOG_LENGTH] = _clipped_log(expected.length / mean_length(beliefs, row))
    out[LOG_LENGTH_IN_SOURCE] = _clipped_log(expected.length / expected.source_length)
    out[CENTRED_SOURCE_RATE] = 2.0 * expected.source_rate - 1.0
    out[LOG_SOURCE_VARIANCE] = _clipped_log(expected.source_variance / MAX_VARIANCE)


@kernel
def placement_mask(state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the legal placements of each row's chosen slot."""
    for row in range(lo, hi):
        for placement in range(out.shape[1]):
            out[row, placement] = is_legal(state, row, int(slots[row]), placement)


@kernel
def placement_features(params: Params, state: State, slots: IntArray, out: FloatArray, lo: int, hi: int) -> None:
    """Write the features of each group size for each row's chosen slot."""
    for row in range(lo, hi):
        if 0 <= slots[row] < state.alloc.n_items[row]:
            _describe_group_sizes(params, state.beliefs, row, state.offered[row, slots[row]], out[row])


@kernel
def _describe_group_sizes(params: Params, beliefs: Beliefs, row: int, prompt: int, out: FloatArray) -> None:
    expected = estimate(beliefs, row, prompt)
    pair_value = expected_first_value(params.saturation, expected.alpha, expected.beta, MIN_GROUP)
    scale = freshness(params.repeat_discount, beliefs.n_mixed[row, prompt]) * (2.0 + params.saturation)

    for placement in range(out.shape[0]):
        n_rollouts = MIN_GROUP + placement
        value = expected_first_value(params.saturation, expected.alpha, expected.beta, n_rollouts)
        out[placement, GROUP_SIZE] = math.log(n_rollouts / MIN_GROUP)
        out[placement, GROUP_VALUE] = min(value * scale, MAX_SCALED_AMOUNT)
        out[placement, GROUP_EFFICIENCY] = _clipped_log(value / n_rollouts / (pair_value / MIN_GROUP))


@kernel
def _clipped_log(ratio: float) -> float:
    if ratio <= 0.0:
        return -MAX_LOGARITHM
    return min(max(math.log(ratio), -MAX_LOGARITHM), MAX_LOGARITHM)
