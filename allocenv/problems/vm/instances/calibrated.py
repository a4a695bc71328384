"""Generators of fragmented clusters: real snapshots after churn, and synthetic clusters that need no data.

Churn means that random VMs depart and new ones arrive. Arrivals are placed by best fit on the free cores of the NUMA
nodes, with ties broken at random. Random fit and first fit do not reproduce the fragment rates of real clusters.
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import UNPLACED, has_room_in
from allocenv.jit import kernel, merged
from allocenv.problems.vm.cluster import NO_GROUP, Cluster
from allocenv.problems.vm.units import UNITS
from allocenv.utils.errors import UserError

# The benchmark is based on ByteDance's Medium snapshot, and starts at the fragment rate of VMR2L (EuroSys 2025).
MEDIUM_UTILISATION = 1 - 2_340 / 24_552  # the fraction of its cores in use
TARGET_RATE = 0.555
CHUNK_CORES = 16  # the chunk size at which TARGET_RATE is measured

#: The VM sizes of the Medium snapshot (Apache-2.0): (NUMA nodes, cores on each of them, number of VMs)
FLAVOURS = (
    (1, 2, 337),
    (1, 4, 906),
    (1, 8, 311),
    (1, 16, 184),
    (1, 32, 61),
    (2, 2, 3),
    (2, 4, 57),
    (2, 8, 46),
    (2, 16, 50),
    (2, 32, 130),
    (2, 44, 4),
)

# Synthetic machines are like those of the Medium snapshot.
NODES_PER_PM = 2
CORES_PER_NODE = 44
MIB_PER_NODE = 184_388
PMS_PER_RACK = 28
RESERVED_FRACTION = 0.17  # the fraction of machines that initially hold only VMs larger than half a node

CHURN_ATTEMPTS = 1_000
CALIBRATION_ATTEMPTS = 40
ARRIVALS_PER_BATCH = 2_048
POOL_SIZE = 10_000  # synthetic arrivals are drawn from a pool of about this many VMs
MAX_FAILURES = 300  # the cluster counts as full once this many arrivals in a row find no room


class Churn(NamedTuple):
    """The parameters of churn: VMs depart, then others arrive until the target utilisation is reached.

    The defaults turn the Medium snapshot into instances on which greedy search and the exact optimum match the curves
    of VMR2L.
    """

    departure_prob: float = 0.215  # the probability that a VM departs
    utilisation: float = MEDIUM_UTILISATION  # the minimum final core utilisation of the active machines
    tolerance: float = 0.02  # the maximum distance of the fragment rate from TARGET_RATE; inf for any rate


class Calibration(NamedTuple):
    """The parameters of a synthetic cluster. The defaults resemble the churned Medium snapshot.

    First the machines are filled. Some are reserved for large VMs, as operators do, which leaves odd remainders. Then
    the cluster is churned.
    """

    utilisation: float = MEDIUM_UTILISATION  # the minimum core utilisation over all machines
    memory_per_core: int = 2_048  # in MiB
    empty_fraction: float = 0.0  # the fraction of machines left empty
    departure_prob: float = 0.215  # the probability that a VM departs; raised if the utilisation requires it
    tolerance: float = 0.03  # as for `Churn`; widened by sqrt(100 / machines) below 100 machines


#: The kinds of synthetic clusters. All but the first add variety to training.
CALIBRATIONS = {
    "calibrated": Calibration(),
    "roomy": Calibration(utilisation=0.82, memory_per_core=4096, empty_fraction=0.05, tolerance=np.inf),
    "crowded": Calibration(utilisation=0.94, departure_prob=0.1, tolerance=np.inf),
}


class _Arrivals(NamedTuple):
    """The n VMs that have arrived and found room."""

    pool_index: IntArray  # [n]  the entry of the pool that each one copies
    shape_of: IntArray  # [n]
    bin_of: IntArray  # [n]
    variant_of: IntArray  # [n]


class _Machines(NamedTuple):
    """The machines on which VMs arrive."""

    free: LongArray  # [N, R]  updated by every arrival
    is_open: BoolArray  # [N]
    cpu_rows: IntArray  # [K]  the capacity row of each cell's cores


def churned_cluster(base: Cluster, rng: np.random.Generator) -> Cluster:
    """Churn a snapshot, retrying until its fragment rate is near TARGET_RATE.

    Arrivals have the sizes of the snapshot's VMs, at the same frequencies. The remaining VMs keep their ids. Arrivals
    are named `new_0`, `new_1` and so on; they are movable, cost 1 and belong to no group.

    Raises:
        UserError: no attempt came near the target rate.
    """
    churn = Churn()
    cluster, rate = _churn_to_target(base, base.shape_of, churn, CHURN_ATTEMPTS, rng)
    if abs(rate - TARGET_RATE) > churn.tolerance:
        raise UserError(
            f"Expected a {CHUNK_CORES}-core fragment rate of {TARGET_RATE:g} +- {churn.tolerance:g} from churning "
            f"{base.source}; the nearest of {CHURN_ATTEMPTS} attempts has {rate:.3f}."
        )
    return cluster


def calibrated_cluster(
    n_pms: int, rng: np.random.Generator, calibration: Calibration = CALIBRATIONS["calibrated"]
) -> Cluster:
    """Generate a synthetic cluster of `n_pms` machines. If no attempt reaches TARGET_RATE, the nearest is returned."""
    pool = _flavour_pool()
    full_cluster = _full_cluster(n_pms, pool, calibration, rng)

    cpu_rows = _cpu_rows(full_cluster)
    full_utilisation = float(full_cluster.used[cpu_rows].sum() / _total_cores(full_cluster))
    utilisation = min(calibration.utilisation / (1 - calibration.empty_fraction), 1.0)
    churn = Churn(
        departure_prob=max(calibration.departure_prob, min(1 - utilisation / full_utilisation, 1.0)),
        utilisation=utilisation,
        tolerance=calibration.tolerance * max(1.0, (100 / n_pms) ** 0.5),
    )

    cluster, _ = _churn_to_target(full_cluster, pool, churn, CALIBRATION_ATTEMPTS, rng)
    return replace(cluster, active=np.ones(n_pms, np.bool_), vm_ids=tuple(f"vm_{i}" for i in range(cluster.n_vms)))


# Churn


def _churn_to_target(
    base: Cluster, pool: IntArray, churn: Churn, n_attempts: int, rng: np.random.Generator
) -> tuple[Cluster, float]:
    """Return the first churned cluster whose fragment rate is within the tolerance, or else the nearest, and its rate.

    The shapes of arrivals are drawn uniformly from `pool`.
    """
    cpu_rows = _cpu_rows(base)
    target_free = round((1 - churn.utilisation) * _total_cores(base))

    best = None
    best_rate = np.inf
    for _ in range(n_attempts):
        survivors = np.flatnonzero(rng.random(base.n_vms) >= churn.departure_prob)
        free = base.capacity.T.astype(np.int64)
        np.subtract.at(free, base.bin_of[survivors], base.demand[base.shape_of[survivors], base.variant_of[survivors]])

        arrivals = _fill(base, _Machines(free, base.active, cpu_rows), pool, target_free, rng)
        rate = _fragment_rate(free[base.active][:, cpu_rows])

        if abs(rate - TARGET_RATE) < abs(best_rate - TARGET_RATE):
            best = survivors, arrivals
            best_rate = rate
        if abs(rate - TARGET_RATE) <= churn.tolerance:
            break

    assert best is not None
    return _merge(base, *best), best_rate


def _cpu_rows(cluster: Cluster) -> IntArray:
    """Return the rows of the capacity that hold the cores of each cell, [K]."""
    if "cpu" not in cluster.cell_resources:
        raise UserError(f"Expected cells with 'cpu', got {', '.join(cluster.cell_resources) or 'none'}.")
    return np.array([cluster.row_of("cpu", cell) for cell in range(cluster.n_cells)], np.int32)


def _total_cores(cluster: Cluster) -> int:
    """Return the capacity of the active machines in millicores."""
    return int(cluster.capacity[_cpu_rows(cluster)][:, cluster.active].sum(dtype=np.int64))


def _fragment_rate(free_per_cell: LongArray) -> float:
    chunk = CHUNK_CORES * UNITS["cpu"]
    total_free = int(free_per_cell.sum())
    if total_free == 0:
        return 0.0
    return 1 - chunk * int((free_per_cell // chunk).sum()) / total_free


def _merge(base: Cluster, survivors: LongArray, arrivals: _Arrivals) -> Cluster:
    """Return the cluster of the surviving and the new VMs. If `base` has VM types, its own VMs must be the pool."""
    n_new = len(arrivals.shape_of)
    no_groups = np.full((n_new, base.group_of.shape[1]), NO_GROUP, np.int32)
    vm_ids = [base.vm_ids[vm] for vm in survivors] + [f"new_{i}" for i in range(n_new)]
    vm_types = [base.vm_types[vm] for vm in (*survivors, *arrivals.pool_index)] if base.vm_types else []

    return replace(
        base,
        vm_ids=tuple(vm_ids),
        vm_types=tuple(vm_types),
        shape_of=np.concatenate([base.shape_of[survivors], arrivals.shape_of]),
        bin_of=np.concatenate([base.bin_of[survivors], arrivals.bin_of]),
        variant_of=np.concatenate([base.variant_of[survivors], arrivals.variant_of]),
        movable=np.concatenate([base.movable[survivors], np.ones(n_new, np.bool_)]),
        cost=np.concatenate([base.cost[survivors], np.ones(n_new, np.float32)]),
        class_of=np.concatenate([base.class_of[survivors], np.zeros(n_new, np.int32)]),
        group_of=np.concatenate([base.group_of[survivors], no_groups]),
    )


# Arrivals


def _fill(
    cluster: Cluster, machines: _Machines, pool: IntArray, target_free: int, rng: np.random.Generator
) -> _Arrivals:
    """Let VMs from the pool arrive until at most `target_free` millicores are free, or the machines are full."""
    demand = cluster.demand
    candidates = np.empty((cluster.n_pms * demand.shape[1], 2), np.int32)
    index_batches = []
    place_batches = []

    n_failures = 0
    while n_failures < MAX_FAILURES:
        pool_index = rng.integers(len(pool), size=ARRIVALS_PER_BATCH)
        shapes = pool[pool_index].astype(np.int32)
        tie_breakers = rng.random(ARRIVALS_PER_BATCH)

        places = np.full((ARRIVALS_PER_BATCH, 2), UNPLACED, np.int32)
        n_handled, n_failures = _place_arrivals(
            machines, demand, cluster.n_variants, shapes, tie_breakers, target_free, n_failures, candidates, places
        )

        is_placed = places[:, 0] != UNPLACED
        index_batches.append(pool_index[is_placed].astype(np.int32))
        place_batches.append(places[is_placed])
        if n_handled < ARRIVALS_PER_BATCH:
            break

    all_indices = np.concatenate(index_batches)
    all_places = np.concatenate(place_batches)
    return _Arrivals(all_indices, pool[all_indices].astype(np.int32), all_places[:, 0], all_places[:, 1])


@kernel
def _place_arrivals(
    machines: _Machines,
    demand: IntArray,
    n_variants: IntArray,
    shapes: IntArray,
    tie_breakers: Array,
    target_free: int,
    n_failures: int,
    candidates: IntArray,
    places: IntArray,
) -> tuple[int, int]:
    """Place a batch of arrivals by best fit, until at most `target_free` is free or too many in a row find no room.

    Args:
        machines: the machines, whose free resources are updated in place.
        demand: the demand of each shape and variant, [S, V, R].
        n_variants: the number of variants of each shape, [S].
        shapes: the shape of each arrival, [n].
        tie_breakers: a uniform random number for each arrival, [n].
        target_free: the total free millicores at which to stop.
        n_failures: how many arrivals in a row have found no room so far.
        candidates: scratch space, [N * V, 2].
        places: receives the machine and variant of each arrival that finds room, [n, 2].

    Returns:
        The number of arrivals handled, and the new `n_failures`.
    """
    free = machines.free
    total_free = 0
    for pm in range(free.shape[0]):
        for cell in range(machines.cpu_rows.size):
            total_free += free[pm, machines.cpu_rows[cell]]

    for i in range(shapes.size):
        if total_free <= target_free or n_failures >= MAX_FAILURES:
            return i, n_failures

        shape = shapes[i]
        n_candidates = _list_best_fits(machines, demand, shape, n_variants[shape], candidates)
        if n_candidates == 0:
            n_failures += 1
            continue
        n_failures = 0

        # Pick one of the equally good places at random.
        choice = int(tie_breakers[i] * n_candidates)
        pm = candidates[choice, 0]
        variant = candidates[choice, 1]
        places[i, 0] = pm
        places[i, 1] = variant

        # Take the VM's demand out of the free capacity.
        for resource in range(free.shape[1]):
            free[pm, resource] -= demand[shape, variant, resource]
        for cell in range(machines.cpu_rows.size):
            total_free -= demand[shape, variant, machines.cpu_rows[cell]]

    return shapes.size, n_failures


@merged
def _list_best_fits(machines: _Machines, demand: IntArray, shape: int, n_variants: int, candidates: IntArray) -> int:
    """Write the places with room whose cells have the fewest free cores into `candidates`, and return their number."""
    n_candidates = 0
    min_free_cores = 0

    for pm in range(machines.free.shape[0]):
        if not machines.is_open[pm]:
            continue
        for variant in range(n_variants):
            if not has_room_in(machines.free, demand, pm, shape, UNPLACED, variant):
                continue

            # Count the free cores of the cells that this variant uses.
            free_cores = 0
            for cell in range(machines.cpu_rows.size):
                resource = machines.cpu_rows[cell]
                if demand[shape, variant, resource] > 0:
                    free_cores += machines.free[pm, resource]

            # A tighter fit restarts the list, and an equally tight one joins it.
            if n_candidates == 0 or free_cores < min_free_cores:
                n_candidates = 0
                min_free_cores = free_cores
            if free_cores == min_free_cores:
                candidates[n_candidates, 0] = pm
                candidates[n_candidates, 1] = variant
                n_candidates += 1
    return n_candidates


# Synthetic clusters before the churn


def _flavour_pool() -> IntArray:
    """Return indices into FLAVOURS, each about as frequent as in the Medium snapshot."""
    frequencies = np.array(FLAVOURS)[:, 2]
    counts = np.maximum(1, np.rint(POOL_SIZE * frequencies / frequencies.sum())).astype(np.int64)
    return np.repeat(np.arange(len(FLAVOURS), dtype=np.int32), counts)


def _full_cluster(n_pms: int, pool: IntArray, calibration: Calibration, rng: np.random.Generator) -> Cluster:
    """Return a fully packed cluster. Machines that must stay empty are marked inactive."""
    empty_cluster = _empty_cluster(n_pms, calibration.memory_per_core)
    rng.random(n_pms)  # unused since all machines are alike, but the published instances depend on this draw

    shuffled = rng.permutation(n_pms)
    n_empty = round(calibration.empty_fraction * n_pms)
    n_reserved = round(RESERVED_FRACTION * (n_pms - n_empty))
    active = np.ones(n_pms, np.bool_)
    active[shuffled[:n_empty]] = False
    is_reserved = np.zeros(n_pms, np.bool_)
    is_reserved[shuffled[n_empty : n_empty + n_reserved]] = True

    free = empty_cluster.capacity.T.astype(np.int64)
    cpu_rows = _cpu_rows(empty_cluster)
    batches = []
    if is_reserved.any():
        is_large = 2 * np.array(FLAVOURS)[:, 1] > CORES_PER_NODE
        batches.append(_fill(empty_cluster, _Machines(free, is_reserved, cpu_rows), pool[is_large[pool]], 0, rng))
    batches.append(_fill(empty_cluster, _Machines(free, active & ~is_reserved, cpu_rows), pool, 0, rng))

    bin_of = np.concatenate([batch.bin_of for batch in batches])
    by_machine = np.argsort(bin_of, kind="stable")
    n_vms = len(bin_of)
    return replace(
        empty_cluster,
        active=active,
        vm_ids=("",) * n_vms,
        shape_of=np.concatenate([batch.shape_of for batch in batches])[by_machine],
        bin_of=bin_of[by_machine],
        variant_of=np.concatenate([batch.variant_of for batch in batches])[by_machine],
        movable=np.ones(n_vms, np.bool_),
        cost=np.ones(n_vms, np.float32),
        class_of=np.zeros(n_vms, np.int32),
        group_of=np.zeros((n_vms, 0), np.int32),
    )


def _empty_cluster(n_pms: int, memory_per_core: int) -> Cluster:
    """Return machines without VMs, with one shape for each of FLAVOURS."""
    nodes, cores, _ = np.array(FLAVOURS, np.int32).T
    node_capacity = np.array([[CORES_PER_NODE * UNITS["cpu"]], [MIB_PER_NODE]], np.int32)
    no_entries = np.zeros(0, np.int32)

    return Cluster(
        source="calibrated",
        cell_resources=("cpu", "memory"),
        host_resources=(),
        n_cells=NODES_PER_PM,
        pm_ids=tuple(f"pm_{i}" for i in range(n_pms)),
        vm_ids=(),
        capacity=np.tile(node_capacity, (NODES_PER_PM, n_pms)),
        active=np.ones(n_pms, np.bool_),
        rack_of=(np.arange(n_pms) // PMS_PER_RACK).astype(np.int32),
        shape_nodes=nodes,
        shape_demand=cores[:, None] * np.array([UNITS["cpu"], memory_per_core], np.int32),
        shape_of=no_entries,
        bin_of=no_entries,
        variant_of=no_entries,
        movable=np.zeros(0, np.bool_),
        cost=np.zeros(0, np.float32),
        class_of=no_entries,
        allowed=np.ones((1, n_pms), np.bool_),
        group_of=np.zeros((0, 0), np.int32),
        group_scope=no_entries,
        group_limit=no_entries,
    )
