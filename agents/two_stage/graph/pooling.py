"""Sums and maxima over the edges of a graph.

Each is defined in plain torch. On a CPU, one kernel takes the place of both: with their gradients, `index_add`,
`scatter_reduce`, `embedding_bag`, `segment_reduce` and sparse products are all at least five times slower there.

Shapes: n receivers, m senders, D channels.
"""

import sys
from typing import Any

import numpy as np
import torch
from torch import Tensor

from allocenv.core import Array, FloatArray, IntArray
from allocenv.core.graph.graph import Edges, Nodes
from allocenv.jit import kernel

NO_EDGE = -1

_NO_LABELS = np.zeros((0, 0), np.float32)
_NO_WINNERS = np.zeros((0, 0), np.int32)


def sum_over_edges(messages: Tensor, edges: Edges, n_receivers: int) -> Tensor:
    """Return each receiver's weighted sum [n, D] of its senders' messages [m, D]."""
    _validate_indices(edges, n_receivers, messages.shape[0])
    if _suits_kernel(messages):
        sums: Tensor = _SumOverEdges.apply(messages, edges, n_receivers)  # type: ignore[no-untyped-call]
        return sums

    weights = torch.as_tensor(edges.weights, device=messages.device)
    sent = weights[:, None] * messages[as_indices(edges.senders, messages)]
    receivers = as_indices(edges.receivers, messages)[:, None].expand_as(sent)

    # Not `index_add`: in ONNX, that becomes an operator which loses terms on several threads.
    return messages.new_zeros(n_receivers, messages.shape[1]).scatter_add(0, receivers, sent)


def max_over_edges(messages: Tensor, edges: Edges, n_receivers: int, label_terms: Tensor | None = None) -> Tensor:
    """Return each receiver's maximum [n, D] of zero and its senders' messages [m, D], in every channel.

    `label_terms`, [labels, D], are added to the messages along the edges that have each label.
    """
    _validate_indices(edges, n_receivers, messages.shape[0])
    if label_terms is None:
        label_terms = messages.new_zeros(1, messages.shape[1])
    has_terms = torch.compiler.is_exporting() or _are_below(edges.labels, len(label_terms))
    if not has_terms or label_terms.shape[1] != messages.shape[1]:
        raise ValueError("Expected a term for each label, as wide as a message.")

    if _suits_kernel(messages) and len(edges.senders) > 0:
        maxima: Tensor = _MaxOverEdges.apply(messages, label_terms, edges, n_receivers)  # type: ignore[no-untyped-call]
        return maxima

    sent = messages[as_indices(edges.senders, messages)] + label_terms[as_indices(edges.labels, messages)]
    receivers = as_indices(edges.receivers, messages)[:, None].expand_as(sent)
    return messages.new_zeros(n_receivers, messages.shape[1]).scatter_reduce(0, receivers, sent, "amax")


def reverse(edges: Edges) -> Edges:
    """Return the same edges in the other direction."""
    return Edges(edges.starts, edges.senders, edges.receivers, edges.weights, edges.labels)


def edges_of_one_episode(nodes: Nodes, n_zeros: int) -> tuple[Edges, Edges]:
    """Return, in torch for an export, the edges from nodes to their episode for a mean with some zeros; and back."""
    indices: Any = torch.arange(nodes.features.shape[0])
    rows: Any = torch.zeros_like(indices)
    ones: Any = torch.ones_like(indices, dtype=torch.float32)
    up = Edges(nodes.starts, rows, indices, ones / (ones.sum() + n_zeros), rows)
    return up, Edges(nodes.starts, indices, rows, ones, rows)


def as_indices(array: Array | Tensor, like: Tensor) -> Tensor:
    """Return indices as a tensor on the device of another."""
    if isinstance(array, Tensor):
        return array
    return torch.as_tensor(array.astype(np.int64, copy=False), device=like.device)


def _validate_indices(edges: Edges, n_receivers: int, n_senders: int) -> None:
    """The kernel would go beyond its arrays if a network mixed up two types of node, or a user had damaged a graph."""
    if torch.compiler.is_exporting():
        return
    if len({column.shape for column in edges[1:]}) > 1:
        raise ValueError("Expected a receiver, a sender, a weight and a label for each edge.")

    limits = ((edges.receivers, n_receivers), (edges.senders, n_senders), (edges.labels, sys.maxsize))
    if not all(_are_below(indices, limit) for indices, limit in limits):
        raise IndexError(f"These edges do not run from {n_senders} senders to {n_receivers} receivers.")


