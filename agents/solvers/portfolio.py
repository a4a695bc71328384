"""The planner's default portfolio: a problem's own solvers, with a trained agent's plan as one of their starts."""

import logging
from collections.abc import Mapping
from functools import partial

from allocenv.agents.acting.agent import Agent
from allocenv.agents.solvers.pretrained import pretrained_starts
from allocenv.core import Instance, Problem
from allocenv.core.solving.solver import Solution, Solver, SolverOptions, SolverSpec
from allocenv.problems.registry import solvers_of, spec_of
from allocenv.utils.errors import UserError

_log = logging.getLogger(__name__)


def default_portfolio(problem: Problem) -> dict[str, SolverSpec]:
    """Return the problem's solvers and, if its search profits from good starts, the pretrained agents that give one."""
    return _adapted(problem, _default_solvers(problem))


def portfolio_with(agent: Agent, problem: Problem) -> Mapping[str, SolverSpec]:
    """Return the default portfolio, led by the agent. If the agent does not fit the problem, warn and leave it out."""
    from allocenv.agents.solvers.episodes import planning_solver  # slow to import

    try:
        solver = planning_solver(agent, problem)
    except UserError as error:
        _log.warning("Planning without the agent. %s", error)
        return default_portfolio(problem)

    portfolio = _adapted(problem, {agent.name: SolverSpec(solver, "quick", learned=True), **_default_solvers(problem)})
    spec = portfolio[agent.name]
    return portfolio | {agent.name: spec._replace(solver=partial(_solve_in_half_the_time, spec.solver))}


def _solve_in_half_the_time(solver: Solver, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
    """Run a solver that may be slow, and leave time for the rules, whose plan may be better than half an episode."""
    return solver(problem, instance, options._replace(seconds=options.seconds / 2))


def _default_solvers(problem: Problem) -> dict[str, SolverSpec]:
    solvers = dict(solvers_of(problem))
    if any(spec.role == "start" for spec in solvers.values()):
        solvers |= pretrained_starts(problem)
    return solvers


def _adapted(problem: Problem, solvers: dict[str, SolverSpec]) -> dict[str, SolverSpec]:
    adapt = spec_of(type(problem)).adapt_portfolio
    return solvers if adapt is None else dict(adapt(problem, solvers))
