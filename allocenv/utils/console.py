"""Console and progress bars of commands, which print names verbatim.

`rich` reads [brackets] as markup and :words: as emoji; names of machines, pods and files may contain both.
"""

import os
import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from rich import box
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn, TimeRemainingColumn
from rich.status import Status
from rich.table import Table
from rich.text import Text

WIDTH = 100  # of tables in a file or a pipe
LINE_SECONDS = 20.0  # between two lines of progress in a log


def report_console(**options: Any) -> Console:
    """Return a console as wide as the terminal, $COLUMNS or `WIDTH`; `options` are those of `rich.console.Console`."""
    console = _PlainConsole(markup=False, emoji=False, **options)
    if not console.is_terminal and "COLUMNS" not in os.environ and "width" not in options:
        console.width = WIDTH
    return console


def summary_table(
    title: str,
    columns: Sequence[str],
    rows: Iterable[Sequence[str]],
    caption: str | None = None,
) -> Table:
    """Return a table that fits a terminal. Its first column holds names, which wrap; the others, numbers, never do.

    There is room for five or six columns; the rest belongs in files.
    """
    rows = list(rows)
    table = Table(title=title, caption=caption, box=box.SIMPLE_HEAD)
    table.add_column(columns[0], justify="left", overflow="fold")

    for index, header in enumerate(columns[1:], start=1):
        unbreakable = [*header.split(), *(row[index] for row in rows)]
        header_lines = textwrap.wrap(header, max(map(len, unbreakable)), break_on_hyphens=False)
        table.add_column("\n".join(header_lines), justify="right", no_wrap=True, overflow="fold")

    for row in rows:
        table.add_row(*row)
    return table


@contextmanager
def progress_bar(console: Console) -> Iterator[Callable[[str, float], None]]:
    """Show a progress bar; yields a function that takes its text and the share done.

    Where the output goes to a file or a pipe, a line is written to stderr every `LINE_SECONDS` instead.
    """
    if not (console.is_terminal and console.file.isatty()):  # Jupyter sets FORCE_COLOR, but cannot erase a bar
        yield _progress_lines()
        return

    columns = (TextColumn("{task.description}", markup=False), BarColumn(), TimeElapsedColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        task = progress.add_task("", total=1.0)
        yield lambda text, share: progress.update(task, description=text, completed=share)


def _progress_lines() -> Callable[[str, float], None]:
    last_time = time.monotonic()

    def show(text: str, share: float) -> None:
        nonlocal last_time
        if time.monotonic() - last_time >= LINE_SECONDS:
            last_time = time.monotonic()
            print(f"{share:4.0%}  {text}", file=sys.stderr, flush=True)

    return show


class _PlainConsole(Console):
    def status(self, status: Any, **options: Any) -> Status:
        """Return a status without markup, which `rich` reads here even if the console has it off."""
        return _PlainStatus(status, console=self, **options)


class _PlainStatus(Status):
    def __init__(self, status: Any, **options: Any) -> None:
        super().__init__(Text(status) if isinstance(status, str) else status, **options)

    def update(self, status: Any = None, **options: Any) -> None:
        super().update(Text(status) if isinstance(status, str) else status, **options)
