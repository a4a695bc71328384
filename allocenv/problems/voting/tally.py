"""The statistics of a question's samples so far. They are all that rules and agents know about it."""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, FloatArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.voting.instances.samples import NO_ANSWER, Samples

MAX_SAMPLES = 1000  # per question; with more, `log_upset_probability` could overflow


@by_address
class Tally(NamedTuple):
    """Statistics of questions, as arrays of one common shape.

    A history has the shape [Q, M + 1], where column n describes the first n samples. Column 0 is all zeros.
    """

    n_samples: Annotated[IntArray, "Q M+1"]
    leader_votes: Annotated[IntArray, "Q M+1"]  # the votes of the most frequent answer
    runner_up_votes: Annotated[IntArray, "Q M+1"]
    n_distinct: Annotated[IntArray, "Q M+1"]  # different answers
    n_unanswered: Annotated[IntArray, "Q M+1"]  # samples without an answer
    streak: Annotated[IntArray, "Q M+1"]  # the latest samples in a row that gave the same answer
    log_upset: Annotated[FloatArray, "Q M+1"]  # see `log_upset_probability`
    log_length: Annotated[FloatArray, "Q M+1"]  # log(the mean tokens of the samples / the tokens of a mean sample)
    length_spread: Annotated[FloatArray, "Q M+1"]  # the standard deviation of the samples' log tokens
    margin: Annotated[FloatArray, "Q M+1"]  # the lead in the weighted vote, in samples of the question's mean length


def tally_history(samples: Samples, mean_tokens: float) -> Tally:
    """Return the tally of each question after each number of samples, [Q, M + 1].

    Args:
        samples: the samples, in the order in which they are drawn. Their correctness is not read.
        mean_tokens: the tokens of a mean sample.
    """
    n_questions, max_samples = samples.answers.shape
    history = allocate_arrays(Tally, Q=n_questions, M=max_samples)
    votes = np.zeros(max_samples, np.int32)

    _count_votes(samples.answers, samples.n_samples, votes, history)
    _measure_lengths(samples.tokens, samples.n_samples, float(mean_tokens), history)
    _measure_margins(samples.answers, samples.tokens, samples.n_samples, np.zeros(max_samples), history)
    return history


def tally_after(history: Tally, n_drawn: IntArray) -> Tally:
    """Return the entries of a history [..., M + 1] after `n_drawn` [...] samples."""
    return Tally._make(value_after(array, n_drawn) for array in history)


def value_after(history: Array, n_drawn: IntArray) -> Array:
    """Return the entries of an array [..., M + 1] after `n_drawn` [...] samples."""
    by_question = history.reshape(n_drawn.size, -1)
    values: Array = by_question[np.arange(n_drawn.size), n_drawn.ravel()]
    return values.reshape(n_drawn.shape)


@kernel
def log_upset_probability(leader_votes: int, runner_up_votes: int) -> float:
    """Return the log of the posterior probability that the runner-up is really more frequent than the leader.

    With a and b votes and a uniform prior, the probability is the incomplete beta function I(0.5; a + 1, b + 1). That
    equals the probability of at most b heads in a + b + 1 tosses of a fair coin.

    Source: Aggarwal et al., Adaptive-Consistency (arXiv 2305.11860), the Beta stopping criterion.
    """
    n_tosses = leader_votes + runner_up_votes + 1
    binomial = 1.0
    n_outcomes = 1.0
    for n_heads in range(1, runner_up_votes + 1):
        binomial *= (n_tosses - n_heads + 1) / n_heads
        n_outcomes += binomial
    return float(np.log(n_outcomes) - n_tosses * np.log(2.0))


@kernel
def vote_weight(n_tokens: float) -> float:
    """Return a sample's weight in the weighted vote. Shorter samples are more often right."""
    return float(1.0 / np.sqrt(n_tokens))


@kernel
def first_occurrence(answers: IntArray, question: int, sample: int) -> int:
    """Return the first sample of the question that gave the same answer as `sample`. It stands for that answer."""
    first = 0
    while answers[question, first] != answers[question, sample]:
        first += 1
    return first


@kernel
def _count_votes(answers: IntArray, n_samples: IntArray, votes: IntArray, out: Tally) -> None:
    """Write the statistics of the answers. `votes` [M] is scratch space, indexed by `first_occurrence`."""
    for question in range(len(n_samples)):
        votes[:] = 0
        leader = 0
        runner_up_votes = 0
        n_distinct = 0
        n_unanswered = 0
        streak = 0

        for sample in range(n_samples[question]):
            if answers[question, sample] == NO_ANSWER:
                n_unanswered += 1
                streak = 0
            else:
                answer = first_occurrence(answers, question, sample)
                votes[answer] += 1
                n_distinct += answer == sample

                repeats_previous = sample > 0 and answers[question, sample] == answers[question, sample - 1]
                streak = streak + 1 if repeats_previous else 1

                if votes[answer] > votes[leader]:
                    runner_up_votes = votes[leader]
                    leader = answer
                elif answer != leader:
                    runner_up_votes = max(runner_up_votes, votes[answer])

            n_drawn = sample + 1
            out.n_samples[question, n_drawn] = n_drawn
            out.leader_votes[question, n_drawn] = votes[leader]
            out.runner_up_votes[question, n_drawn] = runner_up_votes
            out.n_distinct[question, n_drawn] = n_distinct
            out.n_unanswered[question, n_drawn] = n_unanswered
            out.streak[question, n_drawn] = streak
            out.log_upset[question, n_drawn] = log_upset_probability(int(votes[leader]), int(runner_up_votes))


@kernel
def _measure_lengths(tokens: IntArray, n_samples: IntArray, mean_tokens: float, out: Tally) -> None:
    for question in range(len(n_samples)):
        total_tokens = 0.0
        log_sum = 0.0
        log_square_sum = 0.0

        for sample in range(n_samples[question]):
            log_tokens = np.log(tokens[question, sample] / mean_tokens)
            total_tokens += tokens[question, sample]
            log_sum += log_tokens
            log_square_sum += log_tokens**2

            n_drawn = sample + 1
            variance = log_square_sum / n_drawn - (log_sum / n_drawn) ** 2
            out.log_length[question, n_drawn] = np.log(total_tokens / n_drawn / mean_tokens)
            out.length_spread[question, n_drawn] = np.sqrt(max(variance, 0.0))


@kernel
def _measure_margins(answers: IntArray, tokens: IntArray, n_samples: IntArray, weights: Array, out: Tally) -> None:
    """Write the margins. `weights` [M] is scratch space, indexed by `first_occurrence`."""
    for question in range(len(n_samples)):
        weights[:] = 0.0
        leader = 0
        runner_up_weight = 0.0
        total_tokens = 0.0

        for sample in range(n_samples[question]):
            if answers[question, sample] != NO_ANSWER:
                answer = first_occurrence(answers, question, sample)
                weights[answer] += vote_weight(float(tokens[question, sample]))

                if weights[answer] > weights[leader]:
                    runner_up_weight = weights[leader]
                    leader = answer
                elif answer != leader:
                    runner_up_weight = max(runner_up_weight, weights[answer])

            n_drawn = sample + 1
            total_tokens += tokens[question, sample]
            out.margin[question, n_drawn] = (weights[leader] - runner_up_weight) / vote_weight(total_tokens / n_drawn)
