"""Selecting an agent's algorithm from a config. Whatever a subclass overrides is either used or refused."""

from typing import Any

import sb3_contrib
import stable_baselines3
from stable_baselines3.common.base_class import BaseAlgorithm

from allocenv.agents.sb3.arguments import algorithm_parameters, is_from_sb3
from allocenv.agents.sb3.ppo import LOSS_METHODS, PPO, MaskablePPO, PPOUpdate
from allocenv.utils.code.imports import import_path, import_subclass
from allocenv.utils.errors import UserError

#: A subclass of SB3's own class may take the place of ours, since both train alike.
_SB3_CLASSES: dict[type, type] = {PPO: stable_baselines3.PPO, MaskablePPO: sb3_contrib.MaskablePPO}

_COEFFICIENTS = {"value_loss": "vf_coef", "entropy_loss": "ent_coef"}


def choose_algorithm(agent_class: type[Any], params: Any) -> type[BaseAlgorithm]:
    """Return the class that `agent_params.algorithm` names, or else the agent's own.

    Raises:
        UserError: it does not suit the agent, or a part of it or of `algorithm_kwargs` would have no effect.
    """
    algorithm: type[BaseAlgorithm] = agent_class.algorithm
    if getattr(params, "algorithm", None) is not None:
        algorithm = import_subclass(params.algorithm, _SB3_CLASSES.get(algorithm, algorithm))

    built_in = built_in_algorithm(agent_class)
    if not issubclass(algorithm, _SB3_CLASSES.get(built_in, built_in)):
        expected = f"a subclass of {built_in.__name__}"
        raise UserError(f"{agent_class.__name__}.algorithm: expected {expected}, got {algorithm.__name__}.")

    if getattr(params, "sub_sampling_factor", 1) != 1 and is_from_sb3(algorithm.train):  # type: ignore[attr-defined]
        raise UserError("agent_params.sub_sampling_factor: TRPO cannot use it on a dictionary of arrays. Leave it out.")

    validate_methods(algorithm)
    _validate_coefficients(algorithm, params)
    _validate_kwargs(algorithm, params)
    return algorithm


def built_in_algorithm(agent_class: type[Any]) -> type[BaseAlgorithm]:
    """Return the algorithm that an agent has before any subclass replaces it."""
    algorithms: list[type[BaseAlgorithm]] = [cls.algorithm for cls in agent_class.__mro__ if hasattr(cls, "algorithm")]
    return algorithms[-1]


def validate_methods(algorithm: type[Any]) -> None:
    """Raise UserError if an algorithm has a method that would never be called."""
    path = import_path(algorithm)
    if not is_from_sb3(algorithm.learn):
        raise UserError(
            f"{path} overrides learn(), which allocenv does not call. Override train() or collect_rollouts(), "
            "or call learn() yourself and pass the model to allocenv.evaluate."
        )

    for method in LOSS_METHODS:
        if hasattr(algorithm, method) and is_from_sb3(algorithm.train):
            raise UserError(
                f"{path} defines {method}(), which Stable-Baselines3 does not call. "
                "Subclass allocenv.PPO or allocenv.MaskablePPO instead."
            )


def _validate_coefficients(algorithm: type[BaseAlgorithm], params: Any) -> None:
    if not issubclass(algorithm, PPOUpdate) or algorithm.loss is not PPOUpdate.loss:
        return

    for method, coefficient in _COEFFICIENTS.items():
        is_overridden = getattr(algorithm, method) is not getattr(PPOUpdate, method)
        if is_overridden and getattr(params, coefficient, None) == 0:
            needs_critic = method == "value_loss" and not getattr(params, "critic", True)
            setting = "critic=true" if needs_critic else f"{coefficient} above 0"
            raise UserError(
                f"{import_path(algorithm)} overrides {method}(), whose weight is 0. Set agent_params.{setting}."
            )


def _validate_kwargs(algorithm: type[BaseAlgorithm], params: Any) -> None:
    for name in getattr(params, "algorithm_kwargs", ()):
        key = f"agent_params.algorithm_kwargs.{name}"
        if hasattr(params, name):
            raise UserError(f"{key}: set it as agent_params.{name} instead.")
        if name not in algorithm_parameters(algorithm) or name.startswith("rollout_buffer"):
            raise UserError(f"{key}: {algorithm.__name__} has no such argument that a config can set.")
