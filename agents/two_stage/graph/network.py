"""The graph network: messages along a problem's edges, a score for each choice, and a value for each item.

It knows no problem, and builds its layers from the graph's schema. The weights do not depend on the size of a graph,
and the cost is linear in its nodes and edges. Change anything here: there is no other copy. Unlike `len`, `shape[0]`
lets an export to ONNX keep a size open.

The nodes that are not choices are *entities*, such as machines or tasks. In each round they aggregate the messages of
their neighbours, are pooled into a global view, and receive that view. Then the choices aggregate their own messages.

Shapes: B episodes, n nodes of a type, D width.
"""

import warnings
from collections.abc import Mapping
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.agents.nn.layers import DEFAULT_WIDTH
from allocenv.agents.two_stage.graph.base_network import BaseGraphNetwork
from allocenv.agents.two_stage.graph.pooling import as_indices, edges_of_one_episode, max_over_edges, sum_over_edges
from allocenv.core.graph.graph import NO_SLOT, Edges, Graph, GraphSchema, Nodes, Relation, rows_of

MAX_CHANNELS = 16  # the most channels of a message that is pooled by its maximum
MEAN_PRIOR = 3  # a mean over nodes includes this many zeros, so that it also tells when there are few

# An optimiser moves a weight by about its learning rate. These factors let the outputs move at a useful pace.
SCORE_SCALE = 2.0
SHORTCUT_SCALE = 4.0
ITEM_VALUE_SCALE = 0.1

STAKE_LOGIT = -2.0  # at first, a stake is taken to fall due in one case of eight
BOUND_SHARPNESS = 3.0  # per unit of reward
NO_BOUND = 1e6


class RowEdges(NamedTuple):
    """The edges between the nodes of one type and their episodes."""

    up: Edges  # weighted for a mean
    down: Edges

    @classmethod
    def of(cls, nodes: Nodes) -> "RowEdges":
        if torch.compiler.is_exporting():
            return cls(*edges_of_one_episode(nodes, MEAN_PRIOR))

        rows = rows_of(nodes)
        indices = np.arange(len(rows), dtype=np.int32)
        labels = np.zeros(len(rows), np.int32)
        shares = np.reciprocal(MEAN_PRIOR + np.diff(nodes.starts), dtype=np.float32)

        up = Edges(nodes.starts, rows, indices, shares.take(rows), labels)
        down = Edges(nodes.starts, indices, rows, np.ones(len(rows), np.float32), labels)
        return cls(up, down)


class GraphEncoding(NamedTuple):
    """Input of the heads."""

    nodes: Mapping[str, Tensor]  # [n, D] by type
    global_view: Tensor  # [B, 2 * D]


