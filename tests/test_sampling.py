"""`--sample`, with which `.ci/run` runs one parameter set of each slow test."""

import os
import re
import shlex
import shutil
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.sampling import seed_of_code

SUITE = """
import pytest

@pytest.mark.parametrize("size", [1, 2])
def test_fast(size): ...

@pytest.mark.slow
def test_plain(): ...

@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 2, 3, *(pytest.param(size, marks=pytest.mark.long) for size in range(4, 40))])
def test_sizes(size): ...

@pytest.mark.slow
@pytest.mark.xdist_group("group")
@pytest.mark.parametrize("address", ["me@home", "me@the office"])
def test_failing(address):
    raise AssertionError
"""


@pytest.fixture
def run_pytest(tmp_path):
    """A function that runs pytest on `SUITE` and returns its output."""
    (tmp_path / "test_suite.py").write_text(SUITE)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n long\n")
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(*arguments):
        command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.support.sampling", "-p", "xdist.plugin"]
        process = subprocess.run([*command, *arguments], cwd=tmp_path, env=environment, capture_output=True, text=True)
        return process.stdout

    return run


@pytest.mark.slow
def test_the_seed_chooses_one_of_the_selected_sets_of_each_slow_test(run_pytest):
    chosen_sizes = set()
    for seed in "abcd":
        output = run_pytest("--collect-only", "-m", "not long", "--sample", "--sample-seed", seed)
        tests = re.findall(r"^test_suite.py::(\w+)", output, re.M)
        chosen_sizes.update(re.findall(r"test_sizes\[(\d+)]", output))

        assert tests == ["test_fast", "test_fast", "test_plain", "test_sizes", "test_failing"]
        assert f"chosen by the seed {seed}" in output

    assert len(chosen_sizes) > 1


@pytest.mark.slow
def test_a_failure_names_a_command_that_repeats_it(run_pytest):
    output = run_pytest("-n", "1", "--dist", "loadgroup", "--sample", "--sample-seed", "7")
    arguments = re.search(r"\.venv/bin/pytest (.*)", output)[1]

    assert "SAMPLE_SEED=7 .ci/run" in output
    assert "1 failed in" in run_pytest(*shlex.split(arguments))


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
@pytest.mark.parametrize(
    ("edited_file", "changes_the_seed"),
    [("allocenv/api.py", True), ("tests/test_api.py", True), ("allocenv/README.md", False), ("docs/conf.py", False)],
)
def test_the_default_seed_depends_only_on_the_library_and_its_tests(edited_file, changes_the_seed, tmp_path):
    file = tmp_path / edited_file
    file.parent.mkdir()
    file.write_text("before")
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    subprocess.run(["git", "add", "."], cwd=tmp_path, check=True)
    seed = seed_of_code(tmp_path)

    file.write_text("after")

    assert (seed_of_code(tmp_path) != seed) == changes_the_seed
