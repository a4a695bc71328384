"""Objectives of VM rescheduling: fragment rates of chunk sizes, emptied machines, balanced load, and mixtures.

The X-core fragment rate is the share of free cores that no X-core VM can use:
`FR_X = 1 - X * chunks / free`, where `chunks` counts the X-core VMs that would still fit (VMR2L,
EuroSys 2025, section 3). Moving VMs keeps `free` constant, so a lower rate means more chunks, and every
objective here is a constant minus a sum over machines. Search and exact solvers rely on this. `worth_of` defines what a
chunk, an emptied machine and a move are worth, for the environment, the searches and the solvers.

The imbalance is the variance of the machines' use, weighted by capacity, as the mean over cores and memory. 0.01 means
a standard deviation of 10 %, the measure of VMware DRS and of OpenStack Watcher's workload stabilization. Use is what
VMs request; measured CPU load is a third resource where a snapshot has it. The mean use is constant, so the variance is
a sum of squares minus a constant.

The last part gives VMs that wait for a machine, or have to leave theirs, a placeholder, so that `pending` is an
objective like the others.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from math import ceil
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.problems.vm.cluster import INT_MAX, PM, VM, Cluster, Group, Waiting, build_cluster
from allocenv.utils.errors import one_line

# Stored amount of one user-facing unit of a resource.
UNITS = {"cpu": 1000, "memory": 1024, "gpu": 1000}  # cores -> millicores, GiB -> MiB, GPUs -> milli-GPUs
MEASURED_CPU = "measured cpu"  # host-level resource: the millicores that VMs really use
# Where requests are not whole MiB, a resource of this name counts them exactly, beside the one in MiB, which then
# never decides what fits: `memory in steps of 512 bytes`.
_EXACT = re.compile(r"(?P<name>.+) in steps of (?P<step>\d+) bytes")


def exact_name(resource: str, step: int) -> str:
    """Return the name of the resource that counts another one, stored in MiB, in steps of so many bytes."""
    return f"{resource} in steps of {step} bytes"


def in_mib(resource: str, amount: float) -> tuple[str, float]:
    """Return the name and amount under which people know a resource: that in MiB for one that counts it exactly."""
    found = _EXACT.fullmatch(resource)
    return (resource, amount) if found is None else (found["name"], amount * int(found["step"]) / 2**20)


def amount_text(resource: str, amount: float) -> str:
    """Format an amount for people: `14 cores`, `3.5 GiB memory`, `2 nvidia.com/gpu`."""
    resource, amount = in_mib(resource, amount)
    if resource == "cpu":
        return f"{amount / 1000:g} core{'' if amount == 1000 else 's'}"
    if resource == MEASURED_CPU:
        return f"{amount_text('cpu', amount)} of measured load"
    if resource == "memory":
        return f"{amount / 1024:g} GiB memory"
    return f"{amount / 1000 if resource == 'gpu' else amount:g} {resource}"


MAX_WEIGHT = 1e6
BALANCED = "cpu", "memory"  # resources whose use is balanced
TYPICAL_MOVE = 0.05  # of a machine's squared use: what moving a VM to a less loaded machine gains
FINE = 1024.0  # loads are counted in this part of a unit of the resource
LEAST_MOVE = 0.1  # of that gain: plans for balance make no smaller moves
PLACE = "place of a waiting VM worth "  # prefix of the resources of placeholders; the weight follows


@dataclass(frozen=True)
class ChunkTerm:
    """The fragment rate of a chunk size: `weight * FR`.

    `chunk` is in cores, GiB or GPUs (other resources: as stored). `nodes` is the number of NUMA nodes of one machine it
    takes, in equal parts: 1 for a single-NUMA VM, 2 for a double-NUMA one.
    """

    resource: str
    chunk: float
    nodes: int = 1
    weight: float = 1.0


@dataclass(frozen=True)
class Objective:
    """A weighted sum to minimise: chunk fragment rates, minus the share of emptied machines, plus the imbalance."""

    terms: tuple[ChunkTerm, ...]
    empty: float = 0.0  # weight
    balance: float = 0.0  # weight
    pending: bool = False  # place waiting VMs by priority; excludes the other fields

    @classmethod
    def parse(cls, text: str) -> "Objective":
        """Parse `cpu:16`, `cpu:64x2` (double-NUMA), `empty`, `balance`, `pending`, or `0.7*cpu:16 + 0.3*memory:64`."""
        if text.strip() == "pending":
            return cls((), pending=True)
        terms, weights = [], {"empty": 0.0, "balance": 0.0}
        for part in text.split("+"):
            found = _PART.fullmatch(part.strip())
            if found is None:
                raise ValueError(
                    f"Expected an objective such as 'cpu:16', 'cpu:64x2', 'empty', 'balance', 'pending' or "
                    f"'0.7*cpu:16 + 0.3*memory:64', got {one_line(text)!r}."
                )
            weight = float(found["weight"] or 1)
            if weight > MAX_WEIGHT:
                raise ValueError(f"Expected a weight of at most {MAX_WEIGHT:g} in {one_line(part.strip())!r}.")
            if found["resource"] is None:
                weights[found["name"]] += weight
                continue
            chunk, nodes = float(found["chunk"]), int(found["nodes"] or 1)
            if not 0 < chunk <= INT_MAX or nodes not in (1, 2):
                raise ValueError(f"Expected 0 < chunk <= {INT_MAX} and 1 or 2 nodes in {one_line(part.strip())!r}.")
            terms.append(ChunkTerm(found["resource"], chunk, nodes, weight))
        return cls(tuple(sorted(terms, key=lambda term: -term.weight)), weights["empty"], weights["balance"])

    def __str__(self) -> str:
        if self.pending:
            return "pending"
        parts = [
            f"{'' if t.weight == 1 else f'{t.weight:g}*'}{t.resource}:{t.chunk:g}{'x2' if t.nodes == 2 else ''}"
            for t in self.terms
        ]
        for name, weight in (("empty", self.empty), ("balance", self.balance)):
            if weight:
                parts.append(name if weight == 1 else f"{weight:g}*{name}")
        return " + ".join(parts)


_PART = re.compile(
    r"(?:(?P<weight>\d*\.?\d+)\s*\*\s*)?"
    r"(?:(?P<name>empty|balance)|(?P<resource>[a-zA-Z][\w./-]*):(?P<chunk>\d*\.?\d+)(?:x(?P<nodes>\d))?)"
)

ON_HOST = 0  # marks a term on a host-level resource


class Rules(NamedTuple):
    """An objective in the integer units of a cluster's resources, for the kernels."""

    n_cells: int  # maximum number of NUMA nodes (or GPUs) per machine
    n_cell_resources: int
    term_resource: IntArray  # [T]  index among the cell's resources, or among all rows if ON_HOST
    term_chunk: IntArray  # [T]  demand of the chunk on each of its cells
    term_nodes: IntArray  # [T]  1, 2 or ON_HOST
    term_weight: Array  # [T]  float64
    empty_weight: float
    load_rows: IntArray  # [L, cells]  rows of each resource to balance; -1: none
    load_weight: float  # of the imbalance in each of them
    goal: float  # stop once the objective is this low; -inf: never
    move_price: float  # reward lost per move and unit of the VM's cost, in chunks


