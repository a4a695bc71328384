"""Short scripts that a researcher wrote from the README alone. Each ends with its own assertions."""

import runpy
import shutil
import subprocess
import sys

import pytest

from tests.support.paths import DATA


@pytest.mark.slow
@pytest.mark.parametrize(
    "script", ["listed_id", "own_test_loop", "rule_as_teacher", "plan_from_python", "normalized_indices"]
)
def test_a_script_runs_as_it_was_written(script):
    runpy.run_path(str(DATA / "cases" / "rl" / f"{script}.py"))


@pytest.mark.long
@pytest.mark.parametrize("arguments", [[], ["ordinary_python"]], ids=["script", "module"])
def test_code_of_every_kind_in_todays_python_runs_in_two_processes(arguments, tmp_path):
    script = shutil.copy(DATA / "cases" / "rl" / "ordinary_python.py", tmp_path)
    process = subprocess.run([sys.executable, script, *arguments], cwd=tmp_path, capture_output=True, text=True)

    assert process.returncode == 0, process.stderr
    assert "one process" not in process.stderr
