"""Simulated annealing (Kirkpatrick et al., Science 1983) over the placements that displace at most `max_moves` VMs.

A trial sends a random VM back home, or to the first of some random machines on which it loses little enough. Places are
valued with the potential of `best_fit`. Displacing a VM has a price, which rises while the move limit binds and falls
while it does not.

Every placement can be reached with one move for each displaced VM. The moves between machines form no cycle, so a
machine's VMs can leave before others arrive. In between, some may switch NUMA nodes, but not in opposite directions.
"""

from collections.abc import Callable
from graphlib import TopologicalSorter
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.core.solving import clock
from allocenv.core.solving.solver import never
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng, make_rng, next_bits
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.best_fit import with_potential
from allocenv.problems.vm.solvers.layout import (
    BIN,
    FIRST,
    HOME_BIN,
    HOME_VARIANT,
    NEXT,
    NO_TABLE,
    SHAPE,
    VARIANT,
    Layout,
    build_layout,
    copy_layout,
)
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    MOVE_PM,
    MOVE_VM,
    N_MOVE_COLUMNS,
    NO_PM,
    is_displaced,
    is_legal,
    is_permitted,
    leave_gain,
    move_gain,
    relocate,
    write_move,
)
from allocenv.problems.vm.solvers.packing.sampling import INDEX_BITS, THRESHOLD_BITS, THRESHOLDS, bit_field, choose
from allocenv.problems.vm.solvers.scoring import PlanScorer

# Amounts are in chunks, and were tuned on Google's training clusters.
POTENTIAL_WEIGHT = 1.0
START_TEMPERATURE = 0.2
END_TEMPERATURE = 0.04
START_PRICE = 0.5
MIN_PRICE = 0.01
PRICE_STEP = 0.1  # after each stage, relative to the temperature

PRUNING_FRACTION = 0.03  # of the time, to drop the moves that have only raised the potential
PMS_PER_TRIAL = 48
TRIALS_PER_STAGE = 500
COUNTED_TRIALS_PER_SECOND = 1.4e6

# The fields into which a trial cuts its random bits
VM_OFFSET = 0
PM_OFFSET = VM_OFFSET + INDEX_BITS
THRESHOLD_OFFSET = PM_OFFSET + INDEX_BITS
REVISION_OFFSET = THRESHOLD_OFFSET + THRESHOLD_BITS
REVISION_BITS = 2  # if all are 0, the trial takes a VM that is displaced already
VARIANT_OFFSET = REVISION_OFFSET + REVISION_BITS
VARIANT_BITS = 11

# The entries of `Walk.n_displaced` and `Walk.gain`
CURRENT = 0
BEST = 1


@by_address
class Walk(NamedTuple):
    """The state of the annealing, apart from the placement."""

    movable_vms: LongArray
    displaced_vms: LongArray  # [max_moves]
    n_displaced: LongArray  # [2]
    gain: Array  # [2]  without the potential, and minus the objective's own price of the moves
    best_moves: LongArray  # [max_moves, 3]  in no order

    shuffled_pms: LongArray  # [2 * N]  twice the same order, so that a trial's machines can be a slice

    # Scratch space
    enter_gains: Array  # [machines of a trial]
    visited_pms: LongArray  # [N]
    is_visited: Array  # [N] bool

    thresholds: Array
    rng: KernelRng


def anneal(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    seed: int,
    stop: Callable[[], bool] = never,
) -> IntArray:
    """Return the best legal moves (VM, machine, variant) that the search finds, [n, 3].

    Args:
        cluster: the initial cluster.
        weights: the objective, which should count chunks on single NUMA nodes.
        max_moves: the maximum number of moves.
        seconds: the time limit, over which the temperature falls once.
        seed: the random seed.
        stop: ends the search early once it returns True.
    """
    start_time = clock.tick()
    home = build_layout(cluster, weights)
    layout = copy_layout(home)
    guide = with_potential(layout, POTENTIAL_WEIGHT)
    walk = _start_walk(cluster, max_moves, seed)

    cooling_seconds = (1 - PRUNING_FRACTION) * seconds
    price = START_PRICE
    while len(walk.movable_vms) and not stop():
        elapsed = clock.charge(TRIALS_PER_STAGE / COUNTED_TRIALS_PER_SECOND) - start_time
        if elapsed >= cooling_seconds:
            break

        temperature = START_TEMPERATURE * (END_TEMPERATURE / START_TEMPERATURE) ** (elapsed / cooling_seconds)
        _run_stage(layout, guide, home, walk, temperature, price)

        direction = 1 if walk.n_displaced[CURRENT] == max_moves else -1
        price = max(price + direction * PRICE_STEP * temperature, MIN_PRICE)

    moves = _in_legal_order(cluster, walk.best_moves[: walk.n_displaced[BEST]])
    scorer = PlanScorer(home, weights.goal)
    return scorer.prune(scorer.evaluate(moves), start_time + seconds).moves.astype(np.int32)


