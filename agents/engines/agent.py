"""Agent that runs PPO on a cluster and everything else locally.

Its state is that of the local agent, so a run can start on one engine and continue on the other.
"""

import copy
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, ClassVar

from ray.exceptions import RayError
from stable_baselines3.common.logger import Logger

from allocenv.agents.acting import Agent
from allocenv.agents.base import Phase, Trainable
from allocenv.agents.config import RunConfig
from allocenv.agents.engines.rllib import RolloutPPO, build_algorithm
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.agents.sb3.params import PPOParams
from allocenv.core import Problem
from allocenv.core.rollout import Policy

AGENTS = ("two_stage", "ppo", "maskable_ppo")  # agents that train with PPO
TRIES = 3  # attempts at a unit, each with fresh learners


class RayAgent(Trainable):
    """Agent of a config whose PPO is distributed over a cluster.

    Each unit of PPO is a rollout by `runners` and an update by `learners`. Weights and optimiser state return to the
    local agent after every unit; it alone saves, evaluates and loads them. The runners' environments are not saved: a
    resumed training starts fresh episodes.
    """

    Params: ClassVar[type[Any]] = PPOParams  # base class of the Params of all supported agents

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger, runners: int, learners: int) -> None:
        expect_shares(config, runners, learners)
        self.config = config
        self.runners, self.learners = runners, learners
        self.local: OnPolicyAgent = agent_class(config.agent)(config, problem, logger)
        self._algorithm: RolloutPPO | None = None

    @property
    def phases(self) -> tuple[Phase, ...]:
        """Phases of the local agent; the last one, PPO, runs on the cluster."""
        *before, ppo = self.local.phases
        return (*before, replace(ppo, run_iteration=self.run_iteration))

    def run_iteration(self) -> None:
        """Collect a rollout and update on it; retry with fresh learners if one is lost."""
        model, params = self.local.model, self.config.agent_params
        steps = model.num_timesteps + params.n_steps * self.config.train.n_envs
        model._update_current_progress_remaining(steps, self.config.train.total_steps)
        rate = model.lr_schedule(model._current_progress_remaining)
        figures, episodes = self._iterate(rate)
        model.num_timesteps = steps
        model._n_updates += params.n_epochs
        model.ep_info_buffer.extend(episodes)
        for name, value in {**figures, "learning_rate": rate}.items():
            model.logger.record(f"train/{name}", value)
        self.local.log_episodes()

    def metrics(self) -> dict[str, float]:
        return self.local.metrics()

    def policy(self) -> Policy:
        return self.local.policy()

    def actor(self) -> Agent:
        return self.local.actor()

    def state_dict(self) -> dict[str, Any]:
        return self.local.state_dict()

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self._stop()
        self.local.load_state_dict(saved)

    def weights(self) -> Mapping[str, Any]:
        return self.local.weights()

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        self._stop()
        self.local.load_weights(weights)

    def cpu_seconds(self) -> float:
        """Return the CPU seconds that the runners have used so far."""
        return self._algorithm.cpu_seconds() if self._algorithm is not None else 0.0

    def close(self) -> None:
        self._stop()
        self.local.close()

    def _iterate(self, learning_rate: float) -> tuple[dict[str, float], list[Any]]:
        policy = self.local.model.policy
        for left in reversed(range(TRIES)):
            try:
                if self._algorithm is None:
                    self._algorithm = self._begin()
                figures, episodes = self._algorithm.iterate(policy.state_dict(), learning_rate)
                weights, optimizer = self._algorithm.state()
            except RayError:
                self._stop()
                if not left:
                    raise
            else:
                policy.load_state_dict(weights)
                policy.optimizer.load_state_dict(copy.deepcopy(optimizer))
                break
        return figures, episodes

    def _begin(self) -> RolloutPPO:
        """Start runners and learners from the local agent's weights and optimiser state."""
        model = self.local.model
        algorithm = build_algorithm(self.config, int(model.num_timesteps), self.runners, self.learners)
        algorithm.take_over(model.policy.state_dict(), model.policy.optimizer.state_dict())
        return algorithm

    def _stop(self) -> None:
        if self._algorithm is not None:
            self._algorithm.stop()
            self._algorithm = None


def expect_shares(config: RunConfig, runners: int, learners: int) -> None:
    """Raise ValueError if the agent does not train on a cluster or its work cannot be split evenly."""
    if config.agent not in AGENTS:
        expected = f"an agent among {', '.join(AGENTS)}, got {config.agent!r}, which trains with --engine local"
        raise ValueError(f"--engine ray: expected {expected}.")
    n_envs, params = config.train.n_envs, config.agent_params
    if n_envs % runners:
        raise ValueError(f"--env-runners: expected a divisor of train.n_envs, {n_envs}, got {runners}.")
    for name, size in (("n_steps * n_envs", params.n_steps * n_envs), ("batch_size", params.batch_size)):
        if learners > 1 and size % learners:
            raise ValueError(f"--learners: expected a divisor of {name}, {size}, got {learners}.")