class GraphNetwork(BaseGraphNetwork):
    """The two-stage agent's network for a problem with a graph.

    To change it, replace a layer or override a method in a subclass. `encode` returns a named tuple of `nodes`,
    [n, D] by type, and `global_view`, [B, 2 * D], where D is `width`.

    Args:
        schema: the types of nodes and edges, with their features.
        width: the number of units per hidden layer.
        n_rounds: the rounds of messages; by default, the schema's.
        shortcut_scale: a factor on the linear part of the scores. Where returns are noisy, a high one lets that part
            learn before the hidden layers fit the noise.

    Sources: Battaglia et al., "Relational inductive biases, deep learning, and graph networks", 2018, section 3.2;
    van Seijen et al., "Hybrid reward architecture for reinforcement learning", NeurIPS 2017, section 3.
    """

    def __init__(
        self,
        schema: GraphSchema,
        width: int = DEFAULT_WIDTH,
        n_rounds: int | None = None,
        shortcut_scale: float = SHORTCUT_SCALE,
    ) -> None:
        super().__init__(schema)
        self.width = width
        self.shortcut_scale = shortcut_scale
        self.entity_types = entity_types_of(schema)

        self.embed = nn.ModuleList(linear(len(features), width) for features in schema.nodes.values())
        self.embed_context = linear(len(schema.context), width, bias=False)
        self.rounds = nn.ModuleList(MessageRound(schema, width) for _ in range(n_rounds or schema.rounds))

        # The shortcut gives the policy a linear rule to start from, long before the hidden layers are of use.
        self.score_out = mlp(width, width, 1)
        self.shortcut = nn.Parameter(torch.zeros(1, len(schema.nodes[schema.choices])))

        self.value_out = mlp(2 * width, width, 2)
        self.item_value_out = nn.Linear(width, 2) if schema.has_item_rewards else None

    def encode(self, graph: Graph) -> GraphEncoding:
        context = self.as_tensor(graph.context)
        embedded_context = self.embed_context(context)
        row_edges = {name: RowEdges.of(graph.nodes[name]) for name in self.entity_types}

        nodes = {}
        for name, embed in zip(self.schema.nodes, self.embed, strict=True):
            hidden = embed(self.as_tensor(graph.nodes[name].features))
            if name in self.entity_types:
                hidden += sum_over_edges(embedded_context, row_edges[name].down, hidden.shape[0])
            nodes[name] = hidden.relu_()

        for layer in self.rounds:
            nodes, global_view = layer(nodes, context, graph.edges, row_edges)
        return GraphEncoding(nodes, global_view)

    def scores(self, graph: Graph, encoding: GraphEncoding) -> Tensor:
        scores: Tensor = self.score_out(encoding.nodes[self.schema.choices]).squeeze(1)
        linear_scores = self.as_tensor(graph.choices.features) @ self.shortcut[0]
        return SCORE_SCALE * scores + self.shortcut_scale * linear_scores

    def values(self, graph: Graph, encoding: GraphEncoding, n_items: int) -> Tensor:
        items = self.item_values(graph, encoding, n_items)
        estimate, margin = self.value_out(encoding.global_view).unbind(1)

        # The rest is a smooth minimum of an estimate, and of what the items leave of the problem's bound.
        bound = self.as_tensor(graph.return_bounds).clamp(max=NO_BOUND) - items.detach().sum(dim=1)
        rest = -torch.logaddexp(-estimate, margin.tanh() - BOUND_SHARPNESS * bound) / BOUND_SHARPNESS
        return torch.cat([items, rest[:, None]], dim=1)

    def item_values(self, graph: Graph, encoding: GraphEncoding, n_items: int) -> Tensor:
        """Return the predicted return of each slot, [B, n_items]: a sum over the nodes that answer for it."""
        if self.item_value_out is None:
            return encoding.global_view.new_zeros(graph.n_rows, n_items)

        values = encoding.global_view.new_zeros(graph.n_rows * (n_items + 1))
        for name in self.entity_types:
            nodes = graph.nodes[name]
            stake_logits, others = self.item_value_out(encoding.nodes[name]).unbind(1)
            due_stakes = self.as_tensor(nodes.stakes) * (stake_logits + STAKE_LOGIT).sigmoid()

            positions = rows_of(nodes) * (n_items + 1) + nodes.slots - NO_SLOT  # the first column is spare
            values = values.scatter_add(0, as_indices(positions, values), due_stakes + ITEM_VALUE_SCALE * others)
        return values.view(graph.n_rows, -1)[:, 1:]


class MessageRound(nn.Module):
    """One round of messages: among the entities, through the global view, and on to the choices."""

    def __init__(self, schema: GraphSchema, width: int) -> None:
        super().__init__()
        self.entity_types = entity_types_of(schema)
        self.choices = schema.choices

        self.update_entities = nn.ModuleList(Update(schema, name, width) for name in self.entity_types)
        self.view = nn.Linear(2 * width * len(self.entity_types) + len(schema.context), 2 * width)
        self.from_view = nn.Linear(2 * width, width)
        self.mix = nn.ModuleList(nn.Linear(width, width, bias=False) for _ in self.entity_types)
        self.update_choices: Update | None = Update(schema, schema.choices, width)

    def forward(
        self, nodes: dict[str, Tensor], context: Tensor, edges: Mapping[str, Edges], row_edges: Mapping[str, RowEdges]
    ) -> GraphEncoding:
        nodes = nodes | {
            name: update(nodes, edges) for name, update in zip(self.entity_types, self.update_entities, strict=True)
        }

        summaries = [context]
        for name in self.entity_types:
            summaries.append(sum_over_edges(nodes[name], row_edges[name].up, len(context)))
            summaries.append(max_over_edges(nodes[name], row_edges[name].up, len(context)))
        global_view = self.view(torch.cat(summaries, dim=1)).relu_()

        global_message = self.from_view(global_view)
        for name, mix in zip(self.entity_types, self.mix, strict=True):
            hidden = mix(nodes[name])
            hidden += sum_over_edges(global_message, row_edges[name].down, hidden.shape[0])
            nodes[name] = nodes[name] + hidden.relu_()

        if self.update_choices is not None:  # a critic alone does without
            nodes[self.choices] = self.update_choices(nodes, edges)
        return GraphEncoding(nodes, global_view)


