"""Rules as the cluster's own system states them, judged on a whole placement.

The arrays of a `Cluster` say which moves are legal. These records say whether a placement is in order, so that plans
can name what is broken, repair it, and report the preferences that they give up.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf


@dataclass(frozen=True)
class PlacementRule:
    """A rule between VMs, or between VMs and machines: affinity, anti-affinity, spread or permitted machines."""

    name: str
    vms: tuple[str, ...]  # VM ids
    domain_of: Mapping[str, str]  # machine id -> its part of the cluster, such as a zone; the others are in none
    counted: tuple[str, ...] = ()  # the VMs that it counts in these parts
    min_neighbours: int = 0  # of the others beside the VM
    max_neighbours: float = inf
    spread_over: int = 0  # if positive: `most` is above the number in the emptiest of so many parts
    daemons: Mapping[str, str] = field(default_factory=dict)  # machines of the members that are no VMs of the cluster

    def violations(self, pm_of: Mapping[str, str]) -> dict[str, float]:
        """Return the VMs that break the rule, each with its number of neighbours too many or too few.

        Args:
            pm_of: the machine id of each VM. A VM that is in no part breaks the rule by 1.
        """
        parts = {vm: self.domain_of.get(pm_of.get(vm) or self.daemons.get(vm, "")) for vm in (*self.vms, *self.counted)}
        counted = {vm for vm in self.counted if parts[vm] is not None}
        counts = Counter(parts[vm] for vm in counted)
        limit = self.max_neighbours + (min(counts.values()) if 0 < self.spread_over <= len(counts) else 0)

        distances = {}
        for vm in self.vms:
            neighbours = counts[parts[vm]] - (vm in counted)
            distance = 1 if parts[vm] is None else max(neighbours - limit, self.min_neighbours - neighbours)
            if distance > 0:
                distances[vm] = distance
        return distances

    def satisfied_vms(self, pm_of: Mapping[str, str]) -> set[str]:
        """Return the VMs for which the rule holds, given the machine id of each VM."""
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
    """Return the rule that no part of the cluster holds all of the VMs."""
    return PlacementRule(name, tuple(vms), domain_of, tuple(vms), max_neighbours=len(vms) - 2)


def on_one_machine(name: str, vms: Sequence[str], machines: Iterable[str]) -> PlacementRule:
    """Return the rule that all of the VMs share a machine."""
    return PlacementRule(name, tuple(vms), {pm: pm for pm in machines}, tuple(vms), min_neighbours=len(vms) - 1)


def only_on(name: str, vms: Sequence[str], machines: Iterable[str]) -> PlacementRule:
    """Return the rule that the VMs run on these machines only."""
    return PlacementRule(name, tuple(vms), dict.fromkeys(machines, ""))
