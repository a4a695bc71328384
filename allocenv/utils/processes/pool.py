"""Worker pools that run tasks in chunks, and return the results as they finish.

A task and its result can be anything that pickles. A pool runs in this process, in local workers, or on a Ray cluster
(`agents/engines/cluster.py`). The results depend neither on the pool nor on the chunks.
"""

import logging
import sys
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Hashable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple, Protocol

from allocenv.utils.processes.pickling import UnpicklableError
from allocenv.utils.processes.workers import Workers, allowed_processes

type Task = Any
type TaskName = str
type TaskResult = Any
type Work = Callable[[Task], TaskResult]

TARGET_CHUNK_SECONDS = 1.0  # far more than the overhead of a chunk, but little to lose if the run is killed
MAX_CHUNKS_PER_SECOND = 200  # total over all workers; one process can easily submit and store this many
MIN_CHUNKS_PER_WORKER = 4  # among the remaining tasks, so that all workers finish at about the same time
SUBMITTED_CHUNKS_PER_WORKER = 3  # so that a worker has enough to do while the caller is busy

PATIENCE_SECONDS = 1.0  # less work than this does not repay the start of workers

_log = logging.getLogger(__name__)


class ChunkResult(NamedTuple):
    """The results of a chunk's tasks, and how long they took together."""

    seconds: float
    results: list[TaskResult]


class Job(Protocol):
    """A picklable description of work, with everything that another machine needs."""

    def prepare(self) -> Work:
        """Load and compile what the tasks need, and return the function that runs them. Called once per process."""


class WorkerPool(Protocol):
    """The workers of one job."""

    @property
    def n_workers(self) -> int:
        """The number of chunks that run in parallel. On a cluster, it may change."""

    def submit(self, tasks: Sequence[Task]) -> Future[ChunkResult]:
        """Have one worker run these tasks in order."""


def run_chunk(work: Work, tasks: Sequence[Task]) -> ChunkResult:
    """Run the tasks in order, in this process."""
    start_time = time.perf_counter()
    results = [work(task) for task in tasks]
    return ChunkResult(time.perf_counter() - start_time, results)


def run_tasks[T: Hashable](
    pool: WorkerPool,
    tasks: Sequence[T],
    max_chunk_size: int = sys.maxsize,
    group_of: Callable[[T], Hashable] = lambda task: None,
) -> Iterator[dict[T, TaskResult]]:
    """Run all tasks, and yield the results of one or more chunks whenever these finish, in no particular order.

    A chunk has consecutive tasks of one group, and is sized by the duration of that group's earlier tasks. If durations
    differ widely within a group, limit the chunks with `max_chunk_size`.

    Raises:
        UserError: a worker died and was not replaced. Exceptions raised by the tasks are propagated.
    """
    waiting_tasks = deque(tasks)
    running_chunks: dict[Future[ChunkResult], list[T]] = {}
    n_finished: Counter[Hashable] = Counter()
    total_seconds: defaultdict[Hashable, float] = defaultdict(float)

    def next_chunk(n_workers: int) -> list[T]:
        group = group_of(waiting_tasks[0])
        seconds_per_task = total_seconds[group] / n_finished[group] if n_finished[group] else TARGET_CHUNK_SECONDS
        size = min(_chunk_size(len(waiting_tasks), n_workers, seconds_per_task), max_chunk_size)
        return [waiting_tasks.popleft() for _ in range(size) if group_of(waiting_tasks[0]) == group]

    while waiting_tasks or running_chunks:
        n_workers = pool.n_workers

        # Keep every worker supplied with chunks.
        while waiting_tasks and len(running_chunks) < SUBMITTED_CHUNKS_PER_WORKER * n_workers:
            chunk = next_chunk(n_workers)
            future = pool.submit(chunk)
            running_chunks[future] = chunk
            if future.done():  # the chunk ran in this process; let the caller store it before the next one runs
                break

        # Wait for at least one chunk to finish.
        results: dict[T, TaskResult] = {}
        for future in wait(running_chunks, return_when=FIRST_COMPLETED).done:
            chunk = running_chunks.pop(future)
            seconds, chunk_results = future.result()
            results.update(zip(chunk, chunk_results, strict=True))
            n_finished[group_of(chunk[0])] += len(chunk)
            total_seconds[group_of(chunk[0])] += seconds
        yield results


