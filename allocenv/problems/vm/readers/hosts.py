"""Capacity of virtualisation hosts: overcommitted cores, measured load, and hosts that sell more than they have.

Proxmox and VMware set no limit to the vCPUs of a host, so plans keep two of their own: no host sells more vCPUs a core
than the fullest of its cluster does now, and none is filled beyond `CPU_TARGET` of its CPU as measured.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil

from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Cluster, Group, Overcommit
from allocenv.problems.vm.placement_rules import Overload, not_all_together
from allocenv.problems.vm.text import resolve_machine_names
from allocenv.problems.vm.units import MEASURED_CPU, amount_text

MEMORY_RESERVE = 0.05  # share of a host's memory for its system and for the hypervisor itself
CPU_TARGET = 0.8  # share of a host's CPU that plans may fill; all of it where another host has to be drained
CPU_ALARM = 0.9  # a busier host is overloaded; the level of vCenter's default alarm
DRAIN_MARGIN = 1.05  # on the ratio that just holds the VMs of drained hosts, since they do not pack perfectly
LOAD_STEP = 10  # millicores; loads are rounded up to it, so that solvers see fewer kinds of VMs


@dataclass(frozen=True)
class Host:
    """A host of Proxmox or VMware with its measurements."""

    name: str
    cluster: str
    millicores: int
    memory: int  # MiB
    active: bool
    cpu_usage: float | None  # share of its CPU; None: not measured
    system_memory: int  # MiB in use beyond those of its VMs
    speed: float = 1.0  # of a core, relative to the cores in which loads are counted


def build_from_hosts(
    source: str,
    hosts: Sequence[Host],
    vms: Sequence[VM],
    groups: Sequence[Group],
    loads: Mapping[str, float],
    overcommit: Overcommit,
    drain: Collection[str],
) -> Cluster:
    """Build the snapshot of hosts whose system sets no limits of its own.

    Args:
        loads: millicores in use, for the VMs that were measured.
        overcommit: vCPUs a core, as a rule for all hosts or as an earlier plan inferred them. None: infer them.
        drain: hosts that have to be emptied. The others of their cluster may get fuller than usual.

    Raises:
        ClusterError: see `build_cluster`.
    """
    drained = set(resolve_machine_names(drain, [host.name for host in hosts]))
    clusters = defaultdict[str, list[Host]](list)
    for host in hosts:
        clusters[host.cluster].append(host)
    guests = defaultdict[str, list[VM]](list)
    for vm in vms:
        guests[vm.pm].append(vm)
    sold = {host.name: sum(map(_vcpus, guests[host.name])) for host in hosts}

    if isinstance(overcommit, (int, float)):
        cpu_limits = {host.name: int(host.millicores * overcommit) for host in hosts}
        notes = []
    else:
        earlier = overcommit or {}
        leaving = {host.name: _largest_to_repair(host, guests[host.name], groups) for host in hosts}
        overcommit = {
            name: earlier.get(name) or _ratio(members, sold, leaving, drained) for name, members in clusters.items()
        }
        cpu_limits = {
            host.name: max(round(host.millicores * overcommit[host.cluster]), sold[host.name]) for host in hosts
        }
        ratios = ", ".join(f"{ratio:.3g} in {name}" for name, ratio in overcommit.items())
        reason = "as the fullest host does" + (" or urgent moves need" if drained or any(leaving.values()) else "")
        notes = [f"vCPUs a core that hosts may sell, {reason} (see --overcommit): {ratios}."]

    pms = []
    for host in hosts:
        cell = {"cpu": cpu_limits[host.name], "memory": _memory_limit(host, guests[host.name])}
        pms.append(PM(host.name, (cell,), active=host.active))
    pms, overloads = settle_oversold(pms, vms)

    measured = {h.cluster for h in hosts if h.cpu_usage is not None or any(vm.id in loads for vm in guests[h.name])}
    draining = {host.cluster for host in hosts if host.name in drained}
    demands: dict[str, int] = {}
    for i, host in enumerate(hosts):
        if host.cluster in measured:
            target = 1.0 if host.cluster in draining else CPU_TARGET
            limit, of_guests, alarms = _measured_cpu(host, guests[host.name], loads, target)
            pms[i] = replace(pms[i], per_host={MEASURED_CPU: limit})
            demands |= of_guests
            overloads += alarms
    if measured:
        notes.append(
            f"No host is filled beyond {1 if drained else CPU_TARGET:.0%} of its CPU, as the file measures it."
        )

    cores = {host.name: host.millicores for host in hosts}
    vms = [replace(vm, per_host={MEASURED_CPU: demands[vm.id]}) if vm.id in demands else vm for vm in vms]
    snapshot = build_cluster(source, pms, within_cores(vms, cores), groups)

    failover = []
    for name, members in clusters.items():
        ids = [vm.id for host in members for vm in guests[host.name]]
        failover.append(
            not_all_together(f"VMs of {name} on more than one host", ids, {h.name: h.name for h in members})
        )
    return replace(
        snapshot,
        overcommit=overcommit,
        overloads=tuple(overloads),
        preferences=tuple(failover),
        replicas=tuple(rule.vms for rule in failover if len(rule.vms) > 1),  # a cluster on one host has no failover
        largest_vm=cores,
        notes=tuple(notes),
        tightened=("headroom on hosts",),
    )


def _largest_to_repair(host: Host, guests: Sequence[VM], groups: Sequence[Group]) -> int:
    """Return the millicores of the largest VM that a repair may have to move off the host; 0 if all is in order."""
    if (host.cpu_usage or 0) > CPU_ALARM or sum(vm.per_cell["memory"] for vm in guests) > host.memory:
        return max(map(_vcpus, guests), default=0)

    ids = {vm.id for vm in guests}
    misplaced = {vm.id for vm in guests if vm.may_run_on and host.name not in vm.may_run_on}
    for group in groups:
        if len(ids.intersection(group.members)) > group.limit:
            misplaced.update(group.members)
    return max((_vcpus(vm) for vm in guests if vm.id in misplaced), default=0)


def _ratio(
    hosts: Sequence[Host], sold: Mapping[str, int], leaving: Mapping[str, int], drained: Collection[str]
) -> float:
    """Return the vCPUs a core that the fullest host of a cluster sells, or more if a drain or repair needs room.

    Args:
        sold: the millicores that each host sells.
        leaving: the result of `_largest_to_repair` for each host.
    """
    mean_size = sum(host.millicores for host in hosts) / len(hosts)
    # A small host, such as a witness, says nothing about what the others can bear.
    usual = [host for host in hosts if host.millicores >= mean_size / 2 > 0]
    ratio = max([1.0, *(sold[host.name] / host.millicores for host in usual)])

    # In an even cluster every host is the fullest, so none could take a VM.
    largest = max(leaving[host.name] for host in hosts)
    targets = [host for host in usual if host.active and not leaving[host.name]]
    ratio = max(ratio, min(((sold[host.name] + largest) / host.millicores for host in targets), default=1.0))

    remaining = sum(host.millicores for host in usual if host.active and host.name not in drained)
    if remaining and any(host.name in drained for host in hosts):
        needed = DRAIN_MARGIN * sum(sold[host.name] for host in hosts) / remaining
        ratio = max(ratio, ceil(2 * needed) / 2)
    return ratio


def _memory_limit(host: Host, guests: Sequence[VM]) -> int:
    """Return the MiB that VMs may take. A host that has sold its reserve is full, but not yet oversold."""
    sold = sum(vm.per_cell["memory"] for vm in guests)
    usable = min(int((1 - MEMORY_RESERVE) * host.memory), host.memory - host.system_memory)
    return max(usable, min(sold, host.memory))


def _measured_cpu(
    host: Host, guests: Sequence[VM], loads: Mapping[str, float], target: float
) -> tuple[int, dict[str, int], list[Overload]]:
    """Return the millicores that the VMs of a host may use, those that each uses, and the host's overload if any.

    Load that no measured VM explains is shared among the other VMs by their vCPUs. Without such VMs it stays on the
    host. On a host without a measurement, they count as busy until it is full.
    """
    size = host.millicores * host.speed
    explained = sum(loads.get(vm.id, 0.0) for vm in guests)
    other_vcpus = sum(_vcpus(vm) for vm in guests if vm.id not in loads)
    in_use = min(explained + other_vcpus, CPU_TARGET * size) if host.cpu_usage is None else host.cpu_usage * size
    unexplained = max(in_use - explained, 0.0)

    demands = {}
    for vm in guests:
        load = loads.get(vm.id, unexplained * _vcpus(vm) / max(other_vcpus, 1))
        demands[vm.id] = LOAD_STEP * ceil(round(load) / LOAD_STEP)
    total = sum(demands.values())
    limit = max(int(target * size - (0 if other_vcpus else unexplained)), total)

    if in_use <= CPU_ALARM * size:
        return limit, demands, []
    description = f"{host.name} is measured at {in_use / size:.1%} of its CPU, above {CPU_ALARM:.0%}"
    return total, demands, [Overload(host.name, MEASURED_CPU, total - ceil(in_use - CPU_ALARM * size), description)]


def within_cores(vms: Sequence[VM], millicores: Mapping[str, int]) -> list[VM]:
    """Keep VMs off hosts with fewer cores than they have vCPUs: a VM shares cores with others, never with itself."""
    sizes = set(map(_vcpus, vms))
    large_enough = {size: frozenset(name for name, cores in millicores.items() if cores >= size) for size in sizes}

    narrowed = []
    for vm in vms:
        hosts = large_enough[_vcpus(vm)]
        if len(hosts) < len(millicores):
            vm = replace(vm, may_run_on=hosts if vm.may_run_on is None else hosts & vm.may_run_on)
        narrowed.append(vm)
    return narrowed


def _vcpus(vm: VM) -> int:
    return len(vm.cells) * vm.per_cell.get("cpu", 0)


def settle_oversold(pms: Sequence[PM], vms: Sequence[VM]) -> tuple[list[PM], list[Overload]]:
    """Return the machines, with the capacity of oversold ones raised to what they sell, and their real limits."""
    sold = defaultdict[tuple[str, int], Counter[str]](Counter)
    for vm in vms:
        for cell in vm.cells:
            sold[vm.pm, cell].update(vm.per_cell)

    machines = []
    overloads = []
    for pm in pms:
        cells = tuple(dict(offer) for offer in pm.cells)
        for cell, offer in enumerate(pm.cells):
            for resource, limit in offer.items():
                amount = sold[pm.id, cell][resource]
                if amount <= limit:
                    continue
                place = f"{pm.id} node {cell}" if len(cells) > 1 else pm.id
                description = f"{place} sells {amount_text(resource, amount)} but has {amount_text(resource, limit)}"
                advice = " (if it may, name its ratio with --overcommit)" if resource == "cpu" else ""
                overloads.append(Overload(pm.id, resource, limit, description + advice, cell))
                cells[cell][resource] = amount
        machines.append(replace(pm, cells=cells))
    return machines, overloads
