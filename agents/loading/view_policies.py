"""A trained policy as a torch module from the arrays of one view to its decision, which `torch.export` can trace.

Around the agent's own network, these repeat in torch what `store_views`, `derive_graph` and the decoding do in NumPy.

Shapes: I items, P places, n legal pairs.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from allocenv.agents.cma_es import policy as linear
from allocenv.agents.nn.feature_inputs import inputs_of
from allocenv.agents.two_stage.base_network import BaseTwoStageNetwork
from allocenv.agents.two_stage.decoding import TIE
from allocenv.agents.two_stage.graph.base_network import BaseGraphNetwork
from allocenv.core.graph.graph import Edges, Graph, Nodes, Picks
from allocenv.core.observation import NO_BIN
from allocenv.core.problem.view import GROUPS

LEGAL = "legal"
NO_DECISION = -1
ILLEGAL_SCORE = -1e30

_UNREAD: Any = None  # the parts of a graph that no score depends on


class ViewTensors(NamedTuple):
    """A view with the columns that a network gets, including `ADDED_FEATURES`."""

    legal: Tensor  # [I, P]
    items: Tensor  # [I, F]
    places: Tensor  # [P, G]
    context: Tensor  # [C]
    pairs: Tensor  # [I, P, H]  zeros where they are not legal

    def legal_pairs(self) -> tuple[Tensor, Tensor, Tensor]:
        """Return the item [n] and the place [n] of each legal pair, and its features in the derived graph."""
        items, places = self.legal.nonzero().unbind(1)
        return items, places, torch.cat([self.pairs[items, places], self.items[items], self.places[places]], dim=1)

    def as_table(self, items: Tensor, places: Tensor, scores: Tensor) -> Tensor:
        """Return the scores [n] of pairs as [I + 1, P + 1]. With that padding, even an empty view has a best entry."""
        n_items, n_places = self.legal.shape
        return scores.new_full((n_items + 1, n_places + 1), ILLEGAL_SCORE).index_put((items, places), scores)


class ViewPolicy(nn.Module, ABC):
    """The base class. Its inputs are `legal`, and each feature as `GROUP.NAME`."""

    def forward(self, inputs: Mapping[str, Tensor]) -> tuple[Tensor, Tensor]:
        """Return the item and its place; NO_DECISION for both if nothing is legal, or a feature is not finite."""
        view = _with_added_features(inputs)
        item, place = self.decide(view)

        is_finite = torch.stack([(features * 0).sum() for features in view[1:]]).sum() == 0
        is_valid = is_finite & (view.legal.float().sum() > 0)
        return torch.where(is_valid, item, NO_DECISION), torch.where(is_valid, place, NO_DECISION)

    @abstractmethod
    def decide(self, view: ViewTensors) -> tuple[Tensor, Tensor]:
        """Return the item and its place."""


class GraphViewPolicy(ViewPolicy):
    """A two-stage network on the derived graph."""

    def __init__(self, network: BaseGraphNetwork) -> None:
        super().__init__()
        self.network = network

    def decide(self, view: ViewTensors) -> tuple[Tensor, Tensor]:
        items, places, pair_features = view.legal_pairs()
        pairs = torch.arange(items.shape[0])

        nodes = {"slot": _nodes(view.items), "bin": _nodes(view.places), "pair": _nodes(pair_features)}
        edges = {
            "own_slot": _edges(pairs, items),
            "own_bin": _edges(pairs, places),
            "slot_pairs": _edges(items, pairs),
            "bin_pairs": _edges(places, pairs),
        }
        context: Any = view.context[None]
        picks = Picks(_UNREAD, _UNREAD, nodes=np.zeros(0, np.int32), menus=_UNREAD)  # none has a node
        graph = Graph(self.network.schema, context, _UNREAD, nodes, edges, picks, _UNREAD, _UNREAD)

        if inputs := inputs_of(self.network):
            graph = inputs.on_graph(graph)
        scores = view.as_table(items, places, self.network.scores(graph, self.network.encode(graph)))

        item = _first_best(scores.logsumexp(dim=1), TIE)
        return item, _first_best(scores.index_select(0, item[None])[0], TIE)


class ArrayViewPolicy(ViewPolicy):
    """A two-stage network on the plain arrays."""

    def __init__(self, network: BaseTwoStageNetwork) -> None:
        super().__init__()
        self.network = network

    def decide(self, view: ViewTensors) -> tuple[Tensor, Tensor]:
        pad = nn.functional.pad  # a row of zeros is padding, and gives even an empty view a best entry
        legal = pad(view.legal.float(), (0, 1, 0, 1))
        obs = {"slots": pad(view.items, (0, 0, 0, 1)), "bins": pad(view.places, (0, 0, 0, 1)), "context": view.context}
        obs = {key: self._read(key, array[None]) for key, array in obs.items()}

        encoding = self.network.encode(obs | {"slot_bin": torch.full((1, legal.shape[0]), NO_BIN)})
        slot_logits = self.network.slot_logits(encoding)[0]
        chosen = _first_best(slot_logits.masked_fill(legal.sum(dim=1) == 0, ILLEGAL_SCORE), TIE)[None]

        mask = legal.index_select(0, chosen) > 0
        features = self._read("placements", pad(view.pairs, (0, 0, 0, 1, 0, 1)).index_select(0, chosen))
        placement_logits = self.network.placement_logits(encoding, chosen, features, mask)
        return chosen[0], _first_best(placement_logits.masked_fill(~mask, ILLEGAL_SCORE)[0], TIE)

    def _read(self, key: str, features: Tensor) -> Tensor:
        inputs = inputs_of(self.network)
        return features if inputs is None else inputs.forward(key, features)


class LinearViewPolicy(ViewPolicy):
    """The policy of `cma_es`, in double precision."""

    def __init__(self, policy: linear.LinearPolicy) -> None:
        super().__init__()
        self.terms = policy.terms
        self.weights = nn.Parameter(torch.tensor(policy.weights))

        n_features = len(policy.terms.features)
        self.feature_limits = nn.Parameter(torch.tensor(policy.limits[:, :n_features]))
        self.factor_limits = nn.Parameter(torch.tensor(np.column_stack([np.ones(2), policy.limits[:, n_features:]])))

    def decide(self, view: ViewTensors) -> tuple[Tensor, Tensor]:
        items, places, pair_features = view.legal_pairs()
        ones = torch.ones_like(items, dtype=torch.float32)

        def values_of(term: linear.Term) -> Tensor:
            return view.context[term.column] * ones if term.group == linear.CONTEXT else pair_features[:, term.column]

        features = torch.stack([values_of(term) for term in self.terms.features], dim=1).double()
        factors = torch.stack([ones, *map(values_of, self.terms.factors)], dim=1).double()
        slopes = factors.clip(self.factor_limits[0], self.factor_limits[1]) @ self.weights[:-1]
        squares = linear.square(features, self.feature_limits[0], self.feature_limits[1])
        scores = view.as_table(items, places, (slopes * features + self.weights[-1] * squares).sum(dim=1))

        is_best = (scores.max() - scores <= linear.TIE).float()  # the exporter would drop so small a subtrahend
        item = _first_best(is_best.amax(dim=1), 0.0)
        return item, _first_best(is_best.index_select(0, item[None])[0], 0.0)


def _with_added_features(inputs: Mapping[str, Tensor]) -> ViewTensors:
    legal = inputs[LEGAL]
    is_legal = legal.float()
    has_place, has_item = is_legal.sum(dim=1).clamp(max=1), is_legal.sum(dim=0).clamp(max=1)
    added = {
        "items": [has_place, torch.ones_like(has_place)],
        "places": [has_item, torch.ones_like(has_item)],
        "context": [torch.ones(())],
        "pairs": [is_legal],
    }

    own = {group: [array for key, array in inputs.items() if key.startswith(f"{group}.")] for group in GROUPS}
    items, places, context, pairs = (torch.stack([*own[group], *added[group]], dim=-1) for group in GROUPS)
    return ViewTensors(legal, items, places, context, torch.where(legal[..., None], pairs, 0.0))


def _nodes(features: Any) -> Nodes:
    return Nodes(_UNREAD, features, _UNREAD, _UNREAD, _UNREAD)


def _edges(receivers: Any, senders: Any) -> Edges:
    """Return edges whose one weight and one label broadcast."""
    weights: Any = torch.ones(1)
    labels: Any = torch.zeros(1, dtype=torch.long)
    return Edges(_UNREAD, receivers, senders, weights, labels)


def _first_best(scores: Tensor, tie: float) -> Tensor:
    return (scores >= scores.max() - tie).float().argmax()
