"""Copies a mission into a row of the state, together with the tables that stay the same throughout its episode."""

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.arrays import copy_padded
from allocenv.core.resource_state import ResourceState
from allocenv.jit import kernel
from allocenv.problems.missions.deadlines import (
    forecast_shifts,
    is_working_day,
    last_starts,
    likely_length,
    tails_with_deadlines,
    tasks_at_risk,
)
from allocenv.problems.missions.routing.data import objective_weights
from allocenv.problems.missions.routing.dispatch import make_layout
from allocenv.problems.missions.routing.model import NO_TASK, TOLERANCE, Routing, topological_order
from allocenv.problems.missions.state import MIN_SHORTLISTED, MissionArrays, State, shortlist_length

TIME_UNIT = 0.5  # as a fraction of the mean time per task, which is its work plus its mean travel time
PROJECT_CHAIN = 4.0  # a project's critical path is longer than so many mean journeys

# See `_reward_unit`
ROUTING_REWARD_UNIT = 0.4  # in units of time
PROJECT_REWARD_UNIT = 0.25  # as a fraction of the mission's likely length
WORST_LOSS = 3.0  # in units of reward, if all tasks are lost that a few deadlines put at risk

# In a good schedule, a member travels and waits for about this fraction of the mean travel time to the task. Without it
# in the forecast, putting off the tasks of large teams would look like a gain.
LIKELY_TRAVEL = 0.5

SORTED_ROWS = 256  # of the travel times are sorted at once, so that the result is no second matrix


def load_mission(state: State, row: int, routing: Routing) -> None:
    """Copy a mission into a row. `model.restart` must follow. Raises ValueError if the arrays are too small."""
    mission = state.mission
    layout = make_layout(routing)
    weights = objective_weights(routing)
    place_xy = np.concatenate([routing.task_xy, routing.start_xy])

    for name, array in layout._replace(travel=layout.travel[:, : routing.n_tasks])._asdict().items():
        copy_padded(getattr(mission, name)[row], array, padding=NO_TASK if name == "predecessors" else 0)
    copy_padded(mission.shift[row], forecast_shifts(routing))
    copy_padded(mission.return_time[row], routing.return_times)
    copy_padded(mission.place_xy[row], place_xy)
    copy_padded(mission.tasks_by_value[row], weights.tasks_by_value)
    copy_padded(mission.unserved_penalty[row], weights.unserved_penalty)
    copy_padded(mission.urgency[row], weights.urgency)

    mission.n_tasks[row], mission.n_skills[row] = routing.need.shape
    mission.n_entities[row] = routing.n_entities
    mission.travel_weight[row] = weights.travel_weight
    mission.has_prices[row] = layout.price.any()
    has_deadlines = np.isfinite(layout.latest_start).any()
    mission.has_deadlines[row] = has_deadlines
    mission.has_bound[row] = not has_deadlines and _has_straight_routes(place_xy, layout.travel)

    _load_tables(mission, row, routing)
    _load_deadlines(mission, row, routing)
    _load_scales(mission, row, routing)
    _load_resources(state.alloc, row, routing)


def time_weight(routing: Routing) -> float:
    """Return the factor that turns the planner's objective TIME into a time, or into the total travel time."""
    return 1.0 / objective_weights(routing).travel_weight if routing.objective == "travel" else 1.0


def day_length(routing: Routing) -> float:
    """Estimate how long it takes to serve all tasks. This is more than leaving out one task usually saves."""
    is_usable = routing.shift_start <= routing.shift_end
    last_release = max(routing.earliest_start.max(), routing.shift_start.max(where=is_usable, initial=0.0))
    time_per_entity = (routing.duration + routing.mean_travel_to).sum() / routing.n_entities
    longest_round_trip = (routing.duration + 2.0 * routing.mean_travel_to).max()
    return float(last_release + time_per_entity + longest_round_trip) or 1.0


def _load_deadlines(mission: MissionArrays, row: int, routing: Routing) -> None:
    n_tasks = routing.n_tasks
    last_start = last_starts(routing, mission.latest_start[row, : routing.n_entities, :n_tasks])
    order = mission.tasks_in_order[row, :n_tasks].tolist()

    copy_padded(mission.last_start[row], last_start)
    copy_padded(mission.is_at_risk[row], tasks_at_risk(routing, last_start, order))
    copy_padded(mission.tail_with_deadlines[row], tails_with_deadlines(routing, last_start))
    mission.is_working_day[row] = is_working_day(last_start)
    mission.n_shortlisted[row] = shortlist_length(n_tasks) if mission.is_working_day[row] else MIN_SHORTLISTED


def _load_scales(mission: MissionArrays, row: int, routing: Routing) -> None:
    unit = TIME_UNIT * (float((routing.duration + routing.mean_travel_to).mean()) or 1.0)
    mission.time_unit[row] = unit
    mission.mean_travel[row] = routing.mean_travel_to.mean() or unit
    mission.time_weight[row] = time_weight(routing)
    mission.day_length[row] = day_length(routing)
    mission.has_long_chains[row] = _has_long_chains(mission, row, routing)
    mission.reward_unit[row] = _reward_unit(mission, row, routing)


def _has_long_chains(mission: MissionArrays, row: int, routing: Routing) -> bool:
    if mission.is_working_day[row] or routing.objective == "travel":  # the end hardly counts
        return False
    return bool(routing.tails.max() > PROJECT_CHAIN * routing.mean_travel_to.mean())