def _suits_kernel(messages: Tensor) -> bool:
    return messages.device.type == "cpu" and messages.dtype == torch.float32 and not torch.compiler.is_exporting()


def _as_array(tensor: Tensor) -> FloatArray:
    return np.ascontiguousarray(tensor.detach().numpy())


class _SumOverEdges(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, messages: Tensor, edges: Edges, n_receivers: int) -> Tensor:
        ctx.edges = edges
        ctx.n_senders = len(messages)

        sums = messages.new_zeros(n_receivers, messages.shape[1])
        _pool(sums.numpy(), _NO_WINNERS, _as_array(messages), _NO_LABELS, *edges[1:])
        return sums

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None]:
        return sum_over_edges(gradient, reverse(ctx.edges), ctx.n_senders), None, None


class _MaxOverEdges(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, messages: Tensor, label_terms: Tensor, edges: Edges, n_receivers: int) -> Tensor:
        maxima = messages.new_zeros(n_receivers, messages.shape[1])
        ctx.winners = np.full(maxima.shape, NO_EDGE, np.int32)
        ctx.edges = edges
        ctx.shapes = (messages.shape, label_terms.shape)

        _pool(maxima.numpy(), ctx.winners, _as_array(messages), _as_array(label_terms), *edges[1:])
        return maxima

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, Tensor | None, None, None]:
        def pass_to(source_of_edge: IntArray, shape: torch.Size) -> Tensor:
            sums = gradient.new_zeros(shape[0] + 1, shape[1])
            sources = np.append(source_of_edge, np.int32(shape[0]))  # NO_EDGE leads to a spare row
            if gradient.requires_grad:  # a user's loss needs a second derivative
                return sums.scatter_add(0, as_indices(sources[ctx.winners], gradient), gradient)[:-1]

            _pass_to_winners(sums.numpy(), _as_array(gradient), ctx.winners, sources)
            return sums[:-1]

        message_shape, label_shape = ctx.shapes
        label_gradient = pass_to(ctx.edges.labels, label_shape) if ctx.needs_input_grad[1] else None
        return pass_to(ctx.edges.senders, message_shape), label_gradient, None, None


@kernel
def _are_below(indices: IntArray, limit: int) -> bool:
    """Return whether all indices lie between 0 and `limit - 1`."""
    are_valid = True
    for position in range(len(indices)):
        are_valid &= (indices[position] >= 0) & (indices[position] < limit)
    return are_valid


@kernel
def _pool(
    out: FloatArray,
    winners: IntArray,
    messages: FloatArray,
    label_terms: FloatArray,
    receivers: IntArray,
    senders: IntArray,
    weights: FloatArray,
    labels: IntArray,
) -> None:
    """Add the messages to `out`, [n, D]. With `winners`, [n, D], keep their maximum instead, and note its edge."""
    for edge in range(len(receivers)):
        pooled = out[receivers[edge]]
        message = messages[senders[edge]]

        if winners.size == 0:
            weight = weights[edge]
            for channel in range(len(pooled)):
                pooled[channel] += weight * message[channel]
            continue

        label_term = label_terms[labels[edge]]
        winner = winners[receivers[edge]]
        for channel in range(len(pooled)):
            value = message[channel] + label_term[channel]
            maximum = pooled[channel]  # read only once, or LLVM does not vectorise the loop
            candidate = np.int32(edge) if value > maximum else np.int32(NO_EDGE)
            winner[channel] = max(winner[channel], candidate)  # a branch here would be mispredicted
            pooled[channel] = max(maximum, value)


@kernel
def _pass_to_winners(out: FloatArray, gradient: FloatArray, winners: IntArray, source_of_edge: IntArray) -> None:
    """Add the gradient of each maximum, [n, D], to the row of `out` from which its winning edge, [n, D], has come."""
    for receiver in range(winners.shape[0]):
        for channel in range(winners.shape[1]):
            out[source_of_edge[winners[receiver, channel]], channel] += gradient[receiver, channel]
