"""Terminal output during training."""

import math
import time

from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

from allocenv.agents.base import is_due
from allocenv.utils.display.console import LINE_SECONDS, report_console

LINES_IN_A_LOG = 10
SECONDS_BETWEEN_ESTIMATES = 120.0
TIME_LEFT = "Time left:"


class TrainingProgress:
    """A progress bar with the validation score, the speed and the time left. It is shown inside a `with` block.

    Args:
        total_steps: the number of steps after which training ends.
        steps_done: the number of steps completed before this session.
        enabled: whether to show the bar and messages.
    """

    def __init__(self, total_steps: int, steps_done: int, enabled: bool) -> None:
        self._console = report_console(stderr=True, quiet=not enabled)
        self._bar = Progress(
            TextColumn("{task.description}", markup=False),
            TextColumn("{task.fields[result]}", markup=False),
            BarColumn(),
            TextColumn("{task.completed:,.0f}/{task.total:,.0f}", markup=False),
            TextColumn("{task.fields[status]}", markup=False),
            TimeRemainingColumn(),
            console=self._console,
            transient=True,
            disable=not (enabled and self._console.is_terminal),
        )
        self._task = self._bar.add_task("", total=total_steps, completed=steps_done, status="", result="")
        self._total_steps = total_steps
        self._printed_step: int | None = None
        self._first_update: tuple[float, int] | None = None  # its time and step; the work before it may have compiled
        self._estimate_time: float | None = None

    def __enter__(self) -> "TrainingProgress":
        self._bar.start()
        return self

    def __exit__(self, *exception: object) -> None:
        if not self._bar.disable:  # otherwise, rich would print an empty line
            self._bar.stop()

    def update(self, label: str, step: int, steps_per_second: float) -> None:
        """Redraw the bar. A log gets an estimate of the time instead, early and then now and then."""
        self._bar.update(self._task, description=label, completed=step, status=f"{steps_per_second:,.0f} steps/s")
        if not self._console.is_terminal:
            self._estimate_if_due(step)

    def show_result(self, result: str) -> None:
        """Let the bar show the run's result on the validation instances."""
        self._bar.update(self._task, result=result)

    def show_pause(self, label: str) -> None:
        """Let the bar name the work that the training waits for."""
        self._bar.update(self._task, description=label, status="")

    def _estimate_if_due(self, step: int) -> None:
        now = time.monotonic()
        self._first_update = first_time, first_step = self._first_update or (now, step)

        if self._estimate_time is None:
            is_estimate_due = now - first_time > LINE_SECONDS or step - first_step > self._total_steps / LINES_IN_A_LOG
        else:
            is_estimate_due = now - self._estimate_time > SECONDS_BETWEEN_ESTIMATES

        if is_estimate_due and first_step < step < self._total_steps:
            self._estimate_time = now
            seconds = (now - first_time) * (self._total_steps - step) / (step - first_step)
            duration = f"{seconds / 60:,.0f} minutes" if seconds > 90 else f"{10 * math.ceil(seconds / 10)} seconds"
            self.print(f"{TIME_LEFT} about {duration}, at step {step:,} of {self._total_steps:,}.")

    @property
    def shows_every_step(self) -> bool:
        """Whether `print_step` leaves nothing out."""
        return self._console.is_terminal

    def print_step(self, step: int, message: str) -> None:
        """Print a line about a step. Without a terminal, that is the first, the last, and one in each tenth."""
        interval = math.ceil(self._total_steps / LINES_IN_A_LOG)
        is_new_part = self._printed_step is None or is_due(self._printed_step, step, interval)
        if self.shows_every_step or is_new_part or step >= self._total_steps:
            self._printed_step = step
            self.print(message)

    def print(self, message: str) -> None:
        """Print a permanent line above the bar."""
        self._console.print(message, highlight=False, soft_wrap=True)
