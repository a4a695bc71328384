"""The graph as an agent gets it: the problem's own, with what a variant has changed; or else the derived one."""

from contextlib import suppress
from dataclasses import replace
from inspect import unwrap

import numpy as np

from allocenv.core.graph.derived import derived_schema
from allocenv.core.graph.graph import Graph, GraphSchema, rows_of
from allocenv.core.observation import FeatureNames, Observation
from allocenv.core.problem.base import Problem
from allocenv.core.types import FloatArray, IntArray, State
from allocenv.utils.errors import UserError

#: A graph repeats what these methods show, and would not follow a subclass's change to them.
MIRRORED_METHODS = ("observe", "placement_features", "placement_mask")


def own_schema(problem: Problem) -> GraphSchema:
    """Return the problem's schema. Raises UserError if it has no graph, or one that would ignore a user's change."""
    if reason := why_no_graph(problem):
        raise UserError(f"Cannot build a graph: {reason}.")

    return problem.graph_schema or derived_schema(column_names(problem), problem.bins_hold_slots)


def column_names(problem: Problem) -> FeatureNames:
    """Return the names of the features, or their numbers if the problem names none."""
    sizes = problem.sizes
    counts = (sizes.slot_features, sizes.bin_features, sizes.context, sizes.placement_features)

    with suppress(NotImplementedError):
        if tuple(map(len, problem.feature_names)) == counts:  # a subclass may have added columns without names
            return problem.feature_names
    return FeatureNames._make(tuple(f"column {column}" for column in range(count)) for count in counts)


def why_no_graph(problem: Problem) -> str:
    """Return why an agent cannot have the problem's graph; empty if it can."""
    name = type(problem).__name__
    if problem.graph_schema is None:
        return f"{name} has no graph {problem.no_graph_condition}" if problem.no_graph_condition else ""
    if problem.extra_feature_names.placements and _has_own_placement_features(problem):
        return f"a graph has no place for {name}.extra_placement_features"

    author = next(parent for parent in type(problem).__mro__ if "write_graph" in vars(parent))
    for method in MIRRORED_METHODS:
        if unwrap(getattr(type(problem), method)) is not unwrap(getattr(author, method)):
            return f"{name} changes `{method}` and not `write_graph`, so its graph would ignore the change"
    return ""


def _has_own_placement_features(problem: Problem) -> bool:
    """Return whether the user adds any. Those that come from a user's rules have their place on the choices."""
    return type(problem).extra_placement_features is not Problem.extra_placement_features


def why_features_are_lost(problem: Problem, graph: Graph) -> str:
    """Return why no node of this graph gets some of the problem's extra features; empty if all are used."""
    for noun, column in (("slot", "slots"), ("bin", "bins")):
        is_described = any((getattr(nodes, column) >= 0).any() for nodes in graph.nodes.values())
        if getattr(problem.extra_feature_names, column) and not is_described:
            return f"none of its nodes describes a {noun}, as {type(problem).__name__}.extra_{noun}_features needs"
    return ""


def observed_schema(problem: Problem) -> GraphSchema:
    """Return the schema with the problem's extra features. Every node has those of its slot and its bin."""
    schema = own_schema(problem)
    if problem.graph_schema is None:  # a derived graph gets the added features from the arrays
        return schema

    extra = problem.extra_feature_names
    nodes = {name: (*features, *extra.slots, *extra.bins) for name, features in schema.nodes.items()}
    nodes[schema.choices] += extra.placements
    return replace(schema, nodes=nodes, context=(*schema.context, *extra.context))


def with_extra_features(problem: Problem, graph: Graph, obs: Observation, state: State) -> Graph:
    """Return the graph with the extra features, which are the last columns of the same episodes' observation."""
    extra = problem.extra_feature_names

    nodes = {}
    for name, table in graph.nodes.items():
        rows = rows_of(table)
        of_slots = _gather(_last_columns(obs.slots, len(extra.slots)), rows, table.slots)
        of_bins = _gather(_last_columns(obs.bins, len(extra.bins)), rows, table.bins)
        columns = [table.features, of_slots, of_bins]
        if extra.placements and name == graph.schema.choices:
            columns.append(problem._option_features(state, graph))
        nodes[name] = table._replace(features=np.hstack(columns))

    context = np.hstack([graph.context, _last_columns(obs.context, len(extra.context))])
    return replace(graph, schema=observed_schema(problem), context=context, nodes=nodes)


def _last_columns(features: FloatArray, n_columns: int) -> FloatArray:
    return features[..., features.shape[-1] - n_columns :]


def _gather(features: FloatArray, rows: IntArray, indices: IntArray) -> FloatArray:
    """Return `features[rows, indices]`, with zeros where an index is negative."""
    gathered: FloatArray = features[rows, indices] * (indices >= 0)[:, None]
    return gathered
