"""Minimum-cost cover of a task's need: the linear relaxation by the dual simplex method, then branch and bound.

min c.x subject to A x >= b, 0 <= x <= 1: an entity may be sent in part. The optimum is a lower bound on the
cost of any team; the patience rule compares teams with it. There are few rows (K abilities, 1 to 8) and many entities,
so the solver maintains the inverse of the K by K basis matrix. Textbook: Chvatal, "Linear Programming", 1983, chapters
8 and 10 (bounded variables, dual simplex).
"""

from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import kernel, merged

_EPSILON = 1e-9
MAX_PIVOTS = 1000
MAX_NODES = 2000  # of branch and bound


class Workspace(NamedTuple):
    """Scratch arrays for B rows, allocated once so that the kernels allocate nothing."""

    cost: Annotated[Array, "B M"]
    ability: Annotated[Array, "B M K"]  # as shares of the need
    reduced: Annotated[Array, "B M+K"]  # reduced costs; the last K columns are surpluses
    at_upper: Annotated[BoolArray, "B M"]
    basis: Annotated[LongArray, "B K"]  # basic column of each row
    in_basis: Annotated[BoolArray, "B M+K"]
    inverse: Annotated[Array, "B K K"]
    x: Annotated[Array, "B K"]  # basic values
    row: Annotated[Array, "B M+K"]  # pivot row
    column: Annotated[Array, "B K"]  # pivot column
    # of `cheaper_team`
    member: Annotated[BoolArray, "B M"]  # of the best team
    core: Annotated[LongArray, "B M"]  # entities that may differ from the relaxation, by increasing reduced cost
    path: Annotated[LongArray, "B M"]  # positions in `core` of those that differ at the current node, decreasing
    surplus: Annotated[Array, "B K"]  # abilities beyond the need at the current node
    most: Annotated[Array, "B M+1 K"]  # what the first entities of `core` can add to the surplus
    least: Annotated[Array, "B M+1 K"]  # what they can take from it, negative


def workspace(n: int, entities: int, abilities: int) -> Workspace:
    """Return scratch arrays for n rows."""
    return allocate_arrays(Workspace, B=n, M=entities, K=abilities)


@kernel
def cover_cost(w, b, m, k):
    """Return the least cost of covering a need with the first m entities of row b of `w`; inf if it is infeasible.

    The need is 1 in each of k abilities. Column j < m is an entity, column m + r the surplus of row r (coefficient
    -1). The first basis is the surpluses: no entity is sent, every reduced cost is a cost (>= 0) and every row is
    short of 1.
    """
    for r in range(k):
        w.basis[b, r] = m + r
        w.x[b, r] = -1.0
        for c in range(k):
            w.inverse[b, r, c] = -1.0 if r == c else 0.0
    for j in range(m):
        w.reduced[b, j] = w.cost[b, j]
        w.at_upper[b, j] = False
        w.in_basis[b, j] = False
    for r in range(k):
        w.reduced[b, m + r] = 0.0
        w.in_basis[b, m + r] = True
    for _ in range(MAX_PIVOTS):
        leave: Any = np.int64(-1)  # typed: passing a literal would compile the callee again
        worst = _EPSILON
        bound = 0.0
        for r in range(k):
            if -w.x[b, r] > worst:
                leave, worst, bound = r, -w.x[b, r], 0.0
            elif w.basis[b, r] < m and w.x[b, r] - 1.0 > worst:
                leave, worst, bound = r, w.x[b, r] - 1.0, 1.0
        if leave < 0:
            break
        enter = _entering(w, b, m, k, leave, bound)
        if enter < 0:
            return np.inf
        _pivot(w, b, m, k, leave, enter, bound)
    total = 0.0
    for j in range(m):
        if w.at_upper[b, j] and not w.in_basis[b, j]:
            total += w.cost[b, j]
    for r in range(k):
        if w.basis[b, r] < m:
            total += w.cost[b, w.basis[b, r]] * w.x[b, r]
    return total


@kernel
def _entering(w, b, m, k, leave, bound):
    """Return the column that enters by the dual ratio test, or -1; write the pivot row."""
    enter: Any = np.int64(-1)
    best = np.inf
    size = 0.0
    for j in range(m + k):
        w.row[b, j] = 0.0
        if w.in_basis[b, j]:
            continue
        alpha = 0.0
        if j < m:
            for r in range(k):
                alpha += w.inverse[b, leave, r] * w.ability[b, j, r]
        else:
            alpha = -w.inverse[b, leave, j - m]
        w.row[b, j] = alpha
        upper = j < m and w.at_upper[b, j]
        helps = alpha if bound > 0.0 else -alpha  # raising the column moves the leaving value to its bound
        if upper:
            helps = -helps
        if helps <= _EPSILON:
            continue
        ratio = abs(w.reduced[b, j]) / abs(alpha)
        if ratio < best - 1e-12 or (ratio < best + 1e-12 and abs(alpha) > size):
            enter, best, size = j, ratio, abs(alpha)
    return enter


