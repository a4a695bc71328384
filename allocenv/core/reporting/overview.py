"""The table with a row for each problem and agent, which `train`, `evaluate` and the report share.

Each cell has two lines. The upper one names a problem or a method, and the lower one has its objective.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from rich import box
from rich.console import Console
from rich.table import Table

from allocenv.core.reporting.decimals import decimals_beside, decimals_to_show, format_number
from allocenv.core.reporting.differences import format_margin, format_percent, in_percent
from allocenv.core.reporting.score import ObjectiveLabel, Verdict, verdict
from allocenv.core.reporting.statistics import Interval
from allocenv.utils.console import print_lines

NO_VALUE = "–"
AGENT_WIDTH = len("two_stage (2 seeds)")
LEGEND = "↓: lower is better. ± is half the 95 % interval of the agent's difference, on n instances."


class MethodResult(NamedTuple):
    """A method's name, and its mean cost. That is inf if one of its plans is invalid, and NaN if it has played none."""

    name: str
    cost: float


class OverviewRow(NamedTuple):
    """An agent beside the baselines of its problem, on the same instances."""

    problem: str
    objective: ObjectiveLabel
    n_instances: int
    agent: MethodResult
    naive: MethodResult | None = None
    reference: MethodResult | None = None  # the method that the agent is compared with
    is_best_rule: bool = True  # whether the reference is the best rule
    difference: Interval | None = None  # the agent's cost minus the reference's; None unless both are valid

    @property
    def verdict(self) -> Verdict | None:
        """What the interval of the difference says about the agent."""
        return None if self.difference is None else verdict(self.difference)

    @property
    def percent(self) -> Interval | None:
        """The difference in per cent, in the objective's natural sign; None if the reference's objective is zero."""
        if self.difference is None or self.reference is None:
            return None
        return in_percent(self.difference, self.reference.cost, self.objective)


def shortest_names(alternatives: Sequence[Sequence[str]]) -> list[str]:
    """Return for each entry the first of its names, such as `vm` and `vm-n_pms=20`, that tells it from the others."""
    chosen = []
    for names in alternatives:
        unique_names = (
            name for level, name in enumerate(names) if sum(other[level] == name for other in alternatives) == 1
        )
        chosen.append(next(unique_names, names[-1]))
    return chosen


def overview_headers(rows: Sequence[OverviewRow]) -> list[str]:
    """Return the names of the columns."""
    reference = "best rule" if all(row.is_best_rule for row in rows) else "compared with"
    return ["problem", "naive", reference, "agent", "difference", "verdict"]


def overview_cells(rows: Sequence[OverviewRow]) -> list[list[tuple[str, str]]]:
    """Return the upper and the lower line of each cell."""
    return [_cells(row, [other for other in rows if other.problem == row.problem]) for row in rows]


def print_overview(console: Console, rows: Sequence[OverviewRow]) -> None:
    """Print the table and its legend."""
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, collapse_padding=True)
    problem, naive, reference, agent, difference, verdict_header = overview_headers(rows)
    table.add_column(problem, overflow="fold")
    for header in (naive, reference):
        table.add_column(header, justify="right", overflow="fold")

    # Remarks such as `(UNTRAINED)` go on a line of their own, and leave the room to the objectives' names.
    agent_width = max(AGENT_WIDTH, *(len(word) for row in rows for word in row.agent.name.split()))
    table.add_column(agent, justify="right", overflow="fold", max_width=agent_width)
    for header in (difference, verdict_header):
        table.add_column(header, justify="right", no_wrap=True)

    for cells in overview_cells(rows):
        upper_lines, lower_lines = zip(*cells, strict=True)
        table.add_row(*upper_lines, style="bold")
        table.add_row(*lower_lines)

    console.print(table)
    print_lines(console, [LEGEND])


def _cells(row: OverviewRow, rows_of_problem: Sequence[OverviewRow]) -> list[tuple[str, str]]:
    reference_cost = row.reference.cost if row.reference else 0.0
    decimals = decimals_beside([reference_cost, *(other.agent.cost for other in rows_of_problem)], reference_cost)

    def method_cell(method: MethodResult | None) -> tuple[str, str]:
        if method is None:
            return NO_VALUE, ""
        if not math.isfinite(method.cost):
            return method.name, NO_VALUE if math.isnan(method.cost) else "invalid plans"
        return method.name, format_number(row.objective.natural(method.cost), decimals)

    difference, plus_minus, margin = _difference_text(row, decimals).partition(" ± ")
    return [
        (row.problem, f"{row.objective.arrow} {row.objective.name}"),
        *map(method_cell, (row.naive, row.reference, row.agent)),
        (difference, plus_minus.lstrip() + margin),
        (row.verdict or NO_VALUE, f"n = {row.n_instances:,}"),
    ]


def _difference_text(row: OverviewRow, decimals: int) -> str:
    if row.difference is None:
        return NO_VALUE
    if row.percent is not None:
        return format_percent(row.percent)

    decimals = decimals_to_show(row.difference.mean, decimals)
    mean = row.objective.natural(row.difference.mean)
    return format_number(mean, decimals, "+") + format_margin(row.difference, decimals)
