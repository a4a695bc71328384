"""Annealing that packs VMs tightly: it finds places for given VMs on machines that are too full for them.

The VMs are put there all the same. Relocations and swaps then remove the overload at the lowest cost of displaced VMs.
A state counts only if legal moves lead to it one after the other, possibly with VMs that step aside for a while.
Waiting VMs get room in this way (`room.py`), and so do the VMs of machines to be emptied (`savings.py`).

In large clusters, every search is confined to a selection of machines: those that come closest to taking the VMs, and
others drawn at random, which can take what has to leave.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.core.solver import never
from allocenv.jit import inlined, kernel
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.solvers.layout import (
    BIN,
    HOME_BIN,
    HOME_VARIANT,
    SHAPE,
    VARIANT,
    compact,
    copied,
    is_displaced,
    legal,
    permits,
    relocate,
)

MAX_MACHINES = 64  # per selection
STAGES = 20  # temperatures of a run
HOT, COLD = 0.3, 0.01  # temperatures, in average VMs over capacity
TOLL = 0.15  # price of an average displaced VM, in average VMs over capacity
TRIES_A_SECOND = 8e6  # of the counted clock
LEAST_COST = 1e-3  # of a move, in average ones; otherwise free moves would be made without need
THRESHOLD = -np.log((np.arange(1024) + 0.5) / 1024)
EPSILON = 1e-9


class Board(NamedTuple):
    """A selection of machines with their VMs, and the best plan found for it."""

    pms: LongArray  # [n]
    is_open: BoolArray  # [N]  whether the machine is one of them
    movers: LongArray  # [m]  VMs that the search may put elsewhere
    waits: BoolArray  # [M]  VMs that had no machine at the start; placing them is no move
    burden: Array  # [M] float64  cost of displacing the VM; an average move costs 1
    rows: LongArray  # [r]  rows of `Layout.room` that VMs compete for
    weight: Array  # [r] float64  overload per missing unit; 1: what an average VM takes
    over: Array  # [N] float64  current overload of each machine
    spent: Array  # [2] float64  cost of the displaced VMs, now and in the best plan
    queue: LongArray  # [m]  work space: displaced VMs
    steps: LongArray  # [max_moves + 1, 5]  work space: (VM, PM, variant, previous PM, previous variant)
    best: LongArray  # [max_moves + 1, 3]  moves of the best plan in a legal order; the last row holds their number
    places: LongArray  # [M, 2]  machine and variant of each mover in the best plan
    threshold: Array  # [1024] float64  -log of evenly spread probabilities
    random: Array  # [1] uint64


class Packing:
    """A placement, and the legal moves that lead to it."""

    def __init__(self, cluster: Cluster, rules: Rules, waits: BoolArray, max_moves: int, seed: int) -> None:
        """Begin with the current placement. `waits` [M]: VMs whose machine only stands for waiting."""
        self.start = compact(cluster, rules)  # without waiting VMs on machines
        self.now = copied(self.start)
        self.waits, self.max_moves = waits, max_moves
        self.machines = np.setdiff1d(np.flatnonzero(cluster.active), cluster.bin_of[waits])
        self.divided = len(self.machines) > MAX_MACHINES
        demand = cluster.demand[cluster.shape_of, cluster.variant_of]
        limits: BoolArray = np.asarray(demand.any(0))
        if waits.any():
            limits[np.unique(rules.term_resource)] = False  # only counts who waits; every machine has enough of it
        self.rows = np.flatnonzero(limits)
        needs = self.start.demand[:, :, self.rows].astype(np.float64)
        self.weight = 1 / np.maximum(needs.sum((0, 1)) / np.maximum((needs > 0).sum((0, 1)), 1), EPSILON)
        self.size: Array = (demand[:, self.rows] / np.maximum(cluster.capacity[self.rows].max(1), 1)).max(1, initial=0)
        costs = np.where(waits, 0.0, cluster.cost).astype(np.float64)
        self.unit = float(costs[costs > 0].mean()) if costs.any() else 1.0  # cost of an average move
        self.burden = np.where(waits, 0.0, np.maximum(costs / self.unit, LEAST_COST))
        self.made: list[list[int]] = []  # moves that lead to `start`, in large clusters
        self.best: list[list[int]] = []  # moves from `start` to `now`
        self.spent = self.cost = 0.0  # of these moves
        self.rng, self.random = np.random.default_rng(seed), make_rng(seed)

    @property
    def moves(self) -> list[list[int]]:
        """The moves (VM, PM, variant) so far, in a legal order, without the placement of waiting VMs."""
        return self.made + self.best

    def is_placed(self, vm: int) -> bool:
        """Return whether a waiting VM is on a machine."""
        return bool(self.now.vms[vm, BIN] != self.now.vms[vm, HOME_BIN])

    def selection(self, vm: int, closed: BoolArray | None = None) -> LongArray:
        """Return the machines to search for a place of the VM; `closed` [N] ones are left out."""
        pms = self.machines if closed is None else self.machines[~closed[self.machines]]
        if len(pms) <= MAX_MACHINES:
            return pms
        entry = np.empty((len(self.now.pms), 2))
        entry_overloads(self.now, self._board([], pms), vm, entry)
        nearest = pms[np.argsort(entry[pms, 0], kind="stable")]
        half = MAX_MACHINES // 2
        return np.sort(np.append(nearest[:half], self.rng.choice(nearest[half:], half, replace=False)))

    def settle(
        self, vms: Sequence[int], pms: LongArray, tries: int, until: float, stop: Callable[[], bool] = never
    ) -> bool:
        """Find places on the machines for the VMs, or a cheaper way to the current placement if there are none.

        Returns False, and changes nothing, if this fails within `tries` a temperature.
        """
        x = self.now
        board = self._board(vms, pms)
        if not len(board.movers):
            return False
        for vm in sorted(vms, key=lambda vm: -self.size[vm]):
            entry = np.empty((len(x.pms), 2))
            entry_overloads(x, board, vm, entry)
            pm = int(np.argmin(entry[:, 0]))
            if entry[pm, 0] == np.inf:  # no machine may take it
                put_back(x, board)
                return False
            relocate(x, vm, pm, int(entry[pm, 1]))
        weigh(x, board)
        known = np.inf if len(vms) else self.cost
        board.spent[1] = known
        for stage in range(STAGES):
            anneal_overload(x, self.start, board, tries, HOT * (COLD / HOT) ** (stage / (STAGES - 1)), TOLL)
            if perf_counter(tries / TRIES_A_SECOND) >= until or stop():
                break
        put_back(x, board)
        if board.spent[1] >= known:
            return False
        self.best, self.cost = board.best[: board.best[-1, 0]].tolist(), float(board.spent[1])
        if self.divided:
            self._commit()
        return True

    def _board(self, vms: Sequence[int], pms: LongArray) -> Board:
        x = self.now
        is_open = np.zeros(len(x.pms), np.bool_)
        is_open[pms] = True
        held = x.movable & is_open[x.vms[:, BIN]]
        held[list(vms)] = True
        movers = np.flatnonzero(held)
        steps = self.max_moves - len(self.made) + 1
        return Board(
            pms=pms,
            is_open=is_open,
            movers=movers,
            waits=self.waits,
            burden=self.burden,
            rows=self.rows,
            weight=self.weight,
            over=np.zeros(len(x.pms)),
            spent=np.zeros(2),
            queue=np.zeros(len(movers) + 1, np.int64),
            steps=np.zeros((steps, 5), np.int64),
            best=np.zeros((steps, 3), np.int64),
            places=x.vms[:, :2].copy(),
            threshold=THRESHOLD,
            random=self.random,
        )

    def _commit(self) -> None:
        """Let later searches begin after the moves found so far."""
        for vm, pm, variant in self.best:
            relocate(self.start, vm, pm, variant)
        for vm in {move[0] for move in self.best}:
            for layout in (self.start, self.now):
                layout.vms[vm, HOME_BIN], layout.vms[vm, HOME_VARIANT] = self.start.vms[vm, :2]
        self.made, self.best = self.moves, []
        self.spent, self.cost = self.spent + self.cost, 0.0


@inlined
def _overload(x, b, pm, leaving, left, entering, entered):
    """Return the machine's overload after one shape has left as variant `left` and one has entered (-1: none)."""
    total = 0.0
    for i in range(b.rows.size):
        r = b.rows[i]
        free = x.room[pm, r]
        if leaving >= 0:
            free += x.demand[leaving, left, r]
        if entering >= 0:
            free -= x.demand[entering, entered, r]
        if free < 0:
            total -= free * b.weight[i]
    return total


