"""Concurrent requests for samples, within a token budget."""

import math
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from typing import NamedTuple

import numpy as np

from allocenv.problems.voting.solvers.rules import FIRST, STOP
from allocenv.tools.voting.ballot import Ballot
from allocenv.tools.voting.sampling import OverloadError, Sample

MAX_FAILURES_IN_A_ROW = 3  # then the model is taken to be unavailable
#: If most questions were sampled at once, priorities would have no effect. A quarter costs about 5% more tokens.
MAX_BUSY_FRACTION = 0.25


class Limits(NamedTuple):
    """The limits of a run."""

    tokens: int  # for all samples, also from earlier runs
    max_tokens: int  # for one sample
    concurrency: int  # requests at a time


class _SampleRequest(NamedTuple):
    question: int
    max_tokens: int
    concurrency: int  # the limit at the time of sending


class Scheduler:
    """Requests samples in the order of their priority, at most one per question at a time.

    Each request reserves its `max_tokens` until it returns, so the budget holds however long the samples turn out.
    An overload halves the concurrency for the rest of the run, and its request is sent again. It is a failure only
    if the concurrency was 1 already.

    Args:
        ballot: the samples so far, to which the new ones are added.
        draw: called in a worker thread with a question's index and a token limit. It returns the sample, or the
            error with which the model has failed. An error that it raises ends the run.
        limits: the budget and the limits of requests.

    Attributes:
        failures: the error for each question whose request has failed. These get no more samples in this run.
        n_overlong: the number of samples that had more tokens than their request allowed.
        n_overloads: the number of requests that an overload has failed, and that were put back.
        concurrency: the current limit on requests at a time.
    """

    def __init__(self, ballot: Ballot, draw: Callable[[int, int], Sample | Exception], limits: Limits) -> None:
        self.ballot = ballot
        self.draw = draw
        self.limits = limits

        self.failures: dict[int, Exception] = {}
        self.n_overlong = 0
        self.n_overloads = 0
        self.concurrency = limits.concurrency
        self._failures_in_a_row = 0
        self._pending: dict[Future[Sample | Exception], _SampleRequest] = {}

    @property
    def has_given_up(self) -> bool:
        """Whether several requests in a row have failed, or all questions have."""
        return self._failures_in_a_row >= MAX_FAILURES_IN_A_ROW or len(self.failures) == len(self.ballot.questions)

    def run(self, on_sample: Callable[[], None]) -> None:
        """Sample until the budget is spent, no question needs more, or it `has_given_up`.

        Open requests are finished in any case, also after an interrupt.
        """
        with ThreadPoolExecutor(self.limits.concurrency) as pool:
            while True:
                while not self.has_given_up and (request := self._next_request()):
                    self._pending[pool.submit(self.draw, request.question, request.max_tokens)] = request
                if not self._pending:
                    break

                finished, _ = wait(self._pending, return_when=FIRST_COMPLETED)
                for future in finished:
                    self._receive(self._pending.pop(future), future.result(), on_sample)

    def _next_request(self) -> _SampleRequest | None:
        """Return the next request to send, or None if it has to wait or there is nothing left to request."""
        busy_questions = [request.question for request in self._pending.values()]
        priorities = self.ballot.priorities.copy()
        priorities[[*busy_questions, *self.failures]] = STOP

        question = int(np.argmax(priorities))
        if priorities[question] == STOP or len(self._pending) >= self.concurrency:
            return None
        if priorities[question] != FIRST and len(self._pending) >= math.ceil(MAX_BUSY_FRACTION * len(priorities)):
            return None

        reserved = sum(request.max_tokens for request in self._pending.values())
        available = self.limits.tokens - self.ballot.spent - reserved

        # Open requests will probably return a part of their reservation, so waiting avoids cutting a sample short.
        if available <= 0 or (self._pending and available < self.limits.max_tokens):
            return None
        return _SampleRequest(question, min(self.limits.max_tokens, available), self.concurrency)

    def _receive(self, request: _SampleRequest, outcome: Sample | Exception, on_sample: Callable[[], None]) -> None:
        if isinstance(outcome, OverloadError) and request.concurrency > 1:
            self.n_overloads += 1
            if request.concurrency == self.concurrency:  # one overload fails many requests, but halves only once
                self.concurrency = max((len(self._pending) + 1) // 2, 1)
            return

        if isinstance(outcome, Exception):
            self.failures[request.question] = outcome
            if not isinstance(outcome, ValueError):  # a rejected question says nothing about the others
                self._failures_in_a_row += 1
            return

        self._failures_in_a_row = 0
        self.n_overlong += outcome.tokens > request.max_tokens
        self.ballot.add(request.question, [outcome])
        on_sample()


def describe(error: Exception) -> str:
    """Return an error's type and message, without a full stop."""
    return f"{type(error).__name__}: {error}".rstrip(".: ")
