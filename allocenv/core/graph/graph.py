"""The optional graph observation, which shows an agent whole decisions: an item together with its place.

A graph has nodes of several types, and edges of several relations. The nodes of one type are the *choices*. An agent
gives each a score, and the score of a decision is the sum of two: that of its *pick*, which names a slot, and that of
its *option*, which names a placement.

Listing all pairs would take quadratic time. So the options come in *menus*, which many picks can share. A pick goes
with every option of its menu, apart from its *exclusions*. A slot may have several picks.

A `Graph` holds B episodes. Each of its tables lists their entries one episode after another: those of row `b` are
`starts[b]` to `starts[b + 1] - 1`. Indices count through all episodes. `graph_writer.py` builds a graph.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Any, Literal, NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core.types import Array, BoolArray, FloatArray, IntArray
from allocenv.utils.errors import UserError

GRAPH = "graph"  # the graph's key in an observation

NO_NODE = -1
NO_SLOT = -1

# A softmax can sum each menu once, and subtract a pick's exclusions. If less than this share of the best option is
# left, rounding would spoil it even in double precision, and the pick's own options must be summed.
MIN_MASS = 1e-7


class Relation(NamedTuple):
    """A type of edge, along which a node of the type `receiver` gets messages from one of the type `sender`.

    Args:
        receiver: the name of a node type.
        sender: the name of a node type.
        pooling: `sum` if the senders count together, each with its edge's weight. `max` if they are alternatives, of
            which only the best counts. These edges have no weights.
        labels: with `max`, the features of each label that an edge can have; empty if the edges have none.
    """

    receiver: str
    sender: str
    pooling: Literal["sum", "max"] = "sum"
    labels: tuple[tuple[float, ...], ...] = ()


@dataclass(frozen=True)
class GraphSchema:
    """What all graphs of a problem have in common. It determines the shapes of a network's weights.

    Args:
        nodes: the meaning of each feature, by node type.
        choices: the type of the nodes that picks and options refer to.
        context: the meaning of each feature of the whole episode.
        relations: the types of edges by name.
        rounds: how often messages must pass until all that matters has reached the choices.
        has_item_rewards: whether the problem defines `item_rewards`.

    Raises:
        UserError: a name is not among the node types, or a relation is invalid.
    """

    nodes: Mapping[str, tuple[str, ...]]
    choices: str
    context: tuple[str, ...] = ()
    relations: Mapping[str, Relation] = field(default_factory=dict)
    rounds: int = 1
    has_item_rewards: bool = False

    def __post_init__(self) -> None:
        self.node_type(self.choices)
        for name, relation in self.relations.items():
            self.node_type(relation.receiver)
            self.node_type(relation.sender)

            poolings = ("max",) if relation.labels else ("sum", "max")
            if relation.pooling not in poolings:
                raise UserError(f"{name}: expected the pooling {' or '.join(poolings)}, got {relation.pooling!r}.")

    def node_type(self, name: str) -> int:
        """Return the number by which a `GraphWriter` knows a node type.

        Args:
            name: a key of `nodes`.
        """
        return _position(name, list(self.nodes), "node type")

    def relation(self, name: str) -> int:
        """Return the number by which a `GraphWriter` knows a relation.

        Args:
            name: a key of `relations`.
        """
        return _position(name, list(self.relations), "relation")


class Nodes(NamedTuple):
    """The n nodes of one type."""

    starts: IntArray  # [B + 1]
    features: FloatArray  # [n, F]
    slots: IntArray  # [n]  the slot that the node describes, and whose rewards it answers for; or NO_SLOT
    bins: IntArray  # [n]  the bin that it describes, or NO_BIN
    stakes: FloatArray  # [n]  a reward that its slot will get either in full or not at all, such as a penalty


class Edges(NamedTuple):
    """The n edges of one relation."""

    starts: IntArray  # [B + 1]
    receivers: IntArray  # [n]
    senders: IntArray  # [n]
    weights: FloatArray  # [n]
    labels: IntArray  # [n]  indices into `Relation.labels`, if there are any


class Picks(NamedTuple):
    """The n first halves of decisions."""

    starts: IntArray  # [B + 1]
    slots: IntArray  # [n]
    nodes: IntArray  # [n]  a choice, or NO_NODE for a score of zero
    menus: IntArray  # [n]  a menu is known by the index of its first option


class Options(NamedTuple):
    """The n second halves of decisions. Those of a menu follow each other."""

    starts: IntArray  # [B + 1]
    placements: IntArray  # [n]
    nodes: IntArray  # [n]  a choice
    menus: IntArray  # [n]


class Exclusions(NamedTuple):
    """The n pairs of a pick and an option of its menu that are not legal, in the order of the picks."""

    starts: IntArray  # [B + 1]
    picks: IntArray  # [n]
    options: IntArray  # [n]


Table = Nodes | Edges | Picks | Options | Exclusions
type _Getter = Callable[[Graph], Table]


@dataclass(frozen=True, eq=False, repr=False)
class Graph:
    """The graphs of B episodes. Their decisions are exactly what the masks of the environment allow.

    Args:
        schema: the types of nodes and edges, and the meaning of the features.
        context: the features of each whole episode, [B, C].
        return_bounds: the most reward that the rest of each episode can bring, [B]; infinite if that is not known.
        nodes: the nodes by type.
        edges: the edges by relation.
        picks: the first halves of the decisions.
        options: their second halves.
        exclusions: the pairs of these that are not legal.
    """

    schema: GraphSchema
    context: FloatArray
    return_bounds: FloatArray
    nodes: Mapping[str, Nodes]
    edges: Mapping[str, Edges]
    picks: Picks
    options: Options
    exclusions: Exclusions

    def __repr__(self) -> str:
        nodes = {name: len(table.slots) for name, table in self.nodes.items()}
        edges = {name: len(table.senders) for name, table in self.edges.items()}
        return f"Graph(n_rows={self.n_rows}, {nodes=}, {edges=})"

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Graph) or self.schema != other.schema:
            return False
        return all(map(np.array_equal, self._arrays(), other._arrays(), strict=False))

    @property
    def n_rows(self) -> int:
        """The number of episodes, B."""
        return len(self.context)

    @property
    def choices(self) -> Nodes:
        """The nodes that get scores."""
        return self.nodes[self.schema.choices]

    def decisions(self, row: int = 0) -> IntArray:
        """List an episode's decisions, [n, 4]: slot, placement, the pick's node and the option's node.

        There may be as many as slots times placements, so this is for small instances.

        Args:
            row: the index of the episode.
        """
        picks, options = self.pairs(rows_of(self.picks) == row)
        actions = [self.picks.slots[picks], self.options.placements[options]]
        return np.column_stack([*actions, self.picks.nodes[picks], self.options.nodes[options]])

    def pairs(self, pick_mask: BoolArray) -> tuple[Array, Array]:
        """List the decisions of the picks in a mask, as the index of each one's pick and that of its option."""
        picks = np.flatnonzero(pick_mask)
        menus = self.picks.menus[picks]
        counts = self.options.menus.searchsorted(menus, side="right") - menus
        offsets = menus - _starts_of(counts)[:-1]  # from a pair's position to its option
        options = np.arange(counts.sum()) + offsets.repeat(counts)

        exclusions = np.flatnonzero(pick_mask.take(self.exclusions.picks))
        exclusion_offsets = offsets[picks.searchsorted(self.exclusions.picks[exclusions])]
        is_legal = np.ones(len(options), np.bool_)
        is_legal[self.exclusions.options[exclusions] - exclusion_offsets] = False
        return picks.repeat(counts)[is_legal], options[is_legal]

    def in_units_of(self, reward_scale: float) -> Graph:
        """Return the graph with its bounds and stakes divided by a number, as an agent's rewards are."""
        if reward_scale == 1:
            return self

        nodes = {name: table._replace(stakes=table.stakes / reward_scale) for name, table in self.nodes.items()}
        return replace(self, return_bounds=self.return_bounds / reward_scale, nodes=nodes)

    def take(self, rows: ArrayLike) -> Graph:
        """Return a copy of some episodes.

        Args:
            rows: their indices, in the order wanted. One may occur several times.
        """
        indices = np.asarray(rows, np.int64)

        def new_starts(table: Table) -> IntArray:
            return _starts_of(table.starts[indices + 1] - table.starts[indices])

        def take_table(get: _Getter, **targets: _Getter) -> Any:
            table = get(self)
            starts = new_starts(table)
            counts = np.diff(starts)
            entries = np.arange(starts[-1]) + np.repeat(table.starts[indices] - starts[:-1], counts)
            taken = _table_like(table, starts, *(column.take(entries, axis=0) for column in table[1:]))

            for name, get_target in targets.items():
                target = get_target(self)
                _shift(getattr(taken, name), new_starts(target)[:-1] - target.starts[indices], counts)
            return taken

        return _assemble(self.schema, self.context[indices], self.return_bounds[indices], take_table)

    @staticmethod
    def concatenate(graphs: Sequence[Graph]) -> Graph:
        """Return one graph that holds the episodes of several.

        Args:
            graphs: graphs with the same schema.
        """

        def lengths(get: _Getter) -> Array:
            return np.array([get(graph).starts[-1] for graph in graphs])

        def join_tables(get: _Getter, **targets: _Getter) -> Any:
            all_starts, *columns = zip(*map(get, graphs), strict=True)
            counts = np.concatenate([np.diff(starts) for starts in all_starts])
            joined = _table_like(get(graphs[0]), _starts_of(counts), *map(np.concatenate, columns))

            for name, get_target in targets.items():
                _shift(getattr(joined, name), _starts_of(lengths(get_target))[:-1], lengths(get))
            return joined

        context = np.concatenate([graph.context for graph in graphs])
        return_bounds = np.concatenate([graph.return_bounds for graph in graphs])
        return _assemble(graphs[0].schema, context, return_bounds, join_tables)

    def _arrays(self) -> Iterator[Array]:
        yield self.context
        yield self.return_bounds
        for table in (*self.nodes.values(), *self.edges.values(), self.picks, self.options, self.exclusions):
            yield from table


