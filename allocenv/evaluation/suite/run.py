"""Running the benchmark: which runs are still missing, carrying them out, and the files of the results."""

import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.run_code import changed_parts
from allocenv.evaluation.suite.algorithms import Algorithm, TrainedAgents
from allocenv.evaluation.suite.entries import as_algorithm, default_name
from allocenv.evaluation.suite.fair_configs import validate_configs
from allocenv.evaluation.suite.job import RunName, SuiteJob
from allocenv.evaluation.suite.records import UNKNOWN_KEY, Record, read_record, record_files, write_record
from allocenv.evaluation.suite.task import REAL, SYNTHETIC, Task
from allocenv.utils.display.console import progress_bar, report_console
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import ArgumentError, InputError, UserError, one_line
from allocenv.utils.files.ownership import set_aside
from allocenv.utils.processes.pool import run_tasks

FIRST_RUN_NOTE = "The first run on each task also compiles its environment and evaluates the baselines."

_FOLDER_NAME = re.compile(r"\w[\w.+-]{0,59}")


def name_algorithms(
    algorithms: object, agents: object, overrides: Mapping[str, Any], tasks: Sequence[Task]
) -> dict[str, Algorithm]:
    """Return the arguments `algorithms` and `agents` of `allocenv.benchmark` as algorithms by name.

    Raises:
        UserError: one of them is invalid, or two have the same name.
    """
    entries = [(name, as_algorithm(source, overrides)) for name, source in _with_names(algorithms)]
    entries += [(name, TrainedAgents(source)) for name, source in _with_names(agents)]

    named: dict[str, Algorithm] = {}
    for name, algorithm in entries:
        if not _FOLDER_NAME.fullmatch(name):
            raise UserError(
                f"{one_line(name)}: expected a name of letters, digits and `._+-`, since it names a folder. "
                "Give one, as in mine=ALGORITHM."
            )
        if name in named:
            raise UserError(f"Two algorithms are called {name}. Give one of them a name, as in mine=ALGORITHM.")
        named[name] = algorithm

    for algorithm in named.values():
        if isinstance(algorithm, TrainedAgents):
            algorithm.validate_exists()
    validate_configs(list(named.values()), tasks, overrides)
    return named


def run_suite(
    job: SuiteJob, seeds: Sequence[int], engine: EngineOptions, resume: bool, all_tasks: Sequence[Task]
) -> None:
    """Carry out those runs of the job that its folder does not hold yet, and store each as soon as it ends.

    The stored runs on `all_tasks` of the suite must be from the same code, since a later report would pool them.

    Raises:
        UserError: the folder holds results of one of these names from other code or settings, or data is missing.
    """
    console = report_console(stderr=True, force_jupyter=False)
    log = partial(console.print, soft_wrap=True, highlight=False)

    if REAL in job.tracks:
        _validate_real_data(job.tasks)
    finished_runs = _finished_runs(job, all_tasks, resume, log)

    # Seed by seed, so that a benchmark that is stopped early has whole seeds.
    all_runs = [
        RunName(name, task, seed)
        for seed in seeds
        for name, algorithm in job.algorithms.items()
        for task in job.tasks
        if algorithm.has_seeds or seed == seeds[0]
    ]
    waiting = [run for run in all_runs if run not in finished_runs]
    if len(waiting) < len(all_runs):
        log(f"Resuming from {job.out}: {len(all_runs) - len(waiting)} of {len(all_runs)} runs are finished.")
    if not waiting:
        return

    if engine == EngineOptions() and _may_keep_state(job):
        engine = EngineOptions(processes=1)

    n_runs = len(waiting)
    inputs = [name for run in waiting for name in job.algorithms[run.algorithm].inputs(job.tasks[run.task], run.seed)]
    log(f"Starting {n_runs} {'run' if n_runs == 1 else 'runs'}. {FIRST_RUN_NOTE}")
    with progress_bar(console) as show_progress, engine.pool(job, n_tasks=n_runs, inputs=inputs) as pool:
        show_progress(_describe(waiting[0]), 0.0)

        for results in run_tasks(pool, [str(run) for run in waiting], max_chunk_size=1):
            for run_name, fields in results.items():
                record = Record(**fields)
                write_record(job.out, record)
                waiting.remove(RunName.parse(run_name))
                log(f"[{n_runs - len(waiting)}/{n_runs}] {_describe(RunName.parse(run_name))}: {_outcome(record)}")

            if waiting:
                show_progress(_describe(waiting[0]), 1 - len(waiting) / n_runs)


