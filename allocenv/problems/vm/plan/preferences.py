"""Preferences (soft rules) that a plan breaks, and the search for other targets that keep them."""

from collections import defaultdict
from collections.abc import Mapping

import numpy as np

from allocenv.core.clock import perf_counter
from allocenv.core.resource_state import room_mask
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.plan.transfers import EQUALITY_TOLERANCE, Transfer, replay_transfers

BrokenPreferences = Mapping[str, tuple[str, ...]]  # rule name -> the VMs concerned


def broken_preferences(final: Placement) -> BrokenPreferences:
    """Return the preferences that hold in the initial placement of a cluster, but not in this one."""
    cluster = final.cluster
    moved = np.flatnonzero(final.bin_of != cluster.bin_of).tolist()
    if not cluster.preferences or not moved:
        return {}

    targets = {cluster.vm_ids[vm]: cluster.pm_ids[final.bin_of[vm]] for vm in moved}
    before = cluster.machines_by_vm(cluster.bin_of)
    after = before | targets

    broken = defaultdict[str, list[str]](list)
    for rule in cluster.preferences:
        is_untouched = targets.keys().isdisjoint(rule.vms) and targets.keys().isdisjoint(rule.neighbour_vms)
        if not is_untouched:
            broken[rule.name] += sorted(rule.satisfied_vms(before) - rule.satisfied_vms(after))
    return {name: tuple(vms) for name, vms in broken.items() if vms}


def retarget_for_preferences(
    cluster: Cluster, rules: Rules, transfers: list[Transfer], seconds: float
) -> list[Transfer]:
    """Retarget transfers where that keeps more preferences without worsening the objective."""
    if not cluster.preferences or not transfers:
        return transfers

    deadline = perf_counter() + seconds
    final = replay_transfers(cluster, rules, transfers)
    if final is None:
        return transfers
    broken = broken_preferences(final)

    for position, (vm, _, variant) in enumerate(transfers):
        for target in _possible_targets(final, vm, variant):
            if not broken or perf_counter() > deadline:
                return transfers
            if not _is_involved(cluster, vm, broken):
                break

            candidate = transfers.copy()
            candidate[position] = (vm, target, variant)
            candidate_final = replay_transfers(cluster, rules, candidate)
            if candidate_final is None or candidate_final.objective() > final.objective() + EQUALITY_TOLERANCE:
                continue

            candidate_broken = broken_preferences(candidate_final)
            if _count_vms(candidate_broken) < _count_vms(broken):
                transfers = candidate
                final = candidate_final
                broken = candidate_broken
    return transfers


def _possible_targets(final: Placement, vm: int, variant: int) -> list[int]:
    cluster = final.cluster
    has_room = room_mask(final.demand(vm, variant), final.free)
    is_possible = cluster.active & cluster.allowed[cluster.class_of[vm]] & has_room
    if final.rules.empty_weight:  # an emptied machine may cost more than another, which the objective does not see
        is_possible &= final.n_held > 0
    return [int(pm) for pm in np.flatnonzero(is_possible)]


def _is_involved(cluster: Cluster, vm: int, broken: BrokenPreferences) -> bool:
    vm_id = cluster.vm_ids[vm]
    return any(vm_id in rule.vms or vm_id in rule.neighbour_vms for rule in cluster.preferences if rule.name in broken)


def _count_vms(broken: BrokenPreferences) -> int:
    return sum(len(vms) for vms in broken.values())
