"""Helpers for overcommitted hosts, which allocate more vCPUs or memory than they physically have."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.cluster.placement_rules import Overload
from allocenv.problems.vm.cluster.units import amount_text

MAX_RATIO = 1000  # vCPUs per core
MIB_PER_TIB = 2**20


def millicores_of(vm: VM) -> int:
    """Return the vCPUs of a VM over all its cells, in millicores."""
    return len(vm.cells) * vm.per_cell.get("cpu", 0)


def migration_cost(memory_mib: float) -> float:
    """Return the cost of migrating a VM. Up to 1 TiB, fewer migrations matter more than less copied memory."""
    return 1 + memory_mib / MIB_PER_TIB


def exclude_small_hosts(vms: Sequence[VM], host_millicores: Mapping[str, int]) -> list[VM]:
    """Keep VMs off hosts with fewer cores than they have vCPUs: a VM shares cores with others, never with itself."""
    hosts_by_size = {}
    for size in {millicores_of(vm) for vm in vms}:
        hosts_by_size[size] = frozenset(name for name, millicores in host_millicores.items() if millicores >= size)

    restricted_vms = []
    for vm in vms:
        hosts = hosts_by_size[millicores_of(vm)]
        if len(hosts) < len(host_millicores):
            vm = replace(vm, may_run_on=hosts if vm.may_run_on is None else hosts & vm.may_run_on)
        restricted_vms.append(vm)
    return restricted_vms


def raise_overloaded_capacity(pms: Sequence[PM], vms: Sequence[VM]) -> tuple[list[PM], list[Overload]]:
    """Raise each overloaded host's capacity to its allocation, since solvers need a feasible start.

    Returns:
        All hosts, and the real limits of the overloaded ones.
    """
    allocations = _allocations_by_cell(vms)

    feasible_pms = []
    overloads = []
    for pm in pms:
        raised_cells = tuple(dict(capacity) for capacity in pm.cells)
        for cell, capacity in enumerate(pm.cells):
            for resource, limit in capacity.items():
                amount = allocations[pm.id, cell][resource]
                if amount > limit:
                    raised_cells[cell][resource] = amount
                    overloads.append(_overload(pm, cell, resource, amount))
        feasible_pms.append(replace(pm, cells=raised_cells))
    return feasible_pms, overloads


def _allocations_by_cell(vms: Sequence[VM]) -> defaultdict[tuple[str, int], Counter[str]]:
    """Return the total demand on each resource, by host and cell."""
    allocations = defaultdict[tuple[str, int], Counter[str]](Counter)
    for vm in vms:
        for cell in vm.cells:
            allocations[vm.pm, cell].update(vm.per_cell)
    return allocations


def _overload(pm: PM, cell: int, resource: str, amount: int) -> Overload:
    limit = pm.cells[cell][resource]
    place = f"{pm.id} node {cell}" if len(pm.cells) > 1 else pm.id

    description = f"{place} allocates {amount_text(resource, amount)} but has {amount_text(resource, limit)}"
    if resource == "cpu":
        description += " (if that is intended, give the ratio with --overcommit)"
    return Overload(pm.id, resource, limit, description, cell)
