"""The settings of the agents that learn online. This module does not import torch."""

from dataclasses import dataclass
from typing import Annotated, Any, ClassVar

from msgspec import Meta

from allocenv.agents.config.bounds import Coefficient, Size, Threshold, UnitInterval
from allocenv.agents.registry import AgentSettings


@dataclass(frozen=True)
class OnlineParams:
    """The hyperparameters of Q-learning, for each of the agent's networks. None stands for the paper's value.

    Args:
        learning_rate: Adam's step size; 0 switches learning off.
        gamma: the discount factor.
        epsilon: the probability of a random action.
        batch_size: the number of transitions in a gradient step.
        gradient_steps: the number of gradient steps in a training round.
    """

    learning_rate: UnitInterval | None = None
    gamma: Annotated[float, Meta(ge=0, lt=1)] | None = None
    epsilon: UnitInterval | None = None
    batch_size: Size | None = None
    gradient_steps: Size | None = None


@dataclass(frozen=True)
class PageValueParams:
    """The settings of `page_value`. None stands for the value that suits what moves cost on the system.

    Args:
        learning_rate: Adam's step size; 0 switches learning off.
        batch_size: the number of examples in each network's gradient step.
        horizon: the time in which the discount of a later use falls to 1 / e. Its unit is the time in which requests
            access as many pages as the fastest device holds.
        write_weight: what a later write of a page counts, and all uses after it, if a later read counts 1.
        read_margin: the expected uses that a read needs, beyond the price of its room, to move up.
        victim_weight: the weight of what recently evicted pages were worth, in the price of room.
        eviction_weight: the weight of the time to evict, in that price and in the choice of victims.
    """

    learning_rate: UnitInterval | None = None
    batch_size: Size | None = None
    horizon: Threshold | None = None
    write_weight: UnitInterval | None = None
    read_margin: Coefficient | None = None
    victim_weight: Coefficient | None = None
    eviction_weight: Coefficient | None = None


class OnlineSettings(AgentSettings):
    """The part of `OnlineAgent` that is needed to read its config."""

    Params: ClassVar[type[Any]] = OnlineParams
    unused_settings = (
        "n_envs",
        "learning_rate",
        "learning_rate_decay",
        "reward_scale",
        "device",
        "num_threads",
        "env_threads",
    )


class PageValueSettings(OnlineSettings):
    """The part of `PageValueAgent` that is needed to read its config."""

    Params = PageValueParams
