"""Objectives of VM rescheduling: fragment rates of chunk sizes, emptied machines, balanced load, and mixtures.

The X-core fragment rate is the share of free cores that no X-core VM can use:
`FR_X = 1 - X * chunks / free`, where `chunks` counts the X-core VMs that would still fit (VMR2L,
EuroSys 2025, section 3). Moving VMs keeps `free` constant, so a lower rate means more chunks, and every
objective here is a constant minus a sum over machines. Search and exact solvers rely on this. `coefficients_of` defines what a
chunk, an emptied machine and a move are worth, for the environment, the searches and the solvers.

The imbalance is the variance of the machines' use, weighted by capacity, as the mean over cores and memory. 0.01 means
a standard deviation of 10 %, the measure of VMware DRS and of OpenStack Watcher's workload stabilization. Use is what
VMs request; measured CPU load is a third resource where a snapshot has it. The mean use is constant, so the variance is
a sum of squares minus a constant.

The last part gives VMs that wait for a machine, or have to leave theirs, a placeholder, so that `pending` is an
objective like the others.
"""

import re
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.problems.vm.cluster import INT_MAX, Cluster
from allocenv.problems.vm.units import MEASURED_CPU, UNITS
from allocenv.utils.errors import one_line

MAX_WEIGHT = 1e6
BALANCED_RESOURCES = "cpu", "memory"  # resources whose use is balanced
TYPICAL_MOVE = 0.05  # of a machine's squared use: what moving a VM to a less loaded machine gains
FINE = 1024.0  # loads are counted in this part of a unit of the resource
LEAST_MOVE = 0.1  # of that gain: plans for balance make no smaller moves
PLACEHOLDER_RESOURCE = "place of a waiting VM worth "  # prefix of the resources of placeholders; the weight follows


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
    for name in (*BALANCED_RESOURCES, MEASURED_CPU) if objective.balance else ():
        if name in cell_resources:
            loads.append([k * len(cell_resources) + cell_resources.index(name) for k in range(n_cells)])
        elif name in host_resources:
            loads.append([n_cells * len(cell_resources) + host_resources.index(name)] + [-1] * (n_cells - 1))
    if objective.balance and not loads:
        raise ValueError(f"Expected machines with {' or '.join(BALANCED_RESOURCES)} for the objective 'balance'.")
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
    places = [name for name in host_resources if name.startswith(PLACEHOLDER_RESOURCE)]
    if not places:
        raise ValueError("Expected VMs or pods that wait for a machine for the objective 'pending', found none.")
    found = []
    for name in places:
        weight, _, full = name.removeprefix(PLACEHOLDER_RESOURCE).partition(" of ")
        found.append(ChunkTerm(name, int(full), weight=float(weight)))
    return tuple(sorted(found, key=lambda term: -term.weight))


class Coefficients(NamedTuple):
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


def coefficients_of(cluster: Cluster, rules: Rules) -> Coefficients:
    """Return the coefficients of the objective. They are constant because moves preserve the free total."""
    capacity = cluster.capacity[:, cluster.active]
    return worth_at(rules, capacity, capacity - cluster.used[:, cluster.active])


def worth_at(rules: Rules, capacity: IntArray | LongArray, free: IntArray | LongArray) -> Coefficients:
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
    return Coefficients(base, value, emptied, load, unit, value / unit, emptied / unit, load / unit, rules.move_price)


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


def gain_of(worth: Coefficients, n_chunks: LongArray, held: IntArray | LongArray) -> Array:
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
    return total_of(coefficients_of(cluster, rules), n_chunks, int((held == 0).sum()), loads)


def total_of(worth: Coefficients, n_chunks: LongArray, n_emptied: int, loads: LongArray) -> float:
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
