"""Rules that a snapshot breaks already, and whether a plan repairs them."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from allocenv.problems.vm.cluster.placement_rules import Overload, PlacementRule
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.tools.vm.plan.document import Violation
from allocenv.utils.display.spelling import short_list


def find_violations(final: MutableCluster) -> tuple[Violation, ...]:
    """Return the violations in the initial placement of a cluster, given its placement after a plan."""
    cluster = final.cluster
    violations = [
        Violation(overload.description, vms=(), repaired=excess_load(final, overload) <= 0)
        for overload in cluster.overloads
    ]
    if not cluster.hard_rules:
        return tuple(violations)

    before = cluster.machines_by_vm(cluster.bin_of)
    after = cluster.machines_by_vm(final.bin_of)
    for rule in cluster.hard_rules:
        if vms := tuple(rule.violations(before)):
            violations.append(Violation(_describe(rule, vms, before), vms, repaired=not rule.violations(after)))
    return tuple(violations)


def excess_load(current: MutableCluster, overload: Overload) -> int:
    """Return the machine's usage above its real limit, in stored units."""
    cluster = current.cluster
    row = cluster.row_of(overload.resource, overload.cell)
    pm = cluster.pm_ids.index(overload.pm)
    return int(cluster.capacity[row, pm] - current.free[row, pm]) - overload.limit


def _describe(rule: PlacementRule, vms: Sequence[str], pm_of: Mapping[str, str]) -> str:
    by_machine = defaultdict[str, list[str]](list)
    for vm in vms:
        by_machine[pm_of.get(vm) or rule.daemon_hosts[vm]].append(vm)

    places = [f"{short_list(names)} on {pm}" for pm, names in by_machine.items()]
    return f"{rule.name}: {short_list(places)}"
