"""Compact representation of cluster and objective for searches: small integers, and worth by table lookup.

The rules are those of the environment, in `model.py` and `core/resource_state.py`. Only the table of free amounts
is the searches' own: they look machines up millions of times a second, so the amounts of a machine lie side by side.
Amounts are divided by their greatest common divisor, so that a machine's contribution to the objective can be looked up
by its free amounts. Worth is measured in chunks of the most valuable term, and more is better:
objective = base - unit * (sum of worth over active machines).
"""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import has_room_in, links_of
from allocenv.jit import inlined, kernel
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import Constraints, constraints_of, count_member
from allocenv.problems.vm.constraints import permits as may_run
from allocenv.problems.vm.objective import FINE, Rules, coefficients_of, term_rows

MAX_TABLE = 2**24

# Columns of Layout.vms. Only the first three change.
BIN, VARIANT = 0, 1  # current place of the VM
NEXT = 2  # the next movable VM of the same machine, or -1
SHAPE = 3
HOME_BIN, HOME_VARIANT = 4, 5  # place at the start
WANT = 6  # equal for VMs with the same demand, permitted machines and groups
KIND = 7  # VMs of one kind are interchangeable
# Columns of Layout.pms. Only the first two change.
HELD = 0  # VMs on the machine
FIRST = 1  # a movable one of them, or -1
ACTIVE = 2
# Columns of Layout.pairs.
ROW = 0  # of the resource on cell 0
CHUNK = 1
STRIDE = 2  # rows from one cell to the next
CELLS = 3


class Plan(NamedTuple):
    """Result of a search: the target placement, the moves, and their value."""

    bin_of: IntArray  # [M]
    variant_of: IntArray  # [M]
    moves: IntArray  # [n, 3]  (VM, PM, variant), each legal at its turn
    objective: float  # after the moves, without their price
    price: float  # of the displaced VMs, in the objective's unit; the search minimises the sum


class Layout(NamedTuple):
    """A cluster, an objective, and the current placement. Only `apply` and `relocate` modify it.

    Indices are int64 throughout, since numba compiles every kernel once for each mix of integer types.
    """

    room: IntArray  # [N, R]  free amounts
    capacity: IntArray  # [N, R]
    demand: IntArray  # [S, V, R]
    n_variants: LongArray  # [S]
    vms: LongArray  # [M, 8]  see the columns above
    movable: BoolArray  # [M]
    price: Array  # [M] float64  price of displacing the VM, in chunks
    pms: LongArray  # [N, 3]
    where: Constraints  # of this cluster, as row 0
    table_of: LongArray  # [R]  row of `tables` with the worth of free amounts, or -1: worthless
    tables: Array  # [tables, amounts] float64
    steps: LongArray  # [other terms, 2]  (row of `tables`, chunk)
    step_worth: Array  # [other terms] float64  worth of a chunk
    pairs: LongArray  # [two-node terms, 4]
    pair_worth: Array  # [two-node terms] float64
    load_rows: IntArray  # [L, cells]  see `Rules`
    load_worth: Array  # [L] float64  loss per unit of load
    empty_worth: float
    unit: float  # objective of one chunk
    base: float  # objective at zero worth


