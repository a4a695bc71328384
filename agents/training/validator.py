"""Where a validation runs. A slow one moves to a worker, so that the training need not wait for it."""

import time
from concurrent.futures import Future
from contextlib import suppress
from functools import cached_property
from typing import Any

from allocenv.agents.base import Trainable, build_for_acting
from allocenv.agents.config.train import N_EVALUATIONS
from allocenv.agents.files.weights import Weights
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.training.validation import MeanMetrics, PolicyEvaluator, Validation
from allocenv.problems.registry import registrations
from allocenv.utils.processes.pickling import UnpicklableError
from allocenv.utils.processes.workers import Workers

# A validation is slow if it takes this share of the time between two. Only then does a worker save time.
SLOW_SHARE = 0.05
PATIENCE_SECONDS = 1.0  # a worker is started once slow validations have taken this long


class Validator:
    """Runs one validation at a time, here or in the background. The results are the same in both places.

    Use it as a context manager, which ends the worker.

    Args:
        agent: the agent in training.
        evaluate_fn: the function that returns a policy's metrics.
        processes: the number of processes that the training may use.
    """

    def __init__(self, agent: Trainable, evaluate_fn: PolicyEvaluator, processes: int) -> None:
        self.agent = agent
        self.evaluate_fn = evaluate_fn

        # Any other function may have effects, which would stay in the worker. Other devices would round differently.
        settings = agent.config.train
        may_move = type(evaluate_fn) is Validation and settings.device == "cpu" and settings.num_threads == 1
        self._worker = Workers(_ValidationWork(agent, evaluate_fn), int(may_move and processes > 1))

        self._start: Future[None] | None = None  # this future is done once the worker has built its agent
        self._running: Future[MeanMetrics] | None = None
        self._seconds_until_start = PATIENCE_SECONDS
        self._last_start_time: float | None = None
        self._is_slow = False

    @cached_property
    def n_evaluations(self) -> int:
        """The number of validations in the whole training, unless the config sets their interval."""
        if not isinstance(self.evaluate_fn, Validation):
            return N_EVALUATIONS
        return self.evaluate_fn.n_affordable(self.agent.total_steps * self.agent.decisions_per_step(self.agent.problem))

    @property
    def prefers_background(self) -> bool:
        """Whether the next validation should be given to `start` rather than to `run`."""
        return self._is_slow and self._start is not None and self._start.done()

    def run(self) -> MeanMetrics:
        """Validate the agent in this process, and return its metrics."""
        interval_seconds = self._restart_interval()
        metrics, seconds = _timed_metrics(self.agent, self.evaluate_fn)

        self._is_slow = seconds > SLOW_SHARE * interval_seconds
        if self._is_slow and self._start is None and self._worker.n_workers:
            self._seconds_until_start -= seconds
            if self._seconds_until_start <= 0:
                with suppress(UnpicklableError):  # without a worker, all validations stay in this process
                    self._start = self._worker.submit()
        return metrics

    def start(self) -> None:
        """Start to validate the agent with the weights that it has now."""
        self._running = self._worker.submit(self.agent.weights())

    @property
    def has_result(self) -> bool:
        """Whether a validation was started, and `result` would not have to wait."""
        return self._running is not None and self._running.done()

    def result(self) -> MeanMetrics:
        """Wait for the validation that was started. Return its metrics, or raise its error."""
        assert self._running is not None
        metrics = self._running.result()
        self._running = None
        return metrics

    def __enter__(self) -> Validator:
        return self

    def __exit__(self, *exception: Any) -> None:
        self._worker.__exit__(*exception)

    def _restart_interval(self) -> float:
        """Return the seconds since the last validation began. The first compiles, and so never counts as slow."""
        now = time.perf_counter()
        seconds = float("inf") if self._last_start_time is None else now - self._last_start_time
        self._last_start_time = now
        return seconds


class _ValidationWork:
    """The function of the worker. Called without weights, it only builds its agent."""

    def __init__(self, agent: Trainable, evaluate_fn: PolicyEvaluator) -> None:
        self.config = agent.config
        self.problem = agent.problem
        self.evaluate_fn = evaluate_fn
        self.registrations = registrations(type(agent.problem))

    @cached_property
    def agent(self) -> Trainable:
        for register in self.registrations:
            register()
        return build_for_acting(self.config, self.problem)

    def __call__(self, weights: Weights | None = None) -> MeanMetrics | None:
        agent = self.agent
        if weights is None:
            return None

        agent.load_weights(weights)
        return _timed_metrics(agent, self.evaluate_fn)[0]


def _timed_metrics(agent: Trainable, evaluate_fn: PolicyEvaluator) -> tuple[MeanMetrics, float]:
    start_time = time.perf_counter()
    with preserve_rng_state():
        metrics = evaluate_fn(agent.policy())
    if not isinstance(metrics, MeanMetrics):
        metrics = MeanMetrics(metrics, objectives=())
    return metrics, time.perf_counter() - start_time
