"""Synthetic clusters as a scheduler leaves them. Every cluster has sizes of its own, and none is from a real one.

A cloud sells VMs whose sizes double, and packs them tightly. So most cells are exactly full, and many VMs take whole
chunks. The clusters of `families.py` hardly ever have such states.

Sizes are in chunks of CHUNK_CORES. Agents see all amounts relative to the chunk, so small VMs stand for a large chunk.
"""

from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.instances.best_fit import fill
from allocenv.problems.vm.instances.calibrated import (
    CHUNK_CORES,
    NODES_PER_PM,
    Churn,
    cluster_after_churn,
    cluster_without_vms,
    machines_of,
)
from allocenv.problems.vm.instances.families import MAX_VMS_PER_PM, to_units
from allocenv.problems.vm.model import Dimensions, dimensions_of

CHUNK = CHUNK_CORES * UNITS["cpu"]

# Machines
MIN_PMS_FRACTION = 0.4  # of `n_pms`
NODE_COUNTS = (1, 2, 2)
NODE_CHUNKS = (1.0, 6.0)  # the range of a NUMA node's cores
SECOND_TYPE_FACTORS = (1.0, 1.0, 1.5)  # the choices for how much larger half of the machines are
MEMORY_HEADROOM = (1.0, 2.0)  # the range of a node's GiB per core, relative to the VMs' mean

# VMs
SMALLEST_VMS_PER_NODE = (12, 48)  # the range, before their size is rounded to a power of two
MAX_SMALLEST_VM_CHUNKS = 0.25
MAX_DOUBLING_SIZES = 7
HALFWAY_SIZE_COUNTS = (0, 0, 2)  # the choices for the number of sizes between those, such as 12 cores
WIDE_PROBS = (0.0, 0.5, 1.0, 1.0)  # the choices for the probability that a size is also sold on two nodes
GIB_PER_CORE = (2, 4, 8)  # a cluster's VMs have the first, or one other
POPULARITY_CONCENTRATION = 1.5  # of the Dirichlet distribution over the shapes
RARITY_EXPONENTS = (0.0, 0.7)  # the range of the power of its size by which a shape is rarer
POOL_SIZE = 500
MAX_PINNED_PROBS = (0.0, 0.0, 0.3)
MIN_VM_LIMIT = 256  # more than fit on one machine

# The cluster is filled, some VMs depart, and others take a part of the free cores. These are ranges.
PEAK_FREE_SHARE = (0.0, 0.1)
DEPARTURE_PROBS = (0.1, 0.35)
REFILLED_SHARE = (0.0, 0.6)

MIN_SPARE_CHUNKS_PER_PM = 0.12  # in all remainders; with fewer, most moves of an episode cannot gain, and teach nothing
MAX_DRAWS = 100


@dataclass(frozen=True)
class ScheduledSource:
    """A source of clusters of up to `n_pms` machines, which best fit has filled while VMs came and went."""

    n_pms: int

    @cached_property
    def example(self) -> Cluster:
        return self.sample_instance(np.random.default_rng(0))

    @property
    def max_vms(self) -> int:
        """The most VMs of a cluster. Clusters of small VMs get fewer machines."""
        return max(MAX_VMS_PER_PM * self.n_pms, MIN_VM_LIMIT)

    @property
    def max_dims(self) -> Dimensions:
        n_shapes = 2 * MAX_DOUBLING_SIZES + max(HALFWAY_SIZE_COUNTS)
        return dimensions_of(self.example, self.max_vms)._replace(pms=self.n_pms, shapes=n_shapes)

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        for _ in range(MAX_DRAWS):
            n_pms = int(np.ceil(self.n_pms * rng.uniform(MIN_PMS_FRACTION, 1.0)))
            empty_cluster, pool = _sample_sizes(n_pms, rng)
            cluster = _schedule(empty_cluster, pool, rng)
            if _spare_chunks(cluster) >= MIN_SPARE_CHUNKS_PER_PM * self.n_pms:
                break

        pinned_prob = rng.uniform(0, rng.choice(MAX_PINNED_PROBS))
        return replace(cluster, movable=rng.random(cluster.n_vms) >= pinned_prob).truncated(self.max_vms)


