"""The features of the crews, and those of the whole mission."""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.missions.observation import columns
from allocenv.problems.missions.observation.outlook import LIKELY_WAY_HOME
from allocenv.problems.missions.observation.scales import FAR, in_step, in_units, team_time
from allocenv.problems.missions.reward.objective import end_of_day, weighted_end
from allocenv.problems.missions.state import State

# Larger missions look like the largest ones of the presets.
MANY_TASKS = 50
MANY_ENTITIES = 20


@kernel
def describe_crew(state: State, row: int, crew: int) -> None:
    """Write the features of a crew."""
    mission = state.mission
    crews = state.crews
    outlook = state.outlook
    entity = crews.entity[row, crew]
    place = crews.place[row, crew]
    free_at = crews.free_at[row, crew]

    n_skills = 0
    skill_end = 0.0
    for skill in range(mission.n_skills[row]):
        if mission.ability[row, entity, skill] > 0:
            n_skills += 1
            skill_end = max(skill_end, outlook.skill_end[row, skill])

    way_home = 0.0
    n_companions = 0.0
    if place < mission.n_tasks[row]:
        way_home = mission.return_time[row, entity, place]
        for other in range(crews.length[row]):
            n_companions += (other != crew) * crews.size[row, other] * in_step(state, row, other, place, free_at)

    features = state.features.crews[row, crew]
    features[columns.CREW_SIZE] = crews.size[row, crew] / 2.0
    features[columns.FREE_IN] = in_units(state, row, free_at - outlook.now[row])
    features[columns.OTHER_SKILLS] = n_skills - 1
    features[columns.CREW_SKILL_END] = in_units(state, row, skill_end - outlook.expected_end[row])
    features[columns.BEST_USE] = in_units(state, row, outlook.best_use[row, crew])
    features[columns.SECOND_BEST_USE] = in_units(state, row, outlook.second_best_use[row, crew])
    features[columns.CREW_WAY_HOME] = in_units(state, row, way_home)
    features[columns.CREW_RETURN] = in_units(state, row, free_at + way_home - outlook.expected_end[row]) / 2.0
    features[columns.COMPANIONS] = n_companions / 2.0
    if mission.is_working_day[row]:
        _describe_load(state, row, crew)


@kernel
def _describe_load(state: State, row: int, crew: int) -> None:
    outlook = state.outlook
    value_per_time = 0.0
    reliance = 0.0
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        if state.tasks.ready_at[row, task, crew] < np.inf:
            value = state.mission.unserved_penalty[row, task]
            value_per_time += outlook.load_share[row, task, crew] * value / team_time(state, row, task)
            reliance += value / (1.0 + outlook.least_spare[row, task]) ** 2

    shift_end = state.mission.shift[row, state.crews.entity[row, crew], 1]
    features = state.features.crews[row, crew]
    features[columns.TIME_LEFT] = in_units(state, row, outlook.time_left[row, crew]) / 4.0
    features[columns.SHIFT_LEFT] = in_units(state, row, shift_end - outlook.now[row]) / 4.0
    features[columns.LOAD] = 2.0 * outlook.load[row, crew]
    features[columns.CREW_YIELD] = 2.0 * value_per_time
    features[columns.RELIANCE] = reliance / 2.0


@kernel
def describe_mission(state: State, row: int) -> None:
    """Write the context."""
    mission = state.mission
    context = state.features.context[row]
    least_valuable = mission.tasks_by_value[row, mission.n_tasks[row] - 1]

    context[columns.TRAVEL_SCALE] = in_units(state, row, mission.mean_travel[row])
    context[columns.IS_WORKING_DAY] = mission.is_working_day[row]
    context[columns.TRAVEL_WEIGHT] = min(mission.travel_weight[row] * mission.n_entities[row], 1.0)
    context[columns.END_WEIGHT] = mission.time_weight[row] * mission.time_unit[row] / mission.reward_unit[row]
    context[columns.LOWEST_URGENCY] = mission.urgency[row, least_valuable]

    _describe_open_tasks(state, row)
    _describe_end(state, row)
    _describe_fleet(state, row)


@kernel
def _describe_open_tasks(state: State, row: int) -> None:
    mission = state.mission
    n_rounds = 0.0
    total_value = 0.0
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        n_rounds += mission.team_size[row, task] / mission.n_entities[row]
        total_value += mission.unserved_penalty[row, task]

    n_open = min(state.tasks.n_open[row], MANY_TASKS)
    context = state.features.context[row]
    context[columns.N_OPEN] = n_open / 20.0
    context[columns.FEW_OPEN] = 4.0 / (1.0 + n_open)
    context[columns.LAST_TWO_ROUNDS] = 2.0 * max(2.0 - n_rounds, 0.0)
    context[columns.LAST_ROUND] = 3.0 * max(1.0 - n_rounds, 0.0)
    context[columns.MEAN_VALUE] = total_value / state.tasks.n_open[row]


@kernel
def _describe_end(state: State, row: int) -> None:
    outlook = state.outlook
    now = outlook.now[row]
    end = outlook.expected_end[row]
    likely_return = end + LIKELY_WAY_HOME * state.mission.mean_travel[row]
    makespan, travel_home = end_of_day(state, row)

    context = state.features.context[row]
    context[columns.TIME_TO_END] = in_units(state, row, end - now) / 3.0
    context[columns.END_IS_NEAR] = 3.0 * np.exp(in_units(state, row, now - end) / 2.0)
    context[columns.MAKESPAN] = max(in_units(state, row, makespan - end), -FAR)
    context[columns.EARLIEST_MAKESPAN] = max(in_units(state, row, outlook.earliest_makespan[row] - end), -FAR)
    context[columns.DUE_TIME] = 2.0 * in_units(state, row, outlook.due_time[row] - likely_return)
    context[columns.WEIGHTED_END] = in_units(state, row, weighted_end(state, row, makespan) - now) / 2.0
    context[columns.FIRST_START] = in_units(state, row, outlook.first_start[row] - now) / 2.0
    context[columns.MEAN_WAY_HOME] = in_units(state, row, travel_home / state.mission.n_entities[row])


@kernel
def _describe_fleet(state: State, row: int) -> None:
    crews = state.crews
    outlook = state.outlook
    n_entities = state.mission.n_entities[row]

    time_left = 0.0
    spread = 0.0
    heaviest_load = 0.0
    for crew in range(crews.length[row]):
        time_left += crews.size[row, crew] * outlook.time_left[row, crew]
        spread += crews.size[row, crew] * abs(crews.free_at[row, crew] - outlook.now[row])
        heaviest_load = max(heaviest_load, outlook.load[row, crew])

    context = state.features.context[row]
    context[columns.N_ENTITIES] = min(n_entities, MANY_ENTITIES) / 10.0
    context[columns.CREWS_PER_ENTITY] = 2.0 * crews.length[row] / n_entities
    context[columns.HEAVIEST_LOAD] = heaviest_load
    context[columns.MEAN_TIME_LEFT] = in_units(state, row, time_left / n_entities) / 4.0
    context[columns.FREE_SPREAD] = in_units(state, row, spread / n_entities)
    if state.mission.is_working_day[row]:
        demand = n_entities * (outlook.expected_end[row] - outlook.now[row])
        context[columns.FLEET_LOAD] = 2.0 * demand / (state.mission.time_unit[row] + time_left)
