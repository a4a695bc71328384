"""Random small snapshots for property tests: mixed machines, GPUs, anti-affinity, pins, inactive machines."""

import numpy as np
from hypothesis import strategies as st

from allocenv.problems.vm.cluster.cluster import PM, VM, Group

HALF_CORE = 500
GIB = 1024
HALF_GPU = 500

OBJECTIVES = (
    "cpu:4",
    "cpu:8x2",
    "memory:4",
    "gpu:1",
    "empty",
    "0.7*cpu:4 + 0.3*memory:8",
    "0.5*cpu:4 + 0.5*cpu:8x2 + 0.25*empty",
    "balance",
    "fill",
    "fill + 0.5*cpu:4",
    "cpu:4 + 0.5*balance",
)
CHUNKS = ("cpu:1", "cpu:4", "memory:4", "gpu:1")  # objectives that have a graph


def legal_actions(batch):
    """Return the decisions that an agent may make in the first row."""
    slots = np.flatnonzero(batch.observe().slot_mask[0])
    return [[slot, placement] for slot in slots for placement in np.flatnonzero(batch.placement_mask([slot])[0])]


@st.composite
def snapshots(draw, max_pms=4, max_vms=8):
    """Draw (machines, VMs, groups). A machine has GPUs, and 1 to 4 cells with cores and memory."""
    random = draw(st.randoms(use_true_random=False))
    n_cells = random.randint(1, 4)
    pms = [_random_pm(random, index, n_cells) for index in range(random.randint(1, max_pms))]

    free = {pm.id: ([dict(cell) for cell in pm.cells], dict(pm.per_host)) for pm in pms}
    attempts = [_random_vm(random, index, pms, free) for index in range(random.randint(0, max_vms))]
    vms = [vm for vm in attempts if vm is not None]

    ids = [vm.id for vm in vms]
    groups = [
        Group(
            tuple(random.sample(ids, random.randint(2, len(ids)))),
            random.choice(("host", "rack")),
            random.randint(1, 2),
        )
        for _ in range(random.randint(0, 2) if len(ids) > 1 else 0)
    ]
    return pms, vms, groups


def _random_pm(random, index, n_cells):
    cell = {"cpu": HALF_CORE * random.randint(2, 24), "memory": GIB * random.randint(4, 24)}
    gpus = HALF_GPU * random.randint(0, 4)
    return PM(
        id=f"p{index}",
        cells=(cell,) * (n_cells if index == 0 else random.randint(1, n_cells)),
        per_host={"gpu": gpus},
        active=random.random() < 0.85,
        rack=random.choice("ab"),
    )


def _random_vm(random, index, pms, free):
    """Return a VM on a random machine and subtract it from `free`, or return None if it does not fit there."""
    pm = random.choice(pms)
    free_cells, free_host = free[pm.id]

    n_nodes = random.choice((1, 1, 1, min(2, len(free_cells)), 0))
    cells = tuple(random.sample(range(len(free_cells)), n_nodes))
    per_cell = {"cpu": HALF_CORE * random.randint(0, 9), "memory": GIB * random.randint(0, 5)} if cells else {}
    gpus = HALF_GPU * random.choice((0, 0, 1, 2))

    demands = [(free_cells[cell], resource, amount) for cell in cells for resource, amount in per_cell.items()]
    demands.append((free_host, "gpu", gpus))
    if any(available[resource] < amount for available, resource, amount in demands):
        return None
    for available, resource, amount in demands:
        available[resource] -= amount

    movable = random.random() < 0.9
    cost = random.choice((0.5, 1.0, 2.0))
    may_run_on = None
    if random.random() < 0.2:
        may_run_on = frozenset(random.sample([other.id for other in pms], random.randint(1, len(pms))))
    return VM(f"v{index}", pm.id, cells, per_cell, {"gpu": gpus}, movable=movable, cost=cost, may_run_on=may_run_on)
