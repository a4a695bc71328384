"""Rules that a snapshot breaks already, and whether a plan repairs them."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.placement_rules import Overload, PlacementRule
from allocenv.problems.vm.readers import few_of


@dataclass(frozen=True)
class Violation:
    """A rule that is broken before the plan."""

    description: str
    vms: tuple[str, ...]  # that break it; none for an overloaded machine
    repaired: bool  # it holds after the plan


def violations_of(end: Placement) -> tuple[Violation, ...]:
    """Return the violations at the start of the cluster, given the placement after a plan."""
    cluster = end.cluster
    violations = [Violation(overload.description, (), excess(end, overload) <= 0) for overload in cluster.overloads]
    if not cluster.hard_rules:
        return tuple(violations)

    before = cluster.machines_by_vm(cluster.bin_of)
    after = cluster.machines_by_vm(end.bin_of)
    for rule in cluster.hard_rules:
        if vms := tuple(rule.violations(before)):
            violations.append(Violation(_describe(rule, vms, before), vms, not rule.violations(after)))
    return tuple(violations)


def excess(now: Placement, overload: Overload) -> int:
    """Return how much the VMs of the machine take beyond its real limit, in stored units."""
    place = now.cluster.row_of(overload.resource, overload.cell), now.cluster.pm_ids.index(overload.pm)
    return int(now.cluster.capacity[place] - now.free[place]) - overload.limit


def _describe(rule: PlacementRule, vms: tuple[str, ...], pm_of: Mapping[str, str]) -> str:
    by_machine = defaultdict[str, list[str]](list)
    for vm in vms:
        by_machine[pm_of.get(vm) or rule.daemons[vm]].append(vm)
    places = [f"{few_of(names)} on {pm}" for pm, names in by_machine.items()]
    return f"{rule.name}: {few_of(places)}"
