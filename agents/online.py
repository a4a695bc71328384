"""Agents that learn online inside a problem's simulator, such as Sibyl, Harmonia and `page_value`.

Their networks are tiny and act millions of times, so the problem compiles them with its simulator: see `OnlineLearner`.
Training lets one set of weights go through many episodes. An evaluation starts from them, and goes on learning.
"""

from dataclasses import asdict
from typing import Any

import numpy as np
import torch
from stable_baselines3.common.logger import Logger

from allocenv.agents.acting.agent import Agent
from allocenv.agents.base import Trainable
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.files.weights import Weights
from allocenv.agents.online_params import OnlineSettings, PageValueSettings
from allocenv.core import Problem
from allocenv.core.solving.rollout import Policy
from allocenv.problems.registry import spec_of
from allocenv.utils.errors import UserError


class OnlineAgent(OnlineSettings, Trainable):
    """The problem's `OnlineLearner` that the config names as its agent. One iteration is one episode."""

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


class PageValueAgent(PageValueSettings, OnlineAgent):
    """`page_value`, which forecasts the uses of pages, and so has other hyperparameters than a Q-learner."""
