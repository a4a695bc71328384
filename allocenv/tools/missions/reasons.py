"""Explains why tasks of a mission are not served."""

from dataclasses import replace
from functools import partial

import numpy as np

from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.problems.missions.routing.dispatch import earliest_team, make_fleet, make_layout
from allocenv.problems.missions.routing.model import EPSILON, NO_TASK, Routing, Schedule, topological_order
from allocenv.tools.missions.document import Unserved, mission_time
from allocenv.tools.missions.remedies import ability_label, find_gaps, suggest_remedies
from allocenv.tools.missions.terminal import short_name

MAX_TASKS_WITH_REMEDIES = 200  # suggestions are slow to compute, so only this many tasks get them


def explain_unserved(mission: RoutingMission, schedule: Schedule) -> tuple[Unserved, ...]:
    """Return the tasks that the schedule leaves out, each with its reason.

    Reasons that would apply even with an idle fleet take priority. Otherwise the reason is lack of time.
    """
    problem = mission.problem
    is_served = np.isfinite(schedule.start)
    gaps = find_gaps(problem, schedule)
    layout = make_layout(problem)
    unlimited_layout = make_layout(_without_time_limits(problem))
    idle_fleet = make_fleet(layout, problem.shift_start)

    reasons: dict[int, str] = {}
    for task in topological_order(problem.n_tasks, problem.precedences):
        # When the task would end with an idle fleet. Its successors' best end times depend on this.
        best_end = earliest_team(layout, idle_fleet, task) + problem.duration[task]
        idle_fleet.task_end[task] = best_end
        if is_served[task]:
            continue

        predecessors = [other for other in problem.predecessors[task].tolist() if other != NO_TASK]
        unserved_predecessors = [other for other in predecessors if not is_served[other]]

        if shortage := _describe_shortage(mission, task):
            reasons[task] = shortage
        elif unserved_predecessors:
            reasons[task] = f"it comes after {mission.tasks[unserved_predecessors[0]]['id']}, which is not served"
        elif np.isfinite(best_end):
            lack = "no time or route" if np.isinf(layout.travel[:, task]).any() else "no time"
            reasons[task] = f"{lack} is left for it: other tasks are worth more or fit better"
            if len(reasons) <= MAX_TASKS_WITH_REMEDIES:
                release = max((schedule.start[other] + problem.duration[other] for other in predecessors), default=0.0)
                reasons[task] += f"; it would fit {', or '.join(suggest_remedies(mission, gaps, task, release))}"
        else:
            unlimited_end = earliest_team(unlimited_layout, idle_fleet, task) + problem.duration[task]
            reasons[task] = _describe_infeasible(mission, task, unlimited_end)

    return tuple(Unserved(mission.tasks[task]["id"], reasons[task]) for task in sorted(reasons))


def _without_time_limits(problem: Routing) -> Routing:
    endless_shifts = np.column_stack([problem.shift_start, np.full(problem.n_entities, np.inf)])
    return replace(problem, latest_end=np.full(problem.n_tasks, np.inf), shift=endless_shifts)


def _describe_shortage(mission: RoutingMission, task: int) -> str:
    """Describe a need that even the whole fleet cannot cover; return "" if there is none."""
    record = mission.tasks[task]
    for k, name in enumerate(mission.file.abilities):
        need = record["needs"][k]
        level = record["levels"][k]
        supply = sum(entity["abilities"][k] for entity in mission.entities if entity["abilities"][k] >= level)
        if need <= supply + EPSILON:
            continue

        ability = ability_label(name)
        if level:
            ability += f" of level {level:g} or more"
        if supply == 0:
            return f"nobody has {ability}"
        return f"it needs {need:g} of {ability}, and all {len(mission.entities)} entities together have {supply:g}"
    return ""


def _describe_infeasible(mission: RoutingMission, task: int, unlimited_end: float) -> str:
    """Explain why even an idle fleet cannot serve the task. `unlimited_end` ignores deadlines and shift ends."""
    problem = mission.problem
    if np.isinf(unlimited_end):
        is_present = np.isfinite(problem.shift_start)
        if (problem.ability[is_present].sum(axis=0) < problem.need[task]).any():
            return "it needs somebody who is absent"
        direction = "there and back" if problem.return_home else "there"
        return (
            f"travel_times has no direct route {direction} for the entities it needs, nor was one found via other tasks"
        )

    end_phrase = f"it can end at {mission_time(mission, unlimited_end)} at the earliest"
    if unlimited_end > problem.latest_end[task] + EPSILON:
        return f"{end_phrase}, but must end by {mission_time(mission, problem.latest_end[task])}"

    short_shift = _describe_short_shift(mission, task)
    if short_shift:
        return f"{end_phrase}; {short_shift}"
    return f"{end_phrase}, and the entities it needs are not available together for long enough"


def _describe_short_shift(mission: RoutingMission, task: int) -> str:
    """Describe the relevant entity that would need the least overtime for the task; return "" if none needs any."""
    problem = mission.problem
    need = problem.need[task]
    is_indispensable = (problem.ability.sum(axis=0) - problem.ability < need).any(axis=1)
    is_relevant = is_indispensable if is_indispensable.any() else (problem.ability[:, need > 0] > 0).any(axis=1)

    arrival = problem.shift_start + problem.travel_times[problem.depots, task]
    done = np.maximum(arrival, problem.earliest_start[task]) + problem.duration[task]
    home = done + problem.return_times[:, task]
    is_late = is_relevant & (home > problem.shift_end + EPSILON)
    overtime = np.subtract(home, problem.shift_end, out=np.full(problem.n_entities, np.inf), where=is_late)

    entity = int(np.argmin(overtime))
    if np.isinf(overtime[entity]):
        return ""

    as_text = partial(mission_time, mission)
    name = short_name(mission.entities[entity]["id"])
    availability = f"is only available until {as_text(problem.shift_end[entity])}"
    if home[entity] > done[entity]:
        return f"{name} would be home at {as_text(home[entity])}, but {availability}"
    return f"{name} {availability}"
