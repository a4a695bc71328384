"""Who may compile kernels: the cores that processes claim for it, and the helpers that they start.

All processes that share a cache and a machine also share one lock for each core. A process holds one while it compiles,
and one for each of its helpers. So however many start together, no more of them compile than there are cores.
"""

import multiprocessing
import os
import platform
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from filelock import BaseFileLock, FileLock, Timeout

from allocenv.utils.errors import UserError
from allocenv.utils.hashing import checksum

if TYPE_CHECKING:
    from allocenv.utils.processes.workers import Workers

PROCESSES_VARIABLE = "ALLOCENV_COMPILE_PROCESSES"
HELPER_BYTES = 400_000_000


#: The jobs whose kernels this process is about to need. The next missing kernel starts their compilation.
expected_jobs: set[str] = set()

_limits: list[int | None] = []  # not a ContextVar, since any thread of a command may be the first to call a kernel
_helpers_cores: list[BaseFileLock] = []


def expect_job(job: str) -> None:
    """Announce a job of the list of kernels, such as `step vm`. Any other name is ignored."""
    expected_jobs.add(job)


@contextmanager
def limiting_compilers(processes: int | None) -> Iterator[None]:
    """Within the block, let at most so many processes compile for this one, itself included. None sets no limit."""
    _limits.append(processes)
    try:
        yield
    finally:
        _limits.pop()


def compile_processes() -> int:
    """Return the most processes that may compile for this one, itself included."""
    limits = [limit for limit in _limits if limit]
    if text := os.environ.get(PROCESSES_VARIABLE):
        if not text.isdecimal() or int(text) < 1:
            raise UserError(f"{PROCESSES_VARIABLE}: expected a number of processes, at least 1; got {text!r}.")
        limits.append(int(text))

    try:
        from allocenv.utils.processes.cores import usable_cores  # a warm start does without psutil and loky

        return min([usable_cores(), *limits])
    except ImportError:  # so does an installation for the `Allocator` alone
        return 1


def claim_cores(folder: Path, n_wanted: int) -> list[BaseFileLock]:
    """Lock up to so many of this process's cores on which nothing compiles. `release` frees them.

    Raises:
        OSError, NotImplementedError: the folder is read-only, or has no locks.
    """
    from allocenv.utils.processes.cores import usable_core_ids

    locks: list[BaseFileLock] = []
    for core in usable_core_ids():
        if len(locks) >= n_wanted:
            break

        lock = FileLock(folder / f"core-{checksum(platform.node())}{core:016x}.lock", thread_local=False)
        with suppress(Timeout):
            lock.acquire(blocking=False)
            locks.append(lock)
    return locks


def release(lock: BaseFileLock) -> None:
    """Release a lock, and leave no file behind."""
    with suppress(OSError):
        os.unlink(lock.lock_file)
    lock.release()


def start_helpers(folder: Path, n_wanted: int, task: Callable[[], None]) -> bool:
    """Run the task in up to so many further processes, as far as cores are free, and return whether any has started.

    They end with the task or with this process. Nothing waits for them, and their errors are ignored.
    """
    from allocenv.utils.processes.cores import usable_bytes
    from allocenv.utils.processes.workers import Workers

    # A child leaves it to its parent to share out the cores. A bundled application has no interpreter to start.
    if multiprocessing.parent_process() is not None or getattr(sys, "frozen", False):
        return False

    n_allowed = compile_processes() - 1 - len(_helpers_cores)
    cores = claim_cores(folder, min(n_wanted, n_allowed, usable_bytes() // HELPER_BYTES))
    if not cores:
        return False

    _helpers_cores.extend(cores)
    helpers = Workers(task, len(cores))
    try:
        tasks = [helpers.submit() for _ in cores]
    except BaseException:
        _dismiss(helpers, cores)
        raise

    exiting: Future[None] = Future()
    supervisor = threading.Thread(target=_supervise, args=(helpers, cores, tasks, exiting), daemon=True)
    supervisor.start()

    def stop() -> None:
        exiting.set_result(None)
        supervisor.join()

    # At exit, loky waits for its tasks, in a hook of this kind. These run before those of `atexit`, the latest first.
    threading._register_atexit(stop)  # type: ignore[attr-defined]
    return True


def _supervise(helpers: "Workers", cores: list[BaseFileLock], tasks: list[Future[Any]], exiting: Future[None]) -> None:
    """Free a core whenever a helper has finished, and end the processes with the last one."""
    try:
        while tasks and not exiting.done():
            _, running = wait([*tasks, exiting], return_when=FIRST_COMPLETED)
            tasks = [task for task in tasks if task in running]
            while len(cores) > len(tasks):
                _free(cores.pop())
    finally:
        _dismiss(helpers, cores)


def _dismiss(helpers: "Workers", cores: list[BaseFileLock]) -> None:
    helpers.close()
    for core in cores:
        _free(core)


def _free(core: BaseFileLock) -> None:
    _helpers_cores.remove(core)
    release(core)
