"""An agent schedules the mission, and the search of `allocenv plan missions` starts from its schedule."""

import numpy as np

from allocenv.agents.acting.agent import Agent
from allocenv.agents.solvers.pretrained import pretrained_solvers
from allocenv.core.batch import Batch
from allocenv.core.solving import clock
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.model import Routing, Schedule
from allocenv.problems.missions.solvers.registry import solvers_for
from allocenv.utils.errors import UserError
from allocenv.utils.pause import paused

MIN_TASKS_FOR_PRETRAINED = 150  # with 100 tasks, the search does as well alone in the default time
NETWORK_SLOWDOWN = 4.0  # an episode of the network takes about so many times as long as one of `linear`


def schedule_with(agent: Agent, routing: Routing, seconds: float, seed: int) -> Schedule:
    """Return the schedule of the best episode that the agent plays within the time limit.

    Raises:
        UserError: the agent does not fit the problem, or its episode is not a valid plan.
    """
    instance = MissionInstance(routing)
    problem = Missions(source=(instance,))
    return _schedule_of(problem, instance, _best_episode(agent, problem, instance, seconds, seed))


def pretrained_schedule(routing: Routing, seconds: float, seed: int) -> Schedule | None:
    """Return the best schedule that `linear` and the pretrained agent's beam find in time, where it helps the search.

    That is on large missions without deadlines, in which the time counts rather than the travel. With deadlines, the
    search makes better use of the time. The result is None for other missions, and if no episode ends in time.
    """
    has_deadlines = np.isfinite(routing.latest_end).any() or np.isfinite(routing.shift[:, 1]).any()
    if routing.n_tasks < MIN_TASKS_FOR_PRETRAINED or has_deadlines or routing.objective == "travel":
        return None

    instance = MissionInstance(routing)
    problem = Missions(source=(instance,))
    if routing.n_tasks * problem.step_seconds(instance) > seconds:
        return None

    rng = np.random.default_rng(seed)
    solution = solvers_for(problem)["linear"].solver(problem, instance, SolverOptions(seconds, rng))

    beam = pretrained_solvers(problem).get("two_stage_beam")
    seconds_left = seconds - solution.seconds
    if beam is not None and seconds_left > NETWORK_SLOWDOWN * solution.seconds:
        with paused():  # the import does not count against the time limit
            import torch  # noqa: F401
        solution = beam.solver(problem, instance, SolverOptions(seconds_left, rng, start=solution))
    return _schedule_of(problem, instance, solution) if np.isfinite(solution.objective) else None


def _schedule_of(problem: Missions, instance: MissionInstance, solution: Solution) -> Schedule:
    batch = Batch(problem, 1)
    batch.load([instance])
    for action in solution.actions:
        batch.step(action[None])
    return problem.schedule(batch.state, 0)


def _best_episode(agent: Agent, problem: Missions, instance: MissionInstance, seconds: float, seed: int) -> Solution:
    """Return the agent's episode with its most likely actions, or a better one that it finds in the time left.

    The first episode is always played to its end. An agent with a critic then searches by a beam, and others sample.
    """
    from allocenv.agents.solvers.episodes import beam_solver, episode_solver, sampling_solver  # imports torch

    search = beam_solver(agent, problem) or sampling_solver(agent, problem)
    rng = np.random.default_rng(seed)

    start_time = clock.now()
    solution = episode_solver(agent)(problem, instance, SolverOptions(np.inf, rng))
    if not np.isfinite(solution.objective):
        reason = replay(problem, instance, solution.actions).refused
        raise UserError(f"{agent.name}: expected a valid plan, but {reason}.")

    seconds_left = seconds - (clock.now() - start_time)
    if search is None or seconds_left <= 0:
        return solution
    return search(problem, instance, SolverOptions(seconds_left, rng, start=solution))
