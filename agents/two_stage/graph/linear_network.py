"""A policy without hidden layers on a problem's graph, which shows what the graph network adds to the graph."""

from typing import cast

import torch
from torch import Tensor, nn

from allocenv.agents.nn.layers import DEFAULT_WIDTH
from allocenv.agents.two_stage.graph.network import GraphEncoding, GraphNetwork, MessageRound
from allocenv.agents.two_stage.graph.pooling import max_over_edges, sum_over_edges
from allocenv.core.graph.graph import NO_NODE, Graph, GraphSchema
from allocenv.core.solving.graph_rule import AS_OPTION, AS_PICK, LABELS, GraphRule, is_picked

DEFAULT_SCALE = 8.0
INITIAL_SPREAD = 1e-3  # a maximum of zeros would have no gradient


class LinearGraphNetwork(GraphNetwork):
    """A policy whose score of a choice is a weighted sum of its features and of those of its neighbours.

    Where the neighbours are alternatives, the one with the highest sum counts. The critic is that of `GraphNetwork`
    with one round, and has no part in choosing an action.

    Args:
        schema: the types of nodes and edges, with their features.
        width: the number of units per hidden layer of the critic.
        scale: a factor on the scores, so that a short training moves them far enough.
    """

    def __init__(self, schema: GraphSchema, width: int = DEFAULT_WIDTH, scale: float = DEFAULT_SCALE) -> None:
        super().__init__(schema, width, n_rounds=1)
        self.scale = scale
        self.relations = {
            name: relation for name, relation in schema.relations.items() if relation.receiver == schema.choices
        }

        self.n_features = dict.fromkeys((AS_PICK, AS_OPTION), len(schema.nodes[schema.choices]))
        for name, relation in self.relations.items():
            self.n_features[name] = len(schema.nodes[relation.sender])
            if relation.labels:
                self.n_features[name + LABELS] = len(relation.labels[0])

        # One matrix of one row, so that SOAP sees how all the features are correlated.
        self.weights = nn.Parameter(INITIAL_SPREAD * torch.randn(1, sum(self.n_features.values())))
        self._remove_neural_policy()

    def scores(self, graph: Graph, encoding: GraphEncoding) -> Tensor:
        weights = self._weights_by_key()
        features = self.as_tensor(graph.choices.features)
        scores = features @ weights[AS_OPTION]
        if (graph.picks.nodes != NO_NODE).any():
            is_pick = torch.as_tensor(is_picked(graph), device=features.device)
            scores = torch.where(is_pick, features @ weights[AS_PICK], scores)
        scores = scores[:, None]

        for name, relation in self.relations.items():
            terms = (self.as_tensor(graph.nodes[relation.sender].features) @ weights[name])[:, None]
            if relation.pooling == "sum":
                scores = scores + sum_over_edges(terms, graph.edges[name], scores.shape[0])
                continue

            label_terms = None
            if relation.labels:
                label_terms = terms.new_tensor(relation.labels) @ weights[name + LABELS][:, None]
            scores = scores + max_over_edges(terms, graph.edges[name], scores.shape[0], label_terms)
        return scores.squeeze(1)

    def as_rule(self) -> GraphRule:
        """Return the rule with the same scores, which needs no torch."""
        return GraphRule({key: weights.detach().cpu().numpy() for key, weights in self._weights_by_key().items()})

    def _weights_by_key(self) -> dict[str, Tensor]:
        parts = torch.split(self.scale * self.weights[0], list(self.n_features.values()))
        return dict(zip(self.n_features, parts, strict=True))

    def _remove_neural_policy(self) -> None:
        """Remove or freeze the layers that the critic does not read."""
        del self.score_out, self.shortcut

        only_round = cast(MessageRound, self.rounds[0])
        only_round.update_choices = None
        if not self.schema.has_item_rewards:
            only_round.from_view.requires_grad_(False)
            only_round.mix.requires_grad_(False)

        senders = {
            relation.sender for relation in self.schema.relations.values() if relation.receiver in self.entity_types
        }
        if self.schema.choices not in senders.union(self.entity_types):
            self.embed[self.schema.node_type(self.schema.choices)].requires_grad_(False)
