"""Solvers of task allocation by name: rules, the learned policy, search and the bound.

Solvers that know future tasks have names starting with `oracle_`. The planner is given all tasks of a mission, so it
may use them.
"""

from functools import cache
from typing import TYPE_CHECKING, Any

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.rollout import Policy, PolicySolver, rollout
from allocenv.core.solver import Solution, SolverSpec
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.proposals import BestProposal
from allocenv.problems.task.solvers.learnt import LinearPolicy, patience, shipped
from allocenv.problems.task.solvers.rounds import GeneticPolicy
from allocenv.problems.task.solvers.routes import WAITING, EarliestStart, follow_routes
from allocenv.problems.task.solvers.search import search, upper_bound
from allocenv.problems.task.solvers.teams import RULES, Rule, TeamPolicy, tune_patience
from allocenv.problems.task.solvers.tuned_patience import TunedPatience

if TYPE_CHECKING:
    from allocenv.problems.task.problem import Task


@cache
def tuned_patience(problem: "Task") -> Rule:
    """Return the patience rule that does best on the training missions of the preset."""
    return tune_patience(problem, [mission for _, mission in problem.instance_set("training")])


def bound(problem: Any, instance: Mission, *_: Any, **__: Any) -> Solution:
    """Return the lower bound of the objective, as objective and as bound, without a plan."""
    least = -upper_bound(problem, instance)
    return Solution(np.zeros((0, 2), np.int32), least, least, "oracle_bound")


def _follows(name: str, rule: Rule) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda _, rng: TeamPolicy(rule, rng), name), "quick")


def _starts_early(name: str, waiting: float) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda *_: EarliestStart(waiting), name), "quick")


TEAM_SOLVERS: dict[str, SolverSpec] = {
    # the best quick solver first, in case time is short
    "linear_cma": SolverSpec(
        PolicySolver(lambda problem, _: LinearPolicy(shipped(problem.preset)), "linear_cma"), "quick", True
    ),
    **{name: _follows(name, rule) for name, rule in RULES.items()},
    "tuned_patience": SolverSpec(
        PolicySolver(lambda problem, rng: TeamPolicy(tuned_patience(problem.plain), rng), "tuned_patience"), "none"
    ),
    "round_genetic": SolverSpec(PolicySolver(lambda _, rng: GeneticPolicy(rng), "round_genetic"), "none"),
    "oracle_search": SolverSpec(search, "anytime"),
    "oracle_bound": SolverSpec(bound, "none"),
}
PROPOSAL_SOLVERS: dict[str, SolverSpec] = {  # where actions are whole teams
    "linear_cma": SolverSpec(
        PolicySolver(lambda problem, _: BestProposal(shipped(problem.preset)), "linear_cma"), "quick", True
    ),
    "patience": SolverSpec(PolicySolver(lambda *_: BestProposal(patience()), "patience"), "quick"),
    "tuned_patience": SolverSpec(PolicySolver(lambda *_: TunedPatience().policy(), "tuned_patience"), "quick"),
    "greedy": SolverSpec(PolicySolver(lambda *_: BestProposal(patience(1e3)), "greedy"), "quick"),
    "oracle_bound": TEAM_SOLVERS["oracle_bound"],
}
ROUTE_SOLVERS: dict[str, SolverSpec] = {
    **{name: _starts_early(name, waiting) for name, waiting in WAITING.items()},
    "oracle_routing": SolverSpec(follow_routes, "anytime"),
}


def expert(problem: "Task", mission: Mission, steps: int, rng: np.random.Generator) -> tuple[IntArray, FloatArray]:
    """Return the first `steps` actions [n, 2] of an expert, and their rewards [n].

    The expert is the learned policy; for routing presets it is the best earliest-start rule on this mission.
    """
    policies: list[Policy] = [EarliestStart(waiting) for waiting in WAITING.values()]
    if not problem.rules.single:
        policies = [(BestProposal if problem.sends_teams else LinearPolicy)(shipped(problem.preset))]
    best = min((rollout(problem, [mission], policy)[0] for policy in policies), key=lambda played: played.cost)
    return best.actions[:steps], best.rewards[:steps]


def solvers_for(problem: "Task") -> dict[str, SolverSpec]:
    """Return the solvers that suit the problem, by name."""
    if problem.rules.single:
        return ROUTE_SOLVERS
    return PROPOSAL_SOLVERS if problem.sends_teams else TEAM_SOLVERS
