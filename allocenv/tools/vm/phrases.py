"""Cluster-dependent wording for messages."""

from allocenv.problems.vm.cluster import Cluster


def vm_noun(cluster: Cluster) -> str:
    """Return what the operators of the cluster call its VMs: `pod` or `VM`."""
    return "pod" if cluster.format in ("kubernetes", "openb") or "pods" in cluster.host_resources else "VM"
