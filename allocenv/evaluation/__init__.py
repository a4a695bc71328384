"""Evaluation of solvers and policies: paired on the same data, with intervals.

Here a problem's own `Comparison` is run, such as that of storage policies on a trace; `benchmark` compares solvers and
policies on the instances of any problem. Both report their results by `output`.

Both run in worker pools, which do tasks in chunks, return results as they finish, and store them to resume a killed
run. A task is a string and its result a JSON value, so that both can be stored in a file (`ResultCache`). A `Pool`
runs the tasks in this process, in its forks or on a cluster (`allocenv/agents/engines`). Results depend neither on the
pool nor on the chunks.
"""

import itertools
import json
import math
import multiprocessing
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol, TypeAlias

from allocenv.core.comparison import Comparison
from allocenv.core.results import Results, Row
from allocenv.evaluation import output
from allocenv.utils.console import progress_bar, report_console
from allocenv.utils.errors import one_line
from allocenv.utils.hashing import checksum, fingerprint
from allocenv.utils.io import write_atomically
from allocenv.utils.profiling import Usage
from allocenv.utils.provenance import code_fingerprint, provenance

Task: TypeAlias = str
Work: TypeAlias = Callable[[Task], Any]  # Any: a JSON value
Ticket: TypeAlias = Any  # identifies a submitted chunk; hashable
Done: TypeAlias = tuple[float, list[Any]]  # seconds that a chunk took, and the result of each of its tasks

CHUNK_SECONDS = 1.0  # of work: far more than the overhead of a chunk, but little to lose
CHUNKS_A_SECOND = 200  # at most, over all workers: one process can easily submit and store this many
CHUNKS_LEFT = 4  # minimum for each worker among the remaining tasks, so that all workers finish at about the same time
FORMAT = "allocenv-shard-1"
SHARDS = "shards"  # subfolder of the results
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


class ResultCache:
    """Results of a run so far: files FOLDER/<key>/<tasks>.json, written atomically and never changed.

    The key stands for everything that determines the results, so files of other settings are left alone. `tell`
    receives messages, such as on damaged files, whose work is done again.
    """

    def __init__(self, folder: Path, key: str, tell: Callable[[str], None]) -> None:
        self.folder, self.key, self.tell = folder / key, key, tell

    def read(self) -> dict[Task, Any]:
        """Return the finished tasks and their results."""
        found: dict[Task, Any] = {}
        for file in sorted(self.folder.glob("*.json")):
            try:
                found.update(self._results(file))
            except (ValueError, OSError) as error:
                self.tell(f"{file} is left out, its work is done again: {one_line(str(error))}.")
        return found

    def write(self, results: Mapping[Task, Any]) -> None:
        """Store the results of some tasks."""
        text = json.dumps(results)
        document = {"format": FORMAT, "key": self.key, "sum": checksum(text), "results": results}
        write_atomically(self.folder / f"{checksum(json.dumps(list(results)))}.json", json.dumps(document) + "\n")

    def remove(self) -> None:
        """Delete the cache, once the run has written its results."""
        for file in self.folder.glob("*"):  # including partial files of a killed run
            file.unlink()
        for folder in (self.folder, self.folder.parent):
            with suppress(OSError):  # missing, or not empty
                folder.rmdir()

    def _results(self, file: Path) -> dict[Task, Any]:
        """Return the results in a file. Raises ValueError if it is damaged."""
        document = json.loads(file.read_text(encoding="utf-8"))
        results = document.get("results") if isinstance(document, dict) else None
        if not isinstance(results, dict) or document.get("format") != FORMAT:
            raise ValueError(f"expected a shard of format {FORMAT!r}")
        if document.get("key") != self.key:
            raise ValueError(f"key: found {document.get('key')!r}, expected {self.key!r}")
        if document.get("sum") != checksum(json.dumps(results)):
            raise ValueError("its check sum is not that of its results")
        return results


