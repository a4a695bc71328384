"""A counting-based lower bound on the objective.

It is weaker than the bound from `exact/`, but covers every objective and takes well under a second for 10,000
machines. The move limit is replaced by a price per move (Lagrangian relaxation), so each machine independently chooses
which VMs leave it. Every price gives a bound; a few are tried and the tightest is used.
"""

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.fill import AMOUNT, DEMAND, N_CELLS, N_PODS
from allocenv.problems.vm.reward.objective import (
    LOAD_SCALE,
    CompiledObjective,
    chunks_of,
    coefficients_of,
    loads_of,
    machine_fills,
    objective_of,
    term_rows,
)

MOVE_PRICES = np.array([0.0, 1 / 8, 1 / 6, 1 / 5, 1 / 4, 1 / 3, 2 / 5, 1 / 2, 2 / 3, 1.0, 3 / 2, 2.0])  # in chunks
N_UTILISATIONS = 16  # target utilisations tried when bounding the imbalance
TOLERANCE = 1e-9


def lower_bound(cluster: Cluster, weights: CompiledObjective, max_moves: int) -> float:
    """Return a lower bound on the objective of any plan with at most `max_moves` moves."""
    coefficients = coefficients_of(cluster, weights)
    capacity = cluster.capacity[:, cluster.active]
    used = cluster.used[:, cluster.active]
    free = np.maximum(capacity - used, 0)
    bound = objective_of(cluster, weights)

    for term in np.flatnonzero(coefficients.chunk_value).tolist():
        rows = term_rows(weights, term)
        chunk = int(weights.term_chunk[term])
        n_now = int((free[rows] // chunk).sum())
        n_if_pooled = int(free[rows].sum()) // chunk
        n_gained = min(_max_chunks_gained(cluster, rows, chunk, max_moves), n_if_pooled - n_now)

        if weights.term_nodes[term] == 2:  # so far, these were halves of chunks
            n_gained = (n_now + n_gained) // 2 - int(chunks_of(weights, free)[term].sum())
        bound -= coefficients.chunk_value[term] * n_gained

    for i, load in enumerate(loads_of(weights, capacity, used).sum(axis=1).tolist()):
        bound -= coefficients.load_value[i] * max(load - _min_load(cluster, weights.load_rows[i], max_moves), 0)

    if coefficients.fill_value:
        bound -= coefficients.fill_value * _max_fill_gained(cluster, weights, coefficients.typical, max_moves)

    if weights.empty_weight:
        bound -= coefficients.emptied_value * _max_emptied(cluster, max_moves)
    return float(bound)


def _max_chunks_gained(cluster: Cluster, rows: list[int], chunk: int, max_moves: int) -> int:
    """Return an upper bound on the chunks that the moves can add over the cells in `rows`.

    At its target, a VM uses up at least its demand rounded down to whole chunks. So a move gains at most the chunks
    that the remainder of its demand completes at the source.
    """
    vms = np.flatnonzero(cluster.can_move)
    pm_of = cluster.bin_of[vms]
    demand = cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms]][:, rows].astype(np.int64)
    is_wide = (demand > 0).sum(axis=1) > 1
    if len(rows) > 2 and (demand[is_wide] % chunk).any():
        return max_moves * int(cluster.capacity.max())  # too many combinations of cells, so no useful bound

    # Each cell's remainder, and the most that 0, 1, 2, ... departures add to it, for multi-cell and single-cell VMs.
    remainders = (np.maximum(cluster.capacity - cluster.used, 0)[rows] % chunk).astype(np.int64)
    tables = [remainders, _top_sums(pm_of[is_wide], demand[is_wide].max(axis=1, initial=0) % chunk, cluster.n_pms)]
    for cell in range(len(rows)):
        tables.append(_top_sums(pm_of[~is_wide], demand[~is_wide, cell] % chunk, cluster.n_pms))

    # Most machines of a large cluster are alike, so each distinct one is solved only once.
    distinct, n_machines = np.unique(np.vstack(tables).astype(np.int32), axis=1, return_counts=True)
    boundaries = np.cumsum([len(table) for table in tables])[:-1]
    remainders, wide_sums, *cell_sums = np.split(distinct.astype(np.int64), boundaries)

    prices = MOVE_PRICES[:, None]
    best_values = np.full((len(prices), len(n_machines)), -np.inf)
    for n_wide, wide_sum in enumerate(wide_sums):
        values = np.tile(-prices * n_wide, len(n_machines))
        for remainder, sums in zip(remainders, cell_sums, strict=True):
            chunks_by_count = (remainder + wide_sum + sums) // chunk  # [VMs that leave this cell, machines]
            values += np.max([chunks - prices * n_leaving for n_leaving, chunks in enumerate(chunks_by_count)], axis=0)
        best_values = np.maximum(best_values, values)

    bounds = MOVE_PRICES * max_moves + best_values @ n_machines
    return int(bounds.min() + TOLERANCE)


