"""Unusual clusters for fuzzing: without VMs or movable VMs, with no, many or unequal cells, or with huge amounts."""

import random
from collections.abc import Sequence

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import INT_MAX, PM, VM, Cluster, Group

CELL_RESOURCES = [
    ("cpu", "memory"),
    ("cpu", "memory"),
    ("cpu",),
    ("memory",),
    ("gpu",),
    ("gpu", "cpu", "memory", "x/y"),
    (),
]
HOST_RESOURCES = [(), (), ("cpu", "memory"), ("gpu",), ("pods", "gpu"), ("memory",)]
UNITS = [1, 100, 500, 500, 1000, 1000, 4000, 4000, 16_000, 16_000, 2**20, 2**24 + 1, 2**28]
VALID_COSTS = [1.0, 1.0, 0.0, 2.5, 1e-30, 1e9]
INVALID_COSTS = [-1.0, 1e10, 1e300, float("nan")]
VALID_LIMITS = [1, 1, 1, 2, 2, INT_MAX]
INVALID_LIMITS = [0, INT_MAX + 1]


def odd_cluster(rng: random.Random) -> Cluster:
    """Return an unusual cluster of a few machines and VMs. Raises ClusterError if it happens to be invalid."""
    cell_resources = rng.choice(CELL_RESOURCES)
    host_resources = rng.choice(HOST_RESOURCES)
    unit = rng.choice(UNITS)
    max_cells = rng.choice([0, 1, 2, 2, 2, 3, 9, 12])
    has_equal_machines = rng.random() < 0.5

    first = _random_pm(rng, 0, max_cells, cell_resources, host_resources, unit)
    pms = [first]
    for index in range(1, rng.choice([1, 2, 3, 4, 6, 9])):
        pm = _random_pm(rng, index, max_cells, cell_resources, host_resources, unit)
        pms.append(PM(pm.id, first.cells, first.per_host, pm.active, pm.rack) if has_equal_machines else pm)

    vms = _random_vms(rng, pms, n_vms=rng.choice([0, 1, 5, 15, 30]), movable_share=rng.choice([0, 0.9, 0.9, 1, 1]))
    return build_cluster("odd", pms, vms, _random_groups(rng, vms))


def _random_capacity(rng: random.Random, unit: int) -> int:
    """Return a few units, or sometimes zero or an amount at the limit of int32."""
    draw = rng.random()
    if draw < 0.08:
        return 0
    if draw < 0.1:
        return INT_MAX + rng.choice([1, 0, 0, -1])
    return min(unit * rng.randint(1, 12) + rng.choice([0, 0, 0, 1]), INT_MAX)


def _random_pm(
    rng: random.Random,
    index: int,
    max_cells: int,
    cell_resources: Sequence[str],
    host_resources: Sequence[str],
    unit: int,
) -> PM:
    def random_cell() -> dict[str, int]:
        return {resource: _random_capacity(rng, unit) for resource in cell_resources}

    n_cells = max_cells if rng.random() < 0.7 else rng.randint(0, max_cells)
    usual_cell = random_cell()
    cells = [usual_cell if rng.random() < 0.7 else random_cell() for _ in range(n_cells)]
    if cells and rng.random() < 0.1:
        cells[0] = {}

    return PM(
        id=f"p{index}",
        cells=tuple(cells),
        per_host={resource: _random_capacity(rng, unit) for resource in host_resources if rng.random() < 0.95},
        active=rng.random() < 0.85,
        rack=rng.choice("ab"),
    )


def _random_vms(rng: random.Random, pms: Sequence[PM], n_vms: int, movable_share: float) -> list[VM]:
    """Return VMs that almost always fit on their machines."""
    free = {pm.id: ([dict(cell) for cell in pm.cells], dict(pm.per_host)) for pm in pms}

    vms = []
    for index in range(n_vms):
        pm = rng.choice(pms)
        free_cells, free_host = free[pm.id]
        n_nodes = min(rng.choice([0, 1, 1, 2, rng.randint(0, 12)]), len(free_cells))
        cells = rng.sample(range(len(free_cells)), n_nodes)

        resources = sorted({resource for cell in cells for resource in free_cells[cell]})
        free_per_cell = {resource: min(free_cells[cell].get(resource, 0) for cell in cells) for resource in resources}
        per_cell = _random_demand(rng, free_per_cell)
        per_host = _random_demand(rng, free_host)

        for resource, amount in per_cell.items():
            for cell in cells:
                free_cells[cell][resource] = free_cells[cell].get(resource, 0) - amount
        for resource, amount in per_host.items():
            free_host[resource] -= amount

        vm = VM(
            id=f"v{index}",
            pm=pm.id,
            cells=tuple(cells),
            per_cell=per_cell,
            per_host=per_host,
            movable=rng.random() < movable_share,
            cost=rng.choice(VALID_COSTS if rng.random() < 0.995 else INVALID_COSTS),
            may_run_on=_random_subset(rng, [other.id for other in pms]) if rng.random() < 0.15 else None,
        )
        vms.append(vm)
    return vms


def _random_demand(rng: random.Random, free: dict[str, int]) -> dict[str, int]:
    """Return a simple fraction of each free amount, and rarely one unit more."""
    demand = {}
    for resource, amount in free.items():
        share = max(amount, 0) // rng.choice([1, 2, 2, 3, 4, 4, 5, 7, 8, 8, 10**9])
        demand[resource] = share + (rng.random() < 0.005)
    return demand


def _random_groups(rng: random.Random, vms: Sequence[VM]) -> list[Group]:
    ids = [vm.id for vm in vms]
    return [
        Group(
            tuple(sorted(_random_subset(rng, ids))),
            rng.choice(["host", "rack"]),
            rng.choice(VALID_LIMITS if rng.random() < 0.95 else INVALID_LIMITS),
        )
        for _ in range(rng.choice([0, 0, 1, 2]) if ids else 0)
    ]


def _random_subset(rng: random.Random, names: Sequence[str]) -> frozenset[str]:
    min_size = 1 if names and rng.random() < 0.9 else 0
    return frozenset(rng.sample(names, rng.randint(min_size, len(names))))
