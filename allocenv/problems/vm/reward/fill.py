"""How far a machine's free GPUs can be filled with the cluster's typical pods: its value under the objective `fill`.

For each typical size (`cluster/workload.py`), count the pods of that size that would still fit, by all their resources
together, and take the GPUs that they would get. The machine's *fill* is the sum of these over all typical pods. It is
an integer, so that totals can be updated move by move without rounding errors. Divided by the number of typical pods,
it is the expected amount of usable GPUs. The other free GPUs are *stranded*.

Node selectors, taints and affinities of future pods are not considered.
"""

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.jit import kernel
from allocenv.problems.vm.cluster.cluster import INT_MAX, Cluster
from allocenv.problems.vm.cluster.workload import Workload, amount_of

# The columns of a table of Y typical sizes. It may end in rows and columns of zeros.
N_PODS = 0  # the pods that the size stands for
AMOUNT = 1  # the GPUs that one of them takes; see `workload.fill_scale`
SAME_CELLS = 2  # 1 if it asks the same of the cells as the size before it
N_CELLS = 3  # the cells that it takes
DEMAND = 4  # the first of C + P columns: per cell, then host-level

NO_PODS = np.zeros((0, DEMAND), np.int64)  # the table of an objective without `fill`
PMS_PER_BLOCK = 1024  # limits the memory that NumPy needs


def typical_table(cluster: Cluster, workload: Workload | None = None) -> LongArray:
    """Return the cluster's typical pods, or the given ones, as a table, [Y, DEMAND + C + P]."""
    cell_resources = cluster.cell_resources
    host_resources = cluster.host_resources

    rows = []
    previous_cells = None
    for size, n_pods in cluster.typical_pods if workload is None else workload:
        cells = (size.n_cells, size.demand[: len(cell_resources)])
        amount = amount_of(size, cell_resources, host_resources)
        rows.append([n_pods, amount, cells == previous_cells, size.n_cells, *size.demand])
        previous_cells = cells
    return np.array(rows, np.int64).reshape(len(rows), DEMAND + len(cell_resources) + len(host_resources))


@kernel
def machine_fill(typical: LongArray, free: LongArray, n_cells: int, n_cell_resources: int) -> int:
    """Return the fill of one machine.

    Args:
        typical: the table of typical pods.
        free: the machine's free resources, [R].
        n_cells: K, the cells of the largest machine.
        n_cell_resources: C, the resources of a cell.
    """
    first_host_row = n_cells * n_cell_resources
    fill = 0
    n_on_cells = 0

    for size in range(typical.shape[0]):
        if typical[size, N_PODS] == 0:
            break
        if not typical[size, SAME_CELLS]:
            n_on_cells = _count_on_cells(typical, size, free, n_cells, n_cell_resources)

        n_fitting = n_on_cells
        for resource in range(free.size - first_host_row):
            if n_fitting == 0:
                break
            demand = typical[size, DEMAND + n_cell_resources + resource]
            n_fitting = _limit(n_fitting, demand, free[first_host_row + resource])
        fill += n_fitting * typical[size, AMOUNT] * typical[size, N_PODS]
    return fill


@kernel
def _count_on_cells(typical: LongArray, size: int, free: LongArray, n_cells: int, n_cell_resources: int) -> int:
    """Return how many pods of a typical size the cells can hold; INT_MAX if it takes none.

    The parts of a pod lie on different cells, so n pods fit if the cells hold enough parts with at most n on each.
    """
    n_taken = typical[size, N_CELLS]
    n_pods = INT_MAX

    while n_taken > 0 and n_pods > 0:
        n_parts = 0
        for cell in range(n_cells):
            n_on_cell = n_pods
            for resource in range(n_cell_resources):
                n_on_cell = _limit(
                    n_on_cell, typical[size, DEMAND + resource], free[cell * n_cell_resources + resource]
                )
            n_parts += n_on_cell

        if n_taken == 1:
            n_pods = n_parts
        if n_parts >= n_pods * n_taken:
            break
        n_pods = n_parts // n_taken
    return n_pods


@kernel
def _limit(count: int, demand: int, free: int) -> int:
    """Return how many of `count` equal demands the free amount covers. Most calls need no division, which is slow."""
    if demand == 0 or count * demand <= free:
        return count
    return free // demand if free >= demand else 0


# The same for many machines at once, without compilation


def fills_of(typical: LongArray, free: IntArray | LongArray, n_cells: int, n_cell_resources: int) -> LongArray:
    """Return the fill of each machine, [n], given their free resources, [R, n]."""
    fills = np.zeros(free.shape[1], np.int64)
    if len(typical) == 0:
        return fills

    worth = typical[:, N_PODS] * typical[:, AMOUNT]
    for first in range(0, len(fills), PMS_PER_BLOCK):
        block = slice(first, first + PMS_PER_BLOCK)
        fills[block] = worth @ count_fitting(typical, free[:, block], n_cells, n_cell_resources)
    return fills


def count_fitting(typical: LongArray, free: IntArray | LongArray, n_cells: int, n_cell_resources: int) -> LongArray:
    """Return how many pods of each typical size fit on each machine, [Y, n], given their free resources, [R, n]."""
    n_taken = typical[:, N_CELLS, None]
    host_free = free[n_cells * n_cell_resources :]
    host_demand = typical[:, DEMAND + n_cell_resources :][:, : len(host_free)]
    n_pods = _count_within(host_demand, host_free)
    parts_per_cell = parts_on_cells(typical, free, n_cells, n_cell_resources)

    while True:  # as in `_count_on_cells`
        n_parts = np.minimum(parts_per_cell, n_pods).sum(axis=0)
        is_too_many = n_parts < n_pods * n_taken
        if not is_too_many.any():
            return n_pods
        n_pods = np.where(is_too_many, n_parts // np.maximum(n_taken, 1), n_pods)


def parts_on_cells(typical: LongArray, free: IntArray | LongArray, n_cells: int, n_cell_resources: int) -> LongArray:
    """Return how many times each cell can hold what each typical size asks of one cell, [K, Y, n]."""
    free_by_cell = free[: n_cells * n_cell_resources].reshape(n_cells, n_cell_resources, free.shape[1])
    return _count_within(typical[:, DEMAND : DEMAND + n_cell_resources], free_by_cell)


def _count_within(demand: LongArray, free: IntArray | LongArray) -> LongArray:
    """Return how many times each demand [Y, r] fits into the free amounts [..., r, n], as [..., Y, n]."""
    needs = demand[:, :, None]
    counts = np.maximum(free[..., None, :, :], 0) // np.maximum(needs, 1)
    n_fitting: LongArray = np.where(needs > 0, counts, INT_MAX).min(axis=-2, initial=INT_MAX)
    return n_fitting
