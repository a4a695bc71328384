"""What is different on Windows, as far as any system can imitate it. `.ci/windows` runs the tests under Wine."""

import io
import shlex
import shutil
import subprocess
import sys
from contextlib import redirect_stdout

import pytest

from allocenv.problems.registry import PROBLEMS
from allocenv.utils.display.console import report_console
from tests.support.paths import ROOT


@pytest.fixture
def pipe():
    """Redirected output, as Windows encodes it in western countries."""
    return io.TextIOWrapper(io.BytesIO(), "cp1252", "surrogateescape", write_through=True)


@pytest.mark.slow
def test_a_clone_without_links_has_its_own_agents_and_no_other_folder_of_the_clone(tmp_path):
    shutil.copytree(ROOT / "allocenv", tmp_path / "allocenv", ignore=shutil.ignore_patterns("agents", "__pycache__"))
    (tmp_path / "allocenv" / "agents").write_text("../agents")
    for folder in ("agents", "download"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "__init__.py").write_text("ORIGIN = 'clone'")

    code = (
        "import allocenv.agents, importlib.util as u; print(allocenv.agents.ORIGIN, u.find_spec('allocenv.download'))"
    )
    output = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path, text=True)

    assert output == "clone None\n"


def test_a_command_escapes_a_name_outside_the_code_page(cli, pipe):
    with redirect_stdout(pipe):
        status, _, _ = cli("export", "example", "--out", "Łódź.py")

    assert status == 0
    assert r"Written: \u0141ód\u017a.py" in pipe.buffer.getvalue().decode("cp1252")


def test_a_report_in_a_script_escapes_a_name_outside_the_code_page(pipe):
    report_console(file=pipe).print("Łódź")

    assert pipe.buffer.getvalue().decode("cp1252").strip() == r"\u0141ód\u017a"


@pytest.mark.parametrize("path", [r"C:\configs\missing.toml", "C:/configs/missing.toml", r"\\?\C:\missing.toml"])
def test_a_drive_is_not_taken_for_a_module(path, fails):
    assert "there is no such file" in fails("train", path)


def test_a_missing_run_on_a_drive_is_reported_as_any_other(fails):
    assert fails("evaluate", "C:/runs/missing").replace("C:", "") == fails("evaluate", "/runs/missing")


def test_a_module_of_one_letter_is_not_taken_for_a_drive():
    assert "c:Packing" in PROBLEMS


def test_a_suggested_command_keeps_a_name_with_spaces_together(cli):
    _, out, _ = cli("data", "generate", "missions", "--out", "my files/day 1.json")

    assert shlex.split(out.partition("then: ")[2])[-2:] == ["--input", "my files/day 1.json"]
