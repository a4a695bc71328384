"""Worker pools that run tasks in chunks, and return the results as they finish.

A task's name is a string and its result is a JSON value, so that both can be stored in a `ResultCache`. A pool runs in
this process, in local workers, or on a Ray cluster (`agents/engines/cluster.py`). The results depend neither on the
pool nor on the chunks.

On Linux, local workers are forks: they start at once, and have all that a script or notebook has defined or patched.
Elsewhere loky starts new interpreters, which unlike those of `multiprocessing` do not run the user's script again.
"""

import multiprocessing
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Executor, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, Protocol, TypeAlias

import psutil

from allocenv.utils.cores import usable_bytes, usable_cores
from allocenv.utils.errors import ArgumentError
from allocenv.utils.process import can_fork, end_with_parent
from allocenv.utils.provenance import is_command_line

TaskName: TypeAlias = str
TaskResult: TypeAlias = Any  # a JSON value
Work: TypeAlias = Callable[[TaskName], TaskResult]

TARGET_CHUNK_SECONDS = 1.0  # far more than the overhead of a chunk, but little to lose if the run is killed
MAX_CHUNKS_PER_SECOND = 200  # total over all workers; one process can easily submit and store this many
MIN_CHUNKS_PER_WORKER = 4  # among the remaining tasks, so that all workers finish at about the same time
SUBMITTED_CHUNKS_PER_WORKER = 2  # so that a worker's next chunk is ready when it finishes one

WORKER_BYTES = 500_000_000  # what a worker is taken to need beyond the size of this process
FORK_PATIENCE_SECONDS = 1.0  # less work than this does not repay the start of workers
SPAWN_PATIENCE_SECONDS = 8.0


class ChunkResult(NamedTuple):
    """The results of a chunk's tasks, and how long they took together."""

    seconds: float
    results: list[TaskResult]


class Job(Protocol):
    """A picklable description of work, with everything that another machine needs."""

    def prepare(self) -> Work:
        """Load and compile what the tasks need, and return the function that runs them. Called once per process."""


class Pool(Protocol):
    """The workers of one job."""

    @property
    def n_workers(self) -> int:
        """The number of chunks that run in parallel. On a cluster, it may change."""

    def submit(self, tasks: Sequence[TaskName]) -> Future[ChunkResult]:
        """Have one worker run these tasks in order."""


def run_chunk(work: Work, tasks: Sequence[TaskName]) -> ChunkResult:
    """Run the tasks in order, in this process."""
    start_time = time.perf_counter()
    results = [work(task) for task in tasks]
    return ChunkResult(time.perf_counter() - start_time, results)


def run_tasks(
    pool: Pool, tasks: Sequence[TaskName], max_chunk_size: int = sys.maxsize
) -> Iterator[dict[TaskName, TaskResult]]:
    """Run all tasks, and yield the results of one or more chunks whenever these finish, in no particular order.

    Chunks are sized by the duration of earlier tasks. If durations differ widely, limit them with `max_chunk_size`.

    Raises:
        UserError: a worker died and was not replaced. Exceptions raised by the tasks are propagated.
    """
    waiting_tasks = deque(tasks)
    running_chunks: dict[Future[ChunkResult], list[TaskName]] = {}
    n_finished = 0
    total_seconds = 0.0

    while waiting_tasks or running_chunks:
        n_workers = pool.n_workers
        seconds_per_task = total_seconds / n_finished if n_finished else TARGET_CHUNK_SECONDS

        # Keep every worker supplied with chunks.
        while waiting_tasks and len(running_chunks) < SUBMITTED_CHUNKS_PER_WORKER * n_workers:
            chunk_size = min(_chunk_size(len(waiting_tasks), n_workers, seconds_per_task), max_chunk_size)
            chunk = [waiting_tasks.popleft() for _ in range(chunk_size)]
            future = pool.submit(chunk)
            running_chunks[future] = chunk
            if future.done():  # the chunk ran in this process; let the caller store it before the next one runs
                break

        # Wait for at least one chunk to finish.
        results: dict[TaskName, TaskResult] = {}
        for future in wait(running_chunks, return_when=FIRST_COMPLETED).done:
            chunk = running_chunks.pop(future)
            seconds, chunk_results = future.result()
            results.update(zip(chunk, chunk_results, strict=True))
            n_finished += len(chunk)
            total_seconds += seconds
        yield results


def _chunk_size(n_waiting: int, n_workers: int, seconds_per_task: float) -> int:
    """Return the number of tasks for the next chunk."""
    target_seconds = max(TARGET_CHUNK_SECONDS, n_workers / MAX_CHUNKS_PER_SECOND)
    target_size = int(target_seconds / max(seconds_per_task, 1e-9))
    max_size = n_waiting // (MIN_CHUNKS_PER_WORKER * n_workers)
    return max(1, min(target_size, max_size))


