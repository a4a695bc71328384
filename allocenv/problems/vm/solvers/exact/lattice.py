"""A small-integer representation of a cluster, for the knapsacks in column generation.

The movable VMs' demands for the objective's resource are multiples of a step. So the free amount of a cell is a *level*
that counts these steps, and a machine is a point on a lattice of one or two levels. Resources that all VMs take in the
same proportion follow from the level. The others are relaxed: plans are checked against them, but bounds ignore them.

Terms:

- A *cell* is a NUMA node. A *part* is what a VM occupies on a machine: cell 0, cell 1 or both.
- The VMs of a *VM class* are interchangeable (see `vm_classes.py`), and so are the machines of a *machine class*.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import by_address
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import ON_HOST, Coefficients, CompiledObjective, chunks_of, machine_gains
from allocenv.problems.vm.solvers.exact.vm_classes import FIXED, VMClasses

MAX_POINTS = 6_000  # level combinations per machine
MAX_WORK = 2e8  # levels times classes times machines; about a second for each round of pricing
IMPOSSIBLE = -1e18  # the value of an infeasible state

# The parts of a machine that a VM can take
CELL0 = 0
CELL1 = 1
BOTH_CELLS = 2
N_PARTS = 3
NO_PART = -1


@by_address
class Lattice(NamedTuple):
    """The T classes of machines, and the Q VM classes in levels. Machines of one class are interchangeable."""

    size: LongArray  # [Q]  the levels that a VM takes on each of its cells
    part_of: LongArray  # [Q, V]  the part that each variant takes, or NO_PART
    machine_class_of: LongArray  # [N]  or -1 for an inactive machine
    level: LongArray  # [T, 2]  the level of each cell
    n_held: LongArray  # [T, Q, N_PARTS]
    may_enter: BoolArray  # [T, Q, N_PARTS]
    gain_tables: Array  # [tables, levels of cell 0, levels of cell 1]  the gain of a machine
    table_of: LongArray  # [T]


class _Axis(NamedTuple):
    """The resource whose free amount is the level, and those that VMs take in proportion to it."""

    size: LongArray  # [Q]  the levels that a VM takes on each of its cells
    rows: LongArray  # [cells, resources]  rows of `Cluster.capacity`, the objective's resource first
    step: LongArray  # [resources]  the amount of one level


def lattice_of(
    cluster: Cluster, weights: CompiledObjective, coefficients: Coefficients, vm_classes: VMClasses
) -> Lattice | None:
    """Return the lattice of a cluster.

    Returns None if the objective involves resources that VMs do not take in proportion, if machines have more than two
    cells that matter, or if there would be too many levels.
    """
    axis = _axis_of(cluster, weights, vm_classes)
    if axis is None:
        return None

    n_cells = len(axis.rows)
    n_vm_classes = len(axis.size)
    active = np.flatnonzero(cluster.active)
    max_level = int(cluster.capacity[axis.rows[:, 0]][:, active].max(initial=0) // axis.step[0])
    if (max_level + 1) ** n_cells > MAX_POINTS or float(max_level) * len(active) * n_vm_classes > MAX_WORK:
        return None

    # Describe each active machine.
    free = (cluster.capacity.astype(np.int64) - cluster.used)[:, active]
    level = np.zeros((len(active), 2), np.int64)
    level[:, :n_cells] = (free[axis.rows[:, 0]] // axis.step[0]).T

    part_of = _parts_of(cluster, vm_classes, n_cells)
    n_held = _count_held_vms(vm_classes, part_of, active)
    can_take_part = (part_of[:, :, None] == np.arange(N_PARTS)).any(axis=1)  # [Q, N_PARTS]
    may_enter = vm_classes.may_enter[:, active].T[:, :, None] & can_take_part

    has_fixed_vm = np.bincount(cluster.bin_of[vm_classes.vm_class_of == FIXED], minlength=cluster.n_pms)[active] > 0
    levels_taken = np.einsum("nqp,q->np", n_held, axis.size)  # per machine and part, movable VMs only
    level_if_empty = level + levels_taken[:, [CELL0, CELL1]] + levels_taken[:, [BOTH_CELLS]]
    level_if_empty[has_fixed_vm] = max_level + 1  # out of reach
    gain_tables, table_of = _gain_tables(weights, coefficients, axis, free, level, level_if_empty, max_level)

    traits = [level, n_held, may_enter, table_of, *_relaxed_traits(cluster, vm_classes, axis, free, has_fixed_vm)]
    representatives, machine_class_of = _group_identical_machines(cluster, traits)

    return Lattice(
        size=axis.size,
        part_of=part_of,
        machine_class_of=machine_class_of,
        level=level[representatives],
        n_held=n_held[representatives],
        may_enter=may_enter[representatives],
        gain_tables=gain_tables,
        table_of=table_of[representatives],
    )


def _count_held_vms(vm_classes: VMClasses, part_of: LongArray, machines: LongArray) -> LongArray:
    """Return how many VMs of each class are on each part of these machines, [n, Q, N_PARTS]."""
    n_held = np.zeros((len(machines), len(part_of), N_PARTS), np.int64)
    for vm_class, variant in np.argwhere(part_of != NO_PART):
        n_held[:, vm_class, part_of[vm_class, variant]] += vm_classes.counts[vm_class, machines, variant]
    return n_held


def _relaxed_traits(
    cluster: Cluster, vm_classes: VMClasses, axis: _Axis, free: LongArray, has_fixed_vm: BoolArray
) -> list[Array]:
    """Return what else tells the active machines apart: free relaxed resources, fixed VMs and group members."""
    demanded_rows = np.flatnonzero(cluster.demand[vm_classes.shape].any(axis=(0, 1)))
    relaxed_rows = np.setdiff1d(demanded_rows, axis.rows)

    n_members = np.zeros((cluster.n_pms, len(cluster.group_scope)), np.int64)
    vms, columns = np.nonzero(cluster.group_of >= 0)
    np.add.at(n_members, (cluster.bin_of[vms], cluster.group_of[vms, columns]), 1)
    return [free[relaxed_rows].T, has_fixed_vm, n_members[cluster.active]]


def _group_identical_machines(cluster: Cluster, traits: list[Array]) -> tuple[LongArray, LongArray]:
    """Group the active machines by their traits, each [n, ...]. Return one of each class, and `machine_class_of`."""
    n_active = np.count_nonzero(cluster.active)
    keys = np.column_stack([trait.reshape(n_active, -1) for trait in traits])
    _, representatives, labels = np.unique(keys, axis=0, return_index=True, return_inverse=True)

    machine_class_of = np.full(cluster.n_pms, -1, np.int64)
    machine_class_of[cluster.active] = labels.ravel()
    return representatives, machine_class_of


def _axis_of(cluster: Cluster, weights: CompiledObjective, vm_classes: VMClasses) -> _Axis | None:
    """Return an axis on which the objective follows from the levels alone, if there is one."""
    on_host = weights.term_nodes == ON_HOST
    mixes_host_and_cell_terms = on_host.any() != on_host.all()
    if len(vm_classes.shape) == 0 or mixes_host_and_cell_terms:
        return None

    stride = len(cluster.cell_resources)
    demand = cluster.shape_demand[vm_classes.shape].astype(np.int64)  # [Q, C + P]
    if on_host[0]:
        if (cluster.n_variants[vm_classes.shape] > 1).any():
            return None
        n_cells = 1
        first_row = cluster.n_cell_rows
        demand = demand[:, stride:]
    else:
        if cluster.n_cells > 2:
            return None
        n_cells = cluster.n_cells
        first_row = 0
        demand = demand[:, :stride]

    steps = np.gcd.reduce(demand, axis=0)
    lead_resource = int(weights.term_resource[0]) - first_row
    if steps[lead_resource] == 0:
        return None

    sizes = demand // np.maximum(steps, 1)
    proportional = np.flatnonzero((sizes == sizes[:, [lead_resource]]).all(axis=0))
    resources = np.append(lead_resource, proportional[proportional != lead_resource])
    if not np.isin(weights.term_resource, first_row + resources).all():
        return None

    rows = first_row + resources + stride * np.arange(n_cells)[:, None]
    return _Axis(size=sizes[:, lead_resource], rows=rows, step=steps[resources])


def _parts_of(cluster: Cluster, vm_classes: VMClasses, n_cells: int) -> LongArray:
    """Return `Lattice.part_of`."""
    part_of = np.full((len(vm_classes.shape), vm_classes.counts.shape[2]), NO_PART, np.int64)
    for vm_class, shape in enumerate(vm_classes.shape):
        for variant, cells in enumerate(cluster.variants[int(cluster.shape_nodes[shape])]):
            if n_cells == 1 or len(cells) == 0:
                part_of[vm_class, variant] = CELL0
            elif len(cells) == 2:
                part_of[vm_class, variant] = BOTH_CELLS
            else:
                part_of[vm_class, variant] = cells[0]
    return part_of


def _gain_tables(
    weights: CompiledObjective,
    coefficients: Coefficients,
    axis: _Axis,
    free: LongArray,
    level: LongArray,
    level_if_empty: LongArray,
    max_level: int,
) -> tuple[Array, LongArray]:
    """Return the distinct tables of gains, and the table of each machine, given `free` [R, n] and the levels [n, 2]."""
    n_cells, n_resources = axis.rows.shape
    rows = axis.rows.ravel()
    cell_of_row = np.repeat(np.arange(n_cells), n_resources)
    step_of_row = np.tile(axis.step, n_cells)[:, None]

    # A table depends on the free amounts at level 0. If emptying a machine is rewarded, it also depends on the levels
    # at which the machine is empty.
    free_at_zero = free[rows] - step_of_row * level.T[cell_of_row]
    if not coefficients.emptied_gain > 0:
        level_if_empty = np.zeros_like(level_if_empty)
    keys = np.column_stack([free_at_zero.T, level_if_empty])
    distinct_keys, table_of = np.unique(keys, axis=0, return_inverse=True)

    n_levels = max_level + 1
    points = np.indices((n_levels, n_levels if n_cells == 2 else 1)).reshape(2, -1)
    tables = np.empty((len(distinct_keys), points.shape[1]))

    for table, key in zip(tables, distinct_keys, strict=True):
        base_amounts, empty_levels = np.split(key[:, None], [len(rows)])
        amounts = np.zeros((len(free), points.shape[1]), np.int64)
        amounts[rows] = base_amounts + step_of_row * points[cell_of_row]

        is_occupied = np.asarray((points < empty_levels).any(axis=0), np.int64)
        gains = machine_gains(coefficients, chunks_of(weights, amounts), is_occupied)
        table[:] = np.where((amounts >= 0).all(axis=0), gains, IMPOSSIBLE)

    return tables.reshape(len(distinct_keys), n_levels, -1), table_of.ravel()
