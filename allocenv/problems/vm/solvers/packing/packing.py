"""Tight packing: finding places for given VMs on machines that seem too full for them.

The VMs are forced onto the machines, and annealing then removes the overload (`overload.py`). This makes room for
waiting VMs (`room.py`), and for the VMs on machines that are being emptied (`savings.py`).

In a large cluster, each search is limited to a subset of the machines. Half of them are those that come closest to
fitting the VMs. The other half are drawn at random, to absorb the VMs that get pushed out.
"""

from collections.abc import Callable, Sequence
from copy import copy

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.solving import clock
from allocenv.core.solving.solver import never
from allocenv.jit.random import make_rng
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import BIN, HOME_BIN, HOME_VARIANT, VARIANT, build_layout, copy_layout
from allocenv.problems.vm.solvers.moves import EPSILON, N_LOG_COLUMNS, N_MOVE_COLUMNS, relocate
from allocenv.problems.vm.solvers.packing.overload import (
    BEST,
    Subproblem,
    anneal_overload,
    compute_insertion_overloads,
    recompute_totals,
    restore_best,
)
from allocenv.problems.vm.solvers.packing.sampling import THRESHOLDS

MAX_MACHINES = 64  # per subproblem

# The annealing schedule, in units of overload: 1 means over capacity by one average VM.
N_TEMPERATURES = 20
START_TEMPERATURE = 0.3
END_TEMPERATURE = 0.01
MOVE_PENALTY = 0.15  # the penalty for displacing a VM of average cost

MIN_COST = 1e-3  # the floor on a move's relative cost, which prevents needless zero-cost moves
COUNTED_TRIALS_PER_SECOND = 8e6


