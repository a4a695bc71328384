"""TODO."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations
from math import comb
from typing import Any

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.problems.vm.cluster import INT_MAX, MAX_COST, MAX_VARIANTS, PM, VM, Cluster, Group
from allocenv.utils.errors import InputError


class ClusterError(InputError):
    """An inconsistent snapshot. Names the file, the field, the value found and what was expected."""


def build_cluster(
    source: str,
    pms: Sequence[PM],
    vms: Sequence[VM],
    groups: Sequence[Group] = (),
    budgets: Mapping[str, int] | None = None,
) -> Cluster:
    """Validate the records of a snapshot and convert them to arrays.

    Args:
        budgets: how many VMs of each disruption budget may move at once.

    Raises:
        ClusterError: an empty cluster, machines without any resource, a duplicate id, an unknown machine, cell
            or resource, a negative or huge amount, a VM larger than its machine, a machine over its capacity,
            an unknown group member.
    """
    if not pms:
        raise ClusterError(source, "PMs", 0, "at least one physical machine")
    pm_index = _index(source, "PM id", [pm.id for pm in pms])
    vm_index = _index(source, "VM id", [vm.id for vm in vms])
    cell_resources = _resources([cell for pm in pms for cell in pm.cells])
    host_resources = _resources([pm.per_host for pm in pms])
    if not cell_resources and not host_resources:
        raise ClusterError(source, "PMs", "no resource", "machines that offer something, such as cpu")
    n_cells = max(len(pm.cells) for pm in pms)
    capacity = _capacity(source, pms, n_cells, cell_resources, host_resources)
    shapes: dict[tuple[int, ...], int] = {}
    kinds: dict[tuple[Any, ...], tuple[int, int]] = {}  # shape and variant: most VMs are of a few kinds
    kind_of, bin_of = [], []
    for vm in vms:
        if vm.pm not in pm_index:
            raise ClusterError(source, f"VM {vm.id}: host", vm.pm, "the id of a PM of the cluster")
        bin_of.append(pm := pm_index[vm.pm])
        kind = (len(pms[pm].cells), vm.cells, *vm.per_cell.items(), None, *vm.per_host.items())
        if kind not in kinds:
            cells, demand = _checked_vm(source, vm, len(pms[pm].cells), n_cells, cell_resources, host_resources)
            shape = shapes.setdefault((len(cells), *demand), len(shapes))
            kinds[kind] = (
                shape,
                next(i for i, one in enumerate(combinations(range(n_cells), len(cells))) if one == cells),
            )
        kind_of.append(kinds[kind])
    shape_of, variant_of = np.array(kind_of, np.int32).reshape(-1, 2).T.copy()
    table = np.array(list(shapes) or np.zeros((0, 1 + len(cell_resources) + len(host_resources))), np.int64)
    class_of, allowed = _classes(source, vms, pm_index)
    racks = {rack: i for i, rack in enumerate(dict.fromkeys(pm.rack for pm in pms))}
    cluster = Cluster(
        source=source,
        cell_resources=cell_resources,
        host_resources=host_resources,
        n_cells=n_cells,
        pm_ids=tuple(pm_index),
        vm_ids=tuple(vm_index),
        capacity=capacity,
        active=np.array([pm.active for pm in pms]),
        rack_of=np.array([racks[pm.rack] for pm in pms], np.int32),
        shape_nodes=table[:, 0].astype(np.int32),
        shape_demand=table[:, 1:].astype(np.int32),
        shape_of=shape_of,
        bin_of=np.array(bin_of, np.int32),
        variant_of=variant_of,
        movable=np.array([vm.movable for vm in vms], np.bool_),
        cost=_costs(source, vms),
        class_of=class_of,
        allowed=allowed,
        group_of=_memberships(source, groups, vm_index),
        group_scope=np.array([group.scope == "rack" for group in groups], np.int32),
        group_limit=np.array([group.limit for group in groups], np.int32),
        group_names=tuple(group.id or f"group {g}" for g, group in enumerate(groups)),
        vm_types=tuple(vm.type for vm in vms),
        pin_reasons=_stays(vms, pms, pm_index),
        budget_of={vm.id: vm.budget for vm in vms if vm.budget},
        budget_limits=budgets or {},
        price=np.array([pm.price for pm in pms] if any(pm.price for pm in pms) else []),
    )
    _expect_capacity(cluster)
    return cluster


def _stays(vms: Sequence[VM], pms: Sequence[PM], pm_index: Mapping[str, int]) -> dict[str, str]:
    """Return the reason why each immovable VM may not move, by VM id."""
    stays = {vm.id: vm.pin_reason or "are marked as not movable" for vm in vms if not vm.movable}
    off = {
        vm.id: vm.pin_reason or "run on a machine that takes no others" for vm in vms if not pms[pm_index[vm.pm]].active
    }
    return off | stays


def _index(source: str, what: str, ids: Sequence[str]) -> dict[str, int]:
    index: dict[str, int] = {}
    for i, name in enumerate(ids):
        if not name:
            raise ClusterError(source, what, name, "a non-empty id")
        if name in index:
            raise ClusterError(source, what, name, f"unique ids; {ids.count(name)} records are called so")
        index[name] = i
    return index


def _resources(offers: Iterable[Mapping[str, int]]) -> tuple[str, ...]:
    names = {name for offer in offers for name in offer}
    return tuple(sorted(names, key=lambda name: (name != "cpu", name != "memory", name)))


def _capacity(source: str, pms: Sequence[PM], n_cells: int, cell: tuple[str, ...], host: tuple[str, ...]) -> IntArray:
    out = np.zeros((n_cells * len(cell) + len(host), len(pms)), np.int64)
    for n, pm in enumerate(pms):
        for k, offer in enumerate(pm.cells):
            for c, name in enumerate(cell):
                out[k * len(cell) + c, n] = _amount(source, f"PM {pm.id}: cell {k}: {name}", offer.get(name, 0))
        for p, name in enumerate(host):
            out[n_cells * len(cell) + p, n] = _amount(source, f"PM {pm.id}: {name}", pm.per_host.get(name, 0))
    return out.astype(np.int32)


def _amount(source: str, what: str, found: int) -> int:
    if not isinstance(found, (int, np.integer)) or not 0 <= found <= INT_MAX:
        raise ClusterError(source, what, found, f"a whole number from 0 to {INT_MAX}")
    return int(found)


def _checked_vm(
    source: str, vm: VM, offered: int, most: int, cell: tuple[str, ...], host: tuple[str, ...]
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return the VM's cells and demand (per cell, then host-level). Its machine offers so many cells, any at `most`.

    A VM without demand on its cells takes no cell; otherwise it would fit on cells that do not exist.
    """
    where, cells = f"VM {vm.id}: cells", tuple(sorted(vm.cells))
    if len(set(cells)) != len(cells) or not all(0 <= k < offered for k in cells):
        raise ClusterError(source, where, list(vm.cells), f"distinct cells of {vm.pm}, 0 to {offered - 1}")
    for known, takes in ((cell, vm.per_cell), (host, vm.per_host)):
        for name in takes:
            if name not in known:
                raise ClusterError(source, f"VM {vm.id}: resource", name, f"one of {', '.join(known) or 'none'}")
    amounts = [
        *((name, vm.per_cell.get(name, 0)) for name in cell),
        *((name, vm.per_host.get(name, 0)) for name in host),
    ]
    demand = tuple(_amount(source, f"VM {vm.id}: {name}", amount) for name, amount in amounts)
    cells = cells if any(demand[: len(cell)]) else ()
    if (ways := comb(most, len(cells))) > MAX_VARIANTS:
        expected = f"a choice of cells with at most {MAX_VARIANTS} ways, not {ways}"
        raise ClusterError(source, where, list(vm.cells), expected)
    return cells, demand


