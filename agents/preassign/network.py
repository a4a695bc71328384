"""Networks of both stages. They serve any number of entities and tasks, and a fixed number of abilities.

Shapes: B rounds, M entities, T tasks, F columns of a row, D width.
"""

import torch
from torch import Tensor, nn

from allocenv.agents.two_stage.kernels import FORBIDDEN
from allocenv.agents.two_stage.network import mlp


class Attention(nn.Module):
    """Scorer of entity-task pairs: the dot product of an entity embedding and a task embedding."""

    def __init__(self, columns: int, width: int, scale: float = 1.0) -> None:
        super().__init__()
        self.of_entity = mlp(columns, width, width)
        self.of_task = mlp(columns, width, width)
        self.scale = scale

    def forward(self, entities: Tensor, tasks: Tensor) -> Tensor:
        """Return the scores [B, M, T] of entities [B, M, F] and tasks [B, T, F]."""
        scores: Tensor = self.of_entity(entities) @ self.of_task(tasks).transpose(1, 2) * self.scale
        return scores


class Mixing(nn.Module):
    """Mixing hypernetwork: the value of a whole pre-assignment from the value of each entity's choice.

    Self-attention over entities gives each of them weights. No weight is negative, so the total never falls when one
    choice improves, and each entity can improve its own choice (Rashid et al., "QMIX", 2018). ELU, unlike ReLU, keeps a
    gradient for negative sums.
    """

    def __init__(self, columns: int, width: int) -> None:
        super().__init__()
        self.query = mlp(columns, width, width)
        self.key = mlp(columns, width, width)
        self.value = mlp(columns, width, width)
        self.base = nn.Linear(width, width)
        self.out = nn.Linear(width, 1)
        self.width = width

    def forward(self, chosen: Tensor, entities: Tensor, acting: Tensor) -> Tensor:
        """Return total values [B] from the values of choices [B, M]; `acting` [B, M] masks the entities [B, M, F]."""
        scores = self.query(entities) @ self.key(entities).transpose(1, 2) / self.width**0.5
        attention = scores.masked_fill(~acting[:, None], FORBIDDEN).softmax(-1)
        mixing_weights = attention @ self.value(entities)  # [B, M, D]

        weighted = (mixing_weights.abs() * (chosen * acting)[..., None]).sum(1)  # [B, D]
        mean = (mixing_weights * acting[..., None]).sum(1) / acting.sum(1, keepdim=True).clamp_min(1)
        hidden = nn.functional.elu(weighted + self.base(mean))
        return (hidden * self.out.weight[0].abs()).sum(-1) + self.out.bias[0]


class PreassignNetwork(nn.Module):
    """Actors and critics of both stages, and the target network of stage two's critic."""

    def __init__(self, columns: int, width: int) -> None:
        super().__init__()
        scale = width**-0.5

        self.assign = Attention(columns, width, scale)
        self.assign_value = Attention(columns, width, scale)
        self.mixing = Mixing(columns, width)

        self.select = Attention(columns, width, scale)
        self.select_value = Attention(columns, width, scale)
        self.select_target = Attention(columns, width, scale)
        self.select_target.load_state_dict(self.select_value.state_dict())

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