class Packing:
    """A placement, and the legal moves that lead to it. It starts as the cluster's own placement.

    Args:
        cluster: the machines and VMs.
        compiled_objective: the objective.
        is_waiting: which VMs are on placeholders, [M]. Placing them does not count as a move.
        max_moves: the maximum number of migrations.
        seed: the random seed.
    """

    def __init__(
        self, cluster: Cluster, weights: CompiledObjective, is_waiting: BoolArray, max_moves: int, seed: int
    ) -> None:
        self.is_waiting = is_waiting
        self.max_moves = max_moves
        self.rng = np.random.default_rng(seed)
        self.kernel_rng = make_rng(seed)

        self.start = build_layout(cluster, weights)  # here, the waiting VMs always stay on their placeholders
        self.current = copy_layout(self.start)
        self.machines = np.setdiff1d(np.flatnonzero(cluster.active), cluster.bin_of[is_waiting])
        self.is_large = len(self.machines) > MAX_MACHINES

        # The contested resources. Placeholder resources are excluded, since no machine runs out of them.
        demand = cluster.demand[cluster.shape_of, cluster.variant_of]
        is_contested = np.asarray(cluster.demand[np.unique(cluster.shape_of)].any(axis=(0, 1)))  # as any variant
        if is_waiting.any():
            is_contested[weights.term_resource] = False
        self.resources = np.flatnonzero(is_contested)

        shape_demand = self.start.demand[:, :, self.resources].astype(np.float64)
        mean_demand = shape_demand.sum(axis=(0, 1)) / np.maximum((shape_demand > 0).sum(axis=(0, 1)), 1)
        self.weight = 1 / np.maximum(mean_demand, EPSILON)

        max_capacity = np.maximum(cluster.capacity[self.resources].max(axis=1), 1)
        self.size: Array = (demand[:, self.resources] / max_capacity).max(axis=1, initial=0)  # [M]

        costs = np.where(is_waiting, 0.0, cluster.cost).astype(np.float64)
        mean_cost = float(costs[costs > 0].mean()) if costs.any() else 1.0
        self.relative_cost = np.where(is_waiting, 0.0, np.maximum(costs / mean_cost, MIN_COST))

        self._committed_moves: list[Move] = []  # the moves up to `start`; empty unless the cluster is large
        self._open_moves: list[Move] = []  # the moves from `start` to `current`, which any search may replace
        self._open_cost = 0.0

    @property
    def moves(self) -> list[Move]:
        """The migrations so far, in a legal order."""
        return self._committed_moves + self._open_moves

    def copy(self) -> Packing:
        """Return a packing that can change independently. The random generators are shared."""
        other = copy(self)
        other.start = copy_layout(self.start)
        other.current = copy_layout(self.current)
        return other

    def make(self, moves: Sequence[Move]) -> None:
        """Make legal moves of VMs that have not moved yet, each once."""
        for move in moves:
            relocate(self.current, *move)

        self._open_moves = [*self._open_moves, *moves]
        self._open_cost += float(sum(self.relative_cost[vm] for vm, _, _ in moves))
        if self.is_large:
            self._commit()

    def is_placed(self, vm: int) -> bool:
        """Return whether a waiting VM has left its placeholder."""
        return bool(self.current.vms[vm, BIN] != self.current.vms[vm, HOME_BIN])

    def select_machines(self, vm: int, is_closed: BoolArray | None = None) -> LongArray:
        """Return the machines to search for a place for the VM, excluding those in the mask `is_closed`, [N]."""
        pms = self.machines if is_closed is None else self.machines[~is_closed[self.machines]]
        if len(pms) <= MAX_MACHINES:
            return pms

        overloads, _ = self._insertion_overloads(self._build_subproblem([], pms), vm)
        ranking = pms[np.argsort(overloads[pms], kind="stable")]
        half = MAX_MACHINES // 2
        random_half = self.rng.choice(ranking[half:], half, replace=False)
        return np.sort(np.append(ranking[:half], random_half))

    def pack(
        self, vms: Sequence[int], pms: LongArray, n_trials: int, deadline: float, stop: Callable[[], bool] = never
    ) -> bool:
        """Find places on the machines for the VMs. Return False, and change nothing, if that fails.

        Args:
            vms: the VMs to place. If there are none, the search looks for cheaper moves that keep all VMs placed.
            pms: the machines that may change.
            n_trials: the number of trials per temperature.
            deadline: the time of the `clock` at which to stop.
            stop: ends the search early once it returns True.
        """
        subproblem = self._build_subproblem(vms, pms)
        if len(subproblem.movable_vms) == 0:
            return False
        if not self._force_in(subproblem, vms):
            restore_best(self.current, subproblem)
            return False

        recompute_totals(self.current, subproblem)
        cost_to_beat = np.inf if len(vms) else self._open_cost
        subproblem.cost[BEST] = cost_to_beat

        for stage in range(N_TEMPERATURES):
            progress = stage / (N_TEMPERATURES - 1)
            temperature = START_TEMPERATURE * (END_TEMPERATURE / START_TEMPERATURE) ** progress
            anneal_overload(self.current, self.start, subproblem, n_trials, temperature, MOVE_PENALTY)
            if clock.charge(n_trials / COUNTED_TRIALS_PER_SECOND) >= deadline or stop():
                break

        restore_best(self.current, subproblem)
        if subproblem.cost[BEST] >= cost_to_beat:
            return False

        best_moves = subproblem.best_moves[: subproblem.n_best_moves[0]]
        self._open_moves = [(vm, pm, variant) for vm, pm, variant in best_moves.tolist()]
        self._open_cost = float(subproblem.cost[BEST])
        if self.is_large:
            self._commit()
        return True

    def _force_in(self, subproblem: Subproblem, vms: Sequence[int]) -> bool:
        """Put each VM, largest first, where it causes the least overload. Return False if one is permitted nowhere."""
        for vm in sorted(vms, key=lambda vm: -self.size[vm]):
            overloads, variants = self._insertion_overloads(subproblem, vm)
            pm = int(np.argmin(overloads))
            if overloads[pm] == np.inf:
                return False
            relocate(self.current, vm, pm, int(variants[pm]))
        return True

    def _insertion_overloads(self, subproblem: Subproblem, vm: int) -> tuple[Array, LongArray]:
        n_pms = len(self.current.pms)
        overloads = np.full(n_pms, np.inf)
        variants = np.zeros(n_pms, np.int64)
        compute_insertion_overloads(self.current, subproblem, vm, overloads, variants)
        return overloads, variants

    def _build_subproblem(self, vms: Sequence[int], pms: LongArray) -> Subproblem:
        """Return the subproblem in which `vms` and the VMs already on `pms` may move."""
        layout = self.current
        is_selected = np.zeros(len(layout.pms), np.bool_)
        is_selected[pms] = True

        is_movable = layout.movable & is_selected[layout.vms[:, BIN]]
        is_movable[list(vms)] = True
        movable_vms = np.flatnonzero(is_movable)
        moves_left = self.max_moves - len(self._committed_moves)

        return Subproblem(
            pms=pms,
            is_selected=is_selected,
            movable_vms=movable_vms,
            is_waiting=self.is_waiting,
            relative_cost=self.relative_cost,
            resources=self.resources,
            weight=self.weight,
            overload=np.zeros(len(layout.pms)),
            n_overloaded=np.zeros(1, np.int64),
            cost=np.zeros(2),
            best_moves=np.zeros((moves_left, N_MOVE_COLUMNS), np.int64),
            n_best_moves=np.zeros(1, np.int64),
            best_bin=layout.vms[:, BIN].copy(),
            best_variant=layout.vms[:, VARIANT].copy(),
            queue=np.zeros(len(movable_vms), np.int64),
            log=np.zeros((moves_left, N_LOG_COLUMNS), np.int64),
            thresholds=THRESHOLDS,
            rng=self.kernel_rng,
        )

    def _commit(self) -> None:
        """Make the open moves final, so that later searches, on other machines, start after them."""
        for vm, pm, variant in self._open_moves:
            relocate(self.start, vm, pm, variant)
            for layout in (self.start, self.current):
                layout.vms[vm, HOME_BIN] = pm
                layout.vms[vm, HOME_VARIANT] = variant

        self._committed_moves = self.moves
        self._open_moves = []
        self._open_cost = 0.0