def _costs(source: str, vms: Sequence[VM]) -> Array:
    for vm in vms:
        if not 0 <= vm.cost <= MAX_COST:
            raise ClusterError(source, f"VM {vm.id}: cost", vm.cost, f"a number from 0 to {MAX_COST:g}")
    return np.array([vm.cost for vm in vms], np.float32)


def _classes(source: str, vms: Sequence[VM], pm_index: Mapping[str, int]) -> tuple[IntArray, BoolArray]:
    """Group VMs into classes by their set of permitted machines. Class 0 may run anywhere."""
    classes: dict[frozenset[str] | None, int] = {None: 0}
    class_of = [classes.setdefault(vm.may_run_on, len(classes)) for vm in vms]
    allowed = np.ones((len(classes), len(pm_index)), np.bool_)
    for permitted, row in classes.items():
        if permitted is not None:
            unknown = permitted - pm_index.keys()
            if unknown:
                raise ClusterError(source, "permitted hosts", min(unknown), "the id of a PM of the cluster")
            allowed[row] = False
            allowed[row, [pm_index[name] for name in permitted]] = True
    return np.array(class_of, np.int32), allowed


def _memberships(source: str, groups: Sequence[Group], vm_index: Mapping[str, int]) -> IntArray:
    held: list[list[int]] = [[] for _ in vm_index]
    for g, group in enumerate(groups):
        if group.scope not in ("host", "rack"):
            raise ClusterError(source, f"group {group.id or g}: scope", group.scope, "'host' or 'rack'")
        if not 1 <= group.limit <= INT_MAX:
            raise ClusterError(source, f"group {group.id or g}: limit", group.limit, f"from 1 to {INT_MAX}")
        for name in dict.fromkeys(group.members):
            if name not in vm_index:
                raise ClusterError(source, f"group {group.id or g}: member", name, "the id of a VM")
            held[vm_index[name]].append(g)
    out = np.full((len(held), max(map(len, held), default=0)), -1, np.int32)
    for vm, mine in enumerate(held):
        out[vm, : len(mine)] = mine
    return out


def _expect_capacity(cluster: Cluster) -> None:
    over = np.argwhere(cluster.used > cluster.capacity)
    if len(over) == 0:
        return
    r, n = over[0]
    c = len(cluster.cell_resources)
    if r < cluster.n_cells * c:
        what = f"cell {r // c}: {cluster.cell_resources[r % c]}"
    else:
        what = cluster.host_resources[r - cluster.n_cells * c]
    holders = np.flatnonzero(cluster.bin_of == n)
    largest = max(holders, key=lambda m: cluster.demand[cluster.shape_of[m], cluster.variant_of[m], r])
    need = int(cluster.demand[cluster.shape_of[largest], cluster.variant_of[largest], r])
    if need > cluster.capacity[r, n]:
        raise ClusterError(
            cluster.source, f"VM {cluster.vm_ids[largest]}: {what}", need,
            f"at most what its host {cluster.pm_ids[n]} has, {cluster.capacity[r, n]}",
        )  # fmt: skip
    raise ClusterError(
        cluster.source, f"PM {cluster.pm_ids[n]}: {what}: used by its {len(holders)} VMs",
        int(cluster.used[r, n]), f"at most its total, {cluster.capacity[r, n]}",
    )  # fmt: skip
