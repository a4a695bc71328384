"""The cheapest team of whole entities, by branch and bound around the solution of the linear relaxation.

A team's gap is how much more it costs than the relaxation. It equals the reduced costs of the entities on which the two
differ, plus the team's surplus abilities valued at the dual prices. The search flips entities in or out of the
relaxation's solution, smallest reduced cost first, so the result is nearly always optimal even if MAX_NODES cuts the
search short.

Source: Pisinger, "An expanding-core algorithm for the exact 0-1 knapsack problem", EJOR 1995.
"""

import numpy as np

from allocenv.jit import inlined, kernel
from allocenv.jit.indices import unsigned
from allocenv.problems.task.teams.simplex import TOLERANCE, Workspace

MAX_NODES = 2000


@kernel
def find_cheaper_team(lp: Workspace, row: int, n_entities: int, n_abilities: int, max_gap: float) -> bool:
    """Write the cheapest team whose gap is below `max_gap` to `lp.is_member`, and return whether there is one.

    Call it right after `solve_relaxation`, with the same sizes.
    """
    core_size = _start_search(lp, row, n_entities, n_abilities, max_gap)
    row = unsigned(row)
    has_team = False
    depth = 0
    flip_cost = 0.0  # the sum of the reduced costs of the flipped entities

    for _ in range(MAX_NODES):
        # The core entities before the last flipped one are still undecided.
        n_undecided = lp.path[row, unsigned(depth - 1)] if depth else core_size
        gap, lower_bound = _evaluate_node(lp, row, n_entities, n_abilities, unsigned(n_undecided), flip_cost)

        if gap < max_gap - TOLERANCE:
            has_team = True
            max_gap = gap
            for j in range(n_entities):
                lp.is_member[row, j] = lp.at_upper[row, j]

        # Go to the first child, unless the bound prunes all of them. Backtrack while no affordable flip is left.
        position = 0 if lower_bound < max_gap - TOLERANCE else n_undecided
        while (
            position == n_undecided
            or flip_cost + abs(lp.reduced_cost[row, _core_entity(lp, row, position)]) >= max_gap - TOLERANCE
        ):
            if depth == 0:
                return has_team
            depth -= 1
            undone = lp.path[row, unsigned(depth)]
            flip_cost -= _flip(lp, row, n_abilities, _core_entity(lp, row, undone))
            position = undone + 1
            n_undecided = lp.path[row, unsigned(depth - 1)] if depth else core_size

        lp.path[row, unsigned(depth)] = position
        depth += 1
        flip_cost += _flip(lp, row, n_abilities, _core_entity(lp, row, position))

    return has_team


@kernel
def _start_search(lp: Workspace, row: int, n_entities: int, n_abilities: int, max_gap: float) -> int:
    """Make the relaxation, rounded down, the current team (`lp.at_upper`). Set up the core and return its size."""
    for k in range(n_abilities):
        lp.surplus[row, k] = -1.0

    # Round down. The core is the entities whose flip costs less than the gap, cheapest first.
    core_size = 0
    for j in range(n_entities):
        lp.at_upper[row, j] = lp.at_upper[row, j] and not lp.in_basis[row, j]
        if lp.at_upper[row, j]:
            for k in range(n_abilities):
                lp.surplus[row, k] += lp.ability[row, j, k]

        flip_cost = abs(lp.reduced_cost[row, j])
        if flip_cost < max_gap:  # insertion sort
            position = core_size
            while position > 0 and abs(lp.reduced_cost[row, lp.core[row, position - 1]]) > flip_cost:
                lp.core[row, position] = lp.core[row, position - 1]
                position -= 1
            lp.core[row, position] = j
            core_size += 1

    # Prefix sums over the core: how far flips can raise or lower each ability's total.
    for position in range(core_size):
        j = lp.core[row, position]
        for k in range(n_abilities):
            gain = 0.0 if lp.at_upper[row, j] else lp.ability[row, j, k]
            loss = lp.ability[row, j, k] if lp.at_upper[row, j] else 0.0
            lp.max_change[row, position + 1, k] = lp.max_change[row, position, k] + gain
            lp.min_change[row, position + 1, k] = lp.min_change[row, position, k] - loss
    return core_size


@inlined
def _evaluate_node(
    lp: Workspace, row: int, n_entities: int, n_abilities: int, n_undecided: int, flip_cost: float
) -> tuple[float, float]:
    """Return the current team's gap, and a lower bound on the gaps in its subtree. Either is inf if infeasible."""
    gap = flip_cost
    lower_bound = flip_cost
    for k in range(n_abilities):
        surplus = lp.surplus[row, k]
        dual_price = lp.reduced_cost[row, unsigned(n_entities + k)]
        gap += dual_price * surplus if surplus >= -TOLERANCE else np.inf

        max_surplus = surplus + lp.max_change[row, n_undecided, k]
        min_surplus = max(surplus + lp.min_change[row, n_undecided, k], 0.0)
        lower_bound += dual_price * min_surplus if max_surplus >= -TOLERANCE else np.inf
    return gap, lower_bound


@inlined
def _core_entity(lp: Workspace, row: int, position: int) -> int:
    return unsigned(lp.core[row, unsigned(position)])


@inlined
def _flip(lp: Workspace, row: int, n_abilities: int, entity: int) -> float:
    """Add the entity to the current team or remove it, and return its absolute reduced cost."""
    lp.at_upper[row, entity] = not lp.at_upper[row, entity]

    sign = 1.0 if lp.at_upper[row, entity] else -1.0
    for k in range(n_abilities):
        lp.surplus[row, k] += sign * lp.ability[row, entity, k]

    reduced_cost: float = lp.reduced_cost[row, entity]
    return abs(reduced_cost)
