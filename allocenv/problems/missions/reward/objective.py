"""The objective of a schedule, and a lower bound of the objective with which its episode will end.

The objective is the planner's TIME (`routing/objective.py`), plus a day for each task of mean value that is not served.
For the benchmarks, it is the makespan.
"""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.missions.state import LOST, State, is_served


@kernel
def objective(state: State, row: int) -> float:
    """Return the objective of the schedule so far."""
    lost_value = 0.0
    for task in range(state.mission.n_tasks[row]):
        if not is_served(state, row, task):
            lost_value += state.mission.unserved_penalty[row, task]

    makespan, travel_home = end_of_day(state, row)
    return _combine(state, row, makespan, travel_home, lost_value)


@kernel
def objective_bound(state: State, row: int) -> float:
    """Return a lower bound of the final objective; -inf if an open task may be lost, or a detour may save time."""
    mission = state.mission
    if not mission.has_bound[row]:
        return -np.inf

    lost_value = 0.0
    for task in range(mission.n_tasks[row]):
        if state.tasks.status[row, task] == LOST:
            lost_value += mission.unserved_penalty[row, task]

    _, travel_home = end_of_day(state, row)
    return _combine(state, row, earliest_makespan(state, row), travel_home, lost_value)


@kernel
def _combine(state: State, row: int, makespan: float, travel_home: float, lost_value: float) -> float:
    mission = state.mission
    time = state.schedule.total_price[row]
    time += mission.travel_weight[row] * (state.schedule.total_travel[row] + travel_home)
    time += weighted_end(state, row, makespan)

    total: float = mission.time_weight[row] * time + mission.day_length[row] * lost_value
    return total


@kernel
def _earliest_return(state: State, row: int, task: int) -> float:
    """Return the earliest time at which a team could be home from an open task."""
    time: float = state.tasks.start[row, task] + state.mission.duration[row, task] + state.mission.way_home[row, task]
    return time


@kernel
def earliest_makespan(state: State, row: int) -> float:
    """Return the makespan if every open task could have its earliest team."""
    makespan, _ = end_of_day(state, row)
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        makespan = max(makespan, _earliest_return(state, row, task))
    return makespan


@kernel
def end_of_day(state: State, row: int) -> tuple[float, float]:
    """Return the makespan, and the total travel time of the journeys home."""
    makespan = 0.0
    travel_home = 0.0
    for entity in range(state.mission.n_entities[row]):
        last_place = state.alloc.bin_of[row, entity]
        if last_place < state.mission.n_tasks[row]:
            way_home = state.mission.return_time[row, entity, last_place]
            makespan = max(makespan, state.schedule.free_at[row, entity] + way_home)
            travel_home += way_home
    return makespan, travel_home


@kernel
def weighted_end(state: State, row: int, makespan: float) -> float:
    """Return the latest end of the tasks with an urgency of at least u, averaged over u. The last is the makespan."""
    mission = state.mission
    last_rank = mission.n_tasks[row] - 1

    mean_end: float = mission.urgency[row, mission.tasks_by_value[row, last_rank]] * makespan
    latest_end = 0.0
    for rank in range(last_rank):
        task = mission.tasks_by_value[row, rank]
        next_task = mission.tasks_by_value[row, rank + 1]
        if is_served(state, row, task):
            latest_end = max(latest_end, state.schedule.task_end[row, task])
        mean_end += (mission.urgency[row, task] - mission.urgency[row, next_task]) * latest_end
    return mean_end
