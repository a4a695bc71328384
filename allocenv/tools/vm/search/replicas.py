"""A rule that operators take for granted: the replicas of a workload do not all end up on one machine."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.constraints import HOST

# Solvers keep one counter per group and machine. Above this many counters, separating replicas is only a preference.
MAX_GROUP_COUNTERS = 1_000_000


def keep_replicas_apart(cluster: Cluster) -> Cluster:
    """Add groups that stop a workload whose replicas span several machines from ending up on just one."""
    if len(cluster.replicas) * cluster.n_pms > MAX_GROUP_COUNTERS:
        return cluster

    replica_sets = []
    for vm_ids in cluster.replicas:
        vms = [cluster.vm_index[vm_id] for vm_id in vm_ids]
        if _could_share_a_machine(cluster, vms):
            replica_sets.append(vms)
    if not replica_sets:
        return cluster

    # Each set becomes an anti-affinity group, entered in the first unused column of its members.
    group_of = np.column_stack([cluster.group_of, np.full(cluster.n_vms, -1, np.int32)])
    for group, vms in enumerate(replica_sets, start=len(cluster.group_limit)):
        unused_columns = (group_of[vms] >= 0).sum(axis=1)
        group_of[vms, unused_columns] = group

    return replace(
        cluster,
        group_of=group_of,
        group_scope=np.append(cluster.group_scope, [HOST] * len(replica_sets)).astype(np.int32),
        group_limit=np.append(cluster.group_limit, [len(vms) - 1 for vms in replica_sets]).astype(np.int32),
        group_names=cluster.group_names + ("replicas",) * len(replica_sets),
        tightened=(*cluster.tightened, "a second machine for failover (see --allow replicas-together)"),
    )


def _could_share_a_machine(cluster: Cluster, vms: Sequence[int]) -> bool:
    """Return whether the VMs are on several machines, and the cluster's own rules would let one machine hold them."""
    current_pms = cluster.bin_of[vms]
    if len(set(current_pms)) == 1:
        return False

    memberships = cluster.group_of[vms]
    groups, n_members = np.unique(memberships[memberships >= 0], return_counts=True)
    separates_them = (n_members == len(vms)) & (n_members > cluster.group_limit[groups])
    if separates_them.any():
        return False

    reachable = cluster.allowed[cluster.class_of[vms]] & cluster.can_move[vms][:, None]  # [len(vms), N]
    reachable[np.arange(len(vms)), current_pms] = True
    demand = cluster.demand[cluster.shape_of[vms], 0].sum(axis=0)
    large_enough = (cluster.capacity >= demand[:, None]).all(axis=0)
    return bool((reachable.all(axis=0) & large_enough).any())
