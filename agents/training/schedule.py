"""When a training is validated and saved. Both are recorded in the order of their steps, wherever they run."""

import math
from collections.abc import Callable
from copy import deepcopy
from typing import Any, NamedTuple

from allocenv.agents.base import Trainable, is_due
from allocenv.agents.config.train import N_EVALUATIONS
from allocenv.agents.training.reporter import Reporter
from allocenv.agents.training.saver import Saver
from allocenv.agents.training.validation import MeanMetrics
from allocenv.agents.training.validator import Validator

EARLY_SHARES = (0.25, 0.5)  # of the first interval, in which an agent learns the most, and so is validated too

#: Called after each evaluation with the step, and the cost of the checkpoint that would stand for the run if it ended
#: there. That is NaN, which pruners ignore, until an evaluation has no invalid episode.
type CostCallback = Callable[[int, float], None]


class _PendingStep(NamedTuple):
    """A step that is being validated in the background. Its state is kept, since it may turn out to be the best."""

    step: int
    state: dict[str, Any]
    is_checkpoint_due: bool
    later_checkpoint: tuple[int, dict[str, Any]] | None = None  # the step and state of one that fell due meanwhile


class TrainingSchedule:
    """The validations and checkpoints of one session. None of them affects what the agent learns.

    Args:
        agent: the agent in training.
        validator: what validates it; None for a run without validation.
        saver: the writer of the checkpoints.
        reporter: the publisher of the results.
        cost_callback: a function called after each evaluation.
    """

    def __init__(
        self,
        agent: Trainable,
        validator: Validator | None,
        saver: Saver,
        reporter: Reporter,
        cost_callback: CostCallback | None,
    ) -> None:
        self.agent = agent
        self.settings = agent.config.train
        self.validator = validator
        self.saver = saver
        self.reporter = reporter
        self.history = reporter.history
        self.cost_callback = cost_callback

        self._pending: _PendingStep | None = None

    def start_run(self) -> None:
        """Evaluate and save the initial weights."""
        self._save(is_best=self._evaluate())

    def after_iteration(self, previous_step: int) -> None:
        """Evaluate and save, if that has fallen due since the given step."""
        step = self.agent.steps_done
        is_evaluation_due = self.agent.is_finished or self._is_evaluation_due(previous_step, step)
        is_checkpoint_due = self.agent.is_finished or is_due(previous_step, step, self.settings.checkpoint_every)

        if is_checkpoint_due and not is_evaluation_due and self._try_to_save_later():
            return

        self._collect_evaluation(wait=is_evaluation_due or is_checkpoint_due)
        if is_evaluation_due and self._try_to_evaluate_in_background(is_checkpoint_due):
            return

        is_best = is_evaluation_due and self._evaluate()
        if is_best or is_checkpoint_due:
            self._save(is_best)

    def end_session(self) -> None:
        """Wait for any running validation, and make sure that the last step is saved."""
        self._collect_evaluation(wait=True)
        if self.saver.saved_step != self.agent.steps_done:
            self._save(is_best=False)

    def _is_evaluation_due(self, previous_step: int, step: int) -> bool:
        n_evaluations = N_EVALUATIONS if self.validator is None else self.validator.n_evaluations
        interval = self.settings.eval_interval(self.agent.total_steps, n_evaluations)

        early_steps = [] if self.settings.eval_every else [share * interval for share in EARLY_SHARES]
        return is_due(previous_step, step, interval) or any(previous_step < early <= step for early in early_steps)

    def _evaluate(self) -> bool:
        """Evaluate the agent now, and return whether it is the best so far."""
        if self.validator is None:
            return False

        return self._report(self.agent.steps_done, self.validator.run())

    def _try_to_evaluate_in_background(self, is_checkpoint_due: bool) -> bool:
        """Start the evaluation of this step in the background if that saves time, and return whether it does."""
        is_needed_now = self.agent.is_finished or self.cost_callback is not None
        if is_needed_now or self.validator is None or not self.validator.prefers_background:
            return False

        self._pending = _PendingStep(*self._snapshot(), is_checkpoint_due)
        self.validator.start()
        return True

    def _collect_evaluation(self, wait: bool) -> None:
        """Record the result of the evaluation in the background, and save its step if that is the best or is due."""
        if self.validator is None or self._pending is None or not (wait or self.validator.has_result):
            return

        step, state, is_checkpoint_due, later_checkpoint = self._pending
        self._pending = None

        is_best = self._report(step, self.validator.result())
        if is_best or is_checkpoint_due:
            self.saver.save(step, state, self.history, is_best)
        if later_checkpoint is not None:
            self.saver.save(*later_checkpoint, self.history, is_best=False)

    def _report(self, step: int, metrics: MeanMetrics) -> bool:
        is_best = self.reporter.report_evaluation(step, metrics)
        if self.cost_callback is not None and (rank := self.history.chosen_rank):
            self.cost_callback(step, rank.cost if rank.is_valid else math.nan)
        return is_best

    def _save(self, is_best: bool) -> None:
        self.saver.save(self.agent.steps_done, self.saver.state_of(self.agent), self.history, is_best)

    def _try_to_save_later(self) -> bool:
        """Leave this step's checkpoint to the evaluation in the background, if there is one that holds none yet."""
        if self._pending is None or self._pending.later_checkpoint is not None:
            return False

        self._pending = self._pending._replace(later_checkpoint=self._snapshot())
        return True

    def _snapshot(self) -> tuple[int, dict[str, Any]]:
        """Return the present step, and a copy of its state."""
        return self.agent.steps_done, deepcopy(self.saver.state_of(self.agent))
