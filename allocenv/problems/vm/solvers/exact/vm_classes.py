"""Placements as counts of interchangeable VMs, which is how the exact solvers see them.

VMs of one *class* have the same shape, permitted machines, anti-affinity groups and, if moves have a price, cost.
Swapping two of them changes nothing. So a placement is a count for each class, machine and variant, [Q, N, V], and the
number of moves is the net number of VMs that leave each (machine, variant).
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import CompiledObjective

FIXED = -1  # the class of a VM that may not move
FEW_PLACES = 300  # a model up to this size (see `VMClasses.n_places`) is usually solved exactly in under a second


class VMClasses(NamedTuple):
    """The Q classes of a cluster's movable VMs."""

    vm_class_of: IntArray  # [M]  or FIXED
    shape: IntArray  # [Q]
    may_enter: BoolArray  # [Q, N]  the machine is active and permitted
    cost: Array  # [Q]  the cost of moving one VM; 0 if moves have no price
    in_group: BoolArray  # [Q, G]
    counts: LongArray  # [Q, N, V]  the cluster's current placement

    @property
    def n_places(self) -> int:
        """The size of the full model: the number of (class, permitted machine, variant) combinations."""
        return int(self.may_enter.sum() * self.counts.shape[2])


def vm_classes_of(cluster: Cluster, weights: CompiledObjective) -> VMClasses:
    """Group the cluster's movable VMs into classes."""
    in_group = np.zeros((cluster.n_vms, len(cluster.group_scope)), np.bool_)
    vms, columns = np.nonzero(cluster.group_of >= 0)
    in_group[vms, cluster.group_of[vms, columns]] = True
    cost = cluster.cost.astype(np.float64) if weights.move_price else np.zeros(cluster.n_vms)

    movable = np.flatnonzero(cluster.can_move)
    keys = np.column_stack([cluster.shape_of, cluster.class_of, cost, in_group])[movable]
    _, first, labels = np.unique(keys, axis=0, return_index=True, return_inverse=True)
    example_vm = movable[first]

    vm_class_of = np.full(cluster.n_vms, FIXED, np.int32)
    vm_class_of[movable] = labels.ravel()
    counts = np.zeros((len(example_vm), cluster.n_pms, cluster.demand.shape[1]), np.int64)
    np.add.at(counts, (vm_class_of[movable], cluster.bin_of[movable], cluster.variant_of[movable]), 1)

    return VMClasses(
        vm_class_of=vm_class_of,
        shape=cluster.shape_of[example_vm],
        may_enter=cluster.allowed[cluster.class_of[example_vm]] & cluster.active,
        cost=cost[example_vm],
        in_group=in_group[example_vm],
        counts=counts,
    )


def is_small(cluster: Cluster, weights: CompiledObjective, max_places: int = FEW_PLACES) -> bool:
    """Return whether the full model is so small that it needs no search before it, and hence no kernels.

    This is `VMClasses.n_places <= max_places`, but fast for large clusters too.
    """
    if cluster.n_pms > max_places:
        return False

    n_permitted = (cluster.allowed & cluster.active).sum(axis=1)  # by class
    if n_permitted[np.unique(cluster.class_of[cluster.can_move])].sum() > max_places:
        return False

    cost = cluster.cost if weights.move_price else np.zeros(cluster.n_vms)
    keys = np.column_stack([cluster.class_of, cluster.shape_of, cost, cluster.group_of])[cluster.can_move]
    permission_classes = np.unique(keys, axis=0)[:, 0].astype(np.int64)
    return int(n_permitted[permission_classes].sum() * cluster.demand.shape[1]) <= max_places


def counts_of(vm_classes: VMClasses, bin_of: IntArray, variant_of: IntArray) -> LongArray:
    """Return the counts [Q, N, V] of a placement."""
    counts = np.zeros_like(vm_classes.counts)
    movable = vm_classes.vm_class_of != FIXED
    np.add.at(counts, (vm_classes.vm_class_of[movable], bin_of[movable], variant_of[movable]), 1)
    return counts


def placement_of(cluster: Cluster, vm_classes: VMClasses, counts: LongArray) -> tuple[IntArray, IntArray]:
    """Return a placement (bin_of, variant_of) with these counts [Q, N, V] that moves as few VMs as possible."""
    bin_of = cluster.bin_of.copy()
    variant_of = cluster.variant_of.copy()
    n_variants = counts.shape[2]

    for vm_class in np.flatnonzero((counts != vm_classes.counts).any(axis=(1, 2))):
        vms = np.flatnonzero(vm_classes.vm_class_of == vm_class)
        places = bin_of[vms] * n_variants + variant_of[vms]
        order = np.argsort(places, kind="stable")
        vms = vms[order]
        places = places[order]

        # At each place, as many VMs stay as its new count allows.
        rank_at_place = np.arange(len(places)) - np.searchsorted(places, places)
        leaving = vms[rank_at_place >= counts[vm_class].ravel()[places]]

        n_arriving = np.maximum(counts[vm_class] - vm_classes.counts[vm_class], 0).ravel()
        targets = np.repeat(np.arange(n_arriving.size), n_arriving)
        bin_of[leaving], variant_of[leaving] = np.divmod(targets, n_variants)

    return bin_of, variant_of


def moves_between(before: LongArray, after: LongArray) -> LongArray:
    """Return how many VMs of each class must move, [Q], between two placements given as counts [Q, N, V]."""
    n_moves: LongArray = np.maximum(before - after, 0).sum(axis=(1, 2))
    return n_moves
