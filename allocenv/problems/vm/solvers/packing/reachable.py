"""Exhaustive search of the placements that legal moves can reach, for waiting VMs in clusters of a few machines.

Where machines are nearly full, the best placement is often out of reach, because VMs block each other. The search is
breadth-first, so the first state that admits the most valuable VMs has the fewest moves. States that differ only by
swapping identical VMs or machines are visited once.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.solving import clock
from allocenv.jit import by_address, kernel
from allocenv.jit.random import scramble
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import BIN, HOME_BIN, KIND, Layout, build_layout
from allocenv.problems.vm.solvers.moves import EPSILON, N_MOVE_COLUMNS, NO_PM, is_legal, leave_gain, relocate

REACHABLE_TIME_FRACTION = 0.3  # the fraction of its time limit that a caller should give to this search
MAX_STATES = 400_000
MAX_BRANCHING = 1_000  # moves from one state
MAX_ASSIGNMENTS = 20_000  # ways to place the waiting VMs
STATES_PER_CHECK = 500  # states expanded between clock checks
COUNTED_STATES_PER_SECOND = 1e5

ROOT = 0  # the initial state
ONLY_VARIANT = 0  # the search takes only clusters in which every VM has one variant
UNDECIDED = -1

# Indices of `SearchTree.counters`
N_STATES = 0
N_EXPANDED = 1
BEST_STATE = 2


class ReachableResult(NamedTuple):
    """The best placement found. No placement admits equally valuable VMs with fewer moves."""

    moves: IntArray  # [n, 3]  the migrations, followed by the moves of the waiting VMs
    proven: bool  # no reachable placement is better


@by_address
class SearchTree(NamedTuple):
    """The states found so far, in ascending order of their number of moves."""

    movable_vms: LongArray  # [m]  the running VMs that may move
    waiting: LongArray  # [w]  the waiting VMs, most valuable first
    value: Array  # [w]  the value of placing each waiting VM
    pms: LongArray  # [n]  the active machines, without placeholders

    places: IntArray  # [MAX_STATES, m]  each movable VM's machine, as an index into `pms`
    parent: LongArray  # [MAX_STATES]
    last_moved: LongArray  # [MAX_STATES]  the VM that moved last, as an index into `movable_vms`
    counters: LongArray  # [3]

    # Zobrist-style hashing: a machine's hash is a random number for its type plus one for each VM's kind. A state's key
    # is the sum of its scrambled machine hashes.
    kind_hash: Array  # [M] uint64
    pm_hash: Array  # [N] uint64  in the state being expanded
    known_keys: Array  # uint64  a hash table in which 0 marks a free slot

    choice: LongArray  # [w]  scratch space of `_admit_waiting`
    best_value: Array  # [1]
    best_pms: LongArray  # [w]  the machine of each waiting VM in the best state, or NO_PM


def search_reachable(
    cluster: Cluster, weights: CompiledObjective, max_moves: int, seconds: float
) -> ReachableResult | None:
    """Return the best placement within `max_moves` migrations that is found in time.

    Returns None if the cluster is too large, if VMs have several variants, or if their moves differ in cost.
    """
    layout = build_layout(cluster, weights)
    is_waiting = waiting_mask(cluster)
    waiting = np.flatnonzero(is_waiting)
    pms = np.setdiff1d(np.flatnonzero(cluster.active), cluster.bin_of[is_waiting])
    movable_vms = np.flatnonzero(cluster.can_move & ~is_waiting & np.isin(cluster.bin_of, pms))

    branching = len(movable_vms) * len(pms)
    if branching > MAX_BRANCHING or (len(pms) + 1.0) ** len(waiting) > MAX_ASSIGNMENTS:
        return None
    if cluster.n_variants.max(initial=1) > 1 or len(np.unique(cluster.cost[movable_vms])) > 1:
        return None

    deadline = clock.tick() + seconds
    values = np.array([leave_gain(layout, vm) for vm in waiting.tolist()])
    max_value = float(values.sum()) - EPSILON
    tree = _initial_tree(cluster, layout, movable_vms, waiting, values, pms)
    _admit_waiting(layout, tree, ROOT)

    counters = tree.counters
    depth = 0
    level_end = 1  # the states before this index are those reachable in at most `depth` moves

    def is_complete() -> bool:
        return bool(counters[N_EXPANDED] == counters[N_STATES] or tree.best_value[0] >= max_value or depth >= max_moves)

    while not is_complete() and counters[N_STATES] + branching <= MAX_STATES:
        _expand_states(layout, tree, min(int(counters[N_EXPANDED]) + STATES_PER_CHECK, level_end))
        if counters[N_EXPANDED] == level_end:
            depth += 1
            level_end = int(counters[N_STATES])
        # The deadline is checked last, so that at least one batch always runs.
        if clock.charge(STATES_PER_CHECK / COUNTED_STATES_PER_SECOND) >= deadline:
            break

    return ReachableResult(_best_moves(tree), is_complete())


def _initial_tree(
    cluster: Cluster, layout: Layout, movable_vms: LongArray, waiting: LongArray, values: Array, pms: LongArray
) -> SearchTree:
    """Return the tree that holds only the initial state."""
    rng = np.random.default_rng(0)
    kind_hash = _random_hashes(cluster.n_vms, rng)[layout.vms[:, KIND]]
    pm_hash = _machine_type_hashes(cluster, movable_vms, rng)
    np.add.at(pm_hash, cluster.bin_of[movable_vms], kind_hash[movable_vms])

    places = np.zeros((MAX_STATES, len(movable_vms)), np.int32)
    places[ROOT] = np.searchsorted(pms, cluster.bin_of[movable_vms])
    by_value = np.argsort(-values, kind="stable")

    return SearchTree(
        movable_vms=movable_vms,
        waiting=waiting[by_value],
        value=values[by_value],
        pms=pms,
        places=places,
        parent=np.zeros(MAX_STATES, np.int64),
        last_moved=np.zeros(MAX_STATES, np.int64),
        counters=np.array([1, 0, ROOT]),
        kind_hash=kind_hash,
        pm_hash=pm_hash,
        known_keys=np.zeros(4 * MAX_STATES, np.uint64),
        choice=np.full(len(waiting), UNDECIDED),
        best_value=np.zeros(1),
        best_pms=np.full(len(waiting), NO_PM),
    )


def _random_hashes(count: int, rng: np.random.Generator) -> Array:
    return rng.integers(1, 2**63, count, np.uint64)


def _machine_type_hashes(cluster: Cluster, movable_vms: LongArray, rng: np.random.Generator) -> Array:
    """Return a random number for each machine, [N], which is the same for interchangeable machines."""
    if len(cluster.group_scope):  # with groups, no two machines are assumed to be alike
        return _random_hashes(cluster.n_pms, rng)

    room = (cluster.capacity - cluster.used).astype(np.int64)  # once the movable_vms have left
    np.add.at(
        room.T,
        cluster.bin_of[movable_vms],
        cluster.demand[cluster.shape_of[movable_vms], cluster.variant_of[movable_vms]],
    )

    _, type_of = np.unique(np.vstack([room, cluster.allowed, cluster.active]), axis=1, return_inverse=True)
    return _random_hashes(int(type_of.max()) + 1, rng)[type_of.ravel()]


def _best_moves(tree: SearchTree) -> IntArray:
    """Return the migrations to the best state, followed by the moves of the VMs that it admits."""
    moves = []
    state = tree.counters[BEST_STATE]
    while state != ROOT:
        vm_index = tree.last_moved[state]
        moves.append((tree.movable_vms[vm_index], tree.pms[tree.places[state, vm_index]], ONLY_VARIANT))
        state = tree.parent[state]
    moves.reverse()

    for vm, pm in zip(tree.waiting, tree.best_pms, strict=True):
        if pm != NO_PM:
            moves.append((vm, pm, ONLY_VARIANT))
    return np.array(moves, np.int32).reshape(-1, N_MOVE_COLUMNS)


@kernel
def _expand_states(layout: Layout, tree: SearchTree, end: int) -> None:
    """Add the successors of the unexpanded states before index `end`, as long as the tree has room for them."""
    for state in range(tree.counters[N_EXPANDED], end):
        if tree.counters[N_STATES] + tree.movable_vms.size * tree.pms.size > tree.parent.size:
            return
        state_key = _load_state(layout, tree, state)

        for vm_index in range(tree.movable_vms.size):
            vm = tree.movable_vms[vm_index]
            source = layout.vms[vm, BIN]

            # A state's key is a sum over its machines, so a move changes only two terms.
            source_hash = tree.pm_hash[source]
            key_without_vm = state_key - scramble(source_hash) + scramble(source_hash - tree.kind_hash[vm])

            for pm_index in range(tree.pms.size):
                pm = tree.pms[pm_index]
                if pm == source or not is_legal(layout, vm, pm, ONLY_VARIANT):
                    continue
                key = key_without_vm - scramble(tree.pm_hash[pm]) + scramble(tree.pm_hash[pm] + tree.kind_hash[vm])
                if _insert_key(tree.known_keys, key):
                    _add_successor(layout, tree, state, vm_index, pm_index)

        tree.counters[N_EXPANDED] = state + 1


@kernel
def _load_state(layout: Layout, tree: SearchTree, state: int) -> np.uint64:
    """Load a state into the layout and `pm_hash`, and return its key."""
    for vm_index in range(tree.movable_vms.size):
        vm = tree.movable_vms[vm_index]
        pm = tree.pms[tree.places[state, vm_index]]
        if layout.vms[vm, BIN] != pm:
            tree.pm_hash[layout.vms[vm, BIN]] -= tree.kind_hash[vm]
            tree.pm_hash[pm] += tree.kind_hash[vm]
            relocate(layout, vm, pm, ONLY_VARIANT)

    key = np.uint64(0)
    for pm_index in range(tree.pms.size):
        key += scramble(tree.pm_hash[tree.pms[pm_index]])
    return key


@kernel
def _add_successor(layout: Layout, tree: SearchTree, state: int, vm_index: int, pm_index: int) -> None:
    """Add the state that one move reaches from the layout's `state`, and evaluate it."""
    successor = tree.counters[N_STATES]
    tree.counters[N_STATES] += 1
    tree.parent[successor] = state
    tree.last_moved[successor] = vm_index
    for i in range(tree.movable_vms.size):
        tree.places[successor, i] = tree.places[state, i]
    tree.places[successor, vm_index] = pm_index

    vm = tree.movable_vms[vm_index]
    source = layout.vms[vm, BIN]
    relocate(layout, vm, tree.pms[pm_index], ONLY_VARIANT)
    for i in range(tree.waiting.size):
        if is_legal(layout, tree.waiting[i], source, ONLY_VARIANT):  # only the source has more room than before
            _admit_waiting(layout, tree, successor)
            break
    relocate(layout, vm, source, ONLY_VARIANT)


