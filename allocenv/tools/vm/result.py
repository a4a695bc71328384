"""The result of `allocenv.plan("vm", ...)`, and its report."""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
from rich.console import Console

from allocenv.core.solving.solver import Solution
from allocenv.problems.vm.solvers.actions import actions_of
from allocenv.tools.vm.output import report, summary
from allocenv.tools.vm.output.outputs import reported_cluster
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.plan.gpus import gpu_lines
from allocenv.tools.vm.planner import SnapshotPlan
from allocenv.utils.display.console import print_lines, printed_text, written_lines


@dataclass(frozen=True, repr=False)
class VMPlan:
    """A migration plan for a snapshot. Its `str()` is the report of `allocenv plan vm`."""

    planned: SnapshotPlan  # the plan, with the cluster and the problem that it was made for
    warnings: tuple[str, ...]
    files: tuple[Path, ...]  # the files that were written
    show_table: bool  # whether the report lists the migrations

    @property
    def document(self) -> Plan:
        """The content of plan.json. Its `moves` name the VMs and machines, with each move's wave, gain and reason."""
        return self.planned.document

    @property
    def start(self) -> float:
        """The objective before the first move."""
        return self.document.before

    @property
    def solution(self) -> Solution:
        """The moves as (slot, placement) pairs of `planned.cluster`, with the objective after them and its bound."""
        document = self.document
        actions = actions_of(self.planned.problem, np.array(self.planned.moves, np.int32))
        return Solution(actions, document.after, document.bound, document.found_by, self.planned.result.seconds)

    @property
    def is_complete(self) -> bool:
        """Whether the plan reaches its goal, drains all machines, and places all VMs that it was to place."""
        return summary.is_complete(self.planned)

    def print_report(self, console: Console) -> None:
        """Print the broken rules and warnings, the migrations, and what they achieve.

        Args:
            console: the `rich` console to print to.
        """
        document = self.document
        cluster = reported_cluster(self.planned)
        print_lines(console, [*report.violation_lines(document), *report.snapshot_lines(cluster), *self.warnings])
        print_lines(console, report.closing_advice(document, self.planned.snapshot, cluster))

        if self.show_table and document.moves:
            console.print(report.plan_table(document))

        lines = [*report.remarks(document), *gpu_lines(document, self.planned.snapshot)]
        if goal_message := summary.missed_goal_text(self.planned):
            lines.append(goal_message)
        lines.append(summary.summary_line(self.planned))
        lines += [advice for advice in (self.planned.limit, self.planned.suggestion) if advice]
        print_lines(console, [*lines, *written_lines(self.files)])

    def __str__(self) -> str:
        return printed_text(self.print_report)
