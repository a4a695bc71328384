"""Small random clusters with NUMA nodes, GPUs, anti-affinity groups, pinned VMs and inactive machines."""

import numpy as np

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group
from tests.reference import vm_reference as reference
from tests.support.vm_examples import CORE, GIB

GPU = 1000  # in thousandths

CORES_PER_CELL = 32
GIB_PER_CORE = 2  # of machines and VMs alike
GPUS_PER_MACHINE = 4
MAX_ATTEMPTS = 3000


def random_cluster(seed: int, n_pms: int = 6, n_vms: int = 24, n_cells: int = 2) -> Cluster:
    """Return a cluster with up to `n_vms` VMs of 2 to 16 cores per cell. VMs that find no room are left out."""
    rng = np.random.default_rng(seed)
    pms = [
        PM(
            f"pm_{i}",
            (_resources(CORES_PER_CELL),) * n_cells,
            {"gpu": GPUS_PER_MACHINE * GPU},
            active=bool(rng.random() < 0.85),
            rack=f"r{i % 3}",
        )
        for i in range(n_pms)
    ]
    every_second_pm = frozenset(pm.id for pm in pms[1::2])

    free_cores = np.full((n_pms, n_cells), CORES_PER_CELL)
    free_gpus = np.full(n_pms, GPUS_PER_MACHINE)
    vms = []
    for i in range(n_vms):
        cores = int(rng.choice([2, 4, 8, 16]))
        n_nodes = int(rng.integers(1, min(n_cells, 2) + 1))
        gpus = int(rng.random() < 0.3)
        pm = int(rng.integers(n_pms))
        cells = sorted(rng.permutation(n_cells)[:n_nodes].tolist())
        if (free_cores[pm, cells] < cores).any() or free_gpus[pm] < gpus:
            continue

        free_cores[pm, cells] -= cores
        free_gpus[pm] -= gpus
        vm = VM(
            f"vm_{i}",
            f"pm_{pm}",
            tuple(cells),
            per_cell=_resources(cores),
            per_host={"gpu": gpus * GPU},
            movable=bool(rng.random() < 0.9),
            may_run_on=every_second_pm if rng.random() < 0.15 else None,
        )
        vms.append(vm)

    vm_ids = [vm.id for vm in vms]
    groups = [
        Group(tuple(rng.permutation(vm_ids)[:4].tolist()), scope, limit=int(rng.integers(1, 3)))
        for scope in ("host", "rack")
    ]
    return build_cluster("random", pms, vms, groups)


def random_moves(cluster: Cluster, seed: int, max_moves: int) -> list[tuple[int, int, int]]:
    """Return up to `max_moves` moves (VM, machine, variant), each legal at its turn according to the reference."""
    rng = np.random.default_rng(seed)
    moves: list[tuple[int, int, int]] = []
    for _ in range(MAX_ATTEMPTS):
        if len(moves) == max_moves:
            break

        vm = int(rng.integers(cluster.n_vms))
        pm = int(rng.integers(cluster.n_pms))
        variant = int(rng.integers(cluster.n_variants[cluster.shape_of[vm]]))
        if reference.is_legal(cluster, reference.home(cluster), vm, pm, variant):
            cluster = reference.moved(cluster, vm, pm, variant)
            moves.append((vm, pm, variant))
    return moves


def _resources(cores: int) -> dict[str, int]:
    return {"cpu": cores * CORE, "memory": cores * GIB_PER_CORE * GIB}
