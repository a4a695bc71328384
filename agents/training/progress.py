"""TODO."""

from collections.abc import Mapping
from pathlib import Path
from types import TracebackType

from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

from allocenv.utils.console import report_console


class TrainingProgress:
    """Progress bar with speed, recent metrics and time left; silent if not enabled."""

    def __init__(self, enabled: bool, folder: Path, total: int, done: int, logdir: Path) -> None:
        self._console = report_console(stderr=True, quiet=not enabled)
        self._bar = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            TextColumn("{task.completed:,.0f}/{task.total:,.0f}", markup=False),
            TextColumn("{task.fields[figures]}", markup=False),
            TimeRemainingColumn(),
            console=self._console,
            transient=True,
            disable=not enabled,
        )
        self._task = self._bar.add_task("", total=total, completed=done, figures="")
        self._folder, self._done = folder, done
        self._logdir = logdir

    def __enter__(self) -> "TrainingProgress":
        at = f", resumed at step {self._done:,}" if self._done else ""
        self.say(f"Training in {self._folder}{at}. Curves: tensorboard --logdir {self._logdir}")
        self._bar.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._bar.stop()

    def show(self, phase: str, step: int, rate: float, figures: Mapping[str, float]) -> None:
        """Update the progress bar."""
        words = [f"{rate:,.0f}/s", *(f"{name} {value:.4g}" for name, value in list(figures.items())[:2])]
        self._bar.update(self._task, description=phase, completed=step, figures="  ".join(words))

    def say(self, text: str) -> None:
        """Print a permanent line above the progress bar."""
        self._console.print(text, highlight=False, soft_wrap=True)
