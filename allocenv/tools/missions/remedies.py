"""Suggests changes that would make room for an unserved task without moving any planned visit."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.missions.readers.abilities import DEFAULT_ABILITY
from allocenv.problems.missions.readers.records import MissionRecord
from allocenv.problems.missions.readers.to_routing import RoutingMission
from allocenv.problems.missions.routing.model import EPSILON, Routing, Schedule
from allocenv.tools.missions.document import mission_time
from allocenv.tools.missions.terminal import short_name


class Gaps(NamedTuple):
    """The G gaps in the entities' days: before, between and after their visits."""

    entity: LongArray  # [G]
    start: Array  # [G]  the end of the previous visit, or the start of the shift
    origin: LongArray  # [G]  the entity's place at the start of the gap
    end: Array  # [G]  the start of the next visit, or the end of the shift
    destination: LongArray  # [G]  the place of the next visit, or the depot
    is_last: BoolArray  # [G]  the gap follows the entity's last visit


def find_gaps(problem: Routing, schedule: Schedule) -> Gaps:
    """Return the gaps of all entities."""
    task_ends = schedule.start + problem.duration
    entities: list[int] = []
    starts: list[float] = []
    origins: list[int] = []
    ends: list[float] = []
    destinations: list[int] = []
    is_last: list[bool] = []

    for entity, route in enumerate(schedule.routes):
        depot, *places = problem.places_along(entity, route)
        shift_start, shift_end = problem.shift[entity]
        entities += [entity] * (len(route) + 1)
        starts += [shift_start, *np.maximum(task_ends[route], shift_start)]
        origins += [depot, *places]
        ends += [*schedule.start[route], shift_end]
        destinations += [*places, depot]
        is_last += [False] * len(route) + [True]

    return Gaps(*map(np.array, (entities, starts, origins, ends, destinations, is_last)))


def suggest_remedies(mission: RoutingMission, gaps: Gaps, task: int, release: float) -> list[str]:
    """Return phrases that complete "it would fit ...": at another time, with more people, or with a longer day.

    Args:
        mission: the mission being planned.
        gaps: the gaps in the schedule, from `find_gaps`.
        task: the index of the unserved task.
        release: the time by which all its predecessors have ended.
    """
    problem = mission.problem
    first_allowed = max(problem.earliest_start[task], release, problem.shift_start.min())
    windows = _start_windows(problem, gaps, task, release)

    remedies = _suggest_start_times(mission, gaps, windows, task, first_allowed)
    return remedies + _suggest_overtime(mission, gaps, windows, task, first_allowed)


class _StartWindows(NamedTuple):
    """The range of start times at which a task fits into each of the G gaps."""

    min_start: Array  # [G]
    max_start: Array  # [G]  below `min_start` if the task does not fit
    onward_travel: Array  # [G]  the travel time from the task to the gap's destination
    is_reachable: BoolArray  # [G]  there are routes both to and from the task


def _start_windows(problem: Routing, gaps: Gaps, task: int, release: float) -> _StartWindows:
    onward_travel = problem.travel_times[gaps.origin if problem.is_break[task] else task, gaps.destination]
    if not problem.return_home:
        onward_travel[gaps.is_last] = 0.0

    min_start = np.maximum(gaps.start + problem.travel_times[gaps.origin, task], release)
    is_reachable = np.isfinite(min_start + onward_travel)
    max_start = np.where(is_reachable, gaps.end, -np.inf) - onward_travel - problem.duration[task] + EPSILON
    return _StartWindows(min_start, max_start, onward_travel, is_reachable)


def _suggest_start_times(
    mission: RoutingMission, gaps: Gaps, windows: _StartWindows, task: int, first_allowed: float
) -> list[str]:
    """Suggest the first time at which a full team is free, if any, and the allowed time that needs the least help."""
    problem = mission.problem
    as_text = partial(mission_time, mission)

    # The candidate start times, and the unmet need at each.
    starts = np.unique([first_allowed, *windows.min_start[windows.min_start <= windows.max_start]])
    is_available = (windows.min_start <= starts[:, None]) & (starts[:, None] <= windows.max_start)  # [starts, G]
    lacking = np.maximum(problem.need[task] - is_available @ problem.ability[gaps.entity], 0).sum(axis=1)

    last_allowed = max(first_allowed, problem.latest_end[task] - problem.duration[task])
    is_allowed = (starts >= first_allowed) & (starts <= last_allowed)
    best = int(np.argmin(np.where(is_allowed, lacking, np.inf)))
    if lacking[best] == 0:
        return [f"at {as_text(starts[best])}"]

    remedies = []
    if (lacking == 0).any():
        remedies.append(f"at {as_text(starts[lacking == 0][0])} (outside its time window)")

    available_entities = [mission.entities[entity] for entity in gaps.entity[is_available[best]]]
    remedies.append(f"at {as_text(starts[best])} with {_describe_missing(mission, task, available_entities)}")
    return remedies


def _suggest_overtime(
    mission: RoutingMission, gaps: Gaps, windows: _StartWindows, task: int, first_allowed: float
) -> list[str]:
    """Suggest the least overtime with which one entity could do the task alone after its last visit, if any can."""
    problem = mission.problem
    task_end = np.maximum(windows.min_start, first_allowed) + problem.duration[task]
    is_sufficient = (problem.ability[gaps.entity] >= problem.need[task]).all(axis=1)
    meets_deadline = task_end <= problem.latest_end[task] + EPSILON
    candidate_gaps = np.flatnonzero(gaps.is_last & windows.is_reachable & is_sufficient & meets_deadline)
    if len(candidate_gaps) == 0:
        return []

    day_end = task_end + windows.onward_travel
    gap = candidate_gaps[np.argmin(day_end[candidate_gaps] - gaps.end[candidate_gaps])]
    name = short_name(mission.entities[gaps.entity[gap]]["id"])
    return [f"if {name} worked until {mission_time(mission, day_end[gap])}"]


def ability_label(name: str) -> str:
    """Return an ability's name for a message. Abilities given as a list are numbered rather than named."""
    return f"ability {name}" if name.isdecimal() else name


def _describe_missing(mission: RoutingMission, task: int, available: Sequence[MissionRecord]) -> str:
    """Describe the entities and abilities that the task needs beyond the available entities."""
    record = mission.tasks[task]
    available_ids = {entity["id"] for entity in available}
    missing_ids = [name for name in record["entity"] or () if name not in available_ids]
    missing = [short_name(name) for name in missing_ids]

    # The entities that the task names bring their abilities along.
    team = [*available, *(entity for entity in mission.entities if entity["id"] in missing_ids)]
    for k, name in enumerate(mission.file.abilities):
        amounts = [entity["abilities"][k] for entity in team]
        shortfall = record["needs"][k] - sum(amount for amount in amounts if amount >= record["levels"][k])
        if shortfall > EPSILON:
            missing.append(f"{shortfall:g} more {'entity' if name == DEFAULT_ABILITY else ability_label(name)}")
    return " and ".join(missing)
