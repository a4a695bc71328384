"""The sources `mixed` and `blended`, on which one agent learns to free both cores and GPUs.

The clusters of one problem share their resources and the objective. But the graph shows only amounts in chunks, so a
GPU looks just like a NUMA node of one chunk. GPU clusters therefore join the others in that form: to free 16 cores in
them is to free a GPU. The cores and the memory of their nodes become the resources `host_cpu` and `host_memory`.
"""

from dataclasses import dataclass, replace
from functools import cached_property
from math import ceil, comb

import numpy as np

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.problems.vm.instances.families import MAX_NODES, RESOURCES, VariedSource
from allocenv.problems.vm.instances.gpu_clusters import GPU, MAX_GPUS, WHOLE_GPU, GpuSource
from allocenv.problems.vm.instances.scheduled import CHUNK, ScheduledSource
from allocenv.problems.vm.model import Dimensions

SHARES = (0.5, 0.25, 0.25)  # of `MixedSource.sources`
VARIED_PMS_FRACTION = 0.7  # of `n_pms`; these clusters have room everywhere, and so the largest graphs

CALIBRATED_SHARE = 1 / 3  # of the clusters of `BlendedSource`
CALIBRATED_PMS_FRACTIONS = (0.4, 0.6)  # of `n_pms`: the fewest and the most machines of such a cluster

HOST_RESOURCES = ("host_cpu", "host_memory")
N_CELL_ROWS = MAX_GPUS * len(RESOURCES)
N_ROWS = N_CELL_ROWS + len(HOST_RESOURCES)


@dataclass(frozen=True)
class MixedSource:
    """A source of scheduled, varied and gridlocked clusters of up to `n_pms` machines."""

    n_pms: int

    @cached_property
    def sources(self) -> tuple[ScheduledSource, VariedSource, GpuSource]:
        """The sources from which it draws."""
        return (
            ScheduledSource(self.n_pms),
            VariedSource(ceil(VARIED_PMS_FRACTION * self.n_pms)),
            GpuSource(self.n_pms, gridlocked=True),
        )

    @cached_property
    def example(self) -> Cluster:
        return with_common_resources(self.sources[0].example)

    @cached_property
    def max_dims(self) -> Dimensions:
        largest = Dimensions._make(map(max, *(source.max_dims for source in self.sources), strict=True))
        return largest._replace(resources=N_ROWS, variants=comb(MAX_GPUS, MAX_NODES))

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        source = self.sources[rng.choice(len(SHARES), p=SHARES)]
        return with_common_resources(source.sample_instance(rng))


@dataclass(frozen=True)
class BlendedSource(MixedSource):
    """A source of mixed clusters and of calibrated ones, which are the problem's default."""

    def sample_instance(self, rng: np.random.Generator) -> Cluster:
        if rng.random() >= CALIBRATED_SHARE:
            return super().sample_instance(rng)

        n_pms = ceil(self.n_pms * rng.uniform(*CALIBRATED_PMS_FRACTIONS))
        return with_common_resources(calibrated_cluster(n_pms, rng).truncated(self.max_dims.vms))


def with_common_resources(cluster: Cluster) -> Cluster:
    """Return a cluster of one of these sources with the cells and resources of the mix. What it lacks is zero."""
    width = len(RESOURCES)
    capacity = np.zeros((N_ROWS, cluster.n_pms), np.int32)
    shape_demand = np.zeros((len(cluster.shape_nodes), width + len(HOST_RESOURCES)), np.int32)

    if cluster.cell_resources == RESOURCES:
        capacity[: cluster.n_cell_rows] = cluster.capacity
        shape_demand[:, :width] = cluster.shape_demand
    else:
        capacity[:N_CELL_ROWS:width] = cluster.capacity[:MAX_GPUS] * CHUNK // WHOLE_GPU
        capacity[N_CELL_ROWS:] = cluster.capacity[MAX_GPUS:]
        shape_demand[:, 0] = cluster.shape_demand[:, GPU] * CHUNK // WHOLE_GPU
        shape_demand[:, width:] = cluster.shape_demand[:, GPU + 1 :]

    return replace(
        cluster,
        source="mixed",
        cell_resources=RESOURCES,
        host_resources=HOST_RESOURCES,
        n_cells=MAX_GPUS,
        capacity=capacity,
        shape_demand=shape_demand,
        workload=None,  # its sizes would be in the former resources
    )
