"""The terminal while trainings run side by side: a progress line for each, and its messages."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn

from allocenv.agents.engines.trainings import Training
from allocenv.agents.training.progress import is_progress_line
from allocenv.agents.training.run_dir import read_summary
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.utils.display.console import can_erase, print_lines, report_console
from allocenv.utils.display.log import warn_once


class RunFiles(NamedTuple):
    """The files through which a training in a worker reports."""

    log: Path  # its messages; the file exists once it has started
    progress: Path

    @classmethod
    def of(cls, folder: Path, index: int) -> RunFiles:
        """Return the files of the training with this index."""
        return cls(folder / f"{index}.log", folder / f"{index}.progress")

    def write_progress(self, step: int, total_steps: int) -> None:
        """Record how far the training has come."""
        with suppress(OSError):  # the training does not depend on it
            self.progress.write_text(f"{step / total_steps:.4f}", encoding="utf-8")

    def read_progress(self) -> float | None:
        """Return the share of the steps that are done; None if the file is still to be written."""
        try:
            return float(self.progress.read_text(encoding="utf-8"))
        except OSError, ValueError:
            return None

    def read_lines(self) -> list[str]:
        """Return the complete lines of the log."""
        return self.log.read_text(encoding="utf-8", errors="replace").split("\n")[:-1]


class Relay:
    """Shows what the trainings write into their `RunFiles` in a folder. Use it as a context manager."""

    def __init__(self, trainings: Sequence[Training], folder: Path) -> None:
        self._trainings = dict(enumerate(trainings))  # those that have not ended
        self._folder = folder
        self._console = report_console(stderr=True)
        self._n_lines_read = dict.fromkeys(self._trainings, 0)
        self._shown_notes: set[str] = set()

        self._bars = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            TaskProgressColumn(),
            TextColumn("{task.fields[status]}", markup=False),
            TimeRemainingColumn(),
            console=self._console,
            auto_refresh=False,  # a thread that changes the number of lines during a print could erase a message
            transient=True,
            disable=not (trainings[0].progress and can_erase(self._console)),
        )
        self._tasks = [
            self._bars.add_task(each.label, total=1.0, visible=False, status="starting") for each in trainings
        ]

    def __enter__(self) -> Relay:
        self._bars.start()
        return self

    def __exit__(self, *exception: object) -> None:
        if not self._bars.disable:  # otherwise, rich would print an empty line
            self._bars.stop()

    def update(self, ended: Collection[int]) -> None:
        """Print the new messages, and redraw the progress lines."""
        for index, training in list(self._trainings.items()):
            files = RunFiles.of(self._folder, index)
            if not files.log.exists():
                continue

            lines = files.read_lines()
            for line in lines[self._n_lines_read[index] :]:
                self._print(training, line)
            self._n_lines_read[index] = len(lines)

            self._bars.update(self._tasks[index], visible=index not in ended)
            if not self._bars.disable and (done := files.read_progress()) is not None:
                self._bars.update(self._tasks[index], completed=done, status=_result_of(training))

            if index in ended:
                del self._trainings[index]

        self._bars.refresh()

    def _print(self, training: Training, line: str) -> None:
        is_in_bar = is_progress_line(line) and not self._bars.disable
        if not line or is_in_bar:
            return

        if line.startswith("Compiling "):  # this process, or another worker, may have said so
            warn_once(line)
            return

        if line.startswith("Note: "):  # all runs of a problem have the same notes
            line = f"{training.config.problem_name} | {line}"
            if line in self._shown_notes:
                return
            self._shown_notes.add(line)
        elif str(training.folder) not in line and not line.startswith(f"{training.label}  "):
            line = f"{training.name} | {line}"
        print_lines(self._console, [line])


def _result_of(training: Training) -> str:
    """Return the latest result of a training on its validation instances; empty before the first."""
    summary = read_summary(training.folder)
    label = ObjectiveLabel.of(training.rivals.validation.given_problem)
    return "" if summary is None else summary.progress_text(label)
