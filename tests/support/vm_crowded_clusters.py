"""Small clusters in which cores, memory and anti-affinity all limit the moves, and many VMs have the same shape."""

import numpy as np

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group
from tests.support.vm_examples import CORE, GIB

N_VMS = 6
N_ATTEMPTS = 40


def crowded_cluster(seed: int, cells: int = 2, tied_memory: bool = False) -> Cluster:
    """Return 2 to 4 machines with up to 6 VMs. With `tied_memory`, every VM has one GiB per core."""
    rng = np.random.default_rng(seed)
    n_pms = int(rng.integers(2, 5))
    cores_per_cell = int(rng.integers(5, 9))
    gib_per_cell = int(rng.integers(6, 11))

    cell = {"cpu": cores_per_cell * CORE, "memory": gib_per_cell * GIB}
    pms = [
        PM(f"pm{i}", (cell,) * cells, active=i == 0 or rng.random() > 0.15, rack=f"rack{i % 2}") for i in range(n_pms)
    ]

    free = np.tile([cores_per_cell, gib_per_cell], (n_pms, cells, 1))
    vms: list[VM] = []
    for attempt in range(N_ATTEMPTS):
        if len(vms) == N_VMS:
            break

        n_nodes = int(rng.integers(1, 3)) if cells > 1 and rng.random() < 0.4 else 1
        cores = int(rng.integers(1, 4))
        gib = cores if tied_memory else int(rng.integers(1, 5))
        pm = int(rng.integers(n_pms))
        nodes = sorted(rng.choice(cells, n_nodes, replace=False).tolist())
        if (free[pm, nodes] < [cores, gib]).any():
            continue

        free[pm, nodes] -= [cores, gib]
        may_run_on = frozenset({f"pm{pm}", f"pm{int(rng.integers(n_pms))}"}) if rng.random() < 0.15 else None
        vm = VM(
            f"vm{attempt}",
            f"pm{pm}",
            tuple(nodes),
            {"cpu": cores * CORE, "memory": gib * GIB},
            movable=rng.random() > 0.1,
            cost=float(rng.integers(1, 4)),
            may_run_on=may_run_on,
        )
        vms.append(vm)

    groups = [
        Group(tuple(vm.id for vm in vms if rng.random() < 0.5), scope, limit=int(rng.integers(1, 3)))
        for scope in ("host", "rack")
        if rng.random() < 0.4
    ]
    return build_cluster(f"crowded {seed}", pms, vms, groups)
