"""Console output and progress bars for the command line. Names are printed verbatim.

`rich` reads [brackets] as markup and :words: as emoji; names of machines, pods and files may contain both.
"""

import io
import os
import re
import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from rich import box
from rich.console import Console, ConsoleOptions, RenderableType
from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn, TimeRemainingColumn
from rich.segment import Segment
from rich.table import Table

from allocenv.utils.display.escaping import encodable_text
from allocenv.utils.notes import Note

WIDTH = 100  # table width when writing to a file or pipe
LINE_SECONDS = 20.0  # the interval between progress lines in a log

_CONTROL_CHARACTER = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff]")  # lone surrogates cannot be printed


class _ReportConsole(Console):
    """A console that replaces control characters in text, with which a name could command the terminal.

    It also escapes the characters that its file cannot encode.
    """

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterator[Segment]:
        for segment in super().render(renderable, options):
            if segment.control is None and _CONTROL_CHARACTER.search(segment.text):
                segment = segment._replace(text=_CONTROL_CHARACTER.sub("\N{REPLACEMENT CHARACTER}", segment.text))
            if not segment.text.isascii():
                segment = segment._replace(text=encodable_text(segment.text, self.encoding))
            yield segment


def report_console(**options: Any) -> Console:
    """Return a console as wide as the terminal, $COLUMNS or `WIDTH`. `options` are passed on to rich's `Console`."""
    console = _ReportConsole(markup=False, emoji=False, **options)
    if not console.is_terminal and "COLUMNS" not in os.environ and "width" not in options:
        console.width = WIDTH
    return console


def printed_text(print_to: Callable[[Console], None]) -> str:
    """Return what a function prints to a console, as plain text of `WIDTH` columns without the last line break."""
    buffer = io.StringIO()
    print_to(report_console(file=buffer, width=WIDTH, color_system=None, force_jupyter=False))
    return buffer.getvalue().removesuffix("\n")


def print_lines(console: Console, lines: Iterable[str | Note]) -> None:
    """Print each line or note verbatim, without wrapping or highlighting it."""
    for line in lines:
        console.print(str(line), markup=False, highlight=False, soft_wrap=True)


def written_lines(files: Sequence[os.PathLike[str]]) -> list[str]:
    """Return the last line of a report, which names the files that were written; no line if there are none."""
    return [f"Written: {', '.join(map(os.fspath, files))}"] if files else []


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
def spinner(console: Console) -> Iterator[Callable[[str], None]]:
    """Show a spinner with the elapsed time, and yield a function that sets its text. Only a terminal shows it."""
    if not can_erase(console):
        yield lambda text: None
        return

    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), TimeElapsedColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        task = progress.add_task("")
        yield lambda text: progress.update(task, description=text)


@contextmanager
def progress_bar(console: Console) -> Iterator[Callable[[str, float], None]]:
    """Show a progress bar, and yield a function that updates it with a description and the completed fraction.

    If the output is a file or a pipe, a line is written to stderr every `LINE_SECONDS` instead.
    """
    if console.quiet:
        yield lambda text, fraction: None
        return
    if not can_erase(console):
        yield _progress_lines()
        return

    columns = (TextColumn("{task.description}", markup=False), BarColumn(), TimeElapsedColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        task = progress.add_task("", total=1.0)
        yield lambda text, fraction: progress.update(task, description=text, completed=fraction)


def can_erase(console: Console) -> bool:
    """Return whether the console can redraw a line, as a progress bar needs."""
    return console.is_terminal and console.file.isatty()  # Jupyter sets FORCE_COLOR, but cannot erase a line


def _progress_lines() -> Callable[[str, float], None]:
    last_time = time.monotonic()

    def show(text: str, fraction: float) -> None:
        nonlocal last_time
        if time.monotonic() - last_time >= LINE_SECONDS:
            last_time = time.monotonic()
            print(f"{fraction:4.0%} done: {text}", file=sys.stderr, flush=True)

    return show
