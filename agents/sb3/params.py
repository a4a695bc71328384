"""The [agent_params] config table for Stable-Baselines3 algorithms. This module does not import torch."""

from dataclasses import dataclass, field
from typing import Annotated, Any

from msgspec import Meta

from allocenv.agents.config.bounds import Coefficient, Threshold, UnitInterval
from allocenv.agents.nn.layers import DEFAULT_WIDTH
from allocenv.agents.registry import AgentSettings

DEFAULT_SETTINGS = {"total_steps": 200_000, "n_envs": 32, "learning_rate_decay": True}
SOAP_LEARNING_RATE = 1e-2
ADAM_LEARNING_RATE = 1e-3  # also for an algorithm's own optimiser, and for a user's

Width = Annotated[int, Meta(ge=1, le=10_000)]
RolloutLength = Annotated[int, Meta(ge=1, le=1_000_000)]
BatchSize = Annotated[int, Meta(ge=2, le=10_000_000)]
EpochCount = Annotated[int, Meta(ge=1, le=10_000)]
GradientNorm = Annotated[float, Meta(ge=1e-9, le=1e9)]


@dataclass(frozen=True)
class PPOParams:
    """PPO's hyperparameters, under SB3's names where it has them.

    Args:
        n_steps: the steps of each environment in one rollout.
        batch_size: the steps in one minibatch.
        n_epochs: the passes over a rollout in one update.
        gamma: the discount factor.
        gae_lambda: the decay of the generalised advantage estimate. At 1, advantages come from whole returns.
        clip_range: how far an action's probability ratio may move from 1 before it is clipped.
        normalize_advantage: whether advantages are shifted and scaled to a mean of 0 and a standard deviation of 1.
        ent_coef: the weight of the entropy bonus.
        vf_coef: the weight of the critic's loss.
        max_grad_norm: the norm at which gradients are clipped.
        width: the number of units per hidden layer.
        optimizer: `soap`, `adam` or a torch optimiser as `module:Class`.
        target_kl: the divergence at which an update ends early. A run cannot store None, so 1000 stands for no limit.
        algorithm: a subclass of the agent's algorithm as `module:Class`, to train with in its place; see `ppo.py`.
        algorithm_kwargs: further arguments of its constructor.
    """

    n_steps: RolloutLength = 64
    batch_size: BatchSize = 256
    n_epochs: EpochCount = 2
    gamma: UnitInterval = 0.99
    gae_lambda: UnitInterval = 0.95
    clip_range: Threshold = 0.2
    normalize_advantage: bool = True
    ent_coef: Coefficient = 0.01
    vf_coef: Coefficient = 0.5
    max_grad_norm: GradientNorm = 1.0
    target_kl: Threshold = 0.1
    width: Width = DEFAULT_WIDTH
    optimizer: str = "soap"
    algorithm: str | None = None
    algorithm_kwargs: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class PolicyParams:
    """The choice of network. The default is a set policy; see `policies.py`.

    Args:
        width: the number of units per hidden layer.
        optimizer: `soap`, `adam` or a torch optimiser as `module:Class`; None for the algorithm's own.
        policy: an SB3 policy class as `module:Class`, or one of SB3's aliases, such as `MultiInputPolicy`.
        policy_kwargs: the policy's constructor arguments. Classes are written as `module:Class`.
    """

    width: Width = DEFAULT_WIDTH
    optimizer: str | None = None
    policy: str | None = None
    policy_kwargs: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class SetPPOParams(PPOParams, PolicyParams):  # type: ignore[misc]
    """The hyperparameters of the `ppo` and `maskable_ppo` agents."""


class SB3Settings(AgentSettings):
    """The settings of every agent that trains with Stable-Baselines3."""

    inherits_discount = True

    @classmethod
    def default_settings(cls, agent_params: Any) -> dict[str, Any]:
        learning_rate = SOAP_LEARNING_RATE if agent_params.optimizer == "soap" else ADAM_LEARNING_RATE
        return {**DEFAULT_SETTINGS, "learning_rate": learning_rate}


class PPOSettings(SB3Settings):
    """The settings of the `ppo` and `maskable_ppo` agents."""

    Params = SetPPOParams
