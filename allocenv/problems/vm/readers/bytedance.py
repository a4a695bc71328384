"""Reader and writer for the JSON format used by ByteDance's two published clusters and VMR2L's instance files.

`cluster_list` contains `host_info` (PMs with their NUMA nodes) and `vm_instance` (VMs with the nodes they occupy).
All clusters of a file are pooled into one. Stored free amounts are ignored, because in the published files the
free memory of node 1 repeats node 0's. CPU is in cores; "MB" means MiB (a 16 GB VM has 16384).
Source: bytedance/DRL-based-VM-Rescheduling, `data/*.json`.
"""

import json
from collections import Counter
from collections.abc import Callable, Mapping
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple, SupportsInt

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.parsing import memoized, read_json

MAX_NUMA_INDEX = 1000

_Capacities = tuple[Mapping[str, int], ...]  # one mapping per NUMA node


class _NumaDemand(NamedTuple):
    """The NUMA nodes that a VM occupies, and its demand on each."""

    cells: tuple[int, ...]
    per_cell: Mapping[str, int]


def read_bytedance(path: str | Path, content: str | bytes | None = None) -> Cluster:
    """Read a snapshot from a file, or from its `content` if it has already been read.

    A PM whose `status` is not ACTIVE becomes inactive. Optional fields: `status`, `rack_id`, `allow_migration`
    (default true), `instance_type`, `other_requirement`. Anti-affinity groups are the deployment sets: `granularity` is
    host or rack, and no two of the VM ids in `data` may share one.

    Raises:
        InputError: a field that is missing or of the wrong type, or an inconsistency found by `build_cluster`.
    """
    document = read_json(path, content)
    parse_capacities = memoized(_parse_capacities)
    parse_demand = memoized(_parse_demand)

    pms: list[PM] = []
    vms: list[VM] = []
    groups: list[Group] = []
    for cluster in document.require("cluster_list").elements():
        pms += [_parse_pm(host, parse_capacities) for host in cluster.require("host_info").elements()]
        vms += [_parse_vm(instance, parse_demand) for instance in cluster.require("vm_instance").elements()]
        groups += [_parse_group(entry) for entry in cluster.elements("other_requirement", "deployment_set")]
    return build_cluster(str(path), pms, vms, groups)


def _parse_pm(host: Field, parse_capacities: Callable[[Field], _Capacities]) -> PM:
    cpu = host.require("node_cpu")
    millicores = cpu.scaled(UNITS["cpu"], round_up=False)
    cells = parse_capacities(host.require("numa"))
    if millicores != sum(cell["cpu"] for cell in cells):
        raise cpu.error("the sum of `total_cpu` over the NUMA nodes")

    memory = host.require("node_mem_mb")
    if memory.scaled(1, round_up=True) < sum(cell["memory"] for cell in cells):
        raise memory.error("at least the sum of `memory_huge_total_mb` over the NUMA nodes")

    return PM(
        id=host.name("node_id"),
        cells=cells,
        active=host.text("status") in ("", "ACTIVE"),
        rack=host.as_text("rack_id"),
    )


def _parse_capacities(numa: Field) -> _Capacities:
    nodes = {node.require("node").integer(0, MAX_NUMA_INDEX): node for node in numa.elements()}
    if sorted(nodes) != list(range(len(numa.value))):
        raise numa.error("nodes numbered 0, 1, ..., each once")

    cells = []
    for index in sorted(nodes):
        cpu = nodes[index].require("total_cpu").scaled(UNITS["cpu"], round_up=False)
        memory = nodes[index].require("memory_huge_total_mb").scaled(1, round_up=False)
        cells.append({"cpu": cpu, "memory": memory})
    return tuple(cells)


def _parse_vm(instance: Field, parse_demand: Callable[[Field], _NumaDemand]) -> VM:
    demand = parse_demand(instance.require("numa"))
    return VM(
        id=instance.name("instance_id"),
        pm=instance.name("host_id"),
        cells=demand.cells,
        per_cell=demand.per_cell,
        movable=instance.flag("allow_migration", default=True),
        type=instance.text("instance_type"),
    )


