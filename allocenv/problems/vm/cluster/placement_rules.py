"""Placement rules as defined by the cluster's own scheduler, evaluated on a complete placement.

The arrays of a `Cluster` decide which moves are legal. These rules decide whether a placement is valid, so that a plan
can report violations, repair them, and list the preferences it sacrifices.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf

ONLY_DOMAIN = ""  # the domain name for rules that treat all their machines as a single domain


@dataclass(frozen=True)
class PlacementRule:
    """An affinity, anti-affinity or spread rule, or a list of permitted machines.

    Each of `vms` must run in a domain (a host, a zone, ...), and its number of neighbours there must be within limits.

    Args:
        name: the rule's name in messages.
        vms: the ids of the VMs that the rule applies to.
        domain_of: the domain of each machine id. Unlisted machines are in no domain.
        neighbour_vms: the ids of the VMs that count as neighbours. A VM is never its own neighbour.
        min_neighbours: the minimum number of neighbours in a VM's domain.
        max_neighbours: the maximum number of neighbours in a VM's domain. A spread rule raises this limit by the
            number of `neighbour_vms` in the emptiest domain, like `maxSkew` in Kubernetes.
        n_spread_domains: the number of domains that a spread rule covers; 0 for all other rules.
        daemon_hosts: the machine id of each rule member that is not one of the cluster's VMs, such as a DaemonSet pod.
    """

    name: str
    vms: tuple[str, ...]
    domain_of: Mapping[str, str]
    neighbour_vms: tuple[str, ...] = ()
    min_neighbours: int = 0
    max_neighbours: float = inf
    n_spread_domains: int = 0
    daemon_hosts: Mapping[str, str] = field(default_factory=dict)

    def violations(self, pm_of: Mapping[str, str]) -> dict[str, float]:
        """Return the VMs that violate the rule, each with its number of excess or missing neighbours.

        A VM outside every domain has a violation of 1.

        Args:
            pm_of: the machine id of each VM id.
        """
        domain_of_vm = self._vm_domains(pm_of)
        neighbours = domain_of_vm.keys() & self.neighbour_vms
        domain_counts = Counter(domain_of_vm[vm] for vm in neighbours)
        limit = self.max_neighbours + self._spread_allowance(domain_counts)

        violations: dict[str, float] = {}
        for vm in self.vms:
            if vm not in domain_of_vm:
                violations[vm] = 1
                continue

            n_neighbours = domain_counts[domain_of_vm[vm]]
            if vm in neighbours:
                n_neighbours -= 1
            violation = max(n_neighbours - limit, self.min_neighbours - n_neighbours)
            if violation > 0:
                violations[vm] = violation
        return violations

    def satisfied_vms(self, pm_of: Mapping[str, str]) -> set[str]:
        """Return the VMs for which the rule holds, given the machine id of each VM id."""
        return set(self.vms).difference(self.violations(pm_of))

    def _vm_domains(self, pm_of: Mapping[str, str]) -> dict[str, str]:
        """Return the domain of each rule member, omitting members outside every domain."""
        domains = {}
        for vm in (*self.vms, *self.neighbour_vms):
            pm = pm_of.get(vm) or self.daemon_hosts.get(vm)
            if pm is not None and pm in self.domain_of:
                domains[vm] = self.domain_of[pm]
        return domains

    def _spread_allowance(self, domain_counts: Counter[str]) -> int:
        """Return the number of `neighbour_vms` in the emptiest domain for a spread rule, and 0 for other rules."""
        has_empty_domain = len(domain_counts) < self.n_spread_domains
        if self.n_spread_domains == 0 or has_empty_domain:
            return 0
        return min(domain_counts.values())


@dataclass(frozen=True)
class Overload:
    """A machine whose VMs demand more of a resource than it has.

    Environments and solvers need a feasible start, so `Cluster.capacity` is raised to match the demand. This record
    keeps the real limit.
    """

    pm: str
    resource: str
    limit: int  # the capacity available to VMs, in stored units; negative if the machine is overloaded even when empty
    description: str
    cell: int = 0  # ignored for host-level resources


def not_all_together(name: str, vms: Sequence[str], domain_of: Mapping[str, str]) -> PlacementRule:
    """Return the rule that no domain holds all of the VMs.

    A single VM violates it wherever it runs. As a preference that is harmless: plans report only new violations.
    """
    return PlacementRule(name, tuple(vms), domain_of, neighbour_vms=tuple(vms), max_neighbours=len(vms) - 2)


def on_one_machine(name: str, vms: Sequence[str], machines: Iterable[str]) -> PlacementRule:
    """Return the rule that all of the VMs share one of the machines."""
    domain_of = {pm: pm for pm in machines}
    return PlacementRule(name, tuple(vms), domain_of, neighbour_vms=tuple(vms), min_neighbours=len(vms) - 1)


def only_on(name: str, vms: Sequence[str], machines: Iterable[str]) -> PlacementRule:
    """Return the rule that the VMs run only on these machines."""
    return PlacementRule(name, tuple(vms), domain_of=dict.fromkeys(machines, ONLY_DOMAIN))
