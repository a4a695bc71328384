"""Agents as solvers, so that they can join heuristics and search in evaluations and plans."""

from typing import NamedTuple

import torch

from allocenv.agents.acting import Agent
from allocenv.agents.two_stage import TwoStagePolicy, TwoStageSolver
from allocenv.core import Instance, Problem
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import Solution, Solver, SolverOptions


def episode_solver(agent: Agent) -> Solver:
    """Return the solver that plays one episode with the agent's most likely actions, as `predict` chooses them."""
    return _SingleThreaded(PolicySolver(lambda problem, rng: agent.policy(problem), agent.name))


def sampling_solver(agent: Agent, problem: Problem) -> Solver | None:
    """Return the solver that keeps the best of many trajectories of a two-stage agent.

    Returns None for other agents, and for partially observable problems, where keeping the best would be hindsight.
    """
    if not problem.fully_observable:
        return None

    policy = agent.policy(problem)
    if not isinstance(policy, TwoStagePolicy):
        return None
    return _SingleThreaded(TwoStageSolver(policy.network, name=agent.name, temperature=policy.temperature))


def planning_solver(agent: Agent, problem: Problem) -> Solver:
    """Return the solver that plays one episode for the planner. A two-stage agent's is cut at its best step.

    Raises:
        UserError: the agent does not fit the problem.
    """
    policy = agent.policy(problem)
    if problem.fully_observable and isinstance(policy, TwoStagePolicy):
        return _SingleThreaded(TwoStageSolver(policy.network, trajectories=1, name=agent.name))
    return episode_solver(agent)


class _SingleThreaded(NamedTuple):
    """A solver that runs torch on one thread. More threads are slower on such small inputs, and round differently."""

    solver: Solver

    def __call__(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        n_threads = torch.get_num_threads()
        torch.set_num_threads(1)
        try:
            return self.solver(problem, instance, options)
        finally:
            torch.set_num_threads(n_threads)
