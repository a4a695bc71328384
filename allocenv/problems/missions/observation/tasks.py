"""The features of the open tasks."""

import numpy as np

from allocenv.jit import inlined, kernel
from allocenv.problems.missions.observation import columns
from allocenv.problems.missions.observation.scales import (
    FAR,
    TASK_RADIUS,
    crew_nearness,
    in_units,
    nearness,
    team_time,
    tightness,
)
from allocenv.problems.missions.routing.model import NO_TASK
from allocenv.problems.missions.state import BLOCKED, MAX_EDGES, SERVED, State, is_open

SPARE_MEMBER_PENALTY = 0.15  # as a travel time, for each member that a team's next task does not need
MISSING_MEMBER_PENALTY = 0.4  # and for each further one that it needs


@kernel
def describe_task(state: State, row: int, task: int) -> None:
    """Write an open task's features and its neighbours, and add to the features of its predecessors."""
    mission = state.mission
    features = state.features.tasks[row, task]
    work = in_units(state, row, mission.duration[row, task])
    size = mission.team_size[row, task]
    value = mission.unserved_penalty[row, task]

    features[columns.WORK] = work
    features[columns.TEAM_SIZE] = size / 2.0
    features[columns.TEAM_WORK] = size * work / 3.0
    features[columns.IS_SOLO] = size == 1
    features[columns.VALUE] = value
    features[columns.YIELD] = np.log(value / team_time(state, row, task))
    features[columns.URGENCY] = mission.urgency[row, task]
    features[columns.IS_BLOCKED] = state.tasks.status[row, task] == BLOCKED
    features[columns.SUCCESSOR_VALUE] = state.outlook.chain_value[row, task] - value

    _describe_times(state, row, task)
    _find_neighbours(state, row, task)
    _describe_neighbours(state, row, task)
    _describe_supply(state, row, task)
    _add_to_predecessors(state, row, task)


@kernel
def _describe_times(state: State, row: int, task: int) -> None:
    outlook = state.outlook
    features = state.features.tasks[row, task]
    starts_in = state.tasks.start[row, task] - outlook.now[row]
    home_at = state.tasks.start[row, task] + state.mission.duration[row, task] + state.tasks.time_after[row, task]

    least_idle_time = np.inf
    for candidate in range(state.candidates.length[row, task]):
        least_idle_time = min(least_idle_time, state.candidates.idle_time[row, task, candidate])

    skill_end = 0.0
    for skill in state.mission.skills[row, task, : state.mission.n_needed[row, task]]:
        skill_end = max(skill_end, outlook.skill_end[row, skill])

    features[columns.EARLIEST_START] = in_units(state, row, starts_in) / 2.0
    features[columns.LEAST_IDLE_TIME] = 2.0 * in_units(state, row, least_idle_time)
    features[columns.TIME_AFTER] = state.tasks.time_after[row, task] / outlook.chain_unit[row]
    features[columns.EARLIEST_RETURN] = in_units(state, row, home_at - outlook.expected_end[row]) / 2.0
    features[columns.CRITICALITY] = 2.0 * np.exp(in_units(state, row, home_at - outlook.due_time[row]))
    features[columns.SKILL_END] = in_units(state, row, skill_end - outlook.expected_end[row])
    if state.tasks.late_start[row, task] < np.inf:
        features[columns.TIGHTNESS] = tightness(state, row, outlook.slack[row, task])
        features[columns.LATEST_START] = in_units(state, row, starts_in + outlook.slack[row, task]) / 4.0


@kernel
def _find_neighbours(state: State, row: int, task: int) -> None:
    """List the nearest open tasks. The fewer are open, the longer each search, so together they take linear time."""
    neighbours = state.features.neighbours[row, task]
    n_wanted = min(MAX_EDGES, state.tasks.n_open[row] - 1)
    n_found = 0

    for other in state.mission.tasks_by_distance[row, task]:
        if n_found == n_wanted:
            break
        neighbours[n_found] = other
        n_found += is_open(state, row, other) & (other != task)
    state.features.n_neighbours[row] = n_wanted


