"""Counts and lists of names, worded for messages."""

from collections.abc import Sequence

from allocenv.problems.vm.cluster import Cluster


def count_of(count: int, noun: str) -> str:
    """Return a count with its noun: `1 move`, `2 moves`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def short_list(names: Sequence[str], max_names: int = 5) -> str:
    """Return the first names and the number of the others: `a, b, c and 4 more`."""
    listed = ", ".join(names[:max_names])
    if len(names) <= max_names:
        return listed
    return f"{listed} and {len(names) - max_names} more"


def vm_noun(cluster: Cluster) -> str:
    """Return what the operators of the cluster call its VMs: `pod` or `VM`."""
    return "pod" if cluster.format == "kubernetes" or "pods" in cluster.host_resources else "VM"
