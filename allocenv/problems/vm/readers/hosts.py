"""Capacity of Proxmox and VMware hosts, inferred from what they sell and from their measured load.

These systems set no limit to the vCPUs of a host, so plans keep two limits of their own: no host sells more vCPUs per
core than the fullest of its cluster does now, and none is filled beyond `CPU_TARGET` of its CPU as measured.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil
from typing import NamedTuple

from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Cluster, Group, Overcommit
from allocenv.problems.vm.placement_rules import Overload, PlacementRule, not_all_together
from allocenv.problems.vm.readers.overcommit import exclude_small_hosts, millicores_of, raise_oversold_capacity
from allocenv.problems.vm.text import resolve_machine_names
from allocenv.problems.vm.units import MEASURED_CPU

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


class _CpuLoad(NamedTuple):
    """The measured CPU load of a host as a resource, in millicores."""

    capacity: int
    demands: dict[str, int]  # by VM id
    overload: Overload | None = None


_HostsByCluster = Mapping[str, Sequence[Host]]
_GuestsByHost = Mapping[str, Sequence[VM]]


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
        overcommit: vCPUs per core, as a rule for all hosts or as an earlier plan inferred them. None: infer them.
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

    notes = []
    if not isinstance(overcommit, (int, float)):
        overcommit, note = _infer_ratios(clusters, guests, groups, overcommit or {}, drained)
        notes.append(note)
    pms = [_to_pm(host, guests[host.name], overcommit) for host in hosts]
    pms, overloads = raise_oversold_capacity(pms, vms)

    # Where it is measured, CPU load is a further resource of hosts and VMs.
    cpu_loads = _cpu_loads(hosts, guests, loads, drained)
    if cpu_loads:
        pms, vms = _with_cpu_loads(pms, vms, cpu_loads)
        overloads += [load.overload for load in cpu_loads.values() if load.overload]
        target = 1 if drained else CPU_TARGET
        notes.append(f"No host is filled beyond {target:.0%} of its CPU, as the file measures it.")

    host_millicores = {host.name: host.millicores for host in hosts}
    snapshot = build_cluster(source, pms, exclude_small_hosts(vms, host_millicores), groups)
    failover_rules = [_failover_rule(name, members, guests) for name, members in clusters.items()]
    return replace(
        snapshot,
        overcommit=overcommit,
        overloads=tuple(overloads),
        preferences=tuple(failover_rules),
        replicas=tuple(rule.vms for rule in failover_rules if len(rule.vms) > 1),
        largest_vm=host_millicores,
        notes=tuple(notes),
        tightened=("headroom on hosts",),
    )


def _failover_rule(cluster: str, hosts: Sequence[Host], guests: _GuestsByHost) -> PlacementRule:
    """Return the rule that a cluster keeps two hosts in use, since with one it has no failover."""
    vm_ids = [vm.id for host in hosts for vm in guests[host.name]]
    domains = {host.name: host.name for host in hosts}
    return not_all_together(f"VMs of {cluster} on more than one host", vm_ids, domains)


# --- vCPUs and memory ---


def _to_pm(host: Host, guests: Sequence[VM], overcommit: float | Mapping[str, float]) -> PM:
    if isinstance(overcommit, (int, float)):
        cpu = int(host.millicores * overcommit)
    else:  # an inferred ratio never makes a host oversold
        cpu = max(round(host.millicores * overcommit[host.cluster]), _sold_millicores(guests))

    # A host that has sold its reserve of memory is full, but not yet oversold.
    usable_memory = min(int((1 - MEMORY_RESERVE) * host.memory), host.memory - host.system_memory)
    memory = max(usable_memory, min(_sold_memory(guests), host.memory))
    return PM(host.name, ({"cpu": cpu, "memory": memory},), active=host.active)


def _sold_millicores(guests: Sequence[VM]) -> int:
    return sum(millicores_of(vm) for vm in guests)


def _sold_memory(guests: Sequence[VM]) -> int:
    return sum(vm.per_cell["memory"] for vm in guests)


def _infer_ratios(
    clusters: _HostsByCluster,
    guests: _GuestsByHost,
    groups: Sequence[Group],
    known_ratios: Mapping[str, float],
    drained: Collection[str],
) -> tuple[dict[str, float], str]:
    """Return the vCPUs per core of each cluster, and a note that tells the operator about them."""
    ratios = {}
    has_urgent_moves = bool(drained)
    for name, hosts in clusters.items():
        sold = {host.name: _sold_millicores(guests[host.name]) for host in hosts}
        to_repair = {host.name: _largest_to_repair(host, guests[host.name], groups) for host in hosts}
        ratios[name] = known_ratios.get(name) or _infer_ratio(hosts, sold, to_repair, drained)
        has_urgent_moves |= any(to_repair.values())

    reason = "as the fullest host does"
    if has_urgent_moves:
        reason += " or urgent moves need"
    listed = ", ".join(f"{ratio:.3g} in {name}" for name, ratio in ratios.items())
    return ratios, f"vCPUs per core that hosts may sell, {reason} (see --overcommit): {listed}."


def _largest_to_repair(host: Host, guests: Sequence[VM], groups: Sequence[Group]) -> int:
    """Return the millicores of the largest VM that a repair may have to move off the host; 0 if all is in order."""
    if (host.cpu_usage or 0) > CPU_ALARM or _sold_memory(guests) > host.memory:
        return max((millicores_of(vm) for vm in guests), default=0)

    guest_ids = {vm.id for vm in guests}
    misplaced = {vm.id for vm in guests if vm.may_run_on and host.name not in vm.may_run_on}
    for group in groups:
        if len(guest_ids.intersection(group.members)) > group.limit:
            misplaced.update(group.members)
    return max((millicores_of(vm) for vm in guests if vm.id in misplaced), default=0)


def _infer_ratio(
    hosts: Sequence[Host], sold: Mapping[str, int], to_repair: Mapping[str, int], drained: Collection[str]
) -> float:
    """Return the vCPUs per core that the fullest host of a cluster sells, or more if a drain or repair needs room.

    Args:
        sold: the millicores that each host sells.
        to_repair: the result of `_largest_to_repair` for each host.
    """
    # A small host, such as a witness, says nothing about what the others can bear.
    mean_size = sum(host.millicores for host in hosts) / len(hosts)
    typical_hosts = [host for host in hosts if host.millicores >= mean_size / 2 > 0]
    ratio = max([1.0, *(sold[host.name] / host.millicores for host in typical_hosts)])

    # In an even cluster every host is the fullest, so none could take a VM.
    largest = max(to_repair.values())
    targets = [host for host in typical_hosts if host.active and not to_repair[host.name]]
    ratios_after_repair = [(sold[host.name] + largest) / host.millicores for host in targets]
    ratio = max(ratio, min(ratios_after_repair, default=1.0))

    remaining = sum(host.millicores for host in typical_hosts if host.active and host.name not in drained)
    if remaining and any(host.name in drained for host in hosts):
        needed = DRAIN_MARGIN * sum(sold.values()) / remaining
        ratio = max(ratio, ceil(2 * needed) / 2)  # rounded up to a half
    return ratio


# --- Measured CPU load ---


def _cpu_loads(
    hosts: Sequence[Host], guests: _GuestsByHost, loads: Mapping[str, float], drained: Collection[str]
) -> dict[str, _CpuLoad]:
    """Return the load of each host in the clusters that have any measurement."""
    measured_clusters = set()
    for host in hosts:
        if host.cpu_usage is not None or any(vm.id in loads for vm in guests[host.name]):
            measured_clusters.add(host.cluster)
    draining_clusters = {host.cluster for host in hosts if host.name in drained}

    cpu_loads = {}
    for host in hosts:
        if host.cluster in measured_clusters:
            target = 1.0 if host.cluster in draining_clusters else CPU_TARGET
            cpu_loads[host.name] = _cpu_load(host, guests[host.name], loads, target)
    return cpu_loads


def _cpu_load(host: Host, guests: Sequence[VM], loads: Mapping[str, float], target: float) -> _CpuLoad:
    """Return the load of a host that may be filled to the share `target`.

    Load that no measured VM explains is shared among the other VMs by their vCPUs. Without such VMs it stays on the
    host. On a host without a measurement, they count as busy until it is full.
    """
    size = host.millicores * host.speed
    explained = sum(loads.get(vm.id, 0.0) for vm in guests)
    unmeasured_millicores = sum(millicores_of(vm) for vm in guests if vm.id not in loads)
    if host.cpu_usage is None:
        in_use = min(explained + unmeasured_millicores, CPU_TARGET * size)
    else:
        in_use = host.cpu_usage * size
    unexplained = max(in_use - explained, 0.0)

    demands = {}
    for vm in guests:
        estimate = unexplained * millicores_of(vm) / max(unmeasured_millicores, 1)
        demands[vm.id] = LOAD_STEP * ceil(round(loads.get(vm.id, estimate)) / LOAD_STEP)
    total_demand = sum(demands.values())

    if in_use > CPU_ALARM * size:
        real_limit = total_demand - ceil(in_use - CPU_ALARM * size)
        description = f"{host.name} is measured at {in_use / size:.1%} of its CPU, above {CPU_ALARM:.0%}"
        return _CpuLoad(total_demand, demands, Overload(host.name, MEASURED_CPU, real_limit, description))

    system_load = 0 if unmeasured_millicores else unexplained
    return _CpuLoad(max(int(target * size - system_load), total_demand), demands)


def _with_cpu_loads(
    pms: Sequence[PM], vms: Sequence[VM], cpu_loads: Mapping[str, _CpuLoad]
) -> tuple[list[PM], list[VM]]:
    """Return the machines and VMs, with the resource `MEASURED_CPU` where the load is known."""
    loaded_pms = []
    for pm in pms:
        if pm.id in cpu_loads:
            pm = replace(pm, per_host={MEASURED_CPU: cpu_loads[pm.id].capacity})
        loaded_pms.append(pm)

    loaded_vms = []
    for vm in vms:
        if vm.pm in cpu_loads:
            vm = replace(vm, per_host={MEASURED_CPU: cpu_loads[vm.pm].demands[vm.id]})
        loaded_vms.append(vm)
    return loaded_pms, loaded_vms
