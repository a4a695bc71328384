"""Choice of an algorithm's policy class from a config."""

import inspect
from typing import Any

from sb3_contrib.common.maskable.policies import MaskableActorCriticPolicy
from sb3_contrib.qrdqn.policies import QRDQNPolicy
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import ActorCriticPolicy, BasePolicy
from stable_baselines3.dqn.policies import DQNPolicy
from torch import nn, optim

from allocenv.agents.sb3.params import DEFAULT_WIDTH, PolicyParams
from allocenv.agents.sb3.policies import SetPolicy, SetQPolicy, SetQuantilePolicy
from allocenv.utils.imports import import_subclass, is_import_path

# An algorithm's own "MlpPolicy" -> the set policy with the same interface.
SET_POLICIES = {
    ActorCriticPolicy: SetPolicy,
    MaskableActorCriticPolicy: SetPolicy,
    DQNPolicy: SetQPolicy,
    QRDQNPolicy: SetQuantilePolicy,
}


def choose_policy(algorithm: type[BaseAlgorithm], params: PolicyParams) -> tuple[Any, dict[str, Any]]:
    """Return the policy class that the config asks for, and its arguments.

    Raises:
        ValueError: the policy is unknown, or `width` is given for a policy that has none.
    """
    policy_class = _policy_class(algorithm, params.policy)
    arguments = {name: _resolve(value) for name, value in params.policy_kwargs.items()}

    is_set_policy = issubclass(policy_class, tuple(SET_POLICIES.values()))
    if is_set_policy or "width" in inspect.signature(policy_class).parameters:
        return policy_class, {"width": params.width, **arguments}
    if params.width != DEFAULT_WIDTH:
        raise ValueError(
            f"agent_params.width: found {params.width}, but {policy_class.__name__} takes no width. "
            "Leave it out, and set the size in agent_params.policy_kwargs."
        )
    return policy_class, arguments


def _policy_class(algorithm: type[BaseAlgorithm], name: str | None) -> Any:
    aliases = algorithm.policy_aliases
    if name is None and aliases.get("MlpPolicy") in SET_POLICIES:
        return SET_POLICIES[aliases["MlpPolicy"]]
    if name is not None and is_import_path(name):
        return import_subclass(name, BasePolicy)

    for_dictionaries = [alias for alias in aliases if alias.startswith("MultiInput")]
    if name is None and for_dictionaries:
        return aliases[for_dictionaries[0]]
    if name in for_dictionaries:
        return aliases[name]
    raise ValueError(
        f"agent_params.policy: found {name!r}, expected {' or '.join([*for_dictionaries, 'module:Class'])}."
    )


def _resolve(value: Any) -> Any:
    if isinstance(value, str) and is_import_path(value):
        return import_subclass(value, nn.Module, optim.Optimizer)
    return value
