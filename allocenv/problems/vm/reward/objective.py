"""The objectives of VM rescheduling: fragment rates, stranded GPUs, emptied machines, balance, and their mixtures.

The X-core fragment rate is the fraction of free cores that no X-core VM can use: `FR_X = 1 - X * chunks / free`, where
`chunks` counts the X-core VMs that would still fit (Ding et al., VMR2L, EuroSys 2025, section 3). Migrations keep
`free` constant, so a lower rate means more chunks.

`fill` is the same rate for chunks of several resources: the fraction of free GPUs that the cluster's typical pods
cannot fill, because they also need cores and memory (`fill.py`).

The imbalance is the variance of the machines' utilisation, weighted by capacity and averaged over cores and memory. An
imbalance of 0.01 is a standard deviation of 10%, the measure of VMware DRS and of OpenStack Watcher's workload
stabilization. Utilisation is what VMs request; measured CPU load is a third resource if the snapshot has it. The mean
utilisation is constant, so the variance is a sum of squares minus a constant.

`pending` counts the VMs that are still waiting for a machine. Each counts with the weight of its priority, which is 1
for the lowest (`pending.py`).

Every objective is therefore a constant minus a sum over machines. The environment and all solvers rely on this.

An `Objective` is what the user asks for. `compile_objective` converts it to `CompiledObjective` in a cluster's integer
units, and `coefficients_of` says what a chunk, an emptied machine and a move are worth in one cluster.
"""

import re
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.jit import by_address
from allocenv.problems.vm.cluster.cluster import INT_MAX, Cluster
from allocenv.problems.vm.cluster.units import MEASURED_CPU, UNITS, is_gpu
from allocenv.problems.vm.cluster.workload import fill_scale
from allocenv.problems.vm.reward.fill import N_PODS, NO_PODS, fills_of, typical_table
from allocenv.utils.errors import UserError, one_line

MAX_WEIGHT = 1e6
DEFAULT_CHUNK = 16.0  # in cores; the scale of an objective without chunks
ON_HOST = 0  # the cell count of a term whose resource is host-level

BALANCED_RESOURCES = ("cpu", "memory")
LOAD_SCALE = 1024.0  # loads are multiplied by this before they are rounded to integers
TYPICAL_MOVE = 0.05  # the typical gain of a balancing move, in units of one machine's squared utilisation

_SUMMAND = re.compile(
    r"(?:(?P<weight>\d*\.?\d+)\s*\*\s*)?"
    r"(?:(?P<name>empty|balance|fill)|(?P<resource>[a-zA-Z][\w./-]*):(?P<chunk>\d*\.?\d+)(?:x(?P<nodes>\d))?)"
)


@dataclass(frozen=True)
class ChunkTerm:
    """The weighted fragment rate of one chunk size.

    Args:
        resource: the resource name.
        chunk: the size in cores, GiB or GPUs; for other resources, in the stored unit.
        nodes: how many NUMA nodes of one machine a chunk takes, in equal parts: 1 or 2.
        weight: the term's weight in the objective.
    """

    resource: str
    chunk: float
    nodes: int = 1
    weight: float = 1.0

    def __str__(self) -> str:
        suffix = "x2" if self.nodes == 2 else ""
        return _weighted_text(self.weight, f"{self.resource}:{self.chunk:g}{suffix}")


