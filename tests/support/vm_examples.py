"""Small clusters for tests, either specified VM by VM or drawn at random with every kind of rule."""

from contextlib import suppress

import numpy as np

from allocenv.problems.vm.cluster.builder import ClusterError, build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group
from allocenv.problems.vm.reward.objective import CompiledObjective, Objective, compile_objective

CORE = 1000  # in millicores
GIB = 1024  # in MiB

MEMORY_PER_CELL = 64 * GIB
DISKS_PER_MACHINE = 12
ATTEMPTS_PER_VM = 40


def compiled_objective_of(
    cluster: Cluster, objective: str = "cpu:16", goal: float | None = None, move_price: float = 0.0
) -> CompiledObjective:
    """Compile an objective for the cluster."""
    return compile_objective(Objective.parse(objective), cluster, goal, move_price)


def assert_same_cluster(actual: Cluster, expected: Cluster) -> None:
    """Assert that two clusters are equal, apart from the file and the format that they were read from."""
    for field in set(actual.__dataclass_fields__) - {"source", "format"}:
        left = getattr(actual, field)
        right = getattr(expected, field)
        assert np.array_equal(left, right) if isinstance(left, np.ndarray) else left == right, field


def two_node_cluster(n_pms, vms, cores=44):
    """Return machines with two NUMA nodes of `cores` cores. Each VM is (machine, cells, cores per cell)."""
    pms = [PM(f"pm{i}", ({"cpu": cores * CORE},) * 2, rack=f"r{i % 2}") for i in range(n_pms)]
    records = [VM(f"vm{i}", f"pm{pm}", cells, {"cpu": size * CORE}) for i, (pm, cells, size) in enumerate(vms)]
    return build_cluster("test", pms, records)


def random_gpu_cluster(rng, n_pms=3, n_attempts=12, max_gpus=3):
    """Return nodes whose pods take a part of a GPU, several GPUs or none, and compete for cores and memory."""
    pms = []
    for i in range(n_pms):
        gpus = ({"gpu": 1000},) * (max_gpus if i == 0 else int(rng.integers(max_gpus + 1)))
        pms.append(PM(f"pm{i}", gpus, {"cpu": 12 * CORE, "memory": 24 * GIB}))

    sizes = []
    for n_gpus, part in [(0, 0), (1, 300), (1, 500), (1, 500), (1, 1000), (2, 1000), (3, 400)]:
        per_host = {"cpu": CORE * int(rng.integers(1, 7)), "memory": GIB * int(rng.integers(1, 13))}
        sizes.append((n_gpus, part, per_host))

    vms = []
    for i in range(n_attempts):
        pm = pms[rng.integers(n_pms)]
        n_gpus, part, per_host = sizes[rng.integers(len(sizes))]
        cells = tuple(rng.permutation(len(pm.cells))[:n_gpus].tolist())
        vm = VM(f"vm{i}", pm.id, cells, {"gpu": part} if cells else {}, per_host, movable=rng.random() > 0.1)
        with suppress(ClusterError):  # it does not fit there
            build_cluster("random", pms, [*vms, vm])
            vms.append(vm)
    return build_cluster("random", pms, vms)


def random_cluster(rng, n_pms=3, n_vms=6, n_cells=2):
    """Return a cluster with memory, a host-level resource, pinned VMs, anti-affinity groups and migration costs."""
    pms = [
        PM(
            f"pm{i}",
            tuple({"cpu": CORE * int(rng.choice([24, 32])), "memory": MEMORY_PER_CELL} for _ in range(n_cells)),
            {"disk": DISKS_PER_MACHINE},
            active=not (i == 0 and rng.random() < 0.2),
            rack=f"r{i % 2}",
        )
        for i in range(n_pms)
    ]
    vms = _random_vms(rng, pms, n_vms, n_cells)

    groups = []
    if len(vms) > 2:
        for scope in ("host", "rack"):
            members = rng.permutation(len(vms))[: int(rng.integers(2, 4))]
            groups.append(Group(tuple(f"vm{i}" for i in members), scope, limit=int(rng.integers(1, 3))))
    return build_cluster("random", pms, vms, groups)


def _random_vms(rng, pms, n_vms, n_cells):
    free = np.array([[(cell["cpu"], cell["memory"]) for cell in pm.cells] for pm in pms])
    free_disks = [DISKS_PER_MACHINE] * len(pms)

    vms = []
    for _ in range(ATTEMPTS_PER_VM * n_vms):
        if len(vms) == n_vms:
            break

        pm = int(rng.integers(len(pms)))
        n_nodes = int(rng.integers(min(n_cells, 2) + 1))
        cells = sorted(rng.permutation(n_cells)[:n_nodes].tolist())
        cpu = CORE * int(rng.choice([2, 4, 6, 8, 12]))
        memory = 4 * GIB * int(rng.integers(1, 6))
        disks = int(rng.integers(3))
        if free_disks[pm] < disks or (free[pm, cells] < [cpu, memory]).any():
            continue

        free[pm, cells] -= [cpu, memory]
        free_disks[pm] -= disks
        may_run_on = frozenset({f"pm{pm}", f"pm{int(rng.integers(len(pms)))}"}) if rng.random() < 0.2 else None
        vm = VM(
            f"vm{len(vms)}",
            f"pm{pm}",
            tuple(cells),
            per_cell={"cpu": cpu, "memory": memory} if cells else {},
            per_host={"disk": disks},
            movable=rng.random() >= 0.1,
            cost=float(rng.choice([0.5, 1.0, 2.0])),
            may_run_on=may_run_on,
        )
        vms.append(vm)
    return vms
