"""A method's difference to a baseline: in per cent, and on the instance where it is furthest behind."""

import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core.reporting.decimals import decimals_for, format_margin, format_number
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import Interval
from allocenv.core.types import Array
from allocenv.utils.notes import Note, Weight

# A loss on one instance is far behind if it doubles a cost or halves a gain, and is this many times the median loss.
FAR_BEHIND = 2.0
MIN_RARITY = 3.0

NOT_SIGNIFICANT = "*"

JUDGED = ("better", "worse")
NEUTRAL = ("lower", "higher")  # for a metric, of which we do not know whether more is better


class WorstInstance(NamedTuple):
    """An instance on which a method is far behind a baseline. Such a rare loss widens the interval, and hides there."""

    label: str
    cost: float
    baseline_cost: float

    @classmethod
    def among(cls, labels: Sequence[str], costs: Array, baseline_costs: Array) -> WorstInstance | None:
        """Return the instance with the largest relative loss; None unless that is far behind."""
        losses = costs - baseline_costs
        sizes = np.maximum(np.abs(baseline_costs), np.abs(baseline_costs).mean())  # near zero, any loss would be huge
        limits = sizes * np.where(baseline_costs < 0, 1 - 1 / FAR_BEHIND, FAR_BEHIND - 1)

        worst = int(np.argmax(losses / limits if limits.all() else losses))
        if losses[worst] <= max(limits[worst], MIN_RARITY * np.median(losses)):
            return None
        return cls(labels[worst], float(costs[worst]), float(baseline_costs[worst]))

    def describe(self, method: str, baseline: str, objective: ObjectiveLabel) -> Note:
        """Return the caution about this instance."""
        own, other = (format_objective(cost, objective) for cost in (self.cost, self.baseline_cost))
        text = f"on its worst instance, {self.label}, {method} reaches {own}, against {other} for {baseline}."
        return Note(text, Weight.CAUTION)


def in_percent(difference: Interval, baseline_cost: float, objective: ObjectiveLabel) -> Interval | None:
    """Return a difference of costs in per cent of the baseline's, in the natural sign; None if that cost is zero."""
    if baseline_cost == 0:
        return None
    mean, *ends = (objective.natural(100 * value / abs(baseline_cost)) for value in difference)
    return Interval(mean, *sorted(ends))


def format_difference(difference: Interval | float, baseline_cost: float, words: tuple[str, str] = JUDGED) -> str:
    """Return a difference of costs as a percentage of the baseline's, with a word, such as `3.6% ± 1.2 better`.

    The difference is the method's cost minus the baseline's. `NOT_SIGNIFICANT` follows if its interval includes zero.
    A baseline of zero has no percentages, so the difference then keeps the objective's unit.
    The `words` are those for a negative and for a positive difference.
    """
    if not isinstance(difference, Interval):
        difference = Interval(difference, math.nan, math.nan)

    has_margin = math.isfinite(difference.margin)
    if difference.mean == 0 and not (has_margin and difference.margin):
        return "equal"

    scale, unit = (100 / abs(baseline_cost), "%") if baseline_cost else (1.0, "")
    size = scale * abs(difference.mean)
    decimals = decimals_for([size]) if not unit else 2 if size < 0.05 else 1

    amount = f"{format_number(size, decimals)}{unit} {format_margin(scale * difference.margin, decimals)}".rstrip()
    mark = NOT_SIGNIFICANT if difference.low <= 0 <= difference.high else ""
    word = "" if difference.mean == 0 else f" {words[0] if difference.mean < 0 else words[1]}"
    return f"{amount}{word}{mark}"


def format_tie(difference: Interval, baseline_cost: float, words: tuple[str, str] = JUDGED) -> str:
    """Return the ends of an interval that includes zero, such as `0.2% worse to 0.8% better`."""
    if not math.isfinite(difference.margin):
        return "too few instances"
    if difference.low == difference.high:
        return "equal"
    return " to ".join(format_difference(end, baseline_cost, words) for end in (difference.high, difference.low))


def format_objective(cost: float, objective: ObjectiveLabel) -> str:
    """Return a cost in its natural sign, with a few significant digits."""
    return format_number(objective.natural(cost), decimals_for([cost]))
