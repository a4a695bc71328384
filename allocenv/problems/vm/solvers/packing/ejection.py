"""Making room for waiting VMs by ejection: like scheduler preemption, but victims migrate instead of being killed.

For each waiting VM, the most important first, it finds the machine from which the fewest VMs must leave, all of which
find room elsewhere. A victim may in turn eject one VM (ejection chains: Glover, Discrete Applied Mathematics 65, 1996).
This takes milliseconds. `room.py` places more VMs, with more moves.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.core.solving import clock
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import (
    ACTIVE,
    BIN,
    FIRST,
    NEXT,
    SHAPE,
    VARIANT,
    Layout,
    build_layout,
    copy_layout,
)
from allocenv.problems.vm.solvers.moves import (
    N_LOG_COLUMNS,
    N_MOVE_COLUMNS,
    NO_PM,
    apply_move,
    is_displaced,
    is_legal,
    is_permitted,
    leave_gain,
    relocate_and_log,
    undo_move,
)

MAX_VICTIMS = 3  # VMs that leave a machine for one waiting VM
MAX_CANDIDATES = 16  # VMs of a machine that are considered as victims
MAX_CHAIN = 2 * MAX_VICTIMS + 1  # moves for one waiting VM
SLACK_WEIGHT = 1e-3  # the penalty per machine's worth of slack, in moves; small enough to only break ties

# The standard deviations of the log-normal noise in all attempts but the first
WEIGHT_NOISE = 1.5
SIZE_NOISE = 0.3


@by_address
class Scratch(NamedTuple):
    """The working arrays of the search for one waiting VM."""

    weight: Array  # [R]  the resource weights for slack, the capacity that a move leaves free on its target
    candidates: LongArray  # [MAX_CANDIDATES]  the VMs of a machine that may leave
    choice: LongArray  # [MAX_VICTIMS]  ascending indices into `candidates`
    victims: LongArray  # [MAX_VICTIMS]  the candidates selected by `choice`
    second_victim: LongArray  # [1]  a VM that a victim ejects in turn
    chain: LongArray  # [MAX_CHAIN, N_LOG_COLUMNS]  the moves being tried
    best_chain: LongArray  # [MAX_CHAIN, 3]


def eject(
    cluster: Cluster, weights: CompiledObjective, max_moves: int, n_attempts: int, seconds: float = np.inf
) -> IntArray:
    """Return at most `max_moves` moves (VM, machine, variant), [n, 3], that place each waiting VM once it has room.

    The best of `n_attempts` attempts is kept. All but the first use random resource weights, which varies the target
    machines and the order of equally important VMs.
    """
    home = build_layout(cluster, weights)
    deadline = clock.tick() + seconds
    value_of = {vm: leave_gain(home, vm) for vm in np.flatnonzero(waiting_mask(cluster)).tolist()}
    scratch = allocate_scratch(home, weights)
    rng = np.random.default_rng(0)

    best_moves: list[Move] = []
    best_score = (0.0, 0)
    for attempt in range(n_attempts):
        noise = 0.0 if attempt == 0 else 1.0
        weight = scratch.weight * rng.lognormal(0.0, WEIGHT_NOISE * noise, len(scratch.weight))
        size = (home.demand[home.vms[:, SHAPE], 0] * weight).max(axis=1)
        size *= rng.lognormal(0.0, SIZE_NOISE * noise, cluster.n_vms)

        order = sorted(value_of, key=lambda vm: (-value_of[vm], size[vm]))
        moves = _place_in_order(copy_layout(home), scratch._replace(weight=weight), order, max_moves, deadline)

        score = (sum(value_of.get(vm, 0.0) for vm, _, _ in moves), -len(moves))
        if score > best_score:
            best_moves = moves
            best_score = score
        if clock.tick() >= deadline or not value_of:
            break

    return np.array(best_moves, np.int32).reshape(-1, N_MOVE_COLUMNS)


def allocate_scratch(layout: Layout, weights: CompiledObjective) -> Scratch:
    """Return scratch space in which each resource is normalised by the largest machine's capacity."""
    weight = 1 / np.maximum(layout.capacity.max(axis=0), 1)
    weight[weights.term_resource] = 0.0  # the resources of placeholders

    return Scratch(
        weight=weight,
        candidates=np.empty(MAX_CANDIDATES, np.int64),
        choice=np.empty(MAX_VICTIMS, np.int64),
        victims=np.empty(MAX_VICTIMS, np.int64),
        second_victim=np.empty(1, np.int64),
        chain=np.empty((MAX_CHAIN, N_LOG_COLUMNS), np.int64),
        best_chain=np.empty((MAX_CHAIN, N_MOVE_COLUMNS), np.int64),
    )


def place_by_ejection(layout: Layout, scratch: Scratch, vm: int, max_moves: int) -> list[Move]:
    """Place a waiting VM with as few moves as possible, and return them (an empty list on failure)."""
    n_moves = _find_chain(layout, scratch, vm, max_moves)
    moves = [(moved_vm, pm, variant) for moved_vm, pm, variant in scratch.best_chain[:n_moves].tolist()]
    for move in moves:
        apply_move(layout, *move)
    return moves


