"""A simple proof that no plan can complete a drain, however long it is searched for."""

from collections.abc import Collection

import numpy as np

from allocenv.core import BoolArray, LongArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import amount_text


def find_shortfall(cluster: Cluster, machines: Collection[str], is_open: BoolArray) -> str:
    """Return a clause on a resource of which the other machines have too little in all; empty if there is none.

    Args:
        cluster: the cluster before the drain.
        machines: the ids of the machines to drain.
        is_open: whether each machine accepts VMs, [N].
    """
    is_drained = np.isin(cluster.pm_ids, list(machines))
    is_target = is_open & ~is_drained
    classes_with_targets = np.flatnonzero((cluster.allowed & is_target).any(axis=1))  # other VMs stay for their rules
    has_to_leave = cluster.movable & is_drained[cluster.bin_of] & np.isin(cluster.class_of, classes_with_targets)
    if not has_to_leave.any():
        return ""

    resources = cluster.cell_resources + cluster.host_resources
    needed = _total_demand(cluster, has_to_leave).tolist()
    free = _total_free(cluster, _within_reach(cluster, has_to_leave, is_target)).tolist()
    for resource, need, supply in zip(resources, needed, free, strict=True):
        if need > supply:
            need_text, supply_text = amount_text(resource, need), amount_text(resource, supply)
            return f"the VMs that must leave need {need_text}, and the machines open to them have {supply_text} free"
    return ""


def _within_reach(cluster: Cluster, is_leaving: BoolArray, is_target: BoolArray) -> BoolArray:
    """Return the machines [N] whose room can help: those for these VMs, for the VMs that make way, and so on."""
    is_reached = np.zeros(cluster.n_pms, np.bool_)
    while True:
        may_move = is_leaving | (cluster.movable & is_reached[cluster.bin_of])
        reached: BoolArray = cluster.allowed[np.unique(cluster.class_of[may_move])].any(axis=0) & is_target
        if np.array_equal(reached, is_reached):
            return reached
        is_reached = reached


def _total_demand(cluster: Cluster, is_counted: BoolArray) -> LongArray:
    """Return the demand of some VMs [M] for each resource."""
    return _by_resource(cluster, cluster.demand[cluster.shape_of[is_counted], 0].sum(axis=0, dtype=np.int64))


def _total_free(cluster: Cluster, is_counted: BoolArray) -> LongArray:
    """Return what some machines [N] have free of each resource."""
    return _by_resource(cluster, np.maximum(cluster.capacity - cluster.used, 0)[:, is_counted].sum(axis=1))


def _by_resource(cluster: Cluster, by_row: LongArray) -> LongArray:
    """Add up the cells in the amounts of the rows of `capacity`, [R]."""
    by_cell = by_row[: cluster.n_cell_rows].reshape(cluster.n_cells, len(cluster.cell_resources))
    return np.concatenate([by_cell.sum(axis=0), by_row[cluster.n_cell_rows :]])
