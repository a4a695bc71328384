"""The interface of the two-stage agent's networks that read a graph, both built-in and user-defined."""

import copy
from abc import ABC, abstractmethod
from typing import Any

import torch
from torch import Tensor, nn

from allocenv.agents.nn.feature_inputs import inputs_of
from allocenv.agents.two_stage.decoding import GraphDecodable, Scores
from allocenv.agents.two_stage.graph.decisions import DecisionLogits
from allocenv.core import FloatArray, IntArray
from allocenv.core.graph.graph import Graph, GraphSchema
from allocenv.core.solving import clock
from allocenv.utils.errors import UserError

# The cost of building and scoring a graph, for each round of its schema, as charged to the counted clock
SECONDS_PER_ROUND = 3e-3
SECONDS_PER_NODE = 5e-7
SECONDS_PER_EDGE = 2e-8


class BaseGraphNetwork(nn.Module, ABC):
    """Base class for `two_stage` networks on a problem's `Graph`. Select a subclass with `agent_params.network`.

    The network scores the graph's choices. The agent adds these up to the scores of whole decisions.

    Args:
        schema: the types of nodes and edges, with their features.
    """

    def __init__(self, schema: GraphSchema) -> None:
        super().__init__()
        self.schema = schema

    @abstractmethod
    def encode(self, graph: Graph) -> Any:
        """Encode a graph. The result is passed unchanged to both heads.

        Args:
            graph: the graph of B episodes, whose arrays are NumPy's.
        """

    @abstractmethod
    def scores(self, graph: Graph, encoding: Any) -> Tensor:
        """Return the score of each node in `graph.choices`: [n].

        Args:
            graph: the graph of B episodes.
            encoding: what `encode` has returned for that graph.
        """

    @abstractmethod
    def values(self, graph: Graph, encoding: Any, n_items: int) -> Tensor:
        """Return the parts of the predicted returns, [B, n_items + 1]: one for each slot, and then the rest.

        Args:
            graph: the graph of B episodes.
            encoding: what `encode` has returned for that graph.
            n_items: the number of slots, or 0 if the problem has no rewards by item.
        """

    def as_tensor(self, array: FloatArray) -> Tensor:
        """Return features as a tensor on the network's device.

        Args:
            array: features of the graph, of any shape.
        """
        return torch.as_tensor(array, device=next(self.parameters()).device)

    def for_decoding(self) -> GraphDecodable:
        """Return a frozen copy of the current weights for inference."""
        return _FrozenGraphNetwork(copy.deepcopy(self).cpu().eval())


class GraphPass:
    """A network's outputs for one graph, with their shapes checked.

    Attributes:
        logits: the logits of both stages.
    """

    def __init__(self, network: BaseGraphNetwork, graph: Graph, n_slots: int, n_placements: int) -> None:
        if inputs := inputs_of(network):
            graph = inputs.on_graph(graph)

        self.network = network
        self.graph = graph
        self.encoding = network.encode(graph)

        scores = network.scores(graph, self.encoding)
        self._check("scores", scores, graph.choices.slots.shape)
        self.logits = DecisionLogits(graph, scores, n_slots, n_placements)

    def values(self) -> Tensor:
        """Return the parts of the predicted returns: [B, S + 1], or [B, 1] without rewards by item."""
        n_items = self.logits.n_slots if self.graph.schema.has_item_rewards else 0
        values = self.network.values(self.graph, self.encoding, n_items)
        self._check("values", values, (self.graph.n_rows, n_items + 1))
        return values

    def _check(self, method: str, output: Tensor, shape: tuple[int, ...]) -> None:
        if output.shape != shape:  # broadcasting would hide a wrong shape
            name = f"{type(self.network).__name__}.{method}"
            raise ValueError(f"{name}: expected a tensor of shape {shape}, got {tuple(output.shape)}.")


class _FrozenGraphNetwork(GraphDecodable):
    def __init__(self, module: BaseGraphNetwork) -> None:
        self.module = module

    @torch.inference_mode()
    def score(self, graph: Graph, n_slots: int, n_placements: int) -> Scores:
        if graph.schema != self.module.schema:
            raise UserError("The agent was trained on a graph with other nodes, edges or features than this one.")

        clock.charge(_counted_seconds(graph))
        outputs = GraphPass(self.module, graph, n_slots, n_placements)

        @torch.inference_mode()
        def placement_logits(slots: IntArray) -> FloatArray:
            return outputs.logits.placements(slots).numpy()

        @torch.inference_mode()
        def values() -> FloatArray:
            return outputs.values().sum(dim=1).numpy()

        return Scores(outputs.logits.slots().numpy(), placement_logits, values, graph.return_bounds)


def _counted_seconds(graph: Graph) -> float:
    n_nodes = sum(len(nodes.slots) for nodes in graph.nodes.values())
    n_edges = sum(len(edges.senders) for edges in graph.edges.values())
    return graph.schema.rounds * (SECONDS_PER_ROUND + SECONDS_PER_NODE * n_nodes + SECONDS_PER_EDGE * n_edges)