def default_processes(n_tasks: int = sys.maxsize) -> int:
    """Return the number of workers for a user who names none: one for each usable core, as far as the memory allows.

    It is 1 where workers would be new interpreters, which lack what a script or a notebook has changed.
    """
    if multiprocessing.parent_process() is not None:  # whoever has started this process shares out the cores
        return 1
    if not _forks_workers() and not is_command_line():
        return 1

    worker_bytes: int = psutil.Process().memory_info().rss + WORKER_BYTES
    return max(1, min(n_tasks, usable_cores(), usable_bytes() // worker_bytes))


class PreparedJob:
    """The work of a job. A worker that cannot inherit it gets the job instead, and prepares it for its first task."""

    def __init__(self, job: Job, work: Work | None = None) -> None:
        self.job = job
        self.work = work

    def __call__(self, task: TaskName) -> TaskResult:
        if self.work is None:
            self.work = self.job.prepare()
        return self.work(task)

    def __reduce__(self) -> tuple[type, tuple[Job]]:
        return PreparedJob, (self.job,)


@contextmanager
def local_pool(work: Work, processes: int = 1, is_lazy: bool = False) -> Iterator["LocalPool"]:
    """Open a pool on this machine. An exception in the block kills its workers.

    Args:
        work: the function that runs a task. Unless the workers are forks, cloudpickle must be able to send it.
        processes: the number of workers. With 1, tasks run in the caller's thread, where Ctrl-C and debuggers work.
        is_lazy: whether the first tasks run there too, until they have taken long enough to be worth workers.

    Raises:
        UserError: several processes where this one may start none, or one of them died.
    """
    if processes > 1 and multiprocessing.current_process().daemon:
        place = "a worker of a multiprocessing.Pool, which may not start processes"
        raise ArgumentError(f"`processes`: expected 1 in {place}; got {processes}.")

    pool = LocalPool(work, processes, is_lazy)
    try:
        yield pool
    except BaseException as error:
        for pid in pool.pids:
            with suppress(psutil.NoSuchProcess):
                psutil.Process(pid).kill()  # or each would first finish the chunks that it has been given

        if isinstance(error, BrokenProcessPool):
            raise ArgumentError("A worker process died (out of memory?). Try fewer `processes`.") from None
        raise
    finally:
        if pool.executor is not None:
            pool.executor.shutdown()


class LocalPool:
    """The workers of `local_pool`."""

    def __init__(self, work: Work, n_workers: int, is_lazy: bool) -> None:
        self.work = work
        self.n_workers = n_workers
        self.executor: Executor | None = None

        patience = FORK_PATIENCE_SECONDS if _forks_workers() else SPAWN_PATIENCE_SECONDS
        self._seconds_until_start = patience if is_lazy else 0.0

    @property
    def pids(self) -> list[int]:
        """The process ids of the workers that have started."""
        return list(getattr(self.executor, "_processes", None) or ())  # neither executor has a public list

    def submit(self, tasks: Sequence[TaskName]) -> Future[ChunkResult]:
        if self.n_workers == 1 or self._seconds_until_start > 0:
            future: Future[ChunkResult] = Future()
            future.set_result(run_chunk(self.work, tasks))
            self._seconds_until_start -= future.result().seconds
            return future

        if self.executor is None:
            self.executor = _start_executor(self.work, self.n_workers)
        return self.executor.submit(_run_in_worker, list(tasks))


def _forks_workers() -> bool:
    """Return whether workers are forks. Neither a GPU's context nor JAX's threads would survive in one."""
    uses_gpu = "torch" in sys.modules and sys.modules["torch"].cuda.is_initialized()
    return can_fork() and not uses_gpu and "jax" not in sys.modules


def _start_executor(work: Work, n_workers: int) -> Executor:
    if _forks_workers():
        return ProcessPoolExecutor(n_workers, multiprocessing.get_context("fork"), _start_worker, (work,))

    import loky

    executor: Executor = loky.ProcessPoolExecutor(
        n_workers, initializer=_start_worker, initargs=(work,), env={"OMP_NUM_THREADS": "1"}
    )
    return executor


_worker_work: Work  # set only in the workers of a `LocalPool`


def _start_worker(work: Work) -> None:
    global _worker_work
    _worker_work = work

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent decides what Ctrl-C means
    end_with_parent()
    if "torch" in sys.modules:
        sys.modules["torch"].set_num_threads(1)  # a fork would wait forever for its parent's OpenMP threads


def _run_in_worker(tasks: Sequence[TaskName]) -> ChunkResult:
    return run_chunk(_worker_work, tasks)
