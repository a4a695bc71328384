"""Placement rules as the cluster's own scheduler states them, evaluated on a whole placement.

The arrays of a `Cluster` decide which moves are legal. These records decide whether a placement is in order, so that a
plan can name what is broken, repair it, and report the preferences that it gives up.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf


@dataclass(frozen=True)
class PlacementRule:
    """An affinity, anti-affinity or spread rule, or a list of permitted machines.

    Each of `vms` must run in some domain, and have a permitted number of neighbours there.

    Args:
        name: for messages.
        vms: the ids of the VMs that the rule applies to.
        domain_of: the domain of each machine id, such as its zone. The other machines are in no domain.
        counted: the ids of the VMs that count as neighbours.
        min_neighbours: the minimum number of them in a VM's domain, not counting the VM itself.
        max_neighbours: their maximum number.
        spread_over: if positive, `max_neighbours` is relative to the emptiest of this many domains.
        daemons: the machine id of each member that is not a VM of the cluster.
    """

    name: str
    vms: tuple[str, ...]
    domain_of: Mapping[str, str]
    counted: tuple[str, ...] = ()
    min_neighbours: int = 0
    max_neighbours: float = inf
    spread_over: int = 0
    daemons: Mapping[str, str] = field(default_factory=dict)

    def violations(self, pm_of: Mapping[str, str]) -> dict[str, float]:
        """Return the VMs that break the rule, each with how many neighbours it has too many or too few.

        A VM that is in no domain breaks the rule by 1.

        Args:
            pm_of: the machine id of each VM id.
        """
        domain_of_vm = {}
        for vm in (*self.vms, *self.counted):
            pm = pm_of.get(vm) or self.daemons.get(vm, "")
            domain_of_vm[vm] = self.domain_of.get(pm)

        counted = {vm for vm in self.counted if domain_of_vm[vm] is not None}
        counts = Counter(domain_of_vm[vm] for vm in counted)
        limit = self.max_neighbours
        if 0 < self.spread_over <= len(counts):  # otherwise the emptiest domain holds none
            limit += min(counts.values())

        violations: dict[str, float] = {}
        for vm in self.vms:
            domain = domain_of_vm[vm]
            n_neighbours = counts[domain] - (vm in counted)
            excess = 1 if domain is None else max(n_neighbours - limit, self.min_neighbours - n_neighbours)
            if excess > 0:
                violations[vm] = excess
        return violations

    def satisfied_vms(self, pm_of: Mapping[str, str]) -> set[str]:
        """Return the VMs for which the rule holds, given the machine id of each VM id."""
        return set(self.vms).difference(self.violations(pm_of))


@dataclass(frozen=True)
class Overload:
    """A machine whose VMs take more of a resource than it has.

    Environments and solvers need a feasible start, so `Cluster.capacity` is raised to what the VMs take. This record
    keeps the real limit.
    """

    pm: str
    resource: str
    limit: int  # for its VMs, in stored units; negative if the machine is overloaded even without them
    description: str
    cell: int = 0  # ignored for host-level resources


def not_all_together(name: str, vms: Sequence[str], domain_of: Mapping[str, str]) -> PlacementRule:
    """Return the rule that no domain holds all of the VMs."""
    return PlacementRule(name, tuple(vms), domain_of, counted=tuple(vms), max_neighbours=len(vms) - 2)


def on_one_machine(name: str, vms: Sequence[str], machines: Iterable[str]) -> PlacementRule:
    """Return the rule that all of the VMs share one of the machines."""
    domain_of = {pm: pm for pm in machines}
    return PlacementRule(name, tuple(vms), domain_of, counted=tuple(vms), min_neighbours=len(vms) - 1)


def only_on(name: str, vms: Sequence[str], machines: Iterable[str]) -> PlacementRule:
    """Return the rule that the VMs run only on these machines."""
    return PlacementRule(name, tuple(vms), domain_of=dict.fromkeys(machines, ""))
