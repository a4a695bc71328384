"""Processes that compile share the cores through locks, within the user's limits."""

import pytest

from allocenv.utils.errors import UserError
from allocenv.utils.processes import cores
from allocenv.utils.processes.compilers import (
    PROCESSES_VARIABLE,
    claim_cores,
    compile_processes,
    limiting_compilers,
    release,
)


def test_no_core_is_claimed_twice_and_other_cores_stay_free(monkeypatch, tmp_path):
    monkeypatch.setattr(cores, "usable_core_ids", lambda: [0, 1, 2])
    first, second, third = (claim_cores(tmp_path, 2) for _ in range(3))
    release(first.pop())
    after_release = claim_cores(tmp_path, 2)

    monkeypatch.setattr(cores, "usable_core_ids", lambda: [2, 3])
    elsewhere = claim_cores(tmp_path, 2)

    assert [len(locks) for locks in (second, third, after_release, elsewhere)] == [1, 0, 1, 1]
    for lock in (*first, *second, *after_release, *elsewhere):
        release(lock)
    assert not any(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("variable", "processes", "expected"), [("", None, 8), ("3", None, 3), ("", 2, 2), ("3", 5, 3), ("99", 99, 8)]
)
def test_the_lowest_limit_counts(monkeypatch, variable, processes, expected):
    monkeypatch.setattr(cores, "usable_cores", lambda: 8)
    monkeypatch.setenv(PROCESSES_VARIABLE, variable)

    with limiting_compilers(processes), limiting_compilers(None):
        assert compile_processes() == expected


@pytest.mark.parametrize("text", ["0", "-1", "all"])
def test_a_limit_that_is_no_number_of_processes_is_refused(monkeypatch, text):
    monkeypatch.setenv(PROCESSES_VARIABLE, text)

    with pytest.raises(UserError, match=f"{PROCESSES_VARIABLE}: expected a number of processes"):
        compile_processes()
