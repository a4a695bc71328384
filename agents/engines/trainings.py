"""A training as `allocenv.train` starts it, with its validation, baselines and engine; and several side by side."""

import logging
import os
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from stable_baselines3.common.type_aliases import MaybeCallback

from allocenv.agents.config import RunConfig
from allocenv.agents.config.commands import resume_command
from allocenv.agents.config.stored_code import validate_init
from allocenv.agents.engines.builders import agent_builder
from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.engines.side_by_side import engine_for_runs, train_side_by_side
from allocenv.agents.files.checkpoint import Checkpoints, read_header
from allocenv.agents.files.runs import CHECKPOINTS_FOLDER
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.registry import agent_class
from allocenv.agents.shards.rank import RankLostError
from allocenv.agents.shards.settings import widened
from allocenv.agents.training import loop
from allocenv.agents.training.baselines import Baselines, start_baselines
from allocenv.agents.training.preflight import validate_callback
from allocenv.agents.training.run_dir import has_checkpoints
from allocenv.agents.training.shared_folder import claim_shared_folder, find_shared_folder
from allocenv.agents.training.validation import Validation, with_params_that_fit
from allocenv.agents.training_data import overlap_note
from allocenv.utils.console import report_console
from allocenv.utils.errors import ArgumentError, UserError, WriteError
from allocenv.utils.log import warn_once
from allocenv.utils.workers import default_processes

MAX_RESTARTS = 3  # the most restarts from one checkpoint

_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Training:
    """One run, with the options that `allocenv.train` describes. It can be sent to a worker."""

    config: RunConfig
    out: Path
    resume: bool = True
    progress: bool = True
    callback: MaybeCallback = None
    processes: int | None = None
    engine: str = "local"
    address: str | None = None

    @classmethod
    def of(
        cls,
        config: Any,
        overrides: Mapping[str, Any] | Sequence[str],
        seed: int | None,
        init: Any,
        widen: int = 1,
        **options: Any,
    ) -> "Training":
        """Read a config, and return its training. Raises UserError if a setting is invalid."""
        training = cls(widened(RunConfig.load(config, overrides, seed), widen), **options)
        if training.callback is not None:
            validate_callback(training.callback, training.config)
        if init is not None and not isinstance(init, str | os.PathLike):
            raise UserError(f"init: expected a name or a path, got {type(init).__name__}. Save the model first.")

        run_config = training.config if init is None else replace(training.config, init=os.fspath(init))
        training = replace(training, config=with_params_that_fit(run_config))

        is_resumed = training.resume and has_checkpoints(training.folder)  # a resumed run does not read `init` again
        if init is None and not is_resumed and not isinstance(config, Mapping):
            validate_init(run_config.init, os.fspath(config), overrides)
        return training

    @property
    def folder(self) -> Path:
        """The run's folder."""
        return self.config.folder(self.out)

    @property
    def baselines_folder(self) -> Path:
        """The folder that all runs share which have the same validation instances."""
        return find_shared_folder(self.config, self.folder.parents[1])

    @property
    def cache_folder(self) -> Path:
        """The folder in which the baselines' results on a built-in problem are kept."""
        return self.baselines_folder / "cache"

    @property
    def shares_out_work(self) -> bool:
        """Whether the learning itself gains from several processes."""
        return self.config.train.shards > 1 or agent_class(self.config.agent).uses_pool

    def run(self, baselines: Baselines | None = None) -> loop.RunResult:
        """Train or resume the run. Unless the baselines are given, they are computed along the way.

        Raises:
            KeyboardInterrupt: the training was interrupted. A checkpoint has been saved.
        """
        result = self._run_with_restarts(baselines) if self.engine == "ray" else self._run_session(baselines)

        if not result.finished and not result.stopped_by_callback:
            raise KeyboardInterrupt(f"Stopped: {self.folder}. To resume: {resume_command(self.folder)}")
        if result.finished and result.best and read_header(result.best).step == 0:
            _log.warning("Warning: no checkpoint beat the initial weights, so the run's agent has those.")
        return result

    def _run_with_restarts(self, baselines: Baselines | None) -> loop.RunResult:
        """Resume after each loss of a rank, unless that happens again and again before the next checkpoint."""
        n_losses: Counter[Path | None] = Counter()
        while True:
            try:
                return replace(self, resume=self.resume or bool(n_losses))._run_session(baselines)
            except RankLostError:
                checkpoint = Checkpoints(self.folder / CHECKPOINTS_FOLDER).find("last")
                n_losses[checkpoint] += 1
                if n_losses[checkpoint] > MAX_RESTARTS:
                    raise
                _log.warning("Warning: a worker or a node was lost. The training goes on from its last checkpoint.")

    def _run_session(self, baselines: Baselines | None) -> loop.RunResult:
        n_processes = self.processes or default_processes()
        validation = Validation.of(self.config)
        baselines_folder = self.baselines_folder
        if note := overlap_note(self.config):
            warn_once(f"Warning: {note}")

        def start_baselines_fn() -> Iterator[Baselines]:
            claim_shared_folder(self.config, baselines_folder)
            if baselines is not None:
                return iter([baselines])
            return start_baselines(validation, self.cache_folder, n_processes > 1)

        with agent_builder(self.config, EngineOptions(self.engine, self.address, self.processes)) as build_agent_fn:
            return loop.train(
                self.config,
                self.folder,
                progress=self.progress,
                resume=self.resume,
                evaluate_fn=validation,
                baselines=start_baselines_fn,
                build_agent_fn=build_agent_fn,
                baselines_folder=baselines_folder,
                callback=self.callback,
                processes=n_processes,
                are_baselines_known=baselines is not None,
            )


