"""Suggests what would make room for an unserved task, while all visits of the plan stay as they are."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.problems.task.plan.document import format_time
from allocenv.problems.task.plan.mission import FieldMission
from allocenv.problems.task.plan.terminal import short_name
from allocenv.problems.task.readers.records import Record
from allocenv.problems.task.solvers.routing.model import Routing, Schedule
from allocenv.problems.task.state import EPSILON


class Gaps(NamedTuple):
    """The G gaps in the entities' days: before, between and after their visits."""

    entity: LongArray  # [G]
    start: Array  # [G]  the end of the previous visit, or the start of the shift
    origin: LongArray  # [G]  the place where the entity is then
    end: Array  # [G]  the start of the next visit, or the end of the shift
    destination: LongArray  # [G]  the place of the next visit, or the depot


def find_gaps(problem: Routing, schedule: Schedule) -> Gaps:
    """Return the gaps of all entities."""
    task_ends = schedule.start + problem.duration
    entities: list[int] = []
    starts: list[float] = []
    origins: list[int] = []
    ends: list[float] = []
    destinations: list[int] = []

    for entity, route in enumerate(schedule.routes):
        depot = problem.depots[entity]
        shift_start, shift_end = problem.shift[entity]
        entities += [entity] * (len(route) + 1)
        starts += [shift_start, *np.maximum(task_ends[route], shift_start)]
        origins += [depot, *route]
        ends += [*schedule.start[route], shift_end]
        destinations += [*route, depot]

    return Gaps(np.array(entities), np.array(starts), np.array(origins), np.array(ends), np.array(destinations))


def suggest_remedies(mission: FieldMission, gaps: Gaps, task: int, release: float) -> list[str]:
    """Return phrases that complete "it would fit ...": at another time, with more people, or with a longer day.

    `release` is the time at which the task's predecessors have ended.
    """
    problem = mission.problem
    clock = mission.file.clock
    duration = problem.duration[task]
    first_allowed = max(problem.earliest[task], release, problem.shift_start.min())

    # The range of starts with which the task fits into each gap.
    is_last_gap = gaps.destination >= problem.n_tasks
    travel_on = problem.travel_times[task, gaps.destination]
    if not problem.return_home:
        travel_on[is_last_gap] = 0.0
    min_start = np.maximum(gaps.start + problem.travel_times[gaps.origin, task], release)
    is_reachable = np.isfinite(min_start + travel_on)
    max_start = np.where(is_reachable, gaps.end, -np.inf) - travel_on - duration + EPSILON

    # The starts worth trying, and how much of the need would be lacking at each.
    starts = np.unique([first_allowed, *min_start[min_start <= max_start]])
    is_available = (min_start <= starts[:, None]) & (starts[:, None] <= max_start)  # [starts, G]
    lacking = np.maximum(problem.need[task] - is_available @ problem.ability[gaps.entity], 0).sum(axis=1)

    remedies = []
    if (lacking == 0).any():
        remedies.append(f"at {format_time(starts[lacking == 0][0], clock)}")

    is_allowed = (starts >= first_allowed) & (starts <= max(first_allowed, problem.latest[task] - duration))
    best = int(np.argmin(np.where(is_allowed, lacking, np.inf)))
    available = [mission.entities[entity] for entity in gaps.entity[is_available[best]]]
    remedies.append(f"at {format_time(starts[best], clock)} with {_describe_missing(mission, task, available)}")

    # One entity could do it alone after its last visit.
    task_end = np.maximum(min_start, first_allowed) + duration
    is_sufficient = (problem.ability[gaps.entity] >= problem.need[task]).all(axis=1)
    options = np.flatnonzero(is_last_gap & is_reachable & is_sufficient & (task_end <= problem.latest[task] + EPSILON))
    if len(options):
        day_end = task_end + travel_on
        gap = options[np.argmin(day_end[options] - gaps.end[options])]
        name = short_name(mission.entities[gaps.entity[gap]]["id"])
        remedies.append(f"if {name} worked until {format_time(day_end[gap], clock)}")
    return remedies


def ability_label(name: str) -> str:
    """Return an ability's name for a message. Abilities that were given as a list have only numbers."""
    return f"ability {name}" if name.isdecimal() else name


def _describe_missing(mission: FieldMission, task: int, available: Sequence[Record]) -> str:
    """Describe the entities and abilities that the task needs beyond the available entities."""
    record = mission.tasks[task]
    available_ids = {entity["id"] for entity in available}
    missing = [short_name(name) for name in record["entity"] or () if name not in available_ids]

    for k, name in enumerate(mission.file.abilities):
        amounts = [entity["abilities"][k] for entity in available]
        shortfall = record["needs"][k] - sum(amount for amount in amounts if amount >= record["levels"][k])
        if shortfall > EPSILON:
            missing.append(f"{shortfall:g} more {ability_label(name)}")
    return " and ".join(missing)
