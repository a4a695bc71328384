"""The graph of a problem that writes none: a node for each slot, each bin and each legal pair of the two.

A pair gets messages from its slot and its bin, and each of these aggregates its pairs. A pair also repeats their
features, so that the network's linear shortcut can express any weighted rule.
"""

import numpy as np

from allocenv.core.graph.graph import (
    NO_NODE,
    NO_SLOT,
    Edges,
    Exclusions,
    Graph,
    GraphSchema,
    Nodes,
    Options,
    Picks,
    Relation,
)
from allocenv.core.observation import NO_BIN, FeatureNames, LegalPairs, Observation, validate_finite
from allocenv.core.types import Array, BoolArray, FloatArray, IntArray

PAIR_RELATIONS = {
    "own_slot": Relation(receiver="pair", sender="slot"),
    "own_bin": Relation(receiver="pair", sender="bin"),
    "slot_pairs": Relation(receiver="slot", sender="pair", pooling="max"),
    "bin_pairs": Relation(receiver="bin", sender="pair", pooling="max"),
}
HOLDER_RELATIONS = {
    "holder": Relation(receiver="slot", sender="bin"),
    "held": Relation(receiver="bin", sender="slot", pooling="max"),
}


def derived_schema(names: FeatureNames, bins_hold_slots: bool) -> GraphSchema:
    """Return the schema for arrays with these features."""
    nodes = {"slot": names.slots, "bin": names.bins, "pair": (*names.placements, *names.slots, *names.bins)}
    relations = PAIR_RELATIONS | HOLDER_RELATIONS if bins_hold_slots else PAIR_RELATIONS
    return GraphSchema(nodes, "pair", names.context, relations)


def derive_graph(schema: GraphSchema, obs: Observation, pairs: LegalPairs, n_variants: int) -> Graph:
    """Return the graph of an observation. Raises UserError if a feature is not finite."""
    validate_finite(obs._asdict() | {"placements": pairs.features})
    n_rows = len(obs.context)
    pair_bins = pairs.placements // n_variants
    held_rows, held_slots = np.nonzero(obs.slot_bin != NO_BIN)
    holders = obs.slot_bin[held_rows, held_slots]

    # A row of zeros is padding, unless an edge needs it.
    has_slot = obs.slots.any(axis=2) | obs.slot_mask | (obs.slot_bin != NO_BIN)
    has_bin = np.count_nonzero(obs.bins, axis=2) > 0
    has_bin[pairs.rows, pair_bins] = has_bin[held_rows, holders] = True

    slot_rows, slots = np.nonzero(has_slot)
    bin_rows, bins = np.nonzero(has_bin)
    pair_starts = _starts(pairs.rows, n_rows)
    pair_features = np.hstack([pairs.features, obs.slots[pairs.rows, pairs.slots], obs.bins[pairs.rows, pair_bins]])
    nodes = {
        "slot": _nodes(_starts(slot_rows, n_rows), obs.slots[has_slot], slots, NO_BIN),
        "bin": _nodes(_starts(bin_rows, n_rows), obs.bins[has_bin], NO_SLOT, bins),
        "pair": _nodes(pair_starts, pair_features, NO_SLOT, NO_BIN),
    }

    slot_nodes = _node_indices(has_slot)
    bin_nodes = _node_indices(has_bin)
    pair_nodes = np.arange(len(pairs.rows), dtype=np.int32)
    own_slots = slot_nodes[pairs.rows, pairs.slots]

    edges = {}
    edges["own_slot"], edges["slot_pairs"] = _both_ways(pair_starts, pair_nodes, own_slots)
    edges["own_bin"], edges["bin_pairs"] = _both_ways(pair_starts, pair_nodes, bin_nodes[pairs.rows, pair_bins])
    edges["holder"], edges["held"] = _both_ways(
        _starts(held_rows, n_rows), slot_nodes[held_rows, held_slots], bin_nodes[held_rows, holders]
    )

    # Each item is one first-stage choice, and shares its list of legal placements with no other item.
    menus = own_slots.searchsorted(own_slots).astype(np.int32)
    firsts = pair_nodes[menus == pair_nodes]
    pick_slots = pairs.slots[firsts].astype(np.int32)
    nothing = np.zeros(0, np.int32)

    return Graph(
        schema,
        obs.context,
        return_bounds=np.full(n_rows, np.inf, np.float32),
        nodes=nodes,
        edges={name: edges[name] for name in schema.relations},
        picks=Picks(_starts(pairs.rows[firsts], n_rows), pick_slots, np.full_like(firsts, NO_NODE), firsts),
        options=Options(pair_starts, pairs.placements.astype(np.int32), pair_nodes, menus),
        exclusions=Exclusions(_starts(nothing, n_rows), nothing, nothing),
    )


def _starts(rows: Array, n_rows: int) -> IntArray:
    """Return where each episode's entries start, [B + 1], given the ascending episode of each entry."""
    return rows.searchsorted(np.arange(n_rows + 1)).astype(np.int32)


def _node_indices(has_node: BoolArray) -> IntArray:
    return has_node.cumsum(dtype=np.int32).reshape(has_node.shape) - 1


def _nodes(starts: IntArray, features: FloatArray, slots: Array | int, bins: Array | int) -> Nodes:
    n_nodes = len(features)
    stakes = np.zeros(n_nodes, np.float32)
    return Nodes(starts, features, np.full(n_nodes, slots, np.int32), np.full(n_nodes, bins, np.int32), stakes)


def _both_ways(starts: IntArray, receivers: IntArray, senders: IntArray) -> tuple[Edges, Edges]:
    weights = np.ones(len(senders), np.float32)
    labels = np.zeros(len(senders), np.int32)
    return Edges(starts, receivers, senders, weights, labels), Edges(starts, senders, receivers, weights, labels)