def compile_rules(
    objective: Objective,
    n_cells: int,
    cell_resources: tuple[str, ...],
    host_resources: tuple[str, ...],
    goal: float | None = None,
    move_price: float = 0.0,
) -> Rules:
    """Convert the objective to integer units.

    The first term also sets the scale of the observation. An objective without terms (`empty`, `balance`) gets one with
    weight 0: a chunk of 16 units of the first resource.

    Raises:
        ValueError: a resource that the machines do not have.
    """
    if objective.pending:
        objective = Objective(_pending_terms(host_resources))
    terms = objective.terms or (ChunkTerm((cell_resources + host_resources)[0], 16.0, 1, 0.0),)
    resource, chunk, nodes = [], [], []
    for term in terms:
        whole = term.chunk * UNITS.get(term.resource, 1)
        if term.resource in cell_resources:
            resource.append(cell_resources.index(term.resource))
            nodes.append(term.nodes)
            chunk.append(round(whole / term.nodes))
        elif term.resource in host_resources:
            resource.append(n_cells * len(cell_resources) + host_resources.index(term.resource))
            nodes.append(ON_HOST)
            chunk.append(round(whole))
        else:
            raise ValueError(
                f"Expected the objective to name one of {', '.join(cell_resources + host_resources)}, "
                f"got {one_line(term.resource)!r}."
            )
        if not 1 <= chunk[-1] <= INT_MAX:
            raise ValueError(f"Expected a chunk of {term.resource} from 1 to {INT_MAX} units, got {chunk[-1]}.")
    loads = []
    for name in (*BALANCED, MEASURED_CPU) if objective.balance else ():
        if name in cell_resources:
            loads.append([k * len(cell_resources) + cell_resources.index(name) for k in range(n_cells)])
        elif name in host_resources:
            loads.append([n_cells * len(cell_resources) + host_resources.index(name)] + [-1] * (n_cells - 1))
    if objective.balance and not loads:
        raise ValueError(f"Expected machines with {' or '.join(BALANCED)} for the objective 'balance'.")
    return Rules(
        n_cells=n_cells,
        n_cell_resources=len(cell_resources),
        term_resource=np.array(resource, np.int32),
        term_chunk=np.array(chunk, np.int32),
        term_nodes=np.array(nodes, np.int32),
        term_weight=np.array([term.weight for term in terms], np.float64),
        empty_weight=float(objective.empty),
        load_rows=np.array(loads, np.int32).reshape(len(loads), max(n_cells, 1)),
        load_weight=objective.balance / max(len(loads), 1),
        goal=-np.inf if goal is None else float(goal),
        move_price=float(move_price),
    )


