"""TODO."""

from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.clock import perf_counter
from allocenv.jit import inlined, kernel
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.solvers.layout import (
    BIN,
    HOME_BIN,
    KIND,
    compact,
    leave_gain,
    legal,
    relocate,
)

if TYPE_CHECKING:
    pass

MAX_STATES = 400_000
MAX_PLACINGS = 20_000  # ways to place the waiting VMs
MAX_MOVES = 1_000  # possible in one step
STATES_A_CALL = 500  # between two checks of the clock
STATES_A_SECOND = 1e5  # of the counted clock
EPSILON = 1e-9


class ReachableResult(NamedTuple):
    """The best placement found. None places as many VMs after fewer moves."""

    moves: IntArray  # [n, 3]  (VM, PM, variant), then the places of waiting VMs
    proven: bool  # no placement that so many moves reach is better


class Tree(NamedTuple):
    """The states found so far, in the order of their number of moves."""

    movers: LongArray  # [m]  running VMs that may move
    waiting: LongArray  # [w]
    pms: LongArray  # [n]  machines without placeholders
    value: Array  # [w] float64  of placing each waiting VM
    bins: IntArray  # [MAX_STATES, m]  index in `pms` of each mover
    parent: LongArray  # [MAX_STATES]
    moved: LongArray  # [MAX_STATES]  index in `movers` of the last VM moved
    table: Array  # [size] uint64  hash table of the states; 0: free
    kind: Array  # [M] uint64  random number of each kind of VM
    hashes: Array  # [N] uint64  of each machine's content in the current state
    counts: LongArray  # [3]  states, expanded states, best state
    best: Array  # [1] float64  value of the best state
    choice: LongArray  # [w]  machine of each waiting VM while they are being placed, or -1
    placed: LongArray  # [w]  the same in the best state


def search_reachable(cluster: Cluster, rules: Rules, max_moves: int, seconds: float) -> ReachableResult | None:
    """Return the best placement found within `seconds`; None if the cluster is too large, or moves differ in cost."""
    y, waits = compact(cluster, rules), waiting_mask(cluster)
    movers, waiting = np.flatnonzero(cluster.can_move & ~waits), np.flatnonzero(waits)
    pms = np.setdiff1d(np.flatnonzero(cluster.active), cluster.bin_of[waits])
    movers = movers[np.isin(cluster.bin_of[movers], pms)]
    if len(movers) * len(pms) > MAX_MOVES or (len(pms) + 1.0) ** len(waiting) > MAX_PLACINGS:
        return None
    if cluster.n_variants.max(initial=1) > 1 or len(np.unique(cluster.cost[movers])) > 1:
        return None
    until, rng = perf_counter() + seconds, np.random.default_rng(0)
    value = np.array([leave_gain(y, int(vm)) for vm in waiting])
    order = np.argsort(-value, kind="stable")
    tree = Tree(
        movers=movers,
        waiting=waiting[order],
        pms=pms,
        value=value[order],
        bins=np.zeros((MAX_STATES, len(movers)), np.int32),
        parent=np.zeros(MAX_STATES, np.int64),
        moved=np.zeros(MAX_STATES, np.int64),
        table=np.zeros(4 * MAX_STATES, np.uint64),
        kind=rng.integers(1, 2**63, len(y.vms), np.uint64)[y.vms[:, KIND]],
        hashes=_types(cluster, movers, rng),
        counts=np.array([1, 0, 0]),
        best=np.zeros(1),
        choice=np.full(len(waiting), -1),
        placed=np.full(len(waiting), -1),
    )
    tree.bins[0] = np.searchsorted(pms, cluster.bin_of[movers])
    np.add.at(tree.hashes, cluster.bin_of[movers], tree.kind[movers])
    place(y, tree, 0)
    most = float(value.sum()) - EPSILON
    depth, level = 0, 1  # the first `level` states are all that so many moves reach
    while tree.counts[1] < tree.counts[0] <= MAX_STATES - len(movers) * len(pms) and tree.best[0] < most:
        if depth >= max_moves:
            break
        expand(y, tree, min(int(tree.counts[1]) + STATES_A_CALL, level))
        if tree.counts[1] == level:
            depth, level = depth + 1, int(tree.counts[0])
        if perf_counter(STATES_A_CALL / STATES_A_SECOND) >= until:  # after the first states, which take no time
            break
    proven = tree.counts[1] == tree.counts[0] or tree.best[0] >= most or depth >= max_moves
    moves = [[int(movers[i]), int(pms[tree.bins[state, i]]), 0] for state, i in _path(tree, int(tree.counts[2]))]
    moves += [[int(vm), int(pm), 0] for vm, pm in zip(tree.waiting, tree.placed, strict=True) if pm >= 0]
    return ReachableResult(np.array(moves, np.int32).reshape(-1, 3), bool(proven))


