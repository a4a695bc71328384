"""Making room for waiting VMs by ejection: like scheduler preemption, but victims migrate instead of being killed.

For each waiting VM, the most important first, it finds the machine from which the fewest VMs must leave, all of which
find room elsewhere. A victim may in turn eject one VM (ejection chains: Glover, Discrete Applied Mathematics 65, 1996).
`room.py` places more VMs, with more moves. The result is never worse than that of the greedy rule in `evictions.py`.

A VM that fits takes one pass over the machines. For any other, the machines that lack least are tried first. Each
victim takes another pass, so the larger the cluster is, the fewer sets of victims are tried.
"""

import math

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.core.solving import clock
from allocenv.jit import kernel
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    FIRST,
    N_HELD,
    NEXT,
    PROFILE,
    SHAPE,
    VARIANT,
    Layout,
    build_layout,
    copy_layout,
)
from allocenv.problems.vm.solvers.moves import (
    N_MOVE_COLUMNS,
    apply_move,
    is_displaced,
    is_permitted,
    leave_gain,
    undo_move,
)
from allocenv.problems.vm.solvers.packing.chains import (
    MAX_CANDIDATES,
    MAX_MACHINES,
    MAX_VICTIMS,
    Scratch,
    allocate_scratch,
    insert_sorted,
    keep_chain,
    move_to_tightest,
    weighted_lack,
)
from allocenv.problems.vm.solvers.packing.evictions import find_evictions

SLACK_WEIGHT = 1e-3  # the penalty per machine's worth of slack, in moves; small enough to only break ties

#: The kinds of chain, shortest first: the number of victims, and whether a victim may eject another VM.
CHAIN_KINDS = ((1, False), (2, False), (1, True), (3, False), (2, True))

# The number of machines that are looked at as targets, for one kind of chain
MAX_LOOKUPS = 2_000_000  # before it is given up
MAX_LOOKUPS_TO_IMPROVE = 30_000  # before the best chain so far is good enough


def eject(
    cluster: Cluster, weights: CompiledObjective, max_moves: int, max_migrations: int, seconds: float = np.inf
) -> IntArray:
    """Return moves (VM, machine, variant), [n, 3], that place each waiting VM once it has room.

    Args:
        cluster: the initial cluster, with its waiting VMs on placeholders.
        weights: the `pending` objective.
        max_moves: the maximum number of moves, including those that place a VM.
        max_migrations: the maximum number of moves of running VMs.
        seconds: the time for the search. The greedy rule always runs to its end, and also completes the search.
    """
    layout = build_layout(cluster, weights)
    deadline = clock.tick() + seconds
    scratch = allocate_scratch(layout, weights)

    size = (layout.demand[layout.vms[:, SHAPE], 0] * scratch.weight).max(axis=1)
    waiting = sorted(np.flatnonzero(waiting_mask(cluster)).tolist(), key=lambda vm: (-leave_gain(layout, vm), size[vm]))

    values = {vm: leave_gain(layout, vm) for vm in waiting}

    def rank(moves: list[Move]) -> tuple[float, int]:
        return -math.fsum(values.get(vm, 0.0) for vm, _, _ in moves), len(moves)

    moves = place_in_order(copy_layout(layout), scratch, waiting, max_moves, max_migrations, deadline=-np.inf)
    needs_no_room = len(moves) == len(waiting) and all(vm in values for vm, _, _ in moves)
    if not needs_no_room and clock.tick() < deadline:
        moves = min(place_in_order(layout, scratch, waiting, max_moves, max_migrations, deadline), moves, key=rank)
    return np.array(moves, np.int32).reshape(-1, N_MOVE_COLUMNS)


