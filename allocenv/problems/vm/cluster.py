"""Cluster snapshot for VM rescheduling: validated once, then stored as arrays.

A machine (PM) has up to K cells (NUMA nodes or GPUs) with C resources each, and P host-level resources
(extended resources). A VM takes equal parts of `nodes` cells of one machine (1: single-NUMA, 2: double-NUMA,
0: none) and some of the host-level resources. Its variant is the choice of cells.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations
from math import comb

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.vm.placement_rules import Overload, PlacementRule

INT_MAX = 2**31 - 1
MAX_VARIANTS = 512
MAX_COST = 1e9

# vCPUs that hosts may sell for each core: as the user states it, or as inferred for each cluster of hosts, by name.
Overcommit = float | Mapping[str, float] | None


@dataclass(frozen=True)
class PM:
    """A physical machine as read from a snapshot. Amounts are in millicores, MiB and milli-GPUs."""

    id: str
    cells: tuple[Mapping[str, int], ...]
    per_host: Mapping[str, int] = field(default_factory=dict)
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
    per_host: Mapping[str, int] = field(default_factory=dict)  # demand on host-level resources
    movable: bool = True
    cost: float = 1.0
    may_run_on: frozenset[str] | None = None  # machine ids; None: any
    type: str = ""
    pin_reason: str = ""  # why it (or any VM of its inactive machine) may not move, worded to follow "3 VMs"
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
    pin_reasons: Mapping[str, str] = field(default_factory=dict)  # VM id -> why it may not move
    owner_of: Mapping[str, str] = field(default_factory=dict)  # pod -> the controller that makes its successors
    budget_of: Mapping[str, str] = field(default_factory=dict)  # VM id -> disruption budget
    budget_limits: Mapping[str, int] = field(default_factory=dict)  # budget -> VMs that may move at once
    waiting: tuple[Waiting, ...] = ()
    with_placeholders: "Cluster | None" = (
        None  # the same cluster with a placeholder PM per waiting VM; see `objective.py`
    )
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
            for name in rule.counted:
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

    def subcluster(self, pms: IntArray | LongArray) -> "Cluster":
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
            "allowed": self.allowed[:, pms], "bin_of": index[self.bin_of[vms]], "waiting": (), "with_placeholders": None,
            "overloads": (), "hard_rules": (), "spreads": (), "replicas": (),
            "vm_types": tuple(self.vm_types[vm] for vm in vms) if self.vm_types else (),
            "price": self.price[pms] if len(self.price) else self.price,
        })  # fmt: skip

    def with_placement(self, bin_of: IntArray, variant_of: IntArray) -> "Cluster":
        """Return the same cluster with its VMs at other places. The caller must ensure that capacities hold."""
        values = {name: getattr(self, name) for name in self.__dataclass_fields__}
        return Cluster(**{**values, "bin_of": bin_of.astype(np.int32), "variant_of": variant_of.astype(np.int32)})

    def after_moves(self, moves: Iterable[tuple[int, int, int]]) -> "Cluster":
        """Return the cluster after legal moves (VM, machine, variant)."""
        bin_of = self.bin_of.copy()
        variant_of = self.variant_of.copy()
        for vm, pm, variant in moves:
            bin_of[vm] = pm
            variant_of[vm] = variant
        return self.with_placement(bin_of, variant_of)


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
        rules.append(PlacementRule(name, members, part_of, members, max_neighbours=int(cluster.group_limit[group]) - 1))
    return rules
