"""The built-in methods on a subclass without a constraint.

Their plans stay legal there. So each solves the built-in problem, and a replay gives the user's objective and metrics.
"""

import copy
import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from allocenv.core import Instance, IntArray
from allocenv.core.batch import Batch
from allocenv.core.problem.interface import with_interface
from allocenv.core.solving.replay import replay
from allocenv.core.solving.rollout import MakePolicy, Policy, PolicySolver, SimulatedPolicy
from allocenv.core.solving.solver import BatchSolver, Solution, Solver, SolverOptions, SolverSpec
from allocenv.utils.errors import UserError


def replayed_solvers(problem: Any, solvers: Mapping[str, SolverSpec]) -> dict[str, SolverSpec]:
    """Return solvers of `problem.without_hooks` as solvers of the problem, unless it rules out their actions."""
    return {name: _replayed(problem, spec) for name, spec in solvers.items() if _allows(problem, spec.interface)}


def replayed_policy(make_policy: MakePolicy) -> MakePolicy:
    """Return a policy of the built-in problem as one for its subclasses."""
    return partial(_make_on_built_in, make_policy)


def is_simulated(solver: Solver, problem: Any) -> bool:
    """Return whether a solver runs inside the simulator, and so has no actions to replay."""
    return isinstance(solver, PolicySolver) and isinstance(
        solver.make(problem, np.random.default_rng(0)), SimulatedPolicy
    )


def _allows(problem: Any, interface: Mapping[str, object]) -> bool:
    try:
        with_interface(problem, interface)
    except UserError:
        return False
    return True


def _replayed(problem: Any, spec: SolverSpec) -> SolverSpec:
    solver = spec.solver
    if is_simulated(solver, problem.without_hooks):  # it calls the hooks itself
        return spec

    return spec._replace(
        solver=_PolicyOnBuiltIn(solver) if isinstance(solver, PolicySolver) else partial(_solve, solver),
        batch_solver=partial(_solve_batch, spec.batch_solver) if spec.batch_solver else None,
        role="anytime" if spec.role == "exact" and problem.changes_objective else spec.role,
    )


def _solve(solver: Solver, problem: Any, instance: Instance, options: SolverOptions) -> Solution:
    if not problem.changes_objective:
        return _judged(problem, instance, solver(problem.without_hooks, instance, options))

    solution = _judged(problem, instance, solver(problem.without_hooks, instance, options._replace(start=None)))
    return options.start if options.start and options.start.objective <= solution.objective else solution


def _solve_batch(solver: BatchSolver, problem: Any, instances: Sequence[Instance]) -> list[Solution]:
    solutions = solver(problem.without_hooks, instances)
    return [_judged(problem, instance, solution) for instance, solution in zip(instances, solutions, strict=True)]


def _judged(problem: Any, instance: Instance, solution: Solution) -> Solution:
    """Return a solution of the built-in problem, without anything that does not hold under the hooks."""
    solution = replace(solution, played=None, measurement=None)
    if not problem.changes_objective or not math.isfinite(solution.objective):
        return solution

    played = replay(problem, instance, solution.actions)
    objective = math.inf if played.refused else played.costs[-1]
    return replace(solution, objective=objective, bound=-math.inf, optimal=False, played=played)


def _make_on_built_in(make_policy: MakePolicy, problem: Any, rng: np.random.Generator) -> Policy:
    policy = make_policy(problem.without_hooks, rng)

    def choose(batch: Batch) -> IntArray:
        built_in_batch = copy.copy(batch)
        built_in_batch.problem, built_in_batch.state = problem.without_hooks, batch.state.built_in
        return policy(built_in_batch)

    return choose


class _PolicyOnBuiltIn(PolicySolver):
    """Still a `PolicySolver`, by which evaluations and `baseline_policy` know that it takes one pass."""

    def __init__(self, solver: PolicySolver) -> None:
        super().__init__(replayed_policy(solver.make), solver.name)
        self._solver = solver

    def __call__(self, problem: Any, instance: Instance, options: SolverOptions) -> Solution:
        return _solve(self._solver, problem, instance, options)