def place_in_order(
    layout: Layout, scratch: Scratch, waiting: list[int], max_moves: int, max_migrations: int, deadline: float
) -> list[Move]:
    """Place the waiting VMs in this order, and return the moves. After the deadline, only the greedy rule is tried.

    `eject` describes the limits.
    """
    scratch.is_stuck[:] = False
    moves: list[Move] = []
    failed_profiles: set[int] = set()  # since the last move; their other VMs would fail too
    while True:  # moves for one VM may make room for an earlier one
        unplaced = []
        for vm in waiting:
            has_time = clock.tick() < deadline
            max_length = min(max_moves - len(moves), 1 + max_migrations)
            profile = layout.vms[vm, PROFILE]

            chain = [] if profile in failed_profiles else _place(layout, scratch, vm, max_length, has_time)
            if chain:
                moves += chain
                max_migrations -= len(chain) - 1
                failed_profiles.clear()
            else:
                unplaced.append(vm)
                failed_profiles.add(profile)

        if len(unplaced) == len(waiting):
            return moves
        waiting = unplaced


def _place(layout: Layout, scratch: Scratch, vm: int, max_moves: int, has_time: bool) -> list[Move]:
    """Place a waiting VM with as few moves as possible, and return them (an empty list on failure)."""
    n_moves = _find_chain(layout, scratch, vm, max_moves if has_time else min(max_moves, 1))
    if n_moves == 0 and max_moves > 1:
        n_moves = find_evictions(layout, scratch, vm, max_moves)

    moves = [(moved_vm, pm, variant) for moved_vm, pm, variant in scratch.best_chain[:n_moves].tolist()]
    for move in moves:
        apply_move(layout, *move)
    return moves


@kernel
def _find_chain(layout: Layout, scratch: Scratch, vm: int, max_moves: int) -> int:
    """Write the best moves that place the VM into `best_chain`, and return their number, or 0 if there are none."""
    if max_moves >= 1 and move_to_tightest(layout, scratch, vm, layout.vms[vm, BIN], False, 0) < np.inf:
        undo_move(layout, scratch.chain, 0)
        keep_chain(scratch, 1)
        return 1
    if max_moves <= 1:
        return 0

    n_machines = _list_machines(layout, scratch, vm)
    for n_victims, may_eject in CHAIN_KINDS:
        if n_victims + may_eject < max_moves:
            length = _find_chain_of_kind(layout, scratch, vm, n_machines, n_victims, may_eject, max_moves)
            if length:
                return length
    return 0


@kernel
def _find_chain_of_kind(
    layout: Layout, scratch: Scratch, vm: int, n_machines: int, n_victims: int, may_eject: bool, max_moves: int
) -> int:
    """Like `_find_chain`, but only for one of the CHAIN_KINDS, on the first `n_machines` of `scratch.machines`."""
    best_score = np.inf
    best_length = 0
    scratch.n_lookups[0] = 0

    for pm in scratch.machines[:n_machines]:
        n_candidates = _list_candidates(layout, scratch, pm)
        has_choice = _first_combination(scratch.choice, n_victims, n_candidates)
        while has_choice:
            if _has_looked_enough(scratch, best_length > 0):
                return best_length

            if _choice_makes_room(layout, scratch, vm, pm, n_victims):
                score, length = _try_chain(layout, scratch, vm, pm, n_victims, may_eject)
                if length <= max_moves and score < best_score:
                    best_score = score
                    best_length = length
                    keep_chain(scratch, length)
            has_choice = _next_combination(scratch.choice, n_victims, n_candidates)
    return best_length


@kernel
def _has_looked_enough(scratch: Scratch, has_result: bool) -> bool:
    is_enough: bool = scratch.n_lookups[0] > (MAX_LOOKUPS_TO_IMPROVE if has_result else MAX_LOOKUPS)
    return is_enough


