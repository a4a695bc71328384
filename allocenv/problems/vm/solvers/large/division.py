"""Dividing a cluster into parts that can be planned for separately.

Machines are dealt out at random, so that each part is a small copy of the cluster. Two things are kept together: the
machines of a *chain*, which the moves of an existing plan connect, and those of a *pool*, to which some VMs are
confined by selectors, taints or the resources that they need.
"""

import heapq
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.core.resource_state import room_mask
from allocenv.problems.vm.cluster.cluster import NO_GROUP, Cluster
from allocenv.problems.vm.constraints import HOST, RACK

MAX_POOL_FRACTION = 0.25  # VMs that may run on more of the machines find enough targets in a random part


class Part(NamedTuple):
    """Some machines and their VMs, as ascending indices into the whole cluster."""

    pms: LongArray
    vms: LongArray

    def to_local(self, moves: IntArray) -> IntArray:
        """Convert moves [n, 3] from the indices of the whole cluster to those of the part."""
        vms, pms, variants = moves.T
        return np.stack([self.vms.searchsorted(vms), self.pms.searchsorted(pms), variants], axis=1, dtype=np.int32)

    def to_global(self, moves: IntArray) -> IntArray:
        """Convert moves [n, 3] from the indices of the part to those of the whole cluster."""
        vms, pms, variants = moves.T
        return np.stack([self.vms[vms], self.pms[pms], variants], axis=1, dtype=np.int32)


