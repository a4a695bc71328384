"""Reader and writer of the JSON format of ByteDance's two published clusters and of VMR2L's instance files.

`cluster_list` contains `host_info` (PMs with their NUMA nodes) and `vm_instance` (VMs with the nodes they occupy).
All clusters of a file are pooled into one. Stored free amounts are ignored, because in the published files the
free memory of node 1 repeats node 0's. CPU is in cores; "MB" are MiB (16 GB of a VM are 16384).
Source: bytedance/DRL-based-VM-Rescheduling, `data/*.json`.
"""

import json
from collections import Counter
from collections.abc import Callable, Mapping
from decimal import Decimal
from pathlib import Path
from typing import Any

from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Cluster, Group
from allocenv.problems.vm.readers import Field, parsed_once, read_json

_Cells = tuple[Mapping[str, int], ...]


def read_bytedance(path: str | Path, content: str | bytes | None = None) -> Cluster:
    """Read a snapshot.

    A PM whose `status` is not ACTIVE becomes inactive. Optional fields: `status`, `rack_id`, `allow_migration`
    (default true), `instance_type`, `other_requirement`. Anti-affinity groups are the deployment sets: `granularity` is
    host or rack, and no two of the VM ids in `data` may share one.

    Raises:
        InputError: a field that is missing or of the wrong type, or an inconsistency found by `build_cluster`.
    """
    document = read_json(path, content)
    pms: list[PM] = []
    vms: list[VM] = []
    groups: list[Group] = []
    cells_of, taken_by = parsed_once(_cells), parsed_once(_taken)
    for cluster in document.get("cluster_list").each():
        pms += [_pm(host, cells_of) for host in cluster.get("host_info").each()]
        vms += [_vm(instance, taken_by) for instance in cluster.get("vm_instance").each()]
        groups += [_group(found) for found in cluster.each("other_requirement", "deployment_set")]
    return build_cluster(str(path), pms, vms, groups)


def _pm(host: Field, cells_of: Callable[[Field], _Cells]) -> PM:
    total, cells = host.get("node_cpu").scaled(1000, up=False), cells_of(host.get("numa"))
    if total != sum(cell["cpu"] for cell in cells):
        raise host.get("node_cpu").wrong("the sum of `total_cpu` over the NUMA nodes")
    if host.get("node_mem_mb").scaled(1, up=True) < sum(cell["memory"] for cell in cells):
        raise host.get("node_mem_mb").wrong("at least the sum of `memory_huge_total_mb` over the NUMA nodes")
    return PM(
        id=host.id("node_id"),
        cells=cells,
        active=host.text("status") in ("", "ACTIVE"),
        rack=host.label("rack_id"),
    )


def _cells(numa: Field) -> _Cells:
    """Return what the NUMA nodes of a machine offer."""
    nodes = {node.get("node").whole(0, 1000): node for node in numa.each()}
    if sorted(nodes) != list(range(len(numa.value))):
        raise numa.wrong("nodes numbered 0, 1, ..., each once")
    return tuple(
        {
            "cpu": nodes[k].get("total_cpu").scaled(1000, up=False),
            "memory": nodes[k].get("memory_huge_total_mb").scaled(1, up=False),
        }
        for k in sorted(nodes)
    )


def _vm(instance: Field, taken_by: Callable[[Field], tuple[tuple[int, ...], Mapping[str, int]]]) -> VM:
    cells, per_cell = taken_by(instance.get("numa"))
    return VM(
        id=instance.id("instance_id"),
        pm=instance.id("host_id"),
        cells=cells,
        per_cell=per_cell,
        movable=instance.flag("allow_migration", default=True),
        type=instance.text("instance_type"),
    )


def _taken(numa: Field) -> tuple[tuple[int, ...], Mapping[str, int]]:
    """Return the NUMA nodes that a VM takes, and its demand on each."""
    parts = numa.each()
    takes = [
        {"cpu": part.get("cpu").scaled(1000, up=True), "memory": part.get("mem_mb").scaled(1, up=True)}
        for part in parts
    ]
    if not parts or any(take != takes[0] for take in takes):
        raise numa.wrong("one or more NUMA nodes with equal amounts")
    if takes[0]["cpu"] == 0:
        raise parts[0].get("cpu").wrong("more than 0 cores")
    return tuple(part.get("node").whole(0, 1000) for part in parts), takes[0]


def _group(found: Field) -> Group:
    scope = found.id("granularity")
    if scope not in ("host", "rack"):
        raise found.get("granularity").wrong("'host' or 'rack'")
    return Group(
        members=tuple(member.id() for member in found.get("data").each()),
        scope=scope,
        id=found.label("id") or found.name,
    )


def write_bytedance(cluster: Cluster) -> str:
    """Return a snapshot of CPU and memory on NUMA nodes as text in this format, with recomputed free amounts."""
    members: list[list[str]] = [[] for _ in cluster.group_scope]
    for vm, mine in enumerate(cluster.group_of):
        for g in mine[mine >= 0]:
            members[g].append(cluster.vm_ids[vm])
    sets = [
        {"id": name, "granularity": "rack" if scope else "host", "data": held}
        for name, scope, held in zip(cluster.group_names, cluster.group_scope, members, strict=True)
    ]
    document = {
        "cluster_list": [
            {
                "cluster_name": "cluster",
                "host_info": [_host(cluster, n) for n in range(cluster.n_pms)],
                "vm_type_info": [
                    {"vm_type": name, "flavor_limit": count} for name, count in Counter(cluster.vm_types).items()
                ],
                "vm_instance": [_instance(cluster, m) for m in range(cluster.n_vms)],
                "other_requirement": {"deployment_set": sets},
            }
        ],
        "vm_type_list": [],
        "general_requirement": {},
    }
    return json.dumps(document, separators=(",", ":"))


def _host(cluster: Cluster, n: int) -> dict[str, Any]:
    own = cluster.capacity[:, n].reshape(cluster.n_cells, 2)
    free = own - cluster.used[:, n].reshape(cluster.n_cells, 2)
    last = max((k for k in range(cluster.n_cells) if own[k].any()), default=0)
    return {
        "node_id": cluster.pm_ids[n],
        "status": "ACTIVE" if cluster.active[n] else "DISABLED",
        "node_cpu": _cores(own[: last + 1, 0].sum()),
        "node_mem_mb": int(own[: last + 1, 1].sum()),
        "numa": [
            {
                "node": k,
                "total_cpu": _cores(own[k, 0]),
                "free_cpu": _cores(free[k, 0]),
                "memory_huge_total_mb": int(own[k, 1]),
                "memory_huge_free_mb": int(free[k, 1]),
            }
            for k in range(last + 1)
        ],
        "rack_id": int(cluster.rack_of[n]),
    }


def _instance(cluster: Cluster, m: int) -> dict[str, Any]:
    cpu, memory = cluster.shape_demand[cluster.shape_of[m]]
    return {
        "instance_id": cluster.vm_ids[m],
        "instance_type": cluster.vm_types[m] if cluster.vm_types else "",
        "host_id": cluster.pm_ids[cluster.bin_of[m]],
        "numa": [
            {"node": k, "cpu": _cores(cpu), "mem_mb": int(memory)}
            for k in cluster.cells_of(m, int(cluster.variant_of[m]))
        ],
        "allow_migration": bool(cluster.movable[m]),
    }


def _cores(millicores: Any) -> int | float:
    """Convert millicores to cores, as an integer if possible, like the published files."""
    cores = Decimal(int(millicores)) / 1000
    return int(cores) if cores % 1 == 0 else float(cores)
