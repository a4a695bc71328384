"""The text that a training prints."""

from dataclasses import dataclass
from pathlib import Path

from allocenv.agents.base import Trainable
from allocenv.agents.files.checkpoint import read_header
from allocenv.agents.training import run_dir
from allocenv.agents.training.history import ValidationHistory
from allocenv.agents.training.progress import TrainingProgress
from allocenv.agents.training.saver import Saver
from allocenv.utils.code.provenance import library_version


@dataclass(frozen=True)
class TrainingMessages:
    """The messages of one session.

    A run that `is_alone` in its call also describes its training and its checkpoint. Of the runs that share their
    baselines, only the one that `computes_baselines` has the note about them.
    """

    folder: Path
    history: ValidationHistory
    progress: TrainingProgress
    is_alone: bool
    computes_baselines: bool

    def print_start(self, agent: Trainable, saver: Saver) -> None:
        """Say what is left to train from the saver's checkpoint."""
        for error in saver.resumed.skipped:
            self.progress.print(f"Skipped a damaged checkpoint: {error}")

        if agent.is_finished:
            self.progress.print(f"Nothing to train: {self.folder} has already taken {self._length(agent.steps_done)}.")
            return

        if saver.resumed.folder is not None:
            self.progress.print(f"{self.folder} is resumed after {self._length(agent.steps_done)}.")
        if saver.earlier_version:
            self.progress.print(f"It was trained by allocenv {saver.earlier_version}, and this is {library_version()}.")
        if saver.earlier_environment:
            environments = f"{saver.earlier_environment}, and goes on with new episodes of {agent.config.environment}"
            self.progress.print(f"It was trained on {environments}.")
        if self.is_alone and (outline := agent.outline()):
            self.progress.print(outline)

    def print_baselines_failure(self) -> None:
        """Say what follows from an error in the baselines."""
        self.progress.print("Training continues without scores. Running the same command again retries the baselines.")

    def print_stop(self, step: int) -> None:
        """Say where an interrupted training has stopped."""
        best_step = read_header(run_dir.find_checkpoint(self.folder, "best")).step
        weights = f"the weights after {self._length(best_step)}" if best_step else "the initial weights"
        self.progress.print(f"Stopped after {self._length(step)}. For now, the run's agent has {weights}.")

    def print_baselines(self) -> None:
        """Say if the baselines leave nothing to gain."""
        baselines = self.history.baselines
        if self.computes_baselines and baselines.is_rule_nearly_optimal:
            distance = f"within {100 * baselines.room:.2g}% of the optimum" if baselines.room else "optimal"
            self.progress.print(f"Note: {baselines.rule} is proven to be {distance} here, so expect a tie at best.")

    def print_centring(self) -> None:
        """Say that the training has met a choice to wait."""
        if self.is_alone:
            self.progress.print("Some decisions wait, so the rewards were centred on the work that is `missing`.")

    def print_end(self) -> None:
        """Say which checkpoint of a finished training will be used, unless validation has chosen the last."""
        best_rank = self.history.best_rank
        if not self.is_alone or best_rank is None:
            return

        best_step = self.history.best_step
        if self.history.has_own_reward:
            self.progress.print("The run's agent is its last checkpoint, since the problem has a reward of its own.")
        elif not best_rank.is_valid:
            self.progress.print(
                "No checkpoint acts legally to the end of every episode. The best has the fewest invalid episodes."
            )
        elif not self.history.prefer_last:
            self.progress.print(
                f"The run's agent is the checkpoint after {self._length(best_step)}, which is better than the last."
            )

    def _length(self, steps: int) -> str:
        return self.progress.unit.text(steps)
