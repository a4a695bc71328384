"""Reuniting the plans of a cluster's parts into one legal plan that keeps the move limit.

Every objective is a sum over machines. So the chains of a plan, which share no machine, gain the same in any order, and
any of them may be cut short. That lets the moves of all parts compete for the limit by their gain per move.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.solving.replay import replay
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import actions_of
from allocenv.problems.vm.solvers.large.division import chains_of

MIN_RATE = 1e-12  # a smaller gain per move is rounding noise


class RatedMoves(NamedTuple):
    """Moves that are legal on the whole cluster, in this order."""

    moves: IntArray  # [n, 3]
    rates: Array  # [n]  the reward per move of the stretch of its chain that it belongs to; never rises along a chain
    objectives: Array  # [n + 1]  starting with the objective before any move


def rate_moves(problem: VMRescheduling, cluster: Cluster, moves: IntArray) -> RatedMoves:
    """Replay the moves [n, 3] on the whole cluster, and rate them. A chain ends before its first illegal move.

    Moves that are legal in their own parts can conflict only through an anti-affinity group of racks.
    """
    chain_of = chains_of(cluster, moves)[moves[:, 1]]

    while True:  # dropping a move may leave its VM in the way of another one
        replayed = replay(problem, cluster, actions_of(problem, moves))
        if not replayed.illegal.any():
            return RatedMoves(moves, _rates(chain_of, replayed.rewards), replayed.costs)

        is_kept = _precedes_illegal_moves(chain_of, replayed.illegal)
        moves = moves[is_kept]
        chain_of = chain_of[is_kept]


def best_moves(problem: VMRescheduling, cluster: Cluster, moves: IntArray, rates: Array) -> RatedMoves:
    """Return a legal plan of the moves with the highest rates, best first. It ends at the move limit or the goal."""
    best_first = np.argsort(-rates, kind="stable")[: problem.max_moves]
    plan = rate_moves(problem, cluster, moves[best_first[rates[best_first] > MIN_RATE]])

    reaches_goal = plan.objectives <= problem.compiled_objective.goal
    if reaches_goal.any():
        return rate_moves(problem, cluster, plan.moves[: reaches_goal.argmax()])
    if (plan.rates <= MIN_RATE).any():  # a chain was cut before it paid off
        return best_moves(problem, cluster, plan.moves, plan.rates)
    return plan


def _precedes_illegal_moves(chain_of: LongArray, illegal: BoolArray) -> BoolArray:
    """Return which moves come before every illegal move of their chain, [n]."""
    first_illegal = np.full(chain_of.max() + 1, len(chain_of))
    np.minimum.at(first_illegal, chain_of[illegal], np.flatnonzero(illegal))
    is_before: BoolArray = np.arange(len(chain_of)) < first_illegal[chain_of]
    return is_before


def _rates(chain_of: LongArray, rewards: Array) -> Array:
    """Return `RatedMoves.rates`: a move that prepares a better one shares its reward (pooling adjacent violators)."""
    stretches: dict[int, list[tuple[float, list[int]]]] = {}  # chain -> the total reward and the moves of each

    for move, (chain, reward) in enumerate(zip(chain_of.tolist(), rewards.tolist(), strict=True)):
        earlier = stretches.setdefault(chain, [])
        total = reward
        members = [move]
        while earlier and earlier[-1][0] / len(earlier[-1][1]) < total / len(members):
            earlier_total, earlier_members = earlier.pop()
            total += earlier_total
            members = earlier_members + members
        earlier.append((total, members))

    rates = np.zeros(len(chain_of))
    for chain_stretches in stretches.values():
        for total, members in chain_stretches:
            rates[members] = total / len(members)
    return rates
