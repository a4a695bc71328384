"""Capacity of Proxmox and VMware hosts, inferred from their current allocations and measured load.

Neither system limits the vCPUs on a host, so plans impose two limits on them:

- No host gets more vCPUs per core than the fullest host in its cluster has now.
- No host's measured CPU usage is raised above `CPU_TARGET`.

Plans also keep a reserve of memory, since a host that runs out of it may kill its guests.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil
from typing import NamedTuple

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group, Overcommit
from allocenv.problems.vm.cluster.placement_rules import Overload, PlacementRule, not_all_together
from allocenv.problems.vm.cluster.text import resolve_machine_names
from allocenv.problems.vm.cluster.units import MEASURED_CPU
from allocenv.problems.vm.readers.overcommit import exclude_small_hosts, millicores_of, raise_overloaded_capacity
from allocenv.utils.notes import Note, Weight

MEMORY_RESERVE = 0.05  # fraction of host memory reserved for the operating system and hypervisor
CPU_TARGET = 0.8  # fraction of host CPU that plans may fill; a drain lifts this limit in its cluster
CPU_ALARM = 0.9  # CPU usage above which a host is overloaded (vCenter's default alarm level)
DRAIN_MARGIN = 1.05  # safety factor on the vCPU ratio that a drain needs, since VMs do not pack perfectly
RATIO_STEP = 0.5  # the vCPU ratio that a drain needs is rounded up to a multiple of this
LOAD_STEP = 10  # loads are rounded up to this many millicores, so that solvers see fewer kinds of VMs


@dataclass(frozen=True)
class Host:
    """A Proxmox or VMware host with its measurements."""

    name: str
    cluster: str
    millicores: int
    memory: int  # MiB
    active: bool
    cpu_usage: float | None  # fraction of the CPU in use; None if not measured
    system_memory: int  # MiB in use by anything other than VMs
    speed: float = 1.0  # core speed, relative to the reference core that loads are measured in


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
    memory_reserve: float | None,
) -> Cluster:
    """Build a snapshot for a system that sets no capacity limits itself.

    Args:
        source: the name of the input, for messages.
        groups: the anti-affinity groups.
        loads: the measured load in millicores, by VM id. Unmeasured VMs are left out.
        overcommit: the vCPUs per core: one ratio for all hosts, or the per-cluster ratios that an earlier plan
            inferred. If None, they are inferred.
        drain: the hosts to empty. The other hosts in their clusters may get fuller than usual.
        memory_reserve: the fraction of each host's memory that no VM is moved into; by default `MEMORY_RESERVE`.

    Raises:
        ClusterError: see `build_cluster`.
    """
    drained_hosts = set(resolve_machine_names(drain, [host.name for host in hosts]))
    clusters = _group_by_cluster(hosts)
    guests = _group_by_host(vms)
    reserve = MEMORY_RESERVE if memory_reserve is None else memory_reserve

    notes = []
    if not isinstance(overcommit, (int, float)):
        overcommit, note = _infer_ratios(clusters, guests, groups, overcommit or {}, drained_hosts)
        notes.append(note)
    pms = [_to_pm(host, guests[host.name], overcommit, reserve) for host in hosts]
    pms, overloads = raise_overloaded_capacity(pms, vms)

    # Where it is measured, CPU load becomes an additional resource.
    cpu_loads = _cpu_loads(hosts, guests, loads, drained_hosts)
    if cpu_loads:
        pms, vms = _with_cpu_loads(pms, vms, cpu_loads)
        overloads += [load.overload for load in cpu_loads.values() if load.overload]
        target = 1 if drained_hosts else CPU_TARGET
        notes.append(Note(f"No host is filled beyond {target:.0%} of its CPU, as the file measures it.", Weight.DETAIL))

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
        memory_reserve=reserve,
    )


def names_by_host(hosts_and_names: Iterable[tuple[str, str]]) -> dict[str, tuple[str, ...]]:
    """Return the names of some VMs by their hosts, as in `Cluster.stopped_vms`."""
    names = defaultdict[str, list[str]](list)
    for host, name in hosts_and_names:
        names[host].append(name)
    return {host: tuple(guests) for host, guests in names.items()}


def _group_by_cluster(hosts: Sequence[Host]) -> _HostsByCluster:
    clusters = defaultdict[str, list[Host]](list)
    for host in hosts:
        clusters[host.cluster].append(host)
    return clusters


def _group_by_host(vms: Sequence[VM]) -> _GuestsByHost:
    """Return the VMs on each host. Looking up an empty host gives an empty list."""
    guests = defaultdict[str, list[VM]](list)
    for vm in vms:
        guests[vm.pm].append(vm)
    return guests


def _failover_rule(cluster: str, hosts: Sequence[Host], guests: _GuestsByHost) -> PlacementRule:
    """Return a rule that keeps at least two of the cluster's hosts in use, for failover."""
    vm_ids = [vm.id for host in hosts for vm in guests[host.name]]
    domains = {host.name: host.name for host in hosts}
    return not_all_together(f"VMs of {cluster} on more than one host", vm_ids, domains)