@kernel
def entry_overloads(x, b, vm, out):
    """Write each machine's overload if the VM entered it, and the best variant: [N, 2]; infinity if it may not."""
    shape = x.vms[vm, SHAPE]
    for pm in range(x.pms.shape[0]):
        out[pm, 0], out[pm, 1] = np.inf, 0.0
        if not b.is_open[pm] or not permits(x, vm, pm):
            continue
        for variant in range(x.n_variants[shape]):
            total = _overload(x, b, pm, -1, 0, shape, variant)
            if total < out[pm, 0]:
                out[pm, 0], out[pm, 1] = total, variant


@kernel
def anneal_overload(x, y, b, tries, temperature, toll):
    """Relocate and swap VMs at one temperature. Record each better plan without overload.

    `y` is the layout at the start, without waiting VMs; moves are tried on it and undone.
    """
    n_over = 0
    for i in range(b.pms.size):
        if b.over[b.pms[i]] > 0.0:
            n_over += 1
    if n_over == 0 and b.spent[0] < b.spent[1] - EPSILON:
        _record(x, y, b)
    size = b.movers.size
    for _ in range(tries):
        bits = next_bits(b.random)
        kind = bits >> 60
        i = (bits & 0xFFFFF) * size >> 20
        vm = b.movers[i]
        if kind & 1 and n_over > 0:  # prefer a VM on a machine that is over its capacity
            for _ in range(8):
                if b.over[x.vms[vm, BIN]] > 0.0:
                    break
                i += size // 8 + 1
                if i >= size:
                    i -= size
                vm = b.movers[i]
        shape, source, now = x.vms[vm, SHAPE], x.vms[vm, BIN], x.vms[vm, VARIANT]
        pick = bits >> 20 & 0xFFFFF
        limit = temperature * b.threshold[bits >> 40 & 0x3FF]
        if kind & 2:
            other = b.movers[pick * size >> 20]
            pm = x.vms[other, BIN]
            if pm == source:
                continue
            shape2, now2 = x.vms[other, SHAPE], x.vms[other, VARIANT]
            variant = (bits >> 55 & 0x1F) * x.n_variants[shape] >> 5
            variant2 = (bits >> 50 & 0x1F) * x.n_variants[shape2] >> 5
            moved = _displacement(x, b, vm, pm, variant) + _displacement(x, b, other, source, variant2)
            here = _overload(x, b, source, shape, now, shape2, variant2)
            there = _overload(x, b, pm, shape2, now2, shape, variant)
            if toll * moved + here + there - b.over[source] - b.over[pm] > limit:
                continue
            if not permits(x, vm, pm) or not permits(x, other, source):
                continue
            relocate(x, other, source, variant2)
        else:
            if kind & 4 and is_displaced(x.vms, vm) and b.is_open[x.vms[vm, HOME_BIN]]:
                pm, variant = x.vms[vm, HOME_BIN], x.vms[vm, HOME_VARIANT]
            else:
                pm, variant = b.pms[pick * b.pms.size >> 20], (bits >> 55 & 0x1F) * x.n_variants[shape] >> 5
            if pm == source:
                continue
            moved = _displacement(x, b, vm, pm, variant)
            here = _overload(x, b, source, shape, now, -1, 0)
            there = _overload(x, b, pm, -1, 0, shape, variant)
            if toll * moved + here + there - b.over[source] - b.over[pm] > limit or not permits(x, vm, pm):
                continue
        relocate(x, vm, pm, variant)
        n_over += (here > 0.0) - (b.over[source] > 0.0) + (there > 0.0) - (b.over[pm] > 0.0)
        b.over[source], b.over[pm] = here, there
        b.spent[0] += moved
        if n_over == 0 and b.spent[0] < b.spent[1] - EPSILON:
            _record(x, y, b)


