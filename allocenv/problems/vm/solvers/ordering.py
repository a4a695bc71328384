"""Ordering the moves to a target placement so that every move is legal when made, and gains come early.

A *run* is a series of moves off one machine. The next move is the legal one that starts the run with the largest gain
per move. If none is legal, the moves block each other in a cycle. The remedies are, in order:

1. Try other orders.
2. Send a VM on a detour to a temporary place, if the budget allows.
3. Drop the least valuable move.
"""

from collections import defaultdict
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.jit.random import KernelRng, make_rng, next_bits
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import BIN, KIND, SHAPE, VARIANT, Layout, build_layout, copy_layout
from allocenv.problems.vm.solvers.moves import (
    MOVE_PM,
    MOVE_VM,
    N_MOVE_COLUMNS,
    NO_PM,
    apply_move,
    is_legal,
    leave_gain,
    move_gain,
    read_move,
    write_move,
)

N_ATTEMPTS = 50  # orders tried before resorting to detours
NOISE = 1.0  # in chunks; added to the gains in all attempts but the first
NOISE_LEVELS = 2**16
NO_MOVE = -1


@by_address
class MoveQueue(NamedTuple):
    """The n moves that are to be ordered."""

    moves: LongArray  # [n, 3]
    is_open: BoolArray  # [n]  the move has been neither made nor dropped
    undo_moves: LongArray  # [n, 3]  scratch space for trying runs
    rng: KernelRng


def order_moves(
    cluster: Cluster,
    weights: CompiledObjective,
    target_bin: IntArray,
    target_variant: IntArray,
    max_moves: int | None = None,
) -> IntArray:
    """Return moves (VM, machine, variant), [n, 3], that lead to a target placement, in a legal order.

    If the target cannot be reached within the budget, the moves get as close to it as they can.

    Args:
        cluster: the initial cluster.
        weights: the objective, whose gains determine the order.
        target_bin: the target machine of each VM, [M].
        target_variant: the target variant of each VM, [M].
        max_moves: the maximum number of moves; by default, one move for each displaced VM.

    Raises:
        ValueError: the target moves a VM that may not move, or to a place that does not exist.
    """
    moves, _ = order_on_layout(build_layout(cluster, weights), target_bin, target_variant, max_moves)
    return moves


def order_on_layout(
    layout: Layout,
    target_bin: IntArray | LongArray,
    target_variant: IntArray | LongArray,
    max_moves: int | None = None,
) -> tuple[IntArray, Layout]:
    """Return the moves of `order_moves`, and a copy of the layout on which they have been made."""
    unordered_moves = _required_moves(layout, target_bin, target_variant)
    n_required = len(unordered_moves)
    budget = n_required if max_moves is None else max_moves
    queue = MoveQueue(unordered_moves, np.ones(n_required, np.bool_), np.empty_like(unordered_moves), make_rng(0))

    if n_required <= budget:
        for attempt in range(N_ATTEMPTS):
            final_layout = copy_layout(layout)
            moves = np.empty(unordered_moves.shape, np.int32)
            noise = 0.0 if attempt == 0 else NOISE
            if _order_directly(final_layout, queue, noise, moves) == n_required:
                return moves, final_layout
            queue.is_open[:] = True

    final_layout = copy_layout(layout)
    moves = np.empty((budget, N_MOVE_COLUMNS), np.int32)
    n_moves = _order_with_detours(final_layout, queue, moves)
    return moves[:n_moves], final_layout


def _required_moves(
    layout: Layout, target_bin: IntArray | LongArray, target_variant: IntArray | LongArray
) -> LongArray:
    """Return unordered moves [n, 3] that lead to the target, up to the exchange of interchangeable VMs."""
    vms = layout.vms
    displaced_vms = np.flatnonzero((target_bin != vms[:, BIN]) | (target_variant != vms[:, VARIANT])).tolist()
    place_of = {vm: (int(vms[vm, BIN]), int(vms[vm, VARIANT])) for vm in displaced_vms}
    target_of = {vm: (int(target_bin[vm]), int(target_variant[vm])) for vm in displaced_vms}

    arrivals: dict[tuple[int, tuple[int, int]], list[int]] = defaultdict(list)  # (kind, place) -> VMs
    for vm, target in target_of.items():
        _validate_target(layout, vm, *target)
        arrivals[int(vms[vm, KIND]), target].append(vm)

    # If a VM of the same kind would replace a VM, that one stays, and the replacement takes over its target.
    for vm, place in place_of.items():
        kind = int(vms[vm, KIND])
        if vm not in target_of or not arrivals[kind, place]:
            continue

        replacement = arrivals[kind, place].pop()
        target = target_of.pop(vm)
        arrivals[kind, target].remove(vm)
        if target == place_of[replacement]:
            del target_of[replacement]
        else:
            target_of[replacement] = target
            arrivals[kind, target].append(replacement)

    return np.array([(vm, *target) for vm, target in target_of.items()], np.int64).reshape(-1, N_MOVE_COLUMNS)


def _validate_target(layout: Layout, vm: int, pm: int, variant: int) -> None:
    if not layout.movable[vm]:
        raise ValueError(f"Expected VM {vm} to stay on machine {layout.vms[vm, BIN]}: it may not move.")
    if not (0 <= pm < len(layout.pms) and 0 <= variant < layout.n_variants[layout.vms[vm, SHAPE]]):
        raise ValueError(f"Expected a place for VM {vm}, got machine {pm}, variant {variant}.")


@kernel
def _order_directly(layout: Layout, queue: MoveQueue, noise: float, out: IntArray) -> int:
    """Make the open moves, best first, until none is legal. Write them into `out`, and return their number."""
    n_moves = 0
    while n_moves < queue.is_open.size:
        index = _best_open_move(layout, queue, noise)
        if index == NO_MOVE:
            break
        _make_move(layout, queue, index, out, n_moves)
        n_moves += 1
    return n_moves


