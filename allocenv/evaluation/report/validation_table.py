"""The table of training runs that have no evaluation yet: their results on the validation instances."""

from collections.abc import Sequence

import numpy as np
from rich.table import Table

from allocenv.core import Array
from allocenv.core.reporting.decimals import decimals_beside, format_margin, format_number
from allocenv.core.reporting.differences import format_difference
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.core.reporting.statistics import margin_of_error
from allocenv.evaluation.report.charts import CurveGroup, LearningCurve
from allocenv.utils.display.console import summary_table
from allocenv.utils.display.spelling import shortest_names


def validation_table(groups: Sequence[CurveGroup]) -> Table:
    """Return a table of the validation of each config's chosen checkpoints, as means over its seeds."""
    names = shortest_names([(group.setting.partition("-")[0], group.setting) for group in groups])
    rows = [
        _training_row(name, group, curve) for name, group in zip(names, groups, strict=True) for curve in group.curves
    ]

    headers = ("run", "objective", "result", "heuristic", "vs. heuristic", "minutes")
    origins = " and ".join(sorted({group.origin for group in groups}))
    return summary_table(f"Validation results of the runs ({origins})", headers, rows)


def _training_row(problem: str, group: CurveGroup, curve: LearningCurve) -> list[str]:
    label = group.objective
    decimals = _decimals_of(group)
    return [
        f"{problem} {curve.title}" + (f" ({curve.checkpoint_remark})" if curve.checkpoint_remark else ""),
        f"{label.name} {label.arrow}",
        _format_mean(curve.chosen, label, decimals),
        format_number(label.natural(group.baselines[group.rule]), decimals) if group.rule else "none",
        _format_lead(float(curve.chosen.mean()), group),
        f"{curve.minutes[-1]:.1f}",
    ]


def _decimals_of(group: CurveGroup) -> int:
    rule_cost = group.baselines[group.rule] if group.rule else 0.0
    return decimals_beside((curve.chosen.mean() for curve in group.curves), rule_cost)


def _format_lead(cost: float, group: CurveGroup) -> str:
    if not group.rule or np.isnan(cost):
        return "none"
    return format_difference(cost - group.baselines[group.rule], group.baselines[group.rule])


def _format_mean(costs: Array, label: ObjectiveLabel, decimals: int) -> str:
    if np.isnan(costs).any():
        return "no valid plan"

    mean = format_number(label.natural(costs.mean()), decimals)
    return f"{mean} {format_margin(margin_of_error(costs), decimals)}".rstrip()
