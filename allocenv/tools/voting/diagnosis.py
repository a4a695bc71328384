"""Warnings about samples that make a vote meaningless."""

from collections.abc import Sequence

from allocenv.tools.voting.ballot import Ballot
from allocenv.tools.voting.equivalence import AnswerComparer
from allocenv.tools.voting.sampling import Question, Sample
from allocenv.utils.errors import one_line
from allocenv.utils.hashing import checksum

MIN_REPEATS = 2  # a single identical pair may be chance
IDENTICAL_FRACTION = 0.9  # with batching, even greedy decoding sometimes differs
MAX_LISTED_QUESTIONS = 5
MAX_QUOTED_LENGTH = 30


def identical_samples_warning(ballot: Ballot) -> list[str]:
    """Return a warning if nearly all repeated samples are copies of an earlier one; otherwise an empty list."""
    n_repeats = 0
    n_copies = 0
    for samples in ballot.samples:
        comparable = _without_shortened(samples)
        n_repeats += max(len(comparable) - 1, 0)
        n_copies += len(comparable) - len(set(comparable))

    if n_repeats < MIN_REPEATS or n_copies < IDENTICAL_FRACTION * n_repeats:
        return []
    return [
        "Repeated samples are identical, which looks like perfect agreement but adds nothing to a vote. "
        "Check that the temperature is above 0, that no seed is fixed, and that the server applies these settings."
    ]


def missing_answer_warnings(ballot: Ballot) -> list[str]:
    """Return a warning for each reason why some questions have no answer."""
    ids_by_reason: dict[str, list[str]] = {}
    for question, samples in zip(ballot.questions, ballot.samples, strict=True):
        if not samples:
            reason = "got no sample"
        elif all(sample.cut for sample in samples):
            reason = "had all samples cut off, so they need a higher token limit or budget"
        elif all(sample.answer is None for sample in samples):
            reason = "had no answer in any sample, so check how answers are extracted"
        else:
            continue
        ids_by_reason.setdefault(reason, []).append(_name(question))

    n_questions = len(ballot.questions)
    return [f"{len(ids)} of {n_questions} questions {reason}: {_list(ids)}." for reason, ids in ids_by_reason.items()]


def comparison_warnings(comparer: AnswerComparer) -> list[str]:
    """Return a warning for each reason why equal answers may have been counted as different."""
    messages = []
    if comparer.lacks_library:
        messages.append(
            "Answers were compared as text, so 3/4 and 0.75 split a vote. "
            'Run `pip install math-verify`, or pass compare="text" if that is what you want.'
        )
    if comparer.n_timeouts:
        messages.append(f"{comparer.n_timeouts} comparison(s) of answers took too long, so these count as different.")
    return messages


def _without_shortened(samples: Sequence[Sample]) -> list[Sample]:
    """Leave out the samples that the end of the budget has cut short. They would differ even if they are copies."""
    longest = max((sample.tokens for sample in samples), default=0)
    return [sample for sample in samples if not sample.cut or sample.tokens == longest]


def _name(question: Question) -> str:
    """Return the question's id or, if the user has not given one, its first words."""
    has_own_id = question.id != checksum(question.text)
    return question.id if has_own_id else repr(one_line(question.text, MAX_QUOTED_LENGTH))


def _list(ids: Sequence[str]) -> str:
    listed = ", ".join(ids[:MAX_LISTED_QUESTIONS])
    return one_line(listed if len(ids) <= MAX_LISTED_QUESTIONS else f"{listed} and others")
