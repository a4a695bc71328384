"""Checks before a training writes or deletes anything: every setting is used, or it is refused."""

from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

from stable_baselines3.common.logger import Logger

from allocenv.agents.base import build_agent
from allocenv.agents.config import ConfigError, RunConfig, TrainConfig
from allocenv.agents.loading import load
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.model import SB3Model
from allocenv.agents.trained import TrainedAgent
from allocenv.agents.training.checkpoint import Checkpoints
from allocenv.agents.weights import match_weights
from allocenv.core import Problem


def check_run(config: RunConfig, problem: Problem, folder: Path, resume: bool) -> Mapping[str, Any] | None:
    """Build the config's agent on trial; return the weights of `init` if the run is to start from them.

    Raises:
        ValueError: a setting is invalid or would have no effect, or the weights do not fit the agent.
    """
    _check_unused(config)

    is_resumed = resume and bool(Checkpoints(folder / "checkpoints").newest_first())
    with closing(build_agent(config, problem, Logger(None, []))) as agent:
        _ = agent.phases  # checks the settings of imitation
        if config.init is None or is_resumed:
            return None
        weights = _read_weights(config.init)
        try:
            return match_weights(weights, agent.weights())
        except ValueError as error:
            expected = f"weights of the same agent, network and features as in this config ({error})"
            raise ConfigError(config.name, "init", config.init, expected) from None


def _check_unused(config: RunConfig) -> None:
    for name in getattr(agent_class(config.agent), "unused_settings", ()):
        value = getattr(config.train, name)
        if value != getattr(TrainConfig, name):
            raise ConfigError(config.name, f"train.{name}", value, f"none: the agent {config.agent} does not use it")


def _read_weights(source: str) -> Mapping[str, Any]:
    agent = load(source)
    if isinstance(agent, TrainedAgent):
        return agent.weights
    if isinstance(agent, SB3Model):
        return agent.network.state_dict()
    raise ValueError(f"init: expected a run, a checkpoint, pretrained weights or an SB3 model, got {source!r}.")
