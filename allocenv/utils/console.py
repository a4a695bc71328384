"""Console output and progress bars for the command line. Names are printed verbatim.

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

WIDTH = 100  # table width when writing to a file or pipe
LINE_SECONDS = 20.0  # the interval between progress lines in a log


def report_console(**options: Any) -> Console:
    """Return a console as wide as the terminal, $COLUMNS or `WIDTH`. `options` are passed on to rich's `Console`."""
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
    """Return a table that fits a terminal. The first column holds names and may wrap; the numeric columns never do.

    There is room for five or six columns; anything more belongs in a file.
    """
    rows = list(rows)
    table = Table(title=title, caption=caption, box=box.SIMPLE_HEAD)
    table.add_column(columns[0], justify="left", overflow="fold")

    for index, header in enumerate(columns[1:], start=1):
        unbreakable_texts = [*header.split(), *(row[index] for row in rows)]
        header_lines = textwrap.wrap(header, max(map(len, unbreakable_texts)), break_on_hyphens=False)
        table.add_column("\n".join(header_lines), justify="right", no_wrap=True, overflow="fold")

    for row in rows:
        table.add_row(*row)
    return table


@contextmanager
def progress_bar(console: Console) -> Iterator[Callable[[str, float], None]]:
    """Show a progress bar, and yield a function that updates it with a description and the completed fraction.

    If the output is a file or a pipe, a line is written to stderr every `LINE_SECONDS` instead.
    """
    if not (console.is_terminal and console.file.isatty()):  # Jupyter sets FORCE_COLOR, but cannot erase a bar
        yield _progress_lines()
        return

    columns = (TextColumn("{task.description}", markup=False), BarColumn(), TimeElapsedColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        task = progress.add_task("", total=1.0)
        yield lambda text, fraction: progress.update(task, description=text, completed=fraction)


def _progress_lines() -> Callable[[str, float], None]:
    last_time = time.monotonic()

    def show(text: str, fraction: float) -> None:
        nonlocal last_time
        if time.monotonic() - last_time >= LINE_SECONDS:
            last_time = time.monotonic()
            print(f"{fraction:4.0%}  {text}", file=sys.stderr, flush=True)

    return show


class _PlainConsole(Console):
    def status(self, status: Any, **options: Any) -> Status:
        """Return a status without markup. `rich` would parse markup here even when the console has it disabled."""
        return _PlainStatus(status, console=self, **options)


class _PlainStatus(Status):
    def __init__(self, status: Any, **options: Any) -> None:
        super().__init__(Text(status) if isinstance(status, str) else status, **options)

    def update(self, status: Any = None, **options: Any) -> None:
        super().update(Text(status) if isinstance(status, str) else status, **options)
