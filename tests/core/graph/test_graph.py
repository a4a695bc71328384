"""Graphs are written, cut and joined without losing track of which node is which."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from allocenv.core.graph import graph_writer
from allocenv.core.graph.graph import NO_NODE, Graph, GraphSchema, Relation
from allocenv.core.graph.graph_writer import GraphBuilder
from allocenv.utils.errors import UserError
from tests.support.random_graphs import CHOICE, NEAR, NEXT, SCHEMA, THING, random_graph

SEEDS = st.lists(st.integers(0, 5), min_size=1, max_size=4)


def build(write):
    """Return the graph of one row, which has two choices and a thing before `write` adds to it."""

    def write_row(out):
        out.add_node(CHOICE, [1, 2, 3])
        out.add_node(CHOICE, [4, 5, 6])
        out.add_node(THING, [7, 8])
        write(out)
        out.finish_row(0)

    return GraphBuilder(SCHEMA).build(write_row, 1)


def test_a_pick_goes_with_each_option_of_its_menu_but_the_excluded():
    def write(out):
        menu = out.add_menu({4: 0, 5: 1})
        out.add_pick(0, menu, node=1)
        out.add_pick(1, menu, excluded_options=(menu,))
        out.add_decision(2, 3, node=0)

    assert build(write).decisions().tolist() == [[0, 4, 1, 0], [0, 5, 1, 1], [1, 5, NO_NODE, 1], [2, 3, NO_NODE, 0]]


def test_graphs_of_other_episodes_are_not_equal():
    assert random_graph([0]) != random_graph([1])


@pytest.mark.slow
@given(SEEDS)
def test_taken_rows_are_as_if_written_alone(rows):
    assert random_graph(range(6)).take(rows) == random_graph(rows)


@pytest.mark.slow
@given(SEEDS, SEEDS)
def test_joined_graphs_are_as_if_written_together(first, second):
    assert Graph.concatenate([random_graph(first), random_graph(second)]) == random_graph(first + second)


def test_full_tables_grow(monkeypatch):
    expected = random_graph(range(6))
    monkeypatch.setattr(graph_writer, "INITIAL_ROOM", 1)

    assert random_graph(range(6)) == expected


@pytest.mark.parametrize(
    "write",
    [
        lambda out: out.add_edge(NEAR, 2, 0),
        lambda out: out.add_edge(NEAR, 0, 1),
        lambda out: out.add_edge(NEXT, 0, 0, label=2),
        lambda out: out.add_edge(3, 0, 0),
        lambda out: out.add_decision(0, 0, node=2),
        lambda out: out.add_pick(0, out.add_menu({})),
        lambda out: out.add_pick(0, out.add_menu({0: 0}), excluded_options=(1,)),
        lambda out: out.finish_row(1),
    ],
)
def test_an_index_of_nothing_is_refused(write):
    with pytest.raises(IndexError):
        build(write)


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda: build(lambda out: out.add_node(THING, [1])), "expected 2 features"),
        (lambda: build(lambda out: out.add_node(THING, [1, np.nan])), "nan as 'e' of 'thing'"),
        (lambda: build(lambda out: out.add_edge(NEAR, 0, 0, np.inf)), "inf as 'weight' of 'near'"),
        (lambda: GraphBuilder(SCHEMA).build(lambda out: out.finish_row(1), 2), "finish_row"),
        (lambda: GraphSchema({"a": ()}, choices="b"), "node type of the graph"),
        (lambda: GraphSchema({"a": ()}, "a", relations={"r": Relation("a", "a", "mean")}), "sum or max"),
    ],
)
def test_a_mistake_is_named(mistake, message):
    with pytest.raises(UserError, match=message):
        mistake()


def test_a_reused_builder_shows_only_the_rows_to_write():
    def write(out):
        out.context[:, 0] = out.return_bounds[:] = range(n_rows)
        for row in range(n_rows):
            out.finish_row(row)

    builder = GraphBuilder(GraphSchema({"node": ()}, "node", context=("row",)))
    for n_rows in (3, 2):
        assert builder.build(write, n_rows).return_bounds.tolist() == list(range(n_rows))
