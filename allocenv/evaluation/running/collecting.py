"""Running tasks whose results are rows of a table, and in particular a problem's own `Comparison`."""

import logging
import math
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

from allocenv.core.reporting.comparison import Comparison
from allocenv.core.reporting.rows import Row
from allocenv.core.reporting.score import ObjectiveLabel
from allocenv.evaluation.files.saving import EVALUATION_FILES, PictureFile, chart_files, save_results
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.profiling import Usage
from allocenv.evaluation.tables.text import print_table
from allocenv.utils.code.provenance import code_fingerprint, provenance
from allocenv.utils.display.console import progress_bar, report_console
from allocenv.utils.hashing import fingerprint
from allocenv.utils.processes.pool import TaskName, WorkerPool, local_pool
from allocenv.utils.processes.task_cache import ResultCache, results_folder, run_resumable
from allocenv.utils.processes.workers import default_processes

ShowProgress: TypeAlias = Callable[[str, float], None]  # called with a description and the fraction completed
RowListener: TypeAlias = Callable[[Row], None]

STEP_REPORT_SECONDS = 1.0

_log = logging.getLogger(__name__)


def no_progress(description: str, fraction: float) -> None:
    """Show nothing."""


class RowProgress:
    """The progress towards a number of rows, which also moves during a long batch of episodes.

    Args:
        show_progress: the function that displays it.
        n_rows: the number of rows to compute.
        label: the objective.
    """

    def __init__(self, show_progress: ShowProgress, n_rows: int, label: ObjectiveLabel) -> None:
        self.show_progress = show_progress
        self.n_rows = n_rows
        self.label = label
        self._n_finished = 0
        self._shown_at = time.monotonic()

    def show_row(self, row: Row) -> None:
        """Show a row that has just arrived."""
        self._n_finished += 1
        objective = self.label.natural(row.objective)
        outcome = f"objective {objective:.5g}" if row.legal else "no valid plan"
        self._show(f"evaluated {row.method} on instance {row.instance} ({outcome}, {row.wall:.2f} s)", self._n_finished)

    def show_step(self, n_episodes: int, step: int, expected_steps: int) -> None:
        """Show how far a batch of episodes in this process has got, if nothing else has been shown for a while."""
        if time.monotonic() - self._shown_at >= STEP_REPORT_SECONDS:
            instances = "one instance" if n_episodes == 1 else f"{n_episodes} instances"
            fraction = min(step / expected_steps, 1.0)
            self._show(f"evaluating on {instances} (episode step {step:,})", self._n_finished + n_episodes * fraction)

    def _show(self, text: str, n_finished: float) -> None:
        self._shown_at = time.monotonic()
        self.show_progress(text, min(n_finished / self.n_rows, 1.0))


def collect_rows(
    pool: WorkerPool, tasks: Sequence[TaskName], listener: RowListener | None = None, cache: ResultCache | None = None
) -> list[Row]:
    """Run tasks that each return a list of `Row.to_dict()`, and return all rows in the order of the tasks.

    The first traceback of each method is logged as soon as it arrives.

    Args:
        pool: the pool that runs the tasks.
        tasks: the task names.
        listener: a function called with each row as it arrives.
        cache: a store of finished tasks, which are not run again.
    """
    rows_by_task: dict[TaskName, list[Row]] = {}
    failed_methods = set()
    for results in run_resumable(pool, tasks, cache):
        for task, records in results.items():
            rows_by_task[task] = [Row(**record) for record in records]
            for row in rows_by_task[task]:
                if row.traceback and row.method not in failed_methods:
                    failed_methods.add(row.method)
                    _log.error("%s failed on %s. The evaluation goes on.\n%s", row.method, row.instance, row.traceback)
                if listener is not None:
                    listener(row)

    return [row for task in tasks for row in rows_by_task[task]]


