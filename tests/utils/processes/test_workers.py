"""Workers are new interpreters with one thread each, which get a script's classes and never outlive their parent."""

import multiprocessing
import os
import signal
import subprocess
import sys
import threading

import pytest

import allocenv
from allocenv.utils.code.trust import is_code_trusted, trust_code
from allocenv.utils.processes import workers
from allocenv.utils.processes.pickling import UnpicklableError
from allocenv.utils.processes.workers import Workers, default_processes, spare_workers

PATIENCE_SECONDS = 60

PARENT = """
import signal, sys
from allocenv.utils.processes.workers import Workers

def work():
    signal.alarm(120)  # so that a failing test leaves nothing behind
    print("started", flush=True)
    sum(range(10**15))  # holds the GIL

with Workers(work, 1) as workers:
    workers.submit()
    sys.stdin.read()
"""


@pytest.fixture(scope="module")
def worker():
    with Workers(lambda function, *arguments: function(*arguments), 1) as workers:
        yield workers


@pytest.mark.parametrize(
    ("program", "n_bytes", "n_tasks", "expected"),
    [("allocenv", 10**13, 99, 8), ("allocenv", 10**13, 3, 3), ("allocenv", 10**8, 99, 1), ("mine.py", 10**13, 99, 1)],
)
def test_only_a_command_uses_all_cores_as_far_as_memory_and_tasks_go(program, n_bytes, n_tasks, expected, monkeypatch):
    monkeypatch.setattr(sys, "argv", [program])
    monkeypatch.setattr(workers, "usable_cores", lambda: 8)
    monkeypatch.setattr(workers, "usable_bytes", lambda: n_bytes)

    assert default_processes(n_tasks) == expected


def test_a_worker_is_no_fork_and_its_libraries_have_one_thread(worker):
    def describe():
        return "pytest" in sys.modules, os.environ["OPENBLAS_NUM_THREADS"], os.environ["NUMBA_NUM_THREADS"]

    assert worker.submit(describe).result() == (False, "1", "1")


def test_a_worker_gets_the_arguments_as_they_were_and_the_trust_in_code(worker):
    weights = [1]
    with trust_code():
        future = worker.submit(lambda weights: (weights, is_code_trusted()), weights)
    weights.append(2)

    assert future.result() == ([1], True)


def test_bad_input_stays_one_error_when_it_comes_from_a_worker(worker):
    with pytest.raises(allocenv.UserError, match=r"^missing.json: there is no such file in .*\.$"):
        worker.submit(allocenv.plan, "vm", "missing.json").result()


def test_an_error_that_pickle_cannot_rebuild_arrives_as_its_text(worker):
    class TwoPartError(Exception):
        def __init__(self, code, detail):
            super().__init__(f"code {code}: {detail}")

    class PrefixedError(allocenv.UserError):
        def __init__(self, detail):
            super().__init__(f"tariff: {detail}")

    def fail(make_error):
        raise make_error()

    with pytest.raises(RuntimeError, match=r"^TwoPartError: code 7: no such tariff$"):
        worker.submit(fail, lambda: TwoPartError(7, "no such tariff")).result()
    with pytest.raises(allocenv.UserError, match=r"^tariff: none$"):
        worker.submit(fail, lambda: PrefixedError("none")).result()
    with pytest.raises(RuntimeError, match=r"^KeyError: <unlocked _thread.lock"):
        worker.submit(fail, lambda: KeyError(threading.Lock())).result()


@pytest.mark.posix("signals")
def test_a_program_or_a_fork_that_a_worker_starts_can_be_stopped(worker):
    def stop_both():
        program = subprocess.Popen(["sleep", str(PATIENCE_SECONDS)])
        program.terminate()

        fork = multiprocessing.get_context("fork").Process(target=signal.raise_signal, args=[signal.SIGTERM])
        fork.start()
        fork.join()
        return program.wait(), fork.exitcode

    assert worker.submit(stop_both).result() == (-signal.SIGTERM, -signal.SIGTERM)


def test_what_cannot_be_sent_is_refused_in_one_line():
    with Workers(print, 1) as idle, pytest.raises(UnpicklableError, match=r"_thread\.lock.*Use one process"):
        idle.submit(threading.Lock())


def test_an_inner_block_shares_the_spare_workers_of_the_outer_one():
    with spare_workers(3) as outer, spare_workers(1) as inner:
        assert inner is outer


@pytest.mark.posix("signals")
@pytest.mark.parametrize("stop_signal", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_does_not_end_a_worker_even_while_it_starts(stop_signal):
    with Workers(os.getpid, 1) as starting:
        future = starting.submit()
        (pid,) = starting._executor._processes
        os.kill(pid, stop_signal)

        assert future.result() == pid


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs prctl")
@pytest.mark.parametrize("is_killed", [True, False])
def test_a_busy_worker_ends_with_its_parent(is_killed):
    parent = subprocess.Popen([sys.executable, "-c", PARENT], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert parent.stdout.readline() == "started\n"

    if is_killed:
        parent.kill()

    # The output ends only when the worker, which shares it, has ended too.
    assert parent.communicate(timeout=PATIENCE_SECONDS) == ("", None)


def test_a_worker_takes_another_function_without_starting_again():
    with Workers(os.getpid, 1) as workers:
        pid = workers.submit().result()
        workers.assign(lambda offset: os.getpid() + offset)

        assert workers.submit(1).result() == pid + 1