# --- vCPUs and memory ---


def _to_pm(host: Host, guests: Sequence[VM], overcommit: float | Mapping[str, float], reserve: float) -> PM:
    if isinstance(overcommit, (int, float)):
        cpu = int(host.millicores * overcommit)
    else:  # an inferred ratio never overloads a host
        cpu = max(round(host.millicores * overcommit[host.cluster]), _allocated_millicores(guests))

    # A host whose VMs reach into its memory reserve is full, but not overloaded.
    usable_memory = min(int((1 - reserve) * host.memory), host.memory - host.system_memory)
    memory = max(usable_memory, min(_allocated_memory(guests), host.memory))
    return PM(host.name, ({"cpu": cpu, "memory": memory},), active=host.active)


def _allocated_millicores(guests: Sequence[VM]) -> int:
    return sum(millicores_of(vm) for vm in guests)


def _allocated_memory(guests: Sequence[VM]) -> int:
    return sum(vm.per_cell["memory"] for vm in guests)


def _infer_ratios(
    clusters: _HostsByCluster,
    guests: _GuestsByHost,
    groups: Sequence[Group],
    known_ratios: Mapping[str, float],
    drained_hosts: Collection[str],
) -> tuple[dict[str, float], Note]:
    """Return each cluster's vCPUs per core, and a note for the operator."""
    ratios = {}
    has_urgent_moves = bool(drained_hosts)
    for name, hosts in clusters.items():
        allocations = {host.name: _allocated_millicores(guests[host.name]) for host in hosts}
        repair_sizes = {host.name: _largest_repair_size(host, guests[host.name], groups) for host in hosts}
        ratios[name] = known_ratios.get(name) or _infer_ratio(hosts, allocations, repair_sizes, drained_hosts)
        has_urgent_moves |= any(repair_sizes.values())

    basis = "the fullest host and urgent moves" if has_urgent_moves else "the fullest host"
    ratio_list = ", ".join(f"{ratio:.3g} in {name}" for name, ratio in ratios.items())
    text = f"Maximum vCPUs per core, inferred from {basis} (see --overcommit): {ratio_list}."
    return ratios, Note(text, Weight.DETAIL)


def _largest_repair_size(host: Host, guests: Sequence[VM], groups: Sequence[Group]) -> int:
    """Return the millicores of the largest VM that a repair may have to move off the host; 0 if none is needed."""
    if (host.cpu_usage or 0) > CPU_ALARM or _allocated_memory(guests) > host.memory:
        return max((millicores_of(vm) for vm in guests), default=0)

    guest_ids = {vm.id for vm in guests}
    misplaced_ids = {vm.id for vm in guests if vm.may_run_on and host.name not in vm.may_run_on}
    for group in groups:
        if len(guest_ids.intersection(group.members)) > group.limit:
            misplaced_ids.update(group.members)
    return max((millicores_of(vm) for vm in guests if vm.id in misplaced_ids), default=0)


