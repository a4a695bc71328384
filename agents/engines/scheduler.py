"""Running the trainings of one call of `train`. Only this module clears them, stops them and divides the cores."""

import logging
import threading
from collections import Counter
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, closing, nullcontext
from itertools import cycle, islice
from typing import NamedTuple

from stable_baselines3.common.utils import get_device

from allocenv.agents.config import TrainConfig
from allocenv.agents.config.commands import resume_command
from allocenv.agents.engines.cluster import ray_connection
from allocenv.agents.engines.nodes import NodeCheck
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.engines.request import TrainRequest
from allocenv.agents.engines.rivals import TrainedRun
from allocenv.agents.engines.side_by_side import Ending, train_side_by_side
from allocenv.agents.engines.trainings import Training, distinct_configs, longest_first
from allocenv.agents.files.runs import common_folder
from allocenv.agents.training import run_dir
from allocenv.agents.training.shared_folder import claim_shared_folder
from allocenv.agents.training.signals import catch_stop_signals
from allocenv.agents.training.tensorboard import curves_hint
from allocenv.utils.display.console import print_lines, report_console
from allocenv.utils.errors import ArgumentError, one_line
from allocenv.utils.processes.cores import usable_cores
from allocenv.utils.processes.pickling import Parcel
from allocenv.utils.processes.workers import Workers, allowed_processes, default_processes

ONE_PROCESS = EngineOptions(processes=1)

_log = logging.getLogger(__name__)


class Division(NamedTuple):
    """How the trainings share an engine."""

    pool: EngineOptions | None  # the workers in which they train side by side; None if they take turns in this process
    shares: list[EngineOptions]  # what each may use for its own work


def expected_workers(request: TrainRequest, engine: EngineOptions) -> int:
    """Return the most local workers in which the runs of a request will train, before these have been planned."""
    n_runs = len(request.sources) * (request.options.seeds or 1)
    if engine.engine != "local" or not all(_is_on_cpu(adapted.config.train) for adapted in request.adapted_configs):
        return 0

    n_workers = min(n_runs, engine.processes or default_processes())
    return n_workers if n_workers > 1 else 0


def run_trainings(
    trainings: Sequence[Training], engine: EngineOptions, resume: bool, idle_workers: Sequence[Workers] = ()
) -> tuple[list[TrainedRun], Exception | None]:
    """Run all trainings, even if one fails. Return the others in their order, and the first error.

    Without `resume`, all their earlier runs are deleted before the first one starts. Those of the `idle_workers`
    that get no training are ended.

    Raises:
        UserError: the engine does not suit the trainings, or a node has other code or data. Nothing has been written.
        KeyboardInterrupt: the call was interrupted. All that had started have saved a checkpoint.
    """
    division = divide(trainings, engine)
    if division.pool is not None:
        Parcel(trainings).sealed()  # refuses what cannot be sent to a worker

    n_workers = 0 if division.pool is None else division.pool.processes or 0
    for worker in idle_workers[n_workers:]:
        worker.close()

    connection = ray_connection(engine.address, engine.processes) if engine.engine == "ray" else nullcontext()
    with connection, catch_stop_signals() as stop_requested:
        if engine.engine == "ray":
            NodeCheck(distinct_configs(trainings)).validate_all_nodes()
        if not resume:
            _clear_folders(trainings)
        for training in trainings:
            claim_shared_folder(training.config, training.rivals.baselines_folder)
        log_folder = common_folder({training.rivals.problem_folder for training in trainings})
        print_lines(report_console(stderr=True, quiet=not trainings[0].progress), curves_hint(log_folder))

        if division.pool is None:
            endings = _train_in_turn(trainings, division.shares, stop_requested)
        else:
            endings = train_side_by_side(
                trainings, division.shares, division.pool, stop_requested, idle_workers[:n_workers]
            )

        runs: dict[str, TrainedRun] = {}
        errors: list[Exception] = []
        try:
            with closing(endings):
                _collect(endings, runs, errors)
        except KeyboardInterrupt:  # a second Ctrl-C does not wait for the checkpoints
            stop_requested.set()

    if stop_requested.is_set():
        raise KeyboardInterrupt(_stop_message(trainings, len(runs), resume))
    return [runs[training.name] for training in trainings if training.name in runs], errors[0] if errors else None


