"""Reader of the GPU cluster trace OpenB (Alibaba cluster-trace-gpu-v2023).

The trace records when pods were created but not where they ran, so it is replayed: in order of creation, each pod is
placed by best fit, and pods that fit nowhere are left out. The cells of a machine are its GPUs (`gpu`, 1000 each). CPU
(millicores) and memory (MiB) are host-level resources.

The published pods are a sample: at most 56 of the 8,152 run at once, on 1,523 machines. Therefore no pod leaves, as in
the original paper, which fills the cluster pod by pod (Weng et al., "Beware of Fragmentation", USENIX ATC 2023).
"""

from collections.abc import Iterator
from os.path import isdir
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import INT_MAX, PM, VM, Cluster
from allocenv.problems.vm.readers import read_rows
from allocenv.utils.errors import InputError
from allocenv.utils.io import read_text

NODE_COLUMNS = ("sn", "cpu_milli", "memory_mib", "gpu", "model")
POD_COLUMNS = (
    "name", "cpu_milli", "memory_mib", "num_gpu", "gpu_milli", "gpu_spec", "creation_time",
)  # fmt: skip
MAX_GPUS = 16
WHOLE_GPU = 1000


class _Pod(NamedTuple):
    name: str
    cpu: int
    memory: int
    gpus: int
    milli: int  # per GPU
    models: frozenset[str]  # empty: any


def read_openb(path: str | Path) -> Cluster:
    """Read the trace as if no pod had left.

    `path` is the pod list, with the node list in the same folder, or the folder of both. If a folder has several pod
    lists, the one with `default` in its name is used.

    Raises:
        InputError: a list that is missing or ambiguous, a missing column, or an invalid cell.
    """
    node_list, pod_list = _lists(Path(path))
    nodes = _nodes(node_list)
    pods = _pods(pod_list)
    models = np.array([model for _, _, model in nodes])
    permitted: dict[frozenset[str], frozenset[str] | None] = {frozenset(): None}
    vms = []
    for pod, node, gpus in _replay([pm for _, pm, _ in nodes], models, pods):
        if pod.models not in permitted:
            permitted[pod.models] = frozenset(name for name, _, model in nodes if model in pod.models)
        vms.append(
            VM(
                id=pod.name,
                pm=nodes[node][0],
                cells=gpus,
                per_cell={"gpu": pod.milli} if gpus else {},
                per_host={"cpu": pod.cpu, "memory": pod.memory},
                may_run_on=permitted[pod.models],
                type=f"{pod.gpus} GPU" if pod.gpus else "CPU",
            )
        )
    return build_cluster(str(pod_list), [pm for _, pm, _ in nodes], vms)


def recognises(path: Path, header: set[str]) -> bool:
    """Return whether this is a pod list, by its header, or a folder with one."""
    return any(_is_list(file, POD_COLUMNS) for file in _csv_files(path)) if isdir(path) else header >= set(POD_COLUMNS)


def _lists(path: Path) -> tuple[Path, Path]:
    """Return the paths of the node list and the pod list."""
    folder = path if isdir(path) else path.parent
    nodes = [found for found in _csv_files(folder) if _is_list(found, NODE_COLUMNS)]
    pods = [path]
    if isdir(path):
        pods = [found for found in _csv_files(folder) if _is_list(found, POD_COLUMNS)]
        if len(pods) > 1:
            pods = [found for found in pods if "default" in found.name]
    if len(nodes) != 1:
        expected = f"one CSV file with the columns {', '.join(NODE_COLUMNS)}"
        raise InputError(str(folder), "node list", [found.name for found in nodes], expected)
    if len(pods) != 1:
        expected = "one pod list, or one with `default` in its name"
        raise InputError(str(folder), "pod list", [found.name for found in pods], expected)
    return nodes[0], pods[0]


def _csv_files(folder: Path) -> list[Path]:
    try:
        return sorted(found for found in folder.iterdir() if found.name.endswith((".csv", ".csv.gz")))
    except OSError as error:
        raise InputError(str(folder), "folder", error.strerror, "a folder that can be read") from None


