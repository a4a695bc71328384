"""Terminal output during training."""

import math
import re
import time

from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

from allocenv.agents.base import is_due
from allocenv.agents.files.step_unit import StepUnit
from allocenv.utils.display.console import LINE_SECONDS, can_erase, report_console

MAX_LINES_IN_A_LOG = 10

_PROGRESS_LINE = re.compile(r"  \d+% of [\d,]+ (decisions|episodes)")


class TrainingProgress:
    """A progress bar with the latest result and the time left. It is shown inside a `with` block.

    A log gets a few lines instead: one at the start, and at most one for each tenth of a long training.

    Args:
        label: the run's name.
        total_steps: the number of steps after which training ends.
        steps_done: the number of steps completed before this session.
        unit: the unit in which they are shown.
        enabled: whether to show the bar and messages.
        logs_results: whether the lines of a log have the latest result too.
    """

    def __init__(
        self, label: str, total_steps: int, steps_done: int, unit: StepUnit, enabled: bool, logs_results: bool
    ) -> None:
        self._console = report_console(stderr=True, quiet=not enabled)
        self._bar = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            TextColumn("{task.fields[length]}", markup=False),
            TextColumn("{task.fields[result]}", markup=False),
            TimeRemainingColumn(),
            console=self._console,
            transient=True,
            disable=not (enabled and can_erase(self._console)),
        )
        self._task = self._bar.add_task(
            label, total=total_steps, completed=steps_done, length=unit.text(steps_done), result=""
        )

        self._label = label
        self._total_steps = total_steps
        self.unit = unit
        self._logs_results = logs_results
        self._logged_result = ""
        self._logged_step = steps_done
        self._logged_time = time.monotonic()

    def __enter__(self) -> TrainingProgress:
        self._bar.start()
        self._log(self._logged_step)
        return self

    def __exit__(self, *exception: object) -> None:
        if not self._bar.disable:  # otherwise, rich would print an empty line
            self._bar.stop()

    def update(self, step: int) -> None:
        """Show that the training has reached a step."""
        self._bar.update(self._task, description=self._label, completed=step, length=self.unit.text(step))

        is_new_part = is_due(self._logged_step, step, math.ceil(self._total_steps / MAX_LINES_IN_A_LOG))
        if is_new_part and time.monotonic() - self._logged_time >= LINE_SECONDS:
            self._log(step)

    def show_result(self, result: str) -> None:
        """Show the run's result on the validation instances from now on."""
        self._bar.update(self._task, result=result)
        if self._logs_results:
            self._logged_result = result

    def show_pause(self, work: str) -> None:
        """Let the bar name the work that the training waits for."""
        self._bar.update(self._task, description=work)

    def print(self, message: str) -> None:
        """Print a permanent line above the bar."""
        self._console.print(message, highlight=False, soft_wrap=True)

    def _log(self, step: int) -> None:
        self._logged_step = step
        self._logged_time = time.monotonic()

        if self._bar.disable and step < self._total_steps:
            progress = f"{100 * step // self._total_steps}% of {self.unit.text(self._total_steps)}"
            self.print(f"{self._label}  {progress}  {self._logged_result}".rstrip())


def is_progress_line(line: str) -> bool:
    """Return whether a line of a training's log only stands in for its bar."""
    return bool(_PROGRESS_LINE.search(line))