def _reward_unit(mission: MissionArrays, row: int, routing: Routing) -> float:
    """Return about what a bad decision costs, so that no kind of mission dominates a mixed training batch."""
    day = float(mission.day_length[row])

    # A lost task costs a whole day, and the total travel is not shared among the entities.
    if mission.is_working_day[row] or routing.objective == "travel":
        return day
    if n_at_risk := int(mission.is_at_risk[row].sum()):
        return day * max(n_at_risk / WORST_LOSS, 1.0)

    # In a project, it can keep everybody waiting. Otherwise it is a detour.
    if mission.has_long_chains[row]:
        return PROJECT_REWARD_UNIT * likely_length(routing)
    return ROUTING_REWARD_UNIT * float(mission.time_unit[row])


def _load_tables(mission: MissionArrays, row: int, routing: Routing) -> None:
    n_tasks = routing.n_tasks
    is_in_order = all(first < second for first, second in routing.precedences)
    order = np.arange(n_tasks) if is_in_order else topological_order(n_tasks, routing.precedences)
    copy_padded(mission.tasks_in_order[row], np.array(order))
    _load_nearest_tasks(mission, row, routing)
    copy_padded(mission.tail[row], routing.tails)
    copy_padded(mission.kind[row], _kinds(routing))
    _match_skills(mission, row)

    likely_time = routing.duration + LIKELY_TRAVEL * routing.mean_travel_to
    time_per_value = mission.team_size[row, :n_tasks] * likely_time / mission.unserved_penalty[row, :n_tasks]
    copy_padded(mission.likely_time[row], likely_time)
    copy_padded(mission.tasks_by_yield[row], time_per_value.argsort(kind="stable"))


def _load_nearest_tasks(mission: MissionArrays, row: int, routing: Routing) -> None:
    n_tasks = routing.n_tasks
    mission.tasks_by_distance[row] = 0
    for start in range(0, n_tasks, SORTED_ROWS):
        tasks = slice(start, min(start + SORTED_ROWS, n_tasks))
        mission.tasks_by_distance[row, tasks, :n_tasks] = routing.travel_times[tasks, :n_tasks].argsort(kind="stable")


def _kinds(routing: Routing) -> LongArray:
    """Return for each entity the first one that equals it in all respects, [M]."""
    ways_out = routing.travel_times[routing.n_tasks :, : routing.n_tasks]
    all_traits = np.column_stack([routing.ability, routing.cost, routing.shift, ways_out, routing.return_times])
    firsts: dict[bytes, int] = {}
    return np.array([firsts.setdefault(traits.tobytes(), entity) for entity, traits in enumerate(all_traits)])


@kernel
def _match_skills(mission: MissionArrays, row: int) -> None:
    """Write each task's `skills`, `way_home` and `team_size`, and bar the entities that are of no use to it."""
    ability = mission.ability[row, : mission.n_entities[row]]

    for task in range(mission.n_tasks[row]):
        need = mission.need[row, task]
        total_need = 0
        mission.n_needed[row, task] = 0
        mission.way_home[row, task] = 0.0

        for skill in range(mission.n_skills[row]):
            if need[skill] > 0:
                total_need += need[skill]
                mission.skills[row, task, mission.n_needed[row, task]] = skill
                mission.n_needed[row, task] += 1
                way_home = _shortest_way_home(mission, row, task, skill)
                mission.way_home[row, task] = max(mission.way_home[row, task], way_home)

        largest_contribution = 1
        for entity in range(len(ability)):
            contribution = 0
            for skill in range(mission.n_skills[row]):
                contribution += min(ability[entity, skill], need[skill])
            largest_contribution = max(largest_contribution, contribution)
            if contribution == 0:
                mission.latest_start[row, entity, task] = -np.inf
        mission.team_size[row, task] = np.ceil(total_need / largest_contribution)


@kernel
def _shortest_way_home(mission: MissionArrays, row: int, task: int, skill: int) -> float:
    shortest = np.inf
    for entity in range(mission.n_entities[row]):
        if mission.ability[row, entity, skill] > 0:
            shortest = min(shortest, mission.return_time[row, entity, task])
    return shortest


@kernel
def _has_straight_routes(place_xy: Array, travel_times: Array) -> bool:
    """Return whether the travel times [n, n] are proportional to the distances of the places [n, 2]."""
    lowest_ratio = np.inf
    highest_ratio = 0.0
    for origin in range(len(place_xy)):
        for target in range(len(place_xy)):
            east = place_xy[target, 0] - place_xy[origin, 0]
            north = place_xy[target, 1] - place_xy[origin, 1]
            squared_distance = east**2 + north**2
            if squared_distance > 0.0:
                ratio = travel_times[origin, target] ** 2 / squared_distance
                lowest_ratio = min(lowest_ratio, ratio)
                highest_ratio = max(highest_ratio, ratio)
            elif travel_times[origin, target] > 0.0:
                return False
    return highest_ratio < (1.0 + TOLERANCE) * lowest_ratio


def _load_resources(alloc: ResourceState, row: int, routing: Routing) -> None:
    alloc.n_items[row] = routing.n_entities
    alloc.n_bins[row] = routing.n_tasks + routing.n_entities
    alloc.shape_of[row] = np.arange(alloc.shape_of.shape[1])
    alloc.n_variants[row] = 1

    copy_padded(alloc.demand[row, :, 0], routing.ability)
    copy_padded(alloc.capacity[row], routing.need.T)
