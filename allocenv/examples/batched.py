"""Bin packing as a batched problem, then with a heuristic, and then with a graph of its own.

The only slot is the first waiting item, so an action is just a bin. The reward is the decrease in `cost`.
"""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv import (
    GraphSchema,
    PolicySolver,
    Problem,
    ProblemSpec,
    Relation,
    ResourceState,
    Sizes,
    SolverSpec,
    register,
)


class State(NamedTuple):  # of several episodes, one per row
    alloc: ResourceState
    steps: np.ndarray  # taken so far; `Problem` counts them


@dataclass(frozen=True)
class Packing(Problem):
    """Pack items, which arrive one at a time, into as few bins as possible."""

    n_items: int = 30
    n_bins: int = 20

    minimises = "bins used"

    @property
    def sizes(self):
        return Sizes(slots=1, bins=self.n_bins, variants=1, slot_features=1, bin_features=1, context=1)

    @property
    def max_steps(self):
        return 2 * self.n_items

    def sample_instance(self, rng):
        return rng.integers(10, 60, self.n_items)  # the items' sizes

    def allocate_state(self, n_rows):
        return State(ResourceState.allocate(n_rows, self.n_items, self.n_bins), steps=np.zeros(n_rows, int))

    def reset_row(self, state, row, instance):
        state.alloc.reset(row, demand=instance, capacity=100)
        state.steps[row] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        for row in range(lo, hi):
            waiting = state.alloc.unplaced(row)
            out[row] = len(waiting) > 0 and state.alloc.bins_with_room(row, waiting[0])

    def act(self, state, row, slot, placement):
        state.alloc.assign(row, state.alloc.unplaced(row)[0], placement)

    def is_over(self, state, row):
        return len(state.alloc.unplaced(row)) == 0

    def cost(self, state, row):  # a waiting item counts as a bin, so that giving up never pays
        return float(np.count_nonzero(state.alloc.n_held[row]) + len(state.alloc.unplaced(row)))

    def observe(self, state, out, lo, hi):
        for row in range(lo, hi):
            waiting = state.alloc.unplaced(row)
            if len(waiting) > 0:
                out.slots[row, 0] = state.alloc.demand[row, waiting[0]] / 100
                out.slot_mask[row, 0] = True
            out.bins[row] = state.alloc.free(row).T / 100
            out.context[row] = len(waiting) / self.n_items


def best_fit(batch):
    """Choose the fullest bin with room: an action (slot, placement) for each episode."""
    slots = np.zeros(batch.n, np.int32)
    used = np.where(batch.placement_mask(slots), batch.state.alloc.used[:, 0], -1)
    return np.column_stack([slots, used.argmax(axis=1)])


class FitPacking(Packing):
    """Bin packing with a solver of its own."""


SOLVERS = {"best_fit": SolverSpec(PolicySolver(lambda problem, rng: best_fit), "quick")}
register(ProblemSpec(FitPacking, solvers=lambda problem: SOLVERS))


BIN, FIT = 0, 1  # node types and relations are numbered in the order of the schema
OWN_BIN = 0


class GraphPacking(Packing):
    """Bin packing with a node for each bin, and for each way to place the next item."""

    graph_schema = GraphSchema(
        nodes={"bin": ("free room",), "fit": ("room left afterwards", "whether it opens a bin")},
        choices="fit",
        context=("share of the items that wait",),
        relations={"own_bin": Relation(receiver="fit", sender="bin")},
    )

    def write_graph(self, state, out, n_rows):
        for row in range(n_rows):
            waiting = state.alloc.unplaced(row)
            size = state.alloc.demand[row, waiting[0]].item() if len(waiting) > 0 else None

            for index, free in enumerate(state.alloc.free(row)[0]):
                bin_node = out.add_node(BIN, [free / 100], bin=index)
                if size is not None and size <= free:
                    fit = out.add_node(FIT, [(free - size) / 100, free == 100])
                    out.add_edge(OWN_BIN, receiver=fit, sender=bin_node)
                    out.add_decision(slot=0, placement=index, node=fit)

            out.context[row] = len(waiting) / self.n_items
            out.finish_row(row)
