"""The rule `fewest_first`: empty the machines that take the fewest moves, into machines that will stay in use.

Each VM goes to its tightest fit, the largest VM first. Unlike `drain.py`, the rule spares the machines that it hopes to
empty later, since one that has received a VM is no longer cheap to empty.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import has_room_in
from allocenv.core.solving import clock
from allocenv.jit import by_address, kernel
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.model import NO_VARIANT
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import N_HELD, SHAPE, Layout, build_layout, copy_layout
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    MOVE_PM,
    N_LOG_COLUMNS,
    N_MOVE_COLUMNS,
    NO_PM,
    is_permitted,
    relocate_and_log,
    undo_move,
)
from allocenv.problems.vm.solvers.scoring import PlanScorer

LOAD_WEIGHT = 0.5  # the moves that a load of one average machine counts as, in ordering the machines
SPARED = 1e6  # added to the slack of a machine that may be emptied later; more than any real slack

PAIRS_PER_SLICE = 2_000_000  # the pairs of a VM and a machine that are tried between two looks at the clock
COUNTED_PAIRS_PER_SECOND = 2e8


@by_address
class Emptying(NamedTuple):
    """The state of one pass over the machines, apart from the placement."""

    vms_by_pm: LongArray  # [M]  sorted by their initial machine, and then from the largest to the smallest
    first_vm: LongArray  # [N + 1]  where each machine's VMs begin in `vms_by_pm`
    resource_weight: Array  # [R]  one over the mean capacity, in the layout's units
    is_spared: BoolArray  # [N]  it may be emptied later
    has_received: BoolArray  # [N]
    log: LongArray  # [max_moves, N_LOG_COLUMNS]


def fewest_first(cluster: Cluster, weights: CompiledObjective, max_moves: int, seconds: float = np.inf) -> IntArray:
    """Return the rule's moves [n, 3], as far as it gets in time. They end at the objective's goal, if it has one."""
    deadline = clock.tick() + seconds
    home = build_layout(cluster, weights)
    scorer = PlanScorer(home, weights.goal)

    rule = FewestFirst(cluster, home, max_moves)
    is_worthwhile = np.bincount(cluster.bin_of, home.price, cluster.n_pms) < home.emptied_value
    moves = rule.empty_in_order(rule.efforts, is_worthwhile, deadline)
    return scorer.evaluate(moves).moves.astype(np.int32)


class FewestFirst:
    """The rule on one cluster, for any order of its machines.

    Args:
        cluster: the initial cluster.
        home: its layout, which is not modified.
        max_moves: the maximum number of moves.
    """

    def __init__(self, cluster: Cluster, home: Layout, max_moves: int) -> None:
        self.home = home
        self.max_moves = max_moves

        self.n_held = home.pms[:, N_HELD]
        n_fixed = np.bincount(cluster.bin_of[~cluster.can_move], minlength=cluster.n_pms)
        self.is_candidate = (self.n_held > 0) & (n_fixed == 0)
        self.total_free = home.free[cluster.active & (self.n_held > 0)].sum(axis=0, dtype=np.int64)

        self.resource_weight = 1 / np.maximum(home.capacity.mean(axis=0), 1)
        sizes = (home.demand[cluster.shape_of, cluster.variant_of] * self.resource_weight).max(axis=1)
        self.vms_by_pm = np.lexsort((-sizes, cluster.bin_of))

        #: How hard each machine is to empty, [N]: its VMs, and a little for its load.
        loads = ((home.capacity - home.free) * self.resource_weight).max(axis=1)
        self.efforts: Array = self.n_held + LOAD_WEIGHT * loads

    def empty_in_order(self, ranks: Array, is_worthwhile: BoolArray, deadline: float) -> IntArray:
        """Try to empty the worthwhile machines [N], from the lowest rank [N] on, and return the moves [n, 3]."""
        candidates = np.flatnonzero(self.is_candidate & is_worthwhile)
        candidates = candidates[np.argsort(ranks[candidates], kind="stable")]
        layout = copy_layout(self.home)
        emptying = self._start_pass(candidates)

        n_pairs = np.cumsum(self.n_held[candidates]) * len(self.n_held)
        slice_starts = np.flatnonzero(np.diff(n_pairs // PAIRS_PER_SLICE)) + 1

        n_moves = 0
        for pms in np.split(candidates, slice_starts):
            n_held = self.n_held[pms]
            n_vms_tried = n_held[n_held <= self.max_moves - n_moves].sum()
            n_moves = _empty_machines(layout, emptying, pms, n_moves)
            if clock.charge(n_vms_tried * len(self.n_held) / COUNTED_PAIRS_PER_SECOND) >= deadline:
                break
        return emptying.log[:n_moves, :N_MOVE_COLUMNS].astype(np.int32)

    def _start_pass(self, candidates: LongArray) -> Emptying:
        """Spare as many of the first candidates as the moves and the total free capacity would allow to empty."""
        has_moves = np.cumsum(self.n_held[candidates]) <= self.max_moves
        has_room = (np.cumsum(self.home.capacity[candidates], axis=0, dtype=np.int64) <= self.total_free).all(axis=1)
        is_spared = np.zeros(len(self.n_held), np.bool_)
        is_spared[candidates[has_moves & has_room]] = True

        return Emptying(
            vms_by_pm=self.vms_by_pm,
            first_vm=np.append(0, np.cumsum(self.n_held)),
            resource_weight=self.resource_weight,
            is_spared=is_spared,
            has_received=np.zeros(len(self.n_held), np.bool_),
            log=np.zeros((min(self.max_moves, len(self.vms_by_pm)), N_LOG_COLUMNS), np.int64),
        )


@kernel
def _empty_machines(layout: Layout, emptying: Emptying, pms: LongArray, n_moves: int) -> int:
    """Try to empty each of the machines after `n_moves` earlier moves, and return the new number of moves."""
    for pm in pms:
        emptying.is_spared[pm] = False
        n_after = n_moves + layout.pms[pm, N_HELD]
        if emptying.has_received[pm] or n_after > emptying.log.shape[0]:
            continue

        if _move_all(layout, emptying, pm, n_moves):
            for move in range(n_moves, n_after):
                emptying.has_received[emptying.log[move, MOVE_PM]] = True
                emptying.is_spared[emptying.log[move, MOVE_PM]] = False
            n_moves = n_after
    return n_moves


@kernel
def _move_all(layout: Layout, emptying: Emptying, pm: int, n_moves: int) -> bool:
    """Move all VMs off the machine and log their moves, or change nothing and return False."""
    first = emptying.first_vm[pm]
    for n_moved in range(emptying.first_vm[pm + 1] - first):
        vm = emptying.vms_by_pm[first + n_moved]
        target, variant = _tightest_place(layout, emptying, vm, pm)
        if target == NO_PM:
            for move in range(n_moves + n_moved - 1, n_moves - 1, -1):
                undo_move(layout, emptying.log, move)
            return False
        relocate_and_log(layout, emptying.log, n_moves + n_moved, vm, target, variant)
    return True


@kernel
def _tightest_place(layout: Layout, emptying: Emptying, vm: int, source: int) -> tuple[int, int]:
    """Return the other machine in use, and the variant, that leave the least of what the VM needs; or NO_PM."""
    shape = layout.vms[vm, SHAPE]
    best = (NO_PM, NO_VARIANT)
    least_slack = np.inf

    for pm in range(layout.pms.shape[0]):
        if pm == source or layout.pms[pm, N_HELD] == 0:
            continue

        for variant in range(layout.n_variants[shape]):
            if not has_room_in(layout.free, layout.demand, pm, shape, NO_VARIANT, variant):
                continue

            slack = SPARED if emptying.is_spared[pm] else 0.0
            for resource in range(layout.free.shape[1]):
                if layout.demand[shape, variant, resource] > 0:
                    slack += layout.free[pm, resource] * emptying.resource_weight[resource]
            if slack < least_slack - EPSILON and is_permitted(layout, vm, pm):
                best = (pm, variant)
                least_slack = slack
    return best
