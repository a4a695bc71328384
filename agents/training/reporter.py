"""Publishing a run's validations and baselines, in results.json, in TensorBoard and in the terminal."""

import logging
import math
import threading
from collections.abc import Generator, Iterator
from functools import cached_property
from pathlib import Path

from allocenv.agents.base import Trainable, is_due
from allocenv.agents.config.overrides import format_assignments
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.training import run_dir
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.messages import TrainingMessages
from allocenv.agents.training.pictures import draw_agent, draw_rule
from allocenv.agents.training.summary import ValidationSummary
from allocenv.agents.training.tensorboard import GUIDE_TAG, TensorBoardWriter
from allocenv.agents.training.validation import MeanMetrics, Validation
from allocenv.core import Array
from allocenv.core.instances.instance_sets import VALIDATION
from allocenv.problems.objectives import define_objective
from allocenv.problems.origins import origin_of
from allocenv.problems.registry import built_in, spec_of
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import WriteError, is_bug, one_line

_log = logging.getLogger(__name__)


class Reporter:
    """The one writer of a session's `ValidationHistory`. It keeps the three views of it in agreement.

    Args:
        agent: the agent in training.
        writer: the run's curves.
        messages: the terminal, with the run's folder and history.
        baselines_folder: the folder for the baselines' lines.
        drawn_validation: the validation whose first instance the pictures show; None for no pictures.
    """

    def __init__(
        self,
        agent: Trainable,
        writer: TensorBoardWriter,
        messages: TrainingMessages,
        baselines_folder: Path,
        drawn_validation: Validation | None,
    ) -> None:
        self.agent = agent
        self.writer = writer
        self.messages = messages
        self.history = messages.history
        self.baselines_folder = baselines_folder
        self.drawn_validation = drawn_validation
        writer.set_config(agent.config.to_dict())

        self._pending_baselines: Iterator[BaselineResults] | None = None  # set only while the baselines are computed
        self._decisions_by_step = {agent.steps_done: agent.decisions_done}  # a validation may be reported later
        self._end_of_lines = 0  # the decision up to which the baselines' lines are drawn

    def report_config(self) -> None:
        """Show the config of a new run in TensorBoard, and what its charts mean."""
        self.writer.write_text(GUIDE_TAG, "\n".join(self._guide()))
        self.writer.write_text("config", self.agent.config.to_toml())
        self.writer.flush(self.agent.decisions_done)

    def report_iteration(self, decisions_per_second: float) -> None:
        """Show the progress, and write what the agent has logged."""
        self._decisions_by_step[self.agent.steps_done] = self.agent.decisions_done
        self.messages.progress.update(self.agent.steps_done)
        self.writer.record("time", {"decisions_per_second": decisions_per_second})
        self.writer.flush(self.agent.decisions_done)

    def report_evaluation(self, step: int, metrics: MeanMetrics) -> bool:
        """Store and draw the validation of a step. Return whether it is the best so far."""
        is_first = not self.history.evaluations
        decisions = self._decisions_by_step[step]
        picture = self._draw_agent_if_due(step, metrics)
        is_best = self.history.add(step, decisions, metrics)

        self._record_results()
        self.writer.record_evaluation(metrics)
        if picture is not None:
            self.writer.record_picture(picture)
        if is_first:  # so that aborted runs also appear in the hyperparameter table
            self.writer.record_hparams()

        self.writer.flush(decisions)
        return is_best

    def report_end(self) -> None:
        """Write the last curves, and say which checkpoint stands for the run."""
        if not self.history.evaluations:  # fall back to training episode metrics in the hyperparameter table
            self.writer.record("final", self.agent.metrics())
            self.writer.record_hparams()
        else:
            self.writer.write_summary(self._summary, self.agent.decisions_done)

        if self.history.baselines.metrics and self._end_of_lines < self.agent.decisions_done:
            self._draw_baselines()

        self.writer.flush(self.agent.decisions_done)
        self.messages.print_end()

    def start_baselines(self, baselines: Iterator[BaselineResults]) -> None:
        """Begin to compute the baselines. The iterator yields empty ones until they are known."""
        self._pending_baselines = baselines
        self.messages.progress.show_pause("baselines")
        self.poll_baselines()

    def poll_baselines(self) -> None:
        """Check whether the baselines have been computed, and if so, publish them."""
        if self._pending_baselines is None:
            return

        try:
            with preserve_rng_state():
                baselines = next(self._pending_baselines, None)
        except WriteError:
            raise
        except Exception as error:  # a failing solver must not end the training
            _log.warning("No baselines: %s: %s", type(error).__name__, one_line(str(error)), exc_info=is_bug(error))
            self.messages.print_baselines_failure()
            baselines = None

        if baselines is None:
            self._pending_baselines = None
        elif baselines.metrics:
            self._publish_baselines(baselines)

    def wait_for_baselines(self, stop_requested: threading.Event) -> None:
        """Return when the baselines are published, or a stop is requested."""
        while self._pending_baselines is not None and not stop_requested.is_set():
            self.messages.progress.show_pause("baselines")
            self.poll_baselines()

    def close(self) -> None:
        """End the process of the baselines, if they are still being computed."""
        if isinstance(self._pending_baselines, Generator):
            self._pending_baselines.close()

    def _guide(self) -> Iterator[str]:
        """Yield a line on each chart whose name does not explain it."""
        config = self.agent.config
        if definition := define_objective(built_in(type(self.agent.problem)) or "", self.writer.label.name):
            yield f"eval_objective: {definition}"
        for name, label in spec_of(self.agent.problem).report.metric_labels.items():
            yield f"eval_other/{name}: {label}"

        yield "rollout: the episodes of training, in which the agent explores."
        if config.train_params:
            settings = ", ".join(format_assignments(config.train_params))
            yield f"They have other parameters than the validation ({settings}), so the two curves cannot be compared."

    def _publish_baselines(self, baselines: BaselineResults) -> None:
        for reason in baselines.left_out:
            warn_once(f"Warning: {reason} Until then, the agent is not compared with it.")

        self.history.baselines = baselines
        self.messages.print_baselines()
        self._draw_baselines(self._draw_rule())

        if self.history.evaluations:
            self._record_results()

    def _draw_agent_if_due(self, step: int, metrics: MeanMetrics) -> Array | None:
        """Return a picture of the first validation, the one in the middle and the last. Drawing is slow."""
        if self.drawn_validation is None or metrics.first_episode is None:
            return None

        total_steps = self.agent.total_steps
        is_at_an_end = not self.history.evaluations or step >= total_steps
        if not is_at_an_end and not is_due(self.history.last_step, step, math.ceil(total_steps / 2)):
            return None
        return draw_agent(
            self.drawn_validation, metrics.first_episode, self.agent.config.name, self._decisions_by_step[step]
        )

    def _draw_rule(self) -> Array | None:
        rule = self.history.baselines.rule
        return None if self.drawn_validation is None or rule is None else draw_rule(self.drawn_validation, rule)

    def _draw_baselines(self, picture: Array | None = None) -> None:
        """Draw the lines up to the expected end of the training. Before the first step, that is only a low guess."""
        agent = self.agent
        decisions_per_step = min(1.0, agent.decisions_per_step(agent.problem))
        if agent.steps_done > 0:
            decisions_per_step = agent.decisions_done / agent.steps_done

        self._end_of_lines = max(agent.decisions_done, round(decisions_per_step * agent.total_steps))
        self.writer.draw_baselines(self.baselines_folder, self.history.baselines, self._end_of_lines, picture)

    @cached_property
    def _origin(self) -> str:
        return origin_of(self.agent.config.make_validation_problem(), VALIDATION)

    @property
    def _summary(self) -> ValidationSummary:
        return self.history.summary(self.writer.label, self._origin)

    def _record_results(self) -> None:
        """Store the evaluations and the baselines, and record the scores that follow from them."""
        history = self.history
        summary = self._summary
        run_dir.write_results(self.messages.folder, history, summary, self.writer.setting, self.writer.label)
        self.messages.progress.show_result(summary.progress_text(self.writer.label))

        self.writer.record_scores(history.score_by_decisions())
        rank = history.chosen_rank
        if rank is not None and rank.is_valid:
            self.writer.record_best(int(history.evaluations[-1]["decisions"]), rank.cost, history.score(rank))