@kernel
def _order_with_detours(layout: Layout, queue: MoveQueue, out: IntArray) -> int:
    """Do what `_order_directly` does, but break cycles by detours or by dropping moves. `out` sets the budget."""
    budget = out.shape[0]
    n_open = queue.is_open.size
    n_moves = 0

    while n_moves < budget and n_open > 0:
        index = _best_open_move(layout, queue, 0.0)
        if index != NO_MOVE:
            _make_move(layout, queue, index, out, n_moves)
            n_moves += 1
            n_open -= 1
        elif n_moves + n_open < budget and _make_detour(layout, queue, out, n_moves):
            n_moves += 1
        else:
            queue.is_open[_least_valuable_move(layout, queue)] = False
            n_open -= 1
    return n_moves


@kernel
def _make_move(layout: Layout, queue: MoveQueue, index: int, out: IntArray, position: int) -> None:
    vm, pm, variant = read_move(queue.moves, index)
    apply_move(layout, vm, pm, variant)
    write_move(out, position, vm, pm, variant)
    queue.is_open[index] = False


@kernel
def _best_open_move(layout: Layout, queue: MoveQueue, noise: float) -> int:
    """Return the index of the legal open move that starts the best run, or NO_MOVE."""
    best_index = NO_MOVE
    best_gain = -np.inf

    for i in range(queue.is_open.size):
        vm, pm, variant = read_move(queue.moves, i)
        if not queue.is_open[i] or not is_legal(layout, vm, pm, variant):
            continue

        gain = _best_run_gain(layout, queue, i)
        if noise > 0.0:
            gain += noise * (next_bits(queue.rng) % NOISE_LEVELS) / NOISE_LEVELS
        if gain > best_gain:
            best_index = i
            best_gain = gain
    return best_index


@kernel
def _best_run_gain(layout: Layout, queue: MoveQueue, index: int) -> float:
    """Return the largest mean gain of a run that starts with this move. Moves off the same cells go first."""
    first_vm = queue.moves[index, MOVE_VM]
    source = layout.vms[first_vm, BIN]
    source_variant = layout.vms[first_vm, VARIANT]

    total_gain = _try_move(layout, queue, index, 0)
    best_mean = total_gain
    length = 1

    for same_cells in (True, False):
        for i in range(queue.is_open.size):
            vm, pm, variant = read_move(queue.moves, i)
            if not queue.is_open[i] or layout.vms[vm, BIN] != source or pm == source:
                continue
            if (layout.vms[vm, VARIANT] == source_variant) == same_cells and is_legal(layout, vm, pm, variant):
                total_gain += _try_move(layout, queue, i, length)
                length += 1
                best_mean = max(best_mean, total_gain / length)

    for i in range(length - 1, -1, -1):
        vm, pm, variant = read_move(queue.undo_moves, i)
        apply_move(layout, vm, pm, variant)
    return best_mean


@kernel
def _try_move(layout: Layout, queue: MoveQueue, index: int, position: int) -> float:
    """Make a move as part of a trial run, note how to undo it, and return its gain."""
    vm, pm, variant = read_move(queue.moves, index)
    gain = move_gain(layout, vm, pm, variant)
    write_move(queue.undo_moves, position, vm, layout.vms[vm, BIN], layout.vms[vm, VARIANT])
    apply_move(layout, vm, pm, variant)
    return gain


@kernel
def _make_detour(layout: Layout, queue: MoveQueue, out: IntArray, position: int) -> bool:
    """Move a VM to a temporary place so that another open move becomes legal. Return whether there is such a VM."""
    for i in range(queue.is_open.size):
        if not queue.is_open[i]:
            continue
        vm = queue.moves[i, MOVE_VM]
        source = layout.vms[vm, BIN]
        source_variant = layout.vms[vm, VARIANT]

        pm, variant = _best_other_machine(layout, vm)
        if pm == NO_PM:
            continue

        apply_move(layout, vm, pm, variant)
        for j in range(queue.is_open.size):
            other_vm, other_pm, other_variant = read_move(queue.moves, j)
            if queue.is_open[j] and j != i and is_legal(layout, other_vm, other_pm, other_variant):
                write_move(out, position, vm, pm, variant)
                return True
        apply_move(layout, vm, source, source_variant)
    return False


@kernel
def _best_other_machine(layout: Layout, vm: int) -> tuple[int, int]:
    """Return the machine and variant of the VM's best legal move off its machine. The machine may be NO_PM."""
    best_pm = NO_PM
    best_variant = NO_VARIANT
    best_gain = -np.inf

    for pm in range(layout.pms.shape[0]):
        for variant in range(layout.n_variants[layout.vms[vm, SHAPE]]):
            if pm != layout.vms[vm, BIN] and is_legal(layout, vm, pm, variant):
                gain = move_gain(layout, vm, pm, variant)
                if gain > best_gain:
                    best_pm = pm
                    best_variant = variant
                    best_gain = gain
    return best_pm, best_variant


@kernel
def _least_valuable_move(layout: Layout, queue: MoveQueue) -> int:
    """Return the open move that is best dropped: its VM gains little by leaving, and few moves need its room."""
    best_index = NO_MOVE
    min_loss = np.inf

    for i in range(queue.is_open.size):
        if not queue.is_open[i]:
            continue
        vm = queue.moves[i, MOVE_VM]

        loss = leave_gain(layout, vm)
        for j in range(queue.is_open.size):
            if queue.is_open[j] and j != i and queue.moves[j, MOVE_PM] == layout.vms[vm, BIN]:
                loss += 1.0
        if loss < min_loss:
            best_index = i
            min_loss = loss
    return best_index
