"""A knapsack problem in plain Python with all optional parts of a graph: menus, bounds, item rewards and keys."""

from dataclasses import dataclass

import numpy as np

from allocenv import GraphSchema, Relation
from tests.data.cases.rl.knap import Knap

ITEM, CHOICE = range(2)


@dataclass(frozen=True)
class GraphKnap(Knap):
    n_items: int = 6
    n_bags: int = 2

    slots_persist = True
    graph_schema = GraphSchema(
        nodes={"item": ("value",), "choice": ("a bag's room, or minus an item's weight",)},
        choices="choice",
        relations={"own_item": Relation("choice", "item")},
        has_item_rewards=True,
    )

    def write_graph(self, state, out, n_rows):
        for row in range(n_rows):
            rooms = state.room[row]
            menu = out.add_menu({bag: out.add_node(CHOICE, [room], bin=bag) for bag, room in enumerate(rooms)})
            items = np.flatnonzero(self.open_items(state, row))

            for item in items:
                weight = state.weight[row, item]
                choice = out.add_node(CHOICE, [-weight])
                out.add_edge(0, choice, out.add_node(ITEM, [state.value[row, item]], slot=item))
                out.add_pick(item, menu, choice, menu + np.flatnonzero(rooms < weight))

            out.return_bounds[row] = state.value[row, items].sum()
            out.finish_row(row)

    def item_rewards(self, state, out, lo, hi):
        out[lo:hi] = 0.125 * state.packed[lo:hi]  # any parts will do, since the rest makes up the difference

    def decision_keys(self, state, rows, actions):
        return actions.astype(np.int64)