def train_several(trainings: Mapping[str, Training]) -> Baselines:
    """Train runs of one problem by name, side by side as far as the engine allows. Return their shared baselines.

    Raises:
        UserError: they cannot be compared, or have an option that suits only a single run.
        KeyboardInterrupt: the training was interrupted. All that had started have saved a checkpoint.
    """
    first, *others = trainings.values()
    if first.callback is not None:
        raise ArgumentError("A callback is for one agent. Train each on its own.")
    if len({training.folder for training in trainings.values()}) < len(trainings):
        raise UserError(f"{', '.join(trainings)}: expected runs of different names. Name each once, and set no `name`.")
    if any(training.baselines_folder != first.baselines_folder for training in others):
        raise UserError(f"{', '.join(trainings)}: expected configs with the same [params]. Train each on its own.")

    baselines = _shared_baselines(first)
    options = EngineOptions(first.engine, first.address, first.processes)
    engine = engine_for_runs(options, [training.config.train for training in trainings.values()])
    if engine is None:
        for training in trainings.values():
            training.run(baselines)
    else:
        n_spare = 0 if first.engine == "ray" else max((first.processes or default_processes()) - len(trainings), 0)
        n_spare //= sum(training.shares_out_work for training in trainings.values()) or 1
        runs = {name: partial(_run_in_worker, training, baselines, n_spare) for name, training in trainings.items()}
        train_side_by_side(runs, first.config, engine, first.out)
    return baselines or Baselines()


def _shared_baselines(training: Training) -> Baselines | None:
    """Return the baselines; None if they fail. Each run then tries again after checking the problem, and says why."""
    if training.progress:
        report_console(stderr=True).print("Running the baselines on the validation instances first.")

    try:
        with preserve_rng_state():
            (baselines,) = start_baselines(Validation.of(training.config), training.cache_folder)
    except WriteError:
        raise
    except Exception:
        return None
    return baselines


def _run_in_worker(training: Training, baselines: Baselines | None, n_spare_processes: int) -> Path:
    """Train a run in a worker. An agent that shares out its own work gets the processes that no run has."""
    n_processes = 1 + n_spare_processes * training.shares_out_work
    return replace(training, processes=n_processes, engine="local", address=None).run(baselines).folder
