"""`allocenv.vote`: answer a batch of questions with a live model, within a token budget. It needs no torch."""

import logging
import operator
import os
import warnings
from collections.abc import Callable, Sequence
from contextlib import closing, nullcontext
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.voting.solvers import rules
from allocenv.problems.voting.tally import MAX_SAMPLES
from allocenv.tools.voting.ballot import Ballot
from allocenv.tools.voting.diagnosis import comparison_warnings, identical_samples_warning, missing_answer_warnings
from allocenv.tools.voting.equivalence import AnswerComparer
from allocenv.tools.voting.log import SampleLog
from allocenv.tools.voting.sampling import (
    Question,
    Sample,
    Sampler,
    as_questions,
    as_sample,
    sample_with_retries,
)
from allocenv.tools.voting.scheduler import Limits, Scheduler, describe
from allocenv.utils.errors import ArgumentError, one_line

RULES: dict[str, rules.Rule] = {
    "index": rules.index,
    "self_consistency": rules.self_consistency,
    "adaptive_consistency": rules.adaptive_consistency,
    "esc": rules.esc,
    "ttspm": rules.ttspm,
}

EARLY_CHECK_REPEATS = 10  # identical samples are reported after this many repeats, while stopping still saves tokens

_log = logging.getLogger(__name__)


class VoteResult(NamedTuple):
    """The result of `allocenv.vote`. The lists are in the order of the questions.

    Attributes:
        answers: the winner of each vote, or None if no sample gave an answer.
        samples: the samples of each question, also from earlier runs.
        questions: the questions, with their ids.
        tokens: the tokens of all these samples.
        failures: the error message for each question id whose request has failed.
        correct: whether each answer equals its question's reference; None for a question without one.
    """

    answers: list[str | None]
    samples: list[list[Sample]]
    questions: list[Question]
    tokens: int
    failures: dict[str, str]
    correct: list[bool | None]


class SamplingError(ConnectionError):
    """The model fails again and again, so the run has ended early. Its log is intact.

    Attributes:
        result: the answers from the samples so far.
    """

    result: VoteResult


def vote(
    questions: Sequence[str | Question],
    sample: Sampler,
    tokens: int,
    log: str | os.PathLike[str] | None = None,
    *,
    max_tokens: int | None = None,
    max_samples: int = 40,
    concurrency: int = 1,
    rule: str = "index",
    compare: str = "math",
    retries: int = 3,
    model: str = "",
    settings: str = "",
    on_progress: Callable[[str, float], None] | None = None,
) -> VoteResult:
    """Answer questions by voting among samples of a model, and spend the tokens where the vote is still open.

    Every question gets one sample. After that, the heuristic chooses the question for the next one. The answer with the
    largest sum of tokens ** -0.5 wins. A `UserWarning` reports identical samples, failed requests, and questions that
    are left without an answer.

    Args:
        questions: the questions, as strings or as `Question(text, id, reference)`.
        sample: `sample(text, max_tokens)` generates one response of at most `max_tokens` tokens. It returns
            `(answer, tokens)`, with the answer None if there is none, or a `Sample`. It runs in a worker thread.
        tokens: the budget of generated tokens, including the logged ones. Prompts and failed requests do not count.
        log: a file that gets a line of JSON per sample. If it exists, the run resumes from it. It is also a `source`
            for `train` and `evaluate`.
        max_tokens: the limit for one sample; by default, the rest of the budget.
        max_samples: the limit for one question.
        concurrency: the number of requests at a time. Above 1, it needs `max_tokens`.
        rule: `index`, `self_consistency` (equally many samples), `adaptive_consistency`, `esc` or `ttspm`.
        compare: `math` counts spellings of one value, such as 3/4 and 0.75, as the one that came first. It needs
            Math-Verify, and warns if that is missing. With `text`, only equal strings are the same answer.
        retries: how often `sample` is called again after an error, with growing pauses. Then the question is left as it
            is. A ValueError means that the question is rejected, and is not retried.
        model: a name for the log. A log of another model is refused.
        settings: any text that describes how `sample` works. A log with other settings is refused. Only a hash of the
            text is written.
        on_progress: called after each sample with a description and the spent fraction of the budget.

    Raises:
        UserError: an argument is invalid, or the log is damaged, in use, or belongs to another run.
        ConnectionError: three requests in a row have failed despite their retries, or all questions have failed.
            Its attribute `result` holds the answers from the samples so far.
    """
    question_list = as_questions(questions)
    limits = _checked_limits(tokens, max_tokens, concurrency)
    _validate_range("max_samples", max_samples, 1, MAX_SAMPLES)
    _validate_range("retries", retries, 0)
    if rule not in RULES:
        raise ArgumentError(f"`rule`: expected one of {', '.join(RULES)}; got {rule!r}.")
    if compare not in ("math", "text"):
        raise ArgumentError(f"`compare`: expected math or text; got {compare!r}.")

    comparer = AnswerComparer(as_math=compare == "math")
    sample_log = None if log is None else SampleLog(Path(log), model, settings)
    ballot = Ballot(question_list, RULES[rule], max_samples)
    reporter = _Reporter(ballot, limits.tokens, on_progress)

    def draw(question: int, token_limit: int) -> Sample | Exception:
        try:
            output = sample_with_retries(sample, question_list[question].text, token_limit, retries)
        except TypeError:  # a mistake in the caller's code needs its traceback
            raise
        except Exception as error:
            reporter.on_error(error)
            return error

        # The worker writes the sample, so that it is kept even if the main thread has been interrupted.
        new_sample = _in_known_spelling(as_sample(output), ballot.samples[question], comparer)
        if sample_log is not None:
            is_correct = _is_correct(question_list[question], new_sample.answer, comparer)
            sample_log.append(question_list[question], new_sample, is_correct)
        return new_sample

    scheduler = Scheduler(ballot, draw, limits)
    with closing(comparer), nullcontext() if sample_log is None else sample_log.locked():
        if sample_log is not None:
            reporter.warn(_resume(ballot, sample_log, comparer))

        scheduler.run(reporter.on_sample)
        answers = [ballot.answer(question) for question in range(len(question_list))]
        correct = [_is_correct(*pair, comparer) for pair in zip(question_list, answers, strict=True)]

    failures = {question_list[question].id: describe(error) for question, error in scheduler.failures.items()}
    result = VoteResult(answers, ballot.samples, question_list, ballot.spent, failures, correct)
    if scheduler.has_given_up:
        last_error = list(scheduler.failures.values())[-1]
        remedy = "" if log is None else f" Run again to resume from {log}."
        error = SamplingError(f"{len(failures)} requests failed: {describe(last_error)}.{remedy}")
        error.result = result
        raise error from last_error

    reporter.warn(_request_warnings(failures, scheduler))
    reporter.warn([*identical_samples_warning(ballot), *missing_answer_warnings(ballot)])
    reporter.warn(comparison_warnings(comparer))
    return result