def rows_of(table: Table) -> IntArray:
    """Return the episode of each entry of a table, [n]."""
    starts = table.starts
    return np.arange(len(starts) - 1, dtype=np.int32).repeat(starts[1:] - starts[:-1])


def _assemble(schema: GraphSchema, context: FloatArray, return_bounds: FloatArray, build: Callable[..., Any]) -> Graph:
    """Return a graph whose tables come from `build`, which is told the table that each column of indices refers to."""

    def nodes(name: str) -> _Getter:
        return lambda graph: graph.nodes[name]

    def edges(name: str) -> _Getter:
        return lambda graph: graph.edges[name]

    choices, picks, options, exclusions = map(attrgetter, ("choices", "picks", "options", "exclusions"))
    return Graph(
        schema,
        context,
        return_bounds,
        nodes={name: build(nodes(name)) for name in schema.nodes},
        edges={
            name: build(edges(name), receivers=nodes(relation.receiver), senders=nodes(relation.sender))
            for name, relation in schema.relations.items()
        },
        picks=build(picks, nodes=choices, menus=options),
        options=build(options, nodes=choices, menus=options),
        exclusions=build(exclusions, picks=picks, options=options),
    )


def _table_like(table: Table, *columns: Array) -> Table:
    return type(table)(*columns)


def _starts_of(counts: Array) -> IntArray:
    starts = np.zeros(len(counts) + 1, np.int32)
    counts.cumsum(out=starts[1:])
    return starts


def _shift(indices: IntArray, offsets: IntArray, counts: Array) -> None:
    """Add each offset to the next `counts` indices, in place. NO_NODE stays as it is."""
    indices += offsets.repeat(counts) * (indices != NO_NODE)


def _position(name: str, names: list[str], noun: str) -> int:
    if name not in names:
        raise UserError(f"Expected a {noun} of the graph ({', '.join(names)}), got {name!r}.")
    return names.index(name)
