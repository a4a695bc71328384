"""Observations for voting. They never depend on whether an answer is correct, or on a sample that is not drawn yet."""

import numpy as np

from allocenv.core import FeatureNames, FloatArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.problems.voting.model import State, current_tally, open_questions
from allocenv.problems.voting.tally import Tally

SLOT_FEATURES = FeatureTable()
BUDGET_FRACTION = SLOT_FEATURES.add("the unspent fraction of the budget")

BIN_FEATURES = FeatureTable()
LOG_UPSET = BIN_FEATURES.add("log P(the runner-up is really the more frequent answer) / 4 (at least -4)")
LOG_SAMPLES = BIN_FEATURES.add("log(samples so far) / 2")
LOG_LENGTH = BIN_FEATURES.add("log(its mean tokens / the tokens of a mean sample) / 2 (from -4 to 4)")
LEADER_SHARE = BIN_FEATURES.add("the share of its samples that gave the most frequent answer")
RUNNER_UP_SHARE = BIN_FEATURES.add("the share that gave the second most frequent answer")
DISTINCT_SHARE = BIN_FEATURES.add("distinct answers / samples")
UNANSWERED_SHARE = BIN_FEATURES.add("the share of its samples without an answer")
LENGTH_SPREAD = BIN_FEATURES.add("the standard deviation of its samples' log tokens (up to 4)")
LOG_MARGIN = BIN_FEATURES.add("log(1 + the lead in the weighted vote) (up to 4)")
EXTRA_MARGIN = BIN_FEATURES.add("that lead, less the lead in plain votes (from -2 to 2)")
N_QUESTION_FEATURES = len(BIN_FEATURES)
IS_UNSAMPLED = BIN_FEATURES.add("it has no sample yet; the features above are 0")
IS_STOP = BIN_FEATURES.add("this is the stop action")

CONTEXT_FEATURES = FeatureTable()
BUDGET_LEFT = CONTEXT_FEATURES.add("the unspent budget, in mean samples per question / 16 (up to 4)")
PRICE = CONTEXT_FEATURES.add("the price of a mean sample x 100 (up to 4)")

PLACEMENT_FEATURES = FeatureTable()
UPSET_PROBABILITY = PLACEMENT_FEATURES.add("P(the runner-up is really the more frequent answer); 1 without samples")

FEATURE_NAMES = FeatureNames(
    slots=SLOT_FEATURES.descriptions,
    bins=BIN_FEATURES.descriptions,
    context=CONTEXT_FEATURES.descriptions,
    placements=PLACEMENT_FEATURES.descriptions,
)

UPSET_SCALE = 4.0
LOG_SCALE = 2.0
BUDGET_SCALE = 16.0
PRICE_SCALE = 100.0
MAX_FEATURE = 4.0
MAX_EXTRA_MARGIN = 2.0


def _question_features(tally: Tally) -> FloatArray:
    """Return the first `N_QUESTION_FEATURES` bin features for a tally of any shape [...], as [..., F]."""
    n_samples = np.maximum(tally.n_samples, 1).astype(np.float32)
    extra_margin = tally.margin - (tally.leader_votes - tally.runner_up_votes)

    features = np.empty((*n_samples.shape, N_QUESTION_FEATURES), np.float32)
    features[..., LOG_UPSET] = tally.log_upset / UPSET_SCALE
    features[..., LOG_SAMPLES] = np.log(n_samples) / LOG_SCALE
    features[..., LOG_LENGTH] = tally.log_length / LOG_SCALE
    features[..., LEADER_SHARE] = tally.leader_votes / n_samples
    features[..., RUNNER_UP_SHARE] = tally.runner_up_votes / n_samples
    features[..., DISTINCT_SHARE] = tally.n_distinct / n_samples
    features[..., UNANSWERED_SHARE] = tally.n_unanswered / n_samples
    features[..., LENGTH_SPREAD] = tally.length_spread
    features[..., LOG_MARGIN] = np.log1p(tally.margin)
    features[..., EXTRA_MARGIN] = extra_margin.clip(-MAX_EXTRA_MARGIN, MAX_EXTRA_MARGIN)
    return features.clip(-MAX_FEATURE, MAX_FEATURE, out=features)


def observe_rows(state: State, price: float, out: Observation, lo: int, hi: int) -> None:
    """Write the observation of these rows. The last bin is the stop action."""
    tally = current_tally(state, lo, hi)
    n_questions = state.alloc.n_bins[lo:hi]
    is_question = np.arange(tally.n_samples.shape[1]) < n_questions[:, None]

    out.bins[lo:hi, :-1, :N_QUESTION_FEATURES] = _question_features(tally)
    out.bins[lo:hi, :-1, IS_UNSAMPLED] = is_question & (tally.n_samples == 0)
    out.bins[lo:hi, -1, IS_STOP] = 1.0

    tokens_left = state.budget[lo:hi] - state.spent[lo:hi]
    out.slots[lo:hi, 0, BUDGET_FRACTION] = tokens_left / state.budget[lo:hi]
    out.slot_mask[lo:hi, 0] = open_questions(state, lo, hi).any(axis=1)

    samples_left = tokens_left / state.mean_tokens[lo:hi] / n_questions
    out.context[lo:hi, BUDGET_LEFT] = np.minimum(samples_left / BUDGET_SCALE, MAX_FEATURE)
    out.context[lo:hi, PRICE] = min(PRICE_SCALE * price, MAX_FEATURE)


def write_placement_features(state: State, out: FloatArray, lo: int, hi: int) -> None:
    """Write the features [B, Q + 1, P] of sampling each question. They are 0 for closed questions and for stopping."""
    upset_probability = np.exp(state.tally.log_upset[lo:hi])
    out[lo:hi, :-1, UPSET_PROBABILITY] = upset_probability * open_questions(state, lo, hi)