@dataclass(frozen=True)
class Objective:
    """A weighted sum to minimise: fragment rates, stranded GPUs and imbalance, minus the share of empty machines."""

    terms: tuple[ChunkTerm, ...]  # in descending order of weight
    empty: float = 0.0  # the weight of emptied machines
    balance: float = 0.0  # the weight of the imbalance
    fill: float = 0.0  # the weight of stranded GPUs
    pending: bool = False  # place waiting VMs by priority; this excludes the other fields

    @classmethod
    def parse(cls, text: str) -> Objective:
        """Parse `cpu:16`, `cpu:64x2` (two NUMA nodes), `fill`, `empty`, `balance`, `pending` or `0.7*cpu:16 + empty`.

        Raises:
            UserError: the text has another form, or a number in it is out of range.
        """
        if text.strip() == "pending":
            return cls((), pending=True)

        terms = []
        weights = {"empty": 0.0, "balance": 0.0, "fill": 0.0}
        for summand in text.split("+"):
            match = _SUMMAND.fullmatch(summand.strip())
            if match is None:
                raise UserError(
                    f"Expected an objective such as 'cpu:16', 'cpu:64x2', 'fill', 'empty', 'balance', 'pending' or "
                    f"'0.7*cpu:16 + 0.3*memory:64', got {one_line(text)!r}."
                )

            weight = float(match["weight"] or 1)
            if weight > MAX_WEIGHT:
                raise UserError(f"Expected a weight of at most {MAX_WEIGHT:g} in {one_line(match[0])!r}.")

            if match["resource"] is None:
                weights[match["name"]] += weight
            else:
                terms.append(_parse_term(match, weight))

        terms.sort(key=lambda term: -term.weight)
        return cls(tuple(terms), empty=weights["empty"], balance=weights["balance"], fill=weights["fill"])

    @property
    def name(self) -> str:
        """`pending`, `empty`, `balance` or `fill` if the objective is that alone, with any weight; otherwise empty."""
        weights = {"pending": self.pending, "empty": self.empty, "balance": self.balance, "fill": self.fill}
        names = [name for name, weight in weights.items() if weight]
        return names[0] if len(names) == 1 and not any(term.weight for term in self.terms) else ""

    @property
    def description(self) -> str:
        """The kind of objective in words, without sizes and weights. Agents carry over between those of one kind."""
        if self.pending:
            return "weight of the pending VMs"
        if len(self.terms) + bool(self.empty) + bool(self.balance) + bool(self.fill) != 1:
            return "weighted sum of objectives"
        if self.empty:
            return "minus the share of empty machines"
        if self.balance:
            return "imbalance"
        if self.fill:
            return "stranded share"
        return "fragment rate" if self.terms[0].nodes == 1 else "double-NUMA fragment rate"

    def __str__(self) -> str:
        if self.pending:
            return "pending"

        summands = [str(term) for term in self.terms]
        if self.fill:
            summands.append(_weighted_text(self.fill, "fill"))
        if self.empty:
            summands.append(_weighted_text(self.empty, "empty"))
        if self.balance:
            summands.append(_weighted_text(self.balance, "balance"))
        return " + ".join(summands)


def _parse_term(match: re.Match[str], weight: float) -> ChunkTerm:
    chunk = float(match["chunk"])
    nodes = int(match["nodes"] or 1)
    if not 0 < chunk <= INT_MAX or nodes not in (1, 2):
        raise UserError(f"Expected 0 < chunk <= {INT_MAX} and 1 or 2 nodes in {one_line(match[0])!r}.")
    return ChunkTerm(match["resource"], chunk, nodes, weight)


def _weighted_text(weight: float, text: str) -> str:
    return text if weight == 1 else f"{weight:g}*{text}"


# The objective in a cluster's units


@by_address
class CompiledObjective(NamedTuple):
    """An objective with T terms and L balanced resources, in the integer units of a cluster, for the kernels."""

    n_cells: int  # the maximum number of NUMA nodes or GPUs of a machine
    n_cell_resources: int
    term_resource: IntArray  # [T]  the term's row of the capacity: on cell 0, or host-level
    term_chunk: IntArray  # [T]  what a chunk takes from each of its cells
    term_nodes: IntArray  # [T]  1, 2 or ON_HOST
    term_weight: Array  # [T]
    is_pending: bool  # whether the terms count waiting VMs, and not fragments
    empty_weight: float
    load_rows: IntArray  # [L, cells]  the rows of each balanced resource, padded with -1
    load_weight: float  # the weight of the imbalance in each of these resources
    fill_weight: float
    fill_scale: LongArray  # [R]  what one stored unit of each row counts; see `workload.fill_scale`
    fill_unit: int  # the amount that counts like one chunk in gains: one GPU, or DEFAULT_CHUNK cores
    goal: float  # an episode ends once the objective is this low; -inf for never
    move_price: float  # the reward lost per move and unit of the VM's cost, in chunks


