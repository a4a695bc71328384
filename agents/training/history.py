"""The validation results of a run, and the scores that follow from them."""

from dataclasses import dataclass, field

from allocenv.agents.training.baselines import Baselines
from allocenv.agents.training.validation import (
    INVALID_COST,
    Metrics,
    ranking_cost,
)


@dataclass
class ValidationHistory:
    """All that is known about a run's quality.

    Args:
        evaluations: the `step`, the `decisions` and the metrics of each validation.
        best_cost: the `ranking_cost` of the best checkpoint; None before the first validation.
        baselines: the results of other methods. They may arrive after the first validations.
    """

    evaluations: list[dict[str, float]] = field(default_factory=list)
    best_cost: float | None = None
    baselines: Baselines = field(default_factory=Baselines)

    def add(self, step: int, decisions: int, metrics: Metrics) -> bool:
        """Append the validation of a step, and return whether it is now the best."""
        cost = ranking_cost(metrics)
        is_best = self.best_cost is None or cost < self.best_cost
        if is_best:
            self.best_cost = cost

        self.evaluations.append({"step": step, **metrics, "decisions": decisions})
        return is_best

    def score(self, cost: float) -> float | None:
        """Return the score of a `ranking_cost`; None without a scale, or if an episode was invalid."""
        scale = self.baselines.scale
        return None if scale is None or cost >= INVALID_COST else scale.score(cost)

    def score_by_decisions(self) -> dict[int, float]:
        """Return the score of each validation that has one."""
        scores = {int(metrics["decisions"]): self.score(ranking_cost(metrics)) for metrics in self.evaluations}
        return {decisions: score for decisions, score in scores.items() if score is not None}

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
