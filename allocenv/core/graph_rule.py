"""A rule that scores each choice of a graph by a weighted sum of features: its own, and those of its neighbours.

It sees only what an agent sees. `python -m benchmarks.tune_linear_rules` finds the weights of the built-in ones.
"""

from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np
from safetensors.numpy import load_file

from allocenv.core.batch import Batch
from allocenv.core.graph import NO_NODE, Exclusions, Graph, Options, Picks
from allocenv.core.types import Array, BoolArray, FloatArray, IntArray
from allocenv.jit import kernel

# The keys of the weights. A relation to the choices has weights under its name, and under NAME + LABELS if it has any.
AS_OPTION = "as_option"
AS_PICK = "as_pick"
LABELS = "_labels"


class GraphRule(NamedTuple):
    """A policy that takes the decision with the highest score. It stops an episode only when nothing else is legal.

    Features that a subclass of the problem has appended get no weight.
    """

    weights: Mapping[str, FloatArray]

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row, [B, 2]."""
        graph = batch.graph()
        scores = np.append(self.scores(graph), 0.0)  # for NO_NODE
        pick_scores = scores[graph.picks.nodes]
        option_scores = scores[graph.options.nodes]
        if batch.problem.has_stop_slot:
            pick_scores[graph.picks.slots == batch.problem.noop_action[0]] = -np.inf

        menu_scores = np.full(len(option_scores), -np.inf)
        np.maximum.at(menu_scores, graph.options.menus, option_scores)

        actions = np.tile(np.array(batch.problem.noop_action, np.int32), (batch.n, 1))
        excluded_by = np.full(len(option_scores), -1, np.int32)
        tables = (graph.picks, graph.options, graph.exclusions)
        _best_decisions(*tables, pick_scores, option_scores, menu_scores, excluded_by, actions)
        return actions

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


@kernel
def _best_decisions(
    picks: Picks,
    options: Options,
    exclusions: Exclusions,
    pick_scores: Array,
    option_scores: Array,
    menu_scores: Array,
    excluded_by: IntArray,
    actions: IntArray,
) -> None:
    """Write each row's best decision into `actions`, [B, 2]. Only the menus that might hold it are searched."""
    exclusion = 0
    for row in range(len(actions)):
        best_score = -np.inf

        for pick in range(picks.starts[row], picks.starts[row + 1]):
            while exclusion < len(exclusions.picks) and exclusions.picks[exclusion] == pick:
                excluded_by[exclusions.options[exclusion]] = pick
                exclusion += 1

            menu = picks.menus[pick]
            if pick_scores[pick] + menu_scores[menu] <= best_score:
                continue

            for option in range(menu, len(options.menus)):
                if options.menus[option] != menu:
                    break
                score = pick_scores[pick] + option_scores[option]
                if score > best_score and excluded_by[option] != pick:
                    best_score = score
                    actions[row, 0] = picks.slots[pick]
                    actions[row, 1] = options.placements[option]