def _start_walk(cluster: Cluster, max_moves: int, seed: int) -> Walk:
    return Walk(
        movable_vms=np.flatnonzero(cluster.can_move),
        displaced_vms=np.zeros(max_moves, np.int64),
        n_displaced=np.zeros(2, np.int64),
        gain=np.zeros(2),
        best_moves=np.zeros((max_moves, N_MOVE_COLUMNS), np.int64),
        shuffled_pms=np.tile(np.random.default_rng(seed).permutation(cluster.n_pms), 2),
        enter_gains=np.zeros(min(PMS_PER_TRIAL, cluster.n_pms)),
        visited_pms=np.zeros(cluster.n_pms, np.int64),
        is_visited=np.zeros(cluster.n_pms, np.bool_),
        thresholds=THRESHOLDS,
        rng=make_rng(seed),
    )


def _in_legal_order(cluster: Cluster, moves: LongArray) -> LongArray:
    """Order the moves [n, 3] so that each machine has its departures first, then its switches, then its arrivals."""
    sources = cluster.bin_of[moves[:, MOVE_VM]]
    is_switch = sources == moves[:, MOVE_PM]

    sorter = TopologicalSorter[int]()
    for source, target in zip(sources[~is_switch].tolist(), moves[~is_switch, MOVE_PM].tolist(), strict=True):
        sorter.add(source, target)

    rank = np.zeros(cluster.n_pms, np.int64)
    for position, pm in enumerate(sorter.static_order()):
        rank[pm] = position
    return moves[np.lexsort((is_switch, rank[sources]))]


@kernel
def _run_stage(layout: Layout, guide: Layout, home: Layout, walk: Walk, temperature: float, price: float) -> None:
    """Make the trials of one temperature. `guide` is `layout` with the potential, and `home` is the initial one."""
    for _ in range(TRIALS_PER_STAGE):
        bits = next_bits(walk.rng)
        vm = _choose_vm(walk, bits)
        vm_price = max(price, layout.price[vm])
        min_gain = -temperature * walk.thresholds[bit_field(bits, THRESHOLD_OFFSET, THRESHOLD_BITS)]

        if not is_displaced(layout.vms, vm):
            pm, variant = _find_place(guide, home, walk, vm, min_gain + vm_price, bits)
            if pm != NO_PM:
                _make_move(layout, walk, vm, pm, variant, 1)
            continue

        pm = layout.vms[vm, HOME_BIN]
        variant = layout.vms[vm, HOME_VARIANT]
        if is_legal(layout, vm, pm, variant) and move_gain(guide, vm, pm, variant) >= min_gain - vm_price:
            _make_move(layout, walk, vm, pm, variant, -1)
            continue

        pm, variant = _find_place(guide, home, walk, vm, min_gain, bits)
        if pm != NO_PM:
            _make_move(layout, walk, vm, pm, variant, 0)


@kernel
def _choose_vm(walk: Walk, bits: int) -> int:
    """Return a random VM whose move keeps the move limit. Those that are displaced already are more likely."""
    n_displaced = walk.n_displaced[CURRENT]
    is_revision = n_displaced > 0 and bit_field(bits, REVISION_OFFSET, REVISION_BITS) == 0

    if is_revision or n_displaced == walk.displaced_vms.size:
        vm: int = walk.displaced_vms[choose(bits, VM_OFFSET, INDEX_BITS, n_displaced)]
    else:
        vm = walk.movable_vms[choose(bits, VM_OFFSET, INDEX_BITS, walk.movable_vms.size)]
    return vm


@kernel
def _find_place(guide: Layout, home: Layout, walk: Walk, vm: int, min_gain: float, bits: int) -> tuple[int, int]:
    """Return a place other than its home at which the VM gains `min_gain`, on a few random machines; or NO_PM."""
    shape = guide.vms[vm, SHAPE]
    source = guide.vms[vm, BIN]
    variant = choose(bits, VARIANT_OFFSET, VARIANT_BITS, guide.n_variants[shape])

    if variant != guide.vms[vm, VARIANT]:
        is_good_switch = is_legal(guide, vm, source, variant) and move_gain(guide, vm, source, variant) >= min_gain
        if is_good_switch and _stays_reachable(guide, home, walk, vm, source, variant):
            return source, variant

    first = choose(bits, PM_OFFSET, INDEX_BITS, guide.pms.shape[0])
    pms = walk.shuffled_pms[first : first + walk.enter_gains.size]
    _compute_enter_gains(guide, pms, shape, variant, walk.enter_gains)

    min_enter_gain = min_gain - leave_gain(guide, vm)
    for i, pm in enumerate(pms):
        is_good_move = walk.enter_gains[i] > min_enter_gain and pm != source and is_permitted(guide, vm, pm)
        if is_good_move and _stays_reachable(guide, home, walk, vm, pm, variant):
            return pm, variant
    return NO_PM, NO_VARIANT