def _pending_terms(host_resources: tuple[str, ...]) -> tuple[ChunkTerm, ...]:
    """Return one term per priority of waiting VMs, weighted by priority."""
    places = [name for name in host_resources if name.startswith(PLACE)]
    if not places:
        raise ValueError("Expected VMs or pods that wait for a machine for the objective 'pending', found none.")
    found = []
    for name in places:
        weight, _, full = name.removeprefix(PLACE).partition(" of ")
        found.append(ChunkTerm(name, int(full), weight=float(weight)))
    return tuple(sorted(found, key=lambda term: -term.weight))


class Worth(NamedTuple):
    """Coefficients of chunks, emptied machines and moves in the objective."""

    base: float  # objective without chunks or emptied machines
    value: Array  # [T]  decrease of the objective per chunk of each term
    emptied_value: float  # decrease of the objective per emptied active machine
    load_value: Array  # [L]  increase of the objective per unit of load, see `loads_of`
    unit: float  # decrease of the objective for a gain of 1: the largest of these, or that of a typical move
    chunk: Array  # [T]  gain per chunk of each term
    emptied: float  # gain per emptied active machine
    load: Array  # [L]  loss per unit of load
    move: float  # gain lost per move and unit of the VM's cost


def worth_of(cluster: Cluster, rules: Rules) -> Worth:
    """Return the coefficients of the objective. They are constant because moves preserve the free total."""
    capacity = cluster.capacity[:, cluster.active]
    return worth_at(rules, capacity, capacity - cluster.used[:, cluster.active])