def compile_objective(
    objective: Objective, cluster: Cluster, goal: float | None = None, move_price: float = 0.0
) -> CompiledObjective:
    """Convert an objective to the integer units of this cluster, and of all others with its `resource_schema`.

    The first term also sets the scale of the observation. So an objective without terms gets one of weight 0: one GPU
    for `fill` if there are GPUs, and otherwise DEFAULT_CHUNK units of the first resource.

    Raises:
        UserError: the machines lack a resource that the objective needs, or a chunk is too small or too large.
    """
    n_cells = cluster.n_cells
    cell_resources = cluster.cell_resources
    host_resources = cluster.host_resources

    resource_names = cell_resources + host_resources
    gpus = [resource for resource in resource_names if is_gpu(resource)]
    if objective.fill and gpus:
        default_term = ChunkTerm(gpus[0], 1.0, weight=0.0)
        fill_unit = UNITS["gpu"]
    else:
        default_term = ChunkTerm(resource_names[0], DEFAULT_CHUNK, weight=0.0)
        fill_unit = round(DEFAULT_CHUNK * UNITS.get(resource_names[0], 1))

    terms = _pending_terms(cluster) if objective.pending else objective.terms or (default_term,)
    compiled_terms = [_compile_term(term, n_cells, cell_resources, host_resources) for term in terms]
    resources, chunks, nodes = zip(*compiled_terms, strict=True)

    load_rows = _balanced_rows(n_cells, cell_resources, host_resources) if objective.balance else []

    return CompiledObjective(
        n_cells=n_cells,
        n_cell_resources=len(cell_resources),
        term_resource=np.array(resources, np.int32),
        term_chunk=np.array(chunks, np.int32),
        term_nodes=np.array(nodes, np.int32),
        term_weight=np.array([term.weight for term in terms], np.float64),
        is_pending=objective.pending,
        empty_weight=float(objective.empty),
        load_rows=np.array(load_rows, np.int32).reshape(len(load_rows), max(n_cells, 1)),
        load_weight=objective.balance / max(len(load_rows), 1),
        fill_weight=float(objective.fill),
        fill_scale=np.array(fill_scale(cell_resources * n_cells + host_resources), np.int64),
        fill_unit=fill_unit,
        goal=-np.inf if goal is None else float(goal),
        move_price=float(move_price),
    )


def _compile_term(
    term: ChunkTerm, n_cells: int, cell_resources: tuple[str, ...], host_resources: tuple[str, ...]
) -> tuple[int, int, int]:
    """Return the term's entries of `term_resource`, `term_chunk` and `term_nodes`."""
    amount = term.chunk * UNITS.get(term.resource, 1)

    if term.resource in cell_resources:
        resource = cell_resources.index(term.resource)
        chunk = round(amount / term.nodes)
        nodes = term.nodes
    elif term.resource in host_resources:
        resource = n_cells * len(cell_resources) + host_resources.index(term.resource)
        chunk = round(amount)
        nodes = ON_HOST
    else:
        names = ", ".join(cell_resources + host_resources)
        raise UserError(f"Expected the objective to name one of {names}, got {one_line(term.resource)!r}.")

    if not 1 <= chunk <= INT_MAX:
        raise UserError(f"Expected a chunk of {term.resource} from 1 to {INT_MAX} units, got {chunk}.")
    return resource, chunk, nodes


def _balanced_rows(n_cells: int, cell_resources: tuple[str, ...], host_resources: tuple[str, ...]) -> list[list[int]]:
    """Return `CompiledObjective.load_rows` for an objective that includes the balance."""
    stride = len(cell_resources)

    load_rows = []
    for name in (*BALANCED_RESOURCES, MEASURED_CPU):
        if name in cell_resources:
            load_rows.append([cell * stride + cell_resources.index(name) for cell in range(n_cells)])
        elif name in host_resources:
            padding = [-1] * (n_cells - 1)
            load_rows.append([n_cells * stride + host_resources.index(name), *padding])

    if not load_rows:
        raise UserError(f"Expected machines with {' or '.join(BALANCED_RESOURCES)} for the objective 'balance'.")
    return load_rows


def _pending_terms(cluster: Cluster) -> tuple[ChunkTerm, ...]:
    """Return one term for each priority level, whose chunks count the VMs that have been placed."""
    if not cluster.priority_levels:
        raise UserError("Expected pending VMs or pods for the objective 'pending', found none.")
    return tuple(ChunkTerm(level.resource, level.chunk, weight=level.weight) for level in cluster.priority_levels)


def placeholders_of(weights: CompiledObjective, capacity: IntArray | LongArray) -> BoolArray:
    """Return which machines are placeholders of each term's waiting VMs, [T, n], given their capacity, [R, n]."""
    offers_chunk: BoolArray = capacity[weights.term_resource] >= weights.term_chunk[:, None]
    return offers_chunk & weights.is_pending