@kernel
def _describe_neighbours(state: State, row: int, task: int) -> None:
    """Write how far a team would have to travel to its next task, and how well it would suit that task."""
    mission = state.mission
    nearest = FAR
    nearest_same_need = FAR
    best_next = FAR
    demand = 0.0

    for other in state.features.neighbours[row, task, : state.features.n_neighbours[row]]:
        travel = mission.travel[row, task, other]
        distance = in_units(state, row, travel)
        penalty = _change_penalty(state, row, task, other)

        nearest = min(nearest, distance)
        nearest_same_need = min(nearest_same_need, distance + FAR * (penalty > 0.0))
        best_next = min(best_next, distance + penalty)
        demand += mission.team_size[row, other] * nearness(travel, TASK_RADIUS * mission.mean_travel[row])

    n_others = max(mission.n_tasks[row] - state.schedule.n_served[row] - 1, 1)
    features = state.features.tasks[row, task]
    features[columns.NEAREST_TASK] = 2.0 * nearest
    features[columns.NEAREST_SAME_NEED] = 2.0 * nearest_same_need
    features[columns.BEST_NEXT_TASK] = 2.0 * best_next
    features[columns.MEAN_DISTANCE] = 2.0 * in_units(state, row, state.tasks.total_distance[row, task] / n_others)
    features[columns.DEMAND_NEARBY] = demand / 5.0


@inlined
def _change_penalty(state: State, row: int, task: int, next_task: int) -> float:
    """Return the penalty for the members that a team has to drop and to find between two tasks."""
    mission = state.mission
    total_need = 0
    penalty = 0.0
    for skill in range(mission.n_skills[row]):
        spare = mission.need[row, task, skill] - mission.need[row, next_task, skill]
        penalty += max(SPARE_MEMBER_PENALTY * spare, -MISSING_MEMBER_PENALTY * spare)
        total_need += mission.need[row, task, skill]

    members_per_unit: float = mission.team_size[row, task] / total_need
    return members_per_unit * penalty


@kernel
def _describe_supply(state: State, row: int, task: int) -> None:
    """Write how many entities can serve the task, and how near and how busy they are."""
    outlook = state.outlook
    n_able = 0
    n_nearby = 0.0
    total_load = 0.0
    lightest_load = np.inf

    for crew in range(state.crews.length[row]):
        if state.tasks.ready_at[row, task, crew] < np.inf:
            size = state.crews.size[row, crew]
            n_able += size
            n_nearby += size * crew_nearness(state, row, crew, task)
            total_load += size * outlook.load[row, crew]
            lightest_load = min(lightest_load, outlook.load[row, crew])

    features = state.features.tasks[row, task]
    features[columns.SUPPLY_NEARBY] = n_nearby / state.mission.team_size[row, task]
    features[columns.SCARCITY] = 2.0 / (1.0 + outlook.least_spare[row, task])
    features[columns.PRIOR_LOAD] = 2.0 * outlook.prior_load[row, task]
    features[columns.MEAN_LOAD] = 2.0 * total_load / n_able
    features[columns.LIGHTEST_LOAD] = 2.0 * lightest_load


@kernel
def _add_to_predecessors(state: State, row: int, task: int) -> None:
    mission = state.mission
    latest_start = state.tasks.start[row, task] + state.outlook.slack[row, task]
    team_work = mission.team_size[row, task] * in_units(state, row, mission.duration[row, task])

    for predecessor in mission.predecessors[row, task]:
        if predecessor == NO_TASK:
            break
        if state.tasks.status[row, predecessor] == SERVED:
            continue

        features = state.features.tasks[row, predecessor]
        slack = latest_start - state.tasks.start[row, predecessor] - mission.duration[row, predecessor]
        features[columns.SUCCESSOR_TIGHTNESS] = max(features[columns.SUCCESSOR_TIGHTNESS], tightness(state, row, slack))
        features[columns.SUCCESSOR_WORK] += team_work / 2.0
