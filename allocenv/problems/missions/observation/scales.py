"""The scales that several features share. Times are in the mission's `time_unit`, unless a function takes the state."""

from allocenv.jit import inlined
from allocenv.problems.missions.state import State

HORIZON = 10.0  # longer times are clipped, so that a long mission looks like the beginning of a short one
FAR = 2.0  # a longer journey is as bad as none
MIN_TEAM_TIME = 0.1  # keeps a value per time finite
IN_STEP = 1.4  # the travel time plus difference in time at which two entities stop counting as in step

# The fractions of the mean travel time at which a task and a crew stop counting as near a task
TASK_RADIUS = 0.6
CREW_RADIUS = 0.8


@inlined
def in_units(state: State, row: int, time: float) -> float:
    """Convert a difference of times, which may be infinite, into units of time within the horizon."""
    units: float = time * (1.0 / state.mission.time_unit[row])  # the compiler then divides only once
    return min(max(units, -HORIZON), HORIZON)


@inlined
def nearness(distance: float, radius: float) -> float:
    """Return a weight that falls from 1 at no distance to 0 at the radius."""
    return max(0.0, 1.0 - distance * (1.0 / radius))


@inlined
def tightness(state: State, row: int, slack: float) -> float:
    """Map the time by which something can be put off from [0, inf] to [3, 0]."""
    units: float = slack / state.mission.time_unit[row]
    return 3.0 / (1.0 + units / 2.0)


@inlined
def in_step(state: State, row: int, crew: int, task: int, time: float) -> float:
    """Return how near a crew becomes free to a task's place and to a time, from 0 to 1."""
    travel = state.mission.travel[row, state.crews.place[row, crew], task]
    return nearness(travel + abs(state.crews.free_at[row, crew] - time), IN_STEP * state.mission.time_unit[row])


@inlined
def crew_nearness(state: State, row: int, crew: int, task: int) -> float:
    """Return how near a crew is to a task, from 0 to 1."""
    travel = state.mission.travel[row, state.crews.place[row, crew], task]
    return nearness(travel, CREW_RADIUS * state.mission.mean_travel[row])


@inlined
def team_time(state: State, row: int, task: int) -> float:
    """Return the units of time that a team is likely to spend on a task in all."""
    mission = state.mission
    units: float = mission.team_size[row, task] * mission.likely_time[row, task] / mission.time_unit[row]
    return MIN_TEAM_TIME + units
