"""Validating a snapshot's records and converting them to a `Cluster`."""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from itertools import combinations
from math import comb
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.problems.vm.cluster.cluster import INT_MAX, MAX_COST, MAX_VARIANTS, NO_GROUP, PM, VM, Cluster, Group
from allocenv.utils.errors import InputError


class ClusterError(InputError):
    """An inconsistent snapshot. The message names the file, the field, its value and what was expected."""


class _Schema(NamedTuple):
    """The cells and resources of a cluster's machines."""

    n_cells: int
    cell_resources: tuple[str, ...]
    host_resources: tuple[str, ...]


class _VMArrays(NamedTuple):
    """The fields of `Cluster` that give the sizes and places of the VMs."""

    shape_nodes: IntArray
    shape_demand: IntArray
    shape_of: IntArray
    bin_of: IntArray
    variant_of: IntArray


def build_cluster(
    source: str,
    pms: Sequence[PM],
    vms: Sequence[VM],
    groups: Sequence[Group] = (),
    budgets: Mapping[str, int] | None = None,
) -> Cluster:
    """Validate the records of a snapshot and convert them to arrays.

    Args:
        source: the name of the snapshot in error messages, usually its file.
        pms: the machines.
        vms: the VMs that run on them.
        groups: hard anti-affinity groups.
        budgets: how many VMs of each disruption budget may move at once.

    Raises:
        ClusterError: there are no machines or no resources; an id is duplicated; a machine, cell, resource or group
            member is unknown; an amount is negative or too large; or a machine is over its capacity.
    """
    if not pms:
        raise ClusterError(source, "PMs", 0, "at least one physical machine")
    pm_index = _index_ids(source, "PM id", [pm.id for pm in pms])
    vm_index = _index_ids(source, "VM id", [vm.id for vm in vms])

    schema = _schema_of(source, pms)
    capacity = _build_capacity(source, pms, schema)
    vm_arrays = _build_vm_arrays(source, vms, pms, pm_index, schema)
    class_of, allowed = _build_classes(source, vms, pm_index)

    further_keys = list(dict.fromkeys(key for pm in pms for key in pm.domains))
    scopes = ["host", "rack", *further_keys]
    prices = [pm.price for pm in pms]

    cluster = Cluster(
        source=source,
        cell_resources=schema.cell_resources,
        host_resources=schema.host_resources,
        n_cells=schema.n_cells,
        pm_ids=tuple(pm_index),
        vm_ids=tuple(vm_index),
        capacity=capacity,
        active=np.array([pm.active for pm in pms]),
        rack_of=_number_domains([pm.rack for pm in pms]),
        further_domains=tuple(_number_domains([pm.domains.get(key, pm.id) for pm in pms]) for key in further_keys),
        shape_nodes=vm_arrays.shape_nodes,
        shape_demand=vm_arrays.shape_demand,
        shape_of=vm_arrays.shape_of,
        bin_of=vm_arrays.bin_of,
        variant_of=vm_arrays.variant_of,
        movable=np.array([vm.movable for vm in vms], np.bool_),
        cost=_build_costs(source, vms),
        class_of=class_of,
        allowed=allowed,
        group_of=_build_memberships(source, groups, vm_index, scopes),
        group_scope=np.array([scopes.index(group.scope) for group in groups], np.int32),
        group_limit=np.array([group.limit for group in groups], np.int32),
        group_names=tuple(group.id or f"group {i}" for i, group in enumerate(groups)),
        vm_types=tuple(vm.type for vm in vms),
        pin_reasons=_collect_pin_reasons(vms, pms),
        budget_of={vm.id: vm.budget for vm in vms if vm.budget},
        budget_limits=budgets or {},
        price=np.array(prices if any(prices) else []),
    )
    _validate_capacity(cluster)
    return cluster


def _index_ids(source: str, field: str, ids: Sequence[str]) -> dict[str, int]:
    """Return the index of each id. Ids must be unique and non-empty."""
    index: dict[str, int] = {}
    for i, name in enumerate(ids):
        if not name:
            raise ClusterError(source, field, name, "a non-empty id")
        if name in index:
            raise ClusterError(source, field, name, f"unique ids; {ids.count(name)} records have this one")
        index[name] = i
    return index


def _number_domains(names: Sequence[str]) -> IntArray:
    """Return the index of each machine's domain, [N], in order of first appearance."""
    index: dict[str, int] = {}
    return np.array([index.setdefault(name, len(index)) for name in names], np.int32)


def _schema_of(source: str, pms: Sequence[PM]) -> _Schema:
    cell_resources = _resource_names(cell for pm in pms for cell in pm.cells)
    host_resources = _resource_names(pm.per_host for pm in pms)
    if not cell_resources and not host_resources:
        raise ClusterError(source, "PMs", "no resource", "machines that offer something, such as cpu")
    return _Schema(max(len(pm.cells) for pm in pms), cell_resources, host_resources)


