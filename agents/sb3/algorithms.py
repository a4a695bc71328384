"""The agents for Stable-Baselines3's algorithms: two are built in, and any other can be named as `module:Class`."""

from functools import cache

from sb3_contrib import MaskablePPO
from stable_baselines3 import PPO
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.off_policy_algorithm import OffPolicyAlgorithm
from stable_baselines3.common.on_policy_algorithm import OnPolicyAlgorithm

from allocenv.agents.base import Trainable
from allocenv.agents.sb3.off_policy import OffPolicyAgent
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.agents.sb3.params import SetPPOParams, is_from_sb3, make_params_class
from allocenv.utils.errors import UserError
from allocenv.utils.imports import import_subclass


class PPOAgent(OnPolicyAgent):
    """PPO. The algorithm ignores action masks, but its default policy reads them from the observation.

    Source: Schulman et al., "Proximal Policy Optimization Algorithms", 2017.
    """

    algorithm = PPO
    Params = SetPPOParams


class MaskablePPOAgent(OnPolicyAgent):
    """PPO that masks illegal actions, whatever its policy.

    Source: Huang and Ontanon, "A Closer Look at Invalid Action Masking in Policy Gradient Algorithms", 2022.
    """

    algorithm = MaskablePPO
    Params = SetPPOParams


def agent_for(path: str) -> type[Trainable]:
    """Return the class of the agent that trains the algorithm `module:Class`.

    Raises:
        UserError: it is not an on- or off-policy algorithm, or it overrides `learn`, which would never be called.
    """
    algorithm = import_subclass(path, OnPolicyAlgorithm, OffPolicyAlgorithm)
    if not is_from_sb3(algorithm.learn):
        raise UserError(
            f"{path} overrides learn(), which allocenv does not call. Override train() or collect_rollouts(), "
            "or call learn() yourself and pass the model to allocenv.evaluate."
        )
    return _make_agent_class(algorithm)


@cache  # configs compare equal only if their Params have the same class
def _make_agent_class(algorithm: type[BaseAlgorithm]) -> type[Trainable]:
    base_class = OnPolicyAgent if issubclass(algorithm, OnPolicyAlgorithm) else OffPolicyAgent
    attributes = {"algorithm": algorithm, "Params": make_params_class(algorithm)}
    return type(f"{algorithm.__name__}Agent", (base_class,), attributes)