def _may_keep_state(job: SuiteJob) -> bool:
    """Return whether an algorithm is a closure or the like. In a worker, its effects would be lost."""
    task = next(iter(job.tasks.values()))
    return any(algorithm.is_trained_here and algorithm.key(task) is None for algorithm in job.algorithms.values())


def _with_names(sources: object) -> list[tuple[str, object]]:
    """Return (name, source) pairs from a mapping of names, a list of sources, or a single source."""
    is_config = isinstance(sources, Mapping) and isinstance(sources.get("agent_params", sources.get("train")), Mapping)
    if isinstance(sources, Mapping) and not is_config:
        return [(str(name), source) for name, source in sources.items()]

    if sources is None:
        return []
    listed = sources if isinstance(sources, list | tuple) else [sources]
    return [(default_name(source), source) for source in listed]


def _validate_real_data(tasks: Mapping[str, Task]) -> None:
    """Raise MissingData now, rather than after the training. The files that this opens are compared between nodes."""
    for task in tasks.values():
        if REAL in task.test_sets:
            task.test_sets[REAL].load(task.problem)


def _finished_runs(job: SuiteJob, all_tasks: Sequence[Task], resume: bool, log: Callable[[str], None]) -> set[RunName]:
    """Return the runs that need not be repeated, and delete the records that cannot be told apart from stale ones."""
    tasks = {task.name: task for task in all_tasks}
    finished_runs = set()
    stale_files = []

    for file in record_files(job.out):
        algorithm = job.algorithms.get(file.parents[1].name)
        if algorithm is None:
            continue

        try:
            record = read_record(file)
        except InputError as error:
            log(f"Repeating the run of a damaged record. {error}")
            set_aside(file)  # it may not be a record at all
            continue

        task = tasks.get(record.task)
        if task is None:
            continue

        key = algorithm.key(task)
        is_edited = bool(changed_parts(record.code, algorithm.code(task) | task.code))
        is_same = record.algorithm_key in (key, UNKNOWN_KEY) and record.task_key == task.key and not is_edited
        if is_same and task.name not in job.tasks:
            continue

        if not resume or not record.objectives or (is_same and key is None):
            stale_files.append(file)
        elif not is_same:
            raise ArgumentError(
                f"{job.out / record.algorithm} holds results from other code or settings. To compare with them, give "
                "the new version a name of its own, as in mine=ALGORITHM. To replace them, use `resume=False`."
            )
        elif all(record.has_result(track) for track in job.tracks if track in task.test_sets):
            finished_runs.add(RunName(record.algorithm, record.task, record.seed))
            if record.algorithm_key == UNKNOWN_KEY:
                warn_once(
                    f"Note: the runs in {job.out / record.algorithm} are older than version 0.17, and cannot show "
                    "whether you have changed the algorithm. If you have, give it a new name, as in mine=ALGORITHM."
                )

    for file in stale_files:
        file.unlink()
    return finished_runs


def _describe(run: RunName) -> str:
    return f"{run.algorithm} on {run.task}, seed {run.seed}"


def _outcome(record: Record) -> str:
    parts = [f"score {record.scores[SYNTHETIC]:.2f}"] if SYNTHETIC in record.scores else []
    if REAL in record.scores:
        parts.append(f"on public data {record.scores[REAL]:.2f}")
    if record.cpu_seconds is not None:
        parts.append(f"trained in {record.cpu_seconds:.0f} CPU s")

    parts += [
        f"FAILED{' on public data' if stage == REAL else ''}: {message}" for stage, message in record.errors.items()
    ]
    return ", ".join(parts)
