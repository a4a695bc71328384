"""Running the trainings of one call of `train`. This is the only place that divides the cores among them."""

import logging
import os
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, nullcontext
from pathlib import Path
from typing import NamedTuple

from stable_baselines3.common.utils import get_device

from allocenv.agents.config import TrainConfig
from allocenv.agents.engines.cluster import ray_connection
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.engines.side_by_side import Ending, train_side_by_side
from allocenv.agents.engines.trainings import Training
from allocenv.agents.training.shared_folder import claim_shared_folder
from allocenv.agents.verdict.assessment import Assessment
from allocenv.utils.console import print_lines, report_console
from allocenv.utils.cores import usable_cores
from allocenv.utils.errors import ArgumentError, one_line
from allocenv.utils.pickling import Parcel
from allocenv.utils.shell import command_line
from allocenv.utils.workers import allowed_processes, default_processes

ONE_PROCESS = EngineOptions(processes=1)

_log = logging.getLogger(__name__)


class Division(NamedTuple):
    """How the trainings share an engine."""

    pool: EngineOptions | None  # the workers in which they train side by side; None if they take turns in this process
    shares: list[EngineOptions]  # what each may use for its own work


def run_trainings(trainings: Sequence[Training], engine: EngineOptions) -> tuple[list[Assessment], Exception | None]:
    """Run all trainings, even if one fails. Return the assessments of the others in their order, and the first error.

    Raises:
        UserError: the engine does not suit the trainings. Nothing has been written.
        KeyboardInterrupt: the call was interrupted. All that had started have saved a checkpoint.
    """
    division = divide(trainings, engine)
    if division.pool is not None:
        Parcel(trainings).sealed()  # refuses what cannot be sent to a worker

    with ray_connection(engine.address, engine.processes) if engine.engine == "ray" else nullcontext():
        for training in trainings:
            claim_shared_folder(training.config, training.assessor.baselines_folder)
        print_lines(report_console(stderr=True, quiet=not trainings[0].progress), _introduction(trainings))

        if division.pool is None:
            endings = _train_in_turn(trainings, division.shares)
        else:
            endings = train_side_by_side(trainings, division.shares, division.pool)
        with closing(endings):
            return _collect(trainings, endings)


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

    # The processes that no run has go to the agents that share out their own work.
    n_spare = max(n_processes - n_runs, 0) // max(sum(training.shares_out_work for training in trainings), 1)
    shares = [EngineOptions(processes=1 + n_spare * training.shares_out_work) for training in trainings]
    return Division(EngineOptions(processes=min(n_processes, n_runs)), shares)


def _is_on_cpu(settings: TrainConfig) -> bool:
    return get_device(settings.device).type == "cpu" and "cuda" not in settings.device


def _validate_use_for_ray(trainings: Sequence[Training]) -> None:
    for training in trainings:
        if not training.shares_out_work:
            advice = "Train several `seeds`, or give a PPO several shards with `widen`"
            raise ArgumentError(f"`engine='ray'`: {training.name} would run in this process alone. {advice}.")


def _introduction(trainings: Sequence[Training]) -> Iterator[str]:
    problem_folders = {training.assessor.problem_folder for training in trainings}
    yield f"To watch the curves: tensorboard --logdir {command_line(Path(os.path.commonpath(list(problem_folders))))}"

    if len(problem_folders) == 1:  # the table of several problems has no scores
        yield "A score of 0 is the naive baseline, and 1 is the best rule."


def _train_in_turn(trainings: Sequence[Training], shares: Sequence[EngineOptions]) -> Generator[Ending, None, None]:
    for training, share in zip(trainings, shares, strict=True):
        try:
            yield training, training.run(share)
        except Exception as error:
            yield training, error


def _collect(trainings: Sequence[Training], endings: Iterator[Ending]) -> tuple[list[Assessment], Exception | None]:
    assessments = {}
    errors = []
    try:
        for training, outcome in endings:
            if isinstance(outcome, Assessment):
                assessments[training.name] = outcome
                continue

            errors.append(outcome)
            if len(trainings) > 1:
                _log.warning("Warning: %s has failed: %s", training.name, one_line(str(outcome) or repr(outcome)))
    except KeyboardInterrupt:
        if len(trainings) == 1:
            raise
        advice = "The same command resumes them all" + ("" if trainings[0].resume else ", without --no-resume")
        raise KeyboardInterrupt(f"Stopped: {len(assessments)} of {len(trainings)} runs are done. {advice}.") from None

    in_order = [assessments[training.name] for training in trainings if training.name in assessments]
    return in_order, errors[0] if errors else None
