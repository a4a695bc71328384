"""A snapshot of a cluster: the records that readers produce, and the arrays that everything else uses.

A physical machine (PM) has up to K cells (NUMA nodes or GPUs) with C resources each, and P host-level resources. That
makes R = K * C + P rows of capacity. A VM takes equal parts of some cells of one machine (one for a single-NUMA VM, two
for a double-NUMA VM, or none), and some of the host-level resources. Its variant is the choice of cells.

Further axes: M VMs, N machines, S shapes (sizes of VMs), V variants and G anti-affinity groups.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import combinations
from math import comb

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.vm.cluster.placement_rules import Overload, PlacementRule
from allocenv.problems.vm.cluster.workload import PodSize, Workload, amount_of, typical_sizes
from allocenv.utils.notes import Note

INT_MAX = 2**31 - 1
MAX_VARIANTS = 512
MAX_COST = 1e9
NO_GROUP = -1

#: The vCPUs that hosts may allocate per core: one user-specified ratio, or an inferred ratio per named host cluster.
Overcommit = float | Mapping[str, float] | None

#: A migration: (VM, machine, variant)
type Move = tuple[int, int, int]


@dataclass(frozen=True)
class PM:
    """A physical machine as read from a snapshot. Amounts are in millicores, MiB and milli-GPUs."""

    id: str
    cells: tuple[Mapping[str, int], ...]  # the capacity of each cell
    per_host: Mapping[str, int] = field(default_factory=dict)  # the capacity of host-level resources
    active: bool = True  # an inactive machine keeps its VMs, accepts no others and does not count in the objective
    rack: str = ""
    price: float = 0.0  # per hour; 0 if unknown
    domains: Mapping[str, str] = field(default_factory=dict)  # further topology key -> its domain; default: its own


@dataclass(frozen=True)
class VM:
    """A virtual machine or pod as read from a snapshot."""

    id: str
    pm: str
    cells: tuple[int, ...]  # the cells that it takes on its machine; may be empty
    per_cell: Mapping[str, int]  # its demand on each of these cells
    per_host: Mapping[str, int] = field(default_factory=dict)  # its demand for host-level resources
    movable: bool = True
    cost: float = 1.0  # the migration cost
    may_run_on: frozenset[str] | None = None  # machine ids; None for any machine
    type: str = ""
    pin_reason: str = ""  # why it is immovable or its machine is inactive, phrased to follow "3 VMs"
    budget: str = ""  # the name of its disruption budget


@dataclass(frozen=True)
class Group:
    """A hard anti-affinity group: at most `limit` of its members may share one host, rack or other domain."""

    members: tuple[str, ...]  # VM ids
    scope: str = "host"  # or "rack", or a key of `PM.domains`
    limit: int = 1
    id: str = ""


# The two ways in which a pod of Kubernetes moves.
EVICTION = "eviction"  # it ends, and its owner creates another
LIVE_MIGRATION = "live migration"  # the KubeVirt virtual machine in it keeps running


@dataclass(frozen=True)
class Owner:
    """The controller of a pod, such as a ReplicaSet or a virtual machine."""

    name: str
    method: str  # how its pods move: EVICTION or LIVE_MIGRATION


@dataclass(frozen=True)
class Waiting:
    """A VM that is not running on any machine yet, such as a pending Kubernetes pod."""

    vm: VM  # its `pm` is ""
    priority: int = 0
    reason: str = ""  # why migrating other VMs cannot help; empty if it may help
    retried: bool = True  # whether its scheduler will retry; if not, it is planned for only on explicit request


@dataclass(frozen=True)
class PriorityLevel:
    """The waiting VMs that count the same in the objective `pending`; see `pending.py`."""

    resource: str  # the host-level resource of which each of their placeholders offers one chunk
    chunk: int
    weight: int  # what one of these VMs counts


@dataclass(frozen=True)
class Gang:
    """Waiting VMs that start only if enough of them get a machine."""

    name: str
    vms: tuple[str, ...]  # the ids of the members that can be planned for
    n_needed: int  # how many of them have to start, besides the members that run already
    scheduler: str = ""  # if set, its queues may hold the gang back, so no VM is moved to make room for it


@dataclass(frozen=True, eq=False)
class Cluster:
    """A snapshot as arrays. Create it with `builder.build_cluster`, which validates the records.

    Fields with `compare=False` are not part of the instance's fingerprint. The order of the other fields matters.
    """

    source: str = field(compare=False)  # the file that it was read from
    cell_resources: tuple[str, ...]  # C names
    host_resources: tuple[str, ...]  # P names
    n_cells: int  # K
    pm_ids: tuple[str, ...]
    vm_ids: tuple[str, ...]

    # Machines
    capacity: IntArray  # [R, N]  resource c of cell k is row k * C + c; the host-level resources follow
    active: BoolArray  # [N]
    rack_of: IntArray  # [N]

    # Shapes
    shape_nodes: IntArray  # [S]  the number of cells that the shape takes
    shape_demand: IntArray  # [S, C + P]  per cell, then host-level

    # VMs
    shape_of: IntArray  # [M]
    bin_of: IntArray  # [M]  the VM's machine
    variant_of: IntArray  # [M]
    movable: BoolArray  # [M]  the snapshot's own flag; see `can_move`
    cost: Array  # [M] float32

    # Constraints
    class_of: IntArray  # [M]  the VM's row of `allowed`
    allowed: BoolArray  # [classes, N]  permitted machines; row 0 permits all
    group_of: IntArray  # [M, groups per VM]  padded with NO_GROUP
    group_scope: IntArray  # [G]  the row of `domains`: 0 for host, 1 for rack
    group_limit: IntArray  # [G]
    group_names: tuple[str, ...] = ()
    further_domains: tuple[IntArray, ...] = field(default=(), compare=False)  # like `rack_of`, for each further scope

    # Optional data that only some formats provide
    vm_types: tuple[str, ...] = ()
    pin_reasons: Mapping[str, str] = field(default_factory=dict)  # VM id -> why it may not move
    owner_of: Mapping[str, str] = field(default_factory=dict)  # pod -> the controller that creates its replacement
    budget_of: Mapping[str, str] = field(default_factory=dict)  # VM id -> its disruption budget
    budget_limits: Mapping[str, int] = field(default_factory=dict)  # budget -> how many VMs may move at once
    waiting: tuple[Waiting, ...] = ()
    with_placeholders: Cluster | None = None  # the same cluster with its waiting VMs on placeholders: `pending.py`
    priority_levels: tuple[PriorityLevel, ...] = field(default=(), compare=False)  # of placeholders; highest first
    notes: tuple[Note, ...] = ()  # what its reader has left out or assumed
    disks: Mapping[str, int] = field(default_factory=dict)  # VM id -> GiB of disks that a migration may have to copy
    preferences: tuple[PlacementRule, ...] = ()  # a plan may break these, but must say so
    price: Array = field(default_factory=lambda: np.zeros(0))  # [N] per hour; empty if unknown
    overcommit: Overcommit = field(default=None, compare=False)  # the ratio applied when reading the hosts
    format: str = field(default="", compare=False)  # the source file's format
    # Machine id -> the largest unconstrained VM that it accepts, in millicores. Defaults to all of its cores.
    largest_vm: Mapping[str, int] = field(default_factory=dict)
    workload: Workload | None = field(default=None, compare=False)  # replaces its own pods in `typical_pods`

    # Used only by the planner
    overloads: tuple[Overload, ...] = field(default=(), compare=False)
    hard_rules: tuple[PlacementRule, ...] = field(default=(), compare=False)  # includes every violated rule
    spreads: tuple[PlacementRule, ...] = field(default=(), compare=False)  # the planner checks them move by move
    replicas: tuple[tuple[str, ...], ...] = field(default=(), compare=False)  # VMs to keep on at least two machines
    gpu_models: Mapping[str, str] = field(default_factory=dict, compare=False)  # machine id -> the model that VMs keep
    gangs: tuple[Gang, ...] = field(default=(), compare=False)
    pending_affinities: tuple[PlacementRule, ...] = field(default=(), compare=False)  # checked as waiting VMs start
    owners: Mapping[str, Owner] = field(default_factory=dict, compare=False)  # by pod; `owner_of` has only their uids
    tightened: tuple[str, ...] = field(default=(), compare=False)  # rules that are stricter here than in reality
    tightened_vms: frozenset[str] = field(default=frozenset(), compare=False)  # the VMs that those rules confine

    # Only for plans. These are no part of the fingerprint, so that they can change without making a stored run stale.
    plan_notes: tuple[Note, ...] = field(default=(), compare=False)  # what carrying out a plan takes for granted
    memory_reserve: float | None = field(default=None, compare=False)  # the fraction of each host's that VMs leave
    stopped_vms: Mapping[str, tuple[str, ...]] = field(default_factory=dict, compare=False)  # left out; by machine id
    hostnames: Mapping[str, str] = field(default_factory=dict, compare=False)  # node -> its kubernetes.io/hostname

    @property
    def n_pms(self) -> int:
        return len(self.pm_ids)

    @property
    def n_vms(self) -> int:
        return len(self.vm_ids)

    @property
    def n_cell_rows(self) -> int:
        """The number of rows of `capacity` that belong to cells, K * C."""
        return self.n_cells * len(self.cell_resources)

    @property
    def row_names(self) -> tuple[str, ...]:
        """The resource of each row of `capacity`."""
        return self.cell_resources * self.n_cells + self.host_resources

    @property
    def cell_word(self) -> str:
        """The word for a cell in messages."""
        return "GPU" if self.cell_resources == ("gpu",) else "node"

    @property
    def domains(self) -> IntArray:
        """The domain of each machine in each scope of groups, [scopes, N]: itself, its rack, and any further ones."""
        return np.stack([np.arange(self.n_pms), self.rack_of, *self.further_domains], dtype=np.int32)

    @cached_property
    def variants(self) -> tuple[tuple[tuple[int, ...], ...], ...]:
        """The cells of each variant, indexed by [cells taken][variant]. Empty where they would exceed MAX_VARIANTS."""
        variants = []
        for n_taken in range(self.n_cells + 1):
            too_many = comb(self.n_cells, n_taken) > MAX_VARIANTS
            variants.append(() if too_many else tuple(combinations(range(self.n_cells), n_taken)))
        return tuple(variants)

    @cached_property
    def n_variants(self) -> IntArray:
        """The number of variants of each shape, [S]."""
        return np.array([len(self.variants[n_taken]) for n_taken in self.shape_nodes], np.int32)

    @cached_property
    def demand(self) -> IntArray:
        """The resource demand of each shape and variant, [S, V, R]."""
        width = len(self.cell_resources)
        demand = np.zeros((len(self.shape_nodes), self.n_variants.max(initial=1), len(self.capacity)), np.int32)

        for shape, n_taken in enumerate(self.shape_nodes):
            per_cell = self.shape_demand[shape, :width]
            per_host = self.shape_demand[shape, width:]
            for variant, cells in enumerate(self.variants[n_taken]):
                for cell in cells:
                    demand[shape, variant, cell * width : (cell + 1) * width] = per_cell
                demand[shape, variant, self.n_cell_rows :] = per_host
        return demand

    @cached_property
    def used(self) -> LongArray:
        """The resources in use on each machine, [R, N]."""
        used = np.zeros(self.capacity.shape, np.int64)
        for row, amounts in zip(used, self.demand[self.shape_of, self.variant_of].T, strict=True):
            np.add.at(row, self.bin_of, amounts.astype(np.int64))  # `add.at` is much faster in one dimension
        return used

    @cached_property
    def can_move(self) -> BoolArray:
        """Whether each VM may move, [M]. VMs on inactive machines may not."""
        mask: BoolArray = self.movable & self.active[self.bin_of]
        return mask

    @cached_property
    def typical_pods(self) -> Workload:
        """The pods that `fill` makes room for: `workload`, or else the commonest of its running and pending pods."""
        if self.workload is not None:
            return self.workload

        counts = self.count_sizes()
        resources = (self.cell_resources, self.host_resources)
        return typical_sizes({size: count for size, count in counts.items() if amount_of(size, *resources) > 0})

    def count_sizes(self) -> Counter[PodSize]:
        """Return how many VMs there are of each size. Waiting VMs count, unless no room would let them run."""
        counts = Counter(self._size_of(entry.vm) for entry in self.waiting if not entry.reason)
        shapes, n_vms = np.unique(self.shape_of, return_counts=True)
        for shape, count in zip(shapes.tolist(), n_vms.tolist(), strict=True):
            counts[PodSize(int(self.shape_nodes[shape]), tuple(self.shape_demand[shape].tolist()))] += count
        return counts

    def _size_of(self, vm: VM) -> PodSize:
        per_cell = [vm.per_cell.get(resource, 0) for resource in self.cell_resources]
        per_host = [vm.per_host.get(resource, 0) for resource in self.host_resources]
        return PodSize(len(vm.cells) if any(per_cell) else 0, (*per_cell, *per_host))

    @cached_property
    def vm_index(self) -> dict[str, int]:
        """The index of each VM, by its id."""
        return {vm_id: vm for vm, vm_id in enumerate(self.vm_ids)}

    @cached_property
    def spreads_of(self) -> dict[int, list[PlacementRule]]:
        """The spread rules in which each VM counts as a neighbour, keyed by VM index."""
        rules: dict[int, list[PlacementRule]] = {}
        for rule in self.spreads:
            for vm_id in rule.neighbour_vms:
                if vm_id not in rule.daemon_hosts:
                    rules.setdefault(self.vm_index[vm_id], []).append(rule)
        return rules

    @property
    def resource_schema(self) -> tuple[int, tuple[str, ...], tuple[str, ...], tuple[PriorityLevel, ...]]:
        """What the rows of `capacity` mean. An objective compiled for one cluster suits all with the same schema."""
        return self.n_cells, self.cell_resources, self.host_resources, self.priority_levels

    def describe_resources(self) -> str:
        """Return the `resource_schema` in words."""
        placeholder_resources = [level.resource for level in self.priority_levels]
        names = [name for name in self.cell_resources + self.host_resources if name not in placeholder_resources]
        text = f"{', '.join(names)} on {self.n_cells} NUMA node(s)"
        if not self.priority_levels:
            return text

        weights = ", ".join(str(level.weight) for level in self.priority_levels)
        return f"{text}, and up to {self.priority_levels[0].chunk - 1} pending VMs with the weights {weights}"

    def row_of(self, resource: str, cell: int = 0) -> int:
        """Return the row of `capacity` that holds a resource of the cell, or a host-level resource."""
        return self.row_names.index(resource, cell * len(self.cell_resources))

    def cells_of(self, vm: int, variant: int) -> tuple[int, ...]:
        """Return the cells that the VM takes as `variant`."""
        return self.variants[int(self.shape_nodes[self.shape_of[vm]])][variant]

    def variant_demands(self, vm: int) -> IntArray:
        """Return the VM's resource demand for each of its variants, [its variants, R]."""
        shape = self.shape_of[vm]
        return self.demand[shape, : self.n_variants[shape]]

    def machines_by_vm(self, bin_of: IntArray) -> dict[str, str]:
        """Return a placement [M] as VM id -> machine id."""
        return {vm_id: self.pm_ids[pm] for vm_id, pm in zip(self.vm_ids, bin_of.tolist(), strict=True)}

    def subcluster(self, pms: IntArray | LongArray, vms: LongArray | None = None) -> Cluster:
        """Return these machines and their VMs as a cluster without waiting VMs. It keeps the same typical pods."""
        new_index = np.full(self.n_pms, -1, np.int32)
        new_index[pms] = np.arange(len(pms))
        if vms is None:  # a caller with many parts finds the VMs of all in one pass
            vms = np.flatnonzero(new_index[self.bin_of] >= 0)
        rack_of, *further_domains = (_renumbered(row[pms]) for row in (self.rack_of, *self.further_domains))

        return replace(
            self,
            pm_ids=tuple(self.pm_ids[pm] for pm in pms),
            capacity=self.capacity[:, pms],
            active=self.active[pms],
            rack_of=rack_of,
            further_domains=tuple(further_domains),
            allowed=self.allowed[:, pms],
            price=self.price[pms] if len(self.price) else self.price,
            vm_ids=tuple(self.vm_ids[vm] for vm in vms),
            shape_of=self.shape_of[vms],
            bin_of=new_index[self.bin_of[vms]],
            variant_of=self.variant_of[vms],
            movable=self.movable[vms],
            cost=self.cost[vms],
            class_of=self.class_of[vms],
            group_of=self.group_of[vms],
            vm_types=tuple(self.vm_types[vm] for vm in vms) if self.vm_types else (),
            waiting=(),
            with_placeholders=None,
            workload=self.typical_pods,
            overloads=(),
            hard_rules=(),
            spreads=(),
            replicas=(),
            gangs=(),
            pending_affinities=(),
        )

    def truncated(self, max_vms: int) -> Cluster:
        """Return as many of the first machines as hold at most `max_vms` VMs together."""
        if self.n_vms <= max_vms:
            return self
        return self.subcluster(np.flatnonzero(np.bincount(self.bin_of).cumsum() <= max_vms))

    def with_placement(self, bin_of: IntArray, variant_of: IntArray) -> Cluster:
        """Return the same cluster with its VMs placed as given, [M] each. The caller must ensure that they fit."""
        return replace(self, bin_of=bin_of.astype(np.int32), variant_of=variant_of.astype(np.int32))

    def after_moves(self, moves: Iterable[Move]) -> Cluster:
        """Return the cluster after these moves, which must be legal."""
        bin_of = self.bin_of.copy()
        variant_of = self.variant_of.copy()
        for vm, pm, variant in moves:
            bin_of[vm] = pm
            variant_of[vm] = variant
        return self.with_placement(bin_of, variant_of)


