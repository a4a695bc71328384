"""TODO."""

import multiprocessing
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager
from typing import Any, Protocol, TypeAlias

Task: TypeAlias = str
Work: TypeAlias = Callable[[Task], Any]  # Any: a JSON value
Ticket: TypeAlias = Any  # identifies a submitted chunk; hashable
Done: TypeAlias = tuple[float, list[Any]]  # seconds that a chunk took, and the result of each of its tasks

CHUNK_SECONDS = 1.0  # of work: far more than the overhead of a chunk, but little to lose
CHUNKS_A_SECOND = 200  # at most, over all workers: one process can easily submit and store this many
CHUNKS_LEFT = 4  # minimum for each worker among the remaining tasks, so that all workers finish at about the same time
AHEAD = 2  # chunks in flight per worker, so that the next is ready when one ends


class Job(Protocol):
    """Picklable description of work, with everything that another machine needs."""

    def prepare(self) -> Work:
        """Load and compile what the tasks need, once per process, and return the function that runs them."""


class Pool(Protocol):
    """Workers for one job."""

    @property
    def workers(self) -> int:
        """Number of chunks that run in parallel; it may change."""

    def submit(self, tasks: Sequence[Task]) -> Ticket:
        """Submit these tasks as one chunk, to run in order."""

    def ended(self, tickets: Sequence[Ticket]) -> Sequence[Ticket]:
        """Return the tickets of finished chunks; wait until there is one."""

    def result(self, ticket: Ticket) -> Done:
        """Return the results of a chunk, or raise the exception of its tasks."""


def do_chunk(work: Work, tasks: Sequence[Task]) -> Done:
    """Run the tasks in order."""
    began = time.perf_counter()
    found = [work(task) for task in tasks]
    return time.perf_counter() - began, found


def finished(pool: Pool, tasks: Sequence[Task]) -> Iterator[dict[Task, Any]]:
    """Yield the results of all tasks as they finish, in no particular order; one dictionary may cover several chunks.

    Raises:
        ValueError: a worker died and was not replaced; or whatever the work raises.
    """
    left, done, spent = list(reversed(tasks)), 0, 0.0
    under_way: dict[Ticket, list[Task]] = {}
    while left or under_way:
        workers = pool.workers
        while left and len(under_way) < AHEAD * workers:
            size = _chunk_size(len(left), workers, spent / done if done else CHUNK_SECONDS)
            chunk = [left.pop() for _ in range(size)]
            under_way[pool.submit(chunk)] = chunk
        results: dict[Task, Any] = {}
        for ticket in pool.ended(list(under_way)):
            chunk = under_way.pop(ticket)
            seconds, found = pool.result(ticket)
            done, spent = done + len(chunk), spent + seconds
            results.update(zip(chunk, found, strict=True))
        yield results


def _chunk_size(left: int, workers: int, seconds: float) -> int:
    """Return the size of the next chunk, given the seconds per task."""
    most = max(1, left // (CHUNKS_LEFT * workers))
    wanted = max(CHUNK_SECONDS, workers / CHUNKS_A_SECOND)
    return min(most, max(1, int(wanted / max(seconds, 1e-9))))


@contextmanager
def local_pool(work: Work, processes: int = 1) -> Iterator[Pool]:
    """Provide this process, or forks of it, as a pool. Forks inherit what is loaded here, so nothing has to be sent.

    Raises:
        ValueError: more than one process where processes cannot be forked.
    """
    if processes == 1:
        yield _Here(work)
        return
    if "fork" not in multiprocessing.get_all_start_methods():
        raise ValueError(f"--processes: expected 1 on this system, which cannot fork; got {processes}.")
    global _work
    _work = work
    executor = ProcessPoolExecutor(processes, multiprocessing.get_context("fork"))
    try:
        yield _Forks(executor, processes)
    except BrokenProcessPool:
        raise ValueError("A process of this evaluation died (out of memory?). Start it again.") from None
    finally:
        executor.shutdown(cancel_futures=True)


class _Here:
    """Pool of this process alone, which runs a chunk when its result is requested."""

    workers = 1

    def __init__(self, work: Work) -> None:
        self._work = work

    def submit(self, tasks: Sequence[Task]) -> tuple[Task, ...]:
        return tuple(tasks)

    def ended(self, tickets: Sequence[tuple[Task, ...]]) -> Sequence[tuple[Task, ...]]:
        return tickets[:1]

    def result(self, ticket: tuple[Task, ...]) -> Done:
        return do_chunk(self._work, ticket)


class _Forks:
    def __init__(self, executor: ProcessPoolExecutor, processes: int) -> None:
        self._executor, self.workers = executor, processes

    def submit(self, tasks: Sequence[Task]) -> Future[Done]:
        return self._executor.submit(_forked, list(tasks))

    def ended(self, tickets: Sequence[Future[Done]]) -> Sequence[Future[Done]]:
        return list(wait(tickets, return_when=FIRST_COMPLETED).done)

    def result(self, ticket: Future[Done]) -> Done:
        return ticket.result()


_work: Work


def _forked(tasks: Sequence[Task]) -> Done:
    return do_chunk(_work, tasks)