@inlined
def _displacement(x, b, vm, pm, variant):
    """Return the change in the cost of displaced VMs if the VM goes there."""
    change = 0.0
    if pm != x.vms[vm, HOME_BIN] or variant != x.vms[vm, HOME_VARIANT]:
        change += b.burden[vm]
    if is_displaced(x.vms, vm):
        change -= b.burden[vm]
    return change


@kernel
def _record(x, y, b):
    """Store the current state as the best plan if legal moves lead to it at a lower cost."""
    left = 0
    for i in range(b.movers.size):
        vm = b.movers[i]
        if is_displaced(x.vms, vm) and not b.waits[vm]:
            b.queue[left] = vm
            left += 1
    limit, n, spent = b.steps.shape[0] - 1, 0, 0.0
    while left > 0 and n + left <= limit:
        i, before = 0, left
        while i < left:
            vm = b.queue[i]
            if legal(y, vm, x.vms[vm, BIN], x.vms[vm, VARIANT]):
                spent += _step(y, b, n, vm, x.vms[vm, BIN], x.vms[vm, VARIANT])
                n += 1
                left -= 1
                b.queue[i] = b.queue[left]
            else:
                i += 1
        if left == before:
            if n + left >= limit or not _step_aside(x, y, b, left, n):
                break
            spent += b.burden[b.steps[n, 0]]
            n += 1
    if left == 0 and spent < b.spent[1] - EPSILON:
        b.spent[1] = spent
        for k in range(n):
            for column in range(3):
                b.best[k, column] = b.steps[k, column]
        b.best[limit, 0] = n
        for i in range(b.movers.size):
            vm = b.movers[i]
            b.places[vm, 0], b.places[vm, 1] = x.vms[vm, BIN], x.vms[vm, VARIANT]
    for k in range(n - 1, -1, -1):
        relocate(y, b.steps[k, 0], b.steps[k, 3], b.steps[k, 4])


