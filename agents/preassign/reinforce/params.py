"""The settings of `preassign`. This module does not import torch."""

from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from allocenv.agents.config.bounds import Coefficient, Size, Threshold
from allocenv.agents.registry import AgentSettings

#: A number of attempts that are each other's baseline.
GroupSize = Annotated[int, Meta(ge=2, le=10_000)]


@dataclass(frozen=True)
class ReinforceParams:
    """Hyperparameters. Training steps are counted in episodes.

    Args:
        width: the number of units per hidden layer.
        updates: the number of gradient steps after each batch of episodes.
        batch_rounds: the number of rounds in a gradient step.
        assignments: how often each of these rounds is pre-assigned.
        draws: how often the teams are drawn on each pre-assignment.
        assign_rate_factor: the learning rate of stage one, relative to `train.learning_rate`.
        entropy: the entropy coefficient.
        price_noise: how much the price of waiting is perturbed, in mean task values. It also sets the size of the
            price's steps, so it decays with the learning rate. With 0 the price stays 0, and every profitable team
            leaves at once, as in the paper.
        tries: the number of attempts at each round during evaluation; the best is used.
    """

    width: Size = 32
    updates: Size = 40
    batch_rounds: Size = 32
    assignments: GroupSize = 4
    draws: GroupSize = 2
    assign_rate_factor: Threshold = 0.3
    entropy: Coefficient = 0.01
    price_noise: Coefficient = 0.16
    tries: Size = 1


class ReinforceSettings(AgentSettings):
    """The part of `ReinforceAgent` that is needed to read its config."""

    Params = ReinforceParams
    unused_settings = ("reward_scale", "device", "env_threads")
