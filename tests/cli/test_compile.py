"""After `allocenv compile`, a problem's commands compile nothing."""

import pytest

from allocenv.cli.compile import JOBS
from allocenv.problems.registry import built_in_names
from tests.support.processes import environment_with_cache, run_python


def test_every_problem_has_jobs():
    assert list(JOBS) == built_in_names()


@pytest.mark.long
def test_later_commands_find_all_their_kernels(tmp_path):
    environment = environment_with_cache(tmp_path)

    output = run_python("-m", "allocenv", "compile", "voting", environment=environment)
    compiled = set(tmp_path.rglob("*.kernel"))
    run_python("-m", "allocenv", "evaluate", "voting", "--limit", "2", environment=environment)

    assert output.endswith(f"Compiled into {tmp_path / 'allocenv'}.")
    assert compiled
    assert set(tmp_path.rglob("*.kernel")) == compiled


def test_an_unknown_problem_gets_a_hint(fails):
    assert "did you mean `vm`" in fails("compile", "mv")


def test_a_cache_that_cannot_be_written_is_refused_before_the_work(fails, monkeypatch, tmp_path):
    (tmp_path / "file").touch()
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path / "file"))

    assert "Set NUMBA_CACHE_DIR" in fails("compile")
