"""The settings of `preassign_sac`. This module does not import torch."""

from dataclasses import dataclass

from allocenv.agents.config.bounds import Coefficient, Size, Threshold, UnitInterval
from allocenv.agents.registry import AgentSettings
from allocenv.utils.errors import FieldError


@dataclass(frozen=True)
class SacParams:
    """Hyperparameters. Training steps are counted in episodes.

    Args:
        width: the number of units per hidden layer.
        replay_rounds: the capacity of the stage-one replay buffer, in rounds.
        replay_draws: the capacity of the stage-two replay buffer, in draws.
        learning_starts: the number of rounds to collect before the first update.
        batch_rounds: the stage-one minibatch size.
        batch_draws: the stage-two minibatch size.
        updates_per_round: the number of gradient steps per stage for each round played, in whichever environment.
        assign_rate_factor: the learning rate of stage one's actor, relative to `train.learning_rate`. An actor that is
            as fast as its critic follows the critic's early errors, and stops trying what would correct them.
        entropy: the entropy coefficient.
        tau: the soft update coefficient of the target network.
        tries: the number of pre-assignments tried per round during evaluation; the best is used.
    """

    width: Size = 64
    replay_rounds: Size = 1_000
    replay_draws: Size = 20_000
    learning_starts: Size = 100
    batch_rounds: Size = 32
    batch_draws: Size = 128
    updates_per_round: Threshold = 1.0
    assign_rate_factor: Threshold = 0.1
    entropy: Coefficient = 0.01
    tau: UnitInterval = 0.005
    tries: Size = 1

    def __post_init__(self) -> None:
        if self.learning_starts > self.replay_rounds:
            raise FieldError("learning_starts", f"at most replay_rounds, {self.replay_rounds}")


class SacSettings(AgentSettings):
    """The part of `SacAgent` that is needed to read its config."""

    Params = SacParams
    unused_settings = ("learning_rate_decay", "reward_scale", "device", "env_threads")