def _is_list(path: Path, columns: tuple[str, ...]) -> bool:
    header = read_text(path).partition("\n")[0]
    return set(columns) <= {name.strip() for name in header.split(",")}


def _nodes(path: Path) -> list[tuple[str, PM, str]]:
    """Return name, machine and GPU model of each node."""
    nodes = []
    for row in read_rows(path, NODE_COLUMNS)[1]:
        own = {"cpu": row.get("cpu_milli").whole(0, INT_MAX), "memory": row.get("memory_mib").whole(0, INT_MAX)}
        gpus = row.get("gpu").whole(0, MAX_GPUS)
        nodes.append((row.id("sn"), PM(row.id("sn"), ({"gpu": WHOLE_GPU},) * gpus, own), row["model"]))
    if not nodes:
        raise InputError(str(path), "nodes", 0, "at least one")
    return nodes


def _pods(path: Path) -> list[_Pod]:
    """Return the pods in order of creation."""
    pods = []
    _, rows = read_rows(path, POD_COLUMNS)
    for row in sorted(rows, key=lambda row: row.get("creation_time").whole(0, 10**12)):
        gpus = row.get("num_gpu").whole(0, MAX_GPUS)
        milli = row.get("gpu_milli").whole(1, WHOLE_GPU) if gpus == 1 else WHOLE_GPU if gpus else 0
        pods.append(
            _Pod(
                name=row.id("name"),
                cpu=row.get("cpu_milli").whole(0, INT_MAX),
                memory=row.get("memory_mib").whole(0, INT_MAX),
                gpus=gpus,
                milli=milli,
                models=frozenset(row["gpu_spec"].split("|") if gpus and row["gpu_spec"] else ()),
            )
        )
    return pods


def _replay(pms: list[PM], models: Array, pods: list[_Pod]) -> Iterator[tuple[_Pod, int, tuple[int, ...]]]:
    """Generate each pod that fits, with its machine and GPUs."""
    own = np.array([[pm.per_host["cpu"], pm.per_host["memory"]] for pm in pms], np.int64)
    gpu = np.zeros((len(pms), max((len(pm.cells) for pm in pms), default=0)), np.int64)
    for n, pm in enumerate(pms):
        gpu[n, : len(pm.cells)] = WHOLE_GPU
    scale = np.maximum(own.max(axis=0), 1)
    has_gpu = gpu.sum(axis=1) > 0
    allowed: dict[frozenset[str], Array] = {frozenset(): np.ones(len(pms), np.bool_)}
    for pod in pods:
        if pod.models not in allowed:
            allowed[pod.models] = np.isin(models, list(pod.models))
        node = _best_fit(own, gpu, scale, has_gpu, allowed[pod.models], pod)
        if node >= 0:
            gpus = _best_gpus(gpu[node], pod)
            own[node] -= pod.cpu, pod.memory
            gpu[node, list(gpus)] -= pod.milli
            yield pod, node, gpus


def _best_fit(own: LongArray, gpu: LongArray, scale: LongArray, has_gpu: Array, allowed: Array, pod: _Pod) -> int:
    """Return the machine with room that has the least free resources, or -1 if none has room.

    Free resources are the sum of the free CPU, memory and GPUs, each relative to the largest machine. A pod without
    GPUs takes a machine with GPUs only if no other has room.
    """
    fits = allowed & (own[:, 0] >= pod.cpu) & (own[:, 1] >= pod.memory)
    if pod.gpus:
        fits &= (gpu >= pod.milli).sum(axis=1) >= pod.gpus
    elif (fits & ~has_gpu).any():
        fits &= ~has_gpu
    candidates = np.flatnonzero(fits)
    if len(candidates) == 0:
        return -1
    left = (own[candidates] / scale).sum(axis=1) + gpu[candidates].sum(axis=1) / (WHOLE_GPU * max(gpu.shape[1], 1))
    return int(candidates[left.argmin()])


def _best_gpus(free: LongArray, pod: _Pod) -> tuple[int, ...]:
    """Return the GPUs with room that have the least free capacity, in ascending order."""
    fitting = np.flatnonzero(free >= pod.milli)
    best = fitting[np.argsort(free[fitting], kind="stable")][: pod.gpus]
    return tuple(sorted(best.tolist()))
