"""Worker pools run every task once, in chunks."""

import os
import signal
import threading
from concurrent.futures import Future

import pytest

from allocenv.utils.processes.pool import SUBMITTED_CHUNKS_PER_WORKER, ChunkResult, local_pool, run_tasks
from tests.support.waiting import wait_until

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


def test_a_chunk_has_tasks_of_one_group_and_is_sized_by_their_speed():
    chunks = []

    class Pool:
        n_workers = 1

        def submit(self, tasks):
            chunks.append(tasks)
            future = Future()
            future.set_result(ChunkResult(sum(seconds for seconds, _ in tasks), list(tasks)))
            return future

    tasks = [(seconds, number) for seconds in (0.001, 0.5) for number in range(40)]
    assert list(collected(run_tasks(Pool(), tasks, group_of=lambda task: task[0]))) == tasks

    assert all(chunk[0][0] == chunk[-1][0] for chunk in chunks)
    assert max(len(chunk) for chunk in chunks if chunk[0][0] == 0.001) == 79 // 4
    assert max(len(chunk) for chunk in chunks if chunk[0][0] == 0.5) == 2


def test_a_dead_process_is_reported_in_one_line():
    with pytest.raises(ValueError, match="A worker process died"):  # noqa: SIM117
        with local_pool(lambda task: os._exit(1), 2) as pool:
            list(run_tasks(pool, TASKS))


@pytest.mark.posix("signals")
@pytest.mark.parametrize(("name", "message"), [("SIGKILL", r"\(out of memory\?\)"), ("SIGUSR1", "with SIGUSR1")])
def test_only_a_kill_is_put_down_to_memory(name, message):
    with pytest.raises(ValueError, match=f"A worker process died {message}"):  # noqa: SIM117
        with local_pool(lambda task: signal.raise_signal(signal.Signals[name]), 2) as pool:
            list(run_tasks(pool, TASKS))


def test_an_error_of_a_task_is_passed_on():
    with local_pool(lambda task: int("x"), 2) as pool, pytest.raises(ValueError, match="invalid literal"):
        list(run_tasks(pool, TASKS))


def test_a_lazy_pool_starts_no_worker_for_quick_work():
    with local_pool(lambda task: os.getpid(), 2, is_lazy=True) as pool:
        assert set(collected(run_tasks(pool, TASKS)).values()) == {os.getpid()}
        assert not pool.workers.has_started

        pool.submit([])  # long work is announced
        assert pool.workers.has_started


def test_a_lazy_pool_works_here_until_a_worker_is_ready_and_whenever_that_is_busy(monkeypatch, tmp_path):
    monkeypatch.setattr("allocenv.utils.processes.pool.PATIENCE_SECONDS", 0.0)
    own_pid = os.getpid()

    def work(task):
        if os.getpid() != own_pid:
            wait_until((tmp_path / "go").exists)
        return os.getpid()

    with local_pool(work, 2, is_lazy=True) as pool:
        assert pool.submit(["first"]).result().results == [own_pid]
        wait_until(lambda: not pool.submit(["until the worker takes one"]).done())
        *_, queued, surplus = [pool.submit(["task"]) for _ in range(SUBMITTED_CHUNKS_PER_WORKER)]
        (tmp_path / "go").touch()

        assert surplus.result().results == [own_pid] != queued.result().results


def test_a_lazy_pool_stays_here_with_work_that_cannot_be_sent(monkeypatch, caplog):
    monkeypatch.setattr("allocenv.utils.processes.pool.PATIENCE_SECONDS", 0.0)
    lock = threading.Lock()

    with local_pool(lambda task: lock.locked(), 2, is_lazy=True) as pool:
        assert len(collected(run_tasks(pool, TASKS))) == len(TASKS)

    assert caplog.text.count("runs in one process") == 1
