"""The baseline `random` as an agent."""

import numpy as np

from allocenv.agents.acting.agent import Agent, AgentState, Observations
from allocenv.core import Array, Problem
from allocenv.core.solving.rollout import Policy
from allocenv.evaluation.kinds import RANDOM
from allocenv.heuristics import random_legal


class RandomAgent(Agent):
    """An agent that takes uniformly random legal actions."""

    def __init__(self, seed: int) -> None:
        super().__init__(RANDOM)
        self.seed = seed

    def policy(self, problem: Problem) -> Policy:
        return random_legal(np.random.default_rng(self.seed))

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        raise NotImplementedError("The benchmark calls only `policy`.")
