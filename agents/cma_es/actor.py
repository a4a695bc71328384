"""The linear policy as an agent that acts on observations."""

from typing import cast

import numpy as np

from allocenv.agents.acting.agent import Agent, AgentState, Observations
from allocenv.agents.acting.masks import one_hot
from allocenv.agents.cma_es.policy import Decisions, LinearPolicy
from allocenv.core import Array, Problem
from allocenv.core.graph.graph import GRAPH, Graph
from allocenv.core.solving.rollout import Policy
from allocenv.wrappers.spaces import PLACEMENT


class LinearActor(Agent):
    """An agent that takes the best decision in two stages: its slot, and then its placement. It never samples."""

    graph = True

    def __init__(self, linear_policy: LinearPolicy, name: str) -> None:
        super().__init__(name)
        self.linear_policy = linear_policy

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        rows, actions, scores = self.linear_policy.decisions(cast(Graph, obs[GRAPH]))
        slots, placements = actions.T
        is_placing = obs["stage"][:, 0] == PLACEMENT

        has_chosen_slot = slots == obs["chosen"][rows, 0]
        is_allowed = obs["action_mask"][rows, np.where(is_placing[rows], placements, slots)].astype(bool)
        is_allowed &= has_chosen_slot | ~is_placing[rows]

        best = Decisions(rows[is_allowed], actions[is_allowed], scores[is_allowed]).best(len(is_placing))
        return np.where(is_placing, best[:, 1], best[:, 0]), None

    def batch_probabilities(self, obs: Observations) -> Array:
        actions, _ = self.act(obs, state=None, episode_start=None, deterministic=True)
        return one_hot(actions, obs["action_mask"].shape[1])

    def policy(self, problem: Problem) -> Policy:
        return self.linear_policy
