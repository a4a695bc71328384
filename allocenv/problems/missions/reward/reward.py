"""The forecast of the objective, whose decrease is the reward, and the tasks' parts of that reward.

The forecast supposes that the fleet shares the open tasks evenly. It grows when a team waits or travels longer than
usual, when it is paid, and when a task loses its last chance. At the end it is the objective. So rewards come when the
damage is done, and still add up to a constant minus the objective (potential-based shaping: Ng et al., ICML 1999).

In a project, idle time costs nothing unless it falls on the busiest skill or on the critical path. An even share would
mislead there, so the forecast takes the project's end from these two instead.

A task answers for its work and for its loss, and the two ends of a journey share its cost. The depots' halves, what a
project's end adds to the even share, and the final correction of the forecast belong to no task.
"""

import math

from allocenv.core import FloatArray
from allocenv.jit import kernel
from allocenv.problems.missions.reward.objective import earliest_makespan, objective_bound
from allocenv.problems.missions.reward.workload import first_start, skill_end
from allocenv.problems.missions.state import LOST, SERVED, State


@kernel
def clear_parts(state: State, row: int) -> None:
    """Begin a step, in which no task has been charged yet."""
    for task in range(state.mission.n_tasks[row]):
        state.forecast.increase[row, task] = 0.0


@kernel
def charge_team(state: State, row: int, task: int, start: float) -> None:
    """Charge the journeys and the work of the team in `scratch.is_member`, before it leaves for the task."""
    mission = state.mission
    increase = state.forecast.increase[row]

    for entity in range(mission.n_entities[row]):
        if state.scratch.is_member[row, entity]:
            origin = state.alloc.bin_of[row, entity]
            idle_time = start - state.schedule.free_at[row, entity]
            journey = _cost(state, row, idle_time, mission.travel[row, origin, task], mission.price[row, entity])

            increase[task] += journey / 2.0 + _cost(state, row, mission.duration[row, task], 0.0, 0.0)
            if origin < mission.n_tasks[row]:
                increase[origin] += journey / 2.0


@kernel
def update_forecast(state: State, row: int) -> None:
    """Compute the forecast from the objective and the tasks' status, and charge each task for its own change."""
    schedule = state.schedule
    forecast = state.forecast

    busy_time = 0.0
    for entity in range(state.mission.n_entities[row]):
        busy_time += schedule.free_at[row, entity]
    total = _cost(state, row, busy_time, schedule.total_travel[row], schedule.total_price[row])

    for task in range(state.mission.n_tasks[row]):
        pending = 0.0
        if state.tasks.status[row, task] == LOST:
            pending = _penalty(state, row, task)
        elif state.tasks.status[row, task] != SERVED:
            pending = _likely_cost(state, row, task)

        forecast.increase[row, task] += pending - forecast.pending[row, task]
        forecast.pending[row, task] = pending
        total += pending

    if state.tasks.n_open[row] == 0:
        total = schedule.objective[row]
        _charge_ways_home(state, row)
    elif state.mission.has_long_chains[row]:
        total = _project_forecast(state, row)
    forecast.total[row] = total


@kernel
def item_rewards(state: State, out: FloatArray, lo: int, hi: int) -> None:
    """Write each task's part of the latest reward, [B, T]."""
    for row in range(lo, hi):
        for task in range(state.mission.n_tasks[row]):
            out[row, task] = -state.forecast.increase[row, task] / state.mission.reward_unit[row]


@kernel
def stake(state: State, row: int, task: int) -> float:
    """Return the reward for losing an open task; 0 unless it is at risk."""
    if not state.mission.is_at_risk[row, task]:
        return 0.0
    reward: float = (_likely_cost(state, row, task) - _penalty(state, row, task)) / state.mission.reward_unit[row]
    return reward


@kernel
def return_bound(state: State, row: int) -> float:
    """Return the most reward that the rest of the episode can bring, which may be inf."""
    bound: float = (state.forecast.total[row] - objective_bound(state, row)) / state.mission.reward_unit[row]
    return bound


@kernel
def _project_forecast(state: State, row: int) -> float:
    """Return the forecast of a project that has open tasks."""
    mission = state.mission
    start = first_start(state, row)

    busy_time = 0.0
    for skill in range(mission.n_skills[row]):
        busy_time = max(busy_time, skill_end(state, row, skill, start) - start)

    # Each of the two is a lower bound of the time needed. Where they are about equal, they get in each other's way.
    end = start + math.hypot(busy_time, earliest_makespan(state, row) - start)

    total: float = mission.time_weight[row] * end
    total += _cost(state, row, 0.0, state.schedule.total_travel[row], state.schedule.total_price[row])
    for task in range(mission.n_tasks[row]):
        if state.tasks.status[row, task] == LOST:
            total += _penalty(state, row, task)
    return total


@kernel
def _charge_ways_home(state: State, row: int) -> None:
    for entity in range(state.mission.n_entities[row]):
        origin = state.alloc.bin_of[row, entity]
        if origin < state.mission.n_tasks[row]:
            way_home = state.mission.return_time[row, entity, origin]
            state.forecast.increase[row, origin] += _cost(state, row, way_home, way_home, 0.0) / 2.0


@kernel
def _cost(state: State, row: int, time: float, travel: float, price: float) -> float:
    """Return what the entities' time, their travel and their price add to the forecast."""
    mission = state.mission
    cost: float = time / mission.n_entities[row] + mission.travel_weight[row] * travel + price
    time_weight: float = mission.time_weight[row]
    return cost * time_weight


@kernel
def _likely_cost(state: State, row: int, task: int) -> float:
    return _cost(state, row, state.mission.team_size[row, task] * state.mission.likely_time[row, task], 0.0, 0.0)


@kernel
def _penalty(state: State, row: int, task: int) -> float:
    penalty: float = state.mission.day_length[row] * state.mission.unserved_penalty[row, task]
    return penalty