@kernel
def _admit_waiting(layout: Layout, tree: SearchTree, state: int) -> None:
    """Find the most valuable set of waiting VMs that fits, by backtracking, and record it if it is the best so far.

    `choice` holds the last place tried for each VM: an index into `pms`, or one past them if the VM keeps waiting.
    """
    no_placement = tree.pms.size
    placed_value = 0.0
    undecided_value = 0.0
    for i in range(tree.waiting.size):
        tree.choice[i] = UNDECIDED
        undecided_value += tree.value[i]

    level = 0
    while level >= 0:
        vm = tree.waiting[level]
        pm_index = tree.choice[level]

        # Undo the last choice for this VM.
        if pm_index != UNDECIDED:
            undecided_value += tree.value[level]
            if pm_index < no_placement:
                relocate(layout, vm, layout.vms[vm, HOME_BIN], ONLY_VARIANT)
                placed_value -= tree.value[level]

        # Find its next choice, or backtrack.
        pm_index += 1
        while pm_index < no_placement and not is_legal(layout, vm, tree.pms[pm_index], ONLY_VARIANT):
            pm_index += 1
        if pm_index > no_placement:
            tree.choice[level] = UNDECIDED
            level -= 1
            continue

        # Apply the choice.
        tree.choice[level] = pm_index
        undecided_value -= tree.value[level]
        if pm_index < no_placement:
            relocate(layout, vm, tree.pms[pm_index], ONLY_VARIANT)
            placed_value += tree.value[level]

        # Record a new best set.
        if placed_value > tree.best_value[0] + EPSILON:
            tree.best_value[0] = placed_value
            tree.counters[BEST_STATE] = state
            for i in range(tree.waiting.size):
                is_placed = i <= level and tree.choice[i] < no_placement
                tree.best_pms[i] = tree.pms[tree.choice[i]] if is_placed else NO_PM

        # Go on to the next VM only if the undecided VMs could still beat the best set.
        if level + 1 < tree.waiting.size and placed_value + undecided_value > tree.best_value[0] + EPSILON:
            level += 1


@kernel
def _insert_key(table: Array, key: np.uint64) -> bool:
    """Add the key to a hash table with linear probing, and return whether it is new."""
    slot = np.int64(key % np.uint64(table.size))
    while table[slot] != np.uint64(0):
        if table[slot] == key:
            return False
        slot += 1
        if slot == table.size:
            slot -= table.size

    table[slot] = key
    return True
