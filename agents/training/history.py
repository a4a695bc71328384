"""The validation results of a run, and the scores and the choice of a checkpoint that follow from them.

The best of many validations was also lucky, and more training usually helps. So a run stands for its last checkpoint,
unless the best validation is clearly better: significantly, or by a wide margin, since a few instances can show nothing
to be significant. Fine-tuning does not usually help, so there the last checkpoint must not be behind the first either.

Validation measures the objective, which a changed reward may give up on purpose. Such a run always stands for its last
checkpoint, since an earlier one would undo the change.
"""

from dataclasses import dataclass, field

import numpy as np

from allocenv.agents.files.step_unit import StepUnit
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.summary import ValidationSummary
from allocenv.agents.training.validation import OBJECTIVE, MeanMetrics, ValidationRank
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import difference_interval

SIGNIFICANCE = 0.05  # at most this often, luck alone makes any earlier validation clearly better than the last
MAX_LOSS = 0.05  # the last checkpoint may be this far behind the best, as a share of that one's objective


@dataclass
class ValidationHistory:
    """All that is known about a run's quality.

    Args:
        evaluations: the `step`, the `decisions` and the metrics of each validation.
        n_outdated: how many of them an earlier version of the environment has played. None of those can be the best.
        best_objectives: the objective of the best validation on each instance.
        prefer_last: whether there is a validation, and the run stands for the last one.
        baselines: the results of other methods. They may arrive after the first validations.
        is_fine_tuning: whether the first validation is that of trained weights.
        has_own_reward: whether the problem overrides `shape_reward`.
    """

    evaluations: list[dict[str, float]] = field(default_factory=list)
    n_outdated: int = 0
    best_objectives: list[float] = field(default_factory=list)
    prefer_last: bool = False
    baselines: BaselineResults = field(default_factory=BaselineResults)
    is_fine_tuning: bool = False
    has_own_reward: bool = False

    def add(self, step: int, decisions: int, metrics: MeanMetrics) -> bool:
        """Append the validation of a step, and return whether it is now the best."""
        rank = ValidationRank.of(metrics)
        best_rank = self.best_rank
        is_best = best_rank is None or rank < best_rank
        if is_best:
            self.best_objectives = metrics.objectives
        self.prefer_last = self.has_own_reward or is_best or rank == best_rank or self._may_be_unlucky(metrics)

        self.evaluations.append({"step": step, **metrics, "decisions": decisions})
        return is_best

    def score(self, rank: ValidationRank) -> float | None:
        """Return the score of a validation; None without a scale, or if an episode was invalid."""
        scale = self.baselines.scale
        return scale.score(rank.cost) if scale is not None and rank.is_valid else None

    def score_by_decisions(self) -> dict[int, float]:
        """Return the score of each validation that has one."""
        scores = {int(metrics["decisions"]): self.score(ValidationRank.of(metrics)) for metrics in self.evaluations}
        return {decisions: score for decisions, score in scores.items() if score is not None}

    def summary(self, label: ObjectiveLabel, origin: str) -> ValidationSummary:
        """Return the first and the chosen validation, beside the baselines. There must be a validation."""
        assert self.chosen_rank is not None
        first, chosen = ValidationRank.of(self.evaluations[0]), self.chosen_rank
        baselines = self.baselines

        return ValidationSummary(
            origin=origin,
            step=self.last_step if self.prefer_last else self.best_step,
            last_step=self.last_step,
            first_objective=label.natural(first.cost) if first.is_valid else None,
            objective=label.natural(chosen.cost) if chosen.is_valid else None,
            first_score=self.score(first),
            score=self.score(chosen),
            has_baselines=bool(baselines.metrics),
            naive=baselines.naive,
            heuristic=baselines.rule,
            heuristic_objective=label.natural(baselines.metrics[baselines.rule][OBJECTIVE]) if baselines.rule else None,
            is_heuristic_nearly_optimal=baselines.is_rule_nearly_optimal,
            unit=StepUnit.of_validations(self.evaluations),
        )

    @property
    def best_rank(self) -> ValidationRank | None:
        """The rank of the best validation; None before the first."""
        return min(map(ValidationRank.of, self._comparable), default=None)

    @property
    def chosen_rank(self) -> ValidationRank | None:
        """The rank of the last validation or, if that is clearly worse, of the best; None without any."""
        return ValidationRank.of(self.last_metrics) if self.prefer_last else self.best_rank

    @property
    def best_step(self) -> int:
        """The step of the best validation. There must be one."""
        return int(min(self._comparable, key=ValidationRank.of)["step"])

    @property
    def last_step(self) -> int:
        """The step of the last validation. There must be one."""
        return int(self.evaluations[-1]["step"])

    @property
    def last_metrics(self) -> dict[str, float]:
        """The metrics of the last validation; empty if there is none."""
        if not self.evaluations:
            return {}
        return {name: value for name, value in self.evaluations[-1].items() if name not in ("step", "decisions")}

    @property
    def _comparable(self) -> list[dict[str, float]]:
        return self.evaluations[self.n_outdated :]

    def _may_be_unlucky(self, metrics: MeanMetrics) -> bool:
        """Return whether a new validation is only a little behind the best one, and the instances can explain that.

        The test is paired and one-sided, with Bonferroni's correction for the validations from which the best was
        picked. Invalid episodes are never excused, and a mean without its instances' objectives counts as exact.
        """
        is_paired = len(metrics.objectives) == len(self.best_objectives) > 0
        if not (is_paired and ValidationRank.of(metrics).is_valid):
            return False
        if self.is_fine_tuning and ValidationRank.of(self._comparable[0]) < ValidationRank.of(metrics):
            return False

        differences = np.subtract(metrics.objectives, self.best_objectives)
        if differences.mean() > MAX_LOSS * abs(np.mean(self.best_objectives)):
            return False
        return difference_interval(differences, tail=SIGNIFICANCE / len(self._comparable)).low <= 0
