"""Making room for waiting VMs by annealing (`packing.py`): place the most important VMs, then minimise move cost."""

from collections.abc import Callable

import numpy as np

from allocenv.core import IntArray
from allocenv.core.solving import clock
from allocenv.core.solving.solver import never
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import BIN, HOME_BIN, HOME_VARIANT, SHAPE, VARIANT
from allocenv.problems.vm.solvers.moves import N_MOVE_COLUMNS, leave_gain, relocate
from allocenv.problems.vm.solvers.packing.packing import Packing

# Trials per temperature, doubled every round
MIN_TRIALS = 1_000
MAX_TRIALS = 200_000


def make_room(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    seed: int,
    stop: Callable[[], bool] = never,
) -> IntArray:
    """Return migrations that make room for waiting VMs, followed by one move for each VM placed, [n, 3].

    One higher-priority VM outweighs any number of lower-priority VMs. The search ends early if nothing is left to
    improve.

    Args:
        cluster: the initial cluster, with its waiting VMs on placeholders.
        weights: the `pending` objective.
        max_moves: the maximum number of migrations. Placing a waiting VM does not count as one.
        seconds: the time limit.
        seed: the random seed.
        stop: ends the search early once it returns True.
    """
    search = _RoomSearch(cluster, weights, max_moves, seed)
    packing = search.packing
    deadline = clock.tick() + seconds

    n_trials = MIN_TRIALS
    while clock.tick() < deadline and not stop():
        candidates = [vm for vm in search.waiting if search.may_fit(vm)]
        for vm in candidates:
            if search.may_fit(vm):  # placing the previous ones may have changed this
                search.try_to_place(vm, n_trials, deadline, stop)

        may_save_moves = len(packing.moves) > 1
        if not candidates and not may_save_moves:
            break
        if not packing.is_large:  # look for a cheaper way to place the same VMs
            packing.pack([], packing.machines, n_trials, deadline, stop)
        n_trials = min(2 * n_trials, MAX_TRIALS)

    placements = [search.current_place(vm) for vm in search.waiting if packing.is_placed(vm)]
    return np.array([*packing.moves, *placements], np.int32).reshape(-1, N_MOVE_COLUMNS)


class _RoomSearch:
    """The best packing so far, and the waiting VMs in the order in which they are tried."""

    def __init__(self, cluster: Cluster, weights: CompiledObjective, max_moves: int, seed: int) -> None:
        is_waiting = waiting_mask(cluster)
        self.packing = Packing(cluster, weights, is_waiting, max_moves, seed)
        self.value_of = {vm: leave_gain(self.packing.start, vm) for vm in np.flatnonzero(is_waiting).tolist()}
        self.waiting = sorted(self.value_of, key=lambda vm: (-self.value_of[vm], self.packing.size[vm]))

    def may_fit(self, vm: int) -> bool:
        """Return whether the VM is still waiting and fits in the total free capacity, ignoring less important VMs."""
        packing = self.packing
        layout = packing.current
        vm_class = layout.constraints.class_of[0, vm]
        if packing.is_placed(vm) or not layout.constraints.allowed[0, vm_class, packing.machines].any():
            return False

        total_free = layout.free[np.ix_(packing.machines, packing.resources)].sum(axis=0, dtype=np.int64)
        for other in self._less_important(vm):
            total_free += layout.demand[layout.vms[other, SHAPE], 0, packing.resources]

        demand = layout.demand[layout.vms[vm, SHAPE], 0, packing.resources]
        return bool((demand <= total_free).all())

    def try_to_place(self, vm: int, n_trials: int, deadline: float, stop: Callable[[], bool]) -> None:
        """Try to place the VM. If that succeeds, all less important VMs go back to waiting."""
        packing = self.packing
        layout = packing.current

        previous_places = [self.current_place(other) for other in self._less_important(vm)]
        for other, _, _ in previous_places:
            relocate(layout, other, layout.vms[other, HOME_BIN], layout.vms[other, HOME_VARIANT])

        if not packing.pack([vm], packing.select_machines(vm), n_trials, deadline, stop):
            for move in previous_places:
                relocate(layout, *move)

    def current_place(self, vm: int) -> Move:
        """Return the move that takes the VM to where it is now."""
        vms = self.packing.current.vms
        return vm, int(vms[vm, BIN]), int(vms[vm, VARIANT])

    def _less_important(self, vm: int) -> list[int]:
        """Return the placed VMs with a lower priority."""
        value = self.value_of[vm]
        return [other for other in self.waiting if self.value_of[other] < value and self.packing.is_placed(other)]
