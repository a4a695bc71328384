"""How an agent's costs compare with those of the baselines on the same instances."""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from allocenv.agents.training.baselines import NO_NAIVE_PLANS, BaselineResults
from allocenv.core import Array
from allocenv.core.reporting.differences import WorstInstance
from allocenv.core.reporting.score import Scale, Verdict, verdict
from allocenv.core.reporting.statistics import Interval, difference_interval, paired_differences


class RuleComparison(NamedTuple):
    """An agent beside the best rule, or beside the naive method if that is better than every rule."""

    opponent: str
    opponent_cost: float
    difference: Interval  # the agent's mean cost minus the opponent's
    worst: WorstInstance | None  # None unless the agent is far behind on an instance
    score: Interval | None
    why_no_score: str = ""
    naive_cost: float = math.inf  # the naive method's mean cost, if all its plans are valid

    @property
    def verdict(self) -> Verdict:
        """What the interval of the difference says about the agent."""
        return verdict(self.difference)


def compare(
    costs: Array, baselines: BaselineResults, baseline_costs: Mapping[str, Array], labels: Sequence[str]
) -> RuleComparison | None:
    """Return the comparison; None unless the agent and a rule have a valid plan for each instance.

    Args:
        costs: the agent's cost on each instance; inf for an invalid plan.
        baselines: the names of the naive method and of the best rule.
        baseline_costs: the costs of these two, by name.
        labels: the names of the instances.
    """
    if baselines.rule is None or not np.isfinite([costs, baseline_costs[baselines.rule]]).all():
        return None

    naive_cost = math.inf if baselines.naive is None else float(baseline_costs[baselines.naive].mean())

    def against(opponent: str, scale: Scale | None, why_no_score: str) -> RuleComparison:
        opponent_costs = baseline_costs[opponent]
        difference = difference_interval(paired_differences(costs, opponent_costs))
        worst = WorstInstance.among(labels, costs, opponent_costs)
        score = scale.score_interval(difference) if scale else None
        return RuleComparison(
            opponent, float(opponent_costs.mean()), difference, worst, score, why_no_score, naive_cost
        )

    if baselines.naive is None or not np.isfinite(baseline_costs[baselines.naive]).all():
        return against(baselines.rule, None, NO_NAIVE_PLANS)

    naive_costs, rule_costs = baseline_costs[baselines.naive], baseline_costs[baselines.rule]
    if naive_costs.mean() < rule_costs.mean():
        return against(baselines.naive, None, "every rule is worse than that")

    scale = Scale.between(naive_costs, rule_costs)
    return against(baselines.rule, scale, "" if scale else "that rule is not clearly better than the naive method")
