"""Saving a training's state in its run folder, and restoring it."""

import logging
from dataclasses import replace
from pathlib import Path
from typing import Any

from allocenv.agents.base import EPISODES, Trainable
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.data.training_data import RunData
from allocenv.agents.files.checkpoint import (
    CheckpointHeader,
    Checkpoints,
    LoadedCheckpoint,
    read_header,
    validate_header,
    validate_shapes,
)
from allocenv.agents.files.runs import CHECKPOINTS_FOLDER
from allocenv.agents.nn.random_state import get_rng_state, set_rng_state
from allocenv.agents.run_code import code_of
from allocenv.agents.training import run_dir
from allocenv.agents.training.history import ValidationHistory
from allocenv.core import Problem
from allocenv.problems.environment_ids import recorded_id

_log = logging.getLogger(__name__)


def load_resumable(checkpoints: Checkpoints) -> LoadedCheckpoint:
    """Read the newest intact checkpoint, if there is one. Raises InputError if no training can resume from any."""
    loaded = checkpoints.load_newest()
    if loaded.state is not None and "agent" not in loaded.state:
        statement = "this run has kept only its weights, so it cannot be resumed"
        raise ConfigError.saying(str(checkpoints.folder.parent), f"{statement}. Use it as `init` of another run")
    return loaded


class Saver:
    """The checkpoints of one session. The constructor reads the newest intact one, from which the session resumes.

    Args:
        config: the training configuration.
        data: the roles of its data.
        problem: the problem that is trained on.
        folder: the run folder.
        weights_only: whether checkpoints leave out all but the weights.

    Attributes:
        earlier_version: the version of allocenv that has written the checkpoint, unless it is this one.
        earlier_environment: the id that the environment had then, unless it still has it.

    Raises:
        CheckpointError: all checkpoints are damaged, or they belong to another run.
    """

    def __init__(self, config: RunConfig, data: RunData, problem: Problem, folder: Path, weights_only: bool) -> None:
        self.config = config
        self.data = data
        self.problem = problem
        self.folder = folder
        self.weights_only = weights_only

        self.checkpoints = Checkpoints(folder / CHECKPOINTS_FOLDER, config.train.keep_checkpoints)
        self.resumed = load_resumable(self.checkpoints)
        self.saved_step: int | None = None  # the step of the last checkpoint
        self.code = code_of(config)  # now, since the files may be edited before the session is recorded
        self._is_recorded = False  # whether the config and the manifest describe this session
        self.earlier_version: str | None = None
        self.earlier_environment: str | None = None

        if self.resumed.folder is not None:
            header = read_header(self.resumed.folder)
            self.earlier_version = run_dir.other_version(run_dir.session_of(folder, header.step))
            validate_header(self.resumed.folder, header, self._header(header.step), self.earlier_version)
            self.saved_step = header.step

            if (trained_on := recorded_id(header.environment, config.environment)) != config.environment:
                self.earlier_environment = trained_on

            if not run_dir.recorded_code(folder):
                _log.warning("Warning: %s has no record of its code, so an edit cannot be noticed.", folder)

    def restore(self, agent: Trainable) -> ValidationHistory:
        """Put the agent and the global generators into their saved state, if there is one. Return the history."""
        checkpoint, state, _ = self.resumed
        history = ValidationHistory(
            is_fine_tuning=self.config.init is not None, has_own_reward=self.problem.shapes_reward
        )
        if checkpoint is None or state is None:
            return history

        validate_shapes(checkpoint, state["weights"], agent.weights(), self.earlier_version)
        agent_state = _without_episodes(state["agent"]) if self.earlier_environment else state["agent"]
        agent.load_state_dict({"weights": state["weights"], **agent_state})
        set_rng_state(state["random"])

        self.resumed = self.resumed._replace(state=None)  # the state can be as large as a replay buffer
        if self.earlier_environment:
            return replace(history, evaluations=state["history"], n_outdated=len(state["history"]), prefer_last=True)

        return replace(
            history,
            evaluations=state["history"],
            n_outdated=state.get("n_outdated", 0),
            best_objectives=state["best_objectives"],
            prefer_last=read_header(checkpoint).prefer_last,
        )

    def begin_session(self) -> None:
        """Record a new run. A resumed one waits for its first checkpoint, so that it changes nothing without work."""
        if self.resumed.folder is None or not run_dir.has_record(self.folder):
            self._record_session()

    def state_of(self, agent: Trainable) -> dict[str, Any]:
        """Return the state for `save`. It shares memory with the agent."""
        if self.weights_only:
            return {"weights": agent.weights()}

        agent_state = agent.state_dict()
        return {
            "weights": agent_state.pop("weights"),  # stored separately, so that inference need not read the rest
            "agent": agent_state,
            "random": get_rng_state(),
        }

    def save(self, step: int, state: dict[str, Any], history: ValidationHistory, is_best: bool) -> None:
        """Write the checkpoint of a step."""
        header = self._header(step)._replace(prefer_last=history.prefer_last)
        results = {
            "history": history.evaluations,
            "n_outdated": history.n_outdated,
            "best_objectives": history.best_objectives,
        }

        self._record_session()
        self.checkpoints.save(header, state if self.weights_only else state | results, is_best)
        self.saved_step = step

    def _record_session(self) -> None:
        if not self._is_recorded:
            run_dir.record_session(self.folder, self.config, self.data, self.code, self.resumed.folder)
            self._is_recorded = True

    def _header(self, step: int) -> CheckpointHeader:
        config = self.config
        return CheckpointHeader(config.problem, config.agent, self.problem.sizes, step, environment=config.environment)


def _without_episodes(state: Any) -> Any:
    """Return an agent's state with None for the running episodes, those of its shards and variants included."""
    if isinstance(state, list):
        return [_without_episodes(element) for element in state]
    if type(state) is dict:
        return {key: None if key == EPISODES else _without_episodes(value) for key, value in state.items()}
    return state
