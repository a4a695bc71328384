"""The part of the pre-assign agent that does not depend on how it is trained."""

from collections.abc import Mapping, Sequence
from typing import Any

from stable_baselines3.common.logger import Logger
from stable_baselines3.common.utils import set_random_seed

from allocenv.agents.base import Trainable
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.files.step_unit import EPISODES, StepUnit
from allocenv.agents.preassign.actor import PreassignActor, PreassignNetwork
from allocenv.agents.preassign.observation import N_EXTRA_COLUMNS
from allocenv.core import Problem
from allocenv.core.batch import Batch
from allocenv.core.reporting.statistics import means_by_name
from allocenv.core.solving.rollout import Policy

SEED_STRIDE = 1_000_003  # seed offset per iteration; larger than any evaluation seed


class PreassignAgent(Trainable):
    """An agent that pre-assigns entities to tasks, then selects teams. A training step is a whole episode.

    A subclass builds the `network`, and plays one batch of episodes on fresh instances in each iteration. Its `Params`
    have a field `tries`.
    """

    bypasses_environment = True
    network: PreassignNetwork

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        if not hasattr(problem, "sends_teams"):
            raise ConfigError("config", "agent", config.agent, "another agent: this one is for the problem task")
        action = config.params_in_training.get("action", "team")
        if action != "entity":
            raise ConfigError("config", "params.action", action, f"'entity' for the agent {config.agent}")

        super().__init__(config, problem, logger)

        set_random_seed(config.seed)
        self.batch = Batch(problem, config.train.n_envs, config.seed)
        self.n_features = problem.sizes.slot_features - N_EXTRA_COLUMNS
        self.iterations = 0
        self.n_decisions = 0
        self._last_metrics: dict[str, float] = {}

    @classmethod
    def decisions_per_step(cls, problem: Problem) -> float:
        return problem.max_steps

    @classmethod
    def step_unit(cls, problem: Problem) -> StepUnit:
        return StepUnit(EPISODES)

    @property
    def steps_done(self) -> int:
        """The number of training episodes so far."""
        return self.iterations * self.batch.n

    @property
    def decisions_done(self) -> int:
        return self.n_decisions

    @property
    def iteration_seed(self) -> int:
        """The seed of the current iteration. A resumed run derives the same one."""
        return self.config.seed + SEED_STRIDE * (self.iterations + 1)

    def finish_iteration(self, losses: Sequence[dict[str, float]]) -> None:
        """Count the iteration, and log the means of its finished episodes and of the losses of its updates."""
        self.iterations += 1

        episode_metrics = means_by_name([self.problem.metrics(self.batch.state, row) for row in range(self.batch.n)])
        for name, value in episode_metrics.items():
            self.logger.record(f"rollout/{name}", value)
        for name, value in means_by_name(losses).items():
            self.logger.record(f"loss/{name}", value)
        self._last_metrics = {"objective": episode_metrics["objective"]}

    def metrics(self) -> dict[str, float]:
        return self._last_metrics

    def policy(self) -> Policy:
        return self.actor().policy(self.problem)

    def actor(self) -> PreassignActor:
        return PreassignActor(self.network, self.config.agent_params.tries)

    def state_dict(self) -> dict[str, Any]:
        return {"weights": self.weights(), "units": self.iterations, "decisions": self.n_decisions}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.load_weights(saved["weights"])
        self.iterations = saved["units"]
        self.n_decisions = saved["decisions"]

    def weights(self) -> Mapping[str, Any]:
        return self.network.state_dict()

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        self.network.load_state_dict(weights)

    def close(self) -> None:
        """Stop the worker threads."""
        self.batch.close()
