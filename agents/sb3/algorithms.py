"""The agents for Stable-Baselines3's algorithms. Its own have short names, and a user's is named as `module:Class`."""

from functools import cache

from sb3_contrib import QRDQN, TRPO, RecurrentPPO
from stable_baselines3 import A2C, DQN
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.off_policy_algorithm import OffPolicyAlgorithm
from stable_baselines3.common.on_policy_algorithm import OnPolicyAlgorithm

from allocenv.agents.base import Trainable
from allocenv.agents.sb3.algorithm_choice import validate_methods
from allocenv.agents.sb3.arguments import make_params_class
from allocenv.agents.sb3.off_policy import OffPolicyAgent
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.agents.sb3.params import PPOSettings
from allocenv.agents.sb3.ppo import LOSS_METHODS, PPO, MaskablePPO
from allocenv.utils.code.imports import import_subclass
from allocenv.utils.errors import UserError


class PPOAgent(PPOSettings, OnPolicyAgent):
    """PPO. The algorithm ignores action masks, but its default policy reads them from the observation.

    Source: Schulman et al., "Proximal Policy Optimization Algorithms", 2017.
    """

    algorithm = PPO


class MaskablePPOAgent(PPOSettings, OnPolicyAgent):
    """PPO that masks illegal actions, whatever its policy.

    Source: Huang and Ontanon, "A Closer Look at Invalid Action Masking in Policy Gradient Algorithms", 2022.
    """

    algorithm = MaskablePPO


def agent_for(path: str) -> type[Trainable]:
    """Return the agent `module:Class`. If that class is an algorithm, return an agent that trains it.

    Raises:
        UserError: it is neither an agent nor an on- or off-policy algorithm, or it has a method that is never called.
    """
    named_class: type = import_subclass(path, OnPolicyAlgorithm, OffPolicyAlgorithm, Trainable)
    if not issubclass(named_class, Trainable):
        validate_methods(named_class)
        return _make_agent_class(named_class)  # type: ignore[arg-type]  # classes are hashable

    if not hasattr(named_class, "Params"):
        raise UserError(f"{path}: expected a subclass of a built-in agent, such as allocenv.TwoStageAgent.")

    for method in (*LOSS_METHODS, "train", "learn"):
        if issubclass(named_class, OnPolicyAgent) and hasattr(named_class, method):
            raise UserError(
                f"{path} defines {method}(), which is a method of the algorithm and not of the agent. "
                "Define it in a subclass of allocenv.PPO or allocenv.MaskablePPO, named as agent_params.algorithm."
            )
    return named_class


@cache  # configs compare equal only if their Params have the same class
def _make_agent_class(algorithm: type[BaseAlgorithm]) -> type[Trainable]:
    base_class = OnPolicyAgent if issubclass(algorithm, OnPolicyAlgorithm) else OffPolicyAgent
    attributes = {"algorithm": algorithm, "Params": make_params_class(algorithm)}
    return type(f"{algorithm.__name__}Agent", (base_class,), attributes)


A2CAgent = _make_agent_class(A2C)
TRPOAgent = _make_agent_class(TRPO)
RecurrentPPOAgent = _make_agent_class(RecurrentPPO)
DQNAgent = _make_agent_class(DQN)
QRDQNAgent = _make_agent_class(QRDQN)
