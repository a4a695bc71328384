"""An agent in the planner's portfolio, all of whose solvers get the same problem."""

from functools import partial

from allocenv.core import Instance, Problem
from allocenv.core.problem.interface import view_number_of, with_view_number
from allocenv.core.solving.solver import Solution, Solver, SolverOptions


def solver_for_view_number(solver: Solver, view: int | None, problem: Problem) -> Solver:
    """Return an agent's solver for this problem and its parts, given the `view` that the agent needs, if any."""
    return solver if view in (None, view_number_of(problem)) else partial(_solve_in_view, solver, view)


def _solve_in_view(
    solver: Solver, view: int | None, problem: Problem, instance: Instance, options: SolverOptions
) -> Solution:
    return solver(with_view_number(problem, view), instance, options)