@kernel
def _list_machines(layout: Layout, scratch: Scratch, vm: int) -> int:
    """List the machines that lack least, among those where a few victims would make room. Return their number."""
    n_machines = 0
    for pm in range(layout.pms.shape[0]):
        lack = weighted_lack(layout, scratch, vm, pm)
        if n_machines == MAX_MACHINES and lack >= scratch.lack[MAX_MACHINES - 1]:
            continue
        if layout.pms[pm, ACTIVE] and is_permitted(layout, vm, pm) and _can_make_room(layout, scratch, vm, pm):
            n_machines = insert_sorted(scratch.machines, scratch.lack, n_machines, pm, lack)
    return n_machines


@kernel
def _can_make_room(layout: Layout, scratch: Scratch, vm: int, pm: int) -> bool:
    """Return whether the VM fits on the machine once at most MAX_VICTIMS have left it."""
    n_candidates = _list_candidates(layout, scratch, pm)
    if not _has_room_without(layout, vm, pm, scratch.candidates, n_candidates):
        return False

    n_victims = min(n_candidates, MAX_VICTIMS)
    has_choice = _first_combination(scratch.choice, n_victims, n_candidates)
    while has_choice and not _choice_makes_room(layout, scratch, vm, pm, n_victims):
        has_choice = _next_combination(scratch.choice, n_victims, n_candidates)
    return has_choice


@kernel
def _list_candidates(layout: Layout, scratch: Scratch, pm: int) -> int:
    """List the machine's movable VMs that have not moved yet, and return their number."""
    n_candidates = 0
    vm = layout.pms[pm, FIRST]
    while vm != NO_ITEM and n_candidates < MAX_CANDIDATES:
        if not is_displaced(layout.vms, vm):
            size = 0.0
            for resource in range(scratch.weight.size):
                size += scratch.weight[resource] * layout.demand[layout.vms[vm, SHAPE], 0, resource]
            n_candidates = insert_sorted(scratch.candidates, scratch.sizes, n_candidates, vm, size)
        vm = layout.vms[vm, NEXT]
    return n_candidates


@kernel
def _choice_makes_room(layout: Layout, scratch: Scratch, vm: int, pm: int, n_victims: int) -> bool:
    """Make the chosen candidates the `victims`, and return whether the VM fits once they have left."""
    for i in range(n_victims):
        scratch.victims[i] = scratch.candidates[scratch.choice[i]]
    return _has_room_without(layout, vm, pm, scratch.victims, n_victims)


@kernel
def _first_combination(choice: LongArray, n_chosen: int, n_total: int) -> bool:
    """Choose the first `n_chosen` out of `n_total`. Return False if there are too few."""
    for i in range(n_chosen):
        choice[i] = i
    return n_chosen <= n_total


@kernel
def _next_combination(choice: LongArray, n_chosen: int, n_total: int) -> bool:
    """Advance a choice of `n_chosen` out of `n_total` in lexicographic order. Return False if it was the last."""
    i = n_chosen - 1
    while i >= 0 and choice[i] == n_total - n_chosen + i:
        i -= 1
    if i < 0:
        return False

    choice[i] += 1
    for j in range(i + 1, n_chosen):
        choice[j] = choice[j - 1] + 1
    return True


@kernel
def _has_room_without(layout: Layout, vm: int, pm: int, victims: LongArray, n_victims: int) -> bool:
    """Return whether the machine has room for the VM once the first `n_victims` of `victims` have left it."""
    shape = layout.vms[vm, SHAPE]
    for variant in range(layout.n_variants[shape]):
        fits = True
        for resource in range(layout.demand.shape[2]):
            free = layout.free[pm, resource] - layout.demand[shape, variant, resource]
            for i in range(n_victims):
                free += layout.demand[layout.vms[victims[i], SHAPE], layout.vms[victims[i], VARIANT], resource]
            fits = fits and free >= 0
        if fits:
            return True
    return False