def _place_in_order(layout: Layout, scratch: Scratch, vms: list[int], max_moves: int, deadline: float) -> list[Move]:
    """Place the waiting VMs in this order. Passes are repeated, since moves for one VM may make room for another."""
    moves: list[Move] = []
    while True:
        unplaced = []
        for vm in vms:
            chain = place_by_ejection(layout, scratch, vm, max_moves - len(moves)) if clock.tick() < deadline else []
            moves += chain
            if not chain:
                unplaced.append(vm)

        if len(unplaced) == len(vms):
            return moves
        vms = unplaced


@kernel
def _find_chain(layout: Layout, scratch: Scratch, vm: int, max_moves: int) -> int:
    """Write the best moves that place the VM into `best_chain`, and return their number, or 0 if there are none."""
    best_score = np.inf
    best_length = 0

    # Try the fewest victims first, and stop once more victims cannot give a shorter chain.
    for n_victims in range(MAX_VICTIMS + 1):
        min_length = n_victims + 1
        if min_length > max_moves or 0 < best_length <= min_length:
            break

        for pm in range(layout.pms.shape[0]):
            if not layout.pms[pm, ACTIVE] or not is_permitted(layout, vm, pm):
                continue

            # Start from the first combination of the machine's VMs.
            n_candidates = _list_candidates(layout, scratch, pm)
            for i in range(n_victims):
                scratch.choice[i] = i

            # Try each combination whose departure would make room.
            has_choice = n_victims <= n_candidates
            while has_choice:
                for i in range(n_victims):
                    scratch.victims[i] = scratch.candidates[scratch.choice[i]]
                if _has_room_without(layout, vm, pm, scratch.victims, n_victims):
                    score, length = _try_chain(layout, scratch, vm, pm, n_victims)
                    if length <= max_moves and score < best_score:
                        best_score = score
                        best_length = length
                        _keep_chain(scratch, length)
                has_choice = _next_combination(scratch.choice, n_victims, n_candidates)
    return best_length


@kernel
def _list_candidates(layout: Layout, scratch: Scratch, pm: int) -> int:
    """List the machine's movable VMs that have not moved yet, and return their number."""
    n_candidates = 0
    vm = layout.pms[pm, FIRST]
    while vm != NO_ITEM and n_candidates < MAX_CANDIDATES:
        if not is_displaced(layout.vms, vm):
            scratch.candidates[n_candidates] = vm
            n_candidates += 1
        vm = layout.vms[vm, NEXT]
    return n_candidates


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
def _keep_chain(scratch: Scratch, length: int) -> None:
    for i in range(length):
        for column in range(N_MOVE_COLUMNS):
            scratch.best_chain[i, column] = scratch.chain[i, column]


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
def _try_chain(layout: Layout, scratch: Scratch, vm: int, pm: int, n_victims: int) -> tuple[float, int]:
    """Move the victims off the machine and the VM onto it, log the moves in `chain`, and undo them.

    Each victim goes to its tightest fit. If it has none, it may eject another VM.

    Returns:
        The score, which is lower for better chains and infinite if the chain fails, and the number of moves.
    """
    length = 0
    total_slack = 0.0

    # Move the victims away.
    for i in range(n_victims):
        victim = scratch.victims[i]
        slack = _move_to_tightest(layout, scratch, victim, pm, False, length)
        if slack == np.inf and n_victims < MAX_VICTIMS:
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
        total_slack += _move_to_tightest(layout, scratch, vm, pm, True, length)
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
    slack = _move_to_tightest(layout, scratch, other, pm, is_swap, position)
    if slack == np.inf:
        return slack

    slack += _move_to_tightest(layout, scratch, victim, target, True, position + 1)
    if slack == np.inf:
        undo_move(layout, scratch.chain, position)
    return slack


@kernel
def _move_to_tightest(layout: Layout, scratch: Scratch, vm: int, pm: int, onto_pm: bool, position: int) -> float:
    """Move the VM to its tightest fit: on `pm` if `onto_pm`, and otherwise on any other machine.

    The move is logged at `position` of the chain. Returns its slack, or infinity if there is no legal move.
    """
    shape = layout.vms[vm, SHAPE]
    min_slack = np.inf
    best_pm = NO_PM
    best_variant = NO_VARIANT

    for target in range(layout.pms.shape[0]):
        if (target == pm) != onto_pm:
            continue
        for variant in range(layout.n_variants[shape]):
            if not is_legal(layout, vm, target, variant):
                continue

            # The slack is the weighted capacity that would be left free.
            slack = 0.0
            for resource in range(scratch.weight.size):
                free_after = layout.free[target, resource] - layout.demand[shape, variant, resource]
                slack += scratch.weight[resource] * free_after
            if slack < min_slack:
                min_slack = slack
                best_pm = target
                best_variant = variant

    if best_pm != NO_PM:
        relocate_and_log(layout, scratch.chain, position, vm, best_pm, best_variant)
    return min_slack
