"""Networks for both stages. They handle any number of entities and tasks, but a fixed number of abilities.

Shapes: B rounds, M entities, T tasks, F input features, D width.
"""

from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.agents.preassign.actor import PreassignNetwork
from allocenv.agents.preassign.observation import Dispatches
from allocenv.agents.preassign.sac.teams import Teams, assign_candidates, select_teams
from allocenv.agents.two_stage.compiled.kernels import FORBIDDEN
from allocenv.agents.two_stage.network import mlp
from allocenv.core import BoolArray, LongArray


class Attention(nn.Module):
    """Scores each entity-task pair as the dot product of their embeddings."""

    def __init__(self, n_features: int, width: int, scale: float = 1.0) -> None:
        super().__init__()
        self.of_entity = mlp(n_features, width, width)
        self.of_task = mlp(n_features, width, width)
        self.scale = scale

    def forward(self, entities: Tensor, tasks: Tensor) -> Tensor:
        """Return the scores [B, M, T] of entities [B, M, F] and tasks [B, T, F]."""
        scores: Tensor = self.of_entity(entities) @ self.of_task(tasks).transpose(1, 2) * self.scale
        return scores


class Mixing(nn.Module):
    """Mixing hypernetwork: the value of a whole pre-assignment from the value of each entity's choice.

    Self-attention over the entities produces their mixing weights. These are non-negative, so the total is monotonic in
    each entity's value and the entities can be optimised independently (Rashid et al., "QMIX", 2018). ELU, unlike ReLU,
    keeps a gradient for negative sums.
    """

    def __init__(self, n_features: int, width: int) -> None:
        super().__init__()
        self.query = mlp(n_features, width, width)
        self.key = mlp(n_features, width, width)
        self.value = mlp(n_features, width, width)
        self.base = nn.Linear(width, width)
        self.out = nn.Linear(width, 1)
        self.width = width

    def forward(self, q_values: Tensor, entities: Tensor, is_active: Tensor) -> Tensor:
        """Return total values [B] from per-entity Q-values [B, M]; `is_active` [B, M] masks the entities [B, M, F]."""
        scores = self.query(entities) @ self.key(entities).transpose(1, 2) / self.width**0.5
        attention = scores.masked_fill(~is_active[:, None], FORBIDDEN).softmax(-1)
        mixing_weights = attention @ self.value(entities)  # [B, M, D]

        weighted = (mixing_weights.abs() * (q_values * is_active)[..., None]).sum(1)  # [B, D]
        mean = (mixing_weights * is_active[..., None]).sum(1) / is_active.sum(1, keepdim=True).clamp_min(1)
        hidden = nn.functional.elu(weighted + self.base(mean))
        return (hidden * self.out.weight[0].abs()).sum(-1) + self.out.bias[0]


class SacNetwork(PreassignNetwork):
    """Actors and critics of both stages, and the target network of stage two's critic."""

    waits = False

    def __init__(self, n_features: int, width: int) -> None:
        super().__init__()
        scale = width**-0.5

        self.assign = Attention(n_features, width, scale)
        self.assign_value = Attention(n_features, width, scale)
        self.mixing = Mixing(n_features, width)

        self.select = Attention(n_features, width, scale)
        self.select_value = Attention(n_features, width, scale)
        self.select_target = Attention(n_features, width, scale)
        self.select_target.load_state_dict(self.select_value.state_dict())

    @torch.inference_mode()
    def decide(self, rounds: Dispatches, is_greedy: BoolArray, seeds: Sequence[int]) -> LongArray:
        assignments = []
        for index, seed in enumerate(seeds):
            attempts = rounds.take(np.full(len(is_greedy), index))
            _, teams = self.attempt(attempts, torch.from_numpy(is_greedy), torch.Generator().manual_seed(seed))
            assignments.append(teams.assignment[teams.net.argmax()].numpy())
        return np.stack(assignments)

    def attempt(self, rounds: Dispatches, greedy: Tensor, generator: torch.Generator) -> tuple[Tensor, Teams]:
        """Run both stages once on each round. Return the results of `assign_candidates` and `select_teams`."""
        choice = assign_candidates(self.assign_logits, rounds, greedy, generator)
        return choice, select_teams(self.select_logits, rounds, choice, greedy, generator)

    def assign_logits(self, entities: Tensor, tasks: Tensor, fits: Tensor) -> Tensor:
        """Return stage-one logits [B, M, T]: the task that each entity becomes a candidate for, under the mask."""
        logits: Tensor = self.assign(entities, tasks).masked_fill(~fits, FORBIDDEN)
        return logits

    def select_logits(self, entities: Tensor, task: Tensor, candidates: Tensor) -> Tensor:
        """Return stage-two logits [B, M]: which of the candidates [B, M] joins the team of a task [B, F] next."""
        logits: Tensor = self.select(entities, task[:, None]).squeeze(-1)
        return logits.masked_fill(~candidates, FORBIDDEN)

    @torch.no_grad()
    def update_target(self, tau: float) -> None:
        """Move the target network towards the critic by the fraction `tau`."""
        for target, source in zip(self.select_target.parameters(), self.select_value.parameters(), strict=True):
            target.lerp_(source, tau)