@kernel
def _compute_enter_gains(layout: Layout, pms: LongArray, shape: int, variant: int, gains: Array) -> None:
    """Write what a VM gains by entering each of the machines, or -inf if it does not fit.

    Most of the time is spent here. These loops compile without branches, which halves the time of `machine_gain`.
    """
    free = layout.free
    tables = layout.tables
    for i in range(pms.size):
        gains[i] = 0.0

    for resource in range(free.shape[1]):
        need = layout.demand[shape, variant, resource]
        table = layout.table_of[resource]
        if need == 0:
            continue

        for i, pm in enumerate(pms):
            gains[i] = gains[i] if free[pm, resource] >= need else -np.inf
        if table != NO_TABLE:
            for i, pm in enumerate(pms):
                amount = free[pm, resource]
                gains[i] += tables[table, abs(amount - need)] - tables[table, amount]


@kernel
def _stays_reachable(layout: Layout, home: Layout, walk: Walk, vm: int, pm: int, variant: int) -> bool:
    """Return whether `_in_legal_order` can still order the moves if the VM's move ends at this place."""
    home_pm = layout.vms[vm, HOME_BIN]
    if pm == home_pm:
        return variant != layout.vms[vm, HOME_VARIANT] and _switches_alike(layout, vm, variant)

    # That order knows nothing of racks, so a VM must not count on another member of its group to leave first.
    return is_permitted(home, vm, pm) and not _leads_to(layout, walk, pm, home_pm)


@kernel
def _switches_alike(layout: Layout, vm: int, variant: int) -> bool:
    """Return whether this switch within the VM's home opposes no other: no NUMA node is both left and entered."""
    home_pm = layout.vms[vm, HOME_BIN]

    other = layout.pms[home_pm, FIRST]  # `relocate` leaves every VM in the list of its home
    while other != NO_ITEM:
        if other != vm and layout.vms[other, BIN] == home_pm:
            for resource in range(layout.free.shape[1]):
                others_extra = _extra_demand(layout, other, layout.vms[other, VARIANT], resource)
                if others_extra * _extra_demand(layout, vm, variant, resource) < 0:
                    return False
        other = layout.vms[other, NEXT]
    return True


@kernel
def _extra_demand(layout: Layout, vm: int, variant: int, resource: int) -> float:
    """Return how much more of a resource the VM takes as `variant` than it did at first."""
    shape = layout.vms[vm, SHAPE]
    return float(layout.demand[shape, variant, resource] - layout.demand[shape, layout.vms[vm, HOME_VARIANT], resource])


@kernel
def _leads_to(layout: Layout, walk: Walk, start: int, goal: int) -> bool:
    """Return whether a chain of moves leads from one machine to another, by breadth-first search."""
    walk.visited_pms[0] = start
    walk.is_visited[start] = True
    n_visited = 1

    n_expanded = 0
    while n_expanded < n_visited and not walk.is_visited[goal]:
        vm = layout.pms[walk.visited_pms[n_expanded], FIRST]
        n_expanded += 1
        while vm != NO_ITEM:
            target = layout.vms[vm, BIN]
            if not walk.is_visited[target]:
                walk.visited_pms[n_visited] = target
                walk.is_visited[target] = True
                n_visited += 1
            vm = layout.vms[vm, NEXT]

    is_reached: bool = walk.is_visited[goal]
    for i in range(n_visited):
        walk.is_visited[walk.visited_pms[i]] = False
    return is_reached


@kernel
def _make_move(layout: Layout, walk: Walk, vm: int, pm: int, variant: int, extra_moves: int) -> None:
    """Make a move that displaces 1, 0 or -1 further VMs, and store the placement if it is the best so far."""
    walk.gain[CURRENT] += move_gain(layout, vm, pm, variant) - extra_moves * layout.price[vm]
    relocate(layout, vm, pm, variant)

    n_before = walk.n_displaced[CURRENT]
    if extra_moves > 0:
        walk.displaced_vms[n_before] = vm
    elif extra_moves < 0:
        index = 0
        while walk.displaced_vms[index] != vm:
            index += 1
        walk.displaced_vms[index] = walk.displaced_vms[n_before - 1]
    walk.n_displaced[CURRENT] += extra_moves

    if walk.gain[CURRENT] > walk.gain[BEST] + EPSILON:
        walk.gain[BEST] = walk.gain[CURRENT]
        walk.n_displaced[BEST] = walk.n_displaced[CURRENT]
        for i in range(walk.n_displaced[BEST]):
            displaced = walk.displaced_vms[i]
            write_move(walk.best_moves, i, displaced, layout.vms[displaced, BIN], layout.vms[displaced, VARIANT])
