"""The table [agent_params] of Stable-Baselines3 algorithms."""

import inspect
from dataclasses import asdict, dataclass, field, make_dataclass
from typing import Any

from sb3_contrib import MaskablePPO
from stable_baselines3 import PPO
from stable_baselines3.common.off_policy_algorithm import OffPolicyAlgorithm

from allocenv.agents.config import in_range

WIDTH = 64
BUFFER_SIZE = 50_000  # SB3's million observations of a cluster would take 60 GB
UNIT_STEPS = 1_000  # of an off-policy algorithm, between two chances to evaluate or save the run

# Arguments of an algorithm that other parts of a config determine, or that `train` has no use for.
_RESERVED = {"self", "policy", "env", "learning_rate", "policy_kwargs", "seed", "device", "verbose", "tensorboard_log"}
_RANGES: dict[str, tuple[float, float]] = {
    "n_steps": (1, 1e6),
    "batch_size": (2, 1e7),
    "n_epochs": (1, 1e4),
    "width": (1, 1e4),
    "gamma": (0, 1),
    "gae_lambda": (0, 1),
    "clip_range": (1e-9, 1e3),
    "ent_coef": (0, 1e3),
    "vf_coef": (0, 1e3),
    "max_grad_norm": (1e-9, 1e9),
    "target_kl": (1e-9, 1e3),
    "buffer_size": (1, 1e8),
    "learning_starts": (0, 1e9),
    "tau": (0, 1),
    "train_freq": (1, 1e6),
    "gradient_steps": (-1, 1e6),  # -1: as many as steps were taken
    "target_update_interval": (1, 1e9),
    "exploration_fraction": (0, 1),
    "exploration_final_eps": (0, 1),
    "unit_steps": (1, 1e7),
}


def expect_ranges(params: object) -> None:
    """Raise ValueError if a field listed in `_RANGES` is out of range."""
    for name, (low, high) in _RANGES.items():
        if isinstance(getattr(params, name, None), int | float):
            in_range(params, name, low, high)


@dataclass(frozen=True)
class PPOParams:
    """PPO hyperparameters under SB3's names; `width` is that of the network."""

    n_steps: int = 128
    batch_size: int = 256
    n_epochs: int = 4
    gamma: float = 0.99
    gae_lambda: float = 0.95
    clip_range: float = 0.2
    normalize_advantage: bool = True
    ent_coef: float = 0.0
    vf_coef: float = 0.5
    max_grad_norm: float = 0.5
    target_kl: float | None = None
    width: int = WIDTH

    def __post_init__(self) -> None:
        expect_ranges(self)


@dataclass(frozen=True)
class PolicyParams:
    """Choice of the network: by default a set policy of this `width`.

    Args:
        policy: an SB3 policy class as `module:Class`, or one of SB3's aliases, such as `MultiInputPolicy`.
        policy_kwargs: its arguments; classes among them are written as `module:Class`.
    """

    width: int = WIDTH
    policy: str | None = None
    policy_kwargs: dict[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        expect_ranges(self)


@dataclass(frozen=True)
class SetPPOParams(PolicyParams, PPOParams):
    """Hyperparameters of the agents `ppo` and `maskable_ppo`."""


def algorithm_parameters(algorithm: type) -> dict[str, inspect.Parameter]:
    """Return the arguments that a config can pass to an algorithm, including those it passes on by `**kwargs`.

    Where PPO or MaskablePPO declares an argument, the default is that of `PPOParams`. A subclass then differs from the
    built-in agent only in what it changes itself.
    """
    parameters: dict[str, inspect.Parameter] = {}
    for owner in algorithm.__mro__:
        if "__init__" not in vars(owner):
            continue

        defaults = asdict(PPOParams()) if owner in (PPO, MaskablePPO) else {}
        if owner.__module__.startswith(("stable_baselines3.", "sb3_contrib.")):
            defaults["buffer_size"] = BUFFER_SIZE

        signature = inspect.signature(vars(owner)["__init__"]).parameters
        for name, parameter in signature.items():
            is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
            if not (is_variadic or name in _RESERVED or name.startswith("_")):
                parameters.setdefault(name, parameter.replace(default=defaults.get(name, parameter.default)))

        if not any(parameter.kind is parameter.VAR_KEYWORD for parameter in signature.values()):
            break

    return parameters


def params_class(algorithm: type) -> type[PolicyParams]:
    """Return a dataclass with a field for each argument of the algorithm."""
    fields = [(name, *_type_and_default(parameter)) for name, parameter in algorithm_parameters(algorithm).items()]
    if issubclass(algorithm, OffPolicyAlgorithm):
        fields.append(("unit_steps", int, UNIT_STEPS))
    return make_dataclass(f"{algorithm.__name__}Params", fields, bases=(PolicyParams,), frozen=True)


def _type_and_default(parameter: inspect.Parameter) -> tuple[Any, Any]:
    """Return the type and the default of an argument in a config; a default of None leaves it to the algorithm."""
    default = parameter.default
    if not isinstance(default, bool | int | float | str):
        return bool | int | float | str | dict[str, Any] | tuple[float, ...] | None, None
    if type(default) is int and parameter.annotation not in (int, "int"):  # such as `weight=1`
        return int | float, default
    return type(default), default
