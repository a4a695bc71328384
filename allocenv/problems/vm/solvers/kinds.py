"""TODO."""

from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules

if TYPE_CHECKING:
    pass

FEW_PLACES = 300  # of kinds of VMs on machines: so many are usually solved exactly in less than a second
FIXED = -1  # the kind of a VM that may not move


class Kinds(NamedTuple):
    """The Q kinds of a cluster's VMs."""

    kind_of: IntArray  # [M]  or FIXED
    shape: IntArray  # [Q]
    enters: BoolArray  # [Q, N]  machines that are active and permitted
    cost: Array  # [Q]  cost of moving one, in the unit of `VM.cost`; 0 where moves have no price
    groups: BoolArray  # [Q, G]
    before: LongArray  # [Q, N, V]  current counts

    @property
    def n_places(self) -> int:
        """Number of combinations of a kind, a machine and a variant: the size of the complete model."""
        return int(self.enters.sum() * self.before.shape[2])


def kinds_of(cluster: Cluster, rules: Rules) -> Kinds:
    """Group interchangeable VMs into kinds."""
    moves = cluster.can_move
    groups = np.zeros((cluster.n_vms, len(cluster.group_scope)), np.bool_)
    vm, i = np.nonzero(cluster.group_of >= 0)
    groups[vm, cluster.group_of[vm, i]] = True
    cost = cluster.cost.astype(np.float64) if rules.move_price else np.zeros(cluster.n_vms)
    key = np.column_stack([cluster.shape_of, cluster.class_of, cost, groups])
    unique, inverse = np.unique(key[moves], axis=0, return_inverse=True)
    kind_of = np.full(cluster.n_vms, FIXED, np.int32)
    kind_of[moves] = inverse.ravel()
    before = np.zeros((len(unique), cluster.n_pms, cluster.demand.shape[1]), np.int64)
    np.add.at(before, (kind_of[moves], cluster.bin_of[moves], cluster.variant_of[moves]), 1)
    enters = cluster.allowed[unique[:, 1].astype(np.int64)] & cluster.active
    return Kinds(kind_of, unique[:, 0].astype(np.int32), enters, unique[:, 2], unique[:, 3:] > 0, before)


def counts_of(kinds: Kinds, bin_of: IntArray, variant_of: IntArray) -> LongArray:
    """Return the counts [Q, N, V] of a placement."""
    counts = np.zeros_like(kinds.before)
    moves = kinds.kind_of != FIXED
    np.add.at(counts, (kinds.kind_of[moves], bin_of[moves], variant_of[moves]), 1)
    return counts


def assignment(cluster: Cluster, kinds: Kinds, after: LongArray) -> tuple[IntArray, IntArray]:
    """Return an assignment with the counts [Q, N, V] that moves as few VMs as possible."""
    bin_of, variant_of = cluster.bin_of.copy(), cluster.variant_of.copy()
    for kind in np.flatnonzero((after != kinds.before).any((1, 2))):
        members = np.flatnonzero(kinds.kind_of == kind)
        place = bin_of[members] * after.shape[2] + variant_of[members]
        order = np.argsort(place, kind="stable")
        members, place = members[order], place[order]
        rank = np.arange(len(place)) - np.searchsorted(place, place)
        leaving = members[rank >= after[kind].ravel()[place]]
        arrivals = np.maximum(after[kind] - kinds.before[kind], 0).ravel()
        target = np.repeat(np.arange(arrivals.size), arrivals)
        bin_of[leaving], variant_of[leaving] = target // after.shape[2], target % after.shape[2]
    return bin_of, variant_of


def moves_between(before: LongArray, after: LongArray) -> LongArray:
    """Return how many VMs of each kind have to move: [Q]."""
    moves: LongArray = np.maximum(before - after, 0).sum((1, 2))
    return moves


def is_small(cluster: Cluster, rules: Rules, most: int = FEW_PLACES) -> bool:
    """Return whether the exact model has so few places that it needs no search before it, and no kernels."""
    if cluster.n_pms > most:
        return False
    if (cluster.allowed & cluster.active)[np.unique(cluster.class_of[cluster.can_move])].sum() > most:
        return False  # without sorting all VMs
    cost = cluster.cost if rules.move_price else np.zeros(cluster.n_vms)
    alike = np.column_stack([cluster.class_of, cluster.shape_of, cost, cluster.group_of])[cluster.can_move]
    entered = (cluster.allowed & cluster.active).sum(1)[np.unique(alike, axis=0)[:, 0].astype(np.int64)]
    return int(entered.sum() * cluster.demand.shape[1]) <= most