def _resource_names(capacities: Iterable[Mapping[str, int]]) -> tuple[str, ...]:
    """Return the resource names: cpu and memory first, then the others in alphabetical order."""
    names = {name for capacity in capacities for name in capacity}
    return tuple(sorted(names, key=lambda name: (name != "cpu", name != "memory", name)))


def _validate_amounts(source: str, owner: str, amounts: Mapping[str, int], resources: Sequence[str]) -> list[int]:
    """Return the amount of each of the resources, or 0 where it is missing."""
    values = []
    for resource in resources:
        amount = amounts.get(resource, 0)
        if not isinstance(amount, int | np.integer) or not 0 <= amount <= INT_MAX:
            raise ClusterError(source, f"{owner}: {resource}", amount, f"a whole number from 0 to {INT_MAX}")
        values.append(int(amount))
    return values


def _build_capacity(source: str, pms: Sequence[PM], schema: _Schema) -> IntArray:
    """Return `Cluster.capacity`. Cells that a machine lacks have a capacity of 0."""
    n_cell_rows = schema.n_cells * len(schema.cell_resources)
    capacity = np.zeros((n_cell_rows + len(schema.host_resources), len(pms)), np.int32)

    for i, pm in enumerate(pms):
        per_cell = []
        for k, cell in enumerate(pm.cells):
            per_cell += _validate_amounts(source, f"PM {pm.id}: cell {k}", cell, schema.cell_resources)
        capacity[: len(per_cell), i] = per_cell
        capacity[n_cell_rows:, i] = _validate_amounts(source, f"PM {pm.id}", pm.per_host, schema.host_resources)
    return capacity


def _build_vm_arrays(
    source: str, vms: Sequence[VM], pms: Sequence[PM], pm_index: Mapping[str, int], schema: _Schema
) -> _VMArrays:
    """Group the VMs into shapes, and find the machine and variant of each."""
    shape_index: dict[tuple[int, ...], int] = {}  # (number of cells, *demand) -> shape
    shape_and_variant_cache: dict[Hashable, tuple[int, int]] = {}  # most VMs are alike, so few need validating
    shape_of = []
    bin_of = []
    variant_of = []

    for vm in vms:
        if vm.pm not in pm_index:
            raise ClusterError(source, f"VM {vm.id}: host", vm.pm, "the id of a PM of the cluster")
        pm = pm_index[vm.pm]
        n_host_cells = len(pms[pm].cells)

        key = (n_host_cells, vm.cells, tuple(vm.per_cell.items()), tuple(vm.per_host.items()))
        if key not in shape_and_variant_cache:
            cells, demand = _validate_vm(source, vm, n_host_cells, schema)
            shape = shape_index.setdefault((len(cells), *demand), len(shape_index))
            variant = list(combinations(range(schema.n_cells), len(cells))).index(cells)
            shape_and_variant_cache[key] = shape, variant

        shape, variant = shape_and_variant_cache[key]
        shape_of.append(shape)
        bin_of.append(pm)
        variant_of.append(variant)

    n_resources = len(schema.cell_resources) + len(schema.host_resources)
    shapes = np.array(list(shape_index), np.int64).reshape(-1, 1 + n_resources)
    return _VMArrays(
        shape_nodes=shapes[:, 0].astype(np.int32),
        shape_demand=shapes[:, 1:].astype(np.int32),
        shape_of=np.array(shape_of, np.int32),
        bin_of=np.array(bin_of, np.int32),
        variant_of=np.array(variant_of, np.int32),
    )


def _validate_vm(source: str, vm: VM, n_host_cells: int, schema: _Schema) -> tuple[tuple[int, ...], list[int]]:
    """Return the VM's cells in ascending order, and its demand: per cell, then host-level."""
    cells = tuple(sorted(vm.cells))
    if len(set(cells)) != len(cells) or not all(0 <= cell < n_host_cells for cell in cells):
        expected = f"distinct cells of {vm.pm}, 0 to {n_host_cells - 1}"
        raise ClusterError(source, f"VM {vm.id}: cells", list(vm.cells), expected)

    for resources, amounts in ((schema.cell_resources, vm.per_cell), (schema.host_resources, vm.per_host)):
        for name in amounts:
            if name not in resources:
                raise ClusterError(source, f"VM {vm.id}: resource", name, f"one of {', '.join(resources) or 'none'}")
    per_cell = _validate_amounts(source, f"VM {vm.id}", vm.per_cell, schema.cell_resources)
    per_host = _validate_amounts(source, f"VM {vm.id}", vm.per_host, schema.host_resources)

    if not any(per_cell):
        cells = ()  # otherwise it would fit on cells that do not exist

    n_variants = comb(schema.n_cells, len(cells))
    if n_variants > MAX_VARIANTS:
        expected = f"a choice of cells with at most {MAX_VARIANTS} ways, not {n_variants}"
        raise ClusterError(source, f"VM {vm.id}: cells", list(vm.cells), expected)
    return cells, per_cell + per_host