def term_rows(weights: CompiledObjective, term: int) -> list[int]:
    """Return the rows of the capacity in which a term counts chunks: one per cell, or one for a host-level resource."""
    n_cells = 1 if weights.term_nodes[term] == ON_HOST else weights.n_cells
    return [int(weights.term_resource[term]) + cell * weights.n_cell_resources for cell in range(n_cells)]


def resource_of(cluster: Cluster, weights: CompiledObjective, term: int) -> str:
    """Return the name of a term's resource."""
    return cluster.row_names[int(weights.term_resource[term])]


# The value of the objective in one cluster


class Coefficients(NamedTuple):
    """The objective of one cluster as a linear function of its chunks, emptied machines, loads and fill.

    The fields after `unit` are in *gains*, the scale of rewards and searches: objective decreases divided by `unit`.
    """

    base: float  # the objective without any chunk, emptied machine, load or fill
    chunk_value: Array  # [T]  the objective's decrease per chunk
    emptied_value: float  # the objective's decrease per emptied active machine
    load_value: Array  # [L]  the objective's increase per unit of load; see `loads_of`
    typical: LongArray  # the table of typical pods (`fill.py`), without rows if the objective does not include `fill`
    fill_value: float  # the objective's decrease per unit of fill
    unit: float  # the largest value of a chunk, a usable GPU, an emptied machine or a typical balancing move
    chunk_gain: Array  # [T]  the gain per chunk
    emptied_gain: float  # the gain per emptied active machine
    load_loss: Array  # [L]  the loss per unit of load
    fill_gain: float  # the gain per unit of fill
    move_price: float  # the loss per move and unit of the VM's cost


def coefficients_of(cluster: Cluster, weights: CompiledObjective) -> Coefficients:
    """Return the objective's coefficients. Migrations do not change them, because they preserve the free totals."""
    capacity = cluster.capacity[:, cluster.active]
    typical = typical_table(cluster) if weights.fill_weight else NO_PODS
    return coefficients_from(weights, capacity, capacity - cluster.used[:, cluster.active], typical)


def coefficients_from(
    weights: CompiledObjective, capacity: IntArray | LongArray, free: IntArray | LongArray, typical: LongArray
) -> Coefficients:
    """Return the objective's coefficients, given the capacity and the free resources of the active machines, [R, n]."""
    n_machines = max(free.shape[1], 1)
    emptied_value = weights.empty_weight / n_machines
    base = 0.0

    chunk_value = np.zeros(len(weights.term_resource))
    for term, weight in enumerate(weights.term_weight):
        total_free = int(free[term_rows(weights, term)].sum(dtype=np.int64))
        if weights.is_pending:
            base += float(weight) * int(placeholders_of(weights, capacity)[term].sum())
            chunk_value[term] = weight
        elif total_free > 0:
            base += float(weight)
            chunk_value[term] = (
                weight * int(weights.term_chunk[term]) * max(int(weights.term_nodes[term]), 1) / total_free
            )

    load_value = np.zeros(len(weights.load_rows))
    for i, padded_rows in enumerate(weights.load_rows):
        rows = padded_rows[padded_rows >= 0]
        total_capacity = int(capacity[rows].sum(dtype=np.int64))
        if total_capacity > 0:
            mean_utilisation = 1 - int(free[rows].sum(dtype=np.int64)) / total_capacity
            base -= weights.load_weight * mean_utilisation**2
            load_value[i] = weights.load_weight / (LOAD_SCALE * total_capacity)

    n_typical = int(typical[:, N_PODS].sum())
    free_to_fill = int(weights.fill_scale @ free.sum(axis=1, dtype=np.int64)) if n_typical else 0
    fill_value = 0.0
    if free_to_fill > 0:
        base += weights.fill_weight
        fill_value = weights.fill_weight / (n_typical * free_to_fill)

    usable_gpu_value = fill_value * n_typical * weights.fill_unit
    balancing_value = TYPICAL_MOVE * weights.load_weight * len(load_value) / n_machines
    unit = max([emptied_value, *chunk_value.tolist(), usable_gpu_value, balancing_value]) or 1.0

    return Coefficients(
        base=base,
        chunk_value=chunk_value,
        emptied_value=emptied_value,
        load_value=load_value,
        typical=typical,
        fill_value=fill_value,
        unit=unit,
        chunk_gain=chunk_value / unit,
        emptied_gain=emptied_value / unit,
        load_loss=load_value / unit,
        fill_gain=fill_value / unit,
        move_price=weights.move_price,
    )


