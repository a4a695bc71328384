"""A compact representation of a cluster and its objective, for searches that evaluate millions of moves a second.

The constraints are those of the environment; only the data is arranged differently. The free amounts of a machine lie
side by side in memory. They are divided by their greatest common divisor, so that a machine's value can be looked up in
small tables. `moves.py` evaluates and makes moves on a layout.

Values are gains as in `objective.Coefficients`, so more is better: `objective = base - unit * total value`.
"""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM, links_of
from allocenv.jit import by_address
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.constraints import Constraints, constraints_of
from allocenv.problems.vm.reward.fill import DEMAND
from allocenv.problems.vm.reward.objective import CompiledObjective, coefficients_of, term_rows
from allocenv.utils.errors import UserError

MAX_TABLE_SIZE = 2**24
NO_TABLE = -1

# The columns of `Layout.vms`. Only the first three change.
BIN = 0
VARIANT = 1
NEXT = 2  # the next movable VM on the same machine, or NO_ITEM
SHAPE = 3
HOME_BIN = 4  # the initial machine. A VM away from its home is *displaced*.
HOME_VARIANT = 5
PROFILE = 6  # equal for VMs with the same shape, permitted machines and groups
KIND = 7  # equal for interchangeable VMs, which also have the same cost and mobility
N_VM_COLUMNS = 8

# The columns of `Layout.pms`
N_HELD = 0  # the machine's VM count
FIRST = 1  # the machine's first movable VM, or NO_ITEM
ACTIVE = 2
N_PM_COLUMNS = 3

# The columns of `Layout.pair_terms`
PAIR_RESOURCE = 0  # the resource's row on cell 0
PAIR_CHUNK = 1
PAIR_STRIDE = 2  # the row offset between consecutive cells
PAIR_N_CELLS = 3
N_PAIR_COLUMNS = 4


@by_address
class Layout(NamedTuple):
    """A cluster, an objective and the current placement.

    All indices are int64, because numba compiles a kernel once for each mix of integer types.
    """

    free: IntArray  # [N, R]
    capacity: IntArray  # [N, R]
    demand: IntArray  # [S, V, R]
    n_variants: LongArray  # [S]
    vms: LongArray  # [M, N_VM_COLUMNS]
    movable: BoolArray  # [M]
    price: Array  # [M]  the price of displacing the VM
    pms: LongArray  # [N, N_PM_COLUMNS]
    constraints: Constraints  # a single cluster, in row 0

    # Terms whose chunks lie on one cell are looked up in tables.
    table_of: LongArray  # [R]  the resource's row of `tables`, or NO_TABLE
    tables: Array  # [tables, amounts]  the value of each free amount

    # The rest of the objective is computed.
    pair_terms: LongArray  # [pair terms, N_PAIR_COLUMNS]  the terms whose chunks span two cells
    pair_value: Array  # [pair terms]  the value of one chunk
    load_rows: IntArray  # [L, cells]  see `CompiledObjective`
    load_loss: Array  # [L]  the loss per unit of load
    emptied_value: float
    typical: LongArray  # the table of typical pods; see `reward/fill.py`
    fill_value: float  # the value of one unit of fill
    n_cells: int
    n_cell_resources: int
    trial_free: LongArray  # [R]  scratch space for the free resources of one machine

    unit: float
    base: float


