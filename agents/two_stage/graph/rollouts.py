"""A graph network in Stable-Baselines3's PPO: its environments, its policy and its rollout buffer.

SB3 handles only arrays of a fixed shape. So the environments keep their graph, and an observation names a row of it.
The buffer stores the graphs, and a minibatch has its own under `observations["graph"]`.

Shapes: B environments, T steps, P parts of a reward: one for each slot and the rest, or only the whole.
"""

import math
from collections.abc import Generator
from functools import cached_property
from typing import Any

import numpy as np
import torch
from gymnasium import spaces
from stable_baselines3.common.buffers import DictRolloutBuffer
from stable_baselines3.common.type_aliases import DictRolloutBufferSamples
from torch import Tensor

from allocenv.agents.sb3.ppo import ERROR_SCALES, ITEM_RETURNS
from allocenv.agents.two_stage.graph.base_network import GraphPass
from allocenv.agents.two_stage.policy import TwoStageActorCritic, choose, entropy_of, log_prob_of, split_actions
from allocenv.core import Array, BoolArray, FloatArray, Outcome
from allocenv.core.graph.graph import GRAPH, Graph
from allocenv.wrappers.conversion import ObsDict
from allocenv.wrappers.info import Info
from allocenv.wrappers.sb3 import AllocVecEnv
from allocenv.wrappers.spaces import action_space

ROW = "row"  # the key of an observation. In a terminal one, it counts on from B, into `final_graph`.
MIN_ERROR_SCALE = 1e-4


class GraphVecEnv(AllocVecEnv):
    """The training environments of an agent that reads only the graph. They spend no time on the plain arrays.

    Attributes:
        final_graph: the graph just before the latest restart of a truncated episode.
        item_rewards: the slots' parts of the latest rewards, [B, P - 1].
        seen: the graph on which the policy has last acted.
        predicted: the policy's latest values for all environments, [B, P].
    """

    final_graph: Graph
    item_rewards: FloatArray
    seen: Graph
    predicted: FloatArray

    @cached_property
    def graph(self) -> Graph:
        """The present graph. It is built on demand, so once for a step and the restarts after it."""
        return self.batch.graph().in_units_of(self.reward_scale)

    def _single_spaces(self) -> tuple[spaces.Space[Any], spaces.Space[Any]]:
        return spaces.Dict({ROW: spaces.Box(0, np.inf, (1,), np.int64)}), action_space(self.problem.sizes)

    def _observe_batch(self) -> ObsDict:
        vars(self).pop("graph", None)
        return {ROW: np.arange(self.num_envs)[:, None]}

    def _restart(self, rows: list[int]) -> None:
        self.batch.restart(rows)

    def _apply(self, actions: Array) -> Outcome:
        n_items = self.problem.sizes.slots if self.graph.schema.has_item_rewards else 0
        outcome = super()._apply(actions)

        self.item_rewards = self.batch.item_rewards()[:, :n_items] / self.reward_scale
        if outcome.truncated.any():
            self.final_graph = self.batch.graph().in_units_of(self.reward_scale)
        return outcome

    def _final_info(self, row: int, outcome: Outcome) -> Info:
        return super()._final_info(row, outcome) | {"terminal_observation": {ROW: np.array([self.num_envs + row])}}


