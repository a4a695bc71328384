"""How results are put into words: the objective in its natural sign, the score, and the verdict against the best rule.

Training, TensorBoard, tables and the benchmark all use this module, so that they cannot disagree. Inside the library,
an objective is always a cost: lower is better. `ObjectiveLabel` converts it wherever it leaves the library or
comes back: in `info`, in tables and in result files.
"""

from collections.abc import Collection, Mapping
from typing import Any, Literal, NamedTuple

import numpy as np

from allocenv.core.problem.base import Problem
from allocenv.core.reporting.decimals import decimals_to_show
from allocenv.core.reporting.statistics import Interval, Values, difference_interval
from allocenv.core.types import Array

Verdict = Literal["better", "worse", "undecided"]

MAX_SCORE_DECIMALS = 4
LOWEST_DRAWN_SCORE = -1.0  # an untrained agent can score -90, which would squeeze the range from 0 to 1 into a line


class ObjectiveLabel(NamedTuple):
    """The objective as users know it, such as the net value, of which more is better."""

    name: str = "objective"
    higher_is_better: bool = False

    @classmethod
    def of(cls, problem: Problem) -> ObjectiveLabel:
        """Return the label of a problem's objective."""
        return cls(problem.maximises or problem.minimises, higher_is_better=bool(problem.maximises))

    def __str__(self) -> str:
        return f"{self.name}, {self.direction}"

    @property
    def direction(self) -> str:
        """Either `higher is better` or `lower is better`."""
        return "higher is better" if self.higher_is_better else "lower is better"

    @property
    def arrow(self) -> str:
        """The arrow that points towards better values."""
        return "↑" if self.higher_is_better else "↓"

    def natural[CostT: (float, Array)](self, cost: CostT) -> CostT:
        """Return a cost, or a difference of costs, in the objective's natural sign. A second call converts it back."""
        return 0.0 - cost if self.higher_is_better else cost  # `-cost` would print zero as -0

    def convert(self, values: Mapping[str, Any], names: Collection[str] = ("objective",)) -> dict[str, Any]:
        """Return a copy in which the entries with these names have changed from costs to the natural sign, or back."""
        converted = dict(values)
        for name in names:
            if name in converted:
                converted[name] = self.natural(converted[name])
        return converted


class Scale(NamedTuple):
    """The mean costs of the naive method, which scores 0, and of the best rule, which scores 1."""

    naive: float
    rule: float

    @classmethod
    def between(cls, naive_costs: Values, rule_costs: Values) -> Scale | None:
        """Return the scale of these instances, or None unless they show that the rule is better than the naive method.

        Args:
            naive_costs: the naive method's cost on each instance.
            rule_costs: the best rule's cost on the same instances.
        """
        if verdict(difference_interval(np.subtract(rule_costs, naive_costs))) != "better":
            return None
        return cls(float(np.mean(naive_costs)), float(np.mean(rule_costs)))

    def score(self, mean_cost: float) -> float:
        """Return the score of a mean cost. It is a ratio of means, since the two methods may tie on one instance."""
        return (self.naive - mean_cost) / (self.naive - self.rule)

    def score_interval(self, difference: Interval) -> Interval:
        """Return the score, given a method's cost minus the rule's. It includes 1 exactly if that is `undecided`."""
        mean, high, low = (self.score(self.rule + value) for value in difference)
        return Interval(mean, low, high)


def verdict(difference: Interval) -> Verdict:
    """Return what the interval of a method's cost minus another's says about the first of them."""
    if difference.high < 0:
        return "better"
    if difference.low > 0:
        return "worse"
    return "undecided"


def score_decimals(score: Interval) -> int:
    """Return the decimals of a score. One that differs clearly from the best rule's should not read as 1."""
    is_clear = not score.low <= 1 <= score.high
    return min(decimals_to_show(2 * (score.mean - 1), 2), MAX_SCORE_DECIMALS) if is_clear else 2