@kernel
def _pivot(w, b, m, k, leave, enter, bound):
    """Swap the entering column for the leaving one and update values, reduced costs and the inverse.

    The leaving value ends at `bound`, 0 or 1.
    """
    for r in range(k):
        total = 0.0
        if enter < m:
            for c in range(k):
                total += w.inverse[b, r, c] * w.ability[b, enter, c]
        else:
            total = -w.inverse[b, r, enter - m]
        w.column[b, r] = total
    change = (w.x[b, leave] - bound) / w.column[b, leave]
    ratio = w.reduced[b, enter] / w.row[b, enter]
    out = w.basis[b, leave]
    for j in range(m + k):
        if not w.in_basis[b, j]:
            w.reduced[b, j] -= ratio * w.row[b, j]
    w.reduced[b, enter] = 0.0
    w.reduced[b, out] = -ratio
    start = 1.0 if enter < m and w.at_upper[b, enter] else 0.0
    for r in range(k):
        w.x[b, r] -= change * w.column[b, r]
    w.x[b, leave] = start + change
    for c in range(k):
        w.inverse[b, leave, c] /= w.column[b, leave]
    for r in range(k):
        if r != leave and w.column[b, r] != 0.0:
            for c in range(k):
                w.inverse[b, r, c] -= w.column[b, r] * w.inverse[b, leave, c]
    w.basis[b, leave] = enter
    w.in_basis[b, enter] = True
    w.in_basis[b, out] = False
    if out < m:
        w.at_upper[b, out] = bound > 0.0


@kernel
def cheaper_team(w, b, m, k, gap):
    """Write to `member` the cheapest team that costs less than `gap` above the relaxation; return whether one is found.

    Call it right after `cover_cost`. A team costs more than the relaxation by the reduced costs of the entities in
    which the two differ, plus its surplus at the dual prices. Entities with small reduced costs are branched on first,
    so the team is nearly always optimal when MAX_NODES end the search early. Source: Pisinger, "An expanding-core
    algorithm for the exact 0-1 knapsack problem", EJOR 1995.
    """
    n = _sort_core(w, b, m, k, gap)
    found, depth, at, loss = False, 0, 0, 0.0
    for _ in range(MAX_NODES):
        end = w.path[b, depth - 1] if depth else n  # the entities before it are undecided
        excess = bound = loss
        for r in range(k):
            surplus, price = w.surplus[b, r], w.reduced[b, m + r]
            excess += price * surplus if surplus >= -_EPSILON else np.inf
            bound += (
                price * max(surplus + w.least[b, end, r], 0.0) if surplus + w.most[b, end, r] >= -_EPSILON else np.inf
            )
        if excess < gap - _EPSILON:
            found, gap = True, excess
            for j in range(m):
                w.member[b, j] = w.at_upper[b, j]
        at = 0 if bound < gap - _EPSILON else end
        while at == end or loss + abs(w.reduced[b, w.core[b, at]]) >= gap - _EPSILON:
            if depth == 0:
                return found
            depth -= 1
            at, end = w.path[b, depth] + 1, w.path[b, depth - 1] if depth else n
            loss -= _flip(w, b, k, w.core[b, at - 1])
        w.path[b, depth] = at
        depth += 1
        loss += _flip(w, b, k, w.core[b, at])
    return found


@merged
def _sort_core(w, b, m, k, gap):
    """Start from the relaxation rounded down; write `core`, `surplus`, `most` and `least`. Return the core's size."""
    n = 0
    for r in range(k):
        w.surplus[b, r] = -1.0
    for j in range(m):
        w.at_upper[b, j] = w.at_upper[b, j] and not w.in_basis[b, j]
        for r in range(k if w.at_upper[b, j] else 0):
            w.surplus[b, r] += w.ability[b, j, r]
        if abs(w.reduced[b, j]) < gap:
            at = n
            while at > 0 and abs(w.reduced[b, w.core[b, at - 1]]) > abs(w.reduced[b, j]):
                w.core[b, at] = w.core[b, at - 1]
                at -= 1
            w.core[b, at] = j
            n += 1
    for at in range(n):
        j = w.core[b, at]
        for r in range(k):
            w.most[b, at + 1, r] = w.most[b, at, r] + (0.0 if w.at_upper[b, j] else w.ability[b, j, r])
            w.least[b, at + 1, r] = w.least[b, at, r] - (w.ability[b, j, r] if w.at_upper[b, j] else 0.0)
    return n


@merged
def _flip(w, b, k, j):
    """Take entity j into the current team or out of it; return its absolute reduced cost."""
    w.at_upper[b, j] = not w.at_upper[b, j]
    sign = 1.0 if w.at_upper[b, j] else -1.0
    for r in range(k):
        w.surplus[b, r] += sign * w.ability[b, j, r]
    return abs(w.reduced[b, j])