@inlined
def _step(y, b, n, vm, pm, variant):
    """Make the n-th move; return its cost."""
    b.steps[n, 0], b.steps[n, 1], b.steps[n, 2] = vm, pm, variant
    b.steps[n, 3], b.steps[n, 4] = y.vms[vm, BIN], y.vms[vm, VARIANT]
    relocate(y, vm, pm, variant)
    return b.burden[vm]


@kernel
def _step_aside(x, y, b, left, n):
    """Move a VM of the queue to a temporary place so that another one can go where it belongs; return success."""
    for i in range(left):
        vm = b.queue[i]
        for k in range(b.pms.size):
            pm = b.pms[k]
            if pm == y.vms[vm, BIN] or not legal(y, vm, pm, y.vms[vm, VARIANT]):
                continue
            _step(y, b, n, vm, pm, y.vms[vm, VARIANT])
            for j in range(left):
                other = b.queue[j]
                if j != i and legal(y, other, x.vms[other, BIN], x.vms[other, VARIANT]):
                    return True
            relocate(y, vm, b.steps[n, 3], b.steps[n, 4])
    return False


@kernel
def put_back(x, b):
    """Return every mover to its place in the best plan."""
    for i in range(b.movers.size):
        vm = b.movers[i]
        if x.vms[vm, BIN] != b.places[vm, 0] or x.vms[vm, VARIANT] != b.places[vm, 1]:
            relocate(x, vm, b.places[vm, 0], b.places[vm, 1])


@kernel
def weigh(x, b):
    """Compute the overload of the selected machines and the cost of the displaced VMs."""
    b.spent[0] = 0.0
    for i in range(b.pms.size):
        b.over[b.pms[i]] = _overload(x, b, b.pms[i], -1, 0, -1, 0)
    for i in range(b.movers.size):
        if is_displaced(x.vms, b.movers[i]):
            b.spent[0] += b.burden[b.movers[i]]
