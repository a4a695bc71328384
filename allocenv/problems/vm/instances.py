"""Generators of instances: churned real snapshots, and synthetic clusters that need no data.

The last part makes clusters in which VMs wait. All others finish with VMs that arrive by best fit on the free cores of
the NUMA nodes, with random tie-breaking. Random fit and first fit do not reproduce the fragment rates of real clusters.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.core.resource_state import has_room_in
from allocenv.jit import kernel
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Cluster, Waiting
from allocenv.problems.vm.model import Dimensions
from allocenv.problems.vm.pending import MAX_PRIORITY_WEIGHT, add_placeholders
from allocenv.problems.vm.units import UNITS

MEDIUM_USED = 1 - 2_340 / 24_552  # core utilisation of the benchmark based on ByteDance's Medium snapshot
CHUNK = 16  # cores; the fragment rate is that of this chunk
RATE = 0.555  # of the benchmark, equal to the initial rate of VMR2L (EuroSys 2025)
CHURN_ATTEMPTS, CALIBRATION_ATTEMPTS = 1_000, 40
NODES = 2  # NUMA nodes of a synthetic machine
RESERVED = 0.17  # share of them that only hold VMs larger than half a node before the churn
PMS_PER_RACK = 28
_ARRIVALS = 2_048  # per batch of draws
_POOL = 10_000  # size of the pool that synthetic arrivals are drawn from
_PATIENCE = 300  # the cluster is full after this many failed arrivals in a row


class Churn(NamedTuple):
    """Parameters of churn: VMs depart, then others arrive until the target utilisation is reached.

    The defaults turn ByteDance's Medium snapshot into instances on which greedy and the exact optimum match the
    curves of VMR2L (EuroSys 2025).
    """

    departures: float = 0.215  # probability that a VM leaves
    used: float = MEDIUM_USED  # minimum core utilisation of the active machines at the end
    tolerance: float = 0.02  # maximum distance of the fragment rate from `RATE`; inf: any rate


# VM sizes of ByteDance's Medium snapshot (Apache-2.0): NUMA nodes, cores on each of them, number of VMs.
FLAVOURS = (
    (1, 2, 337), (1, 4, 906), (1, 8, 311), (1, 16, 184), (1, 32, 61),
    (2, 2, 3), (2, 4, 57), (2, 8, 46), (2, 16, 50), (2, 32, 130), (2, 44, 4),
)  # fmt: skip
CORES, MEMORY = 44, 184_388  # cores and MiB of a NUMA node of its machines


class Calibration(NamedTuple):
    """Synthetic cluster parameters. The defaults resemble the churned Medium cluster.

    First the machines are filled. Some are reserved for large VMs, as operators do, which leaves odd remainders. Then
    the cluster is churned (see `Churn`) until `used` is reached and the fragment rate is near `RATE`.
    """

    used: float = MEDIUM_USED  # minimum core utilisation
    memory_per_core: int = 2_048  # MiB
    empty: float = 0.0  # share of machines that stay empty
    departures: float = 0.215  # probability that a VM leaves (raised if `used` requires it)
    tolerance: float = 0.03  # widened by sqrt(100 / machines) below 100 machines; inf: any rate


DEFAULT = Calibration()


def churned(base: Cluster, rng: np.random.Generator) -> Cluster:
    """Churn the snapshot, repeating until its fragment rate is near the target.

    Arrivals draw their sizes from the snapshot's VMs, at the same frequencies. Remaining VMs keep their ids; arrivals
    are named `new_0`, `new_1`, ... They are movable, cost 1 and belong to no group.

    Raises:
        ValueError: none of 1,000 attempts came near the target rate.
    """
    churn = Churn()
    cluster, rate = _nearest(base, base.shape_of, rng, churn, CHURN_ATTEMPTS)
    if abs(rate - RATE) > churn.tolerance:
        raise ValueError(
            f"Expected a {CHUNK}-core fragment rate of {RATE:g} +- {churn.tolerance:g} from churning {base.source}; "
            f"the nearest of {CHURN_ATTEMPTS} attempts has {rate:.3f}."
        )
    return cluster


def calibrated(n_pms: int, rng: np.random.Generator, calibration: Calibration = DEFAULT) -> Cluster:
    """Generate a synthetic cluster of `n_pms` machines. Needs no data.

    If the target fragment rate cannot be reached, the nearest of 40 attempts is returned.
    """
    full, pool = _full(n_pms, rng, calibration)
    cores = _core_rows(full)
    capacity = full.capacity[cores][:, full.active].sum(dtype=np.int64)
    filled = float(full.used[cores].sum() / capacity)
    used = min(calibration.used / (1 - calibration.empty), 1.0)
    churn = Churn(
        departures=max(calibration.departures, min(1 - used / filled, 1.0)),
        used=used,
        tolerance=calibration.tolerance * max(1.0, (100 / n_pms) ** 0.5),
    )
    cluster, _ = _nearest(full, pool, rng, churn, CALIBRATION_ATTEMPTS)
    return _with_vms(
        cluster,
        active=np.ones(n_pms, np.bool_),
        vm_ids=tuple(f"vm_{i}" for i in range(cluster.n_vms)),
    )


def _nearest(
    base: Cluster, pool: IntArray, rng: np.random.Generator, churn: Churn, attempts: int
) -> tuple[Cluster, float]:
    """Return the first churned cluster whose rate is within the tolerance, or the nearest one, and its rate."""
    cores = _core_rows(base)
    chunk = CHUNK * UNITS["cpu"]
    target = _free_at(base, cores, churn.used)
    best, best_rate = None, np.inf
    for _ in range(attempts):
        stay = np.flatnonzero(rng.random(base.n_vms) >= churn.departures).astype(np.int32)
        free = _free(base, Held(base.shape_of[stay], base.bin_of[stay], base.variant_of[stay]))
        arrivals = _arrive(base, pool, free, cores, base.active, target, rng)
        rate = _fragment_rate(free[base.active][:, cores], chunk)
        if best is None or abs(rate - RATE) < abs(best_rate - RATE):
            best, best_rate = (stay, *arrivals), rate
        if abs(rate - RATE) <= churn.tolerance:
            break
    assert best is not None
    return _joined(base, *best), best_rate


class Held(NamedTuple):
    """VMs and their placement."""

    shape: IntArray  # [n]
    pm: IntArray  # [n]
    variant: IntArray  # [n]


def _core_rows(cluster: Cluster) -> IntArray:
    """Return the rows of `capacity` that hold the cores of the cells: [K]."""
    if "cpu" not in cluster.cell_resources:
        raise ValueError(f"Expected cells with 'cpu', got {', '.join(cluster.cell_resources) or 'none'}.")
    c = len(cluster.cell_resources)
    return (np.arange(cluster.n_cells) * c + cluster.cell_resources.index("cpu")).astype(np.int32)


def _free_at(cluster: Cluster, cores: IntArray, used: float) -> int:
    """Return how many cores of the active machines are free at the utilisation `used`."""
    total = int(cluster.capacity[cores][:, cluster.active].sum(dtype=np.int64))
    return round((1 - used) * total)


def _free(cluster: Cluster, held: Held) -> LongArray:
    """Return the free resources of each machine: [N, K*C + P]."""
    free = cluster.capacity.T.astype(np.int64)
    np.subtract.at(free, held.pm, cluster.demand[held.shape, held.variant])
    return free


def _arrive(
    cluster: Cluster,
    pool: IntArray,
    free: LongArray,
    cores: IntArray,
    open_pms: BoolArray,
    target: int,
    rng: np.random.Generator,
) -> tuple[IntArray, Held]:
    """Place VMs with shapes drawn from the pool until at most `target` is free, and update `free`.

    Returns the indices of the pool entries that arrived, and their placement.
    """
    drawn: list[IntArray] = []
    places: list[IntArray] = []
    best = np.empty((free.shape[0] * cluster.demand.shape[1], 2), np.int32)
    failed = 0
    while failed < _PATIENCE:
        picks = rng.integers(len(pool), size=_ARRIVALS)
        shapes = pool[picks].astype(np.int32)
        where = np.empty((_ARRIVALS, 2), np.int32)
        n, failed = _best_fits(
            cluster.demand, cluster.n_variants, free, cores, open_pms, shapes, rng.random(_ARRIVALS), target, failed,
            best, where,
        )  # fmt: skip
        came = np.flatnonzero(where[:n, 0] >= 0)
        drawn.append(picks[came].astype(np.int32))
        places.append(where[came])
        if n < _ARRIVALS:
            break
    chosen, where = np.concatenate(drawn), np.concatenate(places)
    return chosen, Held(pool[chosen].astype(np.int32), where[:, 0], where[:, 1])


@kernel
def _best_fits(demand, n_variants, free, cores, open_pms, shapes, ties, target, failed, best, where):
    """Place arrivals by best fit until at most `target` is free or too many in a row find no room.

    Writes the places (-1: no room). Returns the number of arrivals processed and of consecutive failures at the end.
    """
    left = 0
    for pm in range(free.shape[0]):
        for k in range(cores.size):
            left += free[pm, cores[k]]
    for i in range(shapes.size):
        where[i, 0] = where[i, 1] = -1
        if left <= target or failed >= _PATIENCE:
            return i, failed
        shape = shapes[i]
        n_best = 0
        least = np.int64(0)
        for pm in range(free.shape[0]):
            if not open_pms[pm]:
                continue
            for variant in range(n_variants[shape]):
                if not has_room_in(free, demand, pm, shape, -1, variant):
                    continue
                spare = np.int64(0)
                for k in range(cores.size):
                    if demand[shape, variant, cores[k]] > 0:
                        spare += free[pm, cores[k]]
                if n_best == 0 or spare < least:
                    n_best = 0
                    least = spare
                if spare == least:
                    best[n_best, 0] = pm
                    best[n_best, 1] = variant
                    n_best += 1
        failed += 1
        if n_best == 0:
            continue
        failed = 0
        pick = int(ties[i] * n_best)
        where[i, 0], where[i, 1] = best[pick, 0], best[pick, 1]
        for r in range(free.shape[1]):
            free[where[i, 0], r] -= demand[shape, where[i, 1], r]
        for k in range(cores.size):
            left -= demand[shape, where[i, 1], cores[k]]
    return shapes.size, failed


def _fragment_rate(free: LongArray, chunk: int) -> float:
    total = int(free.sum())
    return 1 - chunk * int((free // chunk).sum()) / total if total else 0.0


def _joined(base: Cluster, stay: IntArray, drawn: IntArray, arrived: Held) -> Cluster:
    """Return the cluster of survivors and arrivals. Arrivals take the sizes and types of the VMs `drawn`."""
    n = len(drawn)
    nobody = np.full((n, base.group_of.shape[1]), -1, np.int32)
    types = base.vm_types
    return _with_vms(
        base,
        vm_ids=(*(base.vm_ids[i] for i in stay), *(f"new_{i}" for i in range(n))),
        shape_of=np.concatenate([base.shape_of[stay], arrived.shape]),
        bin_of=np.concatenate([base.bin_of[stay], arrived.pm]),
        variant_of=np.concatenate([base.variant_of[stay], arrived.variant]),
        movable=np.concatenate([base.movable[stay], np.ones(n, np.bool_)]),
        cost=np.concatenate([base.cost[stay], np.ones(n, np.float32)]),
        class_of=np.concatenate([base.class_of[stay], np.zeros(n, np.int32)]),
        group_of=np.concatenate([base.group_of[stay], nobody]),
        vm_types=(*(types[i] for i in stay), *(types[i] for i in drawn)) if types else (),
    )


def _with_vms(base: Cluster, **vms: Any) -> Cluster:
    """Return the base cluster with other VMs (or flags). The caller must ensure that they fit."""
    kept = {name: getattr(base, name) for name in base.__dataclass_fields__}
    return Cluster(**{**kept, **vms})


def _full(n_pms: int, rng: np.random.Generator, calibration: Calibration) -> tuple[Cluster, IntArray]:
    """Return filled machines (empty ones inactive), and a pool of shapes at the flavours' frequencies."""
    _, sizes, weights = np.array(FLAVOURS).T
    counts = np.maximum(1, np.rint(_POOL * weights / weights.sum())).astype(np.int64)
    pool = np.repeat(np.arange(len(FLAVOURS), dtype=np.int32), counts)
    rng.random(n_pms)  # unused since all machines are alike; without it, the published instances would change
    bare = _bare(n_pms, calibration.memory_per_core)
    order = rng.permutation(n_pms)
    n_empty = round(calibration.empty * n_pms)
    reserved, active = np.zeros(n_pms, np.bool_), np.ones(n_pms, np.bool_)
    active[order[:n_empty]] = False
    reserved[order[n_empty : n_empty + round(RESERVED * (n_pms - n_empty))]] = True
    cores, free = _core_rows(bare), bare.capacity.T.astype(np.int64)
    parts = []
    large = 2 * sizes > CORES
    if reserved.any():
        parts.append(_arrive(bare, pool[large[pool]], free, cores, reserved, 0, rng)[1])
    parts.append(_arrive(bare, pool, free, cores, active & ~reserved, 0, rng)[1])
    shape, pms, variant = (np.concatenate(fields) for fields in zip(*parts, strict=True))
    order = np.argsort(pms, kind="stable")  # list VMs by machine
    m = len(order)
    full = _with_vms(
        bare,
        active=active,
        vm_ids=("",) * m,
        shape_of=shape[order],
        bin_of=pms[order],
        variant_of=variant[order],
        movable=np.ones(m, np.bool_),
        cost=np.ones(m, np.float32),
        class_of=np.zeros(m, np.int32),
        group_of=np.zeros((m, 0), np.int32),
    )
    return full, pool


