"""The console: names as they are, tables that fit, and nothing that reads either as markup."""

import io
import re
from pathlib import Path

import pytest

from allocenv.utils import console as console_module
from allocenv.utils.console import WIDTH, progress_bar, report_console, spinner, summary_table

ODD = ("[prod] web-1", "[/b] x", ":smile:", "[link=x]y")
SOURCES = [*Path(__file__).parents[2].glob("allocenv/**/*.py"), *Path(__file__).parents[2].glob("agents/**/*.py")]


class Terminal(io.StringIO):
    def isatty(self):
        return True


def shown(what, width=None):
    console = report_console(file=io.StringIO(), **({} if width is None else {"width": width}))
    console.print(what)
    return console.file.getvalue()


@pytest.mark.parametrize("name", ODD)
def test_names_are_printed_as_they_are(name):
    assert name in shown(name)
    assert name in shown(summary_table(name, ("name", "figure"), [(name, "1")]))

    terminal = Terminal()
    with spinner(report_console(file=terminal, force_terminal=True)) as show:
        show(name)
    assert name in terminal.getvalue()


@pytest.mark.parametrize("width", [80, 100])
def test_long_names_are_folded_and_figures_are_whole(width):
    name, figures = "x" * 90, ("0.1234", "+0.0100 to +0.0200", "12.34 %")
    lines = shown(summary_table("title", ("name", "a", "b", "c"), [(name, *figures)]), width).splitlines()
    assert max(map(len, lines)) <= width
    assert all(figure in "\n".join(lines) for figure in figures)
    assert "".join(lines).count("x") == 90


def test_a_pipe_is_as_wide_as_a_page(monkeypatch):
    monkeypatch.delenv("COLUMNS", raising=False)
    assert report_console(file=io.StringIO()).width == WIDTH


def test_no_module_has_a_console_of_its_own():
    own = re.compile(r'(?<![\w.])Console\(|TextColumn\("[^"]*"\)')
    found = [path.name for path in SOURCES if path.name != "console.py" and own.search(path.read_text("utf-8"))]
    assert found == []


def test_progress_in_a_log_is_a_line_from_time_to_time(monkeypatch, capsys):
    seconds = iter(range(0, 1000, 9))
    monkeypatch.setattr(console_module.time, "monotonic", lambda: next(seconds))
    with progress_bar(report_console()) as show:
        for i in range(8):
            show(f"policy {i}", i / 8)
    said = capsys.readouterr()
    assert said.out == ""
    assert 2 <= len(said.err.splitlines()) < 8
    assert re.match(r" *\d+%  policy \d", said.err)