class GraphActorCritic(TwoStageActorCritic):
    """The policy of a graph network. Its `inputs` are the environments."""

    inputs: Any
    network: Any

    def forward(self, obs: Any, deterministic: bool = False) -> tuple[Tensor, Tensor, Tensor]:
        env: GraphVecEnv = self.inputs
        outputs = self._graph_pass(env.graph)
        values = outputs.values().cpu()
        env.seen = env.graph
        env.predicted = values.detach().numpy()

        slot_logits = outputs.logits.slots()
        slots = choose(slot_logits, deterministic)
        placement_logits = outputs.logits.placements(slots.numpy())
        placements = choose(placement_logits, deterministic)

        log_prob = log_prob_of(slot_logits, slots) + log_prob_of(placement_logits, placements)
        return self._join_actions(slots, placements), values.sum(dim=1), log_prob

    def evaluate_actions(self, obs: Any, actions: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        """Return the values [B, P], and the log-probabilities and entropies [B] of past actions."""
        outputs = self._graph_pass(obs[GRAPH])
        slots, placements = split_actions(actions.cpu())
        slot_logits = outputs.logits.slots()
        placement_logits = outputs.logits.placements(slots.numpy())

        log_prob = log_prob_of(slot_logits, slots) + log_prob_of(placement_logits, placements)
        entropy = entropy_of(slot_logits) + entropy_of(placement_logits)
        return outputs.values(), log_prob.to(actions.device), entropy.to(actions.device)

    def predict_values(self, obs: Any) -> Tensor:
        if GRAPH in obs:
            return self._graph_pass(obs[GRAPH]).values().sum(dim=1)

        env: GraphVecEnv = self.inputs
        rows = obs[ROW][:, 0].cpu().numpy()
        if rows[0] >= env.num_envs:
            return self.predict_values({GRAPH: env.final_graph.take(rows - env.num_envs)})

        values = self._graph_pass(env.graph).values()
        env.predicted = values.detach().cpu().numpy()
        return values.sum(dim=1)

    def _graph_pass(self, graph: Graph) -> GraphPass:
        sizes = self.inputs.problem.sizes
        return GraphPass(self.network, graph, sizes.slots, sizes.placements)


class GraphBuffer(DictRolloutBuffer):
    """A rollout buffer that stores graphs, and computes a return for each part of the reward.

    The advantages are those of the whole reward. The critic's targets look twice as far ahead: their lambda is halfway
    from `gae_lambda` to 1. A low one suits the policy, but would leave the critic slow to learn of distant rewards.

    Attributes:
        is_played: the entries that hold a step to learn from, [T, B]. Here all do, but see `GroupBuffer`.
    """

    def __init__(self, *args: Any, inputs: GraphVecEnv, **kwargs: Any) -> None:
        self.env = inputs
        super().__init__(*args, **kwargs)

    def reset(self) -> None:
        super().reset()
        self.is_played: BoolArray = np.ones((self.buffer_size, self.n_envs), np.bool_)
        self._graphs: list[Graph] = []
        self._item_values: list[FloatArray] = []
        self._item_rewards: list[FloatArray] = []

    def add(self, *args: Any, **kwargs: Any) -> None:
        super().add(*args, **kwargs)
        self._graphs.append(self.env.seen)
        self._item_values.append(self.env.predicted)
        self._item_rewards.append(self.env.item_rewards)

    def compute_returns_and_advantage(self, last_values: Tensor, dones: Array) -> None:
        super().compute_returns_and_advantage(last_values, dones)
        self._graph = Graph.concatenate(self._graphs)

        n_steps = self.pos  # a rollout of groups may end early
        is_played = self.is_played[:n_steps]

        # Whatever SB3 or a callback has added to a reward belongs to no item.
        rewards = np.dstack([self._item_rewards, self.rewards[:n_steps] - np.sum(self._item_rewards, axis=2)])
        values = np.array([*self._item_values, self.env.predicted])
        discounts = self.gamma * (1 - np.vstack([self.episode_starts[1:n_steps], dones]))[..., None]

        errors = rewards + discounts * values[1:] - values[:-1]  # [T, B, P]
        for step in reversed(range(len(errors) - 1)):
            errors[step] += (1 + self.gae_lambda) / 2 * discounts[step] * errors[step + 1]

        self._item_returns = values[:-1] + errors
        self.returns[:n_steps] = self._item_returns.sum(axis=2) * is_played

        errors = errors[is_played]
        mean_squares = [np.square(errors).sum(axis=1).mean(), np.square(errors.sum(axis=1)).mean()]
        self._error_scales = np.full((*self.returns.shape, 2), np.maximum(mean_squares, MIN_ERROR_SCALE), np.float32)

    def get(self, batch_size: int | None = None) -> Generator[DictRolloutBufferSamples]:  # type: ignore[override]
        played = np.flatnonzero(self.is_played)
        order = played[torch.randperm(len(played)).numpy()]
        n_minibatches = math.ceil(len(order) / batch_size) if batch_size else 1

        for samples in np.array_split(order, n_minibatches):
            observations: dict[str, Any] = {
                GRAPH: self._graph.take(samples),
                ITEM_RETURNS: self._take(self._item_returns, samples),
                ERROR_SCALES: self._take(self._error_scales, samples),
            }
            columns = (self.actions, self.values, self.log_probs, self.advantages, self.returns)
            yield DictRolloutBufferSamples(observations, *(self._take(column, samples) for column in columns))

    def _take(self, array: Array, samples: Array) -> Tensor:
        return self.to_torch(array[np.divmod(samples, self.n_envs)], copy=False)
