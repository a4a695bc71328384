"""Keeping solvers from freeing chunks that do not exist.

An episode needs a feasible start, so readers raise the capacity of an overloaded machine to what its VMs demand. The
first VMs to leave it would then seem to free resources that the machine never had.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from allocenv.core import BoolArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import count_of
from allocenv.problems.vm.reward.objective import Objective
from allocenv.utils.notes import Note, Weight


def pin_on_overloaded(cluster: Cluster, objective: str) -> Cluster:
    """Return the cluster in which no VM leaves a machine that is overloaded in a resource whose chunks count."""
    is_pinned = _would_free_invented_room(cluster, Objective.parse(objective))
    return replace(cluster, movable=cluster.movable & ~is_pinned) if is_pinned.any() else cluster


def overload_notes(clusters: Sequence[Cluster], objective: str) -> list[Note]:
    """Return a caution about the overloaded machines of these clusters, if they have any."""
    n_machines = sum(len({overload.pm for overload in cluster.overloads}) for cluster in clusters)
    if n_machines == 0:
        return []

    masks = [_would_free_invented_room(cluster, Objective.parse(objective)) for cluster in clusters]
    may_leave = any((mask & cluster.movable).any() for mask, cluster in zip(masks, clusters, strict=True))
    if any(mask.any() for mask in masks) and not may_leave:
        treatment = "counts as full, and its VMs stay where they are"
    else:
        treatment = "counts as large enough for its VMs, so the results may be too good"

    finding = f"found {count_of(n_machines, 'overloaded machine')}. Here, such a machine {treatment}"
    return [Note(f"{finding}. Use `allocenv plan vm` to relieve it.", Weight.CAUTION)]


def _would_free_invented_room(cluster: Cluster, objective: Objective) -> BoolArray:
    """Return a mask [M] of the VMs that use a resource which the objective counts, where it is overloaded."""
    counted_resources = cluster.row_names if objective.fill else [term.resource for term in objective.terms]

    mask = np.zeros(cluster.n_vms, np.bool_)
    for overload in cluster.overloads:
        row = cluster.row_of(overload.resource, overload.cell)
        pm = cluster.pm_ids.index(overload.pm)
        if overload.resource in counted_resources and cluster.used[row, pm] > overload.limit:
            vms = np.flatnonzero(cluster.bin_of == pm)
            mask[vms] |= cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms], row] > 0
    return mask
