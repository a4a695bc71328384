"""TODO."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import numpy as np

from allocenv.core import BoolArray
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Cluster, Group, Waiting
from allocenv.problems.vm.objective import PLACEHOLDER_RESOURCE

PLACEHOLDER_PREFIX = "(waiting) "  # prefix of the names of placeholder machines
MAX_PRIORITY_WEIGHT = 10**7  # priorities whose weight would exceed this count the same


def build_with_waiting(
    source: str,
    pms: Sequence[PM],
    vms: Sequence[VM],
    groups: Sequence[Group],
    budgets: Mapping[str, int],
    waiting: Sequence[Waiting],
) -> Cluster:
    """Build a cluster as `build_cluster` does, and add its waiting VMs. Groups may include them."""
    cluster = build_cluster(source, pms, vms, _without(groups, {one.vm.id for one in waiting}), budgets)
    placing = None
    if any(not one.reason for one in waiting):
        known = _without(groups, {one.vm.id for one in waiting if one.reason})
        placing = build_cluster(source, *_with_places(pms, vms, waiting), known, budgets)
    return replace(cluster, waiting=tuple(waiting), with_placeholders=placing)


def _without(groups: Sequence[Group], absent: Collection[str]) -> list[Group]:
    """Return the groups without the absent members, dropping groups that no longer limit anything."""
    rest = [replace(group, members=tuple(name for name in group.members if name not in absent)) for group in groups]
    return [group for group in rest if len(group.members) > group.limit]


def _with_places(pms: Sequence[PM], vms: Sequence[VM], waiting: Sequence[Waiting]) -> tuple[list[PM], list[VM]]:
    """Return the machines plus a placeholder for each VM that migrations may help, and all VMs on them."""
    hopeful = [one for one in waiting if not one.reason]
    return add_placeholders(pms, vms, hopeful, weights(hopeful), len(hopeful))


def add_placeholders(
    pms: Sequence[PM], vms: Sequence[VM], hopeful: Sequence[Waiting], weight_of: Mapping[int, int], most: int
) -> tuple[list[PM], list[VM]]:
    """Return the machines plus a placeholder for each of the `hopeful` VMs, at most `most`, and all VMs on them."""
    full = most + 1  # size of a chunk of the resource; a VM takes 1 unit
    names = {priority: f"{PLACEHOLDER_RESOURCE}{weight} of {full}" for priority, weight in weight_of.items()}
    elsewhere = dict.fromkeys(names.values(), full - 1)
    everywhere = frozenset(pm.id for pm in pms)
    machines = [replace(pm, per_host={**pm.per_host, **elsewhere}) for pm in pms]
    placed = [vm if vm.may_run_on is not None else replace(vm, may_run_on=everywhere) for vm in vms]
    for one in hopeful:
        place, unit = f"{PLACEHOLDER_PREFIX}{one.vm.id}", names[one.priority]
        own = {**one.vm.per_host, **elsewhere, unit: full}
        cells = (one.vm.per_cell,) * max(len(one.vm.cells), 1)
        machines.append(PM(id=place, cells=cells, per_host=own, rack=place))
        may_run_on = everywhere if one.vm.may_run_on is None else one.vm.may_run_on
        placed.append(
            replace(
                one.vm, pm=place, per_host={**one.vm.per_host, unit: 1}, may_run_on=may_run_on, movable=True, cost=0.0
            )
        )
    return machines, placed


def weights(waiting: Sequence[Waiting]) -> Mapping[int, int]:
    """Return the weight of placing a VM of each priority: more than all VMs of lower priorities together."""
    found: dict[int, int] = {}
    below = 0
    counts = Counter(one.priority for one in waiting)
    for priority in sorted(counts):
        found[priority] = min(below + 1, MAX_PRIORITY_WEIGHT)
        below += counts[priority] * found[priority]
    return found


def is_placeholder(cluster: Cluster, pm: int) -> bool:
    """Return whether the machine is the placeholder of a VM."""
    return cluster.pm_ids[pm].startswith(PLACEHOLDER_PREFIX)


def placeholder_mask(cluster: Cluster) -> BoolArray:
    """Return which machines are placeholders [N]."""
    return np.array([name.startswith(PLACEHOLDER_PREFIX) for name in cluster.pm_ids], np.bool_)


def place_waiting_last(cluster: Cluster, moves: Sequence[tuple[int, int, int]]) -> list[tuple[int, int, int]]:
    """Return the moves (VM, machine, variant) of running VMs, followed by one move per waiting VM to its final machine.

    Waiting VMs only take up room and never free any, so the other moves remain legal without them.
    """
    waits = [is_placeholder(cluster, int(cluster.bin_of[vm])) for vm, _, _ in moves]
    placed = {move[0]: move for move, waiting in zip(moves, waits, strict=True) if waiting}
    return [*(move for move, waiting in zip(moves, waits, strict=True) if not waiting), *placed.values()]


def waiting_mask(cluster: Cluster) -> BoolArray:
    """Return which VMs wait for a machine [M]."""
    found: BoolArray = placeholder_mask(cluster)[cluster.bin_of]
    return found
