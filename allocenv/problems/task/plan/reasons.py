"""Explains why tasks of a mission are not served."""

from dataclasses import replace

import numpy as np

from allocenv.problems.task.plan.document import Unserved, format_time
from allocenv.problems.task.plan.mission import FieldMission
from allocenv.problems.task.plan.remedies import ability_label, find_gaps, suggest_remedies
from allocenv.problems.task.plan.terminal import short_name
from allocenv.problems.task.solvers.routing.dispatch import earliest_team, layout_of, make_fleet
from allocenv.problems.task.solvers.routing.model import Routing, Schedule, topological_order
from allocenv.problems.task.state import EPSILON, NO_TASK

MAX_REMEDIES = 200  # only so many tasks get suggestions, which take time to compute


def explain_unserved(mission: FieldMission, schedule: Schedule) -> tuple[Unserved, ...]:
    """Return the tasks that the schedule leaves out, each with its reason.

    A cause that would hold even if all entities were free comes first. Otherwise the reason is lack of time.
    """
    problem = mission.problem
    is_served = np.isfinite(schedule.start)
    gaps = find_gaps(problem, schedule)
    layout = layout_of(problem)
    unlimited_layout = layout_of(_without_time_limits(problem))
    idle_fleet = make_fleet(layout, problem.shift_start)

    reasons: dict[int, str] = {}
    for task in topological_order(problem.n_tasks, problem.precedences):
        # When the task would end if all entities were free for it. Its successors build on this.
        best_end = earliest_team(layout, idle_fleet, task) + problem.duration[task]
        idle_fleet.task_end[task] = best_end
        if is_served[task]:
            continue

        predecessors = [first for first in problem.predecessors[task].tolist() if first != NO_TASK]
        unserved_predecessors = [first for first in predecessors if not is_served[first]]

        if shortage := _describe_shortage(mission, task):
            reasons[task] = shortage
        elif unserved_predecessors:
            reasons[task] = f"it comes after {mission.tasks[unserved_predecessors[0]]['id']}, which is not served"
        elif np.isfinite(best_end):
            lack = "no time or way" if np.isinf(layout.travel[:, task]).any() else "no time"
            reasons[task] = f"{lack} is left for it: other tasks are worth more or leave room for more"
            if len(reasons) <= MAX_REMEDIES:
                release = max((schedule.start[first] + problem.duration[first] for first in predecessors), default=0.0)
                reasons[task] += f"; it would fit {', or '.join(suggest_remedies(mission, gaps, task, release))}"
        else:
            unlimited_end = earliest_team(unlimited_layout, idle_fleet, task) + problem.duration[task]
            reasons[task] = _describe_infeasible(mission, task, unlimited_end)

    return tuple(Unserved(mission.tasks[task]["id"], reasons[task]) for task in sorted(reasons))


def _without_time_limits(problem: Routing) -> Routing:
    endless_shifts = np.column_stack([problem.shift_start, np.full(problem.n_entities, np.inf)])
    return replace(problem, latest=np.full(problem.n_tasks, np.inf), shift=endless_shifts)


def _describe_shortage(mission: FieldMission, task: int) -> str:
    """Describe a need of the task that all entities together cannot cover; return "" if there is none."""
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


def _describe_infeasible(mission: FieldMission, task: int, unlimited_end: float) -> str:
    """Describe a task that not even an idle fleet can serve, given when it would end without deadlines and shifts."""
    problem = mission.problem
    if np.isinf(unlimited_end):
        is_present = np.isfinite(problem.shift_start)
        if (problem.ability[is_present].sum(axis=0) < problem.need[task]).any():
            return "it needs somebody who is absent"
        way = "there and back" if problem.return_home else "there"
        return f"travel_times has no direct way {way} for those it needs, and none was found by way of other tasks"

    earliest = f"it can end at {format_time(unlimited_end, mission.file.clock)} at the earliest"
    if unlimited_end > problem.latest[task] + EPSILON:
        return f"{earliest}, and has to end by {format_time(problem.latest[task], mission.file.clock)}"

    short_shift = _describe_short_shift(mission, task)
    if short_shift:
        return f"{earliest}; {short_shift}"
    return f"{earliest}, and those it needs are not available together for so long"


def _describe_short_shift(mission: FieldMission, task: int) -> str:
    """Describe the relevant entity whose shift is too short for the task by the least; "" if none is too short."""
    problem = mission.problem
    need = problem.need[task]
    is_indispensable = (problem.ability.sum(axis=0) - problem.ability < need).any(axis=1)
    is_relevant = is_indispensable if is_indispensable.any() else (problem.ability[:, need > 0] > 0).any(axis=1)

    arrival = problem.shift_start + problem.travel_times[problem.depots, task]
    done = np.maximum(arrival, problem.earliest[task]) + problem.duration[task]
    home = done + problem.return_times[:, task]
    is_late = is_relevant & (home > problem.shift_end + EPSILON)
    overtime = np.subtract(home, problem.shift_end, out=np.full(problem.n_entities, np.inf), where=is_late)

    entity = int(np.argmin(overtime))
    if np.isinf(overtime[entity]):
        return ""

    clock = mission.file.clock
    name = short_name(mission.entities[entity]["id"])
    availability = f"is available until {format_time(problem.shift_end[entity], clock)} only"
    if home[entity] > done[entity]:
        return f"{name} would be home at {format_time(home[entity], clock)}, but {availability}"
    return f"{name} {availability}"
