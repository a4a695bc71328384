"""Cluster snapshot for VM rescheduling: validated once, then stored as arrays.

A machine (PM) has up to K cells (NUMA nodes or GPUs) with C resources each, and P host-level resources
(extended resources). A VM takes equal parts of `nodes` cells of one machine (1: single-NUMA, 2: double-NUMA,
0: none) and some of the host-level resources. Its variant is the choice of cells.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations
from math import comb
from typing import Any

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.vm.placement_rules import Overload, PlacementRule
from allocenv.utils.errors import InputError

INT_MAX = 2**31 - 1
MAX_VARIANTS = 512
MAX_COST = 1e9

# vCPUs that hosts may sell for each core: as the user states it, or as inferred for each cluster of hosts, by name.
Overcommit = float | Mapping[str, float] | None


class ClusterError(InputError):
    """An inconsistent snapshot. Names the file, the field, the value found and what was expected."""


@dataclass(frozen=True)
class PM:
    """A physical machine as read from a snapshot. Amounts are in millicores, MiB and milli-GPUs."""

    id: str
    cells: tuple[Mapping[str, int], ...]
    own: Mapping[str, int] = field(default_factory=dict)
    active: bool = True  # inactive machines keep their VMs, accept no others and are excluded from fragment rates
    rack: str = ""
    price: float = 0.0  # per hour; 0: unknown


@dataclass(frozen=True)
class VM:
    """A virtual machine (or pod) as read from a snapshot."""

    id: str
    pm: str
    cells: tuple[int, ...]  # cells of its machine; empty: none
    per_cell: Mapping[str, int]  # demand on each of these cells
    own: Mapping[str, int] = field(default_factory=dict)  # demand on host-level resources
    movable: bool = True
    cost: float = 1.0
    may_run_on: frozenset[str] | None = None  # machine ids; None: any
    type: str = ""
    stays: str = ""  # why it (or any VM of its inactive machine) may not move, worded to follow "3 VMs"
    budget: str = ""  # its disruption budget


@dataclass(frozen=True)
class Group:
    """Hard anti-affinity group: at most `limit` of its members may share one host (or one rack)."""

    members: tuple[str, ...]  # VM ids
    scope: str = "host"  # or "rack"
    limit: int = 1
    id: str = ""


@dataclass(frozen=True)
class Waiting:
    """A VM (or pod) that is not running on any machine yet."""

    vm: VM  # its machine is ""
    priority: int = 0
    reason: str = ""  # why migrating other VMs cannot help; empty: it may help
    retried: bool = True  # by its system; plans for others only if the objective `pending` is named


@dataclass(frozen=True, eq=False)
class Cluster:
    """A cluster snapshot as arrays. Build it with `build_cluster`, which validates the input."""

    source: str = field(compare=False)  # file it was read from; does not affect equality
    cell_resources: tuple[str, ...]  # C names
    host_resources: tuple[str, ...]  # P names
    n_cells: int  # K
    pm_ids: tuple[str, ...]
    vm_ids: tuple[str, ...]
    capacity: IntArray  # [K*C + P, N]  cell k's resource c is row k*C + c
    active: BoolArray  # [N]
    rack_of: IntArray  # [N]
    shape_nodes: IntArray  # [S]  number of cells the shape takes
    shape_demand: IntArray  # [S, C + P]  per cell, then host-level
    shape_of: IntArray  # [M]
    bin_of: IntArray  # [M]
    variant_of: IntArray  # [M]
    movable: BoolArray  # [M]  as the snapshot says; see `can_move`
    cost: Array  # [M] float32
    class_of: IntArray  # [M]  row of `allowed` for the VM
    allowed: BoolArray  # [classes, N]  permitted machines; row 0: all
    group_of: IntArray  # [M, max groups per VM]  or -1
    group_scope: IntArray  # [G]  0 host, 1 rack
    group_limit: IntArray  # [G]
    group_names: tuple[str, ...] = ()
    vm_types: tuple[str, ...] = ()
    stays: Mapping[str, str] = field(default_factory=dict)  # VM id -> why it may not move
    owner_of: Mapping[str, str] = field(default_factory=dict)  # pod -> the controller that makes its successors
    budget_of: Mapping[str, str] = field(default_factory=dict)  # VM id -> disruption budget
    budget_limits: Mapping[str, int] = field(default_factory=dict)  # budget -> VMs that may move at once
    waiting: tuple[Waiting, ...] = ()
    placing: "Cluster | None" = None  # the same cluster with a placeholder PM per waiting VM; see `objective.py`
    notes: tuple[str, ...] = ()  # notes on the snapshot for the operator
    disks: Mapping[str, int] = field(default_factory=dict)  # VM id -> GiB of disks that its migration may have to copy
    preferences: tuple[PlacementRule, ...] = ()  # plans may break them, but have to say so
    price: Array = field(default_factory=lambda: np.zeros(0))  # [N] per hour, or [0]: unknown
    overcommit: Overcommit = field(default=None, compare=False)  # the ratio with which hosts were read, if any
    format: str = field(default="", compare=False)  # of its file: see `readers.FORMATS`
    # Machine -> millicores of the largest VM without rules of its own that it takes; missing: one of all its cores.
    largest_vm: Mapping[str, int] = field(default_factory=dict)
    # Only plans use the remaining fields, so they are no part of an instance's identity.
    overloads: tuple[Overload, ...] = field(default=(), compare=False)
    hard_rules: tuple[PlacementRule, ...] = field(default=(), compare=False)  # at least those that are broken now
    spreads: tuple[PlacementRule, ...] = field(default=(), compare=False)  # judged move by move: see `plan/repair.py`
    replicas: tuple[tuple[str, ...], ...] = field(default=(), compare=False)  # VMs to keep on at least two machines
    tightened: tuple[str, ...] = field(default=(), compare=False)  # rules that are stricter here than in reality

    @property
    def n_pms(self) -> int:
        return len(self.pm_ids)

    @property
    def n_vms(self) -> int:
        return len(self.vm_ids)

    @cached_property
    def variants(self) -> tuple[tuple[tuple[int, ...], ...], ...]:
        """The cells of each variant, for 0..K nodes. Empty where there would be more than MAX_VARIANTS."""
        k = self.n_cells
        return tuple(tuple(combinations(range(k), n)) if comb(k, n) <= MAX_VARIANTS else () for n in range(k + 1))

    @cached_property
    def n_variants(self) -> IntArray:
        """The number of variants of each shape: [S]."""
        return np.array([len(self.variants[n]) for n in self.shape_nodes], np.int32)

    @cached_property
    def demand(self) -> IntArray:
        """The resource demand of each shape as each variant: [S, V, K*C + P]."""
        c, k = len(self.cell_resources), self.n_cells
        out = np.zeros((len(self.shape_nodes), self.n_variants.max(initial=1), self.capacity.shape[0]), np.int32)
        for shape, nodes in enumerate(self.shape_nodes):
            for v, cells in enumerate(self.variants[nodes]):
                for cell in cells:
                    out[shape, v, cell * c : (cell + 1) * c] = self.shape_demand[shape, :c]
                out[shape, v, k * c :] = self.shape_demand[shape, c:]
        return out

    @cached_property
    def used(self) -> LongArray:
        """The resources that VMs use on each machine: [K*C + P, N]."""
        out = np.zeros(self.capacity.shape, np.int64)
        np.add.at(out.T, self.bin_of, self.demand[self.shape_of, self.variant_of])
        return out

    @cached_property
    def can_move(self) -> BoolArray:
        """Mask of the VMs that may move [M]. VMs on inactive machines may not."""
        found: BoolArray = self.movable & self.active[self.bin_of]
        return found

    @cached_property
    def vm_index(self) -> dict[str, int]:
        """The index of each VM, by its id."""
        return {name: vm for vm, name in enumerate(self.vm_ids)}

    @cached_property
    def spreads_of(self) -> dict[int, list[PlacementRule]]:
        """The rules of `spreads` that count a VM, by its index."""
        rules: dict[int, list[PlacementRule]] = {}
        for rule in self.spreads:
            for name in rule.others:
                if name not in rule.daemons:
                    rules.setdefault(self.vm_index[name], []).append(rule)
        return rules

    @property
    def row_names(self) -> tuple[str, ...]:
        """The resource of each row of `capacity`."""
        return self.cell_resources * self.n_cells + self.host_resources

    def row_of(self, resource: str, cell: int = 0) -> int:
        """Return the row of `capacity` for a resource of the cell, or for a host-level one."""
        return self.row_names.index(resource, cell * len(self.cell_resources))

    def machines_by_vm(self, bin_of: IntArray) -> dict[str, str]:
        """Return a placement [M] as VM id -> machine id."""
        return {vm: self.pm_ids[pm] for vm, pm in zip(self.vm_ids, bin_of.tolist(), strict=True)}

    @property
    def cell_word(self) -> str:
        """The word for a cell in messages."""
        return "GPU" if self.cell_resources == ("gpu",) else "node"

    def cells_of(self, vm: int, variant: int) -> tuple[int, ...]:
        """Return the cells that the VM takes as the variant."""
        return self.variants[int(self.shape_nodes[self.shape_of[vm]])][variant]

    def part(self, pms: IntArray | LongArray) -> "Cluster":
        """Return the machines `pms` and their VMs as a cluster of its own. Waiting VMs are left out."""
        index = np.full(self.n_pms, -1, np.int32)
        index[pms] = np.arange(len(pms))
        vms = np.flatnonzero(index[self.bin_of] >= 0)
        racks = np.unique(self.rack_of[pms], return_inverse=True)[1].astype(np.int32)
        by_pm = {"capacity": self.capacity[:, pms], "active": self.active[pms], "rack_of": racks}
        by_vm = ("shape_of", "variant_of", "movable", "cost", "class_of", "group_of")
        values = {name: getattr(self, name) for name in self.__dataclass_fields__}
        return Cluster(**{
            **values, **by_pm, **{name: values[name][vms] for name in by_vm},
            "pm_ids": tuple(self.pm_ids[pm] for pm in pms), "vm_ids": tuple(self.vm_ids[vm] for vm in vms),
            "allowed": self.allowed[:, pms], "bin_of": index[self.bin_of[vms]], "waiting": (), "placing": None,
            "overloads": (), "hard_rules": (), "spreads": (), "replicas": (),
            "vm_types": tuple(self.vm_types[vm] for vm in vms) if self.vm_types else (),
            "price": self.price[pms] if len(self.price) else self.price,
        })  # fmt: skip

    def moved(self, bin_of: IntArray, variant_of: IntArray) -> "Cluster":
        """Return the same cluster with its VMs at other places. The caller must ensure that capacities hold."""
        values = {name: getattr(self, name) for name in self.__dataclass_fields__}
        return Cluster(**{**values, "bin_of": bin_of.astype(np.int32), "variant_of": variant_of.astype(np.int32)})

    def after(self, moves: Iterable[tuple[int, int, int]]) -> "Cluster":
        """Return the cluster after legal moves (VM, machine, variant)."""
        bin_of = self.bin_of.copy()
        variant_of = self.variant_of.copy()
        for vm, pm, variant in moves:
            bin_of[vm] = pm
            variant_of[vm] = variant
        return self.moved(bin_of, variant_of)


def broken_groups(cluster: Cluster) -> list[PlacementRule]:
    """Return the anti-affinity groups of which a host or rack holds too many members."""
    vms, slots = np.nonzero(cluster.group_of >= 0)
    groups = cluster.group_of[vms, slots]
    domain_of = np.stack([np.arange(cluster.n_pms), cluster.rack_of])  # by scope
    domains = domain_of[cluster.group_scope[groups], cluster.bin_of[vms]]
    places, counts = np.unique(groups.astype(np.int64) * cluster.n_pms + domains, return_counts=True)
    group_at = places // cluster.n_pms

    rules = []
    for group in np.unique(group_at[counts > cluster.group_limit[group_at]]):
        scope = cluster.group_scope[group]
        name = f"anti-affinity{' over racks' if scope else ''} ({cluster.group_names[group]})"
        members = tuple(cluster.vm_ids[vm] for vm in vms[groups == group])
        part_of = dict(zip(cluster.pm_ids, map(str, domain_of[scope]), strict=True))
        rules.append(PlacementRule(name, members, part_of, members, most=int(cluster.group_limit[group]) - 1))
    return rules


def full_names(names: Iterable[str], machines: Collection[str]) -> list[str]:
    """Return the names of machines as `machines` has them: with or without their domain, if only one fits."""

    def find(name: str) -> str:
        fitting = [pm for pm in machines if pm.startswith(f"{name}.") or name.startswith(f"{pm}.")]
        return fitting[0] if len(fitting) == 1 and name not in machines else name

    return list(dict.fromkeys(map(find, names)))


def cells_text(cells: Sequence[int]) -> str:
    """Format cells as `0` or `0+1`; an empty string if there are none."""
    return "+".join(map(str, cells))


def singular(reason: str) -> str:
    """Return the reason in the singular, to follow "1"."""
    verb, _, rest = reason.partition(" ")
    same = {"are": "is", "have": "has", "may": "may", "must": "must", "can": "can"}
    return f"{same.get(verb, f'{verb}s')} {rest.replace('their ', 'its ')}"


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
    host_resources = _resources([pm.own for pm in pms])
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
        kind = (len(pms[pm].cells), vm.cells, *vm.per_cell.items(), None, *vm.own.items())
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
        stays=_stays(vms, pms, pm_index),
        budget_of={vm.id: vm.budget for vm in vms if vm.budget},
        budget_limits=budgets or {},
        price=np.array([pm.price for pm in pms] if any(pm.price for pm in pms) else []),
    )
    _expect_capacity(cluster)
    return cluster


def _stays(vms: Sequence[VM], pms: Sequence[PM], pm_index: Mapping[str, int]) -> dict[str, str]:
    """Return the reason why each immovable VM may not move, by VM id."""
    stays = {vm.id: vm.stays or "are marked as not movable" for vm in vms if not vm.movable}
    off = {vm.id: vm.stays or "run on a machine that takes no others" for vm in vms if not pms[pm_index[vm.pm]].active}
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
            out[n_cells * len(cell) + p, n] = _amount(source, f"PM {pm.id}: {name}", pm.own.get(name, 0))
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
    for known, takes in ((cell, vm.per_cell), (host, vm.own)):
        for name in takes:
            if name not in known:
                raise ClusterError(source, f"VM {vm.id}: resource", name, f"one of {', '.join(known) or 'none'}")
    amounts = [*((name, vm.per_cell.get(name, 0)) for name in cell), *((name, vm.own.get(name, 0)) for name in host)]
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
