"""Worker pools run every task once, in chunks."""

import os
import signal
import subprocess
import sys
from concurrent.futures import Future

import pytest

from allocenv.utils.pool import ChunkResult, default_processes, local_pool, run_tasks
from tests.support.processes import needs_fork

TASKS = [str(number) for number in range(20)]


def squared(task):
    return int(task) ** 2


def collected(chunks):
    """Merge the results of all chunks, and assert that no task has two."""
    merged = {}
    for results in chunks:
        assert not set(results) & set(merged)
        merged.update(results)
    return merged


@pytest.mark.parametrize("processes", [1, 2])
def test_every_task_is_done_once(processes):
    with local_pool(lambda task: int(task) ** 2, processes) as pool:
        assert collected(run_tasks(pool, TASKS)) == {task: squared(task) for task in TASKS}


def test_quick_tasks_are_submitted_in_chunks_that_shrink_towards_the_end():
    chunk_sizes = []

    class Pool:
        n_workers = 1

        def submit(self, tasks):
            chunk_sizes.append(len(tasks))
            future = Future()
            future.set_result(ChunkResult(0.001 * len(tasks), [squared(task) for task in tasks]))
            return future

    collected(run_tasks(Pool(), [str(number) for number in range(400)]))

    # The first task measures their speed. Each later chunk is a quarter of the rest: 399 // 4, 300 // 4 ...
    assert chunk_sizes[:4] == [1, 99, 75, 56]
    assert chunk_sizes[-3:] == [1, 1, 1]


@pytest.mark.posix("fork")
def test_a_dead_process_is_reported_in_one_line():
    with pytest.raises(ValueError, match="A worker process died"):  # noqa: SIM117
        with local_pool(lambda task: os.kill(os.getpid(), signal.SIGKILL), 2) as pool:
            list(run_tasks(pool, TASKS))


@pytest.mark.posix("fork")
def test_an_error_of_a_task_is_passed_on():
    with local_pool(lambda task: int("x"), 2) as pool, pytest.raises(ValueError, match="invalid literal"):
        list(run_tasks(pool, TASKS))


@needs_fork
@pytest.mark.parametrize(("patience", "n_own_tasks"), [(1e-12, 1), (1e6, len(TASKS))])
def test_a_lazy_pool_starts_workers_only_for_long_work(patience, n_own_tasks, monkeypatch):
    monkeypatch.setattr("allocenv.utils.pool.FORK_PATIENCE_SECONDS", patience)

    with local_pool(lambda task: os.getpid(), 2, is_lazy=True) as pool:
        pids = list(collected(run_tasks(pool, TASKS)).values())

    assert pids.count(os.getpid()) == n_own_tasks


@needs_fork
@pytest.mark.parametrize(("n_bytes", "n_tasks", "expected"), [(10**13, 99, 8), (10**13, 3, 3), (10**8, 99, 1)])
def test_by_default_all_cores_work_as_far_as_memory_and_tasks_go(n_bytes, n_tasks, expected, monkeypatch):
    monkeypatch.setattr("allocenv.utils.pool.usable_cores", lambda: 8)
    monkeypatch.setattr("allocenv.utils.pool.usable_bytes", lambda: n_bytes)

    assert default_processes(n_tasks) == expected


UNGUARDED_SCRIPT = """
import allocenv
import allocenv.utils.pool

allocenv.utils.pool.can_fork = lambda: False  # as on Windows and macOS

def first_legal(obs):
    return obs["action_mask"].argmax()

for processes in (1, 2):
    results = allocenv.evaluate("voting", first_legal, against="index,random", limit=4, processes=processes)
    print([row.objective for row in results.rows])
"""


@pytest.mark.slow
def test_without_fork_a_script_needs_no_main_guard_and_gets_the_same_results(tmp_path):
    script = tmp_path / "script.py"
    script.write_text(UNGUARDED_SCRIPT)

    output = subprocess.check_output([sys.executable, script], text=True)

    serial, parallel = (line for line in output.splitlines() if line.startswith("["))
    assert serial == parallel
