"""The choice of the answers that are submitted for a question, given its samples.

Each method ranks the distinct answers and submits the best k, which is scored as pass@k. The earlier answer wins a tie.

- `majority` ranks by votes (Wang et al., self-consistency, arXiv 2203.11171).
- `weighted` gives each vote the weight tokens ** -0.5, because long reasoning is more often wrong.
- `best_of_n` ranks by the highest score that a reward model gave to a sample with the answer (Cobbe et al.,
  arXiv 2110.14168).
- `best_of_majority` discards the answers of less than a fraction alpha of the samples, and ranks the others by their
  mean score (Di et al., arXiv 2510.03199, algorithm 3; the mean is from section 7). If none is left, it submits none.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.jit import by_address, kernel
from allocenv.problems.voting.instances.samples import NO_ANSWER, Samples
from allocenv.problems.voting.tally import first_occurrence, vote_weight

SELECTION_METHODS = ("weighted", "majority", "best_of_n", "best_of_majority")
WEIGHTED, MAJORITY, BEST_OF_N, BEST_OF_MAJORITY = range(len(SELECTION_METHODS))
METHODS_WITH_SCORES = ("best_of_n", "best_of_majority")

DEFAULT_MIN_FREQUENCY = 0.25  # two of 8 samples; the paper uses 0.015 for 100 samples
NO_SAMPLE = -1


class Selection(NamedTuple):
    """A selection method with its settings."""

    method: str = "weighted"  # one of SELECTION_METHODS
    pass_at: int = 1  # the number of submitted answers, k
    min_frequency: float = DEFAULT_MIN_FREQUENCY  # alpha of `best_of_majority`


@by_address
class Submissions(NamedTuple):
    """The outcome of a selection. Column n describes the first n samples of each question."""

    best_sample: IntArray  # [Q, M + 1]  the first sample with the top-ranked answer, or NO_SAMPLE
    solved: BoolArray  # [Q, M + 1]  a submitted answer is correct


@by_address
class _Totals(NamedTuple):
    """Scratch space for the answers to one question, indexed by `first_occurrence`. All arrays are [M]."""

    votes: Array
    evidence: Array  # the sum or the maximum that the method needs
    merit: Array  # the value by which answers are ranked; -inf if the answer is not eligible


def submission_history(samples: Samples, selection: Selection) -> Submissions:
    """Return the submission for each question after each number of samples."""
    n_questions, max_samples = samples.answers.shape
    submissions = Submissions(
        best_sample=np.full((n_questions, max_samples + 1), NO_SAMPLE, np.int32),
        solved=np.zeros((n_questions, max_samples + 1), np.bool_),
    )
    totals = _Totals(np.zeros(max_samples), np.zeros(max_samples), np.zeros(max_samples))

    method = SELECTION_METHODS.index(selection.method)
    _select(samples, method, selection.pass_at, float(selection.min_frequency), totals, submissions)
    return submissions


@kernel
def _select(
    samples: Samples, method: int, pass_at: int, min_frequency: float, totals: _Totals, out: Submissions
) -> None:
    for question in range(len(samples.n_samples)):
        totals.votes[:] = 0.0
        n_candidates = 0  # no answer first occurs at or after this sample

        for sample in range(samples.n_samples[question]):
            if samples.answers[question, sample] != NO_ANSWER:
                answer = first_occurrence(samples.answers, question, sample)
                n_candidates = max(n_candidates, answer + 1)
                _add_vote(samples, question, sample, answer, method, totals)

            n_drawn = sample + 1
            _rate_answers(totals, n_candidates, method, n_drawn, min_frequency)

            for rank in range(pass_at):
                best = _take_best(totals.merit, n_candidates)
                if best == NO_SAMPLE:
                    break
                if rank == 0:
                    out.best_sample[question, n_drawn] = best
                out.solved[question, n_drawn] |= samples.correct[question, best]


@kernel
def _add_vote(samples: Samples, question: int, sample: int, answer: int, method: int, totals: _Totals) -> None:
    if method == WEIGHTED:
        evidence = vote_weight(float(samples.tokens[question, sample]))
    elif method == MAJORITY:
        evidence = 1.0
    else:
        evidence = samples.scores[question, sample]

    if totals.votes[answer] == 0:
        totals.evidence[answer] = evidence
    elif method == BEST_OF_N:
        totals.evidence[answer] = max(totals.evidence[answer], evidence)
    else:
        totals.evidence[answer] += evidence
    totals.votes[answer] += 1


@kernel
def _rate_answers(totals: _Totals, n_candidates: int, method: int, n_drawn: int, min_frequency: float) -> None:
    for answer in range(n_candidates):
        votes = totals.votes[answer]
        if votes == 0:
            totals.merit[answer] = -np.inf
        elif method != BEST_OF_MAJORITY:
            totals.merit[answer] = totals.evidence[answer]
        elif votes / n_drawn >= min_frequency:
            totals.merit[answer] = totals.evidence[answer] / votes
        else:
            totals.merit[answer] = -np.inf


@kernel
def _take_best(merit: Array, n_candidates: int) -> int:
    """Return the eligible answer with the highest merit, or NO_SAMPLE, and make it ineligible."""
    best = NO_SAMPLE
    best_merit = -np.inf
    for answer in range(n_candidates):
        if merit[answer] > best_merit:
            best = answer
            best_merit = merit[answer]

    if best != NO_SAMPLE:
        merit[best] = -np.inf
    return best
