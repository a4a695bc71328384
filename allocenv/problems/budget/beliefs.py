"""What a trainer knows about its prompts from the groups that it has sampled.

A prompt's success rate has a Beta posterior. Its prior comes from the first visits to the other prompts of the same
source, so even a prompt that was never tried has an estimate (empirical Bayes). Lengths are estimated in the same way.

Axes: B rows, P prompts, G sources, W remembered rewards.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, FloatArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.budget.recent_rewards import N_RECENT_REWARDS, remember_group

# The learner changes, so old outcomes are discounted: a prompt's at each visit, a source's at each of its new prompts.
PROMPT_DISCOUNT = 0.85
SOURCE_DISCOUNT = 0.998
REMEMBERED_VISITS = round(1 / (1 - PROMPT_DISCOUNT))  # the most evidence that a prompt's posterior can hold

# The columns of `Beliefs.source_sums`: a count of first visits, and sums over them
N_VISITS = 0
RATE = 1  # the share of correct rollouts
VARIANCE = 2  # an unbiased estimate of p (1-p)
LENGTH = 3  # the tokens per rollout
N_SOURCE_SUMS = 4
ALL_SOURCES = -1  # the last row of `source_sums`

# Each estimate starts from a broader one: that of all sources from a fixed guess, a source's from that of all sources,
# and a prompt's from its source's. The weights say how many observations the broader estimate is worth.
GUESSED_RATE = 0.5
GUESSED_VARIANCE = 0.1
GUESS_WEIGHT = 4.0
POOLED_RATE_WEIGHT = 6.0
POOLED_VARIANCE_WEIGHT = 12.0
POOLED_LENGTH_WEIGHT = 2.0
SOURCE_LENGTH_WEIGHT = 0.3

MAX_VARIANCE_SHARE = 0.8  # of rate (1 - rate); at 1, the prior would claim that all prompts are equally hard


@by_address
class Beliefs(NamedTuple):
    """The outcomes that B trainers have seen."""

    source: Annotated[IntArray, "B P"]
    correct: Annotated[Array, "B P"]  # discounted, like `wrong` and `tokens`
    wrong: Annotated[Array, "B P"]
    tokens: Annotated[Array, "B P"]
    n_visits: Annotated[IntArray, "B P"]
    n_mixed: Annotated[IntArray, "B P"]  # groups with both outcomes
    recent_rewards: Annotated[FloatArray, "B P W"]  # for the published rules; see `recent_rewards.py`
    source_sums: Annotated[Array, "B G+1 S"]
    guessed_length: Annotated[Array, "B"]  # the tokens per rollout to expect before the first visit


class Estimate(NamedTuple):
    """What to expect of a rollout of one prompt, and of one of a new prompt from the same source."""

    alpha: float  # the success rate has the posterior Beta(alpha, beta)
    beta: float
    length: float  # tokens
    source_rate: float
    source_variance: float  # the mean of p (1-p)
    source_length: float


def allocate_beliefs(n_rows: int, n_prompts: int, n_sources: int) -> Beliefs:
    """Return beliefs of these sizes. Each row needs `reset_beliefs` before its first use."""
    return allocate_arrays(Beliefs, B=n_rows, P=n_prompts, G=n_sources, W=N_RECENT_REWARDS, S=N_SOURCE_SUMS)


def reset_beliefs(beliefs: Beliefs, row: int, source: IntArray, guessed_length: float) -> None:
    """Forget all outcomes in a row, whose first prompts now have these sources."""
    for array in beliefs:
        array[row] = 0

    beliefs.source[row, : len(source)] = source
    beliefs.recent_rewards[row] = np.nan
    beliefs.guessed_length[row] = guessed_length


# Learning from outcomes


@kernel
def record_group(beliefs: Beliefs, row: int, prompt: int, n_correct: float, n_rollouts: int, tokens: float) -> None:
    """Learn from a group of at least one rollout, whose lengths add up to `tokens`."""
    # Which prompts are visited again depends on their outcomes, so only first visits are a fair sample of a source.
    if beliefs.n_visits[row, prompt] == 0 and n_rollouts > 1:
        _add_to_source(beliefs, row, int(beliefs.source[row, prompt]), n_correct, n_rollouts, tokens)
        _add_to_source(beliefs, row, beliefs.source_sums.shape[1] - 1, n_correct, n_rollouts, tokens)

    beliefs.correct[row, prompt] = PROMPT_DISCOUNT * beliefs.correct[row, prompt] + n_correct
    beliefs.wrong[row, prompt] = PROMPT_DISCOUNT * beliefs.wrong[row, prompt] + n_rollouts - n_correct
    beliefs.tokens[row, prompt] = PROMPT_DISCOUNT * beliefs.tokens[row, prompt] + tokens
    beliefs.n_visits[row, prompt] += 1
    if 0 < n_correct < n_rollouts:
        beliefs.n_mixed[row, prompt] += 1

    remember_group(beliefs.recent_rewards[row, prompt], n_correct, n_rollouts)


@kernel
def _add_to_source(beliefs: Beliefs, row: int, source: int, n_correct: float, n_rollouts: int, tokens: float) -> None:
    sums = beliefs.source_sums[row, source]
    for column in range(N_SOURCE_SUMS):
        sums[column] *= SOURCE_DISCOUNT

    sums[N_VISITS] += 1.0
    sums[RATE] += n_correct / n_rollouts
    sums[VARIANCE] += n_correct * (n_rollouts - n_correct) / (n_rollouts * (n_rollouts - 1))
    sums[LENGTH] += tokens / n_rollouts


# Estimates


@kernel
def mean_length(beliefs: Beliefs, row: int) -> float:
    """Return the tokens of a mean rollout over all sources."""
    sums = beliefs.source_sums[row, ALL_SOURCES]
    if sums[N_VISITS] == 0:
        return float(beliefs.guessed_length[row])
    return float(sums[LENGTH] / sums[N_VISITS])


@kernel
def estimate(beliefs: Beliefs, row: int, prompt: int) -> Estimate:
    """Return what to expect of a prompt's next rollout."""
    pooled_sums = beliefs.source_sums[row, ALL_SOURCES]
    pooled_rate = _shrunk_mean(pooled_sums[RATE], pooled_sums[N_VISITS], GUESSED_RATE, GUESS_WEIGHT)
    pooled_variance = _shrunk_mean(pooled_sums[VARIANCE], pooled_sums[N_VISITS], GUESSED_VARIANCE, GUESS_WEIGHT)

    sums = beliefs.source_sums[row, beliefs.source[row, prompt]]
    rate = _shrunk_mean(sums[RATE], sums[N_VISITS], pooled_rate, POOLED_RATE_WEIGHT)
    variance = _shrunk_mean(sums[VARIANCE], sums[N_VISITS], pooled_variance, POOLED_VARIANCE_WEIGHT)
    length = _shrunk_mean(sums[LENGTH], sums[N_VISITS], mean_length(beliefs, row), POOLED_LENGTH_WEIGHT)

    # The prior is the Beta distribution with the source's means of p and of p (1-p).
    variance_share = min(variance / (rate * (1.0 - rate)), MAX_VARIANCE_SHARE)
    prior_weight = variance_share / (1.0 - variance_share)

    correct = beliefs.correct[row, prompt]
    wrong = beliefs.wrong[row, prompt]
    return Estimate(
        correct + prior_weight * rate,
        wrong + prior_weight * (1.0 - rate),
        _shrunk_mean(beliefs.tokens[row, prompt], correct + wrong, length, SOURCE_LENGTH_WEIGHT),
        rate,
        variance,
        length,
    )


@kernel
def wear(beliefs: Beliefs, row: int, prompt: int) -> int:
    """Return how many of a prompt's groups count against choosing it again.

    The reward counts only its mixed groups. But the posterior forgets, so a prompt that is always right or always
    wrong keeps some chance of a mixed group, while useful prompts wear out without limit. In the end, it would outrank
    them all. So a prompt is at least as worn as the visits that have been forgotten.
    """
    n_forgotten = int(beliefs.n_visits[row, prompt]) - REMEMBERED_VISITS
    return max(int(beliefs.n_mixed[row, prompt]), n_forgotten)


@kernel
def _shrunk_mean(total: float, count: float, prior_mean: float, prior_weight: float) -> float:
    return (total + prior_weight * prior_mean) / (count + prior_weight)
