"""Preferences (soft rules) that a plan breaks, and the search for other targets that keep them."""

from collections import defaultdict
from collections.abc import Mapping
from itertools import chain

import numpy as np

from allocenv.core.resource_state import room_mask
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.tools.vm.plan.transfers import EQUALITY_TOLERANCE, Transfer, replay_transfers

BrokenPreferences = Mapping[str, tuple[str, ...]]  # rule name -> the VMs concerned


def broken_preferences(final: MutableCluster) -> BrokenPreferences:
    """Return the preferences that hold in the initial placement of a cluster, but not in this one."""
    cluster = final.cluster
    moved_vms = np.flatnonzero(final.bin_of != cluster.bin_of).tolist()
    if not cluster.preferences or not moved_vms:
        return {}

    targets = {cluster.vm_ids[vm]: cluster.pm_ids[final.bin_of[vm]] for vm in moved_vms}
    before = cluster.machines_by_vm(cluster.bin_of)
    after = before | targets

    broken_rules = defaultdict[str, list[str]](list)
    for rule in cluster.preferences:
        involves_moved_vm = not targets.keys().isdisjoint(chain(rule.vms, rule.neighbour_vms))
        if involves_moved_vm:
            broken_rules[rule.name] += sorted(rule.satisfied_vms(before) - rule.satisfied_vms(after))
    return {name: tuple(vms) for name, vms in broken_rules.items() if vms}


def retarget_for_preferences(
    cluster: Cluster, weights: CompiledObjective, transfers: list[Transfer], seconds: float
) -> list[Transfer]:
    """Retarget transfers where that keeps more preferences without worsening the objective."""
    if not cluster.preferences or not transfers:
        return transfers

    deadline = clock.now() + seconds
    final = replay_transfers(cluster, weights, transfers)
    if final is None:
        return transfers
    broken_rules = broken_preferences(final)

    for position, (vm, _, variant) in enumerate(transfers):
        for target in _possible_targets(final, vm, variant):
            if not broken_rules or clock.tick() > deadline:
                return transfers
            if not _is_involved(cluster, vm, broken_rules):
                break

            candidate = transfers.copy()
            candidate[position] = (vm, target, variant)
            candidate_final = replay_transfers(cluster, weights, candidate)
            if candidate_final is None or _has_worse_objective(candidate_final, final):
                continue

            candidate_broken_rules = broken_preferences(candidate_final)
            if _count_vms(candidate_broken_rules) < _count_vms(broken_rules):
                transfers = candidate
                final = candidate_final
                broken_rules = candidate_broken_rules
    return transfers


def _possible_targets(final: MutableCluster, vm: int, variant: int) -> list[int]:
    cluster = final.cluster
    has_room = room_mask(final.demand(vm, variant), final.free)
    is_possible = cluster.active & cluster.allowed[cluster.class_of[vm]] & has_room

    # An emptied machine may cost more than another, which the objective does not see.
    rewards_empty_machines = bool(final.compiled_objective.empty_weight)
    if rewards_empty_machines:
        is_possible &= final.n_held > 0
    return [int(pm) for pm in np.flatnonzero(is_possible)]


def _has_worse_objective(candidate: MutableCluster, incumbent: MutableCluster) -> bool:
    return candidate.objective() > incumbent.objective() + EQUALITY_TOLERANCE


def _is_involved(cluster: Cluster, vm: int, broken_rules: BrokenPreferences) -> bool:
    vm_id = cluster.vm_ids[vm]
    return any(
        vm_id in rule.vms or vm_id in rule.neighbour_vms for rule in cluster.preferences if rule.name in broken_rules
    )


def _count_vms(broken_rules: BrokenPreferences) -> int:
    return sum(len(vms) for vms in broken_rules.values())