class Update(nn.Module):
    """A residual layer for the nodes of one type, which aggregates the messages of all relations that lead to them."""

    def __init__(self, schema: GraphSchema, node_type: str, width: int) -> None:
        super().__init__()
        self.node_type = node_type
        self.relations = {
            name: relation for name, relation in schema.relations.items() if relation.receiver == node_type
        }

        # The choices are by far the most nodes, and get their own hidden layer with their scores.
        self.own = None if node_type == schema.choices else nn.Linear(width, width, bias=False)
        self.messages = nn.ModuleList(
            SumMessage(width) if relation.pooling == "sum" else MaxMessage(relation, width)
            for relation in self.relations.values()
        )

    def forward(self, nodes: Mapping[str, Tensor], edges: Mapping[str, Edges]) -> Tensor:
        hidden = nodes[self.node_type]
        if self.own is not None:
            hidden = hidden + self.own(hidden)

        for (name, relation), message in zip(self.relations.items(), self.messages, strict=True):
            hidden = message(nodes[relation.sender], edges[name], nodes[self.node_type]).add_(hidden)
        return hidden.relu()


class SumMessage(nn.Module):
    """Aggregation by a weighted sum, for senders that count together."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.send = nn.Linear(width, width, bias=False)

    def forward(self, senders: Tensor, edges: Edges, receivers: Tensor) -> Tensor:
        return sum_over_edges(self.send(senders), edges, receivers.shape[0])


class MaxMessage(nn.Module):
    """Aggregation by each channel's maximum, for senders that are alternatives. A message includes its edge's label."""

    label_features: Tensor

    def __init__(self, relation: Relation, width: int) -> None:
        super().__init__()
        self.send = nn.Linear(width, MAX_CHANNELS, bias=False)
        self.receive = nn.Linear(MAX_CHANNELS, width, bias=False)

        self.register_buffer("label_features", torch.tensor(relation.labels, dtype=torch.float32), persistent=False)
        self.embed_label = mlp(len(relation.labels[0]), width, MAX_CHANNELS) if relation.labels else None

    def forward(self, senders: Tensor, edges: Edges, receivers: Tensor) -> Tensor:
        label_terms = None if self.embed_label is None else self.embed_label(self.label_features)
        aggregate: Tensor = self.receive(max_over_edges(self.send(senders), edges, receivers.shape[0], label_terms))
        return aggregate


def entity_types_of(schema: GraphSchema) -> list[str]:
    """Return the node types that make up the global view. Choices without neighbours of another type too."""
    others = [name for name in schema.nodes if name != schema.choices]
    senders = {relation.sender for relation in schema.relations.values() if relation.receiver == schema.choices}
    return others if senders.intersection(others) else list(schema.nodes)


def mlp(n_inputs: int, n_hidden: int, n_outputs: int) -> nn.Sequential:
    """Return an MLP with two layers."""
    return nn.Sequential(nn.Linear(n_inputs, n_hidden), nn.ReLU(inplace=True), nn.Linear(n_hidden, n_outputs))


def linear(n_inputs: int, n_outputs: int, bias: bool = True) -> nn.Linear:
    """Return a linear layer for features, of which there may be none."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Initializing zero-element")
        return nn.Linear(n_inputs, n_outputs, bias)
