"""TODO."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import FINE, Rules, chunks_of, coefficients_of, loads_of, objective_of, term_rows

if TYPE_CHECKING:
    pass


TOLERANCE = 1e-9
LEVELS = 16  # tried for the bound of the imbalance
PRICES = np.array([0.0, 1 / 8, 1 / 6, 1 / 5, 1 / 4, 1 / 3, 2 / 5, 1 / 2, 2 / 3, 1.0, 3 / 2, 2.0])  # chunks a move


def lower_bound(cluster: Cluster, rules: Rules, max_moves: int) -> float:
    """Return a value that no plan of at most `max_moves` moves can go below.

    What a VM takes at its new place is, in whole chunks, never less than its demand rounded down. So a move gains at
    most what the remainder of that demand completes at the old place. For any price of a move, the best choice of VMs
    to leave each machine on its own gives a bound (Lagrangian relaxation of the limit of moves).
    """
    worth, value = coefficients_of(cluster, rules), objective_of(cluster, rules)
    free = np.maximum((cluster.capacity - cluster.used)[:, cluster.active], 0).astype(np.int64)
    for t in np.flatnonzero(worth.value).tolist():
        rows, chunk = term_rows(rules, t), int(rules.term_chunk[t])
        fit = int((free[rows] // chunk).sum())
        gained = min(_most_chunks(cluster, rows, chunk, max_moves), int(free[rows].sum()) // chunk - fit)
        pairs = (fit + gained) // 2 - int(chunks_of(rules, free)[t].sum())
        value -= worth.value[t] * (pairs if rules.term_nodes[t] == 2 else gained)
    capacity, used = (x[:, cluster.active] for x in (cluster.capacity, cluster.used))
    for i, now in enumerate(loads_of(rules, capacity, used).sum(1)):
        value -= worth.load_value[i] * max(int(now) - _least_load(cluster, rules.load_rows[i], max_moves), 0)
    return float(value - worth.emptied_value * (_most_emptied(cluster, max_moves) if rules.empty_weight else 0))


def _most_emptied(cluster: Cluster, max_moves: int) -> int:
    """Return how many machines can be emptied at most, by the moves and by the room on all machines."""
    held, stuck = (np.bincount(cluster.bin_of[vms], minlength=cluster.n_pms) for vms in (..., ~cluster.can_move))
    chosen = cluster.active & (held > 0) & (stuck == 0)
    c, cells = len(cluster.cell_resources), cluster.n_cells * len(cluster.cell_resources)
    capacity, used = (
        np.vstack([x[:cells].reshape(-1, c, x.shape[1]).sum(0, dtype=np.int64), x[cells:]])  # VMs may change cells
        for x in (cluster.capacity, cluster.used)
    )
    free = (capacity - used)[:, cluster.active].sum(1)
    needs = np.vstack([held[chosen], capacity[:, chosen]])
    return min(
        int(np.searchsorted(np.cumsum(np.sort(each)), room, side="right"))
        for each, room in zip(needs, [max_moves, *free], strict=True)
    )


def _least_load(cluster: Cluster, load_rows: IntArray, max_moves: int) -> float:
    """Return a lower bound of the total load (see `objective.loads_of`) in a resource after `max_moves` moves.

    Machines may take in any part of what others give away. For any price of load, the lowest cost of each machine on
    its own gives a bound (Lagrangian relaxation of the total load and of the limit of moves).
    """
    rows = load_rows[load_rows >= 0]
    offered, used = (x[rows][:, cluster.active].sum(0, dtype=np.float64) for x in (cluster.capacity, cluster.used))
    vms = np.flatnonzero(cluster.can_move)
    takes = cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms]][:, rows].sum(1, dtype=np.int64)
    left = used - _released(cluster.bin_of[vms], takes, cluster.n_pms)[:, cluster.active]  # [VMs gone, n]
    gone, mean = np.arange(len(left))[:, None], used.sum() / max(offered.sum(), 1)
    best = 0.0
    for level in mean * np.linspace(0.1, 1.0, LEVELS):  # of use, at which load costs as much as it saves
        after = np.maximum(left, level * offered)
        cost = after * (after / np.maximum(offered, 1) - 2 * level)
        for price in PRICES * offered.mean() / LEVELS:  # of a move
            total = (cost + price * gone).min(0).sum() + 2 * level * used.sum() - price * max_moves
            best = max(best, float(total))
    return FINE * best - len(offered)  # loads are rounded down


def _most_chunks(cluster: Cluster, rows: list[int], chunk: int, max_moves: int) -> int:
    """Return how many whole chunks `max_moves` moves can add at most, over the cells in `rows`."""
    vms = np.flatnonzero(cluster.can_move)
    takes = cluster.demand[cluster.shape_of[vms], cluster.variant_of[vms]][:, rows].astype(np.int64)
    wide = (takes > 0).sum(1) > 1
    if len(rows) > 2 and (takes[wide] % chunk).any():
        return max_moves * int(cluster.capacity.max())  # too many combinations of cells: no limit
    # What the machines' free remainder becomes, in each cell [cells, N], without 0, 1, 2, ... of the largest VMs.
    free = (np.maximum(cluster.capacity - cluster.used, 0)[rows] % chunk).astype(np.int64)
    both = _released(cluster.bin_of[vms[wide]], takes[wide].max(1, initial=0) % chunk, cluster.n_pms)
    own = [_released(cluster.bin_of[vms[~wide]], takes[~wide, k] % chunk, cluster.n_pms) for k in range(len(rows))]
    # Most machines of a large cluster are alike: each kind counts as often as there are machines of it.
    kinds, count = np.unique(np.vstack([free, both, *own]).astype(np.int32), axis=1, return_counts=True)
    free, both, *own = np.split(kinds.astype(np.int64), np.cumsum([len(each) for each in (free, both, *own)])[:-1])
    best = np.full((len(PRICES), len(count)), -np.inf)
    for d, from_both in enumerate(both):
        value = np.tile(-PRICES[:, None] * d, len(count))
        for k, alone in enumerate(own):
            fits = (free[k] + from_both + alone) // chunk  # [VMs of this cell only, N]
            value += np.max([fit - PRICES[:, None] * i for i, fit in enumerate(fits)], axis=0)
        best = np.maximum(best, value)
    return int((PRICES * max_moves + best @ count).min() + TOLERANCE)


def _released(pm_of: IntArray | LongArray, amount: LongArray, n_pms: int) -> LongArray:
    """Return the sum of the 0, 1, 2, ... largest amounts of each machine: [most + 1, N]."""
    pm_of, amount = pm_of[amount > 0], amount[amount > 0]
    order = np.lexsort((-amount, pm_of))
    count = np.bincount(pm_of, minlength=n_pms)
    rank = np.arange(len(order)) - (np.cumsum(count) - count)[pm_of[order]]
    out = np.zeros((int(count.max(initial=0)) + 1, n_pms), np.int64)
    out[rank + 1, pm_of[order]] = amount[order]
    return out.cumsum(0)
