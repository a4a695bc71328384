"""The checks before a training writes or deletes anything: every setting is either used or refused."""

from contextlib import closing

from stable_baselines3.common.logger import Logger

from allocenv.agents.base import Trainable, Weights, build_agent
from allocenv.agents.config import ConfigError, RunConfig, TrainConfig
from allocenv.agents.loading import load
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.model import SB3Model
from allocenv.agents.trained import TrainedAgent
from allocenv.agents.weights import match_weights
from allocenv.core import Problem


def dry_run(config: RunConfig, problem: Problem, is_resumed: bool) -> Weights | None:
    """Build the config's agent once, to find invalid settings.

    Returns:
        The weights of the config's `init`; None if it has none, or if the run is resumed from a checkpoint.

    Raises:
        ValueError: a setting is invalid or would have no effect, or the weights do not fit the agent.
    """
    _reject_unused_settings(config)

    silent_logger = Logger(folder=None, output_formats=[])
    with closing(build_agent(config, problem, silent_logger)) as agent:
        _ = agent.phases  # an agent checks some settings, such as those of imitation, only when it builds its phases

        if config.init is None or is_resumed:
            return None

        weights = _read_weights(config.init)
        try:
            return match_weights(weights, agent.weights())
        except ValueError as error:
            expected = f"weights of the same agent, network and features as in this config ({error})"
            raise ConfigError(config.name, "init", config.init, expected) from None


def _reject_unused_settings(config: RunConfig) -> None:
    trainable_class: type[Trainable] = agent_class(config.agent)
    defaults = TrainConfig()

    for name in trainable_class.unused_settings:
        value = getattr(config.train, name)
        if value != getattr(defaults, name):
            raise ConfigError(config.name, f"train.{name}", value, f"none: the agent {config.agent} does not use it")


def _read_weights(source: str) -> Weights:
    agent = load(source)
    if isinstance(agent, TrainedAgent):
        return agent.weights
    if isinstance(agent, SB3Model):
        return agent.network.state_dict()
    raise ValueError(f"init: expected a run, a checkpoint, pretrained weights or an SB3 model, got {source!r}.")
