"""The layer through which a network reads a user's features. It is stored with the weights, and knows them by name.

So an agent decides alike after the features have changed places, and is refused if one has come or gone. The layer also
standardises them, so that their units make no difference. The features of a built-in problem are scaled by hand and
fixed by the version of its environment, and need no such layer.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.agents.files.weights import FEATURE_INPUTS
from allocenv.checker.feature_statistics import (
    GRAPH_CONTEXT,
    MAX_SCORE,
    ColumnNames,
    Moments,
    named_columns,
)
from allocenv.checker.features import FeatureSurvey
from allocenv.core import BoolArray, FloatArray, LongArray, Problem
from allocenv.core.graph.graph import Graph
from allocenv.problems.registry import built_in
from allocenv.utils.display.log import warn_once

_PADDED_ARRAYS = ("slots", "bins", "placements")  # networks take a row of zeros in these for padding
# The arrays of `FeatureColumns` that are saved with the weights
_STORED = ("centres", "units", "is_pending", "constants")


class FeatureColumns:
    """The F columns of one array or type of node. All arrays are in the network's order.

    Attributes:
        sources: the problem's column that each one reads, [F].
        centres: what is subtracted from it, [F].
        units: what it is then divided by, [F].
        is_pending: whether it has been constant so far, so that its centre and unit are still to be found, [F].
        constants: the value that a pending column has had, [F]. The network gets that one whatever the problem shows,
            since it has learned nothing about any other.
    """

    def __init__(self, names: Sequence[str | None]) -> None:
        self.names = names
        self.is_named: BoolArray = np.array([name is not None for name in names], np.bool_)
        self.sources: LongArray = np.arange(len(names))
        self.centres: FloatArray = np.zeros(len(names), np.float32)
        self.units: FloatArray = np.ones(len(names), np.float32)
        self.is_pending: BoolArray = np.zeros(len(names), np.bool_)
        self.constants: FloatArray = np.zeros(len(names), np.float32)

    def read(self, features: Any, is_standardised: bool) -> Any:
        """Return an array or a tensor [..., F] of the problem's columns in the network's order and units."""
        arrays: Any = (self.sources, self.centres, self.units, self.is_named, self.is_pending, self.constants)
        library: Any = np
        if isinstance(features, Tensor):
            arrays = [torch.as_tensor(array, device=features.device) for array in arrays]
            library = torch
        sources, centres, units, is_named, is_pending, constants = arrays

        scores = features.take(sources, axis=-1) if library is np else features.index_select(-1, sources)
        if not is_standardised:
            return scores

        scores = (library.where(is_pending, constants, scores) - centres) / units
        if library is np and np.abs(scores).max(initial=0.0) <= MAX_SCORE:
            return scores

        # A good policy, or a larger instance, may go far beyond what was measured. A hard limit would lose the order.
        excess = (abs(scores) - MAX_SCORE).clip(0) * is_named
        return library.where(excess > 0, library.sign(scores) * (MAX_SCORE + library.log1p(excess)), scores)

    def standardise(self, moments: Moments, which: BoolArray) -> None:
        """Set the centres and units of some columns [F] from the moments of the problem's columns."""
        centres, units = moments.scaling()
        sources = self.sources[which]
        self.centres[which] = centres[sources]
        self.units[which] = units[sources]
        self.constants[which] = moments.mean[sources]
        self.is_pending[which] = ~moments.varies[sources]