def _min_load(cluster: Cluster, load_rows: IntArray, max_moves: int) -> float:
    """Return a lower bound on the total load in one resource after the moves; see `objective.loads_of`.

    VMs are treated as divisible at their targets. The conservation of total usage is also relaxed, using the price at
    which every machine would fill up to a target utilisation.
    """
    rows = load_rows[load_rows >= 0]
    capacity = cluster.capacity[rows][:, cluster.active].sum(axis=0, dtype=np.float64)
    used = cluster.used[rows][:, cluster.active].sum(axis=0, dtype=np.float64)
    mean_utilisation = used.sum() / max(capacity.sum(), 1)

    vms = np.flatnonzero(cluster.can_move)
    demand = cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms]][:, rows].sum(axis=1, dtype=np.int64)
    min_used = used - _top_sums(cluster.bin_of[vms], demand, cluster.n_pms)[:, cluster.active]  # [VMs that leave, n]
    n_leaving = np.arange(len(min_used))[:, None]

    best_bound = 0.0
    for target in mean_utilisation * np.linspace(0.1, 1.0, N_UTILISATIONS):
        used_after = np.maximum(min_used, target * capacity)
        costs = used_after * (used_after / np.maximum(capacity, 1) - 2 * target)
        for price in MOVE_PRICES * capacity.mean() / N_UTILISATIONS:
            bound = (costs + price * n_leaving).min(axis=0).sum() + 2 * target * used.sum() - price * max_moves
            best_bound = max(best_bound, float(bound))

    return LOAD_SCALE * best_bound - len(capacity)  # the load of each machine is rounded down


def _max_fill_gained(cluster: Cluster, weights: CompiledObjective, typical: LongArray, max_moves: int) -> int:
    """Return an upper bound on the fill that the moves can add: the smaller of two.

    An arrival never raises a machine's fill. So at most `max_moves` machines gain, and none more than if all its
    movable VMs left. Nor do more pods fit than if all free resources lay on one machine.
    """
    free = (cluster.capacity - cluster.used)[:, cluster.active]
    fills = machine_fills(weights, typical, free)

    vms = np.flatnonzero(cluster.can_move)
    released = np.zeros_like(cluster.used)
    np.add.at(released.T, cluster.bin_of[vms], cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms]])
    gains = machine_fills(weights, typical, free + released[:, cluster.active]) - fills
    gain_of_sources = np.sort(gains)[::-1][:max_moves].sum()

    total_free = _pool_cells(cluster, free).sum(axis=1)
    total_demand = typical[:, DEMAND:].copy()
    total_demand[:, : weights.n_cell_resources] *= typical[:, N_CELLS, None]
    n_if_pooled = np.where(total_demand > 0, total_free // np.maximum(total_demand, 1), total_free.max()).min(axis=1)
    gain_if_pooled = n_if_pooled @ (typical[:, N_PODS] * typical[:, AMOUNT]) - fills.sum()

    return int(min(gain_of_sources, gain_if_pooled))


def _max_emptied(cluster: Cluster, max_moves: int) -> int:
    """Return an upper bound on the machines that can be emptied, given the moves and the total free resources."""
    n_held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)
    n_fixed = np.bincount(cluster.bin_of[~cluster.can_move], minlength=cluster.n_pms)
    is_candidate = cluster.active & (n_held > 0) & (n_fixed == 0)

    capacity = _pool_cells(cluster, cluster.capacity)
    total_free = (capacity - _pool_cells(cluster, cluster.used))[:, cluster.active].sum(axis=1)

    # Emptying a machine uses up one move for each of its VMs, and takes its whole capacity out of the free totals.
    costs = [n_held[is_candidate], *capacity[:, is_candidate]]
    budgets = [max_moves, *total_free]
    n_affordable = [
        int(np.searchsorted(np.cumsum(np.sort(cost)), budget, side="right"))
        for cost, budget in zip(costs, budgets, strict=True)
    ]
    return min(n_affordable)


def _pool_cells(cluster: Cluster, amounts: IntArray | LongArray) -> LongArray:
    """Sum amounts [R, N] over the cells of each machine, since VMs may change cells. The result is [C + P, N]."""
    by_cell = amounts[: cluster.n_cell_rows].reshape(cluster.n_cells, len(cluster.cell_resources), amounts.shape[1])
    return np.vstack([by_cell.sum(axis=0, dtype=np.int64), amounts[cluster.n_cell_rows :]])


def _top_sums(pm_of: IntArray | LongArray, amounts: LongArray, n_pms: int) -> LongArray:
    """Return the sums of the 0, 1, 2, ... largest amounts on each machine, [max VMs per machine + 1, N]."""
    pm_of = pm_of[amounts > 0]
    amounts = amounts[amounts > 0]

    order = np.lexsort((-amounts, pm_of))
    counts = np.bincount(pm_of, minlength=n_pms)
    first_of_machine = np.cumsum(counts) - counts
    rank = np.arange(len(order)) - first_of_machine[pm_of[order]]

    sorted_amounts = np.zeros((int(counts.max(initial=0)) + 1, n_pms), np.int64)
    sorted_amounts[rank + 1, pm_of[order]] = amounts[order]
    return sorted_amounts.cumsum(axis=0)
