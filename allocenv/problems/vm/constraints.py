"""Placement constraints other than capacity: permitted machines and anti-affinity groups.

The environment, the searches and the plan checker all use `permits`, so they agree on what is legal.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, inlined, kernel
from allocenv.problems.vm.cluster.cluster import NO_GROUP, Cluster

# The first scopes of anti-affinity groups, in which a domain is one host or one rack. Further ones may follow.
HOST = 0
RACK = 1


@by_address
class Constraints(NamedTuple):
    """The constraints of B clusters, each with M VMs in C classes, and N machines.

    There are G anti-affinity groups with Z scopes, and a VM is in at most H of them.
    """

    class_of: Annotated[IntArray, "B M"]  # VMs of one class have the same permitted machines; class 0 may run anywhere
    allowed: Annotated[BoolArray, "B C N"]  # the active machines on which a class may run
    group_of: Annotated[IntArray, "B M H"]  # padded with NO_GROUP
    group_scope: Annotated[IntArray, "B G"]  # HOST, RACK or a further scope
    group_limit: Annotated[IntArray, "B G"]  # the maximum number of members in one domain
    group_count: Annotated[IntArray, "B G N"]  # the current number of members in each domain
    domain_of: Annotated[IntArray, "B Z N"]  # the domain of each machine, by scope


def allocate_constraints(
    n_rows: int, n_vms: int, n_pms: int, n_classes: int, n_groups: int, groups_per_vm: int, n_scopes: int
) -> Constraints:
    """Return constraints with room for `n_rows` clusters."""
    constraints = allocate_arrays(
        Constraints, B=n_rows, M=n_vms, N=n_pms, C=n_classes, G=n_groups, H=groups_per_vm, Z=n_scopes
    )
    constraints.group_of[:] = NO_GROUP
    return constraints


def load_constraints(constraints: Constraints, row: int, cluster: Cluster) -> None:
    """Copy the cluster's constraints into a row, and count the group members in each domain."""
    n_vms = cluster.n_vms
    n_pms = cluster.n_pms
    n_groups = len(cluster.group_scope)

    constraints.class_of[row, :n_vms] = cluster.class_of
    constraints.allowed[row] = False
    constraints.allowed[row, : len(cluster.allowed), :n_pms] = cluster.allowed & cluster.active

    constraints.group_of[row] = NO_GROUP
    constraints.group_of[row, :n_vms, : cluster.group_of.shape[1]] = cluster.group_of
    constraints.group_scope[row, :n_groups] = cluster.group_scope
    constraints.group_limit[row, :n_groups] = cluster.group_limit

    domains = cluster.domains
    constraints.domain_of[row, : len(domains), :n_pms] = domains
    recount_members(constraints, row, cluster.bin_of)


def constraints_of(cluster: Cluster) -> Constraints:
    """Return the constraints of a single cluster, as row 0."""
    constraints = allocate_constraints(
        n_rows=1,
        n_vms=cluster.n_vms,
        n_pms=cluster.n_pms,
        n_classes=len(cluster.allowed),
        n_groups=len(cluster.group_scope),
        groups_per_vm=cluster.group_of.shape[1],
        n_scopes=len(cluster.domains),
    )
    load_constraints(constraints, 0, cluster)
    return constraints


def recount_members(constraints: Constraints, row: int, bin_of: IntArray) -> None:
    """Compute the row's `group_count` from scratch, given the machine of each VM, [M]."""
    _, n_groups, n_pms = constraints.group_count.shape
    if n_groups == 0:
        return

    vms, columns = np.nonzero(constraints.group_of[row, : len(bin_of)] >= 0)
    groups = constraints.group_of[row, vms, columns]
    domains = constraints.domain_of[row, constraints.group_scope[row, groups], bin_of[vms]]

    constraints.group_count[row] = 0
    flat_indices = groups.astype(np.int64) * n_pms + domains  # `add.at` is much faster in one dimension
    np.add.at(constraints.group_count[row].reshape(-1), flat_indices, np.int32(1))


@inlined
def permits(constraints: Constraints, row: int, vm: int, source: int, pm: int) -> bool:
    """Return whether the VM, which is on the machine `source` or UNPLACED, may run on `pm` if there is room.

    No branch depends on `pm`, so the `interpreted` kernel also accepts a slice of machines.
    """
    permitted: bool = constraints.allowed[row, constraints.class_of[row, vm], pm]
    for i in range(constraints.group_of.shape[2]):
        group = constraints.group_of[row, vm, i]
        if group < 0:
            break
        n_others = count_other_members(constraints, row, group, source, pm)
        permitted = permitted & (n_others < constraints.group_limit[row, group])
    return permitted


@kernel
def count_other_members(constraints: Constraints, row: int, group: int, source: int, pm: int) -> int:
    """Return the number of the group's members in the domain of `pm`, not counting one that is on `source`."""
    scope = constraints.group_scope[row, group]
    domain = constraints.domain_of[row, scope, pm]
    is_in_domain = (source >= 0) & (constraints.domain_of[row, scope, source] == domain)
    n_others: int = constraints.group_count[row, group, domain] - is_in_domain
    return n_others


@kernel
def is_unconstrained(constraints: Constraints, row: int, vm: int) -> bool:
    """Return whether the VM may run on every active machine, wherever the other VMs are."""
    if constraints.class_of[row, vm] != 0:
        return False
    has_no_group: bool = constraints.group_of.shape[2] == 0 or constraints.group_of[row, vm, 0] < 0
    return has_no_group


@kernel
def count_member(constraints: Constraints, row: int, vm: int, pm: int, sign: int) -> None:
    """Add the VM to the counts of its groups at the machine (`sign` 1), or subtract it (`sign` -1)."""
    for i in range(constraints.group_of.shape[2]):
        group = constraints.group_of[row, vm, i]
        if group < 0:
            break
        domain = constraints.domain_of[row, constraints.group_scope[row, group], pm]
        constraints.group_count[row, group, domain] += sign
