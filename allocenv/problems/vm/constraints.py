"""TODO."""

from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray
from allocenv.jit import inlined
from allocenv.problems.vm.cluster import Cluster

HOST, RACK = 0, 1  # scopes of an anti-affinity group


class Constraints(NamedTuple):
    """Which machines each VM may run on, whatever room they have: permitted machines and anti-affinity groups."""

    class_of: IntArray  # [B, M]
    allowed: BoolArray  # [B, classes, N]  active machines on which the VMs of a class may run
    group_of: IntArray  # [B, M, groups per VM]  or -1 after the last one
    group_scope: IntArray  # [B, G]  HOST or RACK
    group_limit: IntArray  # [B, G]
    group_count: IntArray  # [B, G, N]  members in each host or rack; only this file modifies it
    domain_of: IntArray  # [B, 2, N]  index of the machine itself, and of its rack


def empty_constraints(n: int, vms: int, pms: int, classes: int, groups: int, groups_of_a_vm: int) -> Constraints:
    """Allocate the constraints of `n` clusters."""
    return Constraints(
        class_of=np.zeros((n, vms), np.int32),
        allowed=np.zeros((n, classes, pms), np.bool_),
        group_of=np.full((n, vms, groups_of_a_vm), -1, np.int32),
        group_scope=np.zeros((n, groups), np.int32),
        group_limit=np.zeros((n, groups), np.int32),
        group_count=np.zeros((n, groups, pms), np.int32),
        domain_of=np.zeros((n, 2, pms), np.int32),
    )


def constrain(where: Constraints, b: int, cluster: Cluster) -> None:
    """Write the constraints of the cluster into row b, with its VMs where they are."""
    m, n, groups = cluster.n_vms, cluster.n_pms, len(cluster.group_scope)
    where.class_of[b, :m] = cluster.class_of
    where.allowed[b] = False
    where.allowed[b, : len(cluster.allowed), :n] = cluster.allowed & cluster.active
    where.group_of[b] = -1
    where.group_of[b, :m, : cluster.group_of.shape[1]] = cluster.group_of
    where.group_scope[b, :groups] = cluster.group_scope
    where.group_limit[b, :groups] = cluster.group_limit
    where.domain_of[b, HOST, :n] = np.arange(n)
    where.domain_of[b, RACK, :n] = cluster.rack_of
    count_members(where, b, cluster.bin_of)


def count_members(where: Constraints, b: int, bin_of: IntArray) -> None:
    """Count the members of each group in each host or rack of row b, given the machines of its VMs."""
    if where.group_count.shape[1] == 0:
        return
    where.group_count[b] = 0
    vms, i = np.nonzero(where.group_of[b, : len(bin_of)] >= 0)
    groups = where.group_of[b, vms, i]
    domains = where.domain_of[b, where.group_scope[b, groups], bin_of[vms]]
    places = groups.astype(np.int64) * where.group_count.shape[2] + domains
    np.add.at(where.group_count[b].reshape(-1), places, np.int32(1))


def constraints_of(cluster: Cluster) -> Constraints:
    """Return the constraints of a single cluster, as row 0."""
    classes, groups = len(cluster.allowed), len(cluster.group_scope)
    where = empty_constraints(1, cluster.n_vms, cluster.n_pms, classes, groups, cluster.group_of.shape[1])
    constrain(where, 0, cluster)
    return where


@inlined
def others(where, b, group, now, pm):
    """Return how many members of the group the host or rack of a machine holds, without a VM on the machine `now`."""
    scope = where.group_scope[b, group]
    there = where.domain_of[b, scope, pm]
    return where.group_count[b, group, there] - ((now >= 0) & (where.domain_of[b, scope, now] == there))


@inlined
def permits(where, b, vm, now, pm):
    """Return whether a VM that is on the machine `now` (UNPLACED: on none) may run on `pm`, if there is room.

    There is no branch on `pm`, so that the `interpreted` kernel also takes an array of machines.
    """
    permitted = where.allowed[b, where.class_of[b, vm], pm]
    for i in range(where.group_of.shape[2]):
        group = where.group_of[b, vm, i]
        if group < 0:
            break
        permitted = permitted & (others(where, b, group, now, pm) < where.group_limit[b, group])
    return permitted


@inlined
def count_member(where, b, vm, pm, sign):
    """Add the VM to the counts of its groups on the machine (sign 1), or remove it from them (sign -1)."""
    for i in range(where.group_of.shape[2]):
        group = where.group_of[b, vm, i]
        if group < 0:
            break
        where.group_count[b, group, where.domain_of[b, where.group_scope[b, group], pm]] += sign
