"""Synthetic clusters of pods that share GPUs. Every cluster has node and pod sizes of its own.

Pods arrive until the cluster is full. Nodes differ in their cores per GPU, so some run out of cores while they still
have GPUs to spare. A cluster is *gridlocked* if few of its pods fit anywhere else: a pod then has to make room before
the one that frees a GPU can move. No size here is taken from a real cluster.

Axes: N nodes, S pod sizes. The columns of a size are milli-GPUs, millicores and MiB.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.instances.calibrated import PMS_PER_RACK
from allocenv.problems.vm.model import Dimensions

WHOLE_GPU = UNITS["gpu"]
MAX_GPUS = 8
GPU, CPU, MEMORY = range(3)

# Nodes
MAX_NODE_TYPES = 4
GPU_COUNTS = (1, 2, 4, 8, 8)
CORES_PER_GPU = (6, 32)  # the range of a cluster's typical ratio
NODE_SPREAD = 0.8  # the standard deviation of the logarithm of a node type's ratio
GIB_PER_CORE = (3, 4, 6, 8)

# Pods
POD_SIZES = (9, 40)  # the range of the number of sizes
POD_MIX = (1, 5, 2)  # the Dirichlet weights of sizes without a GPU, with part of one, and with a whole one
N_FRACTIONS = (3, 8)  # the range of the number of different parts of a GPU
FRACTIONS = (100, 850)  # the range of those parts, in milli-GPUs
FRACTION_STEPS = (10, 50, 125)  # the parts of one cluster are multiples of one of these
CORE_DEMAND = (0.5, 1.05)  # the range of the pods' cores per GPU, relative to the nodes'
POD_SPREAD = 0.45  # as NODE_SPREAD
OVERSUBSCRIPTION = 1.2  # the GPUs that the arrivals ask for, relative to those of the cluster
MAX_PODS_PER_NODE = 8  # on average; clusters of smaller pods get fewer nodes

# The scheduler prefers full nodes (1), none (0) or empty ones (-1).
PACKING = (1.0, 1.0, 1.0, 0.0, -1.0)
DEPARTURE_PROBS = (0.0, 0.02, 0.05, 0.1, 0.2, 0.3)  # once the cluster is full

# A gridlocked cluster. A *candidate* is a pod that has a GPU to itself, and would fit into the remainder of another.
MOVABLE_SHARE = (0.08, 0.4)  # the range of the share of pods that fit somewhere
MIN_CANDIDATES_PER_NODE = 0.15
MAX_UNBLOCKED_SHARE = 0.25  # of the candidates: those that also find cores and memory beside such a remainder
MAX_FREE_GPUS_PER_NODE = 1.2  # with more, the cores are so scarce that there is little to gain
MAX_DRAWS = 200


class _FullCluster(NamedTuple):
    """A cluster with M pods."""

    nodes: LongArray  # [N, 3]  their sizes
    free: LongArray  # [N, 3]
    free_per_gpu: LongArray  # [N, MAX_GPUS]
    sizes: LongArray  # [S, 3]
    shapes: LongArray  # [M]  each pod's size
    places: IntArray  # [M, 2]  its node and GPU


@dataclass(frozen=True)
class GpuSource:
    """A source of clusters of up to `n_pms` GPU nodes.

    Args:
        n_pms: the number of nodes.
        gridlocked: whether to draw until a cluster is gridlocked; a cluster of very few nodes may never be. Otherwise,
            up to 30% of the pods depart from the full cluster.
    """

    n_pms: int
    gridlocked: bool = False

    @cached_property
    def example(self) -> Cluster:
        return self.sample_instance(np.random.default_rng(0))

    @property
    def max_dims(self) -> Dimensions:
        return Dimensions(
            vms=MAX_PODS_PER_NODE * max(self.n_pms, 20),
            pms=self.n_pms,
            resources=MAX_GPUS + 2,
            shapes=POD_SIZES[1],
            variants=MAX_GPUS,
            classes=1,
            groups=0,
            groups_per_vm=0,
            terms=0,
            loads=0,
        )

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        if self.gridlocked:
            for _ in range(MAX_DRAWS):
                full = _fill_cluster(self.n_pms, rng)
                if _is_gridlocked(full):
                    break
            departure_prob = 0.0
        else:
            full = _fill_cluster(self.n_pms, rng)
            departure_prob = rng.choice(DEPARTURE_PROBS)

        cluster = _build(full, stays=rng.random(len(full.shapes)) >= departure_prob)
        return cluster.truncated(self.max_dims.vms)


def _fill_cluster(n_nodes: int, rng: np.random.Generator) -> _FullCluster:
    """Draw nodes and pod sizes, and schedule more pods than fit."""
    nodes = _sample_nodes(n_nodes, rng)
    sizes = _sample_pod_sizes(nodes, rng)

    frequencies = rng.dirichlet(np.ones(len(sizes)))
    n_arrivals = OVERSUBSCRIPTION * nodes[:, GPU].sum() / max(float(frequencies @ sizes[:, GPU]), 0.1 * WHOLE_GPU)
    shapes = rng.choice(len(sizes), int(n_arrivals), p=frequencies)
    first_nodes = rng.integers(n_nodes, size=len(shapes))

    free = nodes.copy()
    free_per_gpu = _gpu_capacity(nodes)
    places = np.full((len(shapes), 2), UNPLACED, np.int32)
    _schedule(nodes, free, free_per_gpu, sizes, shapes, first_nodes, rng.choice(PACKING), places)

    is_placed = places[:, 0] != UNPLACED
    return _FullCluster(nodes, free, free_per_gpu, sizes, shapes[is_placed], places[is_placed])


def _is_gridlocked(full: _FullCluster) -> bool:
    """Return whether few pods fit anywhere, and many would free a GPU if they only found the cores and the memory."""
    n_nodes = len(full.nodes)
    if full.free[:, GPU].sum() > MAX_FREE_GPUS_PER_NODE * WHOLE_GPU * n_nodes:
        return False

    # Where each size fits, [S, N]
    fits_host = (full.sizes[:, None, CPU:] <= full.free[:, CPU:]).all(axis=2)
    fits_gpu = full.sizes[:, GPU, None] <= full.free_per_gpu.max(axis=1)
    fits_remainder = full.sizes[:, GPU, None] <= (full.free_per_gpu % WHOLE_GPU).max(axis=1)

    gpus = full.sizes[full.shapes, GPU]
    is_alone = (gpus > 0) & (gpus + full.free_per_gpu[full.places[:, 0], full.places[:, 1]] == WHOLE_GPU)
    is_candidate = is_alone & (fits_remainder.sum(axis=1) > 1)[full.shapes]  # one remainder may be its own
    is_unblocked = is_candidate & (fits_remainder & fits_host).any(axis=1)[full.shapes]
    n_movable = (fits_gpu & fits_host).any(axis=1)[full.shapes].sum()

    min_movable, max_movable = MOVABLE_SHARE
    return bool(
        min_movable * len(gpus) <= n_movable <= max_movable * len(gpus)
        and is_candidate.sum() >= MIN_CANDIDATES_PER_NODE * n_nodes
        and is_unblocked.sum() <= MAX_UNBLOCKED_SHARE * is_candidate.sum()
    )


def _gpu_capacity(nodes: LongArray) -> LongArray:
    """Return the capacity of each GPU of each node, [N, MAX_GPUS]."""
    return WHOLE_GPU * (WHOLE_GPU * np.arange(MAX_GPUS) < nodes[:, GPU, None]).astype(np.int64)


def _sample_nodes(n_nodes: int, rng: np.random.Generator) -> LongArray:
    """Return the size of each node, [N, 3]."""
    n_types = rng.integers(1, MAX_NODE_TYPES, endpoint=True)
    n_gpus = rng.choice(GPU_COUNTS, n_types)
    cores_per_gpu = np.exp(rng.uniform(*np.log(CORES_PER_GPU)) + rng.normal(0, NODE_SPREAD, n_types))
    cores = np.ceil(n_gpus * cores_per_gpu + 1)
    gib = cores * rng.choice(GIB_PER_CORE) * rng.choice((1, 1, 1.5), n_types)

    types = np.column_stack([WHOLE_GPU * n_gpus, UNITS["cpu"] * cores, UNITS["memory"] * gib]).astype(np.int64)
    nodes: LongArray = types[rng.integers(n_types, size=n_nodes)]
    return nodes


def _sample_pod_sizes(nodes: LongArray, rng: np.random.Generator) -> LongArray:
    """Return the sizes of pods for these nodes, [S, 3]."""
    n_sizes = rng.integers(*POD_SIZES, endpoint=True)
    step = rng.choice(FRACTION_STEPS)
    fractions = step * np.ceil(rng.uniform(*FRACTIONS, rng.integers(*N_FRACTIONS, endpoint=True)) / step)
    sorts = rng.choice(3, n_sizes, p=rng.dirichlet(POD_MIX))
    gpus = np.choose(sorts, [0, rng.choice(fractions, n_sizes), WHOLE_GPU])

    # Cores and memory grow with the GPUs. A pod without any is like one with most of a GPU.
    totals = nodes.sum(axis=0)
    cpu_per_gpu = rng.uniform(*CORE_DEMAND) * totals[CPU] / totals[GPU]
    millicores = cpu_per_gpu * np.where(gpus > 0, gpus, 0.7 * WHOLE_GPU) * rng.lognormal(-0.1, POD_SPREAD, n_sizes)
    millicores = 100 * np.ceil(millicores / 100)
    memory = millicores * totals[MEMORY] / totals[CPU] * rng.uniform(0.4, 1.1, n_sizes)
    return np.column_stack([gpus, millicores, memory]).astype(np.int64)


@kernel
def _schedule(
    nodes: LongArray,
    free: LongArray,
    free_per_gpu: LongArray,
    sizes: LongArray,
    shapes: LongArray,
    first_nodes: LongArray,
    packing: float,
    places: IntArray,
) -> None:
    """Put each of n arrivals on the best node with room, and there on the fullest GPU with room.

    Args:
        nodes: the size of each node, [N, 3].
        free: what each node has free, updated in place, [N, 3].
        free_per_gpu: the same for each of its GPUs, [N, MAX_GPUS].
        sizes: the sizes of pods, [S, 3].
        shapes: the size of each arrival, [n].
        first_nodes: the node that wins a tie for each arrival, [n].
        packing: the score of a node per share of its GPUs and cores in use.
        places: receives the node and the GPU of each arrival that finds room, [n, 2].
    """
    for pod in range(len(shapes)):
        size = sizes[shapes[pod]]
        best_score = -np.inf

        for offset in range(len(nodes)):
            node = (first_nodes[pod] + offset) % len(nodes)
            score = -packing * (free[node, GPU] / nodes[node, GPU] + free[node, CPU] / nodes[node, CPU])
            if score <= best_score or size[CPU] > free[node, CPU] or size[MEMORY] > free[node, MEMORY]:
                continue

            least_free = WHOLE_GPU + 1
            for gpu in range(MAX_GPUS):
                if size[GPU] <= free_per_gpu[node, gpu] < least_free:
                    least_free = free_per_gpu[node, gpu]
                    best_score = score
                    places[pod, 0] = node
                    places[pod, 1] = gpu if size[GPU] > 0 else 0

        node = places[pod, 0]
        if node != UNPLACED:
            free_per_gpu[node, places[pod, 1]] -= size[GPU]
            for column in range(len(size)):
                free[node, column] -= size[column]


def _build(full: _FullCluster, stays: BoolArray) -> Cluster:
    """Return the cluster with the pods that stay, [M]."""
    capacity = np.hstack([_gpu_capacity(full.nodes), full.nodes[:, CPU:]])
    sizes = full.sizes
    shapes = full.shapes[stays]
    places = full.places[stays]

    n_nodes = len(capacity)
    n_pods = len(shapes)
    return Cluster(
        source="synthetic",
        cell_resources=("gpu",),
        host_resources=("cpu", "memory"),
        n_cells=MAX_GPUS,
        pm_ids=tuple(f"node_{i}" for i in range(n_nodes)),
        vm_ids=tuple(f"pod_{i}" for i in range(n_pods)),
        capacity=np.ascontiguousarray(capacity.T, np.int32),
        active=np.ones(n_nodes, np.bool_),
        rack_of=(np.arange(n_nodes) // PMS_PER_RACK).astype(np.int32),
        shape_nodes=(sizes[:, GPU] > 0).astype(np.int32),
        shape_demand=sizes.astype(np.int32),
        shape_of=shapes.astype(np.int32),
        bin_of=places[:, 0].copy(),
        variant_of=places[:, 1].copy(),
        movable=np.ones(n_pods, np.bool_),
        cost=np.ones(n_pods, np.float32),
        class_of=np.zeros(n_pods, np.int32),
        allowed=np.ones((1, n_nodes), np.bool_),
        group_of=np.zeros((n_pods, 0), np.int32),
        group_scope=np.zeros(0, np.int32),
        group_limit=np.zeros(0, np.int32),
    )
