"""Serves one task after the other, each at its earliest possible start.

The rule `earliest_start` plans this way, and so do the explanations of why a task is left out.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.problems.task.indices import as_index
from allocenv.problems.task.solvers.routing.model import Routing, with_tolerance
from allocenv.problems.task.state import NO_TASK


class Layout(NamedTuple):
    """A routing problem as these kernels take it."""

    travel: Array  # [T + M, T]  from each place to each task
    ability: LongArray  # [M, K]
    need: LongArray  # [T, K]
    duration: Array  # [T]
    earliest: Array  # [T]
    latest_start: Array  # [M, T]  of the task with this entity, by the deadline and by the end of its shift
    predecessors: LongArray  # [T, A]  padded with NO_TASK


class Fleet(NamedTuple):
    """The state after the tasks that have been served so far."""

    free_at: Array  # [M]
    place: LongArray  # [M]  where the entity is then
    task_end: Array  # [T]  inf if the task has not been served

    # The team that `earliest_team` is building
    member: BoolArray  # [M]
    arrival: Array  # [M]  inf if the entity cannot take part
    lacking: LongArray  # [K]  negative where the team has more than it needs


def layout_of(problem: Routing) -> Layout:
    """Return the problem's arrays for the kernels."""
    return_times = problem.return_times
    shift_end = np.where(np.isfinite(return_times), problem.shift_end[:, None], -np.inf)
    latest_start = np.minimum(problem.latest, shift_end - return_times) - problem.duration

    return Layout(
        travel=problem.travel_times[:, : problem.n_tasks].copy(),
        ability=problem.ability.copy(),
        need=problem.need.copy(),
        duration=problem.duration.copy(),
        earliest=problem.earliest.copy(),
        latest_start=with_tolerance(latest_start),
        predecessors=problem.predecessors,
    )


def make_fleet(layout: Layout, free_at: Array) -> Fleet:
    """Return the state in which no task is served, and each entity is at its depot from the time `free_at`, [M]."""
    n_entities, n_skills = layout.ability.shape
    n_tasks = len(layout.need)
    return Fleet(
        free_at=free_at.copy(),
        place=n_tasks + np.arange(n_entities),
        task_end=np.full(n_tasks, np.inf),
        member=np.zeros(n_entities, np.bool_),
        arrival=np.zeros(n_entities),
        lacking=np.zeros(n_skills, np.int64),
    )


@kernel
def serve_earliest(layout: Layout, fleet: Fleet, waiting_weight: float) -> int:
    """Serve the unserved task that can start first, and return it; NO_TASK if none can start.

    Its team is left in `fleet.member`. `waiting_weight` is the weight of the total time that the team waits and
    travels, relative to the start of the task.
    """
    n_entities = fleet.free_at.size
    best_task = as_index(NO_TASK)
    best_key = np.inf
    for task in range(fleet.task_end.size):
        if fleet.task_end[task] < np.inf:
            continue
        start = earliest_team(layout, fleet, task)
        if start == np.inf:
            continue

        unproductive_time = 0.0
        for entity in range(n_entities):
            if fleet.member[entity]:
                unproductive_time += start - fleet.free_at[entity]
        key = start + waiting_weight * unproductive_time
        if key < best_key:
            best_task = task
            best_key = key

    if best_task != NO_TASK:
        end = earliest_team(layout, fleet, best_task) + layout.duration[best_task]
        fleet.task_end[best_task] = end
        for entity in range(n_entities):
            if fleet.member[entity]:
                fleet.free_at[entity] = end
                fleet.place[entity] = best_task
    return best_task


@kernel
def earliest_team(layout: Layout, fleet: Fleet, task: int) -> float:
    """Write the team that can start the task first to `fleet.member`. Return that start, or inf if none is in time."""
    n_entities = fleet.free_at.size
    release: float = layout.earliest[task]
    for predecessor in layout.predecessors[task]:
        if predecessor != NO_TASK:
            release = max(release, fleet.task_end[predecessor])

    for entity in range(n_entities):
        fleet.member[entity] = False
        fleet.arrival[entity] = fleet.free_at[entity] + layout.travel[fleet.place[entity], task]
        if max(release, fleet.arrival[entity]) > layout.latest_start[entity, task]:
            fleet.arrival[entity] = np.inf
    if release == np.inf:
        return np.inf

    for k in range(fleet.lacking.size):
        fleet.lacking[k] = layout.need[task, k]

    start = release
    while _is_incomplete(fleet):
        newcomer = _first_to_help(layout, fleet)
        if newcomer == NO_ITEM:
            for entity in range(n_entities):
                fleet.member[entity] = False
            return np.inf

        _add_member(layout, fleet, newcomer)
        start = max(start, fleet.arrival[newcomer])
        for entity in range(n_entities):
            if fleet.member[entity] and start > layout.latest_start[entity, task]:  # it cannot wait that long
                _remove_member(layout, fleet, entity)
                fleet.arrival[entity] = np.inf

    return max(release, _drop_redundant(layout, fleet))


@kernel
def _is_incomplete(fleet: Fleet) -> bool:
    for k in range(fleet.lacking.size):  # noqa: SIM110  kernels cannot use generators
        if fleet.lacking[k] > 0:
            return True
    return False


@kernel
def _first_to_help(layout: Layout, fleet: Fleet) -> int:
    """Return the first entity to arrive that has a lacking skill and is no member yet, or NO_ITEM."""
    first = as_index(NO_ITEM)
    first_arrival = np.inf
    for entity in range(fleet.free_at.size):
        if fleet.member[entity] or fleet.arrival[entity] >= first_arrival:
            continue
        for k in range(fleet.lacking.size):
            if layout.ability[entity, k] > 0 and fleet.lacking[k] > 0:
                first = entity
                first_arrival = fleet.arrival[entity]
    return first


@kernel
def _add_member(layout: Layout, fleet: Fleet, entity: int) -> None:
    fleet.member[entity] = True
    for k in range(fleet.lacking.size):
        fleet.lacking[k] -= layout.ability[entity, k]


@kernel
def _remove_member(layout: Layout, fleet: Fleet, entity: int) -> None:
    fleet.member[entity] = False
    for k in range(fleet.lacking.size):
        fleet.lacking[k] += layout.ability[entity, k]


@kernel
def _drop_redundant(layout: Layout, fleet: Fleet) -> float:
    """Drop redundant members, highest index first, and return when the last remaining member arrives."""
    last_arrival = 0.0
    for entity in range(fleet.free_at.size - 1, -1, -1):
        if not fleet.member[entity]:
            continue

        is_needed = False
        for k in range(fleet.lacking.size):
            if layout.ability[entity, k] > 0 and fleet.lacking[k] + layout.ability[entity, k] > 0:
                is_needed = True

        if is_needed:
            last_arrival = max(last_arrival, fleet.arrival[entity])
        else:
            _remove_member(layout, fleet, entity)
    return last_arrival
