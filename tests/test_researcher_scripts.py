"""Short scripts that a researcher wrote from the README alone. Each ends with its own assertions."""

import runpy

import pytest

from tests.support.paths import DATA


@pytest.mark.slow
@pytest.mark.parametrize(
    "script", ["listed_id", "own_test_loop", "rule_as_teacher", "plan_from_python", "normalized_indices"]
)
def test_a_script_runs_as_it_was_written(script):
    runpy.run_path(str(DATA / "cases" / "rl" / f"{script}.py"))
