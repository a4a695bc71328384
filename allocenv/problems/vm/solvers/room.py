"""Room for waiting VMs: the important ones first, then at the lowest cost of moves.

`make_room` searches by annealing (`packing.py`). `reach` looks at everything that legal moves can reach, for clusters
of a few machines. Where machines are nearly full, the best assignment is often out of reach: VMs block each other. The
search is breadth-first, so the first state that places the most waiting VMs has the fewest moves. States that differ
only in the names of equal VMs and machines count once.
"""

from collections.abc import Callable

import numpy as np

from allocenv.core import IntArray
from allocenv.core.clock import perf_counter
from allocenv.core.solver import never
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Rules
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.solvers.layout import (
    HOME_BIN,
    HOME_VARIANT,
    SHAPE,
    leave_gain,
    relocate,
)

FIRST_TRIES, MAX_TRIES = 1_000, 200_000  # per temperature, doubled in every round


def make_room(
    cluster: Cluster, rules: Rules, max_moves: int, seconds: float, seed: int, stop: Callable[[], bool] = never
) -> IntArray:
    """Return moves (VM, PM, variant) [n, 3] that let waiting VMs run: at most `max_moves`, then one for each of them.

    A VM of a higher priority comes before any number of VMs of lower ones. The search ends early if nothing is left to
    improve.
    """
    search = _Room(cluster, rules, max_moves, seed)
    until, tries = perf_counter() + seconds, FIRST_TRIES
    while perf_counter() < until and not stop():
        hopeful = [vm for vm in search.order if search.may_fit(vm)]
        for vm in hopeful:
            if search.may_fit(vm):  # a place found for another one may have changed this
                search.place(vm, tries, until, stop)
        if not hopeful and len(search.packing.moves) <= 1:
            break
        if not search.packing.divided:
            search.packing.settle([], search.packing.machines, tries, until, stop)
        tries = min(2 * tries, MAX_TRIES)
    return search.plan()


class _Room:
    """The waiting VMs in their order, and the best packing so far."""

    def __init__(self, cluster: Cluster, rules: Rules, max_moves: int, seed: int) -> None:
        from allocenv.problems.vm.solvers.packing import Packing  # `reach` does without

        waits = waiting_mask(cluster)
        self.packing = Packing(cluster, rules, waits, max_moves, seed)
        start, size = self.packing.start, self.packing.size
        self.value = {int(vm): float(leave_gain(start, vm)) for vm in np.flatnonzero(waits)}
        self.order = sorted(self.value, key=lambda vm: (-self.value[vm], size[vm]))

    def may_fit(self, vm: int) -> bool:
        """Return whether the VM waits, and there is enough free room in total once less important VMs give way."""
        packing, x = self.packing, self.packing.now
        if packing.is_placed(vm) or not x.where.allowed[0, x.where.class_of[0, vm], packing.machines].any():
            return False
        free = x.room[np.ix_(packing.machines, packing.rows)].sum(0, dtype=np.int64)
        for other in self._less_important(vm):
            free += x.demand[x.vms[other, SHAPE], 0, packing.rows]
        return bool((x.demand[x.vms[vm, SHAPE], 0, packing.rows] <= free).all())

    def place(self, vm: int, tries: int, until: float, stop: Callable[[], bool]) -> None:
        """Try to place the VM; less important VMs give way if this succeeds."""
        packing, x = self.packing, self.packing.now
        aside = [(one, *x.vms[one, :2].tolist()) for one in self._less_important(vm)]
        for one, *_ in aside:
            relocate(x, one, x.vms[one, HOME_BIN], x.vms[one, HOME_VARIANT])
        if not packing.settle([vm], packing.selection(vm), tries, until, stop):
            for place in aside:
                relocate(x, *place)

    def _less_important(self, vm: int) -> list[int]:
        return [one for one in self.order if self.value[one] < self.value[vm] and self.packing.is_placed(one)]

    def plan(self) -> IntArray:
        """Return all moves, followed by the places of the VMs that waited."""
        now = self.packing.now.vms
        placed = [[vm, *now[vm, :2].tolist()] for vm in self.order if self.packing.is_placed(vm)]
        return np.array([*self.packing.moves, *placed], np.int32).reshape(-1, 3)
