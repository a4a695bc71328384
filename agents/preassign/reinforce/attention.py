"""The network of one stage: in torch for learning, and as kernels for making choices.

Shapes: N options, each an entity for a task; Q queries; T tasks; D width.
"""

from typing import NamedTuple

import numpy as np
from torch import Tensor, nn

from allocenv.agents.nn.layers import ZERO, linear, relu
from allocenv.agents.preassign.reinforce.inputs import N_PAIR_INPUTS, N_TEAM_INPUTS
from allocenv.agents.two_stage.network import mlp
from allocenv.core import FloatArray
from allocenv.jit import by_address, kernel


@by_address
class FrozenAttention(NamedTuple):
    """A copy of an `Attention` for kernels. Its layers are in the form of `nn/layers.py`."""

    key_layer: FloatArray
    hidden_layer: FloatArray  # of the query
    query_layer: FloatArray  # includes the scale
    queries: FloatArray  # [T, D]  the latest query of each task
    hidden: FloatArray  # [D]  scratch


class Attention(nn.Module):
    """Scores an entity for a task by the dot product of its key and the task's query."""

    def __init__(self, n_features: int, width: int) -> None:
        super().__init__()
        self.key = nn.Linear(n_features + N_PAIR_INPUTS, width)
        self.query = mlp(n_features + N_TEAM_INPUTS, width, width)
        self.scale = width**-0.5

    def forward(self, key_inputs: Tensor, query_inputs: Tensor, query_of: Tensor) -> Tensor:
        """Return the scores [N] of keys [N, inputs] and queries [Q, inputs], given each key's query [N]."""
        keys = self.key(key_inputs).relu()
        queries = self.query(query_inputs) * self.scale
        scores: Tensor = (keys * queries.index_select(0, query_of)).sum(1)
        return scores

    def frozen(self, n_tasks: int) -> FrozenAttention:
        """Return the current weights for kernels."""
        width = self.key.out_features
        return FrozenAttention(
            key_layer=_as_matrix(self.key),
            hidden_layer=_as_matrix(self.query[0]),
            query_layer=_as_matrix(self.query[2]) * np.float32(self.scale),
            queries=np.empty((n_tasks, width), np.float32),
            hidden=np.empty(width, np.float32),
        )


def _as_matrix(layer: nn.Module) -> FloatArray:
    weight, bias = (parameter.detach().numpy() for parameter in layer.parameters())
    return np.ascontiguousarray(np.vstack([weight.T, bias]))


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