def _sample_sizes(n_pms: int, rng: np.random.Generator) -> tuple[Cluster, IntArray]:
    """Return a cluster without VMs, and a pool in which each of its shapes is as frequent as among the arrivals."""
    n_nodes = int(rng.choice(NODE_COUNTS))
    node_chunks = np.exp(rng.uniform(*np.log(NODE_CHUNKS)))
    shape_nodes, vm_chunks = _sample_shapes(n_nodes, node_chunks, rng)
    n_shapes = len(shape_nodes)

    vm_cores = CHUNK_CORES * vm_chunks
    vm_gib = vm_cores * rng.choice((GIB_PER_CORE[0], int(rng.choice(GIB_PER_CORE))), n_shapes)

    rarity = shape_nodes * vm_cores ** rng.uniform(*RARITY_EXPONENTS)
    frequencies = rng.dirichlet(np.full(n_shapes, POPULARITY_CONCENTRATION)) / rarity
    pool = rng.choice(n_shapes, POOL_SIZE, p=frequencies / frequencies.sum()).astype(np.int32)

    # The smallest VMs can fill a node exactly.
    type_factors = rng.choice((1.0, rng.choice(SECOND_TYPE_FACTORS)), n_pms)
    node_cores = vm_cores.min() * np.ceil(type_factors * node_chunks / vm_chunks.min())
    node_gib = node_cores * rng.uniform(*MEMORY_HEADROOM) * vm_gib[pool].sum() / vm_cores[pool].sum()

    capacity = np.zeros((NODES_PER_PM, 2, n_pms), np.int32)
    capacity[:n_nodes] = to_units(np.column_stack([node_cores, node_gib])).T
    shape_demand = to_units(np.column_stack([vm_cores, vm_gib]))
    return cluster_without_vms("scheduled", capacity.reshape(-1, n_pms), shape_nodes, shape_demand), pool


def _sample_shapes(n_nodes: int, node_chunks: float, rng: np.random.Generator) -> tuple[IntArray, Array]:
    """Return the NUMA nodes that each shape takes, and its chunks on each of them, [S] each."""
    smallest = float(2 ** np.round(np.log2(node_chunks / rng.uniform(*SMALLEST_VMS_PER_NODE))))
    doubling = min(smallest, MAX_SMALLEST_VM_CHUNKS) * 2 ** np.arange(MAX_DOUBLING_SIZES)
    doubling = doubling[doubling <= node_chunks]
    halfway = 1.5 * rng.choice(doubling[1:-1], rng.choice(HALFWAY_SIZE_COUNTS), replace=False)

    wide_prob = rng.choice(WIDE_PROBS) if n_nodes > 1 else 0.0
    wide = doubling[rng.random(len(doubling)) < wide_prob]

    shape_nodes = np.repeat([1, 1, 2], [len(doubling), len(halfway), len(wide)])
    return shape_nodes.astype(np.int32), np.concatenate([doubling, halfway, wide])


def _schedule(empty_cluster: Cluster, pool: IntArray, rng: np.random.Generator) -> Cluster:
    """Fill the cluster with VMs from the pool, and churn it."""
    machines = machines_of(empty_cluster)
    free = machines.free.copy()
    all_cores = free[:, machines.cpu_rows].sum()
    vms = fill(machines._replace(free=free), pool, int(rng.uniform(*PEAK_FREE_SHARE) * all_cores), rng)

    departure_prob = rng.uniform(*DEPARTURE_PROBS)
    utilisation = (1 - departure_prob) * (1 - free[:, machines.cpu_rows].sum() / all_cores)
    utilisation += rng.uniform(*REFILLED_SHARE) * (1 - utilisation)

    churn = Churn(departure_prob, utilisation, tolerance=np.inf)
    return cluster_after_churn(empty_cluster, machines, vms, pool, churn, rng)


def _spare_chunks(cluster: Cluster) -> float:
    """Return the chunks that all remainders would make."""
    free_cores = (cluster.capacity - cluster.used)[machines_of(cluster).cpu_rows]
    return float((free_cores % CHUNK).sum() / CHUNK)
