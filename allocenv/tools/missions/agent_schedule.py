"""`allocenv plan missions --agent`: an agent schedules the mission, and the search starts from its schedule."""

import numpy as np

from allocenv.agents.acting import Agent
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.replay import replay
from allocenv.core.solver import Solution, SolverOptions
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.model import Routing, Schedule
from allocenv.utils.errors import UserError


def schedule_with(agent: Agent, routing: Routing, seconds: float, seed: int) -> Schedule:
    """Return the schedule of the best episode that the agent plays within the time limit.

    Raises:
        UserError: the agent does not fit the problem, or its episode is not a valid plan.
    """
    instance = MissionInstance(routing)
    problem = Missions(source=(instance,))
    solution = _best_episode(agent, problem, instance, seconds, seed)

    batch = Batch(problem, 1)
    batch.load([instance])
    for action in solution.actions:
        batch.step(action[None])
    return problem.schedule(batch.state, 0)


def _best_episode(agent: Agent, problem: Missions, instance: MissionInstance, seconds: float, seed: int) -> Solution:
    """Return the agent's episode with its most likely actions, or a better one that it samples in the time left.

    The first episode is always played to its end.
    """
    from allocenv.agents.solvers import episode_solver, sampling_solver  # imports torch

    sampler = sampling_solver(agent, problem)
    rng = np.random.default_rng(seed)

    start_time = perf_counter()
    solution = episode_solver(agent)(problem, instance, SolverOptions(np.inf, rng))
    if not np.isfinite(solution.objective):
        reason = replay(problem, instance, solution.actions).refused
        raise UserError(f"{agent.name}: expected a valid plan, but {reason}.")

    seconds_left = seconds - (perf_counter() - start_time)
    if sampler is None or seconds_left <= 0:
        return solution
    return sampler(problem, instance, SolverOptions(seconds_left, rng, start=solution))