def _parse_demand(numa: Field) -> _NumaDemand:
    nodes = numa.elements()
    demands = []
    for node in nodes:
        cpu = node.require("cpu").scaled(UNITS["cpu"], round_up=True)
        memory = node.require("mem_mb").scaled(1, round_up=True)
        demands.append({"cpu": cpu, "memory": memory})

    if not nodes or any(demand != demands[0] for demand in demands):
        raise numa.error("one or more NUMA nodes with equal amounts")
    if demands[0]["cpu"] == 0:
        raise nodes[0].require("cpu").error("more than 0 cores")

    cells = tuple(node.require("node").integer(0, MAX_NUMA_INDEX) for node in nodes)
    return _NumaDemand(cells, demands[0])


def _parse_group(deployment_set: Field) -> Group:
    scope = deployment_set.name("granularity")
    if scope not in ("host", "rack"):
        raise deployment_set.require("granularity").error("'host' or 'rack'")

    return Group(
        members=tuple(member.name() for member in deployment_set.require("data").elements()),
        scope=scope,
        id=deployment_set.as_text("id") or deployment_set.location,
    )


def write_bytedance(cluster: Cluster) -> str:
    """Serialise a cluster whose only resources are per-NUMA-node CPU and memory. Free amounts are recomputed."""
    type_counts = Counter(cluster.vm_types)
    entry = {
        "cluster_name": "cluster",
        "host_info": [_host_entry(cluster, pm) for pm in range(cluster.n_pms)],
        "vm_type_info": [{"vm_type": name, "flavor_limit": count} for name, count in type_counts.items()],
        "vm_instance": [_instance_entry(cluster, vm) for vm in range(cluster.n_vms)],
        "other_requirement": {"deployment_set": _deployment_sets(cluster)},
    }
    document = {"cluster_list": [entry], "vm_type_list": [], "general_requirement": {}}
    return json.dumps(document, separators=(",", ":"))


def _deployment_sets(cluster: Cluster) -> list[dict[str, object]]:
    members: list[list[str]] = [[] for _ in cluster.group_scope]
    for vm, groups in enumerate(cluster.group_of):
        for group in groups[groups >= 0]:
            members[group].append(cluster.vm_ids[vm])

    return [
        {"id": name, "granularity": "rack" if scope else "host", "data": vm_ids}
        for name, scope, vm_ids in zip(cluster.group_names, cluster.group_scope, members, strict=True)
    ]


def _host_entry(cluster: Cluster, pm: int) -> dict[str, object]:
    capacity = cluster.capacity[:, pm].reshape(cluster.n_cells, 2)  # columns: cpu, memory
    free = capacity - cluster.used[:, pm].reshape(cluster.n_cells, 2)

    # A machine with fewer NUMA nodes than others is padded with empty cells.
    n_nodes = 1 + max((cell for cell in range(cluster.n_cells) if capacity[cell].any()), default=0)
    nodes = [
        {
            "node": cell,
            "total_cpu": _to_cores(capacity[cell, 0]),
            "free_cpu": _to_cores(free[cell, 0]),
            "memory_huge_total_mb": int(capacity[cell, 1]),
            "memory_huge_free_mb": int(free[cell, 1]),
        }
        for cell in range(n_nodes)
    ]
    return {
        "node_id": cluster.pm_ids[pm],
        "status": "ACTIVE" if cluster.active[pm] else "DISABLED",
        "node_cpu": _to_cores(capacity[:, 0].sum()),
        "node_mem_mb": int(capacity[:, 1].sum()),
        "numa": nodes,
        "rack_id": int(cluster.rack_of[pm]),
    }


def _instance_entry(cluster: Cluster, vm: int) -> dict[str, object]:
    cpu, memory = cluster.shape_demand[cluster.shape_of[vm]]
    cells = cluster.cells_of(vm, int(cluster.variant_of[vm]))
    return {
        "instance_id": cluster.vm_ids[vm],
        "instance_type": cluster.vm_types[vm] if cluster.vm_types else "",
        "host_id": cluster.pm_ids[cluster.bin_of[vm]],
        "numa": [{"node": cell, "cpu": _to_cores(cpu), "mem_mb": int(memory)} for cell in cells],
        "allow_migration": bool(cluster.movable[vm]),
    }


def _to_cores(millicores: SupportsInt) -> int | float:
    """Convert millicores to cores, as an integer if possible, like the published files."""
    cores = Decimal(int(millicores)) / UNITS["cpu"]
    return int(cores) if cores % 1 == 0 else float(cores)
