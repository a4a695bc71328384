"""The interface between `allocenv.vote` and a model: questions, samples, and retries."""

import math
import operator
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from allocenv.utils.errors import ArgumentError, one_line
from allocenv.utils.hashing import checksum

FIRST_RETRY_SECONDS = 1.0  # doubled for each further retry


class Question(NamedTuple):
    """A question for `allocenv.vote`. A plain string stands for `Question(text)`.

    Attributes:
        text: what `sample` receives.
        id: its name in the log; by default, a hash of the text.
        reference: the correct answer, if known. It labels the log and the result, and never affects the allocation.
    """

    text: str
    id: str = ""
    reference: str | None = None


class Sample(NamedTuple):
    """One response of a model. A plain pair (answer, tokens) is enough.

    Attributes:
        answer: the final answer; None if there is none.
        tokens: the number of generated tokens.
        text: the whole response, for the log.
        cut: whether the response was cut off at the token limit. Then it does not vote.
        score: a reward model's score, for replaying the log with best-of-n or Best-of-Majority.
    """

    answer: str | None
    tokens: int
    text: str | None = None
    cut: bool = False
    score: float | None = None


#: (the question's text, the maximum number of tokens to generate) -> one new sample
type Sampler = Callable[[str, int], Sample | tuple[object, int]]


class OverloadError(ConnectionError):
    """The model has failed a request because it has too many at once."""


def as_questions(questions: Sequence[str | Question]) -> list[Question]:
    """Return the questions, each with an id. Raises ArgumentError if there are none, or if two have the same id."""
    if isinstance(questions, str) or len(questions) == 0:
        raise ArgumentError(f"`questions`: expected a list of at least one question, got {questions!r}.")

    questions_by_id: dict[str, Question] = {}
    for item in questions:
        question = item if isinstance(item, Question) else Question(item)
        if not isinstance(question.text, str):
            raise ArgumentError(f"`questions`: expected strings or `Question`s, got {one_line(repr(item))}.")

        question_id = checksum(question.text) if question.id == "" else str(question.id)
        if question_id in questions_by_id:
            repeated = one_line(str(question.id) or question.text)
            raise ArgumentError(f"`questions`: expected different questions or ids, got {repeated!r} twice.")

        reference = None if question.reference is None else str(question.reference)
        questions_by_id[question_id] = Question(question.text, question_id, reference)
    return list(questions_by_id.values())


def sample_with_retries(sampler: Sampler, text: str, max_tokens: int, retries: int) -> object:
    """Call the sampler, and retry after any error but a ValueError, a TypeError or an overload, which would recur."""
    for attempt in range(retries):
        try:
            return sampler(text, max_tokens)
        except ValueError, TypeError, OverloadError:
            raise
        except Exception:
            time.sleep(FIRST_RETRY_SECONDS * 2**attempt)
    return sampler(text, max_tokens)


def as_sample(output: object) -> Sample:
    """Check and normalise what a sampler has returned. Raises TypeError if it is not a sample."""
    message = f"`sample`: expected it to return (answer, tokens) or a Sample, got {one_line(repr(output))}."
    if not isinstance(output, tuple | list):
        raise TypeError(message)

    try:
        sample = Sample(*output)
        tokens = operator.index(sample.tokens)
        score = None if sample.score is None else float(sample.score)
    except TypeError, ValueError:
        raise TypeError(message) from None
    if tokens < 0 or not math.isfinite(score or 0.0):
        raise TypeError(message)

    has_answer = not sample.cut and sample.answer is not None and sample.answer != ""
    return Sample(
        answer=str(sample.answer) if has_answer else None,
        tokens=max(tokens, 1),  # even an empty response has to count, since lengths enter as logarithms
        text=None if sample.text is None else str(sample.text),
        cut=bool(sample.cut),
        score=score,
    )
