"""Attention in a prefix tree, where each node attends to the nodes on its path from the root.

For heads this small, torch's own attention spends most of its time on overhead, so the loops are compiled by numba.

Shapes: Q querying nodes, N nodes, L positions, H heads of width D.
"""

import math
from typing import Any

import numpy as np
import torch
from numba import njit
from torch import Tensor

from allocenv.core import FloatArray, LongArray

N_HEADS = 4
HEAD_WIDTH = 16
SCALE = np.float32(HEAD_WIDTH**-0.5)
NO_NODE = -1

KEY = 0
VALUE = 1


def tree_attention(queries: Tensor, keys_values: Tensor, paths: LongArray) -> Tensor:
    """Return what each query attends to, [Q, H * D].

    Args:
        queries: [Q, H * D].
        keys_values: of all nodes, [N, 2 * H * D].
        paths: the nodes from the root to each querying node, followed by NO_NODE, [Q, L].
    """
    queries = queries.view(-1, N_HEADS, HEAD_WIDTH)
    keys_values = keys_values.view(-1, 2, N_HEADS, HEAD_WIDTH)
    return _TreeAttention.apply(queries, keys_values, paths).flatten(1)


class _TreeAttention(torch.autograd.Function):
    @staticmethod
    def forward(context: Any, queries: Tensor, keys_values: Tensor, paths: LongArray) -> Tensor:
        inputs = (queries.detach().numpy(), keys_values.detach().numpy(), paths)
        outputs, weights = _forward(*inputs)
        context.arrays = (*inputs, weights)
        return torch.from_numpy(outputs)

    @staticmethod
    def backward(context: Any, output_grads: Tensor) -> tuple[Tensor, Tensor, None]:
        query_grads, key_value_grads = _backward(*context.arrays, output_grads.contiguous().numpy())
        return torch.from_numpy(query_grads), torch.from_numpy(key_value_grads), None


@njit(cache=True, fastmath=True, error_model="numpy")
def _forward(queries: FloatArray, keys_values: FloatArray, paths: LongArray) -> tuple[FloatArray, FloatArray]:
    """Return the outputs, [Q, H, D], and the attention weights, [Q, H, L]."""
    outputs = np.zeros_like(queries)
    weights = np.zeros((len(queries), N_HEADS, paths.shape[1]), np.float32)

    for query in range(len(queries)):
        depth = _depth(paths, query)
        for head in range(N_HEADS):
            top_score = np.float32(-1e30)
            for position in range(depth):
                node = paths[query, position]
                score = np.float32(0)
                for i in range(HEAD_WIDTH):
                    score += queries[query, head, i] * keys_values[node, KEY, head, i]
                weights[query, head, position] = score
                top_score = max(top_score, score)

            total = np.float32(0)
            for position in range(depth):
                weights[query, head, position] = math.exp(SCALE * (weights[query, head, position] - top_score))
                total += weights[query, head, position]

            for position in range(depth):
                node = paths[query, position]
                weight = weights[query, head, position] / total
                weights[query, head, position] = weight
                for i in range(HEAD_WIDTH):
                    outputs[query, head, i] += weight * keys_values[node, VALUE, head, i]
    return outputs, weights


@njit(cache=True, fastmath=True, error_model="numpy")
def _backward(
    queries: FloatArray, keys_values: FloatArray, paths: LongArray, weights: FloatArray, output_grads: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Return the gradients of the queries, and of the keys and values."""
    query_grads = np.zeros_like(queries)
    key_value_grads = np.zeros_like(keys_values)
    weight_grads = np.zeros(paths.shape[1], np.float32)

    for query in range(len(queries)):
        depth = _depth(paths, query)
        for head in range(N_HEADS):
            mean_grad = np.float32(0)
            for position in range(depth):
                node = paths[query, position]
                weight_grad = np.float32(0)
                for i in range(HEAD_WIDTH):
                    weight_grad += output_grads[query, head, i] * keys_values[node, VALUE, head, i]
                weight_grads[position] = weight_grad
                mean_grad += weights[query, head, position] * weight_grad

            for position in range(depth):
                node = paths[query, position]
                weight = weights[query, head, position]
                score_grad = SCALE * weight * (weight_grads[position] - mean_grad)
                for i in range(HEAD_WIDTH):
                    query_grads[query, head, i] += score_grad * keys_values[node, KEY, head, i]
                    key_value_grads[node, KEY, head, i] += score_grad * queries[query, head, i]
                    key_value_grads[node, VALUE, head, i] += weight * output_grads[query, head, i]
    return query_grads, key_value_grads


@njit(cache=True, inline="always")
def _depth(paths: LongArray, query: int) -> int:
    depth = 0
    while depth < paths.shape[1] and paths[query, depth] != NO_NODE:
        depth += 1
    return depth