def _chunk_size(n_waiting: int, n_workers: int, seconds_per_task: float) -> int:
    """Return the number of tasks for the next chunk."""
    target_seconds = max(TARGET_CHUNK_SECONDS, n_workers / MAX_CHUNKS_PER_SECOND)
    target_size = int(target_seconds / max(seconds_per_task, 1e-9))
    max_size = n_waiting // (MIN_CHUNKS_PER_WORKER * n_workers)
    return max(1, min(target_size, max_size))


class PreparedJob:
    """The work of a job. A worker gets only the job, and prepares it for its first task."""

    def __init__(self, job: Job, work: Work | None = None) -> None:
        self.job = job
        self.work = work

    def __call__(self, task: Task) -> TaskResult:
        if self.work is None:
            self.work = self.job.prepare()
        return self.work(task)

    def __reduce__(self) -> tuple[type, tuple[Job]]:
        return PreparedJob, (self.job,)


@contextmanager
def local_pool(work: Work, processes: int = 1, is_lazy: bool = False) -> Iterator[WorkerPool]:
    """Open a pool on this machine. Its workers last until the end of the block.

    Args:
        work: the function that runs a task. For several processes, cloudpickle must be able to send it.
        processes: the number of processes. With 1, tasks run in the caller's thread, where Ctrl-C and debuggers work.
        is_lazy: whether the caller is one of them, and the others start only once the tasks have proved long.

    Raises:
        UserError: several processes where this one may start none, or one of them died.
    """
    if allowed_processes(processes) == 1:
        yield _ThisProcess(work)
        return

    with Workers(partial(run_chunk, work), processes - 1 if is_lazy else processes) as workers:
        yield _LazyPool(work, workers) if is_lazy else workers


class _ThisProcess:
    """A pool that runs each chunk at once."""

    n_workers = 1

    def __init__(self, work: Work) -> None:
        self.work = work

    def submit(self, tasks: Sequence[Task]) -> Future[ChunkResult]:
        future: Future[ChunkResult] = Future()
        future.set_result(run_chunk(self.work, tasks))
        return future


class _LazyPool:
    """A pool that runs a chunk here unless a worker is ready for it. So the workers' start delays nothing.

    They start once the work has proved long, or when an empty chunk announces that it will be.
    """

    def __init__(self, work: Work, workers: Workers) -> None:
        self.this_process = _ThisProcess(work)
        self.workers = workers
        self.n_workers = workers.n_workers + 1

        self._seconds_until_start = PATIENCE_SECONDS
        self._start: Future[ChunkResult] | None = None  # an empty chunk, which is done once a worker has started
        self._running: list[Future[ChunkResult]] = []

    def submit(self, tasks: Sequence[Task]) -> Future[ChunkResult]:
        if self._start is None and (self._seconds_until_start <= 0 or not tasks):
            self._start_workers()

        if self._has_ready_worker():
            self._running.append(self.workers.submit(tasks))
            return self._running[-1]

        future = self.this_process.submit(tasks)
        self._seconds_until_start -= future.result().seconds
        return future

    def _start_workers(self) -> None:
        try:
            self._start = self.workers.submit([])
        except UnpicklableError as error:
            # This process can do all the work, so it goes on alone instead of failing.
            _log.warning("Note: this runs in one process, since %s.", error.reason)
            self._seconds_until_start = float("inf")

    def _has_ready_worker(self) -> bool:
        if self._start is None or not self._start.done():
            return False

        self._start.result()  # raises the error of a failed start
        self._running = [future for future in self._running if not future.done()]
        return len(self._running) < SUBMITTED_CHUNKS_PER_WORKER * self.workers.n_workers