def _infer_ratio(
    hosts: Sequence[Host],
    allocations: Mapping[str, int],
    repair_sizes: Mapping[str, int],
    drained_hosts: Collection[str],
) -> float:
    """Return the vCPUs per core of a cluster's fullest host, or more if a drain or repair needs room.

    Args:
        allocations: the millicores allocated to VMs, by host name.
        repair_sizes: the result of `_largest_repair_size`, by host name.
    """
    # A small host, such as a witness, says nothing about what the others can bear.
    mean_size = sum(host.millicores for host in hosts) / len(hosts)
    typical_hosts = [host for host in hosts if host.millicores >= mean_size / 2 > 0]
    ratio = max([1.0, *(allocations[host.name] / host.millicores for host in typical_hosts)])

    # In a balanced cluster every host is the fullest, so none could take a VM.
    largest_repair = max(repair_sizes.values())
    targets = [host for host in typical_hosts if host.active and not repair_sizes[host.name]]
    ratios_after_repair = [(allocations[host.name] + largest_repair) / host.millicores for host in targets]
    ratio = max(ratio, min(ratios_after_repair, default=1.0))

    remaining_millicores = sum(
        host.millicores for host in typical_hosts if host.active and host.name not in drained_hosts
    )
    if remaining_millicores and any(host.name in drained_hosts for host in hosts):
        needed_ratio = DRAIN_MARGIN * sum(allocations.values()) / remaining_millicores
        ratio = max(ratio, RATIO_STEP * ceil(needed_ratio / RATIO_STEP))
    return ratio


# --- Measured CPU load ---


def _cpu_loads(
    hosts: Sequence[Host], guests: _GuestsByHost, loads: Mapping[str, float], drained_hosts: Collection[str]
) -> dict[str, _CpuLoad]:
    """Return the load of each host in the clusters that have any measurement."""
    measured_clusters = set()
    for host in hosts:
        if host.cpu_usage is not None or any(vm.id in loads for vm in guests[host.name]):
            measured_clusters.add(host.cluster)
    draining_clusters = {host.cluster for host in hosts if host.name in drained_hosts}

    cpu_loads = {}
    for host in hosts:
        if host.cluster in measured_clusters:
            target = 1.0 if host.cluster in draining_clusters else CPU_TARGET
            cpu_loads[host.name] = _cpu_load(host, guests[host.name], loads, target)
    return cpu_loads


def _cpu_load(host: Host, guests: Sequence[VM], loads: Mapping[str, float], target: float) -> _CpuLoad:
    """Return the load of a host that may be filled up to the fraction `target`.

    Load that measured VMs do not account for is split among the unmeasured VMs in proportion to their vCPUs, or stays
    on the host if there are none. If the host itself is unmeasured, those VMs count as fully busy, up to `CPU_TARGET`.
    """
    size = host.millicores * host.speed
    measured_load = sum(loads.get(vm.id, 0.0) for vm in guests)
    unmeasured_millicores = sum(millicores_of(vm) for vm in guests if vm.id not in loads)
    if host.cpu_usage is None:
        total_load = min(measured_load + unmeasured_millicores, CPU_TARGET * size)
    else:
        total_load = host.cpu_usage * size
    unexplained_load = max(total_load - measured_load, 0.0)

    demands = {}
    for vm in guests:
        estimate = unexplained_load * millicores_of(vm) / max(unmeasured_millicores, 1)
        demands[vm.id] = LOAD_STEP * ceil(round(loads.get(vm.id, estimate)) / LOAD_STEP)
    total_demand = sum(demands.values())

    if total_load > CPU_ALARM * size:
        real_limit = total_demand - ceil(total_load - CPU_ALARM * size)
        description = f"{host.name} is measured at {total_load / size:.1%} of its CPU, above {CPU_ALARM:.0%}"
        return _CpuLoad(total_demand, demands, Overload(host.name, MEASURED_CPU, real_limit, description))

    system_load = 0 if unmeasured_millicores else unexplained_load
    return _CpuLoad(max(int(target * size - system_load), total_demand), demands)


def _with_cpu_loads(
    pms: Sequence[PM], vms: Sequence[VM], cpu_loads: Mapping[str, _CpuLoad]
) -> tuple[list[PM], list[VM]]:
    """Return the hosts and VMs, with the resource `MEASURED_CPU` where the load is known."""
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
