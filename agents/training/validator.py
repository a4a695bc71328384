"""Where a validation runs. A slow one moves to a forked process, so that the training need not wait for it."""

import time
from functools import partial

from allocenv.agents.config.train import TrainConfig
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.training.validation import MeanMetrics, PolicyEvaluator, Validation
from allocenv.core.solving.rollout import Policy
from allocenv.utils.process import Background, can_fork

# A fork, and the copy of the agent's state that goes with it, pay only if a validation takes longer than both of these.
SLOW_SECONDS = 0.2
SLOW_SHARE = 0.05  # of the time between two validations


class Validator:
    """Runs one validation at a time, here or in the background. The results are the same in both places.

    Args:
        evaluate_fn: the function that returns a policy's metrics.
        settings: the settings of the training.
    """

    def __init__(self, evaluate_fn: PolicyEvaluator, settings: TrainConfig) -> None:
        self.evaluate_fn = evaluate_fn

        # Any other function may have effects, which would be lost with its process.
        self._can_fork = type(evaluate_fn) is Validation and _is_fork_safe(settings)
        self._process: Background[tuple[MeanMetrics, float]] | None = None
        self._last_start_time = time.perf_counter()
        self._last_seconds = 0.0  # so the first one runs here, and later processes inherit what it has compiled

    @property
    def prefers_background(self) -> bool:
        """Whether the next validation should be given to `start` rather than to `run`."""
        interval_seconds = time.perf_counter() - self._last_start_time
        return self._can_fork and self._last_seconds > max(SLOW_SECONDS, SLOW_SHARE * interval_seconds)

    def run(self, policy: Policy) -> MeanMetrics:
        """Validate the policy in this process, and return its metrics."""
        self._last_start_time = time.perf_counter()
        metrics, self._last_seconds = self._timed_metrics(policy)
        return metrics

    def start(self, policy: Policy) -> None:
        """Start to validate the policy with the weights that it has now."""
        self._last_start_time = time.perf_counter()
        self._process = Background(partial(self._timed_metrics, policy))

    @property
    def has_result(self) -> bool:
        """Whether a validation was started, and `result` would not have to wait."""
        return self._process is not None and self._process.is_done(seconds=0)

    def result(self) -> MeanMetrics:
        """Wait for the validation that was started. Return its metrics, or raise its error."""
        assert self._process is not None
        metrics, self._last_seconds = self._process.result()
        self.close()
        return metrics

    def close(self) -> None:
        """End the background process, if there is one."""
        if self._process is not None:
            self._process.close()
            self._process = None

    def _timed_metrics(self, policy: Policy) -> tuple[MeanMetrics, float]:
        start_time = time.perf_counter()
        with preserve_rng_state():
            metrics = self.evaluate_fn(policy)
        if not isinstance(metrics, MeanMetrics):
            metrics = MeanMetrics(metrics, objectives=())
        return metrics, time.perf_counter() - start_time


def _is_fork_safe(settings: TrainConfig) -> bool:
    """Return whether torch works in a child process. CUDA and OpenMP's threads do not survive a fork."""
    return can_fork() and settings.device == "cpu" and settings.num_threads == 1
