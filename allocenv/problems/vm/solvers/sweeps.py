"""Local search in sweeps: each of some VMs in turn moves to its best place.

Unlike `greedy.py`, it does not look for the best move among all VMs. So a move takes one pass over the machines,
however many sizes of VM there are. It suits VMs that have to move anyway, and whose number of moves does not matter.
"""

from collections.abc import Sequence

import numpy as np

from allocenv.core.solving import clock
from allocenv.jit import kernel
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import BIN, SHAPE, Layout, build_layout
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    N_MOVE_COLUMNS,
    NO_PM,
    SearchResult,
    apply_move,
    is_legal,
    leave_gain,
    machine_gain,
    move_gain,
    result_of,
)

MAX_SWEEPS = 4


def improve_in_sweeps(
    cluster: Cluster, weights: CompiledObjective, vms: Sequence[int], deadline: float
) -> SearchResult:
    """Sweep over the VMs in this order, until none of them gains by moving. The prices of moves are ignored.

    The first sweep is always made. Another one starts only before the deadline, a time of the `clock`.
    """
    layout = build_layout(cluster, weights)

    moves: list[Move] = []
    for _ in range(MAX_SWEEPS):
        n_moves_before = len(moves)
        for vm in vms:
            pm, variant = _best_place(layout, vm)
            if pm != NO_PM:
                apply_move(layout, vm, pm, variant)
                moves.append((vm, pm, variant))

        if len(moves) == n_moves_before or clock.tick() >= deadline:
            break
    return result_of(layout, np.array(moves, np.int32).reshape(-1, N_MOVE_COLUMNS))


@kernel
def _best_place(layout: Layout, vm: int) -> tuple[int, int]:
    """Return the machine and the variant of the VM's best legal move, or NO_PM if none gains."""
    shape = layout.vms[vm, SHAPE]
    gain_of_leaving = leave_gain(layout, vm)
    best_gain = EPSILON
    best_place = (NO_PM, NO_VARIANT)

    for pm in range(layout.pms.shape[0]):
        for variant in range(layout.n_variants[shape]):
            if not is_legal(layout, vm, pm, variant):
                continue

            if pm == layout.vms[vm, BIN]:
                gain = move_gain(layout, vm, pm, variant)
            else:
                gain = gain_of_leaving + machine_gain(layout, pm, shape, NO_VARIANT, variant)
            if gain > best_gain:
                best_gain = gain
                best_place = (pm, variant)
    return best_place
