"""Preparing an evaluation: its checks, the rows that are known already, and the tasks that compute the others."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from allocenv.agents.engines.options import EngineOptions
from allocenv.core.reporting.rows import Row, methods_of
from allocenv.evaluation.results import Results
from allocenv.evaluation.running.assembling import results_without_rows
from allocenv.evaluation.running.checks import agents_in_this_process, check_leakage, check_users_views
from allocenv.evaluation.running.identifying import identify_problem
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.playing.collecting import ShowProgress
from allocenv.playing.runner import MethodRunner
from allocenv.playing.store import RowStore
from allocenv.utils.notes import Note
from allocenv.utils.processes.pool import TaskName
from allocenv.utils.processes.task_cache import results_folder


class CheckedJob(NamedTuple):
    """A job that has passed all checks, and whose methods are compiled."""

    job: EvaluationJob
    runner: MethodRunner
    cautions: list[Note]


@dataclass(frozen=True)
class EvaluationPlan:
    """What remains to be done for a checked job.

    Attributes:
        out: the output folder, if there is one. See `save_results`.
        results: all that is known before the methods run.
        store: where rows are kept as they arrive.
        known_rows: those that it had before.
        local_tasks: the tasks that only this process may run.
        pooled_tasks: the others.
    """

    job: EvaluationJob
    runner: MethodRunner
    cautions: list[Note]
    out: Path | None
    results: Results
    store: RowStore
    known_rows: Sequence[Row]
    local_tasks: Sequence[TaskName]
    pooled_tasks: Sequence[TaskName]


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

    show_progress(f"{job.setting.problem_name}: checking that no method reads the future", 0.0)
    results = results_without_rows(job, runner, reference, check_leakage(job, runner))

    show_progress(f"{job.setting.problem_name}: looking for earlier results", 0.0)
    seeds = range(job.seed, job.seed + job.seeds)
    store = RowStore(runner, seeds, job.identities, results_folder())
    known_rows = store.read()

    details = {**results.details, "reused": methods_of(known_rows)}
    local_methods = [row for name in agents_in_this_process(job, engine) for row in (name, *job.search_rows(name))]

    return EvaluationPlan(
        job,
        runner,
        cautions,
        out,
        replace(results, details=details, identity=identify_problem(job.setting)),
        store,
        known_rows,
        local_tasks=runner.missing_tasks(local_methods, seeds, known_rows),
        pooled_tasks=runner.missing_tasks(methods.keys() - local_methods, seeds, known_rows),
    )
