"""The network of one stage: in torch for learning, and as kernels for making choices.

Shapes: N options, each an entity for a task; Q queries; T tasks; D width.
"""

from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.agents.nn.layers import ZERO, linear, relu
from allocenv.agents.preassign.observation import POSITION
from allocenv.agents.preassign.reinforce.inputs import N_PAIR_INPUTS, N_TEAM_INPUTS
from allocenv.core import FloatArray
from allocenv.jit import by_address, kernel

# Each feature's deviation is at least this share of its mean, plus a constant, since a sample may hardly vary.
MIN_RELATIVE_DEVIATION = 0.25
MIN_DEVIATION = 0.01


@by_address
class FrozenAttention(NamedTuple):
    """A copy of an `Attention` for kernels. Its layers are in the form of `nn/layers.py`."""

    key_layer: FloatArray
    hidden_layer: FloatArray  # of the query
    query_layer: FloatArray  # includes the scale
    queries: FloatArray  # [T, D]  the latest query of each task
    hidden: FloatArray  # [D]  scratch


class StandardisedLinear(nn.Linear):
    """A linear layer that first standardises its F raw inputs, since an entity's amounts are far below a task's."""

    mean: Tensor
    deviation: Tensor

    def __init__(self, n_inputs: int, n_outputs: int) -> None:
        super().__init__(n_inputs, n_outputs)
        self.register_buffer("mean", torch.zeros(n_inputs))
        self.register_buffer("deviation", torch.ones(n_inputs))

    def measure(self, features: FloatArray) -> None:
        """Set the statistics from the raw features of some entities or tasks, [n, F]."""
        mean = features.mean(axis=0)
        deviation = np.maximum(features.std(axis=0), MIN_RELATIVE_DEVIATION * np.abs(mean) + MIN_DEVIATION)

        # All entities may start in one place, so these are the statistics of a uniform position.
        mean[POSITION] = 0.5
        deviation[POSITION] = 0.3
        self.mean[: len(mean)] = torch.from_numpy(mean)
        self.deviation[: len(mean)] = torch.from_numpy(deviation)

    def plain_parameters(self) -> tuple[Tensor, Tensor]:
        """Return the weight and the bias of the plain linear layer that has the same outputs."""
        weight = self.weight / self.deviation
        return weight, self.bias - weight @ self.mean

    def forward(self, input: Tensor) -> Tensor:
        return nn.functional.linear(input, *self.plain_parameters())


class Attention(nn.Module):
    """Scores an entity for a task by the dot product of its key and the task's query."""

    def __init__(self, n_features: int, width: int) -> None:
        super().__init__()
        self.key = StandardisedLinear(n_features + N_PAIR_INPUTS, width)
        self.hidden = StandardisedLinear(n_features + N_TEAM_INPUTS, width)
        self.query = nn.Linear(width, width)
        self.scale = width**-0.5

    def forward(self, key_inputs: Tensor, query_inputs: Tensor, query_of: Tensor) -> Tensor:
        """Return the scores [N] of keys [N, inputs] and queries [Q, inputs], given each key's query [N]."""
        keys = self.key(key_inputs).relu()
        queries = self.query(self.hidden(query_inputs).relu()) * self.scale
        scores: Tensor = (keys * queries.index_select(0, query_of)).sum(1)
        return scores

    @torch.no_grad()
    def frozen(self, n_tasks: int) -> FrozenAttention:
        """Return the current weights for kernels."""
        width = self.key.out_features
        return FrozenAttention(
            key_layer=_as_matrix(*self.key.plain_parameters()),
            hidden_layer=_as_matrix(*self.hidden.plain_parameters()),
            query_layer=_as_matrix(self.query.weight, self.query.bias) * np.float32(self.scale),
            queries=np.empty((n_tasks, width), np.float32),
            hidden=np.empty(width, np.float32),
        )


def _as_matrix(weight: Tensor, bias: Tensor) -> FloatArray:
    return torch.vstack([weight.T, bias]).numpy()


@kernel
def set_query(attention: FrozenAttention, task: int, query_inputs: FloatArray) -> None:
    """Compute a task's query, which `score` then uses."""
    linear(attention.hidden, query_inputs, attention.hidden_layer)
    relu(attention.hidden)
    linear(attention.queries[task], attention.hidden, attention.query_layer)


@kernel
def score(attention: FrozenAttention, task: int, key_inputs: FloatArray) -> float:
    """Return the score of an entity for a task."""
    key = attention.hidden
    linear(key, key_inputs, attention.key_layer)
    relu(key)

    total = ZERO
    for unit in range(len(key)):
        total += key[unit] * attention.queries[task, unit]
    return float(total)
