"""Two measures of the free GPUs that new pods cannot use: ours, which the objective `fill` minimises, and FGD's.

FGD's measure is the expected amount of free GPUs that the *next* pod cannot use (Weng et al., "Beware of
Fragmentation", USENIX ATC 2023, section 3). It differs from ours in three ways. It asks only whether one pod fits on a
machine, not how many. It ignores memory. And its typical pods include those without GPUs, to which every free GPU is a
fragment. Both measures ignore here that a pod may ask for a model of GPU.
"""

from collections import Counter
from dataclasses import dataclass

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS, is_gpu
from allocenv.problems.vm.cluster.workload import PodSize, Workload, commonest_sizes, fill_scale
from allocenv.problems.vm.reward.fill import AMOUNT, N_PODS, count_fitting, fills_of, parts_on_cells, typical_table


@dataclass(frozen=True)
class FreeGPUs:
    """The free GPUs of some machines. Parts of shared GPUs count as fractions."""

    free: float
    stranded: float  # those that the typical pods cannot fill; see `fill.py`
    fragmented: float  # by FGD's measure


def has_gpus(cluster: Cluster) -> bool:
    """Return whether any machine has a GPU."""
    return any(is_gpu(name) and row.any() for name, row in zip(cluster.row_names, cluster.capacity, strict=True))


def measure_gpus(cluster: Cluster, free: LongArray | None = None) -> FreeGPUs:
    """Return the free GPUs of a cluster that has GPUs and typical pods.

    Args:
        cluster: the cluster, which determines the typical pods.
        free: the free resources of the machines to measure, [R, n]; by default those of the active machines now.
    """
    if free is None:
        free = (cluster.capacity - cluster.used)[:, cluster.active]
    free_gpus = _gpus_by_row(cluster, free)
    free = free[:, free_gpus.any(axis=0)]

    total = float(free_gpus.sum())
    stranded = float(stranded_gpus(cluster, free).sum())
    return FreeGPUs(total, stranded, fragmented=max(total - _usable_by_next_pod(cluster, free), 0.0))


def stranded_gpus(cluster: Cluster, free: LongArray) -> Array:
    """Return the stranded GPUs of each machine, [n], given their free resources, [R, n]."""
    typical = typical_table(cluster)
    fills = fills_of(typical, free, cluster.n_cells, len(cluster.cell_resources))
    stranded: Array = _gpus_by_row(cluster, free).sum(axis=0) - fills / typical[:, N_PODS].sum() / UNITS["gpu"]
    return np.maximum(stranded, 0.0)


def _usable_by_next_pod(cluster: Cluster, free: LongArray) -> float:
    """Return the free GPUs that are no fragments by FGD's measure."""
    typical = typical_table(cluster, _fgd_workload(cluster))
    n_cell_resources = len(cluster.cell_resources)
    free_gpus = _gpus_by_row(cluster, free)
    on_host = free_gpus[cluster.n_cell_rows :].sum(axis=0)  # [n]
    on_cells = free_gpus[: cluster.n_cell_rows].reshape(cluster.n_cells, n_cell_resources, len(on_host)).sum(axis=1)

    usable = 0.0
    for size in np.flatnonzero(typical[:, AMOUNT]):
        pod = typical[[size]]
        fits = count_fitting(pod, free, cluster.n_cells, n_cell_resources)[0] > 0
        is_large_enough = parts_on_cells(pod, free, cluster.n_cells, n_cell_resources)[:, 0] > 0  # [K, n]
        on_machines = on_host + (on_cells * is_large_enough).sum(axis=0)
        usable += int(typical[size, N_PODS]) * float(on_machines @ fits)
    return usable / max(int(typical[:, N_PODS].sum()), 1)


def _fgd_workload(cluster: Cluster) -> Workload:
    """Return the commonest sizes among all pods, by cores and GPUs alone."""
    is_kept = [name == "cpu" or is_gpu(name) for name in cluster.cell_resources + cluster.host_resources]

    counts = Counter[PodSize]()
    for size, count in cluster.count_sizes().items():
        demand = tuple(amount * kept for amount, kept in zip(size.demand, is_kept, strict=True))
        counts[size._replace(demand=demand)] += count
    return commonest_sizes(counts)


def _gpus_by_row(cluster: Cluster, amounts: LongArray) -> Array:
    """Convert stored amounts [R, n] to GPUs. The rows of other resources become 0."""
    gpus: Array = np.array(fill_scale(cluster.row_names))[:, None] * amounts / UNITS["gpu"]
    return gpus
