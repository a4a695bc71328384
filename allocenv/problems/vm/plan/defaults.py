"""Rules that operators take for granted: replicas stay apart, and a large machine is worth more than a small one."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from allocenv.core import Array
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.constraints import HOST
from allocenv.problems.vm.units import UNITS

# Solvers count each group on each node. Beyond so many counts, replicas are kept apart as a preference only.
MAX_GROUP_COUNTS = 1_000_000
# Prices of a core, a GiB and an accelerator, roughly in the proportions of public clouds.
RELATIVE_PRICES = {"cpu": 1.0, "memory": 0.125}
ACCELERATOR_PRICE = 30.0
ACCELERATORS = ("gpu", "gpus", "/tpu", "/neuron", "/gaudi")  # endings of the names of resources
SAME_SIZE = 1.2  # ratio up to which machines count as equal: daemons and reserves make equal ones differ a little


def with_replicas_apart(cluster: Cluster) -> Cluster:
    """Return the cluster in which no node may take all pods of a controller that has them on several nodes."""
    if len(cluster.replicas) * cluster.n_pms > MAX_GROUP_COUNTS:
        return cluster
    replica_sets = [[cluster.vm_index[pod] for pod in pods] for pods in cluster.replicas]
    replica_sets = [vms for vms in replica_sets if _could_gather(cluster, vms)]
    if not replica_sets:
        return cluster

    group_of = np.column_stack([cluster.group_of, np.full(cluster.n_vms, -1, np.int32)])
    for group, vms in enumerate(replica_sets, len(cluster.group_limit)):
        group_of[vms, (group_of[vms] >= 0).sum(axis=1)] = group
    return replace(
        cluster,
        group_of=group_of,
        group_scope=np.append(cluster.group_scope, [HOST] * len(replica_sets)).astype(np.int32),
        group_limit=np.append(cluster.group_limit, [len(vms) - 1 for vms in replica_sets]).astype(np.int32),
        group_names=(*cluster.group_names, *["replicas"] * len(replica_sets)),
        tightened=(*cluster.tightened, "a second machine for failover (see --allow replicas-together)"),
    )


def _could_gather(cluster: Cluster, vms: Sequence[int]) -> bool:
    """Return whether the VMs are on several machines, and the cluster's own rules would let one machine hold them."""
    homes = cluster.bin_of[vms]
    if len(set(homes)) == 1:
        return False

    memberships = cluster.group_of[vms]
    groups, members = np.unique(memberships[memberships >= 0], return_counts=True)
    if ((members == len(vms)) & (members > cluster.group_limit[groups])).any():
        return False

    reachable = cluster.allowed[cluster.class_of[vms]] & cluster.can_move[vms][:, None]
    reachable[np.arange(len(vms)), homes] = True
    demand = cluster.demand[cluster.shape_of[vms], 0].sum(axis=0)
    return bool((reachable.all(axis=0) & (cluster.capacity >= demand[:, None]).all(axis=0)).any())


def machine_sizes(cluster: Cluster) -> Array | None:
    """Return the size of each machine [N] as a stand-in for its price, or None if all are about equal."""
    sizes = np.zeros(cluster.n_pms)
    for name, capacity in zip(cluster.row_names, cluster.capacity, strict=True):
        if name.lower().endswith(ACCELERATORS) or name.startswith("nvidia.com/"):
            sizes += ACCELERATOR_PRICE * capacity / UNITS.get(name, 1)
        elif name in RELATIVE_PRICES:
            sizes += RELATIVE_PRICES[name] * capacity / UNITS[name]

    smallest_alike = 0.0
    for pm in np.argsort(sizes):
        if sizes[pm] > SAME_SIZE * smallest_alike:
            smallest_alike = sizes[pm]
        sizes[pm] = smallest_alike
    return sizes if len(np.unique(sizes[cluster.active])) > 1 else None