def _bare(n_pms: int, memory_per_core: int) -> Cluster:
    """Return the machines without VMs."""
    nodes, cores, _ = np.array(FLAVOURS, np.int32).T
    nobody = np.zeros(0, np.int32)
    return Cluster(
        source="calibrated",
        cell_resources=("cpu", "memory"),
        host_resources=(),
        n_cells=NODES,
        pm_ids=tuple(f"pm_{i}" for i in range(n_pms)),
        vm_ids=(),
        capacity=np.tile(np.array([[CORES * UNITS["cpu"]], [MEMORY]], np.int32), (NODES, n_pms)),
        active=np.ones(n_pms, np.bool_),
        rack_of=(np.arange(n_pms) // PMS_PER_RACK).astype(np.int32),
        shape_nodes=nodes,
        shape_demand=cores[:, None] * np.array([UNITS["cpu"], memory_per_core], np.int32),
        shape_of=nobody,
        bin_of=nobody,
        variant_of=nobody,
        movable=np.zeros(0, np.bool_),
        cost=np.zeros(0, np.float32),
        class_of=nobody,
        allowed=np.ones((1, n_pms), np.bool_),
        group_of=np.zeros((0, 0), np.int32),
        group_scope=nobody,
        group_limit=nobody,
    )


# Synthetic clusters. All but the first add variety to training.
CALIBRATIONS: dict[str, Calibration] = {
    "calibrated": DEFAULT,
    "roomy": Calibration(used=0.82, memory_per_core=4096, empty=0.05, tolerance=np.inf),
    "crowded": Calibration(used=0.94, departures=0.1, tolerance=np.inf),
}


# --- Clusters in which VMs wait, for the objective `pending` ---

LEVELS = 4  # priorities
MOST_PODS = 8  # per machine, on average


@dataclass(frozen=True)
class Overfull:
    """A source of synthetic clusters that are too full: a scheduler has placed pods as they came, and some wait.

    Pods come in sets of equal ones, 4 to 8 a machine on average, and ask for 90 to 105 % of what there is. In half of
    the clusters, machines differ; in half, important pods came first, as if they had preempted others.
    """

    n_pms: int

    @cached_property
    def example(self) -> Cluster:
        return self.sample_instance(np.random.default_rng(0))

    @property
    def most_waiting(self) -> int:
        return max(24, 3 * self.n_pms // 4)

    @property
    def limits(self) -> Dimensions:
        pods, pms, resources = MOST_PODS * self.n_pms, self.n_pms + self.most_waiting, 2 + LEVELS
        return Dimensions(
            pods, pms, resources, shapes=pods, variants=1, classes=2, groups=0, groups_of_a_vm=0, terms=0, loads=0
        )

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        while True:
            pods = self.n_pms * int(rng.integers(4, MOST_PODS + 1))
            sets = np.repeat(np.arange(pods), rng.integers(1, 5, pods))[:pods]  # of each pod
            needs = np.stack([rng.integers(100, 1001, pods), rng.integers(96, 961, pods)], 1)[sets]  # millicores, MiB
            priority = rng.integers(1, rng.integers(1, LEVELS + 1) + 1, pods)[sets]
            size = rng.choice([1.0, 1.5, 2.0], self.n_pms) if rng.random() < 0.5 else np.ones(self.n_pms)
            offer = needs.sum(0) / rng.uniform(0.9, 1.05) * (size / size.sum())[:, None]
            offer = np.maximum(np.ceil(offer).astype(np.int64), needs.max(0))
            order = np.argsort(-priority, kind="stable") if rng.random() < 0.5 else np.arange(pods)
            host = _spread(needs, offer, order, rng)
            if 0 < np.count_nonzero(host < 0) <= self.most_waiting:
                return _with_waiting(needs, offer, priority, host, self.most_waiting)


def _spread(needs: LongArray, offer: LongArray, order: LongArray, rng: np.random.Generator) -> LongArray:
    """Return the machine of each pod, or -1: the one with the largest free share, as Kubernetes chooses by default."""
    free, host = offer.copy(), np.full(len(needs), -1)
    for pod in order:
        left = free - needs[pod]
        share = np.where((left >= 0).all(1), (left / offer).sum(1) + 1e-9 * rng.random(len(offer)), -1.0)
        best = int(share.argmax())
        if share[best] >= 0:
            host[pod], free[best] = best, left[best]
    return host


def _with_waiting(needs: LongArray, offer: LongArray, priority: LongArray, host: LongArray, most: int) -> Cluster:
    """Return the cluster with a placeholder for each pod without a host, at most `most`.

    Their priorities become levels from 0 for the most important ones, so that all clusters have the same objective.
    """
    amounts = [{"cpu": int(cpu), "memory": int(memory)} for cpu, memory in needs]
    pms = [PM(f"node_{i}", ({"cpu": int(cpu), "memory": int(memory)},)) for i, (cpu, memory) in enumerate(offer)]
    level = np.unique(-priority[host < 0], return_inverse=True)[1]
    pods = [VM(f"pod_{i}", f"node_{at}" if at >= 0 else "", (0,), amounts[i]) for i, at in enumerate(host)]
    running = [pod for pod in pods if pod.pm]
    waiting = [Waiting(pod, -int(rank)) for pod, rank in zip((pod for pod in pods if not pod.pm), level, strict=True)]
    weight_of = {-rank: min((most + 1) ** (LEVELS - 1 - rank), MAX_PRIORITY_WEIGHT) for rank in range(LEVELS)}
    return build_cluster("overfull", *add_placeholders(pms, running, waiting, weight_of, most))
