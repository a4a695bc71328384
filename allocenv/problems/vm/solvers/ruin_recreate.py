"""Ruin and recreate (Schrimpf et al., J. Comput. Phys. 2000) on sequences of legal moves: the planner's search.

In a full cluster, often no single move is worth its price. One VM has to make room for another, or several have to
leave before a chunk is free. Greedy search stops there.

Each round drops some moves of the current plan, and the rule `look_ahead` spends the freed budget. Moves that have led
to no gain are then pruned, and the result is kept unless it is worse. For `fill`, which takes shorter chains, greedy
search spends the budget instead. Random *subsidies* let it start with moves that gain nothing.
"""

from collections.abc import Callable
from operator import attrgetter

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.core.solving import clock
from allocenv.core.solving.solver import never
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.reward.fill import N_PODS
from allocenv.problems.vm.reward.objective import CompiledObjective, coefficients_of, machine_fills
from allocenv.problems.vm.solvers.greedy import greedy_moves
from allocenv.problems.vm.solvers.layout import build_layout, copy_layout
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    MOVE_VM,
    N_MOVE_COLUMNS,
)
from allocenv.problems.vm.solvers.scoring import PlanScorer, ScoredPlan

# Amounts are in chunks or GPUs, and were tuned on other clusters than the benchmark's.
MIN_SUBSIDY = 0.001
MAX_SUBSIDY = 0.3
MAX_RUINED_FRACTION = 0.25  # of the moves
MAX_RUINED_PMS = 13  # a larger part of a long plan is slow to recreate, and rarely comes out better
SUBSIDISE_ALL_PROB = 0.3  # otherwise, only the VMs of a few machines are subsidised
MOVES_PER_SUBSIDISED_PM = 10  # at most one machine is subsidised for this many unused moves

# The work that the counted clock charges for a round
SECONDS_PER_ROUND = 1e-3
SECONDS_PER_PAIR = 6e-7  # for each pair of a machine and a shape


def ruin_and_recreate(
    cluster: Cluster,
    weights: CompiledObjective,
    max_moves: int,
    seconds: float,
    rng: np.random.Generator,
    start: IntArray | None = None,
    stop: Callable[[], bool] = never,
    complete: Callable[[Array, float], IntArray] | None = None,
) -> IntArray:
    """Return the best legal moves (VM, machine, variant) that the search finds, [n, 3].

    Args:
        cluster: the initial cluster.
        weights: the objective.
        max_moves: the maximum number of moves.
        seconds: the time limit.
        rng: the source of all random choices.
        start: at most `max_moves` legal moves to start from. The result is at least as good.
        stop: ends the search early once it returns True.
        complete: returns the moves that follow a ruined plan's by a deadline, in place of greedy search.
    """
    deadline = clock.tick() + seconds
    search = _Search(cluster, weights, max_moves, deadline, rng)
    round_seconds = SECONDS_PER_ROUND + SECONDS_PER_PAIR * cluster.n_pms * len(cluster.shape_nodes)

    # A large cluster may get only this round. It is best if subsidies just break ties.
    no_plan = search.scorer.evaluate(np.zeros((0, N_MOVE_COLUMNS)))
    plan = search.recreate(no_plan, subsidies=MIN_SUBSIDY * rng.random(cluster.n_vms))
    if start is not None:
        plan = max(search.extend(no_plan, start), plan, key=attrgetter("score"))

    while clock.charge(round_seconds) < deadline and cluster.can_move.any() and not stop():
        ruined = search.ruin(plan)
        if complete is None:
            candidate = search.recreate(ruined, search.draw_subsidies(ruined))
        else:
            candidate = search.extend(ruined, complete(ruined.moves, deadline))
        plan = max(candidate, plan, key=attrgetter("score"))
    return plan.moves.astype(np.int32)


class _Search:
    """The steps of `ruin_and_recreate`."""

    def __init__(
        self, cluster: Cluster, weights: CompiledObjective, max_moves: int, deadline: float, rng: np.random.Generator
    ) -> None:
        self.cluster = cluster
        self.goal = weights.goal
        self.max_moves = max_moves
        self.deadline = deadline
        self.rng = rng

        self.home = build_layout(cluster, weights)
        self.scorer = PlanScorer(self.home, weights.goal)

        demand = cluster.demand[cluster.shape_of, cluster.variant_of]
        capacity = np.maximum(cluster.capacity.T[cluster.bin_of], 1)
        self.size = (demand / capacity).sum(axis=1)  # [M]  relative to its machine
        self.stranded = _stranded_amounts(cluster, weights)

    def ruin(self, plan: ScoredPlan) -> ScoredPlan:
        """Drop the moves off a few random machines, and those that depend on them."""
        sources = self.cluster.bin_of[plan.moves[:, MOVE_VM]]
        is_complete = len(sources) == self.max_moves or plan.gains.sum() >= self.scorer.gain_at_goal
        min_ruined = 1 if is_complete else 0
        max_ruined = min(int(MAX_RUINED_FRACTION * len(sources)) + 1, MAX_RUINED_PMS)
        n_ruined = self.rng.integers(min_ruined, max_ruined + 1)
        is_ruined = np.isin(sources, self.rng.permutation(sources)[:n_ruined])
        return self.scorer.evaluate(plan.moves[~is_ruined])

    def recreate(self, plan: ScoredPlan, subsidies: Array) -> ScoredPlan:
        """Spend the rest of the budget greedily, with a subsidy [M] in place of the price for the VMs that have one."""
        layout = copy_layout(self.home)._replace(price=np.where(subsidies > 0, -subsidies, self.home.price))
        new_moves = greedy_moves(layout, self.max_moves - len(plan.moves), self.goal, plan.moves, self.deadline)
        return self.extend(plan, new_moves)

    def extend(self, plan: ScoredPlan, new_moves: IntArray) -> ScoredPlan:
        """Return the plan followed by the moves, without those that have led to no gain."""
        return self.scorer.prune(self.scorer.evaluate(np.vstack([plan.moves, new_moves])), self.deadline)

    def draw_subsidies(self, plan: ScoredPlan) -> Array:
        """Return a subsidy for each VM, [M]: for all of them, or for those of a few machines with stranded GPUs."""
        scale = MIN_SUBSIDY * (MAX_SUBSIDY / MIN_SUBSIDY) ** self.rng.random()
        subsidies: Array = scale * self.rng.random(self.cluster.n_vms)
        if self.rng.random() < SUBSIDISE_ALL_PROB or not self.stranded.any():
            return subsidies

        n_unused = self.max_moves - len(plan.moves)
        n_pms = self.rng.integers(1, n_unused // MOVES_PER_SUBSIDISED_PM + 2)
        pms = self.rng.choice(self.cluster.n_pms, n_pms, p=self.stranded / self.stranded.sum())
        is_subsidised = np.isin(self.cluster.bin_of, pms)
        weights = self.size * is_subsidised  # large VMs leave first
        weighted: Array = (subsidies + scale) / 2 * weights / max(weights.max(), EPSILON)
        return weighted


def _stranded_amounts(cluster: Cluster, weights: CompiledObjective) -> Array:
    """Return what typical pods cannot fill of each machine with a movable VM, [N], in the unit of `fill`."""
    typical = coefficients_of(cluster, weights).typical
    free = cluster.capacity - cluster.used
    stranded = typical[:, N_PODS].sum() * (weights.fill_scale @ free) - machine_fills(weights, typical, free)
    has_movable_vm = np.isin(np.arange(cluster.n_pms), cluster.bin_of[cluster.can_move])
    return np.where(has_movable_vm, stranded, 0.0)
