"""The text that a training prints."""

from dataclasses import dataclass
from pathlib import Path

from allocenv.agents.base import Trainable
from allocenv.agents.config.commands import resume_command
from allocenv.agents.files.checkpoint import LoadedCheckpoint, checkpoint_name, read_header
from allocenv.agents.files.runs import CHECKPOINTS_FOLDER
from allocenv.agents.training import run_dir
from allocenv.agents.training.baselines import NO_NAIVE_PLANS
from allocenv.agents.training.history import ValidationHistory
from allocenv.agents.training.progress import TrainingProgress
from allocenv.agents.training.validation import (
    INVALID,
    OBJECTIVE,
    Metrics,
    Rank,
)
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.utils.shell import command_line


@dataclass(frozen=True)
class TrainingMessages:
    """The messages of one session. Objectives are passed as costs, and shown with their natural sign."""

    folder: Path
    label: ObjectiveLabel
    history: ValidationHistory
    progress: TrainingProgress

    def show_progress(self, agent: Trainable, steps_per_second: float) -> None:
        """Redraw the progress bar with the agent's recent metrics."""
        metrics = dict(agent.metrics())
        if OBJECTIVE in metrics:
            metrics[OBJECTIVE] = self.label.natural(metrics[OBJECTIVE])
        self.progress.update(agent.config.agent_name, agent.steps_done, steps_per_second, metrics)

    def print_start(self, agent: Trainable, checkpoint: LoadedCheckpoint, logdir: Path, is_validated: bool) -> None:
        """Say what is left to train from this checkpoint, and where the curves are."""
        for error in checkpoint.skipped:
            self.progress.print(f"Skipped a damaged checkpoint: {error}")

        if agent.is_finished:
            self.progress.print(f"Nothing to train: {self.folder} has already reached step {agent.steps_done:,}.")
            return

        resume_note = f", resumed at step {agent.steps_done:,}" if checkpoint.folder is not None else ""
        self.progress.print(f"Training for {agent.total_steps:,} steps in {self.folder}{resume_note}.")
        if outline := agent.outline():
            self.progress.print(outline)
        self.progress.print(f"Curves: tensorboard --logdir {command_line(logdir)}")
        if is_validated:
            self.progress.print(f"Validation: {self.label}.")

    def print_baselines_start(self) -> None:
        """Explain the wait for baselines that do not run beside the training."""
        self.progress.print("Running the baselines on the validation instances first.")

    def print_baselines_failure(self) -> None:
        """Say what follows from an error in the baselines."""
        self.progress.print("The training goes on without scores. The same command will try the baselines again.")

    def print_stop(self, step: int) -> None:
        """Say where an interrupted training has stopped, and how to resume it."""
        best_step = read_header(run_dir.find_checkpoint(self.folder, "best")).step
        weights = f"the checkpoint of step {best_step:,}" if best_step else "the initial weights"
        self.progress.print(f"Stopped at step {step:,}. For now, `load` and `evaluate` use {weights}.")
        self.progress.print(f"To resume: {resume_command(self.folder)}")

    def print_baselines(self) -> None:
        """Print the results of the baselines."""
        results = [
            f"{name} {self._format(metrics[OBJECTIVE])}" for name, metrics in self.history.baselines.metrics.items()
        ]
        self.progress.print(f"For comparison, on the same instances: {'; '.join(results)}.")
        if self.history.baselines.naive is None and self.history.baselines.rule is not None:
            self.progress.print(f"The steps get no score: {NO_NAIVE_PLANS}.")
        elif self.history.baselines.scale is None:
            self.progress.print(
                "The steps get no score: these instances do not show that a rule beats the naive method."
            )

    def print_evaluation(self, step: int, metrics: Metrics, is_best: bool) -> None:
        """Print the result of a validation."""
        result = self._format(metrics[OBJECTIVE], with_score=not metrics.get(INVALID))
        message = f"step {step:,}: {self.label.name} {result}"
        if is_best:
            message += " (best)"
        if metrics.get(INVALID):
            message += f", but {metrics[INVALID]:.0%} of the episodes are unfinished or have an illegal action"
        self.progress.print_step(step, message)

    def print_end(self, step: int) -> None:
        """Say which checkpoint of a finished training will be used, and why."""
        self.progress.print(f"Trained for {step:,} steps.")
        best_rank = self.history.best_rank
        if best_rank is None:
            return

        if not best_rank.is_valid:
            self.progress.print(
                "No checkpoint acts legally to the end of every episode. The best has the fewest invalid episodes."
            )
            return

        best_step = self.history.best_step
        best = f"step {best_step:,} ({self._format(best_rank.cost)})"
        if not self.history.prefer_last:
            self.progress.print(f"`load` and `evaluate` use {best}, which is clearly better than the last checkpoint.")
            return

        self.progress.print("`load` and `evaluate` use the last checkpoint.")
        if self.history.chosen_rank != best_rank:
            n_instances = len(self.history.best_objectives)
            instances = "a single instance" if n_instances == 1 else f"{n_instances} instances"
            path = command_line(self.folder / CHECKPOINTS_FOLDER / checkpoint_name(best_step))
            self.progress.print(f"On {instances}, the lead of {best} may be chance. Its weights are in {path}.")

    def _format(self, cost: float, with_score: bool = True) -> str:
        """Return an objective in its natural sign, followed by its score if that is known."""
        text = f"{self.label.natural(cost):.5g}"
        score = self.history.score(Rank(0.0, cost)) if with_score else None
        return text if score is None else f"{text}, score {score:.3f}"
