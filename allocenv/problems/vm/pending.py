"""Placeholder machines, which reduce placing waiting VMs to ordinary rescheduling.

Each waiting VM starts on a placeholder of its own, which no other VM may enter and to which it never returns. Placing
it is then a migration like any other, so every search, exact solver and policy can do it.

The `pending` objective counts the vacated placeholders as chunks of an extra resource, one for each priority. A waiting
VM takes one unit of it, its placeholder offers exactly one chunk, and every other machine offers one unit less. The
weights make one VM of a higher priority worth more than all VMs of lower priorities together.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import numpy as np

from allocenv.core import BoolArray
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group, Move, PriorityLevel, Waiting

PLACEHOLDER_PREFIX = "(waiting) "  # a placeholder's id is this prefix plus its VM's id
PLACEHOLDER_RESOURCE = "place of a waiting VM"  # a level's resource is this prefix plus its number
MAX_PRIORITY_WEIGHT = 10**7  # priorities whose weights would exceed this count the same


def build_with_waiting(
    source: str,
    pms: Sequence[PM],
    vms: Sequence[VM],
    groups: Sequence[Group],
    budgets: Mapping[str, int],
    waiting: Sequence[Waiting],
) -> Cluster:
    """Build a cluster as `build_cluster` does, and add its waiting VMs, which may be members of the groups.

    If migrations may help any of them, the result also has `with_placeholders`.
    """
    running_groups = _drop_members(groups, {entry.vm.id for entry in waiting})
    cluster = build_cluster(source, pms, vms, running_groups, budgets)

    placeable = [entry for entry in waiting if not entry.reason]
    if not placeable:
        return replace(cluster, waiting=tuple(waiting))

    all_groups = _drop_members(groups, {entry.vm.id for entry in waiting if entry.reason})
    with_placeholders = build_with_placeholders(
        source, pms, vms, all_groups, budgets, placeable, _priority_weights(placeable), len(placeable)
    )
    return replace(cluster, waiting=tuple(waiting), with_placeholders=with_placeholders)


def build_with_placeholders(
    source: str,
    pms: Sequence[PM],
    vms: Sequence[VM],
    groups: Sequence[Group],
    budgets: Mapping[str, int],
    waiting: Sequence[Waiting],
    priority_weights: Mapping[int, int],
    max_waiting: int,
) -> Cluster:
    """Build a cluster as `build_cluster` does, with the waiting VMs and their placeholders after the others.

    Args:
        pms: the real machines.
        vms: the running VMs.
        waiting: the VMs to place.
        priority_weights: the weight of each priority in the objective.
        max_waiting: an upper bound on `len(waiting)`. Clusters with equal `max_waiting` and `priority_weights` have the
            same `priority_levels`.
    """
    chunk = max_waiting + 1
    weights = sorted(set(priority_weights.values()), reverse=True)
    levels = tuple(PriorityLevel(f"{PLACEHOLDER_RESOURCE} {i}", chunk, weight) for i, weight in enumerate(weights))
    resource_of = {priority: levels[weights.index(weight)].resource for priority, weight in priority_weights.items()}

    less_than_a_chunk = dict.fromkeys(resource_of.values(), chunk - 1)
    real_pm_ids = frozenset(pm.id for pm in pms)

    def keep_off_placeholders(vm: VM) -> VM:
        return replace(vm, may_run_on=real_pm_ids) if vm.may_run_on is None else vm

    all_pms = [replace(pm, per_host={**pm.per_host, **less_than_a_chunk}) for pm in pms]
    all_vms = [keep_off_placeholders(vm) for vm in vms]

    for entry in waiting:
        vm = keep_off_placeholders(entry.vm)
        resource = resource_of[entry.priority]
        placeholder_id = f"{PLACEHOLDER_PREFIX}{vm.id}"

        placeholder = PM(
            id=placeholder_id,
            cells=(vm.per_cell,) * max(len(vm.cells), 1),
            per_host={**vm.per_host, **less_than_a_chunk, resource: chunk},
            rack=placeholder_id,
        )
        all_pms.append(placeholder)
        all_vms.append(replace(vm, pm=placeholder_id, per_host={**vm.per_host, resource: 1}, movable=True, cost=0.0))

    return replace(build_cluster(source, all_pms, all_vms, groups, budgets), priority_levels=levels)


def is_placeholder(cluster: Cluster, pm: int) -> bool:
    """Return whether the machine is a placeholder."""
    return cluster.pm_ids[pm].startswith(PLACEHOLDER_PREFIX)


def placeholder_mask(cluster: Cluster) -> BoolArray:
    """Return which machines are placeholders, [N]."""
    return np.array([pm_id.startswith(PLACEHOLDER_PREFIX) for pm_id in cluster.pm_ids], np.bool_)


def waiting_mask(cluster: Cluster) -> BoolArray:
    """Return which VMs are on placeholders, [M]."""
    mask: BoolArray = placeholder_mask(cluster)[cluster.bin_of]
    return mask


def place_waiting_last(cluster: Cluster, moves: Sequence[Move]) -> list[Move]:
    """Return the moves of running VMs, followed by one move for each waiting VM, straight to its final machine.

    Waiting VMs only take up room and never free any, so the other moves remain legal without them.
    """
    migrations = []
    final_move_of = {}
    for move in moves:
        vm = move[0]
        if is_placeholder(cluster, int(cluster.bin_of[vm])):
            final_move_of[vm] = move
        else:
            migrations.append(move)
    return [*migrations, *final_move_of.values()]


def _drop_members(groups: Sequence[Group], vm_ids: Collection[str]) -> list[Group]:
    """Return the groups without these VMs, omitting groups that no longer constrain anything."""
    remaining = []
    for group in groups:
        members = tuple(member for member in group.members if member not in vm_ids)
        if len(members) > group.limit:
            remaining.append(replace(group, members=members))
    return remaining


def _priority_weights(waiting: Sequence[Waiting]) -> dict[int, int]:
    """Return the weight of each priority: more than the combined weight of all lower-priority VMs."""
    counts = Counter(entry.priority for entry in waiting)

    priority_weights = {}
    total_below = 0
    for priority in sorted(counts):
        priority_weights[priority] = min(total_below + 1, MAX_PRIORITY_WEIGHT)
        total_below += counts[priority] * priority_weights[priority]
    return priority_weights
