"""Placements as counts of interchangeable VMs, which is how the exact solvers see them.

VMs of one *kind* have the same shape, permitted machines, anti-affinity groups and, if moves have a price, cost.
Swapping two of them changes nothing. So a placement is a count for each kind, machine and variant, [Q, N, V], and the
number of moves is the net number of VMs that leave each (machine, variant).
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.objective import Rules

FIXED = -1  # the kind of a VM that may not move
FEW_PLACES = 300  # a model up to this size (see `Kinds.n_places`) is usually solved exactly in under a second


class Kinds(NamedTuple):
    """The Q kinds of a cluster's movable VMs."""

    kind_of: IntArray  # [M]  or FIXED
    shape: IntArray  # [Q]
    may_enter: BoolArray  # [Q, N]  the machine is active and permitted
    cost: Array  # [Q]  the cost of moving one VM; 0 if moves have no price
    in_group: BoolArray  # [Q, G]
    counts: LongArray  # [Q, N, V]  the cluster's current placement

    @property
    def n_places(self) -> int:
        """The size of the full model: the number of (kind, permitted machine, variant) combinations."""
        return int(self.may_enter.sum() * self.counts.shape[2])


def kinds_of(cluster: Cluster, rules: Rules) -> Kinds:
    """Group the cluster's movable VMs into kinds."""
    in_group = np.zeros((cluster.n_vms, len(cluster.group_scope)), np.bool_)
    vms, columns = np.nonzero(cluster.group_of >= 0)
    in_group[vms, cluster.group_of[vms, columns]] = True
    cost = cluster.cost.astype(np.float64) if rules.move_price else np.zeros(cluster.n_vms)

    movable = np.flatnonzero(cluster.can_move)
    keys = np.column_stack([cluster.shape_of, cluster.class_of, cost, in_group])[movable]
    _, first, labels = np.unique(keys, axis=0, return_index=True, return_inverse=True)
    example_vm = movable[first]

    kind_of = np.full(cluster.n_vms, FIXED, np.int32)
    kind_of[movable] = labels.ravel()
    counts = np.zeros((len(example_vm), cluster.n_pms, cluster.demand.shape[1]), np.int64)
    np.add.at(counts, (kind_of[movable], cluster.bin_of[movable], cluster.variant_of[movable]), 1)

    return Kinds(
        kind_of=kind_of,
        shape=cluster.shape_of[example_vm],
        may_enter=cluster.allowed[cluster.class_of[example_vm]] & cluster.active,
        cost=cost[example_vm],
        in_group=in_group[example_vm],
        counts=counts,
    )


def is_small(cluster: Cluster, rules: Rules, max_places: int = FEW_PLACES) -> bool:
    """Return whether the full model is so small that it needs no search before it, and hence no kernels.

    This is `Kinds.n_places <= max_places`, but fast for large clusters too.
    """
    if cluster.n_pms > max_places:
        return False

    n_permitted = (cluster.allowed & cluster.active).sum(axis=1)  # by class
    if n_permitted[np.unique(cluster.class_of[cluster.can_move])].sum() > max_places:
        return False

    cost = cluster.cost if rules.move_price else np.zeros(cluster.n_vms)
    keys = np.column_stack([cluster.class_of, cluster.shape_of, cost, cluster.group_of])[cluster.can_move]
    class_of_kind = np.unique(keys, axis=0)[:, 0].astype(np.int64)
    return int(n_permitted[class_of_kind].sum() * cluster.demand.shape[1]) <= max_places


def counts_of(kinds: Kinds, bin_of: IntArray, variant_of: IntArray) -> LongArray:
    """Return the counts [Q, N, V] of a placement."""
    counts = np.zeros_like(kinds.counts)
    movable = kinds.kind_of != FIXED
    np.add.at(counts, (kinds.kind_of[movable], bin_of[movable], variant_of[movable]), 1)
    return counts


def placement_of(cluster: Cluster, kinds: Kinds, counts: LongArray) -> tuple[IntArray, IntArray]:
    """Return a placement (bin_of, variant_of) with these counts [Q, N, V] that moves as few VMs as possible."""
    bin_of = cluster.bin_of.copy()
    variant_of = cluster.variant_of.copy()
    n_variants = counts.shape[2]

    for kind in np.flatnonzero((counts != kinds.counts).any(axis=(1, 2))):
        vms = np.flatnonzero(kinds.kind_of == kind)
        places = bin_of[vms] * n_variants + variant_of[vms]
        order = np.argsort(places, kind="stable")
        vms = vms[order]
        places = places[order]

        # At each place, as many VMs stay as its new count allows.
        rank_at_place = np.arange(len(places)) - np.searchsorted(places, places)
        leaving = vms[rank_at_place >= counts[kind].ravel()[places]]

        n_arriving = np.maximum(counts[kind] - kinds.counts[kind], 0).ravel()
        targets = np.repeat(np.arange(n_arriving.size), n_arriving)
        bin_of[leaving], variant_of[leaving] = np.divmod(targets, n_variants)

    return bin_of, variant_of


def moves_between(before: LongArray, after: LongArray) -> LongArray:
    """Return how many VMs of each kind must move, [Q], between two placements given as counts [Q, N, V]."""
    n_moves: LongArray = np.maximum(before - after, 0).sum(axis=(1, 2))
    return n_moves
