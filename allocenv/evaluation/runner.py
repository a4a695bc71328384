"""Evaluation of solvers and policies: paired on the same data, with intervals.

Here a problem's own `Comparison` is run, such as that of storage policies on a trace; `benchmark` compares solvers and
policies on the instances of any problem. Both report their results by `output`.

Both run in worker pools, which do tasks in chunks, return results as they finish, and store them to resume a killed
run. A task is a string and its result a JSON value, so that both can be stored in a file (`ResultCache`). A `Pool`
runs the tasks in this process, in its forks or on a cluster (`allocenv/agents/engines`). Results depend neither on the
pool nor on the chunks.
"""

import itertools
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from allocenv.core.comparison import Comparison
from allocenv.core.results import Results, Row
from allocenv.evaluation import tables as output
from allocenv.evaluation.cache import SHARDS, ResultCache, run_resumable
from allocenv.evaluation.pool import Pool, Task, local_pool
from allocenv.utils.console import progress_bar, report_console
from allocenv.utils.hashing import fingerprint
from allocenv.utils.io import validate_folder
from allocenv.utils.profiling import Usage
from allocenv.utils.provenance import code_fingerprint, provenance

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


def run_comparison(comparison: Comparison, seed: int, seeds: int, processes: int, out: Path | None) -> Results:
    """Run a problem's own comparison for `allocenv evaluate`, and report the results."""
    console, cache = report_console(), None
    if out is not None:
        validate_folder(out)
        key = fingerprint((comparison.results, seed, seeds, code_fingerprint()))
        cache = ResultCache(out / SHARDS, key, lambda text: console.print(text, soft_wrap=True))
    with progress_bar(console) as show:
        results = compare(comparison, seed, seeds, processes, show, cache)

    def draw(results: Results) -> dict[str, tuple[str, bytes]]:
        from allocenv.utils.plotting import to_png

        return {name: (caption, to_png(figure)) for name, (caption, figure) in comparison.draw(results).items()}

    output.report(results, draw, out)
    if cache is not None:
        cache.remove()
    return results
