"""Named solvers for expert placement: two greedy rules, EPLB and local search."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TypeAlias

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.clock import perf_counter
from allocenv.core.replay import best_solution, replay
from allocenv.core.rollout import Policy, PolicySolver, rollout
from allocenv.core.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.experts.balance import align_slots
from allocenv.problems.experts.eplb import eplb, replicate
from allocenv.problems.experts.model import Layer
from allocenv.problems.experts.problem import Experts
from allocenv.problems.experts.solvers.actions import actions_to
from allocenv.problems.experts.solvers.greedy import greedy
from allocenv.problems.experts.solvers.search import DEFAULT_ROUNDS, rebalance

ROUNDS_PER_SECOND = 400.0  # search speed on the counted clock

PlacementFunction: TypeAlias = Callable[[Experts, Layer, SolverOptions], IntArray]


def _place_by_eplb(problem: Experts, layer: Layer, options: SolverOptions) -> IntArray:
    """Return EPLB's placement, or the existing one if EPLB needs too many copies."""
    placement = align_slots(layer.current, eplb(layer.loads, problem.slots, problem.gpus), problem.gpus)
    if np.count_nonzero(placement != layer.current) > problem.max_copies:
        return layer.placement
    return placement


def _place_by_search(problem: Experts, layer: Layer, options: SolverOptions) -> IntArray:
    """Return the best placement that the search finds before the time is up."""
    deadline = perf_counter() + options.seconds
    best = layer.placement

    while True:
        seed = options.draw_seed()
        best = rebalance(
            layer.loads, layer.current, problem.gpus, problem.max_copies, start=best, target_imbalance=0.0, seed=seed
        )
        if perf_counter(DEFAULT_ROUNDS / ROUNDS_PER_SECOND) >= deadline or options.stop():
            return best


def _lower_bound(problem: Experts, layer: Layer) -> float:
    """Return a lower bound on the imbalance, from the mean load and the heaviest replica."""
    replica_loads = layer.loads / replicate(layer.loads, problem.slots)
    return max(1.0, float(replica_loads.max() * problem.gpus / layer.loads.sum()))


def _placement_solver(name: str, place_fn: PlacementFunction) -> Solver:
    """Wrap a function that returns a placement as a solver that returns actions."""

    def solve(problem: Experts, layer: Layer, options: SolverOptions) -> Solution:
        start_time = perf_counter()
        actions = actions_to(layer.placement, place_fn(problem, layer, options))

        # When starting mid-episode, the intermediate placements can exceed the copy limit.
        illegal = replay(problem, layer, actions).illegal
        if illegal.any():
            actions = actions[: int(illegal.argmax())]

        bound = _lower_bound(problem, layer)
        solution = best_solution(problem, layer, actions, name, start_time, options.start)
        return replace(solution, bound=bound)

    return solve


def _policy_solver(name: str, policy: Policy) -> Solver:
    return PolicySolver(lambda problem, rng: policy, name)


SOLVERS = {
    "exchange": SolverSpec(_policy_solver("exchange", partial(greedy, only_coldest=True)), "quick"),
    "greedy": SolverSpec(_policy_solver("greedy", greedy), "quick"),
    "eplb": SolverSpec(_placement_solver("eplb", _place_by_eplb), "quick"),
    "search": SolverSpec(_placement_solver("search", _place_by_search), "anytime"),
}


def solvers_for(problem: Experts) -> dict[str, SolverSpec]:
    """Return the solvers by name. All of them support any problem parameters."""
    return SOLVERS


def expert(problem: Experts, layer: Layer, max_steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return the actions [n, 2] and rewards [n] of `greedy`, for imitation."""
    (episode,) = rollout(problem, [layer], greedy, max_steps)
    return episode.actions, episode.rewards
