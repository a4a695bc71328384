"""Names and phrases in messages about a cluster."""

from collections.abc import Collection, Iterable, Sequence

from allocenv.problems.vm.cluster.cluster import Cluster

_IRREGULAR_SINGULARS = {"are": "is", "have": "has", "may": "may", "must": "must", "can": "can"}


def resolve_machine_names(names: Iterable[str], machines: Collection[str]) -> list[str]:
    """Return the names as `machines` spells them, with or without a DNS domain, and without duplicates.

    A name that matches no machine, or several, is returned unchanged.
    """
    exact_names = set(machines)

    resolved_names = []
    for name in names:
        if name in exact_names:
            resolved_names.append(name)
            continue

        matches = [machine for machine in machines if machine.startswith(f"{name}.") or name.startswith(f"{machine}.")]
        resolved_names.append(matches[0] if len(matches) == 1 else name)
    return list(dict.fromkeys(resolved_names))


def vm_noun(cluster: Cluster) -> str:
    """Return what the operators of the cluster call its VMs: `pod` or `VM`."""
    return "pod" if cluster.format in ("kubernetes", "openb") or "pods" in cluster.host_resources else "VM"


def cells_text(cells: Sequence[int]) -> str:
    """Format cells as `0` or `0+1`, or as an empty string if there are none."""
    return "+".join(map(str, cells))


def singular(reason: str) -> str:
    """Turn a phrase that follows "3 VMs" into one that follows "1 VM": `have their own disk` -> `has its own disk`."""
    verb, _, rest = reason.partition(" ")
    singular_verb = _IRREGULAR_SINGULARS.get(verb, f"{verb}s")
    return f"{singular_verb} {rest.replace('their ', 'its ')}"


def count_of(count: int, noun: str) -> str:
    """Return a count with its noun: `1 move`, `2 moves`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"