def _renumbered(labels: IntArray) -> IntArray:
    """Return the labels as numbers from 0, without gaps."""
    _, numbers = np.unique(labels, return_inverse=True)
    return numbers.astype(np.int32)


def broken_groups(cluster: Cluster) -> list[PlacementRule]:
    """Return, as rules, the anti-affinity groups that have too many members on some host or rack."""
    vms, columns = np.nonzero(cluster.group_of >= 0)
    groups = cluster.group_of[vms, columns]
    domains_by_scope = cluster.domains
    domains = domains_by_scope[cluster.group_scope[groups], cluster.bin_of[vms]]

    # Count the members for each pair of a group and a domain.
    pairs, n_members = np.unique(groups.astype(np.int64) * cluster.n_pms + domains, return_counts=True)
    group_of_pair = pairs // cluster.n_pms
    broken = np.unique(group_of_pair[n_members > cluster.group_limit[group_of_pair]])

    rules = []
    for group in broken:
        scope = cluster.group_scope[group]
        kind = "anti-affinity over racks" if scope else "anti-affinity"
        members = tuple(cluster.vm_ids[vm] for vm in vms[groups == group])
        rule = PlacementRule(
            name=f"{kind} ({cluster.group_names[group]})",
            vms=members,
            domain_of=dict(zip(cluster.pm_ids, map(str, domains_by_scope[scope]), strict=True)),
            neighbour_vms=members,
            max_neighbours=int(cluster.group_limit[group]) - 1,
        )
        rules.append(rule)
    return rules
