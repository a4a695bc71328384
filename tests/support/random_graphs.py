"""Random graphs with every part that a graph can have: shared menus, exclusions, labels, and empty tables."""

import numpy as np

from allocenv.core.graph.graph import NO_NODE, GraphSchema, Relation
from allocenv.core.graph.graph_writer import GraphBuilder

N_SLOTS = 4
N_PLACEMENTS = 6

SCHEMA = GraphSchema(
    nodes={"choice": ("a", "b", "c"), "thing": ("d", "e")},
    choices="choice",
    context=("f",),
    relations={
        "near": Relation("choice", "thing"),
        "next": Relation("choice", "thing", "max", labels=((0.0, 1.0), (1.0, -1.0))),
        "uses": Relation("thing", "choice", "max"),
    },
    has_item_rewards=True,
)
CHOICE, THING = range(2)
NEAR, NEXT, USES = range(3)


def random_graph(seeds):
    """Return a graph with a row for each seed."""

    def write(out):
        for row, seed in enumerate(seeds):
            _write_row(out, row, np.random.default_rng(seed))

    return GraphBuilder(SCHEMA).build(write, len(seeds))


def _write_row(out, row, rng):
    out.context[row] = rng.normal()
    out.return_bounds[row] = rng.choice([1.0, np.inf])
    choices = [out.add_node(CHOICE, rng.normal(size=3)) for _ in range(rng.integers(1, 8))]

    for _ in range(rng.integers(4)):
        thing = out.add_node(THING, rng.normal(size=2), slot=rng.integers(-1, N_SLOTS), stake=-1.0)
        for choice in rng.permutation(choices)[:3]:
            out.add_edge(NEAR, choice, thing, weight=rng.random())
            out.add_edge(NEXT, choice, thing, label=rng.integers(2))
            out.add_edge(USES, thing, choice)

    # The menus have different placements, so that a slot can pick from several.
    for placements in np.split(rng.permutation(N_PLACEMENTS), [1, 3]):
        menu = out.add_menu({placement: rng.choice(choices) for placement in placements})
        for slot in np.flatnonzero(rng.random(N_SLOTS) < 0.5):
            excluded_options = menu + np.flatnonzero(rng.random(len(placements)) < 0.3)
            out.add_pick(slot, menu, rng.choice([NO_NODE, *choices]), tuple(excluded_options))
    out.finish_row(row)
