"""The linear relaxation of the cheapest team, solved by the dual simplex method.

The program is: minimise c.x subject to A x >= 1 and 0 <= x <= 1. Column j of A holds the abilities of entity j as
fractions of the need. There are few constraints (one per ability, 1 to 8) and many entities, so the solver maintains
the inverse of the K by K basis matrix.

With m entities, variable j < m is an entity and variable m + k is the surplus of ability k, whose coefficient is -1.

Source: Chvatal, "Linear Programming", 1983, chapters 8 and 10 (bounded variables, dual simplex).
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.jit.indices import as_index

TOLERANCE = 1e-9
TIE_TOLERANCE = 1e-12  # of the ratio test
MAX_PIVOTS = 1000
NO_INDEX = -1  # no variable, or no position in the basis


@by_address
class Workspace(NamedTuple):
    """One covering problem for each of B rows, with scratch arrays, so that the kernels allocate nothing."""

    # The problem, which the caller writes
    cost: Annotated[Array, "B M"]
    ability: Annotated[Array, "B M K"]  # as fractions of the need

    # The simplex method
    reduced_cost: Annotated[Array, "B M+K"]  # at the optimum, the surplus variables' entries are the dual prices
    at_upper: Annotated[BoolArray, "B M"]  # the entity is at its upper bound of 1, unless it is in the basis
    basis: Annotated[LongArray, "B K"]  # the basic variables
    in_basis: Annotated[BoolArray, "B M+K"]
    inverse: Annotated[Array, "B K K"]  # the inverse of the basis matrix
    basic_value: Annotated[Array, "B K"]
    pivot_row: Annotated[Array, "B M+K"]
    pivot_column: Annotated[Array, "B K"]

    # Branch and bound; see `branch_and_bound.py`
    is_member: Annotated[BoolArray, "B M"]  # the best team found
    core: Annotated[LongArray, "B M"]  # the entities that may differ from the relaxation, by increasing reduced cost
    path: Annotated[LongArray, "B M"]  # the positions in `core` that are flipped at the current node, decreasing
    surplus: Annotated[Array, "B K"]  # the abilities beyond the need at the current node
    max_change: Annotated[Array, "B M+1 K"]  # how much the first j entities of `core` can add to the surplus
    min_change: Annotated[Array, "B M+1 K"]  # how much they can take from it, as a negative number


def empty_workspace(n_rows: int, n_entities: int, n_abilities: int) -> Workspace:
    """Return a workspace for problems up to this size."""
    return allocate_arrays(Workspace, B=n_rows, M=n_entities, K=n_abilities)


@kernel
def solve_relaxation(lp: Workspace, row: int, n_entities: int, n_abilities: int) -> float:
    """Return the optimum of the row's program, or inf if it is infeasible.

    The program consists of the first `n_entities` and `n_abilities` entries of `lp.cost` and `lp.ability`.
    """
    # The surpluses form the first basis: no entity is sent, each reduced cost is a cost (>= 0), and each ability is
    # short by 1.
    for k in range(n_abilities):
        lp.basis[row, k] = n_entities + k
        lp.in_basis[row, n_entities + k] = True
        lp.reduced_cost[row, n_entities + k] = 0.0
        lp.basic_value[row, k] = -1.0
        for i in range(n_abilities):
            lp.inverse[row, k, i] = -1.0 if i == k else 0.0
    for j in range(n_entities):
        lp.reduced_cost[row, j] = lp.cost[row, j]
        lp.at_upper[row, j] = False
        lp.in_basis[row, j] = False

    for _ in range(MAX_PIVOTS):
        # The basic variable that is farthest outside its bounds leaves.
        leaving = as_index(NO_INDEX)
        max_violation = TOLERANCE
        violated_bound = 0.0
        for k in range(n_abilities):
            value = lp.basic_value[row, k]
            if -value > max_violation:
                leaving = k
                max_violation = -value
                violated_bound = 0.0
            elif lp.basis[row, k] < n_entities and value - 1.0 > max_violation:
                leaving = k
                max_violation = value - 1.0
                violated_bound = 1.0
        if leaving == NO_INDEX:
            break

        entering = _ratio_test(lp, row, n_entities, n_abilities, leaving, violated_bound)
        if entering == NO_INDEX:
            return np.inf
        _pivot(lp, row, n_entities, n_abilities, leaving, entering, violated_bound)

    total_cost = 0.0
    for j in range(n_entities):
        if lp.at_upper[row, j] and not lp.in_basis[row, j]:
            total_cost += lp.cost[row, j]
    for k in range(n_abilities):
        if lp.basis[row, k] < n_entities:
            total_cost += lp.cost[row, lp.basis[row, k]] * lp.basic_value[row, k]
    return total_cost


@kernel
def _ratio_test(lp: Workspace, row: int, n_entities: int, n_abilities: int, leaving: int, bound: float) -> int:
    """Write the pivot row, and return the variable that enters by the dual ratio test, or NO_INDEX.

    The variable at position `leaving` of the basis has to move to `bound`, 0 or 1. Ties go to the larger pivot.
    """
    entering = as_index(NO_INDEX)
    min_ratio = np.inf
    pivot_size = 0.0
    for j in range(n_entities + n_abilities):
        lp.pivot_row[row, j] = 0.0
        if lp.in_basis[row, j]:
            continue

        # Compute this variable's entry in the pivot row.
        alpha = 0.0
        if j < n_entities:
            for k in range(n_abilities):
                alpha += lp.inverse[row, leaving, k] * lp.ability[row, j, k]
        else:
            alpha = -lp.inverse[row, leaving, j - n_entities]
        lp.pivot_row[row, j] = alpha

        # How fast the leaving variable approaches its bound as variable j moves away from its own.
        progress = alpha if bound > 0.0 else -alpha
        if j < n_entities and lp.at_upper[row, j]:
            progress = -progress
        if progress <= TOLERANCE:
            continue

        ratio = abs(lp.reduced_cost[row, j]) / abs(alpha)
        if ratio < min_ratio - TIE_TOLERANCE or (ratio < min_ratio + TIE_TOLERANCE and abs(alpha) > pivot_size):
            entering = j
            min_ratio = ratio
            pivot_size = abs(alpha)
    return entering


@kernel
def _pivot(
    lp: Workspace, row: int, n_entities: int, n_abilities: int, leaving: int, entering: int, bound: float
) -> None:
    """Put the variable `entering` at position `leaving` of the basis. The variable that was there ends at `bound`."""
    leaving_variable = lp.basis[row, leaving]

    # Express the entering column in the current basis.
    for k in range(n_abilities):
        entry = 0.0
        if entering < n_entities:
            for i in range(n_abilities):
                entry += lp.inverse[row, k, i] * lp.ability[row, entering, i]
        else:
            entry = -lp.inverse[row, k, entering - n_entities]
        lp.pivot_column[row, k] = entry
    pivot = lp.pivot_column[row, leaving]

    # Update the reduced costs.
    dual_step = lp.reduced_cost[row, entering] / lp.pivot_row[row, entering]
    for j in range(n_entities + n_abilities):
        if not lp.in_basis[row, j]:
            lp.reduced_cost[row, j] -= dual_step * lp.pivot_row[row, j]
    lp.reduced_cost[row, entering] = 0.0
    lp.reduced_cost[row, leaving_variable] = -dual_step

    # Update the values of the basic variables.
    primal_step = (lp.basic_value[row, leaving] - bound) / pivot
    entering_value = 1.0 if entering < n_entities and lp.at_upper[row, entering] else 0.0
    for k in range(n_abilities):
        lp.basic_value[row, k] -= primal_step * lp.pivot_column[row, k]
    lp.basic_value[row, leaving] = entering_value + primal_step

    # Update the basis inverse by Gauss-Jordan elimination.
    for i in range(n_abilities):
        lp.inverse[row, leaving, i] /= pivot
    for k in range(n_abilities):
        if k != leaving and lp.pivot_column[row, k] != 0.0:
            for i in range(n_abilities):
                lp.inverse[row, k, i] -= lp.pivot_column[row, k] * lp.inverse[row, leaving, i]

    # Swap the two variables.
    lp.basis[row, leaving] = entering
    lp.in_basis[row, entering] = True
    lp.in_basis[row, leaving_variable] = False
    if leaving_variable < n_entities:
        lp.at_upper[row, leaving_variable] = bound > 0.0
