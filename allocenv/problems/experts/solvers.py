"""Solvers for expert placement: two rules, EPLB, which plans from nothing, and the search."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from allocenv.core import FloatArray, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.replay import best_solution, replay
from allocenv.core.rollout import PolicySolver, rollout
from allocenv.core.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.experts.eplb import eplb, replicate
from allocenv.problems.experts.instance_sets import Layer
from allocenv.problems.experts.model import gpu_loads, legal, level, loads_after, settled
from allocenv.problems.experts.search import ROUNDS, rebalance

ROUNDS_A_SECOND = 400.0  # of the counted clock


def greedy(batch: Batch, only_coldest: bool = False) -> IntArray:
    """Copy or exchange the expert of the hottest GPU that levels the loads most; stop when none does.

    No GPU gets a second copy of an expert. `only_coldest`: only with the coldest GPU.
    """
    problem: Any = batch.problem
    s, actions = batch.state, np.tile(np.array(problem.noop_action, np.int32), (batch.n, 1))
    gpu = np.arange(problem.slots) * problem.gpus // problem.slots
    for b in range(batch.n):
        loads = gpu_loads(s, b, problem.gpus)
        hottest = np.flatnonzero(gpu == loads.argmax())
        after = np.array([level(loads_after(s, b, source, problem.gpus)) for source in hottest.tolist()])  # [n, P]
        allowed = legal(s, b, hottest, problem.max_copies) & (not only_coldest or gpu == loads.argmin())
        on_gpu = (s.placement[b, hottest, None, None] == s.placement[b].reshape(problem.gpus, -1)).any(axis=2)  # [n, G]
        allowed &= ~on_gpu[:, gpu]
        after = np.where(allowed, after, np.inf).round(10)  # of equal ones the first
        row, slot = np.unravel_index(int(after.argmin()), after.shape)
        if after[row, slot] < level(loads) - 1e-9:
            actions[b] = hottest[row], slot
    return actions


def actions_to(placement: IntArray, target: IntArray) -> IntArray:
    """Return actions [n, 2] that lead from one placement [P] to another, at most one for each slot that differs."""
    now, copies, actions = placement.copy(), np.bincount(placement), []
    differs = np.flatnonzero(now != target).tolist()
    while differs:
        slot = next((each for each in differs if copies[now[each]] > 1), None)
        if slot is not None:
            source = int(np.flatnonzero(now == target[slot])[0])
            copies[now[slot]] -= 1
            copies[target[slot]] += 1
        else:  # every expert to be replaced has only this copy, which another slot needs
            source = differs[0]
            slot = next(each for each in differs if target[each] == now[source])
            now[source] = now[slot]
        now[slot] = target[slot]
        actions.append((source, slot))
        differs = [each for each in differs if now[each] != target[each]]
    return np.array(actions, np.int32).reshape(-1, 2)


def _from_nothing(problem: Any, layer: Layer, _: SolverOptions) -> IntArray:
    """Return EPLB's placement, or the present one where that would take too many copies."""
    target = settled(layer.held, eplb(layer.loads, problem.slots, problem.gpus), problem.gpus)
    return target if np.count_nonzero(target != layer.held) <= problem.max_copies else layer.placement


def _searched(problem: Any, layer: Layer, options: SolverOptions) -> IntArray:
    """Search until the time is up."""
    until, best = perf_counter() + options.seconds, layer.placement
    while True:
        seed = options.draw_seed()
        best = rebalance(layer.loads, layer.held, problem.gpus, problem.max_copies, best, enough=0.0, seed=seed)
        if perf_counter(ROUNDS / ROUNDS_A_SECOND) >= until or options.stop():
            return best


def _solver(name: str, place: Callable[..., IntArray]) -> Solver:
    """Return a solver from a function that returns a placement."""

    def solve(problem: Any, instance: Layer, options: SolverOptions) -> Solution:
        began = perf_counter()
        actions = actions_to(instance.placement, place(problem, instance, options))
        refused = replay(problem, instance, actions).illegal
        if refused.any():  # too many copies on the way, which can happen only after the start of an episode
            actions = actions[: int(refused.argmax())]
        heaviest = instance.loads / replicate(instance.loads, problem.slots)
        bound = max(1.0, float(heaviest.max() * problem.gpus / instance.loads.sum()))
        return replace(best_solution(problem, instance, actions, name, began, options.start), bound=bound)

    return solve


SOLVERS = {
    "exchange": SolverSpec(PolicySolver(lambda *_: partial(greedy, only_coldest=True), "exchange"), "quick"),
    "greedy": SolverSpec(PolicySolver(lambda *_: greedy, "greedy"), "quick"),
    "eplb": SolverSpec(_solver("eplb", _from_nothing), "quick"),
    "search": SolverSpec(_solver("search", _searched), "anytime"),
}


def solvers_for(problem: Problem) -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem, by name."""
    return SOLVERS


def expert(problem: Problem, instance: Layer, steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return at most `steps` actions [n, 2] of `greedy`, and their rewards [n]."""
    (episode,) = rollout(problem, [instance], greedy, steps)
    return episode.actions, episode.rewards
