"""The solvers and the expert of the rollout budget environment."""

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.rollout import Policy, PolicySolver, rollout
from allocenv.core.solver import SolverSpec
from allocenv.problems.budget.instances.sets import Instance
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.solvers.allocator_policy import allocator_policy
from allocenv.problems.budget.solvers.index_policies import even, oracle_signal, signal_index


def _as_solver(policy: Policy, name: str) -> PolicySolver:
    return PolicySolver(lambda problem, rng: policy, name)


SOLVERS = {
    "even": SolverSpec(_as_solver(even, "even"), role="quick"),
    "allocator": SolverSpec(_as_solver(allocator_policy, "allocator"), role="quick"),
    "signal_index": SolverSpec(_as_solver(signal_index, "signal_index"), role="quick"),
    "oracle_signal": SolverSpec(_as_solver(oracle_signal, "oracle_signal"), role="none"),
}


def solvers_for(problem: Budget) -> dict[str, SolverSpec]:
    """Return the solvers by name. Every solver supports all problem parameters."""
    return SOLVERS


def expert(
    problem: Budget, instance: Instance, max_steps: int, rng: np.random.Generator
) -> tuple[IntArray, FloatArray]:
    """Return the actions, [n, 2], and rewards, [n], of `signal_index`, which is the best policy without an oracle."""
    (episode,) = rollout(problem, [instance], signal_index, max_steps)
    return episode.actions, episode.rewards
