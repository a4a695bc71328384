"""A run's result on its validation instances. The progress line, TensorBoard, `train` and `compare` all show it."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from allocenv.agents.files.step_unit import StepUnit
from allocenv.core.reporting.differences import format_objective
from allocenv.core.reporting.score import ObjectiveLabel


@dataclass(frozen=True)
class ValidationSummary:
    """The validation of the initial weights, and of the checkpoint that stands for the run. It is no verdict.

    Objectives have their natural sign. They are None after an invalid episode, and so are the scores. These also need
    a heuristic that clearly beats the naive method.

    Attributes:
        origin: where the instances come from, such as `synthetic data`.
        step: the step of the chosen validation.
        last_step: that of the latest one.
        first_objective: the mean objective before the training.
        objective: that of the chosen checkpoint.
        first_score: the score before the training: 0 is the naive method, and 1 the best heuristic.
        score: that of the chosen checkpoint.
        has_baselines: whether the baselines have been played.
        naive: the name of the naive method.
        heuristic: the name of the best heuristic.
        heuristic_objective: its mean objective.
        is_heuristic_nearly_optimal: whether it is proven to be within 1% of the optimum.
        unit: converts the steps to decisions.
    """

    origin: str = ""
    step: int = 0
    last_step: int = 0
    first_objective: float | None = None
    objective: float | None = None
    first_score: float | None = None
    score: float | None = None
    has_baselines: bool = False
    naive: str | None = None
    heuristic: str | None = None
    heuristic_objective: float | None = None
    is_heuristic_nearly_optimal: bool = False
    unit: StepUnit = field(default_factory=StepUnit)

    def __str__(self) -> str:
        """Return the change that the training has made, such as `score -0.60 → 1.06`."""
        if self.first_score is None and self.score is None:
            return f"objective {objective_text(self.first_objective)} → {objective_text(self.objective)}"
        return f"score {score_text(self.first_score)} → {score_text(self.score)}"

    def progress_text(self, label: ObjectiveLabel) -> str:
        """Return the same for the terminal, such as `fragment rate 0.690 → 0.083 (heuristic: 0.101)`."""
        change = f"{label.name} {objective_text(self.first_objective)} → {objective_text(self.objective)}"
        return change if self.heuristic is None else f"{change} (heuristic: {objective_text(self.heuristic_objective)})"


def describe_earlier_checkpoints(steps: Sequence[tuple[int, int]], unit: StepUnit) -> str:
    """Return a remark such as `checkpoint at 640 of 1,280 decisions`, given each seed's shown and last step."""
    earlier = [(step, last_step) for step, last_step in steps if step < last_step]
    if not earlier:
        return ""
    if len(steps) == 1:
        return f"checkpoint at {unit.share_text(*earlier[0])}"
    return f"{len(earlier)} {'seed' if len(earlier) == 1 else 'seeds'} at an earlier checkpoint"


def score_text(score: float | None) -> str:
    """Return a score of a `ValidationSummary` as text."""
    return "invalid" if score is None else f"{round(score, 2) + 0.0:.2f}"  # never -0.00


def objective_text(objective: float | None) -> str:
    """Return an objective of a `ValidationSummary` as text."""
    return "invalid" if objective is None else format_objective(objective, ObjectiveLabel())
