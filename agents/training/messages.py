"""The text that a training prints."""

from dataclasses import dataclass
from pathlib import Path

from allocenv.agents.base import Trainable
from allocenv.agents.files.checkpoint import LoadedCheckpoint, read_header
from allocenv.agents.training import run_dir
from allocenv.agents.training.baselines import BOUND, NO_NAIVE_PLANS, BaselineResults
from allocenv.agents.training.history import ValidationHistory
from allocenv.agents.training.progress import TrainingProgress
from allocenv.agents.training.validation import (
    INVALID,
    OBJECTIVE,
    Metrics,
    ValidationRank,
)
from allocenv.core.reporting.decimals import decimals_for, format_number
from allocenv.core.reporting.score import ObjectiveLabel

#: The remark in the row of each kind of baseline, and of the bound.
BASELINE_REMARKS = {
    "naive": "naive baseline",
    "rule": "best heuristic",
    "learned": "a pretrained policy",
    "ceiling": "an upper reference",
    "exact": "the proven optimum",
    BOUND: "no policy can beat this",
}


@dataclass(frozen=True)
class TrainingMessages:
    """The messages of one session. Objectives are passed as costs, and shown with their natural sign.

    Without `has_table`, they leave out the baselines and the validations, and all remarks on those.
    Of the runs that share their baselines, only the one that `computes_baselines` has the note about them.
    """

    folder: Path
    label: ObjectiveLabel
    history: ValidationHistory
    progress: TrainingProgress
    has_table: bool
    computes_baselines: bool

    def print_start(self, agent: Trainable, checkpoint: LoadedCheckpoint) -> None:
        """Say what is left to train from this checkpoint."""
        for error in checkpoint.skipped:
            self.progress.print(f"Skipped a damaged checkpoint: {error}")

        if agent.is_finished:
            self.progress.print(f"Nothing to train: {self.folder} has already reached step {agent.steps_done:,}.")
            return

        resume_note = f", resumed at step {agent.steps_done:,}" if checkpoint.folder is not None else ""
        self.progress.print(f"Training for {agent.total_steps:,} steps in {self.folder}{resume_note}.")
        if self.has_table and (outline := agent.outline()):
            self.progress.print(outline)

    def print_table_header(self) -> None:
        """Begin the table of baselines and validations, whose rows follow as they become known."""
        if self.has_table:
            self.progress.print(f"Validation results. Objective: {self.label}.")
            self.progress.print(_table_row("policy", "objective", "score", "vs. heuristic"))

    def print_baselines_failure(self) -> None:
        """Say what follows from an error in the baselines."""
        self.progress.print("Training continues without scores. Running the same command again retries the baselines.")

    def print_stop(self, step: int) -> None:
        """Say where an interrupted training has stopped."""
        best_step = read_header(run_dir.find_checkpoint(self.folder, "best")).step
        weights = f"the weights of step {best_step:,}" if best_step else "the initial weights"
        self.progress.print(f"Stopped at step {step:,}. For now, the run's agent has {weights}.")

    def print_baselines(self) -> None:
        """Print a row of the table for each baseline, and say if they leave nothing to gain."""
        baselines = self.history.baselines
        if self.has_table:
            self._print_baseline_rows(baselines)

        if self.computes_baselines and baselines.is_rule_nearly_optimal:
            distance = f"within {100 * baselines.room:.2g}% of the optimum" if baselines.room else "optimal"
            self.progress.print(f"Note: {baselines.rule} is proven to be {distance} here, so expect a tie at best.")

    def print_evaluation(self, step: int, metrics: Metrics, is_best: bool) -> None:
        """Print the row of a validation. It has no score until the baselines are known."""
        if not self.has_table:
            return

        remark = "best so far" if is_best and step > 0 and self.progress.shows_every_step else ""
        if metrics.get(INVALID):
            remark = f"{metrics[INVALID]:.0%} are unfinished or illegal"
        self.progress.print_step(step, self._row(f"agent at step {step:,}", metrics, remark))

    def print_end(self) -> None:
        """Say which checkpoint of a finished training will be used, if the table suggests another."""
        best_rank = self.history.best_rank
        if not self.has_table or best_rank is None:
            return

        best_step = self.history.best_step
        if not best_rank.is_valid:
            self.progress.print(
                "No checkpoint acts legally to the end of every episode. The best has the fewest invalid episodes."
            )
        elif not self.history.prefer_last:
            self.progress.print(
                f"The run's agent is the checkpoint of step {best_step:,}, which is better than the last."
            )
        elif self.history.chosen_rank != best_rank:
            self.progress.print(f"Keeping the last checkpoint, since step {best_step:,} is not significantly better.")

    def _print_baseline_rows(self, baselines: BaselineResults) -> None:
        for name, metrics in baselines.metrics.items():
            remark = BASELINE_REMARKS.get(baselines.kinds.get(name, name), "")
            self.progress.print(self._row(name if name == BOUND else f"baseline {name}", metrics, remark))

        if baselines.naive is None and baselines.rule is not None:
            self.progress.print(f"The table has no scores: {NO_NAIVE_PLANS}.")
        elif baselines.scale is None:
            self.progress.print(
                "The table has no scores: they need a significant gap between the heuristic and the naive baseline, "
                "measured on several instances."
            )

    def _row(self, policy: str, metrics: Metrics, remark: str) -> str:
        score = self.history.score(ValidationRank.of(metrics))
        objective = _aligned_at_point(self.label.natural(metrics[OBJECTIVE]))
        return _table_row(
            policy, objective, "" if score is None else format_number(score, 2), self._difference(metrics), remark
        )

    def _difference(self, metrics: Metrics) -> str:
        """Return the difference to the best rule in per cent. Beside a very poor naive method, the score hides it."""
        baselines = self.history.baselines
        rule_cost = baselines.metrics[baselines.rule][OBJECTIVE] if baselines.rule else 0.0
        if rule_cost in (0.0, metrics[OBJECTIVE]) or not ValidationRank.of(metrics).is_valid:
            return ""

        percent = self.label.natural(100 * (metrics[OBJECTIVE] - rule_cost) / abs(rule_cost))
        return f"{format_number(percent, 1, '+,')}%"


def _table_row(policy: str, objective: str, score: str, difference: str, remark: str = "") -> str:
    """Return a row with fixed widths, since the later rows are not known yet."""
    return f"  {policy:<28} {objective:>13} {score:>7} {difference:>14}  {remark}".rstrip()


def _aligned_at_point(value: float) -> str:
    """Return a number with few digits, and with spaces after it that put the decimal points below each other."""
    whole, point, decimals = format_number(value, decimals_for([value]), ",").partition(".")
    return f"{whole}{point + decimals:<6}"