def build_layout(cluster: Cluster, weights: CompiledObjective) -> Layout:
    """Return the layout of the cluster in its current placement.

    Raises:
        UserError: a resource of the objective comes in more than MAX_TABLE_SIZE distinct amounts.
    """
    coefficients = coefficients_of(cluster, weights)
    divisors = _common_divisors(cluster, weights, coefficients.typical)
    capacity = np.ascontiguousarray((cluster.capacity // divisors[:, None]).T, np.int32)
    free = np.ascontiguousarray(((cluster.capacity - cluster.used) // divisors[:, None]).T, np.int32)

    has_value = coefficients.chunk_gain > 0
    single_terms = np.flatnonzero(has_value & (weights.term_nodes != 2))
    pair_terms = np.flatnonzero(has_value & (weights.term_nodes == 2))

    table_of = _assign_tables(weights, single_terms, len(divisors))
    resources = weights.term_resource[single_terms]
    table_terms = np.stack([table_of[resources], weights.term_chunk[single_terms] // divisors[resources]], axis=1)
    table_term_value = coefficients.chunk_gain[single_terms]

    vms, pms = _build_vms_and_pms(cluster)
    return Layout(
        free=free,
        capacity=capacity,
        demand=(cluster.demand // divisors.astype(np.int32)).astype(np.int32),
        n_variants=cluster.n_variants.astype(np.int64),
        vms=vms,
        movable=cluster.can_move,
        price=weights.move_price * cluster.cost.astype(np.float64),
        pms=pms,
        constraints=constraints_of(cluster),
        table_of=table_of,
        tables=_build_tables(table_of, capacity, table_terms, table_term_value),
        pair_terms=_build_pair_terms(weights, divisors, pair_terms),
        pair_value=coefficients.chunk_gain[pair_terms],
        load_rows=weights.load_rows,
        load_loss=coefficients.load_loss,
        emptied_value=coefficients.emptied_gain,
        typical=_divide_typical(cluster, coefficients.typical, divisors),
        fill_value=coefficients.fill_gain,
        n_cells=weights.n_cells,
        n_cell_resources=weights.n_cell_resources,
        trial_free=np.zeros(len(divisors), np.int64),
        unit=coefficients.unit,
        base=coefficients.base,
    )


def copy_layout(layout: Layout) -> Layout:
    """Return a layout that can change independently. The constant arrays are shared."""
    return layout._replace(
        free=layout.free.copy(),
        trial_free=layout.trial_free.copy(),
        vms=layout.vms.copy(),
        pms=layout.pms.copy(),
        constraints=layout.constraints._replace(group_count=layout.constraints.group_count.copy()),
    )


def _build_vms_and_pms(cluster: Cluster) -> tuple[LongArray, LongArray]:
    vms = np.full((cluster.n_vms, N_VM_COLUMNS), NO_ITEM, np.int64)
    vms[:, BIN] = vms[:, HOME_BIN] = cluster.bin_of
    vms[:, VARIANT] = vms[:, HOME_VARIANT] = cluster.variant_of
    vms[:, SHAPE] = cluster.shape_of
    vms[:, PROFILE] = _refine_labels(cluster.shape_of, (cluster.class_of, *cluster.group_of.T))
    vms[:, KIND] = _refine_labels(vms[:, PROFILE], (cluster.can_move, cluster.cost))

    pms = np.empty((cluster.n_pms, N_PM_COLUMNS), np.int64)
    pms[:, N_HELD] = np.bincount(cluster.bin_of, minlength=cluster.n_pms)
    pms[:, ACTIVE] = cluster.active

    movable_vms = np.flatnonzero(cluster.can_move)
    first, following, _, _ = links_of(cluster.bin_of[movable_vms], cluster.n_pms)
    vm_of_link = np.append(movable_vms, NO_ITEM)  # the link NO_ITEM, which is -1, selects the last entry
    pms[:, FIRST] = vm_of_link[first]
    vms[movable_vms, NEXT] = vm_of_link[following]
    return vms, pms


def _refine_labels(labels: Array, columns: Iterable[Array]) -> LongArray:
    """Return new labels 0, 1, ... for the VMs, [M], which are equal where `labels` and all the columns are."""
    refined_labels = _dense_labels(labels)
    for column in columns:
        if len(column) and (column != column[0]).any():
            codes = _dense_labels(column)
            refined_labels = _dense_labels(refined_labels * (codes.max() + 1) + codes)
    return refined_labels


def _dense_labels(values: Array) -> LongArray:
    return np.unique(values, return_inverse=True)[1].astype(np.int64)


def _common_divisors(cluster: Cluster, weights: CompiledObjective, typical: LongArray) -> LongArray:
    """Return the greatest common divisor of all demands, chunks and typical pods of each resource, [R]."""
    demands = cluster.demand.reshape(-1, len(cluster.capacity)).astype(np.int64)
    divisors: LongArray = np.gcd.reduce(demands, axis=0)
    for term, chunk in enumerate(weights.term_chunk.tolist()):
        rows = term_rows(weights, term)
        divisors[rows] = np.gcd(divisors[rows], chunk)
    if len(typical):
        rows = _demand_rows(cluster)
        divisors[rows] = np.gcd(divisors[rows], np.gcd.reduce(typical[:, DEMAND:], axis=0))

    by_cell = divisors[: cluster.n_cell_rows].reshape(weights.n_cells, weights.n_cell_resources)
    by_cell[:] = np.gcd.reduce(by_cell, axis=0)  # all cells share their tables

    divisors[divisors == 0] = 1
    divisors[weights.load_rows[weights.load_rows >= 0]] = 1  # loads are rounded in the environment's units
    return divisors


def _divide_typical(cluster: Cluster, typical: LongArray, divisors: LongArray) -> LongArray:
    """Return the table of typical pods with its demands in the layout's units."""
    divided = typical.copy()
    if len(typical):
        divided[:, DEMAND:] //= divisors[_demand_rows(cluster)]
    return divided


def _demand_rows(cluster: Cluster) -> list[int]:
    """Return the rows of the first cell and the host-level ones, which match the columns of a typical demand."""
    return [*range(len(cluster.cell_resources)), *range(cluster.n_cell_rows, len(cluster.capacity))]


def _assign_tables(weights: CompiledObjective, terms: LongArray, n_resources: int) -> LongArray:
    """Return `Layout.table_of`. Terms on the same resource share a table."""
    table_of = np.full(n_resources, NO_TABLE, np.int64)
    n_tables = 0
    for term in terms.tolist():
        rows = term_rows(weights, term)
        if table_of[rows[0]] == NO_TABLE:
            table_of[rows] = n_tables
            n_tables += 1
    return table_of


def _build_tables(table_of: LongArray, capacity: IntArray, table_terms: LongArray, values: Array) -> Array:
    size = int(capacity[:, table_of != NO_TABLE].max(initial=0)) + 1
    if size > MAX_TABLE_SIZE:
        raise UserError(
            f"Expected the objective's resources to come in at most {MAX_TABLE_SIZE} distinct amounts, got {size}: "
            "state them in a coarser unit."
        )

    n_tables = int(table_of.max(initial=NO_TABLE)) + 1
    tables = np.zeros((n_tables, size))
    for (table, chunk), value in zip(table_terms, values, strict=True):
        tables[table] += value * (np.arange(size) // chunk)
    return tables


def _build_pair_terms(weights: CompiledObjective, divisors: LongArray, terms: LongArray) -> LongArray:
    resources = weights.term_resource[terms]
    pair_terms = np.zeros((len(terms), N_PAIR_COLUMNS), np.int64)
    pair_terms[:, PAIR_RESOURCE] = resources
    pair_terms[:, PAIR_CHUNK] = weights.term_chunk[terms] // divisors[resources]
    pair_terms[:, PAIR_STRIDE] = weights.n_cell_resources
    pair_terms[:, PAIR_N_CELLS] = weights.n_cells
    return pair_terms
