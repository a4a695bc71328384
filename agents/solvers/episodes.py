"""Agents as solvers, so that they can join heuristics and search in evaluations and plans."""

import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple

from allocenv.agents.acting.agent import Agent, ObservationPolicy
from allocenv.agents.solvers.views import solver_for_view_number
from allocenv.agents.two_stage import TwoStagePolicy, TwoStageSolver
from allocenv.agents.two_stage.beam import MAX_WIDTH, BeamSolver
from allocenv.core import Instance, Problem
from allocenv.core.problem.interface import with_view_number
from allocenv.core.solving.rollout import PolicySolver, episode_player, graph_batch_size, solve_together
from allocenv.core.solving.solver import BatchSolver, Solution, Solver, SolverOptions


def episode_solver(agent: Agent) -> Solver:
    """Return the solver that plays one episode with the agent's most likely actions, as `predict` chooses them."""
    return _EpisodeSolver(lambda problem, rng: agent.policy(problem), agent.name)


def gains_from_batches(agent: Agent, problem: Problem) -> bool:
    """Return whether the agent is slow on one episode at a time, and can play many side by side."""
    policy = agent.policy(problem)
    if episode_player(problem, policy) is not None:
        return False
    if agent.graph:
        return agent.acts_in_batches and graph_batch_size(problem) > 1
    if isinstance(policy, ObservationPolicy):
        return policy.agent.acts_in_batches
    return isinstance(policy, TwoStagePolicy) and agent.acts_in_batches


def batch_solver(agent: Agent) -> BatchSolver:
    """Return a function that plays the episodes of `episode_solver` on many instances, side by side."""

    def solve(problem: Problem, instances: Sequence[Instance]) -> list[Solution]:
        with _one_thread():
            return solve_together(agent.policy(problem), agent.name, problem, instances)

    return solve


def sampling_solver(agent: Agent, problem: Problem, n_samples: int | None = None) -> Solver | None:
    """Return the solver that keeps the best of many trajectories of a two-stage agent.

    Returns None for other agents, and for partially observable problems, where keeping the best would be hindsight.
    """
    if not problem.fully_observable:
        return None

    policy = agent.policy(problem)
    if not isinstance(policy, TwoStagePolicy):
        return None
    return _SingleThreaded(TwoStageSolver(policy.network, n_samples, agent.name, temperature=policy.temperature))


def beam_solver(agent: Agent, problem: Problem, width: int | None = None) -> Solver | None:
    """Return the beam search of a two-stage agent with a critic; otherwise None, as from `sampling_solver`."""
    if not problem.fully_observable:
        return None

    policy = agent.policy(problem)
    if not isinstance(policy, TwoStagePolicy) or not policy.has_critic:
        return None
    return _SingleThreaded(BeamSolver(policy, agent.name, width or MAX_WIDTH))


def planning_solver(agent: Agent, problem: Problem) -> Solver:
    """Return the solver that plays one episode for the planner. A two-stage agent's is cut at its best step.

    Raises:
        UserError: the agent does not fit the problem.
    """
    view = agent.view_number_for(problem)
    policy = agent.policy(with_view_number(problem, view))

    solver = episode_solver(agent)
    if problem.fully_observable and isinstance(policy, TwoStagePolicy):
        solver = _SingleThreaded(TwoStageSolver(policy.network, trajectories=1, name=agent.name))
    return solver_for_view_number(solver, view, problem)


def _one_thread() -> AbstractContextManager[None]:
    """Run torch on one thread, if it is in use. A plain function need not wait for its import."""
    if "torch" not in sys.modules:
        return nullcontext()

    from allocenv.agents.nn.threads import one_thread

    return one_thread()


class _EpisodeSolver(PolicySolver):
    """Runs torch on one thread. As it is still a `PolicySolver`, an evaluation need not replay a compiled episode."""

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        with _one_thread():
            return super().__call__(problem, instance, options)


class _SingleThreaded(NamedTuple):
    """A solver that runs torch on one thread."""

    solver: Solver

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        with _one_thread():
            return self.solver(problem, instance, options)
