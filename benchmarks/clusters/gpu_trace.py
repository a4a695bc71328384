"""Clusters filled with the pods of Alibaba's OpenB trace, and a best-fit scheduler that admits further ones."""

from collections.abc import Iterable
from functools import cache

import numpy as np
import pandas as pd

from allocenv.core import Array, LongArray
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster
from allocenv.utils.files.paths import data_file

WHOLE_GPU = 1000
MAX_GPUS = 8

# The columns of an array of pod sizes
N_GPUS = 0
PER_GPU = 1  # milli-GPUs on each of them
CPU = 2
MEMORY = 3

# `churned_cluster`
CHURN_SEED = 77
N_NODES = 200
N_ROUNDS = 3
DEMAND_FACTOR = 1.2  # pods arrive until they ask for this share of all GPUs
DEPARTURE_PROB = 0.1


@cache
def trace_nodes() -> LongArray:
    """Return the GPUs, millicores and MiB of the nodes that have GPUs, [n, 3]."""
    nodes = pd.read_csv(data_file("vm/openb/openb_node_list_all_node.csv.gz"))
    return nodes.query("gpu > 0")[["gpu", "cpu_milli", "memory_mib"]].to_numpy(np.int64)


@cache
def trace_pods() -> tuple[LongArray, LongArray]:
    """Return the sizes of the pods, [S, 4], and the number of pods of each, [S]."""
    pods = pd.read_csv(data_file("vm/openb/openb_pod_list_default.csv.gz"))
    sizes = pods[["num_gpu", "gpu_milli", "cpu_milli", "memory_mib"]].fillna(0).to_numpy(np.int64)
    return np.unique(sizes, axis=0, return_counts=True)


def gpus_of(sizes: LongArray) -> Array:
    """Return the GPUs that each of the sizes [..., 4] asks for."""
    return sizes[..., N_GPUS] * sizes[..., PER_GPU] / WHOLE_GPU


def draw_pods(sizes: LongArray, counts: LongArray, total_gpus: float, rng: np.random.Generator) -> LongArray:
    """Return random pods, [n, 4], that are expected to ask for `total_gpus` together."""
    shares = counts / counts.sum()
    return sizes[rng.choice(len(sizes), int(total_gpus / (shares @ gpus_of(sizes))), p=shares)]


class BestFit:
    """A scheduler that takes the node with the least free share of GPUs plus cores, and on it the fullest GPUs."""

    def __init__(self, cluster: Cluster) -> None:
        free = cluster.capacity - cluster.used
        self.free_gpus = free[: cluster.n_cells].T.copy()  # [N, K]
        self.free_cpu = free[cluster.row_of("cpu")]
        self.free_memory = free[cluster.row_of("memory")]
        self.total_gpus = cluster.capacity[: cluster.n_cells].sum(axis=0)
        self.total_cpu = cluster.capacity[cluster.row_of("cpu")]
        self.refused: set[tuple[int, ...]] = set()  # nodes only get fuller, so these sizes will never fit

    def place(self, size: Iterable[int]) -> tuple[int, tuple[int, ...]] | None:
        """Place a pod, and return its node and GPUs; None if it fits nowhere."""
        size = tuple(size)
        if size in self.refused:
            return None

        n_gpus, per_gpu, cpu, memory = size
        nodes = np.flatnonzero((self.free_cpu >= cpu) & (self.free_memory >= memory))
        nodes = nodes[(self.free_gpus[nodes] >= per_gpu).sum(axis=1) >= n_gpus]
        if len(nodes) == 0:
            self.refused.add(size)
            return None

        free_shares = self.free_gpus[nodes].sum(axis=1) / self.total_gpus[nodes]
        free_shares += self.free_cpu[nodes] / self.total_cpu[nodes]
        node = int(nodes[free_shares.argmin()])

        fullest_first = np.argsort(self.free_gpus[node], kind="stable")
        gpus = fullest_first[self.free_gpus[node, fullest_first] >= per_gpu][:n_gpus]
        self.free_gpus[node, gpus] -= per_gpu
        self.free_cpu[node] -= cpu
        self.free_memory[node] -= memory
        return node, tuple(sorted(gpus.tolist()))


def admitted_gpus(cluster: Cluster, pods: LongArray) -> float:
    """Return the GPUs that the pods [n, 4] get if they arrive one after the other."""
    scheduler = BestFit(cluster)
    is_admitted = [scheduler.place(size) is not None for size in pods.tolist()]
    return float(gpus_of(pods)[is_admitted].sum())


def churned_cluster(index: int) -> Cluster:
    """Return random nodes of the trace after three rounds in which its pods fill them and a tenth of all pods leave."""
    rng = np.random.default_rng([CHURN_SEED, index])
    nodes = trace_nodes()[rng.choice(len(trace_nodes()), N_NODES, replace=False)]
    pms = [
        PM(f"node-{i}", ({"gpu": WHOLE_GPU},) * n_gpus, {"cpu": cpu, "memory": memory})
        for i, (n_gpus, cpu, memory) in enumerate(nodes.tolist())
    ]

    vms: list[VM] = []
    for round_index in range(N_ROUNDS):
        cluster = build_cluster("churn", pms, vms)
        scheduler = BestFit(cluster)
        gpus_in_use = cluster.used[: cluster.n_cells].sum() / WHOLE_GPU
        arrivals = draw_pods(*trace_pods(), DEMAND_FACTOR * nodes[:, 0].sum() - gpus_in_use, rng)
        rng.integers(1 << 30)  # a seed for schedulers that draw lots, so that all would see the same pods

        for i, size in enumerate(arrivals.tolist()):
            if place := scheduler.place(size):
                node, gpus = place
                per_host = {"cpu": size[CPU], "memory": size[MEMORY]}
                vms.append(VM(f"pod-{round_index}-{i}", pms[node].id, gpus, {"gpu": size[PER_GPU]}, per_host))

        stays = rng.random(len(vms)) >= DEPARTURE_PROB
        vms = [vm for vm, is_kept in zip(vms, stays, strict=True) if is_kept]
    return build_cluster("churn", pms, vms)
