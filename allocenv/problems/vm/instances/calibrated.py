"""Generators of fragmented clusters: real snapshots after churn, and synthetic clusters that need no data.

Churn means that random VMs depart and new ones arrive. Arrivals are placed by best fit on the free cores of the NUMA
nodes, with ties broken at random. Random fit and first fit do not reproduce the fragment rates of real clusters.
"""

from dataclasses import replace
from functools import cache, lru_cache
from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.problems.vm.cluster.cluster import NO_GROUP, Cluster
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.instances.best_fit import Arrivals, Machines, fill
from allocenv.utils.errors import UserError
from allocenv.utils.limits import GENERATED_MACHINES, validate_size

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
POOL_SIZE = 10_000  # synthetic arrivals are drawn from a pool of about this many VMs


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


class _Churned(NamedTuple):
    """The outcome of churn."""

    survivors: LongArray  # the VMs that have stayed
    arrivals: Arrivals
    rate: float  # the fragment rate


def churned_cluster(base: Cluster, rng: np.random.Generator) -> Cluster:
    """Churn a snapshot, retrying until its fragment rate is near TARGET_RATE.

    Arrivals have the sizes of the snapshot's VMs, at the same frequencies. The remaining VMs keep their ids. Arrivals
    are named `new_0`, `new_1` and so on; they are movable, cost 1 and belong to no group.

    Raises:
        UserError: no attempt came near the target rate.
    """
    churn = Churn()
    machines = machines_of(base)
    vms = Arrivals(np.arange(base.n_vms, dtype=np.int32), base.shape_of, base.bin_of, base.variant_of)

    survivors, arrivals, rate = _churn_to_target(machines, vms, base.shape_of, churn, CHURN_ATTEMPTS, rng)
    if abs(rate - TARGET_RATE) > churn.tolerance:
        raise UserError(
            f"Expected a {CHUNK_CORES}-core fragment rate of {TARGET_RATE:g} +- {churn.tolerance:g} from churning "
            f"{base.source}; the nearest of {CHURN_ATTEMPTS} attempts has {rate:.3f}."
        )
    return _merge(base, survivors, arrivals)


def calibrated_cluster(
    n_pms: int, rng: np.random.Generator, calibration: Calibration = CALIBRATIONS["calibrated"]
) -> Cluster:
    """Generate a synthetic cluster of `n_pms` machines. If no attempt reaches TARGET_RATE, the nearest is returned."""
    validate_size("the cluster", n_pms, GENERATED_MACHINES)
    empty_cluster = _empty_cluster(n_pms, calibration.memory_per_core)
    machines, vms = _pack(machines_of(empty_cluster), calibration.empty_fraction, rng)

    used_cores = machines.demand[:, 0, machines.cpu_rows].sum(axis=1)[vms.shape_of].sum()
    full_utilisation = float(used_cores / (machines.is_open.sum() * NODES_PER_PM * CORES_PER_NODE * UNITS["cpu"]))
    utilisation = min(calibration.utilisation / (1 - calibration.empty_fraction), 1.0)
    churn = Churn(
        departure_prob=max(calibration.departure_prob, min(1 - utilisation / full_utilisation, 1.0)),
        utilisation=utilisation,
        tolerance=calibration.tolerance * max(1.0, (100 / n_pms) ** 0.5),
    )

    return cluster_after_churn(empty_cluster, machines, vms, _flavour_pool(), churn, rng)


def cluster_after_churn(
    empty_cluster: Cluster, machines: Machines, vms: Arrivals, pool: IntArray, churn: Churn, rng: np.random.Generator
) -> Cluster:
    """Return the empty cluster with `vms` on its `machines`, after a churn whose arrivals have shapes from `pool`."""
    survivors, arrivals, _ = _churn_to_target(machines, vms, pool, churn, CALIBRATION_ATTEMPTS, rng)
    n_vms = len(survivors) + len(arrivals.bin_of)
    return replace(
        empty_cluster,
        vm_ids=numbered_ids("vm", n_vms),
        shape_of=np.concatenate([vms.shape_of[survivors], arrivals.shape_of]),
        bin_of=np.concatenate([vms.bin_of[survivors], arrivals.bin_of]),
        variant_of=np.concatenate([vms.variant_of[survivors], arrivals.variant_of]),
        movable=np.ones(n_vms, np.bool_),
        cost=np.ones(n_vms, np.float32),
        class_of=np.zeros(n_vms, np.int32),
        group_of=np.zeros((n_vms, 0), np.int32),
    )


def numbered_ids(prefix: str, n: int) -> tuple[str, ...]:
    """Return the ids `prefix_0` to `prefix_{n - 1}`."""
    return _format_ids(prefix, 1 << n.bit_length())[:n]


@lru_cache(maxsize=16)  # formatting the ids of a small cluster takes as long as placing its VMs
def _format_ids(prefix: str, n: int) -> tuple[str, ...]:
    return tuple(f"{prefix}_{i}" for i in range(n))


# Churn


