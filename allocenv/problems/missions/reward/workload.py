"""Estimates of when the fleet will have done the open tasks, if those who have a skill share its work evenly.

Nobody works during an absence. But in a working day, whose tasks may not fit, the shifts are ignored.
"""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.missions.state import State

ANY_SKILL = -1


@kernel
def first_start(state: State, row: int) -> float:
    """Return the earliest start of any open task. The time before it is lost, whatever is chosen."""
    start = np.inf
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        start = min(start, state.tasks.start[row, task])
    return start


@kernel
def skill_end(state: State, row: int, skill: int, not_before: float) -> float:
    """Return when the entities with a skill would finish its open work, if they began no earlier than `not_before`."""
    demand = 0.0
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        demand += state.mission.need[row, task, skill] * state.mission.likely_time[row, task]
    return end_of_work(state, row, skill, demand, not_before)


@kernel
def end_of_work(state: State, row: int, skill: int, demand: float, not_before: float) -> float:
    """Return by when the shifts of the entities with a skill add up to their time spent so far, plus `demand`.

    All of a shift before the time `not_before` counts as spent. The result is that time if nobody has the skill.
    """
    mission = state.mission
    time = not_before

    while True:  # from one change of shifts to the next
        supply = 0
        remaining = demand
        next_change = np.inf
        for entity in range(mission.n_entities[row]):
            units = 1 if skill == ANY_SKILL else mission.ability[row, entity, skill]
            start = 0.0 if mission.is_working_day[row] else mission.shift[row, entity, 0]
            end = np.inf if mission.is_working_day[row] else mission.shift[row, entity, 1]
            spent_until = max(state.schedule.free_at[row, entity], min(not_before, end))
            remaining += units * (spent_until - min(max(time, start), end))
            if units > 0 and time < end:
                supply += units * (start <= time)
                next_change = min(next_change, start if time < start else end)

        if supply > 0 and time + remaining / supply <= next_change:
            return time + remaining / supply
        if next_change == np.inf:
            return time
        time = next_change
