"""Reader for the OpenB GPU cluster trace (Alibaba cluster-trace-gpu-v2023).

The trace records when pods were created but not where they ran, so it is replayed: in order of creation, each pod is
placed by best fit, and pods that fit nowhere are left out. The cells of a machine are its GPUs (`gpu`, 1000 each). CPU
(millicores) and memory (MiB) are host-level resources.

The published pods are a sample: at most 56 of the 8,152 run at once, on 1,523 machines. Therefore no pod leaves, as in
the original paper, which fills the cluster pod by pod (Weng et al., "Beware of Fragmentation", USENIX ATC 2023).
"""

from collections.abc import Sequence
from dataclasses import replace
from os.path import isdir
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import INT_MAX, PM, VM, Cluster
from allocenv.problems.vm.readers.fields import CsvRow
from allocenv.problems.vm.readers.parsing import read_rows
from allocenv.utils.errors import InputError
from allocenv.utils.files.headers import is_among
from allocenv.utils.files.io import read_content
from allocenv.utils.files.tables import read_header

NODE_COLUMNS = ("sn", "cpu_milli", "memory_mib", "gpu", "model")
POD_COLUMNS = ("name", "cpu_milli", "memory_mib", "num_gpu", "gpu_milli", "gpu_spec", "creation_time")
TEXT_COLUMNS = ("sn", "model", "name", "gpu_spec")
NUMBER_COLUMNS = frozenset((*NODE_COLUMNS, *POD_COLUMNS)).difference(TEXT_COLUMNS)
MAX_GPUS = 16
MAX_CREATION_TIME = 10**12
WHOLE_GPU = 1000  # milli-GPUs
MAX_KEPT_SCORES = 256  # for so many kinds of pod, the scores of the nodes are kept and updated


class _Node(NamedTuple):
    name: str
    cpu: int
    memory: int
    n_gpus: int
    gpu_model: str


class _Pod(NamedTuple):
    name: str
    cpu: int
    memory: int
    n_gpus: int
    gpu_milli: int  # milli-GPUs requested on each GPU
    gpu_models: frozenset[str]  # empty: any


def read_openb(path: str | Path) -> Cluster:
    """Read the trace as if no pod had left.

    Args:
        path: the pod list, with the node list in the same folder, or that folder. If the folder has several pod
            lists, the one with `default` in its name is used.

    Raises:
        InputError: a list that is missing or ambiguous, a missing column, or an invalid cell.
    """
    node_list = _find_node_list(Path(path))
    pod_list = _find_pod_list(Path(path))
    nodes = _read_nodes(node_list)
    pods = _read_pods(pod_list)

    permitted_nodes = _nodes_by_gpu_models(nodes, pods)
    scheduler = _BestFitScheduler(nodes)
    vms = []
    for pod in pods:
        node_index = scheduler.choose_node(pod)
        if node_index is None:
            continue

        gpus = scheduler.place(pod, node_index)
        vm = VM(
            id=pod.name,
            pm=nodes[node_index].name,
            cells=gpus,
            per_cell={"gpu": pod.gpu_milli} if gpus else {},
            per_host={"cpu": pod.cpu, "memory": pod.memory},
            may_run_on=permitted_nodes[pod.gpu_models],
            type=f"{pod.n_gpus} GPU" if pod.n_gpus else "CPU",
        )
        vms.append(vm)

    cluster = build_cluster(str(pod_list), [_to_pm(node) for node in nodes], vms)
    return replace(cluster, gpu_models={node.name: node.gpu_model for node in nodes if node.n_gpus})


def is_openb(path: Path, header: Sequence[str]) -> bool:
    """Return whether the path is a pod list, given its header, or a folder with one."""
    if isdir(path):
        return any(_has_columns(file, POD_COLUMNS) for file in _csv_files(path))
    return all(map(is_among(header), POD_COLUMNS))


def _nodes_by_gpu_models(nodes: Sequence[_Node], pods: Sequence[_Pod]) -> dict[frozenset[str], frozenset[str] | None]:
    """Return the permitted nodes for each set of GPU models that pods request; None means any node."""
    permitted_nodes: dict[frozenset[str], frozenset[str] | None] = {frozenset(): None}
    for models in {pod.gpu_models for pod in pods if pod.gpu_models}:
        permitted_nodes[models] = frozenset(node.name for node in nodes if node.gpu_model in models)
    return permitted_nodes


def _find_node_list(path: Path) -> Path:
    folder = path if isdir(path) else path.parent
    node_lists = [file for file in _csv_files(folder) if _has_columns(file, NODE_COLUMNS)]
    if len(node_lists) != 1:
        expected = f"one CSV file with the columns {', '.join(NODE_COLUMNS)}"
        raise InputError(str(folder), "node list", [file.name for file in node_lists], expected)
    return node_lists[0]


def _find_pod_list(path: Path) -> Path:
    if not isdir(path):
        return path

    pod_lists = [file for file in _csv_files(path) if _has_columns(file, POD_COLUMNS)]
    if len(pod_lists) > 1:
        pod_lists = [file for file in pod_lists if "default" in file.name]
    if len(pod_lists) != 1:
        expected = "one pod list, or one with `default` in its name"
        raise InputError(str(path), "pod list", [file.name for file in pod_lists], expected)
    return pod_lists[0]


def _csv_files(folder: Path) -> list[Path]:
    try:
        return sorted(file for file in folder.iterdir() if file.name.endswith((".csv", ".csv.gz")))
    except OSError as error:
        raise InputError(str(folder), "folder", error.strerror, "a folder that can be read") from None