def compare(
    comparison: Comparison,
    seed: int = 0,
    seeds: int = 1,
    processes: int = 1,
    show_progress: ShowProgress = no_progress,
    cache: ResultCache | None = None,
) -> Results:
    """Run every method of a comparison, and return the results.

    Args:
        comparison: the methods and their data.
        seed: the first seed.
        seeds: the number of consecutive seeds per method.
        processes: the number of parallel runs. It affects only the measured times.
        show_progress: a function called during and after each run.
        cache: a store of finished runs, which are not repeated.
    """
    methods = list(comparison.kinds)
    for method in methods:
        show_progress(f"{method}: compiling", 0.0)
        comparison.prepare(method)

    tasks = [f"{run_seed}/{method}" for method in methods for run_seed in range(seed, seed + seeds)]
    processes = min(processes, len(tasks))
    show_run = show_progress if processes == 1 else no_progress  # workers cannot share the display

    def run_task(task: TaskName) -> list[dict[str, Any]]:
        seed_text, _, method = task.partition("/")
        run_seed = int(seed_text)

        def report_progress(run_fraction: float) -> None:
            show_run(f"{method}, seed {run_seed}", (tasks.index(task) + run_fraction) / len(tasks))

        report_progress(0.0)
        row = _run_method(comparison, method, run_seed, report_progress)
        if run_seed != seed:
            row = replace(row, curves={})  # charts show only the first seed
        return [row.to_dict()]

    listener = RowProgress(show_progress, len(tasks), ObjectiveLabel(comparison.objective)).show_row
    with local_pool(run_task, processes) as pool:
        rows = collect_rows(pool, tasks, listener, cache)

    return Results(
        problem=comparison.problem,
        instances=comparison.data,
        objective=comparison.objective,
        rows=comparison.complete(rows),
        kinds=comparison.kinds,
        warnings=comparison.warn(rows),
        naive=comparison.naive,
        rules=(comparison.rule,),
        fingerprints=comparison.fingerprints,
        provenance={**provenance(), "seed": seed},
        details=comparison.details,
        columns=comparison.columns,
        note=comparison.note,
        origin=comparison.origin,
    )


def run_comparison(comparison: Comparison, seed: int, seeds: int, processes: int | None, out: Path | None) -> Results:
    """Run `compare` for the command line: show progress, write the results into `out`, and print their table."""
    console = report_console()
    cache = None
    if out is not None:
        EVALUATION_FILES.validate_folder(out)
    if out is not None and (cache_folder := results_folder()):
        setting = (comparison.data, comparison.fingerprints, comparison.kinds, comparison.details)
        key = fingerprint((setting, seed, seeds, code_fingerprint()))
        cache = ResultCache(cache_folder, key, partial(console.print, soft_wrap=True))

    with progress_bar(console) as show_progress:
        results = compare(comparison, seed, seeds, processes or default_processes(), show_progress, cache)

    print_table(results, console=console)
    files = [] if out is None else save_results(results, partial(_draw_pictures, comparison), out)
    if files:
        console.print(f"Written: {', '.join(map(str, files))}", soft_wrap=True)

    if cache is not None:
        cache.remove()
    return results


def _run_method(comparison: Comparison, method: str, seed: int, report_progress: Callable[[float], None]) -> Row:
    with Usage() as usage:
        run = comparison.run(method, seed, report_progress)

    (data_label,) = comparison.fingerprints  # all methods run on the same data, which counts as one instance
    return Row(
        method=method,
        instance=data_label,
        start=math.nan,
        objective=run.objective,
        bound=-math.inf,
        decisions=run.decisions,
        legal=True,
        wall=usage.wall,
        cpu=usage.cpu,
        seed=seed,
        peak_mb=usage.peak_mb,
        metrics=run.metrics,
        curves=run.curves,
    )


def _draw_pictures(comparison: Comparison, results: Results) -> list[PictureFile]:
    return chart_files(comparison.draw(results.rows), results.origin)