class FeatureInputs(nn.Module):
    """Gives a network the problem's columns in the order and in the units in which it has learned them.

    In a state dictionary, the entry `GROUP/NAME` holds a feature's column, and its values in `_STORED`.

    Args:
        names: the columns as the problem has them now.
        reads_graph: whether the groups are the types of a graph's nodes, or else the arrays of an observation.
    """

    def __init__(self, names: ColumnNames, reads_graph: bool) -> None:
        super().__init__()
        self.groups = {group: FeatureColumns(group_names) for group, group_names in names.items()}
        self.reads_graph = reads_graph
        self.is_standardising = False
        self._watched: dict[str, Moments] = {}

    @classmethod
    def of(cls, problem: Problem, reads_graph: bool) -> FeatureInputs | None:
        """Return the layer for a problem's arrays or for its graph; None if all its features are built in."""
        if built_in(type(problem)) and not problem.adds_features:
            return None

        return cls(named_columns(problem, reads_graph), reads_graph)

    def measure(self, problem: Problem) -> None:
        """Standardise each feature by the problem's random episodes, and log a note on those that this cannot mend."""
        survey = FeatureSurvey(problem, self.reads_graph)
        for note in survey.notes():
            warn_once(f"Note: {note}")

        self.is_standardising = True
        for group, moments in survey.moments.items():
            self.groups[group].standardise(moments, self.groups[group].is_named)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """After the block, standardise those pending features that have varied in it. Random play may never do that."""
        groups = {group: columns for group, columns in self.groups.items() if columns.is_pending.any()}
        self._watched = watched = {group: Moments(len(columns.sources)) for group, columns in groups.items()}
        try:
            yield
        finally:
            self._watched = {}

        for group, moments in watched.items():
            columns = groups[group]
            has_varied = columns.is_pending & moments.varies[columns.sources]
            if has_varied.any():
                columns.standardise(moments, has_varied)

    def forward[FeaturesT: (FloatArray, Tensor)](self, group: str, features: FeaturesT) -> FeaturesT:
        """Return the features [..., F] of one array or type of node as the network reads them."""
        has_padding = not self.reads_graph and group in _PADDED_ARRAYS
        if group in self._watched:
            self._watched[group].add(torch.as_tensor(features).detach().cpu().numpy(), has_padding)

        scores: Any = self.groups[group].read(features, self.is_standardising)
        if has_padding and self.is_standardising:
            scores = scores * (features != 0).any(-1)[..., None]
        return cast(FeaturesT, scores)

    def on_arrays(self, obs: Mapping[str, Any]) -> dict[str, Any]:
        """Return an observation, of arrays or tensors, as the network reads it."""
        return {key: self.forward(key, array) if key in self.groups else array for key, array in obs.items()}

    def on_graph(self, graph: Graph) -> Graph:
        """Return a graph as the network reads it."""
        nodes = {}
        for name, table in graph.nodes.items():
            nodes[name] = table._replace(features=self.forward(name, table.features))
        return replace(graph, nodes=nodes, context=self.forward(GRAPH_CONTEXT, graph.context))

    def _save_to_state_dict(self, destination: dict[str, Any], prefix: str, keep_vars: bool) -> None:
        destination[prefix + "is_standardising"] = torch.tensor([float(self.is_standardising)])
        for group, columns in self.groups.items():
            for key, source in _keys(group, columns.names):
                column = columns.sources.tolist().index(source)
                entry = [column, *(getattr(columns, name)[column] for name in _STORED)]
                destination[prefix + key] = torch.from_numpy(np.array(entry, np.float32))

    def _load_from_state_dict(self, state_dict: Mapping[str, Any], prefix: str, *arguments: Any) -> None:
        self.is_standardising = bool(state_dict[prefix + "is_standardising"])
        for group, columns in self.groups.items():
            for key, source in _keys(group, columns.names):
                position, *values = state_dict[prefix + key].tolist()
                columns.sources[int(position)] = source
                for name, value in zip(_STORED, values, strict=True):
                    getattr(columns, name)[int(position)] = value


def attach_inputs(network: nn.Module, inputs: FeatureInputs | None) -> None:
    """Make the layer a part of a network, and so of its weights. Whoever calls the network must apply it."""
    if inputs is not None:
        network.add_module(FEATURE_INPUTS, inputs)


def inputs_of(network: nn.Module) -> FeatureInputs | None:
    """Return the layer that has been attached to a network, if any."""
    inputs = network._modules.get(FEATURE_INPUTS)
    return inputs if isinstance(inputs, FeatureInputs) else None


def _keys(group: str, names: Sequence[str | None]) -> Iterator[tuple[str, int]]:
    """Yield the key and the column of each named feature. Each repetition of a name adds a `+` to the group."""
    counts: Counter[str] = Counter()
    for column, name in enumerate(names):
        if name is not None:
            yield f"{group}{'+' * counts[name]}/{name}", column
            counts[name] += 1
