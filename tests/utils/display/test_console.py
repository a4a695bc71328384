"""The console prints names verbatim, never as markup, and fits tables to its width."""

import io
import re

import pytest

from allocenv.utils.display import console as console_module
from allocenv.utils.display.console import WIDTH, progress_bar, report_console, spinner, summary_table
from tests.support.paths import ROOT

NAMES_LIKE_MARKUP = ("[prod] web-1", "[/b] x", ":smile:", "[link=x]y")
SOURCES = [*ROOT.glob("allocenv/**/*.py"), *ROOT.glob("agents/**/*.py")]


class Terminal(io.StringIO):
    def isatty(self):
        return True


def printed(renderable, **options):
    console = report_console(file=io.StringIO(), **options)
    console.print(renderable)
    return console.file.getvalue()


@pytest.mark.parametrize("name", NAMES_LIKE_MARKUP)
def test_names_are_printed_verbatim(name):
    assert name in printed(name)
    assert name in printed(summary_table(name, ("name", "figure"), [(name, "1")]))

    terminal = Terminal()
    with spinner(report_console(file=terminal, force_terminal=True)) as show:
        show(name)
    assert name in terminal.getvalue()


@pytest.mark.parametrize("width", [80, 100])
def test_long_names_are_wrapped_and_numbers_are_not(width):
    name = "x" * 90
    figures = ("0.1234", "+0.0100 to +0.0200", "12.34%")
    lines = printed(summary_table("title", ("name", "a", "b", "c"), [(name, *figures)]), width=width).splitlines()

    assert max(map(len, lines)) <= width
    assert all(figure in "\n".join(lines) for figure in figures)
    assert "".join(lines).count("x") == 90


def test_output_to_a_pipe_has_the_default_width(monkeypatch):
    monkeypatch.delenv("COLUMNS", raising=False)

    assert report_console(file=io.StringIO()).width == WIDTH


def test_no_other_module_creates_a_console():
    pattern = re.compile(r'(?<![\w.])Console\(|TextColumn\("[^"]*"\)')
    offenders = [path.name for path in SOURCES if path.name != "console.py" and pattern.search(path.read_text("utf-8"))]

    assert offenders == []


def test_without_a_terminal_progress_is_an_occasional_line_on_stderr(monkeypatch, capsys):
    seconds = iter(range(0, 1000, 9))
    monkeypatch.setattr(console_module.time, "monotonic", lambda: next(seconds))
    with progress_bar(report_console()) as show:
        for index in range(8):
            show(f"policy {index}", index / 8)
    captured = capsys.readouterr()

    assert captured.out == ""
    assert 2 <= len(captured.err.splitlines()) < 8
    assert re.match(r" *\d+% done: policy \d", captured.err)
