"""Scoring and pruning sequences of moves, for the rules and searches that may propose useless or illegal ones."""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.solving import clock
from allocenv.jit import kernel
from allocenv.problems.vm.solvers.layout import Layout, copy_layout
from allocenv.problems.vm.solvers.moves import (
    EPSILON,
    MOVE_VM,
    apply_move,
    is_legal,
    move_gain,
    read_move,
    total_value,
)

MIN_MOVE_PRICE = 1e-6  # in chunks; of two plans with the same gain, the shorter one is better


class ScoredPlan(NamedTuple):
    """Legal moves, and what they are worth."""

    moves: LongArray  # [n, 3]  legal in this order
    gains: Array  # [n]  without the price
    score: float  # the total gain up to the goal, minus the price of the moves


class PlanScorer:
    """Scores the plans that start from one placement.

    Args:
        home: that placement. It is not modified.
        goal: the value of the objective beyond which a gain is worth nothing; -inf for none.
    """

    def __init__(self, home: Layout, goal: float) -> None:
        self.home = home
        self.price = np.maximum(home.price, MIN_MOVE_PRICE)
        self.gain_at_goal = (home.base - goal) / home.unit - total_value(home)[0]

    def evaluate(self, moves: Array) -> ScoredPlan:
        """Return the plan of those moves that are legal when their turn comes, up to the step at which it is best."""
        moves = moves.astype(np.int64)
        gains = np.empty(len(moves))
        _make_legal_moves(copy_layout(self.home), moves, gains)
        moves = moves[np.isfinite(gains)]
        gains = gains[np.isfinite(gains)]

        scores = np.minimum(gains.cumsum(), self.gain_at_goal) - self.price[moves[:, MOVE_VM]].cumsum()
        scores = np.append(min(0.0, self.gain_at_goal), scores)
        n_moves = int(scores.argmax())
        return ScoredPlan(moves[:n_moves], gains[:n_moves], float(scores[n_moves]))

    def prune(self, plan: ScoredPlan, deadline: float) -> ScoredPlan:
        """Drop detours and moves that are not worth their price, unless a gain depends on them. The last goes first."""
        vms = plan.moves[:, MOVE_VM]
        moves_twice = np.bincount(vms)[vms] > 1
        is_doubtful = moves_twice | (plan.gains < self.price[vms])
        for index in np.flatnonzero(is_doubtful)[::-1]:
            if clock.tick() >= deadline:
                break
            if index < len(plan.moves):
                candidate = self.evaluate(np.delete(plan.moves, index, axis=0))
                if candidate.score > plan.score + EPSILON:
                    plan = candidate
        return plan


@kernel
def _make_legal_moves(layout: Layout, moves: LongArray, gains: Array) -> None:
    """Make the moves [n, 3] that are legal when their turn comes. Write their gains [n], or -inf for the others."""
    for i in range(moves.shape[0]):
        vm, pm, variant = read_move(moves, i)
        gains[i] = -np.inf
        if is_legal(layout, vm, pm, variant):
            gains[i] = move_gain(layout, vm, pm, variant)
            apply_move(layout, vm, pm, variant)