def _path(tree: Tree, last: int) -> list[tuple[int, int]]:
    """Return the states on the way, each with the index of the VM moved."""
    path, state = [], last
    while state > 0:
        path.append((state, int(tree.moved[state])))
        state = int(tree.parent[state])
    return path[::-1]


def _types(cluster: Cluster, movers: LongArray, rng: np.random.Generator) -> Array:
    """Return a random number for each machine, the same for interchangeable ones: [N] uint64."""
    if len(cluster.group_scope):
        return rng.integers(1, 2**63, cluster.n_pms, np.uint64)
    room = (cluster.capacity - cluster.used).astype(np.int64)
    np.add.at(room.T, cluster.bin_of[movers], cluster.demand[cluster.shape_of[movers], cluster.variant_of[movers]])
    types = np.unique(np.vstack([room, cluster.allowed, cluster.active]), axis=1, return_inverse=True)[1].ravel()
    return rng.integers(1, 2**63, int(types.max()) + 1, np.uint64)[types]


@inlined
def _mixed(x):
    """Return a hash of the number (splitmix64)."""
    x ^= x >> np.uint64(30)
    x *= np.uint64(0xBF58476D1CE4E5B9)
    x ^= x >> np.uint64(27)
    x *= np.uint64(0x94D049BB133111EB)
    return x ^ (x >> np.uint64(31))


@kernel
def expand(y, t, until):
    """Add the states that one more move reaches from each state up to `until`, while there is room for them."""
    for state in range(t.counts[1], until):
        if t.counts[0] + t.movers.size * t.pms.size > t.parent.size:  # it might not hold all new states
            return
        for i in range(t.movers.size):
            vm, pm = t.movers[i], t.pms[t.bins[state, i]]
            if y.vms[vm, BIN] != pm:
                t.hashes[y.vms[vm, BIN]] -= t.kind[vm]
                t.hashes[pm] += t.kind[vm]
                relocate(y, vm, pm, 0)
        whole = np.uint64(0)
        for k in range(t.pms.size):
            whole += _mixed(t.hashes[t.pms[k]])
        for i in range(t.movers.size):
            vm = t.movers[i]
            source = y.vms[vm, BIN]
            without = whole - _mixed(t.hashes[source]) + _mixed(t.hashes[source] - t.kind[vm])
            for k in range(t.pms.size):
                pm = t.pms[k]
                if pm == source or not legal(y, vm, pm, 0):
                    continue
                key = without - _mixed(t.hashes[pm]) + _mixed(t.hashes[pm] + t.kind[vm])
                if not _is_new(t.table, key):
                    continue
                new = t.counts[0]
                t.counts[0] += 1
                t.parent[new], t.moved[new] = state, i
                for j in range(t.movers.size):
                    t.bins[new, j] = t.bins[state, j]
                t.bins[new, i] = k
                relocate(y, vm, pm, 0)
                for w in range(t.waiting.size):  # only the source has more room than before
                    if legal(y, t.waiting[w], source, 0):
                        place(y, t, new)
                        break
                relocate(y, vm, source, 0)
        t.counts[1] = state + 1


@inlined
def _is_new(table, key):
    """Add the key to the table; return whether it was missing."""
    slot = np.int64(key % np.uint64(table.size))
    while table[slot] != np.uint64(0):
        if table[slot] == key:
            return False
        slot += 1
        if slot == table.size:
            slot -= table.size
    table[slot] = key
    return True


@kernel
def place(y, t, state):
    """Place the waiting VMs of the highest total value, by backtracking; record the state if it is the best so far."""
    n, at, value, rest = t.pms.size, 0, 0.0, 0.0
    for w in range(t.waiting.size):
        t.choice[w] = -1  # index in `pms` of the last try; n: left waiting
        rest += t.value[w]  # of the VMs not decided yet
    while at >= 0:
        vm = t.waiting[at]
        if t.choice[at] >= 0:  # undo it
            rest += t.value[at]
            if t.choice[at] < n:
                relocate(y, vm, y.vms[vm, HOME_BIN], 0)
                value -= t.value[at]
        k = t.choice[at] + 1
        while k < n and not legal(y, vm, t.pms[k], 0):
            k += 1
        if k > n:
            t.choice[at] = -1
            at -= 1
            continue
        t.choice[at] = k
        rest -= t.value[at]
        if k < n:
            relocate(y, vm, t.pms[k], 0)
            value += t.value[at]
        if value > t.best[0] + EPSILON:
            t.best[0], t.counts[2] = value, state
            for w in range(t.waiting.size):
                t.placed[w] = t.pms[t.choice[w]] if w <= at and t.choice[w] < n else -1
        if at + 1 < t.waiting.size and value + rest > t.best[0] + EPSILON:
            at += 1


REACH_SHARE = 0.3  # of the time, for everything that moves can reach
