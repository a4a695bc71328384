"""Running tasks whose results are rows of a table, and showing their progress."""

import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.utils.processes.pool import TaskName, TaskResult, WorkerPool, run_tasks

type ShowProgress = Callable[[str, float], None]  # called with a description and the fraction completed
type RowListener = Callable[[Row], None]
type Arrivals = Iterable[Mapping[TaskName, TaskResult]]  # the results of some tasks at a time, as they finish

STEP_REPORT_SECONDS = 1.0

_log = logging.getLogger(__name__)


def no_progress(description: str, fraction: float) -> None:
    """Show nothing."""


class RowProgress:
    """The progress towards a number of rows, which also moves during a long batch of episodes.

    Args:
        show_progress: the function that displays it.
        n_rows: the number of rows to compute.
        label: the objective.
    """

    def __init__(self, show_progress: ShowProgress, n_rows: int, label: ObjectiveLabel) -> None:
        self.show_progress = show_progress
        self.n_rows = n_rows
        self.label = label
        self._n_finished = 0
        self._shown_at = time.monotonic()

    def show_row(self, row: Row) -> None:
        """Show a row that has just arrived."""
        self._n_finished += 1
        objective = self.label.natural(row.objective)
        outcome = f"objective {objective:.5g}" if row.legal else "no valid plan"
        self._show(f"evaluated {row.method} on instance {row.instance} ({outcome}, {row.wall:.2f} s)", self._n_finished)

    def show_step(self, n_episodes: int, step: int, expected_steps: int) -> None:
        """Show how far a batch of episodes in this process has got, if nothing else has been shown for a while."""
        if time.monotonic() - self._shown_at >= STEP_REPORT_SECONDS:
            fraction = min(step / expected_steps, 1.0)
            self._show(f"evaluating (episode step {step:,})", self._n_finished + n_episodes * fraction)

    def _show(self, text: str, n_finished: float) -> None:
        self._shown_at = time.monotonic()
        self.show_progress(text, min(n_finished / self.n_rows, 1.0))


def collect_rows(pool: WorkerPool, tasks: Sequence[TaskName], listener: RowListener | None = None) -> list[Row]:
    """Run tasks that each return a list of `Row.to_dict()`, and return all rows in the order of the tasks."""
    return receive_rows(run_tasks(pool, tasks), tasks, listener)


def receive_rows(arrivals: Arrivals, tasks: Sequence[TaskName], listener: RowListener | None = None) -> list[Row]:
    """Return the rows of these tasks, in their order. The first traceback of each method is logged as it arrives."""
    rows_by_task: dict[TaskName, list[Row]] = {}
    failed_methods = set()
    for results in arrivals:
        for task, records in results.items():
            rows_by_task[task] = [Row(**record) for record in records]
            for row in rows_by_task[task]:
                if row.traceback and row.method not in failed_methods:
                    failed_methods.add(row.method)
                    _log.error("%s failed on %s. The evaluation goes on.\n%s", row.method, row.instance, row.traceback)
                if listener is not None:
                    listener(row)

    return [row for task in tasks for row in rows_by_task[task]]
