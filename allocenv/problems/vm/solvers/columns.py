"""Column generation over machines: a strong bound in tenths of a second, and the plan derived from it.

A plan gives every machine one change (arriving and leaving VMs), a column. Machines interact only through one balance
per kind of VM and through the number of moves. Prices on these split the problem into one small knapsack per machine
(Dantzig and Wolfe, Operations Research 8, 1960; Gilmore and Gomory, Operations Research 9, 1961). At any prices, the
machines' best changes together bound every plan. The best prices come from a linear program over the changes found so
far, and an integer program over the same changes gives the plan (price and branch).

If gains are multiples of a step (one chunk, for a single fragment rate), the bound is rounded to a step, prices are
multiples of 2^-20 and all sums are exact. A plan that attains the bound is then proven optimal without relying on the
accuracy of any solver.

The knapsacks need small integers. The movable VMs' demands for the objective's resource are multiples of a step, so the
free amount of a cell is a level, and a machine has one or two levels. Resources that all VMs take in proportion follow
from the level. The others are relaxed: plans are checked against them, but the bound ignores them.
"""

from math import floor
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.core.mip import run_milp
from allocenv.jit import kernel
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import constraints_of
from allocenv.problems.vm.objective import ON_HOST, Coefficients, Rules, chunks_of, gain_of
from allocenv.problems.vm.solvers.full_model import grid_of
from allocenv.problems.vm.solvers.kinds import FIXED, Kinds

MAX_STATES = 6_000  # maximum number of level combinations of a machine
MAX_WORK = 2e8  # levels times kinds times machines: about a second for each round of prices
NEVER = -1e18  # value of what is impossible
CELL0, CELL1, BOTH = 0, 1, 2  # the parts of a machine that a VM can take
ROUNDING = 2.0**-20  # prices are rounded to multiples of this if gains have a step
SLIP = 1e-9
ATTEMPTS = 4  # to find a better plan by adding columns
VARIATIONS = 10  # of the prices between attempts
NOISE = 0.02  # standard deviation of the price noise at the first attempt, in gains
FIRST_SLACK = 1.0  # initial slack: gain of a column below the best of its type


class Lattice(NamedTuple):
    """The T types of machines. Machines of one type are interchangeable."""

    size: LongArray  # [Q]  levels that a kind takes on each of its cells
    part_of: LongArray  # [Q, V]  part of a machine that each variant takes, or -1
    types: LongArray  # [N]  type of each machine, or -1: not active
    level: LongArray  # [T, 2]  free levels of each cell
    held: LongArray  # [T, Q, 3]  VMs of each kind in each part
    enters: BoolArray  # [T, Q, 3]  whether a VM of the kind may come to the part
    gain: Array  # [G, L, L]  gain of a machine at each pair of levels
    gain_of: LongArray  # [T]  row of `gain`


class Axis(NamedTuple):
    """The resource whose free amount is the level, and those in proportion to it."""

    size: LongArray  # [Q]  levels that a kind takes on each of its cells
    rows: LongArray  # [cells, resources]  rows of `Cluster.capacity`; the first resource is the objective's
    step: LongArray  # [resources]  amount of a level