def run_resumable(
    pool: Pool, tasks: Sequence[Task], kept: ResultCache | None, worth: Callable[[Any], bool] = lambda value: True
) -> Iterator[dict[Task, Any]]:
    """Yield the results of all tasks: first the cached ones, then new ones as they finish, which are cached too.

    `worth`: returns whether to cache a result; if not, the next run repeats the task.
    """
    before = {} if kept is None else kept.read()
    before = {task: before[task] for task in tasks if task in before}
    if kept is not None and before:
        kept.tell(f"Done before, in {kept.folder}: {len(before)} of {len(tasks)}.")
        yield before
    for results in finished(pool, [task for task in tasks if task not in before]):
        lasting = {task: value for task, value in results.items() if worth(value)}
        if kept is not None and lasting:
            kept.write(lasting)
        yield results


Show = Callable[[str, float], None]  # receives a text and the share done


def compare(
    comparison: Comparison,
    seed: int = 0,
    seeds: int = 1,
    processes: int = 1,
    show: Show = lambda text, share: None,
    cache: ResultCache | None = None,
) -> Results:
    """Run every method with `seeds` seeds from `seed` on. Only times depend on the number of processes."""
    names, results = list(comparison.results.kinds), comparison.results
    (instance,) = results.fingerprints  # the data, which all methods share
    jobs = [f"{one}/{name}" for name in names for one in range(seed, seed + seeds)]
    for name in names:
        show(f"{name}: compiling", 0.0)
        comparison.prepare(name)

    def work(job: Task) -> list[dict[str, object]]:
        number, _, name = job.partition("/")

        def progress(share: float) -> None:
            if processes == 1:  # forks share no display
                show(f"{name}, seed {number}", (jobs.index(job) + share) / len(jobs))

        progress(0.0)
        with Usage() as used:
            run = comparison.run(name, int(number), progress)
        row = Row(
            name, instance, math.nan, run.objective, -math.inf, run.decisions, True, used.wall, used.cpu, int(number),
            peak_mb=used.peak_mb, metrics=run.metrics, curves=run.curves if int(number) == seed else {},
        )  # fmt: skip
        return [row.to_dict()]

    with local_pool(work, processes) as pool:
        rows = run_jobs(pool, jobs, show_rows(show, len(jobs)), cache)
    return replace(
        results,
        rows=comparison.complete(rows),
        warnings=comparison.warn(rows),
        provenance={**provenance(), "seed": seed, **results.provenance},
    )


def show_rows(show: Show, total: int) -> Callable[[Row], None]:
    """Return a listener that shows each row as it comes, and the share of all rows that are done."""
    done = itertools.count(1)
    return lambda row: show(f"{row.instance}: {row.method} {row.objective:.4f} in {row.wall:.2f} s", next(done) / total)


def run_jobs(
    pool: Pool, jobs: Sequence[Task], listener: Callable[[Row], None] | None = None, cache: ResultCache | None = None
) -> list[Row]:
    """Return the rows of all jobs, in their order; `listener` is called with each row as it comes."""
    rows: dict[Task, list[Row]] = {}
    for results in run_resumable(pool, jobs, cache):
        for job, values in results.items():
            rows[job] = [Row(**value) for value in values]
            if listener is not None:
                for row in rows[job]:
                    listener(row)
    return [row for job in jobs for row in rows[job]]


def run_comparison(
    comparison: Comparison, seed: int, seeds: int, processes: int, out: Path | None, readme: Path | None
) -> Results:
    """Run a problem's own comparison for `allocenv evaluate`, and report the results."""
    console, cache = report_console(), None
    if out is not None:
        key = fingerprint((comparison.results, seed, seeds, code_fingerprint()))
        cache = ResultCache(out / SHARDS, key, lambda text: console.print(text, soft_wrap=True))
    with progress_bar(console) as show:
        results = compare(comparison, seed, seeds, processes, show, cache)

    def draw(results: Results) -> dict[str, tuple[str, bytes]]:
        from allocenv.utils.plotting import to_png

        return {name: (caption, to_png(figure)) for name, (caption, figure) in comparison.draw(results).items()}

    output.report(results, draw, out, readme)
    if cache is not None:
        cache.remove()
    return results