def worth_at(rules: Rules, capacity: IntArray | LongArray, free: IntArray | LongArray) -> Worth:
    """Return the coefficients, given the capacity and the free resources of each active machine [K*C + P, n]."""
    value = np.zeros(len(rules.term_resource))
    base = 0.0
    for t in range(len(value)):
        total = int(free[term_rows(rules, t)].sum(dtype=np.int64))
        if total > 0:
            base += float(rules.term_weight[t])
            value[t] = rules.term_weight[t] * int(rules.term_chunk[t]) * max(int(rules.term_nodes[t]), 1) / total
    machines = max(free.shape[1], 1)
    emptied = rules.empty_weight / machines
    load = np.zeros(len(rules.load_rows))
    for i, rows in enumerate(rules.load_rows):
        offered = int(capacity[rows[rows >= 0]].sum(dtype=np.int64))
        if offered > 0:
            mean = 1 - int(free[rows[rows >= 0]].sum(dtype=np.int64)) / offered
            base -= rules.load_weight * mean**2
            load[i] = rules.load_weight / (FINE * offered)
    unit = max([emptied, *value.tolist(), TYPICAL_MOVE * rules.load_weight * len(load) / machines]) or 1.0
    return Worth(base, value, emptied, load, unit, value / unit, emptied / unit, load / unit, rules.move_price)


def term_rows(rules: Rules, t: int) -> list[int]:
    """Return the rows of `capacity` in which term t counts chunks."""
    cells = 1 if rules.term_nodes[t] == ON_HOST else rules.n_cells
    return [int(rules.term_resource[t]) + k * rules.n_cell_resources for k in range(cells)]


def resource_of(cluster: Cluster, rules: Rules, t: int) -> str:
    """Return the name of the resource of term t."""
    first = int(rules.term_resource[t])
    if rules.term_nodes[t] == ON_HOST:
        return cluster.host_resources[first - rules.n_cells * rules.n_cell_resources]
    return cluster.cell_resources[first]


def chunks_of(rules: Rules, free: IntArray | LongArray) -> LongArray:
    """Return how many chunks of each term fit on each machine [T, n], given the free resources [K*C + P, n]."""
    out = np.zeros((len(rules.term_resource), free.shape[1]), np.int64)
    for t in range(len(out)):
        out[t] = chunks_in(free[term_rows(rules, t)], int(rules.term_chunk[t]), int(rules.term_nodes[t]))
    return out