def _churn_to_target(
    machines: Machines, vms: Arrivals, pool: IntArray, churn: Churn, n_attempts: int, rng: np.random.Generator
) -> _Churned:
    """Return the first churn whose fragment rate is within the tolerance, or else the nearest.

    Args:
        machines: the machines without any VMs.
        vms: the VMs on them before the churn.
        pool: the shapes from which those of arrivals are drawn uniformly.
        churn: the parameters of the churn.
        n_attempts: how often to try.
        rng: the random generator.
    """
    open_cells = np.flatnonzero(machines.is_open)[:, None], machines.cpu_rows
    target_free = round((1 - churn.utilisation) * int(machines.free[open_cells].sum()))

    # The entries of the flattened `free` that each VM takes, [M, R], and the amounts
    n_resources = machines.free.shape[1]
    entries = vms.bin_of[:, None] * n_resources + np.arange(n_resources)
    amounts = machines.demand[vms.shape_of, vms.variant_of].astype(np.int64)

    best = None
    for _ in range(n_attempts):
        survivors = np.flatnonzero(rng.random(len(vms.bin_of)) >= churn.departure_prob)
        free = machines.free.copy()
        np.subtract.at(free.reshape(-1), entries.take(survivors, 0).ravel(), amounts.take(survivors, 0).ravel())

        arrivals = fill(machines._replace(free=free), pool, target_free, rng)
        rate = _fragment_rate(free[open_cells])

        if best is None or abs(rate - TARGET_RATE) < abs(best.rate - TARGET_RATE):
            best = _Churned(survivors, arrivals, rate)
        if abs(rate - TARGET_RATE) <= churn.tolerance:
            break

    assert best is not None
    return best


def machines_of(cluster: Cluster) -> Machines:
    """Return the cluster's machines without its VMs."""
    if "cpu" not in cluster.cell_resources:
        raise UserError(f"Expected cells with 'cpu', got {', '.join(cluster.cell_resources) or 'none'}.")

    cpu_rows = np.array([cluster.row_of("cpu", cell) for cell in range(cluster.n_cells)], np.int32)
    free = np.ascontiguousarray(cluster.capacity.T, np.int64)
    return Machines(free, cluster.active, cpu_rows, cluster.demand, cluster.n_variants)


def _fragment_rate(free_per_cell: LongArray) -> float:
    chunk = CHUNK_CORES * UNITS["cpu"]
    total_free = int(free_per_cell.sum())
    if total_free == 0:
        return 0.0
    return 1 - chunk * int((free_per_cell // chunk).sum()) / total_free


def _merge(base: Cluster, survivors: LongArray, arrivals: Arrivals) -> Cluster:
    """Return the cluster of the surviving and the new VMs. The VMs of `base` must have been the pool."""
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


# Synthetic clusters before the churn


@cache
def _flavour_pool() -> IntArray:
    """Return indices into FLAVOURS, each about as frequent as in the Medium snapshot."""
    frequencies = np.array(FLAVOURS)[:, 2]
    counts = np.maximum(1, np.rint(POOL_SIZE * frequencies / frequencies.sum())).astype(np.int64)
    return np.repeat(np.arange(len(FLAVOURS), dtype=np.int32), counts)


def _pack(machines: Machines, empty_fraction: float, rng: np.random.Generator) -> tuple[Machines, Arrivals]:
    """Return the machines, of which those that must stay empty are closed, and VMs that fill the others."""
    n_pms = len(machines.free)
    rng.random(n_pms)  # unused since all machines are alike, but the published instances depend on this draw

    shuffled = rng.permutation(n_pms)
    n_empty = round(empty_fraction * n_pms)
    n_reserved = round(RESERVED_FRACTION * (n_pms - n_empty))
    is_open = np.ones(n_pms, np.bool_)
    is_open[shuffled[:n_empty]] = False
    is_reserved = np.zeros(n_pms, np.bool_)
    is_reserved[shuffled[n_empty : n_empty + n_reserved]] = True

    pool = _flavour_pool()
    free = machines.free.copy()
    batches = []
    if is_reserved.any():
        is_large = 2 * np.array(FLAVOURS)[:, 1] > CORES_PER_NODE
        batches.append(fill(machines._replace(free=free, is_open=is_reserved), pool[is_large.take(pool)], 0, rng))
    batches.append(fill(machines._replace(free=free, is_open=is_open & ~is_reserved), pool, 0, rng))

    vms = Arrivals(*map(np.concatenate, zip(*batches, strict=True)))
    by_machine = np.argsort(vms.bin_of, kind="stable")
    return machines._replace(is_open=is_open), Arrivals(*(column[by_machine] for column in vms))


def _empty_cluster(n_pms: int, memory_per_core: int) -> Cluster:
    """Return machines without VMs, with one shape for each of FLAVOURS."""
    nodes, cores, _ = np.array(FLAVOURS, np.int32).T
    node_capacity = np.array([[CORES_PER_NODE * UNITS["cpu"]], [MIB_PER_NODE]], np.int32)
    shape_demand = cores[:, None] * np.array([UNITS["cpu"], memory_per_core], np.int32)
    return cluster_without_vms("calibrated", np.tile(node_capacity, (NODES_PER_PM, n_pms)), nodes, shape_demand)


def cluster_without_vms(source: str, capacity: IntArray, shape_nodes: IntArray, shape_demand: IntArray) -> Cluster:
    """Return empty machines with cores and memory on two NUMA nodes. The arguments are fields of `Cluster`."""
    n_pms = capacity.shape[1]
    no_entries = np.zeros(0, np.int32)

    return Cluster(
        source=source,
        cell_resources=("cpu", "memory"),
        host_resources=(),
        n_cells=NODES_PER_PM,
        pm_ids=numbered_ids("pm", n_pms),
        vm_ids=(),
        capacity=capacity,
        active=np.ones(n_pms, np.bool_),
        rack_of=(np.arange(n_pms) // PMS_PER_RACK).astype(np.int32),
        shape_nodes=shape_nodes,
        shape_demand=shape_demand,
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