@kernel
def _try_chain(
    layout: Layout, scratch: Scratch, vm: int, pm: int, n_victims: int, may_eject: bool
) -> tuple[float, int]:
    """Move the victims off the machine and the VM onto it, log the moves in `chain`, and undo them.

    Each victim goes to its tightest fit. If it has none, and `may_eject` is set, it ejects another VM.

    Returns:
        The score, which is lower for better chains and infinite if the chain fails, and the number of moves.
    """
    length = 0
    total_slack = 0.0

    # Move the victims away.
    for i in range(n_victims):
        victim = scratch.victims[i]
        slack = move_to_tightest(layout, scratch, victim, pm, False, length)
        if slack == np.inf and may_eject:
            waiting_vm = vm if i == n_victims - 1 else NO_ITEM
            slack = _eject_for_victim(layout, scratch, victim, pm, waiting_vm, length)
            if slack < np.inf:
                length += 1

        total_slack += slack
        if slack == np.inf:
            break
        length += 1

    # Move the VM into the room that they leave.
    if total_slack < np.inf:
        total_slack += move_to_tightest(layout, scratch, vm, pm, True, length)
        if total_slack < np.inf:
            length += 1

    # Restore the layout.
    for i in range(length - 1, -1, -1):
        undo_move(layout, scratch.chain, i)
    return length + SLACK_WEIGHT * total_slack, length


@kernel
def _eject_for_victim(layout: Layout, scratch: Scratch, victim: int, pm: int, waiting_vm: int, position: int) -> float:
    """Make room for a victim from `pm` by moving a VM off another machine, and move the victim there.

    The second VM may take the victim's place on `pm` if `waiting_vm` (or NO_ITEM) still fits afterwards.
    The two moves are logged from `position` onwards. Returns their total slack, or infinity if there are none.
    """
    min_slack = np.inf
    best_vm = NO_ITEM
    best_is_swap = False

    for target in range(layout.pms.shape[0]):
        if _has_looked_enough(scratch, best_vm != NO_ITEM):
            break
        scratch.n_lookups[0] += layout.pms[target, N_HELD]
        if target == pm or not layout.pms[target, ACTIVE]:
            continue

        # Try each unmoved VM of this machine whose departure would make room for the victim.
        other = layout.pms[target, FIRST]
        while other != NO_ITEM:
            scratch.second_victim[0] = other
            is_at_home = layout.vms[other, BIN] == target and not is_displaced(layout.vms, other)
            if is_at_home and _has_room_without(layout, victim, target, scratch.second_victim, 1):
                for is_swap in (False, True):
                    if is_swap and waiting_vm == NO_ITEM:
                        continue
                    slack = _move_pair(layout, scratch, victim, other, pm, is_swap, position)
                    if slack == np.inf:
                        continue

                    # Remember the tightest pair of moves, and undo the trial.
                    is_tighter = slack < min_slack
                    if is_tighter and (not is_swap or _has_room_without(layout, waiting_vm, pm, scratch.victims, 0)):
                        min_slack = slack
                        best_vm = other
                        best_is_swap = is_swap
                    undo_move(layout, scratch.chain, position + 1)
                    undo_move(layout, scratch.chain, position)
            other = layout.vms[other, NEXT]

    # Make the best pair of moves again, this time keeping it.
    if best_vm == NO_ITEM:
        return np.inf
    return _move_pair(layout, scratch, victim, best_vm, pm, best_is_swap, position)


@kernel
def _move_pair(
    layout: Layout, scratch: Scratch, victim: int, other: int, pm: int, is_swap: bool, position: int
) -> float:
    """Move `other` off its machine (to `pm` if `is_swap`), and move the victim onto that machine.

    Returns the total slack. If that is infinite, nothing has moved.
    """
    target = layout.vms[other, BIN]
    slack = move_to_tightest(layout, scratch, other, pm, is_swap, position)
    if slack == np.inf:
        return slack

    slack += move_to_tightest(layout, scratch, victim, target, True, position + 1)
    if slack == np.inf:
        undo_move(layout, scratch.chain, position)
    return slack
