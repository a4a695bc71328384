"""A user's torch module as an agent, called on one observation at a time."""

from collections.abc import Mapping
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.agents.acting.agent import Agent, AgentState, Observations
from allocenv.agents.loading.callables import as_action, asks_for_graph, call_user_code, unbatch
from allocenv.core import Array
from allocenv.core.graph.graph import GRAPH
from allocenv.utils.errors import UserError
from allocenv.wrappers.spaces import PLACEMENT


class ModuleAgent(Agent):
    """A torch module that takes an observation as a dictionary of tensors, with a batch axis of 1.

    It returns a score for every action, [1, A], or only for every slot or placement of the current stage. The agent
    takes the legal action with the highest score. An integer tensor [1] is taken as the action itself.
    """

    acts_in_batches = False
    required_keys = ("slots", "placements", "stage", "action_mask")  # for masking its scores

    def __init__(self, module: nn.Module, name: str) -> None:
        super().__init__(name)
        self.module = module
        self.graph = asks_for_graph(module)

    def act(
        self, obs: Observations, state: AgentState, episode_start: Array | None, deterministic: bool
    ) -> tuple[Array, AgentState]:
        actions = [self._choose_action(single_obs, deterministic) for single_obs in unbatch(obs)]
        return np.array(actions), None

    def batch_probabilities(self, obs: Observations) -> Array:
        probabilities = np.zeros(obs["action_mask"].shape)
        for row, single_obs in enumerate(unbatch(obs)):
            output = self._call_module(single_obs)
            if not _is_scores(output):
                return super().batch_probabilities(obs)

            legal_actions, legal_scores = self._legal_scores(output, single_obs)
            probabilities[row, legal_actions] = legal_scores.double().softmax(dim=0).numpy()
        return probabilities

    def _choose_action(self, obs: Mapping[str, Array], deterministic: bool) -> int:
        output = self._call_module(obs)
        if not _is_scores(output):
            return as_action(self.name, output)

        legal_actions, legal_scores = self._legal_scores(output, obs)
        if len(legal_actions) == 0:  # the episode is over
            return 0

        if deterministic:
            choice = legal_scores.argmax()
        else:
            choice = torch.multinomial(legal_scores.softmax(dim=0), num_samples=1)
        return int(legal_actions[int(choice)])

    @torch.no_grad()
    def _call_module(self, obs: Mapping[str, Array]) -> Any:
        first_parameter = next(self.module.parameters(), None)
        device = None if first_parameter is None else first_parameter.device
        tensors = {
            key: part if key == GRAPH else torch.as_tensor(part[None], device=device) for key, part in obs.items()
        }

        was_training = self.module.training
        self.module.eval()
        try:
            return call_user_code(self.name, self.module, tensors)
        finally:
            self.module.train(was_training)

    def _legal_scores(self, scores: Tensor, obs: Mapping[str, Array]) -> tuple[Array, Tensor]:
        """Return the legal actions and their scores."""
        is_placement_stage = obs["stage"][0] == PLACEMENT
        n_stage_actions = len(obs["placements"]) if is_placement_stage else len(obs["slots"])
        n_actions = len(obs["action_mask"])
        if scores.numel() not in (n_stage_actions, n_actions):
            raise UserError(f"{self.name}: expected scores of shape (1, {n_actions}), got {tuple(scores.shape)}.")

        legal_actions = np.flatnonzero(obs["action_mask"])
        legal_scores = scores.flatten().cpu()[legal_actions]
        if legal_scores.isnan().any():
            raise UserError(f"{self.name}: expected a score for every legal action, got NaN.")
        return legal_actions, legal_scores


def _is_scores(output: object) -> bool:
    return isinstance(output, Tensor) and output.is_floating_point()