def chunks_in(free: IntArray | LongArray, chunk: int, nodes: int) -> LongArray:
    """Return how many chunks fit on each machine [n], given what its cells have free [cells, n]."""
    fit = np.maximum(free, 0) // chunk
    total: LongArray = fit.sum(0)
    return np.minimum(total // 2, total - fit.max(0)) if nodes == 2 else total  # 2: pairs on distinct cells


def loads_of(rules: Rules, capacity: IntArray | LongArray, used: IntArray | LongArray) -> LongArray:
    """Return the load of each machine [L, n]: the square of what is used, over the capacity, times FINE."""
    out = np.zeros((len(rules.load_rows), used.shape[1]), np.int64)
    for i, rows in enumerate(rules.load_rows):
        taken, offered = (x[rows[rows >= 0]].sum(0, dtype=np.int64) for x in (used, capacity))
        out[i] = FINE * taken * taken / np.maximum(offered, 1)
    return out


def gain_of(worth: Worth, n_chunks: LongArray, held: IntArray | LongArray) -> Array:
    """Return the gain of each machine [n], given its chunks of each term [T, n] and its number of VMs [n]."""
    gain: Array = worth.chunk @ n_chunks + worth.emptied * (held == 0)
    return gain


def objective_of(
    cluster: Cluster, rules: Rules, bin_of: IntArray | None = None, variant_of: IntArray | None = None
) -> float:
    """Return the objective for a placement (default: the current one), bit-identical to the environment."""
    if bin_of is None or variant_of is None:
        bin_of, variant_of = cluster.bin_of, cluster.variant_of
    used = np.zeros(cluster.capacity.shape, np.int64)
    np.add.at(used.T, bin_of, cluster.demand[cluster.shape_of, variant_of])
    held = np.bincount(bin_of, minlength=cluster.n_pms)[cluster.active]
    capacity, used = cluster.capacity[:, cluster.active], used[:, cluster.active]
    n_chunks, loads = chunks_of(rules, capacity - used).sum(1), loads_of(rules, capacity, used).sum(1)
    return total_of(worth_of(cluster, rules), n_chunks, int((held == 0).sum()), loads)


def total_of(worth: Worth, n_chunks: LongArray, n_emptied: int, loads: LongArray) -> float:
    """Return the objective, given the number of chunks of each term and of emptied machines, and the loads [L]."""
    total = worth.base - worth.emptied_value * n_emptied
    for value, load in zip(worth.load_value.tolist(), loads.tolist(), strict=True):
        total += value * load
    for value, n in zip(worth.value.tolist(), n_chunks.tolist(), strict=True):
        total -= value * n
    return float(total)


# --- VMs that need another machine: those that wait for one, and those on machines that are to be emptied ---
# Each of them starts on a placeholder machine of its own, which no other VM may enter and which it never returns to.
# Placing it is then an ordinary migration, so every search, exact solver and policy can do it. The objective `pending`
# counts the placeholders that were left, as chunks of a resource that only placeholders offer. The weight grows with
# the priority, so that one VM of a higher priority is worth more than all VMs of lower priorities together.

WAITING = "(waiting) "  # prefix of the names of placeholder machines
MAX_PRIORITY_WEIGHT = 10**7  # priorities whose weight would exceed this count the same


def build_with_waiting(
    source: str,
    pms: Sequence[PM],
    vms: Sequence[VM],
    groups: Sequence[Group],
    budgets: Mapping[str, int],
    waiting: Sequence[Waiting],
) -> Cluster:
    """Build a cluster as `build_cluster` does, and add its waiting VMs. Groups may include them."""
    cluster = build_cluster(source, pms, vms, _without(groups, {one.vm.id for one in waiting}), budgets)
    placing = None
    if any(not one.reason for one in waiting):
        known = _without(groups, {one.vm.id for one in waiting if one.reason})
        placing = build_cluster(source, *_with_places(pms, vms, waiting), known, budgets)
    return replace(cluster, waiting=tuple(waiting), placing=placing)


def _without(groups: Sequence[Group], absent: Collection[str]) -> list[Group]:
    """Return the groups without the absent members, dropping groups that no longer limit anything."""
    rest = [replace(group, members=tuple(name for name in group.members if name not in absent)) for group in groups]
    return [group for group in rest if len(group.members) > group.limit]


def _with_places(pms: Sequence[PM], vms: Sequence[VM], waiting: Sequence[Waiting]) -> tuple[list[PM], list[VM]]:
    """Return the machines plus a placeholder for each VM that migrations may help, and all VMs on them."""
    hopeful = [one for one in waiting if not one.reason]
    return with_places(pms, vms, hopeful, weights(hopeful), len(hopeful))


def with_places(
    pms: Sequence[PM], vms: Sequence[VM], hopeful: Sequence[Waiting], weight_of: Mapping[int, int], most: int
) -> tuple[list[PM], list[VM]]:
    """Return the machines plus a placeholder for each of the `hopeful` VMs, at most `most`, and all VMs on them."""
    full = most + 1  # size of a chunk of the resource; a VM takes 1 unit
    names = {priority: f"{PLACE}{weight} of {full}" for priority, weight in weight_of.items()}
    elsewhere = dict.fromkeys(names.values(), full - 1)
    everywhere = frozenset(pm.id for pm in pms)
    machines = [replace(pm, own={**pm.own, **elsewhere}) for pm in pms]
    placed = [vm if vm.may_run_on is not None else replace(vm, may_run_on=everywhere) for vm in vms]
    for one in hopeful:
        place, unit = f"{WAITING}{one.vm.id}", names[one.priority]
        own = {**one.vm.own, **elsewhere, unit: full}
        cells = (one.vm.per_cell,) * max(len(one.vm.cells), 1)
        machines.append(PM(id=place, cells=cells, own=own, rack=place))
        may_run_on = everywhere if one.vm.may_run_on is None else one.vm.may_run_on
        placed.append(
            replace(one.vm, pm=place, own={**one.vm.own, unit: 1}, may_run_on=may_run_on, movable=True, cost=0.0)
        )
    return machines, placed


def weights(waiting: Sequence[Waiting]) -> Mapping[int, int]:
    """Return the weight of placing a VM of each priority: more than all VMs of lower priorities together."""
    found: dict[int, int] = {}
    below = 0
    counts = Counter(one.priority for one in waiting)
    for priority in sorted(counts):
        found[priority] = min(below + 1, MAX_PRIORITY_WEIGHT)
        below += counts[priority] * found[priority]
    return found


def is_place(cluster: Cluster, pm: int) -> bool:
    """Return whether the machine is the placeholder of a VM."""
    return cluster.pm_ids[pm].startswith(WAITING)


def places_of(cluster: Cluster) -> BoolArray:
    """Return which machines are placeholders [N]."""
    return np.array([name.startswith(WAITING) for name in cluster.pm_ids], np.bool_)


def placed_last(cluster: Cluster, moves: Sequence[tuple[int, int, int]]) -> list[tuple[int, int, int]]:
    """Return the moves (VM, machine, variant) of running VMs, followed by one move per waiting VM to its final machine.

    Waiting VMs only take up room and never free any, so the other moves remain legal without them.
    """
    waits = [is_place(cluster, int(cluster.bin_of[vm])) for vm, _, _ in moves]
    placed = {move[0]: move for move, waiting in zip(moves, waits, strict=True) if waiting}
    return [*(move for move, waiting in zip(moves, waits, strict=True) if not waiting), *placed.values()]


def as_planned(snapshot: Cluster, objective: str) -> Cluster:
    """Return the snapshot as plans for this objective see it.

    For `pending`, it has the placeholders of waiting VMs. For `empty`, VMs may leave machines that take no others.
    """
    meant = Objective.parse(objective)
    if meant.pending and snapshot.placing is not None:
        return replace(
            snapshot.placing, preferences=snapshot.preferences, format=snapshot.format, owner_of=snapshot.owner_of,
            overcommit=snapshot.overcommit, disks=snapshot.disks, overloads=snapshot.overloads,
            hard_rules=snapshot.hard_rules, spreads=snapshot.spreads, tightened=snapshot.tightened,
        )  # fmt: skip
    return closed(snapshot) if meant.empty and not meant.terms else snapshot


def closed(cluster: Cluster, machines: Collection[str] = ()) -> Cluster:
    """Return the cluster with inactive machines that their VMs may leave, but none may enter.

    `machines` are closed as well. Only plans that empty machines need this: for others, leaving them gains nothing.
    """
    left = np.isin(np.arange(cluster.n_pms), cluster.bin_of[cluster.movable])
    shut = (~cluster.active & left) | np.isin(cluster.pm_ids, list(machines))
    if not shut.any():
        return cluster
    may_go = {name for name, movable in zip(cluster.vm_ids, cluster.movable, strict=True) if movable}
    return replace(
        avoiding(cluster, np.array(cluster.pm_ids)[shut]),
        active=cluster.active | shut,
        stays={name: reason for name, reason in cluster.stays.items() if name not in may_go},
    )


def avoiding(cluster: Cluster, machines: Collection[str]) -> Cluster:
    """Return the cluster in which these machines receive no VMs. Their own may leave."""
    entered = ~np.isin(cluster.pm_ids, list(machines))
    return replace(
        cluster,
        allowed=np.vstack([np.ones(cluster.n_pms, np.bool_), cluster.allowed & entered]),  # row 0: VMs without rules
        class_of=cluster.class_of + 1,
        placing=None if cluster.placing is None else avoiding(cluster.placing, machines),
    )


def with_room(snapshot: Cluster, sizes: Sequence[str]) -> Cluster:
    """Return the snapshot with a VM of each size, such as `cpu:64+memory:256`, that waits for a machine.

    Plans for `pending` then make room for these VMs alone. Other VMs that wait are left to themselves.

    Raises:
        ValueError: text that is no size, or a resource that the machines do not have.
    """
    vms = [_sized(snapshot, size) for size in sizes]
    if len(vms) > 1:
        vms = [replace(vm, id=f"{vm.id} ({i + 1})") for i, vm in enumerate(vms)]
    too_large = "no machine that is open to it would be large enough, even without its VMs"
    waiting = [Waiting(vm, INT_MAX, "" if vm.may_run_on else too_large) for vm in vms]
    others = sum(not one.reason for one in snapshot.waiting)
    note = f"What waits already ({others}) may take the room first: --objective pending plans for that."
    new, host, cell = [vm for vm in vms if vm.may_run_on], snapshot.host_resources, snapshot.cell_resources
    n, n_shapes, n_classes = len(new), len(snapshot.shape_nodes), len(snapshot.allowed)
    open_to = [np.isin(snapshot.pm_ids, list(vm.may_run_on or ())) for vm in new]
    demand = [[*(vm.per_cell[name] for name in cell), *(vm.own[name] for name in host)] for vm in new]
    grown = replace(
        snapshot,
        vm_ids=(*snapshot.vm_ids, *(vm.id for vm in new)),
        vm_types=(*snapshot.vm_types, *[""] * n) if snapshot.vm_types else (),
        shape_nodes=np.append(snapshot.shape_nodes, [len(vm.cells) for vm in new]).astype(np.int32),
        shape_demand=np.vstack([snapshot.shape_demand, *demand]).astype(np.int32),
        shape_of=np.append(snapshot.shape_of, n_shapes + np.arange(n)).astype(np.int32),
        bin_of=np.append(snapshot.bin_of, np.zeros(n, np.int32)),
        variant_of=np.append(snapshot.variant_of, np.zeros(n, np.int32)),
        movable=np.append(snapshot.movable, np.ones(n, np.bool_)),
        cost=np.append(snapshot.cost, np.zeros(n, np.float32)),
        allowed=np.vstack([np.ones(snapshot.n_pms, np.bool_), snapshot.allowed, *open_to]),
        class_of=np.append(snapshot.class_of + 1, n_classes + 1 + np.arange(n)).astype(np.int32),
        group_of=np.vstack([snapshot.group_of, np.full((n, snapshot.group_of.shape[1]), -1, np.int32)]),
        waiting=(),
        placing=None,
    )
    placing = _apart(grown, snapshot.n_vms + np.arange(n)) if new else None
    notes = (*snapshot.notes, note) if others else snapshot.notes
    return replace(snapshot, waiting=(*waiting, *snapshot.waiting), placing=placing, notes=notes)


def _sized(cluster: Cluster, size: str) -> VM:
    """Return a VM of the size, which is written like an objective. `may_run_on`: where it fits without other VMs."""
    try:
        asked = Objective.parse(size)
    except ValueError:
        asked = Objective(())
    terms, needs = asked.terms, {term.resource: term.chunk * UNITS.get(term.resource, 1) for term in asked.terms}
    if asked != Objective(terms) or not needs or len(needs) < len(terms) or any(term.weight != 1 for term in terms):
        raise ValueError(f"--room: expected the size of a VM such as cpu:64+memory:256, got {one_line(size)!r}.")
    cell, host, k = cluster.cell_resources, cluster.host_resources, cluster.n_cells
    if unknown := needs.keys() - {*cell, *host}:
        raise ValueError(
            f"--room: expected resources of the machines ({', '.join(cell + host)}), got {min(unknown)!r}."
        )
    in_all = {
        name: needs.get(known, name == "pods") / unit for name in cell + host for known, unit in [in_mib(name, 1)]
    }
    own = {name: ceil(in_all[name]) for name in host}
    cells = cluster.capacity[: k * len(cell)].reshape(k, len(cell), -1)
    # Hosts may sell a core to several VMs, but not twice to the same one.
    largest = [cluster.largest_vm.get(name, INT_MAX) for name in cluster.pm_ids]
    may = cluster.active & (np.array(largest) >= needs.get("cpu", 1))
    may &= (cluster.capacity[k * len(cell) :] >= np.array([*own.values()])[:, None]).all(0)
    on_cells = any(in_all[name] for name in cell)
    for n in range(max(term.nodes for term in terms), k + 1) if on_cells else [0]:  # as few cells as possible
        per_cell = {name: ceil(in_all[name] / max(n, 1)) for name in cell}
        fits = may & ((cells >= np.array([*per_cell.values()])[:, None]).all(1).sum(0) >= n)
        if fits.any() and cluster.variants[n]:
            break
    else:
        fits = np.zeros(cluster.n_pms, np.bool_)
    text = ", ".join(amount_text(name, amount) for name, amount in needs.items())
    may_run_on = frozenset(np.array(cluster.pm_ids)[fits].tolist())
    return VM(
        f"a {'pod' if 'pods' in host else 'VM'} of {text}", "", tuple(range(n)), per_cell, own, may_run_on=may_run_on
    )


def leaving(cluster: Cluster, machines: Collection[str]) -> Cluster:
    """Return the cluster in which the movable VMs of these machines wait for others. It must be `closed` to them."""
    return _apart(
        cluster, np.flatnonzero(cluster.movable & np.isin(np.array(cluster.pm_ids)[cluster.bin_of], list(machines)))
    )


def _apart(cluster: Cluster, vms: LongArray) -> Cluster:
    """Return the cluster with each of these VMs on a placeholder. No VM may be of class 0, which may run anywhere."""
    n, n_pms, n_shapes = len(vms), cluster.n_pms, len(cluster.shape_nodes)
    if not n:
        return cluster
    bin_of, variant_of, shape_of, cost = (
        array.copy() for array in (cluster.bin_of, cluster.variant_of, cluster.shape_of, cluster.cost)
    )
    room = cluster.demand[shape_of[vms], 0].T
    places = np.repeat([n, n + 1], [n_pms, n])  # one unit for each of these VMs; only placeholders offer a whole chunk
    racks = cluster.rack_of[bin_of[vms]]
    bin_of[vms], variant_of[vms], cost[vms] = np.arange(n_pms, n_pms + n), 0, 0
    shape_of[vms] += n_shapes
    demand = np.column_stack([np.tile(cluster.shape_demand, (2, 1)), np.repeat([0, 1], n_shapes)])
    return replace(
        cluster,
        host_resources=(*cluster.host_resources, f"{PLACE}1 of {n + 1}"),
        pm_ids=(*cluster.pm_ids, *(f"{WAITING}{cluster.vm_ids[vm]}" for vm in vms)),
        capacity=np.vstack([np.hstack([cluster.capacity, room]), places]).astype(np.int32),
        active=np.append(cluster.active, np.ones(n, np.bool_)),
        rack_of=np.append(cluster.rack_of, racks),
        shape_nodes=np.tile(cluster.shape_nodes, 2),
        shape_demand=demand.astype(np.int32),
        shape_of=shape_of,
        bin_of=bin_of,
        variant_of=variant_of,
        cost=cost,
        allowed=np.hstack([cluster.allowed, np.zeros((len(cluster.allowed), n), np.bool_)]),
        price=np.zeros(0),
    )
