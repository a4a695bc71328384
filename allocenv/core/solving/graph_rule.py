"""A rule that scores each choice of a graph by a weighted sum of features: its own, and those of its neighbours.

It sees only what an agent sees. `python -m benchmarks.tuning.linear_rules` finds the weights of the built-in ones.
"""

from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np
from safetensors.numpy import load_file

from allocenv.core.batch import Batch
from allocenv.core.graph.graph import MIN_MASS, NO_NODE, Graph, rows_of
from allocenv.core.types import Array, BoolArray, FloatArray, IntArray

# The keys of the weights. A relation to the choices has weights under its name, and under NAME + LABELS if it has any.
AS_OPTION = "as_option"
AS_PICK = "as_pick"
LABELS = "_labels"


class GraphRule(NamedTuple):
    """A policy that takes the most likely slot of a softmax over all decisions, and then that slot's best placement.

    It stops an episode only when nothing else is legal.
    Features that a subclass of the problem has appended get no weight.
    """

    weights: Mapping[str, FloatArray]

    @property
    def reads_graph(self) -> bool:
        """True, so that `rollout` limits the size of a batch."""
        return True

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row, [B, 2]."""
        graph = batch.graph()
        scores = np.append(self.scores(graph), 0.0)  # for NO_NODE
        pick_scores = scores[graph.picks.nodes]
        option_scores = scores[graph.options.nodes]
        pick_rows = rows_of(graph.picks)
        problem = batch.problem

        slot_logits = np.full((batch.n, problem.sizes.slots), -np.inf)
        np.logaddexp.at(slot_logits, (pick_rows, graph.picks.slots), pick_scores + _log_sums(graph, option_scores))
        if problem.has_stop_slot:
            slot_logits[:, problem.noop_action[0]] = np.finfo(float).min
        slots = slot_logits.argmax(axis=1)

        picks, options = graph.pairs(graph.picks.slots == slots[pick_rows])
        decision_scores = np.full((batch.n, problem.sizes.placements), -np.inf)
        decision_scores[pick_rows[picks], graph.options.placements[options]] = (
            pick_scores[picks] + option_scores[options]
        )
        return np.column_stack([slots, decision_scores.argmax(axis=1)]).astype(np.int32)

    def scores(self, graph: Graph) -> Array:
        """Return the score of each choice, [n]."""
        features = graph.choices.features
        scores = np.where(is_picked(graph), self._weigh(features, AS_PICK), self._weigh(features, AS_OPTION))

        for name, relation in graph.schema.relations.items():
            if name not in self.weights:
                continue

            edges = graph.edges[name]
            terms = self._weigh(graph.nodes[relation.sender].features, name)[edges.senders]
            if relation.labels:
                terms += self._weigh(np.array(relation.labels, np.float32), name + LABELS)[edges.labels]

            pooled = np.zeros_like(scores)
            if relation.pooling == "sum":
                np.add.at(pooled, edges.receivers, edges.weights * terms)
            else:
                np.maximum.at(pooled, edges.receivers, terms)
            scores += pooled
        return scores

    def _weigh(self, features: FloatArray, key: str) -> FloatArray:
        weights = self.weights[key]
        sums: FloatArray = np.einsum("nf,f->n", features[:, : len(weights)], weights)  # `@` rounds by position
        return sums


def is_picked(graph: Graph) -> BoolArray:
    """Return which choices are the node of a pick, [n]."""
    mask = np.zeros(len(graph.choices.slots), np.bool_)
    mask[graph.picks.nodes[graph.picks.nodes != NO_NODE]] = True
    return mask


@cache
def read_graph_rule(file: Path) -> GraphRule:
    """Return the rule in a safetensors file."""
    return GraphRule(load_file(file))


def _log_sums(graph: Graph, option_scores: Array) -> Array:
    """Return for each pick the logarithm of the sum of its options' exponentials."""
    menus = graph.options.menus
    best_scores = np.full(len(menus), -np.inf)
    np.maximum.at(best_scores, menus, option_scores)

    option_mass = np.exp(option_scores - best_scores[menus])
    excluded_mass = np.bincount(graph.exclusions.picks, option_mass[graph.exclusions.options], len(graph.picks.menus))
    pick_mass = np.bincount(menus, option_mass)[graph.picks.menus] - excluded_mass
    log_sums: Array = best_scores[graph.picks.menus] + np.log(pick_mass.clip(min=MIN_MASS))

    is_imprecise = pick_mass < MIN_MASS
    picks, options = graph.pairs(is_imprecise)
    log_sums[is_imprecise] = -np.inf
    np.logaddexp.at(log_sums, picks, option_scores[options])
    return log_sums
