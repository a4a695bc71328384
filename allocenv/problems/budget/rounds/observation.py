"""What an agent sees in `budget/rounds`. The only slot is the prompt in question, and the bins are its options.

An agent sees its sources' records and the outcomes of the current first round, but no history of single prompts. We
chose these features knowing the rule `retry`, which a linear policy can therefore come close to.
"""

import math

import numpy as np

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.jit import kernel
from allocenv.problems.budget.rounds.learner import EARLY_LESSONS
from allocenv.problems.budget.rounds.model import (
    CLAIMS,
    CLOSE,
    ENDED,
    FIRST_CLAIM,
    FIRST_ROUND,
    N_OPTIONS,
    PASS,
    ROLLOUTS,
    SIZES,
    UPDATE,
    Params,
    State,
    is_legal,
    n_free,
)

SLOT_FEATURES = FeatureTable()
LOG_RIGHT = SLOT_FEATURES.add("log of twice the source's recent share of right answers in first rounds")
LOG_WRONG = SLOT_FEATURES.add("the same for its wrong answers")
LESSONS = SLOT_FEATURES.add("log of the lessons that the source has given so far, centred")
TAKEN = SLOT_FEATURES.add("first round: the share of the source's recent turns that gave a group, centred")
FREE = SLOT_FEATURES.add("first round: the share of the update's rollouts that are free, from -2 to 2")
FREE_PER_FAILURE = SLOT_FEATURES.add("first round: log of the free rollouts per group expected to fail, minus 2")
GROUP_RIGHT = SLOT_FEATURES.add("second round: the group's share of right answers, from -1 to 1")
GROUP_FAILED = SLOT_FEATURES.add("second round: 1 if the group has no right answer, and otherwise -1")

BIN_FEATURES = FeatureTable()
LOG_SIZE = BIN_FEATURES.add("first round: log2 of the group's size; 1 for passing and for closing the round")
IS_PASS = BIN_FEATURES.add("1 for passing")
IS_CLOSE = BIN_FEATURES.add("1 for closing the round")
CLAIM = BIN_FEATURES.add("second round: 1, 2, 2.5 and 3 for the claims of 0, 1, 2 and 4")

CONTEXT_FEATURES = FeatureTable()
PROGRESS = CONTEXT_FEATURES.add("the share of the run's updates that are finished")

PLACEMENT_FEATURES = FeatureTable(("always 0, since the bins describe the options",))  # SB3 fails on an empty array

FEATURE_NAMES = FeatureNames._make(
    table.descriptions for table in (SLOT_FEATURES, BIN_FEATURES, CONTEXT_FEATURES, PLACEMENT_FEATURES)
)

# Typical values, which centre the features
USUAL_LOG_LESSONS = 1.5
USUAL_TAKEN_SHARE = 0.6
USUAL_LOG_FREE = 2.0


def _describe_options() -> FloatArray:
    """Return the features of the bins, [N, G]. None has only zeros, which networks take for padding."""
    features = np.zeros((N_OPTIONS, len(BIN_FEATURES)), np.float32)
    features[:FIRST_CLAIM, LOG_SIZE] = [*np.log2(SIZES), 1.0, 1.0]
    features[PASS, IS_PASS] = 1.0
    features[CLOSE, IS_CLOSE] = 1.0
    features[FIRST_CLAIM:, CLAIM] = [2.0 + math.log2(claim) / 2 if claim else 1.0 for claim in CLAIMS]
    return features


OPTION_FEATURES = _describe_options()


@kernel
def observe(params: Params, state: State, out: Observation, lo: int, hi: int) -> None:
    """Write the observation of each row."""
    for row in range(lo, hi):
        out.context[row, PROGRESS] = state.update[row] / params.n_updates
        for option in range(N_OPTIONS):
            for column in range(OPTION_FEATURES.shape[1]):
                out.bins[row, option, column] = OPTION_FEATURES[option, column]

        out.slots[row, 0, :] = 0.0
        out.slot_mask[row, 0] = state.stage[row] != ENDED and state.steps_left[row] > 0
        if not out.slot_mask[row, 0]:
            continue

        if state.stage[row] == FIRST_ROUND:
            _describe_offer(state, row, out.slots[row, 0])
        else:
            _describe_group(state, row, out.slots[row, 0])


@kernel
def placement_mask(params: Params, state: State, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the legal options of each row, [B, N]."""
    for row in range(lo, hi):
        for option in range(N_OPTIONS):
            out[row, option] = slots[row] == 0 and is_legal(params, state, row, option)


@kernel
def _describe_offer(state: State, row: int, out: FloatArray) -> None:
    source = state.loader.offering[row]
    _describe_source(state, row, source, out)

    n_rollouts = n_free(state, row)
    out[TAKEN] = 4.0 * (state.loader.taken_share[row, source] - USUAL_TAKEN_SHARE)
    out[FREE] = 4.0 * n_rollouts / state.alloc.capacity[row, ROLLOUTS, UPDATE] - 2.0
    out[FREE_PER_FAILURE] = math.log((n_rollouts + 1.0) / (state.expected_failures[row] + 1.0)) - USUAL_LOG_FREE


@kernel
def _describe_group(state: State, row: int, out: FloatArray) -> None:
    group = state.n_claims[row]
    _describe_source(state, row, state.learner.source[row, state.prompts[row, group]], out)

    n_correct = state.n_correct[row, group]
    out[GROUP_RIGHT] = 2.0 * n_correct / state.n_generated[row, group] - 1.0
    out[GROUP_FAILED] = 1.0 if n_correct == 0 else -1.0


@kernel
def _describe_source(state: State, row: int, source: int, out: FloatArray) -> None:
    rate = state.success_rates[row, source]
    out[LOG_RIGHT] = math.log(2.0 * rate)
    out[LOG_WRONG] = math.log(2.0 * (1.0 - rate))
    out[LESSONS] = math.log1p(state.seen_lessons[row, source] / EARLY_LESSONS) - USUAL_LOG_LESSONS