def _build_costs(source: str, vms: Sequence[VM]) -> Array:
    for vm in vms:
        if not 0 <= vm.cost <= MAX_COST:
            raise ClusterError(source, f"VM {vm.id}: cost", vm.cost, f"a number from 0 to {MAX_COST:g}")
    return np.array([vm.cost for vm in vms], np.float32)


def _build_classes(source: str, vms: Sequence[VM], pm_index: Mapping[str, int]) -> tuple[IntArray, BoolArray]:
    """Group the VMs by their permitted machines, and return `Cluster.class_of` and `Cluster.allowed`."""
    class_index: dict[frozenset[str] | None, int] = {None: 0}
    class_of = [class_index.setdefault(vm.may_run_on, len(class_index)) for vm in vms]

    allowed = np.ones((len(class_index), len(pm_index)), np.bool_)
    for permitted_ids, vm_class in class_index.items():
        if permitted_ids is None:
            continue
        unknown_ids = permitted_ids - pm_index.keys()
        if unknown_ids:
            raise ClusterError(source, "permitted hosts", min(unknown_ids), "the id of a PM of the cluster")
        allowed[vm_class] = False
        allowed[vm_class, [pm_index[pm_id] for pm_id in permitted_ids]] = True

    return np.array(class_of, np.int32), allowed


def _validate_group(source: str, label: str, group: Group, vm_index: Mapping[str, int], scopes: Sequence[str]) -> None:
    if group.scope not in scopes:
        raise ClusterError(source, f"{label}: scope", group.scope, " or ".join(map(repr, scopes)))
    if not 1 <= group.limit <= INT_MAX:
        raise ClusterError(source, f"{label}: limit", group.limit, f"from 1 to {INT_MAX}")
    for vm_id in group.members:
        if vm_id not in vm_index:
            raise ClusterError(source, f"{label}: member", vm_id, "the id of a VM")


def _build_memberships(
    source: str, groups: Sequence[Group], vm_index: Mapping[str, int], scopes: Sequence[str]
) -> IntArray:
    """Return `Cluster.group_of`."""
    memberships: list[list[int]] = [[] for _ in vm_index]
    for i, group in enumerate(groups):
        _validate_group(source, f"group {group.id or i}", group, vm_index, scopes)
        for vm_id in dict.fromkeys(group.members):
            memberships[vm_index[vm_id]].append(i)

    groups_per_vm = max(map(len, memberships), default=0)
    group_of = np.full((len(memberships), groups_per_vm), NO_GROUP, np.int32)
    for vm, vm_groups in enumerate(memberships):
        group_of[vm, : len(vm_groups)] = vm_groups
    return group_of


def _collect_pin_reasons(vms: Sequence[VM], pms: Sequence[PM]) -> dict[str, str]:
    """Return why each VM that may not move is pinned, by its id."""
    inactive = {pm.id for pm in pms if not pm.active}
    on_inactive = {vm.id: vm.pin_reason or "run on a cordoned or disabled machine" for vm in vms if vm.pm in inactive}
    immovable = {vm.id: vm.pin_reason or "are marked as not movable" for vm in vms if not vm.movable}
    return on_inactive | immovable


def _validate_capacity(cluster: Cluster) -> None:
    """Raise ClusterError if a machine is over its capacity. The message names the VM if one alone is too big."""
    overloads = np.argwhere(cluster.used > cluster.capacity)
    if len(overloads) == 0:
        return

    resource, pm = overloads[0]
    pm_id = cluster.pm_ids[pm]
    capacity = cluster.capacity[resource, pm]
    label = cluster.row_names[resource]
    if resource < cluster.n_cell_rows:
        label = f"cell {resource // len(cluster.cell_resources)}: {label}"

    vms = np.flatnonzero(cluster.bin_of == pm)
    demands = cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms], resource]
    if demands.max() > capacity:
        field = f"VM {cluster.vm_ids[vms[demands.argmax()]]}: {label}"
        raise ClusterError(cluster.source, field, int(demands.max()), f"at most what its host {pm_id} has, {capacity}")

    field = f"PM {pm_id}: {label}: used by its {len(vms)} VMs"
    raise ClusterError(cluster.source, field, int(cluster.used[resource, pm]), f"at most its total, {capacity}")