def _in_known_spelling(sample: Sample, earlier_samples: Sequence[Sample], comparer: AnswerComparer) -> Sample:
    """Return the sample with its answer spelt like the first equal one, so that strings decide from here on."""
    known_answers = dict.fromkeys(earlier.answer for earlier in earlier_samples if earlier.answer is not None)
    if sample.answer is None or sample.answer in known_answers:
        return sample

    equal_answers = (answer for answer in known_answers if comparer.are_equal(answer, sample.answer))
    return sample._replace(answer=next(equal_answers, sample.answer))


def _is_correct(question: Question, answer: str | None, comparer: AnswerComparer) -> bool | None:
    if question.reference is None:
        return None
    return answer is not None and comparer.are_equal(question.reference, answer)


class _Reporter:
    """Shows the progress of a run, and gives each warning once."""

    def __init__(self, ballot: Ballot, budget: int, on_progress: Callable[[str, float], None] | None) -> None:
        self.ballot = ballot
        self.budget = budget
        self.on_progress = on_progress
        self._given_warnings: set[str] = set()
        self._has_shown_traceback = False

    def on_error(self, error: Exception) -> None:
        """Log the first error that is neither a rejection nor a network's, since it may be a bug in the sampler."""
        if not isinstance(error, ValueError | OSError) and not self._has_shown_traceback:
            self._has_shown_traceback = True
            _log.error("A request has failed.", exc_info=error)

    def on_sample(self) -> None:
        spent = self.ballot.spent
        n_samples = sum(map(len, self.ballot.samples))
        if self.on_progress is not None:
            self.on_progress(f"{n_samples:,} samples, {spent:,} of {self.budget:,} tokens", spent / self.budget)

        if n_samples == len(self.ballot.questions) + EARLY_CHECK_REPEATS:
            self.warn(identical_samples_warning(self.ballot))

    def warn(self, messages: Sequence[str]) -> None:
        for message in messages:
            if message not in self._given_warnings:
                self._given_warnings.add(message)
                warnings.warn(message, stacklevel=3)


def _checked_limits(tokens: int, max_tokens: int | None, concurrency: int) -> Limits:
    _validate_range("tokens", tokens, 1)
    _validate_range("concurrency", concurrency, 1)
    if max_tokens is not None:
        _validate_range("max_tokens", max_tokens, 1)
    elif concurrency > 1:
        raise ArgumentError("`concurrency`: concurrent requests reserve their tokens, so they need `max_tokens`.")
    return Limits(int(tokens), int(max_tokens or tokens), int(concurrency))


def _validate_range(name: str, value: int, minimum: int, maximum: float = float("inf")) -> None:
    if not hasattr(value, "__index__") or not minimum <= operator.index(value) <= maximum:
        expected = f"of at least {minimum}" if maximum == float("inf") else f"from {minimum} to {maximum}"
        raise ArgumentError(f"`{name}`: expected a whole number {expected}, got {value!r}.")


def _resume(ballot: Ballot, sample_log: SampleLog, comparer: AnswerComparer) -> list[str]:
    """Add the logged samples to the ballot. Return a warning if the log has other questions too."""
    logged_samples = sample_log.resume(ballot.questions)
    for position, question in enumerate(ballot.questions):
        samples: list[Sample] = []
        for sample in logged_samples.pop(question.id, ()):
            samples.append(_in_known_spelling(sample, samples, comparer))
        if samples:
            ballot.add(position, samples)

    if not logged_samples:
        return []
    return [f"{sample_log.path} also has samples of {len(logged_samples)} other questions. Their tokens do not count."]


def _request_warnings(failures: dict[str, str], scheduler: Scheduler) -> list[str]:
    messages = []
    if failures:
        question_id, reason = next(iter(failures.items()))
        messages.append(one_line(f"Requests failed for {len(failures)} question(s), such as {question_id}: {reason}."))
    if scheduler.n_overloads:
        messages.append(
            f"The server was overloaded, so the concurrency was lowered to {scheduler.concurrency}. Start with that "
            f"next time: {scheduler.n_overloads} request(s) failed, and it did not report their tokens."
        )
    if scheduler.n_overlong:
        messages.append(
            f"{scheduler.n_overlong} sample(s) exceeded the token limit of their request, so the budget may not hold."
        )
    return messages