def compact(cluster: Cluster, rules: Rules) -> Layout:
    """Return the layout of the cluster in its current placement.

    Raises:
        ValueError: a resource of the objective comes in more than 2^24 distinct amounts.
    """
    common = _common(cluster, rules)
    free = (cluster.capacity - cluster.used) // common[:, None]
    worth = coefficients_of(cluster, rules)
    steps = np.flatnonzero((rules.term_nodes != 2) & (worth.chunk > 0))
    table_of = _table_of(rules, steps, len(common))
    chunks = np.stack([table_of[rules.term_resource[steps]], rules.term_chunk[steps]], axis=1)
    chunks[:, 1] //= common[rules.term_resource[steps]]
    capacity = np.ascontiguousarray((cluster.capacity // common[:, None]).T, np.int32)
    pairs = np.flatnonzero((rules.term_nodes == 2) & (worth.chunk > 0))
    layout = Layout(
        room=np.ascontiguousarray(free.T, np.int32),
        capacity=capacity,
        demand=(cluster.demand // common.astype(np.int32)).astype(np.int32),
        n_variants=cluster.n_variants.astype(np.int64),
        vms=_vms(cluster),
        movable=cluster.can_move,
        price=rules.move_price * cluster.cost.astype(np.float64),
        pms=_pms(cluster),
        where=constraints_of(cluster),
        table_of=table_of,
        tables=_tables(table_of, capacity, chunks, worth.chunk[steps]),
        steps=chunks.astype(np.int64),
        step_worth=worth.chunk[steps],
        pairs=_pairs(rules, common, pairs),
        pair_worth=worth.chunk[pairs],
        load_rows=rules.load_rows,
        load_worth=worth.load,
        empty_worth=worth.emptied,
        unit=worth.unit,
        base=worth.base,
    )
    movers = np.flatnonzero(cluster.can_move)
    first, after, _, _ = links_of(cluster.bin_of[movers], cluster.n_pms)
    layout.pms[:, FIRST] = np.append(movers, -1)[first]
    layout.vms[movers, NEXT] = np.append(movers, -1)[after]
    return layout


def copied(layout: Layout) -> Layout:
    """Copy the layout so that it can change independently."""
    return layout._replace(
        room=layout.room.copy(),
        vms=layout.vms.copy(),
        pms=layout.pms.copy(),
        where=layout.where._replace(group_count=layout.where.group_count.copy()),
    )


def _vms(cluster: Cluster) -> LongArray:
    out = np.full((cluster.n_vms, 8), -1, np.int64)
    out[:, BIN] = out[:, HOME_BIN] = cluster.bin_of
    out[:, VARIANT] = out[:, HOME_VARIANT] = cluster.variant_of
    out[:, SHAPE] = cluster.shape_of
    out[:, WANT] = _numbered(cluster.shape_of, (cluster.class_of, *cluster.group_of.T))
    out[:, KIND] = _numbered(out[:, WANT], (cluster.can_move, cluster.cost))
    return out


def _pms(cluster: Cluster) -> LongArray:
    out = np.full((cluster.n_pms, 3), -1, np.int64)
    out[:, HELD] = np.bincount(cluster.bin_of, minlength=cluster.n_pms)
    out[:, ACTIVE] = cluster.active
    return out


def _pairs(rules: Rules, common: LongArray, terms: LongArray) -> LongArray:
    out = np.zeros((len(terms), 4), np.int64)
    out[:, ROW] = rules.term_resource[terms]
    out[:, CHUNK] = rules.term_chunk[terms] // common[out[:, ROW]]
    out[:, STRIDE] = rules.n_cell_resources
    out[:, CELLS] = rules.n_cells
    return out


def _common(cluster: Cluster, rules: Rules) -> LongArray:
    """Return the greatest common divisor of all demands and chunks of each resource: [R]."""
    rows: LongArray = np.gcd.reduce(cluster.demand.reshape(-1, cluster.capacity.shape[0]).astype(np.int64), axis=0)
    for t in range(len(rules.term_chunk)):
        for row in term_rows(rules, t):
            rows[row] = np.gcd(rows[row], int(rules.term_chunk[t]))
    c, k = rules.n_cell_resources, rules.n_cells
    cells = rows[: k * c].reshape(k, c)
    cells[:] = np.gcd.reduce(cells, axis=0)
    rows[rows == 0] = 1
    rows[rules.load_rows[rules.load_rows >= 0]] = 1  # loads are computed in the environment's units
    return rows


def _table_of(rules: Rules, steps: LongArray, n_rows: int) -> LongArray:
    """Return the table index of each resource row, or -1: [R]."""
    table_of = np.full(n_rows, -1, np.int64)
    n_tables = 0
    for t in steps:
        rows = term_rows(rules, int(t))
        if table_of[rows[0]] < 0:
            table_of[rows] = n_tables
            n_tables += 1
    return table_of


def _tables(table_of: LongArray, capacity: IntArray, steps: Array, worth: Array) -> Array:
    """Return the worth of each free amount: [tables, amounts]."""
    looked_at = table_of >= 0
    size = int(capacity[:, looked_at].max(initial=0)) + 1
    if size > MAX_TABLE:
        raise ValueError(
            f"Expected the objective's resources to come in at most {MAX_TABLE} distinct amounts, got {size}: "
            "state them in a coarser unit."
        )
    out = np.zeros((int(table_of.max(initial=-1)) + 1, size))
    for (table, chunk), value in zip(steps, worth, strict=True):
        out[table] += value * (np.arange(size) // chunk)
    return out


def guided(layout: Layout, bend: float) -> Array:
    """Return `tables` minus `bend * rest * (1 - rest)` chunks, where `rest` is the remainder as a share of a chunk."""
    out = layout.tables.copy()
    for (table, chunk), value in zip(layout.steps, layout.step_worth, strict=True):
        rest = np.arange(out.shape[1]) % chunk / chunk
        out[table] -= value * bend * rest * (1 - rest)
    return out


def _numbered(first: Array, columns: Iterable[Array]) -> LongArray:
    """Number the VMs 0, 1, ... without gaps, so that VMs share a number if they agree in all columns: [M]."""
    number = np.unique(first, return_inverse=True)[1].astype(np.int64)
    for column in columns:
        if len(column) and (column != column[0]).any():
            codes = np.unique(column, return_inverse=True)[1].astype(np.int64)
            number = np.unique(number * (codes.max() + 1) + codes, return_inverse=True)[1].astype(np.int64)
    return number


def plan_of(layout: Layout, moves: IntArray) -> Plan:
    """Return the moves that led to the layout as a plan."""
    bin_of, variant_of = layout.vms[:, BIN].astype(np.int32), layout.vms[:, VARIANT].astype(np.int32)
    return Plan(bin_of, variant_of, moves, *objective_at(layout))


def objective_at(layout: Layout) -> tuple[float, float]:
    """Return the objective of the layout and the price of its displaced VMs, both in the objective's unit."""
    worth, price = total_worth(layout)
    return layout.base - layout.unit * worth, layout.unit * price


@kernel
def total_worth(x):
    """Return the worth of all active machines, and the price of the displaced VMs, in chunks."""
    worth, paid = 0.0, 0.0
    for pm in range(x.pms.shape[0]):
        if x.pms[pm, ACTIVE]:
            worth += machine_worth(x, pm)
    for vm in range(x.vms.shape[0]):
        if is_displaced(x.vms, vm):
            paid += x.price[vm]
    return worth, paid


@kernel
def machine_worth(x, pm):
    """Return the current worth of an active machine."""
    worth = x.empty_worth if x.pms[pm, HELD] == 0 else 0.0
    for r in range(x.table_of.size):
        if x.table_of[r] >= 0:
            worth += x.tables[x.table_of[r], x.room[pm, r]]
    for t in range(x.pairs.shape[0]):
        worth += x.pair_worth[t] * pair_chunks(x, t, pm, 0, -1, -1)
    for i in range(x.load_worth.size):
        worth -= x.load_worth[i] * load_of(x, i, pm, 0, -1, -1)
    return worth


@kernel
def pair_chunks(x, t, pm, shape, minus, plus):
    """Return how many two-node chunks of term t fit on the machine after a change of its VMs.

    The change: a VM of the shape has left as variant `minus` and one has arrived as variant `plus` (-1: neither).
    """
    total, top = 0.0, 0.0  # floats: integer sums make numba compile for seconds
    for k in range(x.pairs[t, CELLS]):
        r = x.pairs[t, ROW] + k * x.pairs[t, STRIDE]
        free = x.room[pm, r]
        if minus >= 0:
            free += x.demand[shape, minus, r]
        if plus >= 0:
            free -= x.demand[shape, plus, r]
        fit = float(free // x.pairs[t, CHUNK])
        total += fit
        top = max(top, fit)
    return min(np.floor(total / 2), total - top)  # pairs of distinct nodes


@kernel
def load_of(x, i, pm, shape, minus, plus):
    """Return the machine's load in the i-th balanced resource, after the change of `pair_chunks`."""
    offered = used = 0
    for k in range(x.load_rows.shape[1]):
        r = x.load_rows[i, k]
        if r >= 0:
            offered += x.capacity[pm, r]
            used += x.capacity[pm, r] - x.room[pm, r]
            if minus >= 0:
                used -= x.demand[shape, minus, r]
            if plus >= 0:
                used += x.demand[shape, plus, r]
    return np.int64(FINE * used * used / offered) if offered > 0 else np.int64(0)


@inlined
def is_displaced(vms, vm):
    """Return whether the VM is at another place than at the start."""
    return vms[vm, BIN] != vms[vm, HOME_BIN] or vms[vm, VARIANT] != vms[vm, HOME_VARIANT]


@kernel
def table_gain(room, demand, table_of, tables, pm, shape, minus, plus):
    """Return the change in the machine's worth according to the tables, after the change of `pair_chunks`."""
    total = 0.0
    for r in range(table_of.size):
        table = table_of[r]
        if table < 0:
            continue
        change = 0
        if minus >= 0:
            change += demand[shape, minus, r]
        if plus >= 0:
            change -= demand[shape, plus, r]
        if change != 0:
            now = room[pm, r]
            total += tables[table, now + change] - tables[table, now]
    return total


@kernel
def other_gain(x, pm, shape, minus, plus):
    """Return the gain that `table_gain` does not cover: two-node chunks, emptied machines and loads."""
    total = 0.0
    for t in range(x.pairs.shape[0]):
        fewer = pair_chunks(x, t, pm, shape, -1, -1)
        total += x.pair_worth[t] * (pair_chunks(x, t, pm, shape, minus, plus) - fewer)
    for i in range(x.load_worth.size):
        total += x.load_worth[i] * (load_of(x, i, pm, shape, -1, -1) - load_of(x, i, pm, shape, minus, plus))
    if plus < 0 and x.pms[pm, HELD] == 1:
        total += x.empty_worth
    elif minus < 0 and x.pms[pm, HELD] == 0:
        total -= x.empty_worth
    return total


@inlined
def is_plain(x):
    """Return whether `table_gain` covers the whole objective."""
    return x.pairs.shape[0] == 0 and x.empty_worth == 0.0 and x.load_worth.size == 0


@kernel
def gain(x, pm, shape, minus, plus):
    """Return the change in the machine's worth, after the change of `pair_chunks`."""
    total = table_gain(x.room, x.demand, x.table_of, x.tables, pm, shape, minus, plus)
    if not is_plain(x):
        total += other_gain(x, pm, shape, minus, plus)
    return total


@kernel
def leave_gain(x, vm):
    """Return the gain of removing the VM from its machine."""
    return gain(x, x.vms[vm, BIN], x.vms[vm, SHAPE], x.vms[vm, VARIANT], -1)


@kernel
def move_gain(x, vm, pm, variant):
    """Return the gain of the move, without its price."""
    if x.vms[vm, BIN] == pm:
        return gain(x, pm, x.vms[vm, SHAPE], x.vms[vm, VARIANT], variant)
    return leave_gain(x, vm) + gain(x, pm, x.vms[vm, SHAPE], -1, variant)


@kernel
def permits(x, vm, pm):
    """Return whether the VM may run on the machine, if there is room: the rule of the environment."""
    return may_run(x.where, 0, vm, x.vms[vm, BIN], pm)


@kernel
def legal(x, vm, pm, variant):
    """Return whether the VM may move there now. Staying in place is not a move."""
    shape = x.vms[vm, SHAPE]
    if not x.movable[vm] or variant < 0 or variant >= x.n_variants[shape]:
        return False
    minus = -1
    if x.vms[vm, BIN] == pm:
        minus = x.vms[vm, VARIANT]
        if minus == variant:
            return False
    return has_room_in(x.room, x.demand, pm, shape, minus, variant) and permits(x, vm, pm)


@kernel
def apply(x, vm, pm, variant):
    """Move the VM without a legality check."""
    source = x.vms[vm, BIN]
    relocate(x, vm, pm, variant)
    if source == pm:
        return
    before = x.pms[source, FIRST]
    if before == vm:
        x.pms[source, FIRST] = x.vms[vm, NEXT]
    else:
        while x.vms[before, NEXT] != vm:
            before = x.vms[before, NEXT]
        x.vms[before, NEXT] = x.vms[vm, NEXT]
    x.vms[vm, NEXT] = x.pms[pm, FIRST]
    x.pms[pm, FIRST] = vm


@kernel
def relocate(x, vm, pm, variant):
    """Move the VM like `apply`, but without updating the lists of VMs per machine."""
    shape, source, now = x.vms[vm, SHAPE], x.vms[vm, BIN], x.vms[vm, VARIANT]
    for r in range(x.demand.shape[2]):
        x.room[source, r] += x.demand[shape, now, r]
        x.room[pm, r] -= x.demand[shape, variant, r]
    x.vms[vm, BIN] = pm
    x.vms[vm, VARIANT] = variant
    if source == pm:
        return
    count_member(x.where, 0, vm, source, -1)
    count_member(x.where, 0, vm, pm, 1)
    x.pms[source, HELD] -= 1
    x.pms[pm, HELD] += 1
