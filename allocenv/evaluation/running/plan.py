"""Preparing an evaluation: its checks, the rows that are known already, and the tasks that compute the others."""

import functools
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.files.runs import EVALUATIONS_FOLDER
from allocenv.core.reporting.rows import Row, methods_of
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.assembling import results_without_rows
from allocenv.evaluation.running.checks import agents_in_this_process, check_leakage, check_users_views
from allocenv.evaluation.running.closing import closing_rows, read_closing, reuse_details, row_keys
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.evaluation.running.reuse import BaselineCache
from allocenv.playing.collecting import ShowProgress
from allocenv.playing.runner import MethodRunner
from allocenv.utils.display.console import report_console
from allocenv.utils.notes import Note
from allocenv.utils.processes.pool import TaskName
from allocenv.utils.processes.task_cache import ResultCache, results_folder


class CheckedJob(NamedTuple):
    """A job that has passed all checks, and whose methods are compiled."""

    job: EvaluationJob
    runner: MethodRunner
    cautions: list[Note]


@dataclass(frozen=True)
class EvaluationPlan:
    """What remains to be done for a checked job.

    Attributes:
        out: the output folder, if there is one.
        results: all that is known before the methods run. They have rows only if `is_saved`.
        is_saved: whether `train` has saved this very evaluation in `out`, which leaves nothing to do.
        closing_rows: the rows that `train` has saved in any other folder.
        cached_rows: those of the other baselines from `baseline_cache`.
        local_tasks: the tasks that only this process may run.
        pooled_tasks: the others.
        cache: where the pooled tasks are stored as they finish, so that a stopped evaluation can resume.
    """

    job: EvaluationJob
    runner: MethodRunner
    cautions: list[Note]
    out: Path | None
    results: Results
    is_saved: bool = False
    closing_rows: Sequence[Row] = ()
    cached_rows: Sequence[Row] = ()
    baseline_cache: BaselineCache | None = None
    local_tasks: Sequence[TaskName] = ()
    pooled_tasks: Sequence[TaskName] = ()
    cache: ResultCache | None = None


def prepare_evaluation(job: EvaluationJob, show_progress: ShowProgress) -> CheckedJob:
    """Compile a job's methods. Raises UserError if an agent does not fit, or if a view shows the future."""
    runner = job.prepare(show_progress)
    return CheckedJob(job, runner, check_users_views(job.setting))


def plan_evaluation(
    prepared: CheckedJob, engine: EngineOptions, reference: str | None, out: Path | None, show_progress: ShowProgress
) -> EvaluationPlan:
    """Look for a job's earlier results, and list its other tasks. `allocenv.evaluate` describes the arguments."""
    job, runner, cautions = prepared
    methods = runner.rounds[-1]

    is_beside_runs = out is not None and out.parent.name == EVALUATIONS_FOLDER
    if out is not None and is_beside_runs and (saved := read_closing(out)):  # see `closing_folder`
        problems = {name: method.problem or runner.problem for name, method in methods.items()}
        saved = replace(saved, problem_by_method=problems, instance_by_label=dict(job.setting.instances))
        return EvaluationPlan(job, runner, cautions, out, saved, is_saved=True)

    show_progress(f"{job.setting.problem_name}: checking that no method reads the future", 0.0)
    results = results_without_rows(job, runner, reference, check_leakage(job, runner))

    show_progress(f"{job.setting.problem_name}: looking for earlier results", 0.0)
    seeds = range(job.seed, job.seed + job.seeds)
    keys = row_keys(job) if is_beside_runs else {}
    earlier_rows = closing_rows(job, keys, out.parent) if out is not None and keys else []
    earlier_methods = methods_of(earlier_rows)
    baseline_cache = BaselineCache(runner, seeds, results.fingerprints)
    cached_rows = [row for row in baseline_cache.read() if row.method not in earlier_methods]

    known_rows = earlier_rows + cached_rows
    details = {**results.details, "reused": methods_of(known_rows), **reuse_details(keys)}
    local_methods = [row for name in agents_in_this_process(job, engine) for row in (name, *job.search_rows(name))]

    return EvaluationPlan(
        job,
        runner,
        cautions,
        out,
        replace(results, details=details),
        closing_rows=earlier_rows,
        cached_rows=cached_rows,
        baseline_cache=baseline_cache,
        local_tasks=runner.missing_tasks(local_methods, seeds, known_rows),
        pooled_tasks=runner.missing_tasks(methods.keys() - local_methods, seeds, known_rows),
        cache=None if out is None else _task_cache(job),
    )


def _task_cache(job: EvaluationJob) -> ResultCache | None:
    if not (folder := results_folder()) or not (key := job.cache_key):
        return None

    console = report_console(force_jupyter=False, quiet=not job.progress)
    return ResultCache(folder, key, functools.partial(console.print, soft_wrap=True))