class Divider:
    """Draws divisions of one cluster, and cuts out their parts."""

    def __init__(self, cluster: Cluster, n_parts: int) -> None:
        self.cluster = cluster
        self.n_parts = n_parts
        self.part_size = -(-cluster.n_pms // n_parts)
        self.pools = find_pools(cluster)

        # The row of NO_GROUP is the last one. It has no full domain, and neither do the groups of hosts.
        self.domains = cluster.domains
        self.scope_of = np.append(cluster.group_scope, HOST)
        self.is_full = np.zeros((len(self.scope_of), self.domains[RACK:].max() + 1), np.bool_)  # [G + 1, domains]
        vms, columns = np.nonzero(self.scope_of[cluster.group_of] != HOST)
        groups = cluster.group_of[vms, columns]
        memberships = np.stack([groups, self.domains[self.scope_of[groups], cluster.bin_of[vms]]])
        (groups, domains), n_members = np.unique(memberships, axis=1, return_counts=True)
        self.is_full[groups, domains] = n_members >= cluster.group_limit[groups]

    def divide(self, moves: IntArray, rng: np.random.Generator) -> LongArray:
        """Return a random part for each machine, [N], such that none of the moves [n, 3] leaves its part."""
        blocks = _Blocks(self.cluster.n_pms)
        blocks.join_chains(self.cluster, moves)

        for pool in self.pools:
            # A pool that has to be split leaves room for other machines, to which its unconfined VMs may go.
            max_size = self.part_size if len(pool) <= self.part_size else self.part_size // 2
            blocks.join_up_to(rng.permutation(pool).tolist(), max_size)

        return _deal(np.array(blocks.block_of), self.n_parts, rng)

    def parts(self, part_of: LongArray) -> list[Part]:
        """Return the parts of a division, [N]. Some may be empty."""
        pms = indices_by_label(part_of, self.n_parts)
        vms = indices_by_label(part_of[self.cluster.bin_of], self.n_parts)
        return list(map(Part, pms, vms, strict=True))

    def cut_out(self, part: Part) -> Cluster:
        """Return the part as a cluster of its own.

        It cannot count the members of an anti-affinity group that are in the same domain but in another part. So its
        VMs are barred from the other racks or zones in which one of their groups is at its limit.
        """
        return _without_absent_shapes_and_groups(self._bar_full_domains(part))

    def _bar_full_domains(self, part: Part) -> Cluster:
        subcluster = self.cluster.subcluster(part.pms, part.vms)
        vms = np.flatnonzero((self.scope_of[subcluster.group_of] != HOST).any(axis=1))
        if len(vms) == 0:
            return subcluster

        permitted = subcluster.allowed[subcluster.class_of[vms]]  # [these VMs, machines]
        for groups in subcluster.group_of[vms].T:
            # For groups of hosts any scope will do, since none of their domains is full.
            domains = self.domains[:, part.pms][np.maximum(self.scope_of[groups], RACK)]
            own_domains = domains[np.arange(len(vms)), subcluster.bin_of[vms]]
            permitted &= (domains == own_domains[:, None]) | ~self.is_full[groups[:, None], domains]
        new_classes, new_class_of = _distinct_rows(permitted)

        class_of = subcluster.class_of.copy()
        class_of[vms] = len(subcluster.allowed) + new_class_of
        return replace(subcluster, allowed=np.vstack([subcluster.allowed, new_classes]), class_of=class_of)


def _without_absent_shapes_and_groups(cluster: Cluster) -> Cluster:
    """Return the cluster with only its own VMs' shapes and groups. Solvers keep a table of each for every machine."""
    shapes, shape_of = np.unique(cluster.shape_of, return_inverse=True)
    groups = np.unique(cluster.group_of[cluster.group_of != NO_GROUP])
    group_of = np.where(cluster.group_of == NO_GROUP, NO_GROUP, groups.searchsorted(cluster.group_of))

    return replace(
        cluster,
        shape_nodes=cluster.shape_nodes[shapes],
        shape_demand=cluster.shape_demand[shapes],
        shape_of=shape_of.astype(np.int32),
        group_of=group_of.astype(np.int32),
        group_scope=cluster.group_scope[groups],
        group_limit=cluster.group_limit[groups],
        group_names=tuple(cluster.group_names[group] for group in groups),
    )


def find_pools(cluster: Cluster) -> list[LongArray]:
    """Return the small sets of machines to which movable VMs are confined, the smallest first.

    The pool of a VM has the machines that permit it and could hold it if they were empty. It also has those on which
    such VMs are now, which may be closed machines or the placeholders of pending VMs.
    """
    capacities, type_of = np.unique(cluster.capacity, axis=1, return_inverse=True)
    could_hold = np.zeros((len(cluster.shape_nodes), capacities.shape[1]), np.bool_)  # [S, types of machines]
    for shape, n_variants in enumerate(cluster.n_variants):
        could_hold[shape] = room_mask(cluster.demand[shape, :n_variants], capacities).any(axis=0)
    fits, fit_of = _distinct_rows(could_hold)

    vms = np.flatnonzero(cluster.can_move)
    kinds, kind_of = np.unique(cluster.class_of[vms] * len(fits) + fit_of[cluster.shape_of[vms]], return_inverse=True)

    pools = {}
    for kind, members in zip(kinds.tolist(), indices_by_label(kind_of, len(kinds)), strict=True):
        vm_class, fit = divmod(kind, len(fits))
        is_in_pool = cluster.allowed[vm_class] & cluster.active & fits[fit, type_of.ravel()]
        if np.count_nonzero(is_in_pool) <= MAX_POOL_FRACTION * cluster.n_pms:
            is_in_pool[cluster.bin_of[vms[members]]] = True
            pool = np.flatnonzero(is_in_pool)
            pools[pool.tobytes()] = pool
    return sorted(pools.values(), key=len)


def chains_of(cluster: Cluster, moves: IntArray) -> LongArray:
    """Return a label for each machine, [N], which is the same for those that the moves [n, 3] connect."""
    blocks = _Blocks(cluster.n_pms)
    blocks.join_chains(cluster, moves)
    return np.array(blocks.block_of)


def indices_by_label(labels: IntArray | LongArray, n_labels: int) -> list[LongArray]:
    """Return the ascending indices at which each label from 0 to `n_labels - 1` occurs."""
    ends = np.bincount(labels, minlength=n_labels).cumsum()
    return np.split(np.argsort(labels, kind="stable"), ends)[:-1]


def _distinct_rows(mask: BoolArray) -> tuple[BoolArray, LongArray]:
    """Return the distinct rows, and which of them each row equals. `np.unique` is slow on long rows."""
    index: dict[bytes, int] = {}
    row_of = np.array([index.setdefault(row.tobytes(), len(index)) for row in mask], np.int64)
    _, first_rows = np.unique(row_of, return_index=True)
    return mask[first_rows], row_of


class _Blocks:
    """Disjoint sets of machines that must end up in the same part. Each is labelled by one of its machines."""

    def __init__(self, n_pms: int) -> None:
        self.block_of = list(range(n_pms))
        self.members: dict[int, list[int]] = {}  # of the blocks with several machines

    def join_chains(self, cluster: Cluster, moves: IntArray) -> None:
        """Join the first machine of each VM that moves with all its targets."""
        for source, target in zip(cluster.bin_of[moves[:, 0]].tolist(), moves[:, 1].tolist(), strict=True):
            self._join(source, target)

    def join_up_to(self, pms: Sequence[int], max_size: int) -> None:
        """Join the blocks of these machines in turn, and begin another block whenever one would exceed `max_size`."""
        current = pms[0]
        for pm in pms:
            if self.block_of[pm] == self.block_of[current]:
                continue
            if self._size(current) + self._size(pm) <= max_size:
                self._join(current, pm)
            else:
                current = min(current, pm, key=self._size)

    def _members(self, pm: int) -> list[int]:
        return self.members.get(self.block_of[pm], [pm])

    def _size(self, pm: int) -> int:
        return len(self._members(pm))

    def _join(self, first: int, second: int) -> None:
        if self.block_of[first] == self.block_of[second]:
            return

        smaller, larger = sorted((first, second), key=self._size)
        label = self.block_of[larger]
        newcomers = self.members.pop(self.block_of[smaller], [smaller])
        self.members.setdefault(label, [larger]).extend(newcomers)
        for pm in newcomers:
            self.block_of[pm] = label


def _deal(block_of: LongArray, n_parts: int, rng: np.random.Generator) -> LongArray:
    """Return the part of each machine, [N]. Each block, the largest first, goes to the part that is smallest so far."""
    sizes = np.bincount(block_of)
    shuffled = rng.permutation(np.flatnonzero(sizes))
    largest_first = shuffled[np.argsort(-sizes[shuffled], kind="stable")]

    part_of_block = np.zeros(len(sizes), np.int64)
    parts_by_size = [(0, part) for part in range(n_parts)]
    for block, size in zip(largest_first.tolist(), sizes[largest_first].tolist(), strict=True):
        part_size, part = parts_by_size[0]
        part_of_block[block] = part
        heapq.heapreplace(parts_by_size, (part_size + size, part))
    return part_of_block[block_of]
