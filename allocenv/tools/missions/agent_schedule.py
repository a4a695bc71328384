"""`allocenv plan task --agent`: an agent schedules the mission, and the search starts from its schedule."""

from collections.abc import Callable

from allocenv.core.batch import Batch
from allocenv.core.solver import Solution
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.model import Routing, Schedule


def schedule_with(
    solve: Callable[[Missions, MissionInstance, float], Solution], routing: Routing, seconds: float
) -> Schedule:
    """Return the schedule of the episode that `solve(problem, instance, seconds)` plays. It must be a valid plan."""
    instance = MissionInstance(routing)
    problem = Missions(source=(instance,))
    solution = solve(problem, instance, seconds)

    batch = Batch(problem, 1)
    batch.load([instance])
    for action in solution.actions:
        batch.step(action[None])
    return problem.schedule(batch.state, 0)
