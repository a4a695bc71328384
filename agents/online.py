"""Agents that learn online inside a problem's simulator, such as Sibyl, Harmonia and `page_value`.

Their networks are tiny and act millions of times, so the problem compiles them with its simulator: see `OnlineLearner`.
Training lets one set of weights go through many episodes. An evaluation starts from them, and goes on learning.
"""

from dataclasses import asdict, dataclass
from typing import Annotated, Any, ClassVar

import numpy as np
import torch
from msgspec import Meta
from stable_baselines3.common.logger import Logger

from allocenv.agents.acting.agent import Agent
from allocenv.agents.base import Trainable
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.bounds import Coefficient, Size, Threshold, UnitInterval
from allocenv.agents.files.weights import Weights
from allocenv.core import Problem
from allocenv.core.solving.rollout import Policy
from allocenv.problems.registry import spec_of
from allocenv.utils.errors import UserError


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


class OnlineAgent(Trainable):
    """The problem's `OnlineLearner` that the config names as its agent. One iteration is one episode."""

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
    bypasses_environment = True

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        super().__init__(config, problem, logger)

        learners = spec_of(problem).online_learners
        if config.agent not in learners:
            raise ConfigError(config.name, "agent", config.agent, f"another agent: {config.problem} does not have it")

        settings = {name: value for name, value in asdict(config.agent_params).items() if value is not None}
        self.learner = learners[config.agent](problem, config.seed, settings)
        self.n_episodes = 0
        self.n_steps = 0
        self._last_metrics: dict[str, float] = {}

    @property
    def steps_done(self) -> int:
        return self.n_steps

    def run_iteration(self) -> None:
        """Learn from one new episode, and log its metrics."""
        rng = np.random.default_rng([self.config.seed, self.n_episodes])
        n_steps, self._last_metrics, losses = self.learner.train_episode(rng)
        self.n_episodes += 1
        self.n_steps += n_steps

        for name, value in self._last_metrics.items():
            self.logger.record(f"rollout/{name}", value)
        for name, value in losses.items():
            self.logger.record(f"train/{name}", value)

    def metrics(self) -> dict[str, float]:
        return self._last_metrics

    def policy(self) -> Policy:
        return self.learner.policy()

    def actor(self) -> Agent:
        raise UserError(
            f"{self.config.name}: `{self.config.agent}` learns inside the simulator, so it has no `predict`. "
            "Pass it to allocenv.evaluate."
        )

    def state_dict(self) -> dict[str, Any]:
        optimizer = {name: array.copy() for name, array in self.learner.optimizer_state.items()}
        return {"weights": self.weights(), "optimizer": optimizer, "episodes": self.n_episodes, "steps": self.n_steps}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.load_weights(saved["weights"])
        for name, array in self.learner.optimizer_state.items():
            array[:] = saved["optimizer"][name]
        self.n_episodes = saved["episodes"]
        self.n_steps = saved["steps"]

    def weights(self) -> Weights:
        return {name: torch.tensor(array) for name, array in self.learner.weights.items()}

    def load_weights(self, weights: Weights) -> None:
        for name, array in self.learner.weights.items():
            array[:] = weights[name].numpy()


class PageValueAgent(OnlineAgent):
    """`page_value`, which forecasts the uses of pages, and so has other hyperparameters than a Q-learner."""

    Params = PageValueParams
