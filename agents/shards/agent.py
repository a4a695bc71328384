"""Data-parallel PPO. The config divides a training into *shards*, and the engine spreads them over *ranks*.

Each shard computes the gradient of its share of a minibatch. These are added in the order of the shards, so the weights
depend on the number of shards, but not on where they run. The main process only validates and saves.

Source: Wijmans et al., "DD-PPO", ICLR 2020, section 3. We wait for slow ranks, since a training must repeat exactly.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import cached_property
from typing import Any

from stable_baselines3.common.logger import Logger

from allocenv.agents.acting.agent import Agent
from allocenv.agents.base import Trainable, build_agent
from allocenv.agents.config import RunConfig
from allocenv.agents.files.weights import Weights
from allocenv.agents.registry import agent_class
from allocenv.agents.sb3.on_policy import OnPolicyAgent
from allocenv.agents.shards.rank import Iteration, Rank
from allocenv.agents.shards.ranks import Ranks, local_ranks
from allocenv.agents.shards.settings import shard_config
from allocenv.core import Problem
from allocenv.core.solving.rollout import Policy

type RankStarter = Callable[[RunConfig, Problem], AbstractContextManager[Ranks]]


def build_for_training(config: RunConfig, problem: Problem, logger: Logger) -> Trainable:
    """Build the config's agent, with all its shards in this process."""
    build = ShardedAgent if config.train.shards > 1 else build_agent
    return build(config, problem, logger)


class ShardedAgent(Trainable):
    """The config's agent, trained by its shards. `start_ranks` is called when they are first needed.

    Attributes:
        agent: an agent that holds the weights and the recent episodes, and takes no training step itself.
    """

    def __init__(
        self, config: RunConfig, problem: Problem, logger: Logger, start_ranks: RankStarter = local_ranks
    ) -> None:
        super().__init__(config, problem, logger)
        self.agent: OnPolicyAgent = agent_class(config.agent)(shard_config(config), problem, logger)
        self.start_ranks = start_ranks
        self._resources = ExitStack()

    @cached_property
    def ranks(self) -> Ranks:
        """The processes in which the shards run."""
        return self._resources.enter_context(self.start_ranks(self.config, self.problem))

    def run_iteration(self) -> None:
        iterations: list[Iteration] = self.ranks(Rank.iterate, self.steps_done, self.weights())
        self.agent.load_weights(iterations[0].weights)
        self.agent.model.num_timesteps = iterations[0].step
        if iterations[0].centres_rewards:
            self.agent.start_centring()

        for name, value in iterations[0].logged.items():
            self.logger.record(name, value, exclude="tensorboard" if name == "train/n_updates" else None)
        for iteration in iterations:
            self.agent.recent_episodes.extend(iteration.episodes)
        self.agent.log_episodes()

    def outline(self) -> str:
        n_ranks = len(self.ranks(lambda rank: rank.index))
        place = "take turns in one process" if n_ranks == 1 else f"run in {n_ranks} processes"
        return f"The {self.config.train.shards} shards {place}."

    def state_dict(self) -> dict[str, Any]:
        shards = [state for states in self.ranks(Rank.states) for state in states]
        episodes = list(self.agent.recent_episodes)
        return {"weights": self.weights(), "step": self.steps_done, "episodes": episodes, "shards": shards}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.load_weights(saved["weights"])
        self.agent.model.num_timesteps = saved["step"]
        self.agent.recent_episodes.extend(saved["episodes"])
        if not self.is_finished:
            self.ranks(Rank.load_states, saved["shards"])

    def close(self) -> None:
        self._resources.close()
        self.agent.close()

    # The rest is the same as without shards.

    @property
    def steps_done(self) -> int:
        return self.agent.steps_done

    @property
    def centres_rewards(self) -> bool:
        return self.agent.centres_rewards

    def decisions_per_step(self, problem: Problem) -> float:  # type: ignore[override]
        return self.agent.decisions_per_step(problem)

    def validate_settings(self) -> None:
        self.agent.validate_settings()

    def standardise_features(self) -> None:
        self.agent.standardise_features()

    def metrics(self) -> dict[str, float]:
        return self.agent.metrics()

    def policy(self) -> Policy:
        return self.agent.policy()

    def actor(self) -> Agent:
        return self.agent.actor()

    def weights(self) -> Weights:
        return self.agent.weights()

    def load_weights(self, weights: Weights) -> None:
        self.agent.load_weights(weights)
