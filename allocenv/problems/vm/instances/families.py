"""Families of synthetic clusters whose sizes are unlike ByteDance's, and a source that draws a new family each time.

Machines are filled with random VMs, and then some of the VMs depart. With many small VMs of odd sizes, the resulting
clusters are much harder for exact solvers than ByteDance's.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.problems.vm.cluster.cluster import NO_GROUP, Cluster
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.instances.calibrated import (
    CHUNK_CORES,
    PMS_PER_RACK,
    numbered_ids,
)
from allocenv.problems.vm.model import Dimensions

FAMILY_SOURCE = "synthetic family"  # in `Cluster.source`
PODS_SOURCE = "synthetic pods"
RESOURCES = ("cpu", "memory")
ARRIVALS_PER_PM = 60  # the VMs that are offered to each machine; those that do not fit are dropped


class Family(NamedTuple):
    """The distribution of a synthetic cluster. Every choice from a tuple is uniform.

    Args:
        node_sizes: the cores and GiB of a NUMA node, for each type of machine.
        vm_cores: the cores that a VM may take from one node.
        gib_per_core: the memory that a VM may have per core.
        n_nodes: the NUMA nodes of a machine, 1 or 2.
        has_wide_vms: whether VMs of the largest size take their cores from each of two nodes.
        n_groups: the number of anti-affinity groups. A VM joins a random one, unless its machine has a member of it.
        departure_prob: the probability that a VM departs once the machines are full.
        pinned_prob: the probability that a VM may not move.
    """

    node_sizes: tuple[tuple[float, float], ...]
    vm_cores: tuple[float, ...]
    gib_per_core: tuple[float, ...] = (2, 4)
    n_nodes: int = 1
    has_wide_vms: bool = False
    n_groups: int = 0
    departure_prob: float = 0.2
    pinned_prob: float = 0.0


#: VMs whose sizes are not powers of two, on three sizes of machines
ODD = Family(node_sizes=((48, 384), (64, 512), (96, 768)), vm_cores=(1, 3, 5, 6, 7, 10, 12))

#: Small pods with anti-affinity, on Kubernetes nodes that reserve a quarter of a core
PODS = Family(node_sizes=((15.75, 60), (31.75, 120)), vm_cores=(0.25, 0.5, 0.75, 1, 1.5, 2, 3), n_groups=40)

FAMILIES = {"odd": ODD, "pods": PODS}


def family_cluster(family: Family, n_pms: int, rng: np.random.Generator, n_cells: int | None = None) -> Cluster:
    """Generate a cluster of the family.

    Args:
        family: the distribution of machines and VMs.
        n_pms: the number of machines.
        rng: the random generator.
        n_cells: the number of cells in the cluster's arrays; by default the machines' NUMA nodes.
    """
    n_cells = n_cells or family.n_nodes
    shape_nodes, shape_demand = _shapes(family)

    # Fill the machines.
    node_sizes = to_units(np.array(family.node_sizes))
    capacity = np.zeros((n_pms, n_cells, len(RESOURCES)), np.int32)
    capacity[:, : family.n_nodes] = node_sizes[rng.integers(len(node_sizes), size=n_pms), None]

    shapes = rng.integers(len(shape_nodes), size=(n_pms, ARRIVALS_PER_PM))
    first_nodes = rng.integers(family.n_nodes, size=shapes.shape)
    first_nodes[shape_nodes[shapes] > 1] = 0
    _drop_misfits(capacity.copy(), shape_nodes, shape_demand, shapes, first_nodes)

    # Let some VMs depart.
    stays = (first_nodes != UNPLACED) & (rng.random(shapes.shape) >= family.departure_prob)
    bin_of = np.nonzero(stays)[0].astype(np.int32)
    n_vms = len(bin_of)

    return Cluster(
        source=PODS_SOURCE if family == PODS else FAMILY_SOURCE,
        cell_resources=RESOURCES,
        host_resources=(),
        n_cells=n_cells,
        pm_ids=numbered_ids("pm", n_pms),
        vm_ids=numbered_ids("vm", n_vms),
        capacity=np.ascontiguousarray(capacity.reshape(n_pms, -1).T),
        active=np.ones(n_pms, np.bool_),
        rack_of=(np.arange(n_pms) // PMS_PER_RACK).astype(np.int32),
        shape_nodes=shape_nodes,
        shape_demand=shape_demand,
        shape_of=shapes[stays].astype(np.int32),
        bin_of=bin_of,
        variant_of=first_nodes[stays].astype(np.int32),
        movable=rng.random(n_vms) >= family.pinned_prob,
        cost=np.ones(n_vms, np.float32),
        class_of=np.zeros(n_vms, np.int32),
        allowed=np.ones((1, n_pms), np.bool_),
        group_of=_sample_groups(bin_of, family.n_groups, rng),
        group_scope=np.zeros(family.n_groups, np.int32),
        group_limit=np.ones(family.n_groups, np.int32),
        group_names=tuple(f"group_{i}" for i in range(family.n_groups)),
    )


def _shapes(family: Family) -> tuple[IntArray, IntArray]:
    """Return the nodes [S] and the demand per node [S, 2] of each combination of cores and memory."""
    cores = np.repeat(family.vm_cores, len(family.gib_per_core))
    memory = cores * np.tile(family.gib_per_core, len(family.vm_cores))

    is_wide = family.has_wide_vms & (cores == cores.max())
    return np.where(is_wide, 2, 1).astype(np.int32), to_units(np.column_stack([cores, memory]))


def to_units(cores_and_gib: Array) -> IntArray:
    """Convert pairs of cores and GiB, [n, 2], to millicores and MiB."""
    amounts: IntArray = np.rint(cores_and_gib * [UNITS[name] for name in RESOURCES]).astype(np.int32)
    return amounts


@kernel
def _drop_misfits(
    free: IntArray, shape_nodes: IntArray, shape_demand: IntArray, shapes: LongArray, first_nodes: LongArray
) -> None:
    """Offer each machine its VMs in turn, and set the node of those that find no room to UNPLACED.

    Args:
        free: the free resources of each node, updated in place, [N, K, 2].
        shape_nodes: the number of nodes that each shape takes, [S].
        shape_demand: the demand of each shape per node, [S, 2].
        shapes: the shapes of the VMs offered to each machine, [N, n].
        first_nodes: the first node that each of these VMs takes, [N, n].
    """
    for pm in range(shapes.shape[0]):
        for i in range(shapes.shape[1]):
            shape = shapes[pm, i]
            first_node = first_nodes[pm, i]
            end_node = first_node + shape_nodes[shape]

            fits = True
            for node in range(first_node, end_node):
                for resource in range(free.shape[2]):
                    fits &= shape_demand[shape, resource] <= free[pm, node, resource]
            if not fits:
                first_nodes[pm, i] = UNPLACED
                continue

            for node in range(first_node, end_node):
                for resource in range(free.shape[2]):
                    free[pm, node, resource] -= shape_demand[shape, resource]


def _sample_groups(bin_of: IntArray, n_groups: int, rng: np.random.Generator) -> IntArray:
    """Return `Cluster.group_of`, with at most one member of each group per machine."""
    if n_groups == 0:
        return np.zeros((len(bin_of), 0), np.int32)

    groups = rng.integers(n_groups, size=len(bin_of))
    _, first_on_machine = np.unique(bin_of * n_groups + groups, return_index=True)

    group_of = np.full((len(bin_of), 1), NO_GROUP, np.int32)
    group_of[first_on_machine, 0] = groups[first_on_machine]
    return group_of


# Random families. Sizes are in chunks. Agents see all amounts relative to the chunk, so drawing VMs four times as large
# is the same as drawing a chunk a quarter of the size.

STEPS_PER_CHUNK = (8, 16, 16, 32, 160)  # all sizes of one family are multiples of a chunk divided by one of these
NODE_CHUNKS = (1.0, 8.0)  # the range of a node's cores
SMALLEST_VM_CHUNKS = (0.03, 0.2)  # the range of a family's smallest VM
LARGEST_VM_CHUNKS = (0.5, 2.0)
MAX_PM_TYPES = 3
VM_SIZES = (3, 8)  # the range of the number of VM sizes
MEMORY_RATIOS = ((2,), (2, 4), (1, 2, 4, 8))  # the choices for `Family.gib_per_core`
MEMORY_HEADROOM = (0.9, 2.5)  # the range of a node's GiB per core, relative to the VMs' mean; memory is scarce near 1
GROUP_COUNTS = (0, 0, 20, 60)
DEPARTURE_PROBS = (0.08, 0.35)
PINNED_PROBS = (0.0, 0.0, 0.0, 0.2)

MAX_NODES = 2

# The number of machines, as a fraction of `n_pms`. In large clusters the moves run out first, and in small ones the
# room on the targets. Agents need to learn both cases.
MIN_PMS_FRACTION = 0.1
TYPICAL_PMS_FRACTION = 0.2

MAX_VMS_PER_PM = 8  # on average over `n_pms` machines; clusters of smaller VMs get fewer machines
MIN_VM_LIMIT = 2 * ARRIVALS_PER_PM


def random_family(rng: np.random.Generator) -> Family:
    """Draw the sizes of machines and VMs, the NUMA nodes, the scarcity of memory and the constraints."""
    step = CHUNK_CORES / rng.choice(STEPS_PER_CHUNK)

    def sample_cores(min_chunks: float, max_chunks: float, n: int) -> list[float]:
        cores = CHUNK_CORES * _log_uniform(min_chunks, max_chunks, n, rng)
        return (step * np.unique(np.ceil(cores / step))).tolist()  # type: ignore[no-any-return]

    node_cores = sample_cores(*NODE_CHUNKS, n=int(rng.integers(1, MAX_PM_TYPES, endpoint=True)))
    max_vm_chunks = min(rng.uniform(*LARGEST_VM_CHUNKS), max(node_cores) / (2 * CHUNK_CORES))
    n_vm_sizes = int(rng.integers(*VM_SIZES, endpoint=True))
    vm_cores = sample_cores(rng.uniform(*SMALLEST_VM_CHUNKS), max_vm_chunks, n_vm_sizes)

    gib_per_core = MEMORY_RATIOS[rng.integers(len(MEMORY_RATIOS))]
    node_gib_per_core = float(np.mean(gib_per_core) * _log_uniform(*MEMORY_HEADROOM, 1, rng)[0])
    n_nodes = int(rng.integers(1, MAX_NODES, endpoint=True))

    return Family(
        node_sizes=tuple((cores, cores * node_gib_per_core) for cores in node_cores),
        vm_cores=tuple(vm_cores),
        gib_per_core=gib_per_core,
        n_nodes=n_nodes,
        has_wide_vms=n_nodes > 1 and rng.random() < 0.5,
        n_groups=int(rng.choice(GROUP_COUNTS)),
        departure_prob=rng.uniform(*DEPARTURE_PROBS),
        pinned_prob=float(rng.choice(PINNED_PROBS)),
    )


@dataclass(frozen=True)
class VariedSource:
    """A source of clusters of up to `n_pms` machines, each from a new random family."""

    n_pms: int

    @cached_property
    def example(self) -> Cluster:
        return self.sample_instance(np.random.default_rng(0))

    @property
    def max_dims(self) -> Dimensions:
        return Dimensions(
            vms=max(MAX_VMS_PER_PM * self.n_pms, MIN_VM_LIMIT),
            pms=self.n_pms,
            resources=MAX_NODES * len(RESOURCES),
            shapes=VM_SIZES[1] * max(map(len, MEMORY_RATIOS)),
            variants=MAX_NODES,
            classes=1,
            groups=max(GROUP_COUNTS),
            groups_per_vm=1,
            terms=0,
            loads=0,
        )

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        n_pms = int(np.ceil(self.n_pms * rng.triangular(MIN_PMS_FRACTION, TYPICAL_PMS_FRACTION, 1.0)))
        cluster = family_cluster(random_family(rng), n_pms, rng, MAX_NODES)
        return cluster.truncated(self.max_dims.vms)


def _log_uniform(low: float, high: float, n: int, rng: np.random.Generator) -> Array:
    return np.exp(rng.uniform(np.log(low), np.log(high), n))