def chunks_of(weights: CompiledObjective, free: IntArray | LongArray) -> LongArray:
    """Return how many chunks of each term fit on each machine, [T, n], given their free resources, [R, n]."""
    n_chunks = np.zeros((len(weights.term_resource), free.shape[1]), np.int64)
    for term in range(len(n_chunks)):
        free_per_cell = free[term_rows(weights, term)]
        n_chunks[term] = chunks_in(free_per_cell, int(weights.term_chunk[term]), int(weights.term_nodes[term]))
    return n_chunks


def chunks_in(free: IntArray | LongArray, chunk: int, nodes: int) -> LongArray:
    """Return how many chunks fit on each machine, [n].

    Args:
        free: the free amount of each cell, [cells, n].
        chunk: what a chunk takes from each of its cells.
        nodes: 2 if a chunk takes two different cells.
    """
    per_cell = np.maximum(free, 0) // chunk
    n_chunks: LongArray = per_cell.sum(axis=0)
    if nodes == 2:
        n_chunks = np.minimum(n_chunks // 2, n_chunks - per_cell.max(axis=0))
    return n_chunks


def loads_of(weights: CompiledObjective, capacity: IntArray | LongArray, used: IntArray | LongArray) -> LongArray:
    """Return the load of each machine in each balanced resource, [L, n]: `LOAD_SCALE * used**2 / capacity`."""
    loads = np.zeros((len(weights.load_rows), used.shape[1]), np.int64)
    for i, padded_rows in enumerate(weights.load_rows):
        rows = padded_rows[padded_rows >= 0]
        machine_used = used[rows].sum(axis=0, dtype=np.int64)
        machine_capacity = capacity[rows].sum(axis=0, dtype=np.int64)
        loads[i] = LOAD_SCALE * machine_used * machine_used / np.maximum(machine_capacity, 1)
    return loads


def machine_fills(weights: CompiledObjective, typical: LongArray, free: IntArray | LongArray) -> LongArray:
    """Return the fill of each machine, [n], given the table of typical pods and the free resources, [R, n]."""
    return fills_of(typical, free, weights.n_cells, weights.n_cell_resources)


def machine_gains(coefficients: Coefficients, n_chunks: LongArray, n_held: IntArray | LongArray) -> Array:
    """Return the gain of each machine, [n], given its chunks [T, n] and its VM count [n], without load and fill."""
    gains: Array = coefficients.chunk_gain @ n_chunks + coefficients.emptied_gain * (n_held == 0)
    return gains


def objective_of(
    cluster: Cluster, weights: CompiledObjective, bin_of: IntArray | None = None, variant_of: IntArray | None = None
) -> float:
    """Return the objective of a placement, by default the current one. It equals the environment's bit for bit."""
    if bin_of is None or variant_of is None:
        bin_of = cluster.bin_of
        variant_of = cluster.variant_of

    all_used = np.zeros(cluster.capacity.shape, np.int64)
    np.add.at(all_used.T, bin_of, cluster.demand[cluster.shape_of, variant_of])
    used = all_used[:, cluster.active]
    capacity = cluster.capacity[:, cluster.active]
    n_held = np.bincount(bin_of, minlength=cluster.n_pms)[cluster.active]

    coefficients = coefficients_of(cluster, weights)
    return objective_from_totals(
        coefficients,
        n_chunks=chunks_of(weights, capacity - used).sum(axis=1),
        n_emptied=int((n_held == 0).sum()),
        loads=loads_of(weights, capacity, used).sum(axis=1),
        fill=int(machine_fills(weights, coefficients.typical, capacity - used).sum()),
    )


def objective_from_totals(
    coefficients: Coefficients, n_chunks: LongArray, n_emptied: int, loads: LongArray, fill: int
) -> float:
    """Return the objective, given the totals of chunks [T], emptied machines, loads [L] and fill."""
    objective = coefficients.base - coefficients.emptied_value * n_emptied - coefficients.fill_value * fill
    for value, load in zip(coefficients.load_value.tolist(), loads.tolist(), strict=True):
        objective += value * load
    for value, count in zip(coefficients.chunk_value.tolist(), n_chunks.tolist(), strict=True):
        objective -= value * count
    return float(objective)
