"""The agents that a config can name. Their modules import torch, so each is loaded on demand."""

from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

from allocenv.agents.base import Trainable
from allocenv.core import Problem

if TYPE_CHECKING:
    from stable_baselines3.common.logger import Logger

    from allocenv.agents.config import RunConfig

AGENTS = {
    "two_stage": "allocenv.agents.two_stage.agent:TwoStageAgent",
    "generalist": "allocenv.agents.two_stage.generalist:GeneralistAgent",
    "maskable_ppo": "allocenv.agents.sb3.algorithms:MaskablePPOAgent",
    "ppo": "allocenv.agents.sb3.algorithms:PPOAgent",
    "preassign": "allocenv.agents.preassign.agent:PreassignAgent",
    "evolution": "allocenv.agents.evolution:EvolutionAgent",
}
FORMER_AGENTS = {"a2c": "stable_baselines3:A2C", "dqn": "stable_baselines3:DQN", "qr_dqn": "sb3_contrib:QRDQN"}
_SB3_FACTORY = "allocenv.agents.sb3.algorithms:agent_for"


def agent_class(name: str) -> Any:
    """Return the `Trainable` class of a built-in agent, or of an SB3 algorithm named `module:Class`.

    Raises:
        ValueError: the class cannot be imported, or is not an algorithm that `train` can run.
    """
    if name in AGENTS:
        return resolve_name(AGENTS[name])
    return resolve_name(_SB3_FACTORY)(name)


def build_agent(config: "RunConfig", problem: Problem, logger: "Logger") -> Trainable:
    """Build the config's agent in this process."""
    agent: Trainable = agent_class(config.agent)(config, problem, logger)
    return agent
