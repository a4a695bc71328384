"""Building a `Graph`, from plain Python or from a kernel.

`Problem.write_graph` describes one episode after another. It adds nodes, then edges and decisions among them, and calls
`finish_row`. Kernels cannot allocate, so a table that is full raises an error, and `GraphBuilder` starts again with
more room.

Axes: B rows, C features of the context, T node types, F features of the widest one, R relations.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core.graph.graph import NO_NODE, NO_SLOT, Edges, Exclusions, Graph, GraphSchema, Nodes, Options, Picks
from allocenv.core.observation import NO_BIN
from allocenv.core.types import FloatArray, IntArray, LongArray
from allocenv.jit import by_address, inlined, kernel
from allocenv.utils.errors import UserError

INITIAL_ROOM = 10_000  # entries of each table
GROWTH = 3

# The tables of `GraphWriter.decisions`
PICKS = 0
OPTIONS = 1
EXCLUSIONS = 2

# The columns of `GraphWriter.relations`
RECEIVER_TYPE = 0
SENDER_TYPE = 1
N_LABELS = 2

N_COLUMNS = 3  # the integer columns of the widest table


class TableFullError(Exception):
    """A table of a `GraphWriter` has no room for another entry."""


@by_address
class GraphTables(NamedTuple):
    """K tables that are being filled, with room for n entries each."""

    lengths: LongArray  # [K]
    starts: IntArray  # [K, B + 1]
    integers: IntArray  # [K, N_COLUMNS, n]  the columns, in the order in which the table's class has them
    floats: FloatArray  # [K, n]  the stakes of nodes, or the weights of edges


@by_address
class GraphWriter(NamedTuple):
    """The graph that `Problem.write_graph` fills. Write into `context`, [B, C], and `return_bounds`, [B], directly.

    The methods are for problems in plain Python. Kernels call the functions of this module, and write
    a node's features into `features[node_type, node]`. Node types and relations are numbered in the schema's order.
    """

    context: FloatArray  # [B, C]
    return_bounds: FloatArray  # [B]
    features: FloatArray  # [T, n, F]
    nodes: GraphTables
    edges: GraphTables
    decisions: GraphTables
    n_features: IntArray  # [T]
    relations: IntArray  # [R, 3]
    choice_type: int

    def add_node(
        self, node_type: int, features: ArrayLike, slot: int = NO_SLOT, bin: int = NO_BIN, stake: float = 0.0
    ) -> int:
        """Add a node, and return its index within its type.

        Args:
            node_type: the number of its type.
            features: a value for each feature of that type.
            slot: the slot that it describes. It gets that slot's extra features, and answers for its rewards.
            bin: the bin that it describes. It gets that bin's extra features.
            stake: a reward that its slot will get either in full or not at all, such as a penalty.
        """
        n_features = self.n_features[node_type]
        if np.shape(features) != (n_features,):
            raise UserError(f"add_node: expected {n_features} features as in the schema, got {np.size(features)}.")

        node = add_node(self, node_type, int(slot), int(bin), float(stake))
        self.features[node_type, node, :n_features] = features
        return node

    def add_edge(self, relation: int, receiver: int, sender: int, weight: float = 1.0, label: int = 0) -> None:
        """Add an edge between two nodes of the present episode.

        Args:
            relation: the type of the edge, from `GraphSchema.relation`.
            receiver: the node that gets the message, as `add_node` has returned it.
            sender: the node that sends it.
            weight: the factor on the message, if the relation sums them.
            label: the index into the relation's `labels`, if it has any.
        """
        add_edge(self, relation, int(receiver), int(sender), float(weight), int(label))

    def add_decision(self, slot: int, placement: int, node: int) -> None:
        """Add a decision that takes its score from one choice. With many decisions, share menus instead.

        Args:
            slot: the slot of the item.
            placement: where the item goes.
            node: the node whose score the decision gets.
        """
        self.add_pick(slot, self.add_menu({placement: node}))

    def add_menu(self, node_by_placement: dict[int, int]) -> int:
        """Add a menu of at least one option, and return the index of the first. The others follow it.

        Args:
            node_by_placement: the options: for each placement, the node whose score it gets.
        """
        menu = next_menu(self)
        for placement, node in node_by_placement.items():
            add_option(self, menu, int(placement), int(node))
        return menu

    def add_pick(self, slot: int, menu: int, node: int = NO_NODE, excluded_options: tuple[int, ...] = ()) -> None:
        """Add the decisions that put a slot's item into each placement of a menu.

        Args:
            slot: the slot of the item.
            menu: what `add_menu` has returned.
            node: a node whose score is added to each option's; by default none.
            excluded_options: the indices of the options that are illegal for this item, which count up from `menu`.
        """
        add_pick(self, int(slot), int(menu), int(node))
        for option in excluded_options:
            exclude(self, int(option))

    def finish_row(self, row: int) -> None:
        """End the description of an episode.

        Args:
            row: the index of the episode.
        """
        finish_row(self, row)


# The functions for kernels. They check all indices, because the kernels that read a graph do not.


@inlined
def add_node(out: GraphWriter, node_type: int, slot: int, bin_index: int, stake: float) -> int:
    """Add a node whose features are zero, and return its index. The nodes of a type are numbered consecutively."""
    node = _append(out.nodes, node_type, slot, bin_index, 0, stake)
    for column in range(out.features.shape[2]):
        out.features[node_type, node, column] = 0.0
    return node


@inlined
def add_edge(out: GraphWriter, relation: int, receiver: int, sender: int, weight: float, label: int) -> None:
    """Add an edge between two nodes that have been added. Without labels, `label` is 0."""
    _append(out.edges, relation, receiver, sender, label, weight)

    has_receiver = 0 <= receiver < out.nodes.lengths[out.relations[relation, RECEIVER_TYPE]]
    has_sender = 0 <= sender < out.nodes.lengths[out.relations[relation, SENDER_TYPE]]
    if not (has_receiver and has_sender and 0 <= label < out.relations[relation, N_LABELS]):
        raise IndexError("add_edge: expected nodes that have been added, and a label of the relation.")


@kernel
def next_menu(out: GraphWriter) -> int:
    """Return the menu that would begin with the next option."""
    return int(out.decisions.lengths[OPTIONS])


@inlined
def add_option(out: GraphWriter, menu: int, placement: int, node: int) -> int:
    """Add an option to the latest menu, and return its index."""
    if not 0 <= node < out.nodes.lengths[out.choice_type]:
        raise IndexError("An option's node must be a choice that has been added.")
    return _append(out.decisions, OPTIONS, placement, node, menu, 0.0)


@inlined
def placement_of(out: GraphWriter, option: int) -> int:
    """Return the placement of an option that has been added."""
    return int(out.decisions.integers[OPTIONS, 0, option])


@inlined
def add_pick(out: GraphWriter, slot: int, menu: int, node: int) -> None:
    """Add a pick for a menu that has at least one option. Its node may be NO_NODE."""
    if not (0 <= menu < next_menu(out) and NO_NODE <= node < out.nodes.lengths[out.choice_type]):
        raise IndexError("add_pick: expected a menu with at least one option, and a choice that has been added.")
    _append(out.decisions, PICKS, slot, node, menu, 0.0)


@inlined
def exclude(out: GraphWriter, option: int) -> None:
    """Exclude an option of its menu from the latest pick, at most once."""
    if not 0 <= option < next_menu(out):
        raise IndexError("An excluded option must have been added.")
    _append(out.decisions, EXCLUSIONS, out.decisions.lengths[PICKS] - 1, option, 0, 0.0)


@kernel
def finish_row(out: GraphWriter, row: int) -> None:
    """End the description of an episode."""
    if not 0 <= row < out.context.shape[0]:
        raise IndexError("finish_row: there is no such row.")

    _record_lengths(out.nodes, row)
    _record_lengths(out.edges, row)
    _record_lengths(out.decisions, row)


@kernel
def _record_lengths(tables: GraphTables, row: int) -> None:
    for table in range(tables.lengths.size):
        tables.starts[table, row + 1] = tables.lengths[table]


@inlined
def _append(tables: GraphTables, table: int, first: int, second: int, third: int, number: float) -> int:
    if not 0 <= table < tables.lengths.size:
        raise IndexError("The graph's schema has no node type or relation with this number.")

    entry: int = tables.lengths[table]
    if not 0 <= entry < tables.floats.shape[1]:
        raise TableFullError

    tables.integers[table, 0, entry] = first
    tables.integers[table, 1, entry] = second
    tables.integers[table, 2, entry] = third
    tables.floats[table, entry] = number
    tables.lengths[table] = entry + 1
    return entry


class GraphBuilder:
    """Builds graphs, and keeps its memory from one to the next."""

    def __init__(self, schema: GraphSchema) -> None:
        self.schema = schema
        self._writer = self._allocate(1, INITIAL_ROOM, INITIAL_ROOM, INITIAL_ROOM)

    def __reduce__(self) -> tuple[type, tuple[GraphSchema]]:
        return GraphBuilder, (self.schema,)

    def build(self, write: Callable[[GraphWriter], None], n_rows: int) -> Graph:
        """Return, in new arrays, the graph of the episodes that `write` describes. It may be called several times.

        Raises:
            UserError: a row was not finished, or a feature or a weight is not finite.
        """
        while n_rows > len(self._writer.context) or not self._try_writing(write, n_rows):
            writer = self._writer
            self._writer = self._allocate(n_rows, *map(_needed_room, (writer.nodes, writer.edges, writer.decisions)))

        if self._writer.nodes.starts[0, : n_rows + 1].min() < 0:
            raise UserError("write_graph: expected a call of `finish_row(row)` at the end of every row.")

        graph = self._copy_graph(n_rows)
        _validate_finite(graph)
        return graph

    def _try_writing(self, write: Callable[[GraphWriter], None], n_rows: int) -> bool:
        writer = self._writer
        writer.context.fill(0.0)
        writer.return_bounds.fill(np.inf)
        writer.nodes.starts[0, 1:] = -1  # marks the rows that have not been finished
        for tables in (writer.nodes, writer.edges, writer.decisions):
            tables.lengths.fill(0)

        try:
            write(writer._replace(context=writer.context[:n_rows], return_bounds=writer.return_bounds[:n_rows]))
        except TableFullError:
            return False
        return True

    def _allocate(self, n_rows: int, node_room: int, edge_room: int, decision_room: int) -> GraphWriter:
        schema = self.schema
        n_features = np.array([len(names) for names in schema.nodes.values()], np.int32)
        relations = [
            (schema.node_type(relation.receiver), schema.node_type(relation.sender), max(len(relation.labels), 1))
            for relation in schema.relations.values()
        ]

        def tables(n_tables: int, room: int) -> GraphTables:
            return GraphTables(
                lengths=np.zeros(n_tables, np.int64),
                starts=np.zeros((n_tables, n_rows + 1), np.int32),
                integers=np.empty((n_tables, N_COLUMNS, room), np.int32),
                floats=np.empty((n_tables, room), np.float32),
            )

        return GraphWriter(
            context=np.empty((n_rows, len(schema.context)), np.float32),
            return_bounds=np.empty(n_rows, np.float32),
            features=np.empty((len(n_features), node_room, n_features.max()), np.float32),
            nodes=tables(len(n_features), node_room),
            edges=tables(len(relations), edge_room),
            decisions=tables(EXCLUSIONS + 1, decision_room),
            n_features=n_features,
            relations=np.array(relations, np.int32).reshape(-1, 3),
            choice_type=schema.node_type(schema.choices),
        )

    def _copy_graph(self, n_rows: int) -> Graph:
        writer = self._writer

        def copy(tables: GraphTables, table: int) -> tuple[IntArray, IntArray, IntArray, IntArray, FloatArray]:
            starts = tables.starts[table, : n_rows + 1].copy()
            length = starts.item(-1)
            integers = tables.integers[table, :, :length].copy()
            return starts, integers[0], integers[1], integers[2], tables.floats[table, :length].copy()

        nodes = {}
        for node_type, name in enumerate(self.schema.nodes):
            starts, slots, bins, _, stakes = copy(writer.nodes, node_type)
            features = writer.features[node_type, : len(slots), : writer.n_features[node_type]].copy()
            nodes[name] = Nodes(starts, features, slots, bins, stakes)

        edges = {}
        for relation, name in enumerate(self.schema.relations):
            starts, receivers, senders, labels, weights = copy(writer.edges, relation)
            edges[name] = Edges(starts, receivers, senders, weights, labels)

        return Graph(
            self.schema,
            writer.context[:n_rows].copy(),
            writer.return_bounds[:n_rows].copy(),
            nodes,
            edges,
            Picks(*copy(writer.decisions, PICKS)[:4]),
            Options(*copy(writer.decisions, OPTIONS)[:4]),
            Exclusions(*copy(writer.decisions, EXCLUSIONS)[:3]),
        )


def _needed_room(tables: GraphTables) -> int:
    room: int = tables.floats.shape[1]
    return GROWTH * room if room in tables.lengths else room


def _validate_finite(graph: Graph) -> None:
    def validate(owner: str, values: FloatArray, names: tuple[str, ...]) -> None:
        if math.isfinite(np.vdot(values, values)) or np.isfinite(values).all():  # the first test is much faster
            return

        entry, column = np.argwhere(~np.isfinite(values))[0]
        found = f"{values[entry, column]} as {names[column]!r} of {owner!r}"
        raise UserError(f"Expected a finite graph, got {found}. Look for a division by zero in `write_graph`.")

    validate("context", graph.context, graph.schema.context)
    for name, nodes in graph.nodes.items():
        validate(name, nodes.features, graph.schema.nodes[name])
    for name, edges in graph.edges.items():
        validate(name, edges.weights[:, None], ("weight",))