def lattice_of(cluster: Cluster, rules: Rules, worth: Coefficients, kinds: Kinds) -> Lattice | None:
    """Return the lattice of a cluster, or None if it has none.

    It has none if the objective is about resources that VMs do not take in proportion, if machines have more than two
    cells that matter, or if there would be too many levels.
    """
    axis = _axis_of(cluster, rules, kinds)
    if axis is None:
        return None
    n_cells, active = len(axis.rows), np.flatnonzero(cluster.active)
    free = (cluster.capacity.astype(np.int64) - cluster.used)[:, active]
    limit = int(cluster.capacity[axis.rows[:, 0]][:, active].max(initial=0) // axis.step[0])
    if (limit + 1) ** n_cells > MAX_STATES or float(limit) * len(active) * len(axis.size) > MAX_WORK:
        return None
    level = np.zeros((len(active), 2), np.int64)
    level[:, :n_cells] = (free[axis.rows[:, 0]] // axis.step[0]).T
    part_of = _parts(cluster, kinds, n_cells)
    held = np.zeros((len(active), len(axis.size), 3), np.int64)
    for kind, variant in np.argwhere(part_of >= 0):
        held[:, kind, part_of[kind, variant]] += kinds.before[kind, active, variant]
    comes = (part_of[:, :, None] == np.arange(3)).any(1)  # [Q, 3]
    enters = kinds.enters[:, active].T[:, :, None] & comes
    fixed = np.bincount(cluster.bin_of[kinds.kind_of == FIXED], minlength=cluster.n_pms)[active] > 0
    freed = np.einsum("nqp,q->np", held, axis.size)  # levels that are free once all movable VMs have left
    top = np.where(fixed[:, None], limit + 1, level + freed[:, :2] + freed[:, 2:])
    gain, gain_row = _gains(rules, worth, axis, free, level, top, limit)

    others = np.setdiff1d(np.flatnonzero(cluster.demand[kinds.shape].any((0, 1))), axis.rows)
    members = np.zeros((cluster.n_pms, len(cluster.group_scope)), np.int64)
    vm, i = np.nonzero(cluster.group_of >= 0)
    np.add.at(members, (cluster.bin_of[vm], cluster.group_of[vm, i]), 1)
    looks = [level, held, enters, gain_row, free[others].T, fixed, members[active]]
    key = np.column_stack([look.reshape(len(active), -1) for look in looks])
    _, first, type_of = np.unique(key, axis=0, return_index=True, return_inverse=True)
    types = np.full(cluster.n_pms, -1, np.int64)
    types[active] = type_of.ravel()
    return Lattice(axis.size, part_of, types, level[first], held[first], enters[first], gain, gain_row[first])


def _axis_of(cluster: Cluster, rules: Rules, kinds: Kinds) -> Axis | None:
    """Return the axis on which the objective can be computed from the levels alone, if there is one."""
    on_host, c = rules.term_nodes == ON_HOST, len(cluster.cell_resources)
    if len(kinds.shape) == 0 or on_host.any() != on_host.all():
        return None
    needs = cluster.shape_demand[kinds.shape].astype(np.int64)  # [Q, C + P]
    if on_host[0]:
        n_cells, start, needs = 1, cluster.n_cells * c, needs[:, c:]
    else:
        n_cells, start, needs = cluster.n_cells, 0, needs[:, :c]
    if n_cells > 2 or (on_host[0] and (cluster.n_variants[kinds.shape] > 1).any()):
        return None
    step = np.gcd.reduce(needs, axis=0)
    lead = int(rules.term_resource[0]) - start
    if step[lead] == 0:
        return None
    sizes = needs // np.maximum(step, 1)
    tied = np.flatnonzero((sizes == sizes[:, [lead]]).all(0))
    tied = np.append(lead, tied[tied != lead])
    if not np.isin(rules.term_resource, start + tied).all():
        return None
    return Axis(sizes[:, lead], start + tied + c * np.arange(n_cells)[:, None], step[tied])


def _parts(cluster: Cluster, kinds: Kinds, n_cells: int) -> LongArray:
    """Return the part of a machine that each variant of each kind takes: [Q, V], -1 if there is none."""
    out = np.full((len(kinds.shape), kinds.before.shape[2]), -1, np.int64)
    for kind, shape in enumerate(kinds.shape):
        for v, cells in enumerate(cluster.variants[int(cluster.shape_nodes[shape])]):
            if n_cells == 1 or len(cells) == 0:
                out[kind, v] = CELL0
            else:
                out[kind, v] = BOTH if len(cells) == 2 else cells[0]
    return out


def _gains(
    rules: Rules, worth: Coefficients, axis: Axis, free: LongArray, level: LongArray, top: LongArray, limit: int
) -> tuple[Array, LongArray]:
    """Return the gain of a machine at each pair of levels [G, L, L], for each distinct machine, and their rows [n].

    `top` [n, 2]: the levels of the machine without VMs, or `limit + 1` if some of them stay.
    """
    n_cells, rows = len(axis.rows), axis.rows.ravel()
    by_row = np.repeat(np.arange(n_cells), len(axis.step)), np.tile(axis.step, n_cells)[:, None]  # cell, step
    rest = free[rows] - by_row[1] * level.T[by_row[0]]  # free at level 0
    looks, row_of = np.unique(np.column_stack([rest.T, top * (worth.emptied > 0)]), axis=0, return_inverse=True)
    levels = np.indices((limit + 1, limit + 1 if n_cells == 2 else 1)).reshape(2, -1)
    gain = np.empty((len(looks), levels.shape[1]))
    for row, look in enumerate(looks):
        amounts = np.zeros((len(free), levels.shape[1]), np.int64)
        amounts[rows] = look[: len(rows), None] + by_row[1] * levels[by_row[0]]
        n_held = (levels < look[-2:, None]).any(0)
        gain[row] = np.where((amounts >= 0).all(0), gain_of(worth, chunks_of(rules, amounts), n_held), NEVER)
    return gain.reshape(len(looks), limit + 1, -1), row_of.ravel()


class Columns(NamedTuple):
    """A set of n changes of single machines."""

    type: LongArray  # [n]
    change: LongArray  # [n, Q, 3]  arriving minus leaving VMs, by kind and part of the machine
    gain: Array  # [n]  gain of the machine after the change
    moves: LongArray  # [n]  VMs that leave
    price: Array  # [n]  price of these moves

    def only(self, keep: BoolArray) -> "Columns":
        return Columns(*(field[keep] for field in self))


class Prices(NamedTuple):
    """Dual prices, and what the best change of each machine type is worth at them."""

    kind: Array  # [Q]  of a VM of the kind that arrives on a machine
    move: float
    best: Array  # [T]

    def worth(self, columns: Columns) -> Array:
        """Return the value of each column at these prices [n]."""
        worth: Array = columns.gain - columns.price - columns.change.sum(2) @ self.kind - self.move * columns.moves
        return worth


class Generator:
    """All known columns of a cluster, and the tightest prices so far. Plans maximise the gain minus the price of moves.

    Anti-affinity groups of racks are relaxed: the bound ignores them, and so may a plan.
    """

    def __init__(self, cluster: Cluster, rules: Rules, worth: Coefficients, kinds: Kinds, lattice: Lattice) -> None:
        self.cluster, self.rules, self.worth, self.kinds, self.lattice = cluster, rules, worth, kinds, lattice
        self.toll = worth.move * kinds.cost  # [Q]  price of a move
        self.grid = grid_of(np.array([*worth.chunk, worth.emptied, *self.toll]))  # step of all gains; 0: unknown
        self.tried: list[Prices] = []
        active = np.flatnonzero(lattice.types >= 0)
        _, first, n_of = np.unique(lattice.types[active], return_index=True, return_counts=True)
        self.n_of: LongArray = n_of  # [T]  machines of each type
        self.machine = active[first]  # [T]  one machine of each type
        self._free = (cluster.capacity.astype(np.int64) - cluster.used)[:, self.machine]
        self._n_held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)[self.machine]
        self._members = constraints_of(cluster).group_count[0][:, self.machine]  # [G, T]
        self._rng = np.random.default_rng(0)
        span = 2 * lattice.gain.shape[1] - 1
        self._work = np.empty((3, len(kinds.shape) + 1, span)), np.empty((3, span + 1), np.int64)
        self._known: set[bytes] = set()
        self._fields: list[list[Array]] = [[] for _ in Columns._fields]
        self.add(np.arange(len(n_of)), np.zeros((len(n_of), len(kinds.shape), 3), np.int64))  # no change

    def run(self, max_moves: int, deadline: float, enough: float = np.nan, first: Prices | None = None) -> None:
        """Generate columns until the bound stops improving or meets `enough`, the value of a known plan.

        `first`: prices to begin with, such as those of a part of the cluster.
        """
        if first is not None:
            self._price(first.kind, first.move)
        while perf_counter() < deadline:
            linear, kind, move = self._linear(max_moves)
            new = self._price(kind, move)
            bound = self.bound(max_moves)
            if new == 0 or bound <= self._rounded(linear) + SLIP or bound <= enough + SLIP:
                return

    def bound(self, max_moves: int) -> float:
        """Return an upper bound of the gain minus the price of the moves, for any plan of at most `max_moves`."""
        return self._rounded(self._raw(self.tightest(max_moves), max_moves)) if self.tried else np.inf

    def plan(self, max_moves: int, deadline: float) -> LongArray | None:
        """Return the best integer combination of columns found, as counts [Q, N, V], or None if none was found.

        If gains are multiples of a step, a plan at the bound usually consists of columns near the best of their types.
        If these do not combine to such a plan, more columns like them are generated. Otherwise columns within a wider
        slack are tried, then all columns (old and new) that could be part of a better plan.
        """
        if not self.tried:
            return None
        prices, bound = self.tightest(max_moves), self.bound(max_moves)
        raw, half = self._raw(prices, max_moves), perf_counter() + (deadline - perf_counter()) / 2
        for attempt in range(ATTEMPTS if self.grid else 0):
            found = self._whole(self._near(prices, raw - bound), max_moves, bound, bound, half)
            if found is not None:
                return found[1]
            self._vary(prices, (attempt + 1) * NOISE, half)
        best, slack = None, max(FIRST_SLACK, 2 * (raw - bound))
        for attempt in range(ATTEMPTS):
            found = self._whole(self._near(prices, slack), max_moves, -np.inf, bound, deadline)
            if found is None:
                slack *= 4.0
                continue
            if best is None or found[0] > best[0]:
                best = found
            slack = raw - best[0]
            if best[0] >= bound - SLIP:
                break
            self._vary(prices, (attempt + 1) * NOISE, deadline)
        return None if best is None else best[1]

    @property
    def columns(self) -> Columns:
        return Columns(*(np.concatenate(parts) for parts in self._fields))

    def add(self, types: LongArray, change: LongArray) -> int:
        """Add the changes [n, Q, 3] that are new and feasible; return their number."""
        keys = [t.tobytes() + c.tobytes() for t, c in zip(types, change, strict=True)]
        new = [i for i, key in enumerate(keys) if key not in self._known]
        self._known.update(keys)
        types, change = types[new], change[new]
        free = self._free[:, types].copy()
        for kind, variant in np.argwhere(self.lattice.part_of >= 0):
            need = self.cluster.demand[self.kinds.shape[kind], variant].astype(np.int64)
            free -= need[:, None] * change[:, kind, self.lattice.part_of[kind, variant]]
        possible = (free >= 0).all(0)
        for g in np.flatnonzero(self.cluster.group_scope == 0):
            members = change[:, self.kinds.groups[:, g]]
            after = self._members[g, types] + members.sum((1, 2))
            possible &= ~(members > 0).any((1, 2)) | (after <= self.cluster.group_limit[g])
        types, change, free = types[possible], change[possible], free[:, possible]
        leave = np.maximum(-change, 0).sum(2)
        gain = gain_of(self.worth, chunks_of(self.rules, free), self._n_held[types] + change.sum((1, 2)))
        for known, more in zip(self._fields, (types, change, gain, leave.sum(1), leave @ self.toll), strict=True):
            known.append(more)
        return len(types)

    def add_plan(self, after: LongArray) -> None:
        """Add the machine changes of a plan, given its counts [Q, N, V]."""
        moved = after - self.kinds.before
        change = np.stack([(moved * (self.lattice.part_of == part)[:, None]).sum(2).T for part in range(3)], axis=2)
        touched = np.flatnonzero(change.any((1, 2)))
        self.add(self.lattice.types[touched], change[touched])

    def _counts(self, columns: Columns, times: LongArray) -> LongArray:
        """Return the plan that uses each column the given number of times, as counts [Q, N, V]."""
        after = self.kinds.before.copy()
        machines = {int(t): np.flatnonzero(self.lattice.types == t).tolist() for t in np.unique(columns.type)}
        for i in np.flatnonzero(times):
            for _ in range(int(times[i])):
                machine = machines[int(columns.type[i])].pop()
                for kind, part in np.argwhere(columns.change[i]).tolist():
                    variant = np.flatnonzero(self.lattice.part_of[kind] == part)[0]
                    after[kind, machine, variant] += columns.change[i, kind, part]
        return after

    def _price(self, kind: Array, move: float) -> int:
        """Add each type's best change at these prices, and remember the prices; return the number of new columns."""
        value = np.empty(len(self.n_of))
        change = np.empty((len(value), len(kind), 3), np.int64)
        best_changes(self.lattice, kind, move + self.toll, *self._work, value, change)
        self.tried.append(Prices(kind, move, value))
        return self.add(np.arange(len(value)), change)

    def _vary(self, prices: Prices, noise: float, deadline: float) -> None:
        """Add the machines' best changes at randomly perturbed prices."""
        for _ in range(VARIATIONS):
            if perf_counter() > deadline:
                return
            kind = prices.kind + self._rng.normal(0.0, noise, len(prices.kind))
            self._price(kind, max(prices.move + self._rng.normal(0.0, noise), 0.0))

    def _raw(self, prices: Prices, max_moves: int) -> float:
        return float(self.n_of @ prices.best) + prices.move * max_moves

    def tightest(self, max_moves: int) -> Prices:
        return min(self.tried, key=lambda prices: self._raw(prices, max_moves))

    def _rounded(self, bound: float) -> float:
        return floor(bound / self.grid + SLIP) * self.grid if self.grid else bound

    def _near(self, prices: Prices, slack: float) -> Columns:
        """Return the columns worth at most `slack` less than the best of their types."""
        columns = self.columns
        return columns.only(prices.best[columns.type] - prices.worth(columns) <= slack + SLIP)

    def _linear(self, max_moves: int) -> tuple[float, Array, float]:
        """Solve the linear relaxation over the known columns; return its value and the dual prices."""
        from scipy.optimize import linprog

        columns = self.columns
        rows, equal = self._rows(columns)
        found = linprog(columns.price - columns.gain, columns.moves[None], [max_moves], rows, equal, method="highs")
        kind, move = -found.eqlin.marginals[len(self.n_of) :], max(-float(found.ineqlin.marginals[0]), 0.0)
        if self.grid:
            kind, move = np.rint(kind / ROUNDING) * ROUNDING, float(np.rint(move / ROUNDING) * ROUNDING)
        return -float(found.fun), kind, move

    def _whole(
        self, columns: Columns, max_moves: int, least: float, bound: float, deadline: float
    ) -> tuple[float, LongArray] | None:
        """Return the best plan from integer multiples of the columns, worth `least` or more: its value and counts.

        Of equally good plans it is one with few moves. No plan can be worth more than `bound`.
        """
        from scipy.optimize import Bounds, LinearConstraint

        if perf_counter() > deadline or len(np.unique(columns.type)) < len(self.n_of):
            return None
        rows, equal = self._rows(columns)
        value = columns.gain - columns.price
        found = run_milp(
            self.grid / (2 * max_moves + 2) * columns.moves - value,
            deadline - perf_counter(),
            constraints=[
                LinearConstraint(rows, equal, equal),
                LinearConstraint(np.stack([value, columns.moves]), [least - SLIP, 0], [bound + SLIP, max_moves]),
            ],
            integrality=np.ones(len(value)),
            bounds=Bounds(0, self.n_of[columns.type].astype(np.float64)),
        )
        if found.x is None:
            return None
        times = np.rint(found.x).astype(np.int64)
        return float(value @ times), self._counts(columns, times)

    def _rows(self, columns: Columns) -> tuple[Any, LongArray]:
        """Return the constraints: one column for each machine, and as many VMs of each kind arrive as leave."""
        from scipy.sparse import csr_matrix, vstack

        n = len(columns.type)
        one = csr_matrix((np.ones(n), (columns.type, np.arange(n))), (len(self.n_of), n))
        balance = csr_matrix(columns.change.sum(2).T.astype(np.float64))
        return vstack([one, balance]).tocsr(), np.append(self.n_of, np.zeros(len(self.kinds.shape), np.int64))


@kernel
def best_changes(x, price, toll, table, options, value, change):
    """Write the largest gain of each machine type [T], and its change [T, Q, 3] (arriving minus leaving VMs).

    An arriving VM of kind q costs `price[q]`; a leaving one earns it and pays `toll[q]`. Over the levels of a cell this
    is a knapsack. VMs on both cells shift both levels at once. More room is never worth less, so only changes that are
    not dominated in room and value are combined. `table` [3, Q + 1, 2L - 1] and `options` [3, 2L] are work space.
    """
    n_kinds, limit = x.size.size, x.gain.shape[1] - 1
    last = 2 * limit + 1  # the last entry of `options` is the number of the others
    for t in range(x.level.shape[0]):
        g = x.gain_of[t]
        for part in range(3):
            _knapsack(x, t, part, price, toll, table[part])
            _unbeaten(table[part, n_kinds], options[part])
        most = table[CELL1, n_kinds, options[CELL1, options[CELL1, last] - 1]] + x.gain[g, limit, x.gain.shape[2] - 1]
        value[t] = NEVER
        best_first, best_second, best_both = limit, limit, limit
        for i in range(options[BOTH, last]):
            both = options[BOTH, i]
            for j in range(options[CELL0, last]):
                first = options[CELL0, j]
                a = x.level[t, 0] + both + first - 2 * limit
                so_far = table[BOTH, n_kinds, both] + table[CELL0, n_kinds, first]
                if a < 0 or a > limit or so_far + most <= value[t]:
                    continue
                for k in range(options[CELL1, last]):
                    second = options[CELL1, k]
                    b = x.level[t, 1] + both + second - 2 * limit
                    if b < 0 or b >= x.gain.shape[2]:
                        continue
                    total = so_far + table[CELL1, n_kinds, second] + x.gain[g, a, b]
                    if total > value[t]:
                        value[t], best_first, best_second, best_both = total, first, second, both
        _decode(x, t, CELL0, price, toll, table[CELL0], best_first, change[t])
        _decode(x, t, CELL1, price, toll, table[CELL1], best_second, change[t])
        _decode(x, t, BOTH, price, toll, table[BOTH], best_both, change[t])


@kernel
def _knapsack(x, t, part, price, toll, table):
    """Fill table[q, s] with the largest value of a change in the first q kinds that frees `s - limit` levels."""
    last = table.shape[1] - 1
    for s in range(last + 1):
        table[0, s] = NEVER
    table[0, last // 2] = 0.0
    for q in range(x.size.size):
        for s in range(last + 1):
            table[q + 1, s] = table[q, s]
        size, held = x.size[q], x.held[t, q, part]
        if size == 0:
            continue
        if held > 0:
            for s in range(last + 1):
                if table[q, s] > NEVER:
                    for n in range(1, min(held, (last - s) // size) + 1):
                        worth = table[q, s] + n * (price[q] - toll[q])
                        table[q + 1, s + n * size] = max(table[q + 1, s + n * size], worth)
        if x.enters[t, q, part]:
            for s in range(last, size - 1, -1):
                if table[q + 1, s] > NEVER:
                    table[q + 1, s - size] = max(table[q + 1, s - size], table[q + 1, s] - price[q])


@kernel
def _unbeaten(worth, options):
    """List the changes that are worth more than all those that free more, and their number in the last entry."""
    n, best = 0, NEVER
    for s in range(worth.size - 1, -1, -1):
        if worth[s] > best:
            options[n] = s
            best = worth[s]
            n += 1
    options[worth.size] = n


@kernel
def _decode(x, t, part, price, toll, table, s, change):
    """Write the change [Q, 3] of the part that a table holds for `s`."""
    for q in range(x.size.size - 1, -1, -1):
        size, n_best, best = x.size[q], 0, table[q, s]
        if size > 0:
            for n in range(1, min(x.held[t, q, part], s // size) + 1):
                worth = table[q, s - n * size] + n * (price[q] - toll[q])
                if worth > best:
                    n_best, best = -n, worth
            if x.enters[t, q, part]:
                for n in range(1, (table.shape[1] - 1 - s) // size + 1):
                    worth = table[q, s + n * size] - n * price[q]
                    if worth > best:
                        n_best, best = n, worth
        change[q, part] = n_best
        s += n_best * size