def _has_columns(path: Path, columns: Sequence[str]) -> bool:
    header = read_header(str(path), read_content(path), is_among(columns))
    return all(map(is_among(header.names), columns))


def _read_nodes(path: Path) -> list[_Node]:
    _, rows = read_rows(path, NODE_COLUMNS, (), NUMBER_COLUMNS.__contains__, are_whole=True)
    if not rows:
        raise InputError(str(path), "nodes", 0, "at least one")

    return [
        _Node(
            cpu=row.require("cpu_milli").integer(0, INT_MAX),
            memory=row.require("memory_mib").integer(0, INT_MAX),
            n_gpus=row.require("gpu").integer(0, MAX_GPUS),
            name=row.name("sn"),
            gpu_model=row["model"],
        )
        for row in rows
    ]


def _to_pm(node: _Node) -> PM:
    gpus = ({"gpu": WHOLE_GPU},) * node.n_gpus
    return PM(node.name, gpus, {"cpu": node.cpu, "memory": node.memory})


def _read_pods(path: Path) -> list[_Pod]:
    """Return the pods in order of creation."""
    _, rows = read_rows(path, POD_COLUMNS, (), NUMBER_COLUMNS.__contains__, are_whole=True)
    rows.sort(key=lambda row: row.require("creation_time").integer(0, MAX_CREATION_TIME))
    return [_parse_pod(row) for row in rows]


def _parse_pod(row: CsvRow) -> _Pod:
    n_gpus = row.require("num_gpu").integer(0, MAX_GPUS)
    if n_gpus == 0:
        gpu_milli = 0
    elif n_gpus == 1:  # only a single GPU can be shared
        gpu_milli = row.require("gpu_milli").integer(1, WHOLE_GPU)
    else:
        gpu_milli = WHOLE_GPU

    models = row["gpu_spec"].split("|") if n_gpus and row["gpu_spec"] else []
    return _Pod(
        name=row.name("name"),
        cpu=row.require("cpu_milli").integer(0, INT_MAX),
        memory=row.require("memory_mib").integer(0, INT_MAX),
        n_gpus=n_gpus,
        gpu_milli=gpu_milli,
        gpu_models=frozenset(models),
    )


class _BestFitScheduler:
    """Places pods by best fit, tracking each node's free resources during the replay."""

    def __init__(self, nodes: Sequence[_Node]) -> None:
        self.free = np.array([[node.cpu, node.memory] for node in nodes], np.int64)  # [N, 2]
        self.max_capacity = np.maximum(self.free.max(axis=0), 1)  # [2]

        self.max_gpus = max(node.n_gpus for node in nodes)
        self.free_gpu = np.zeros((len(nodes), self.max_gpus), np.int64)
        for i, node in enumerate(nodes):
            self.free_gpu[i, : node.n_gpus] = WHOLE_GPU
        self.has_gpu = self.free_gpu.sum(axis=1) > 0

        self.gpu_models = np.array([node.gpu_model for node in nodes])
        self.used_nodes: list[int] = []  # of each pod so far
        self.kept_scores: dict[_Pod, tuple[Array, int]] = {}  # with the number of pods that they account for

    def choose_node(self, pod: _Pod) -> int | None:
        """Return the node with room that has the least free resources, or None if none has room.

        Free resources are the sum of the free CPU, memory and GPUs, each relative to the largest node. A pod without
        GPUs takes a node with GPUs only if no other has room.
        """
        kind = pod._replace(name="")
        if kind in self.kept_scores:
            scores, n_counted = self.kept_scores.pop(kind)
            changed = np.array(self.used_nodes[n_counted:], np.int64)
            scores[:, changed] = self._scores(pod, changed)
        else:
            scores = self._scores(pod, np.arange(len(self.free)))

        self.kept_scores[kind] = scores, len(self.used_nodes)
        if len(self.kept_scores) > MAX_KEPT_SCORES:
            del self.kept_scores[next(iter(self.kept_scores))]  # the least recently used

        best_nodes = scores.argmin(axis=1).tolist()
        return next((node for row, node in zip(scores, best_nodes, strict=True) if row[node] < np.inf), None)

    def _scores(self, pod: _Pod, nodes: LongArray) -> Array:
        """Return the free resources of n nodes, [2, n], in the row of first or of second choice; otherwise infinity."""
        free, free_gpu = self.free[nodes], self.free_gpu[nodes]
        fits = (free[:, 0] >= pod.cpu) & (free[:, 1] >= pod.memory)
        fits &= (free_gpu >= pod.gpu_milli).sum(axis=1) >= pod.n_gpus
        if pod.gpu_models:
            fits &= np.isin(self.gpu_models[nodes], list(pod.gpu_models))

        gpu_fractions = free_gpu.sum(axis=1) / (WHOLE_GPU * max(self.max_gpus, 1))
        fractions = (free / self.max_capacity).sum(axis=1) + gpu_fractions
        is_second_choice = self.has_gpu[nodes] & (pod.n_gpus == 0)
        return np.where([fits & ~is_second_choice, fits & is_second_choice], fractions, np.inf)

    def place(self, pod: _Pod, node_index: int) -> tuple[int, ...]:
        """Place the pod on the fullest GPUs of the node that have room, and return them in ascending order."""
        free_gpu = self.free_gpu[node_index]
        gpus_with_room = np.flatnonzero(free_gpu >= pod.gpu_milli)
        gpus = gpus_with_room[np.argsort(free_gpu[gpus_with_room], kind="stable")][: pod.n_gpus]

        self.used_nodes.append(node_index)
        self.free[node_index] -= (pod.cpu, pod.memory)
        free_gpu[gpus] -= pod.gpu_milli
        return tuple(sorted(gpus.tolist()))
