"""The rule `best_fit`: make the move that frees most chunks, and break ties by how well the remainders fit.

The *remainder* of a NUMA node is its free amount modulo a chunk. A remainder of nearly zero wastes nothing, and one of
nearly a chunk is about to become useful. The rule gives each remainder a small *potential* that favours both, and then
searches greedily. It suits clusters with many sizes of VM, where some VM fits every gap.
"""

import numpy as np

from allocenv.core import IntArray
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.greedy import greedy_moves
from allocenv.problems.vm.solvers.layout import Layout, build_layout, copy_layout
from allocenv.problems.vm.solvers.scoring import PlanScorer

POTENTIAL_WEIGHT = 0.3  # in chunks; on Google's training clusters, 0.1 to 0.6 do equally well


def best_fit(cluster: Cluster, weights: CompiledObjective, max_moves: int, seconds: float = np.inf) -> IntArray:
    """Follow the rule until the moves or the time are used up, and return the moves [n, 3] up to the best step."""
    deadline = clock.tick() + seconds
    home = build_layout(cluster, weights)

    moves = greedy_moves(with_potential(copy_layout(home), POTENTIAL_WEIGHT), max_moves, deadline=deadline)
    return PlanScorer(home, weights.goal).evaluate(moves).moves.astype(np.int32)


def with_potential(layout: Layout, weight: float) -> Layout:
    """Return a view of the layout in which a remainder `r`, in chunks, is worth `weight * (r**2 - sqrt(r))` chunks.

    If the objective counts several sizes of one resource, the remainder is that of the smallest. Both layouts share
    their placement.
    """
    tables = layout.tables.copy()
    for table in tables:
        if table.any():  # otherwise no machine is large enough for a chunk
            chunk = np.flatnonzero(table)[0]
            remainders = np.arange(chunk) / chunk
            potential = weight * table[chunk] * (remainders**2 - np.sqrt(remainders))
            table += np.tile(potential, len(table) // chunk + 1)[: len(table)]
    return layout._replace(tables=tables)
