"""Large neighbourhood search (Shaw, CP 1998) for cheaper plans that place equally important waiting VMs."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, LongArray
from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.cluster import Cluster, Move
from allocenv.problems.vm.pending import waiting_mask
from allocenv.problems.vm.reward.objective import CompiledObjective
from allocenv.problems.vm.solvers.layout import BIN, HOME_BIN, HOME_VARIANT, VARIANT, Layout, build_layout, copy_layout
from allocenv.problems.vm.solvers.moves import apply_move, is_legal, leave_gain
from allocenv.problems.vm.solvers.ordering import order_on_layout
from allocenv.problems.vm.solvers.packing.chains import allocate_scratch
from allocenv.problems.vm.solvers.packing.ejection import place_in_order

DEFAULT_ITERATIONS = 200
MAX_PLAN_LENGTH = 600  # ordering the moves takes cubic time, and the iterations would hardly change a longer plan
MAX_UNPLACED = 3  # placed VMs that go back to waiting in one iteration
WEIGHT_NOISE = 1.0  # the standard deviation of the log-normal weights of the resources


class _Score(NamedTuple):
    """The key by which plans are compared; lower is better."""

    negative_value: float  # minus the value of the placed VMs
    cost: float  # the total migration cost
    n_migrations: int


def shorten_plan(
    cluster: Cluster,
    weights: CompiledObjective,
    moves: Sequence[Move],
    seconds: float,
    n_iterations: int = DEFAULT_ITERATIONS,
) -> list[Move]:
    """Return moves that place equally important VMs at a lower cost, or the same moves if none are found.

    Each iteration works on the final placement: a few placed VMs go back to waiting, every VM that can return home
    does so, and ejection then makes room for the waiting VMs again.
    """
    if len(moves) > MAX_PLAN_LENGTH:
        return list(moves)

    search = _PlanShortener(cluster, weights)
    deadline = clock.now() + seconds

    current = search.layout_after(moves)
    current_score = search.score_placement(current)
    best_moves = list(moves)
    best_score = search.score_plan(moves)  # may be worse than its placement, if it moves a VM twice

    for _ in range(n_iterations):
        if clock.tick() >= deadline or best_score.n_migrations == 0:
            break

        candidate = copy_layout(current)
        search.destroy(candidate)
        search.repair(candidate, current_score.n_migrations, deadline)
        score = search.score_placement(candidate)
        if score > current_score:
            continue
        current = candidate
        current_score = score

        if score < best_score:
            new_moves = search.moves_to(candidate)
            plan_score = search.score_plan(new_moves)
            if plan_score < best_score:  # otherwise its moves block each other
                best_moves = new_moves
                best_score = plan_score

    return best_moves


class _PlanShortener:
    """The steps of `shorten_plan`."""

    def __init__(self, cluster: Cluster, weights: CompiledObjective) -> None:
        self.cluster = cluster
        self.home = build_layout(cluster, weights)
        self.scratch = allocate_scratch(self.home, weights)
        self.rng = np.random.default_rng(0)

        self.is_waiting = waiting_mask(cluster)
        self.waiting = np.flatnonzero(self.is_waiting)
        self.running = np.flatnonzero(cluster.can_move & ~self.is_waiting)
        self.value = np.array([leave_gain(self.home, vm) for vm in self.waiting.tolist()])  # per waiting VM

    def destroy(self, layout: Layout) -> None:
        """Send a few placed VMs back to their placeholders, and then every running VM home that has room there."""
        placed_vms = self.rng.permutation(self.waiting[self._is_placed(layout)])
        n_unplaced = self.rng.integers(1, MAX_UNPLACED + 1)
        for vm in placed_vms[:n_unplaced].tolist():
            apply_move(layout, vm, layout.vms[vm, HOME_BIN], layout.vms[vm, HOME_VARIANT])

        for vm in self.rng.permutation(self._migrated_vms(layout)).tolist():
            home = layout.vms[vm, HOME_BIN], layout.vms[vm, HOME_VARIANT]
            if is_legal(layout, vm, *home):
                apply_move(layout, vm, *home)

    def repair(self, layout: Layout, max_migrations: int, deadline: float) -> None:
        """Place waiting VMs by ejection, most important first, breaking ties at random."""
        noise = self.rng.lognormal(0.0, WEIGHT_NOISE, len(self.scratch.weight))
        scratch = self.scratch._replace(weight=self.scratch.weight * noise)

        unplaced_indices = self.rng.permutation(np.flatnonzero(~self._is_placed(layout)))
        order = unplaced_indices[np.argsort(-self.value[unplaced_indices], kind="stable")]
        migrations_left = max_migrations - len(self._migrated_vms(layout))
        max_moves = migrations_left + len(order)
        place_in_order(layout, scratch, self.waiting[order].tolist(), max_moves, migrations_left, deadline)

    def layout_after(self, moves: Sequence[Move]) -> Layout:
        layout = copy_layout(self.home)
        for move in moves:
            apply_move(layout, *move)
        return layout

    def moves_to(self, layout: Layout) -> list[Move]:
        moves, _ = order_on_layout(self.home, layout.vms[:, BIN], layout.vms[:, VARIANT])
        return [(vm, pm, variant) for vm, pm, variant in moves.tolist()]

    def score_placement(self, layout: Layout) -> _Score:
        return self._score(layout, self._migrated_vms(layout))

    def score_plan(self, moves: Sequence[Move]) -> _Score:
        migrated_vms = np.array([vm for vm, _, _ in moves if not self.is_waiting[vm]], np.int64)
        return self._score(self.layout_after(moves), migrated_vms)

    def _score(self, layout: Layout, migrated_vms: LongArray) -> _Score:
        value = float(self.value[self._is_placed(layout)].sum())
        cost = float(self.cluster.cost[migrated_vms].sum())
        return _Score(-round(value, 9), round(cost, 6), len(migrated_vms))  # rounding errors must not break ties

    def _is_placed(self, layout: Layout) -> BoolArray:
        """Return whether each of `waiting` has left its placeholder."""
        mask: BoolArray = layout.vms[self.waiting, BIN] != layout.vms[self.waiting, HOME_BIN]
        return mask

    def _migrated_vms(self, layout: Layout) -> LongArray:
        """Return the running VMs that are displaced."""
        vms = layout.vms[self.running]
        is_displaced = (vms[:, BIN] != vms[:, HOME_BIN]) | (vms[:, VARIANT] != vms[:, HOME_VARIANT])
        migrated_vms: LongArray = self.running[is_displaced]
        return migrated_vms