def divide(trainings: Sequence[Training], engine: EngineOptions) -> Division:
    """Return who gets which cores. Raises UserError if the trainings have no use for what the user has asked for."""
    n_runs = len(trainings)
    all_settings = [training.config.train for training in trainings]
    must_take_turns = n_runs == 1 or not all(map(_is_on_cpu, all_settings))

    if engine.engine == "ray":
        # A run in a worker has one CPU, so the shards of one run may use more than all the runs.
        if not must_take_turns and all(settings.shards <= n_runs for settings in all_settings):
            return Division(engine, n_runs * [ONE_PROCESS])
        _validate_use_for_ray(trainings)
        return Division(None, n_runs * [engine])

    if must_take_turns and n_runs > 1 and engine.processes not in (None, 1):
        raise ArgumentError("`processes`: several runs train side by side only on the CPU.")

    n_threads = max(settings.cores_per_process for settings in all_settings)
    n_processes = allowed_processes(engine.processes or max(min(default_processes(), usable_cores() // n_threads), 1))
    if must_take_turns or n_processes == 1:
        return Division(None, n_runs * [EngineOptions(processes=n_processes)])

    # The processes that no run has go to the agents that share out their own work. Others use them to validate, and
    # to step their environments.
    order = longest_first(trainings)
    takers = [index for index in order if trainings[index].shares_out_work] or order
    n_spare = Counter(islice(cycle(takers), max(n_processes - n_runs, 0)))
    shares = [EngineOptions(processes=1 + n_spare[index]) for index in range(n_runs)]
    return Division(EngineOptions(processes=min(n_processes, n_runs)), shares)


def _is_on_cpu(settings: TrainConfig) -> bool:
    return get_device(settings.device).type == "cpu" and "cuda" not in settings.device


def _validate_use_for_ray(trainings: Sequence[Training]) -> None:
    for training in trainings:
        if not training.shares_out_work:
            advice = "Train several `seeds`, or give a PPO several shards with `widen`"
            raise ArgumentError(f"`engine='ray'`: {training.name} would run in this process alone. {advice}.")


def _clear_folders(trainings: Sequence[Training]) -> None:
    """Delete the earlier runs. If one is in use, none is deleted."""
    folders = [training.folder for training in trainings if training.folder.exists()]
    with ExitStack() as locks:
        for folder in folders:
            locks.enter_context(run_dir.lock_folder(folder))
        for folder in folders:
            run_dir.remove_run(folder)


def _train_in_turn(
    trainings: Sequence[Training], shares: Sequence[EngineOptions], stop_requested: threading.Event
) -> Generator[Ending]:
    for training, share in zip(trainings, shares, strict=True):
        if stop_requested.is_set():
            return
        try:
            yield training, training.run(share, stop_requested)
        except Exception as error:
            yield training, error


def _collect(endings: Iterator[Ending], runs: dict[str, TrainedRun], errors: list[Exception]) -> None:
    """Add the outcome of each training to the runs or to the errors, as it ends."""
    for training, outcome in endings:
        if isinstance(outcome, TrainedRun):
            runs[training.name] = outcome
        elif outcome is not None:
            errors.append(outcome)
            if not training.is_alone:
                _log.warning("Warning: %s has failed: %s", training.name, one_line(str(outcome) or repr(outcome)))


def _stop_message(trainings: Sequence[Training], n_done: int, resume: bool) -> str:
    first = trainings[0]
    if first.is_alone and run_dir.has_record(first.folder):
        return f"Stopped: {first.folder}. To resume: {resume_command(first.folder)}"

    advice = "The same command resumes them all" + ("" if resume else ", without --no-resume")
    return f"Stopped: {n_done} of {len(trainings)} runs are done. {advice}."
