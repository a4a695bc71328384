"""Serves tasks one at a time, each at its earliest possible start.

Used by the `earliest_start` rule, and to explain why a task is left out.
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
    """A routing problem in the form that these kernels take."""

    travel: Array  # [T + M, T]  from each place to each task
    ability: LongArray  # [M, K]
    need: LongArray  # [T, K]
    duration: Array  # [T]
    earliest_start: Array  # [T]
    latest_start: Array  # [M, T]  implied by the task's deadline and the end of the entity's shift
    predecessors: LongArray  # [T, A]  padded with NO_TASK


class Fleet(NamedTuple):
    """The state after the tasks that have been served so far."""

    free_at: Array  # [M]
    place: LongArray  # [M]  where the entity is at `free_at`
    task_end: Array  # [T]  inf if the task has not been served

    # The team that `earliest_team` is building
    is_member: BoolArray  # [M]
    arrival: Array  # [M]  inf if the entity cannot take part
    lacking: LongArray  # [K]  negative where the team has more than it needs


def make_layout(problem: Routing) -> Layout:
    """Return the problem's arrays for the kernels."""
    return_times = problem.return_times
    shift_end = np.where(np.isfinite(return_times), problem.shift_end[:, None], -np.inf)
    latest_start = np.minimum(problem.latest_end, shift_end - return_times) - problem.duration

    return Layout(
        travel=problem.travel_times[:, : problem.n_tasks].copy(),
        ability=problem.ability.copy(),
        need=problem.need.copy(),
        duration=problem.duration.copy(),
        earliest_start=problem.earliest_start.copy(),
        latest_start=with_tolerance(latest_start),
        predecessors=problem.predecessors,
    )


def make_fleet(layout: Layout, free_at: Array) -> Fleet:
    """Return the initial state: no task is served, and each entity is at its depot from the time `free_at`, [M]."""
    n_entities, n_skills = layout.ability.shape
    n_tasks = len(layout.need)
    return Fleet(
        free_at=free_at.copy(),
        place=n_tasks + np.arange(n_entities),
        task_end=np.full(n_tasks, np.inf),
        is_member=np.zeros(n_entities, np.bool_),
        arrival=np.zeros(n_entities),
        lacking=np.zeros(n_skills, np.int64),
    )


@kernel
def serve_earliest(layout: Layout, fleet: Fleet, waiting_weight: float) -> int:
    """Serve the unserved task that can start first, and return it; NO_TASK if none can start.

    Its team is left in `fleet.is_member`. `waiting_weight` is the weight of the team's total waiting and travel time,
    relative to the task's start time.
    """
    n_entities = fleet.free_at.size

    # Choose the task.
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
            if fleet.is_member[entity]:
                unproductive_time += start - fleet.free_at[entity]
        key = start + waiting_weight * unproductive_time
        if key < best_key:
            best_task = task
            best_key = key

    # Rebuild its team, and keep the members busy until it ends.
    if best_task != NO_TASK:
        end = earliest_team(layout, fleet, best_task) + layout.duration[best_task]
        fleet.task_end[best_task] = end
        for entity in range(n_entities):
            if fleet.is_member[entity]:
                fleet.free_at[entity] = end
                fleet.place[entity] = best_task
    return best_task


@kernel
def earliest_team(layout: Layout, fleet: Fleet, task: int) -> float:
    """Write the team that can start the task first to `fleet.is_member`. Return its start, or inf if none can."""
    n_entities = fleet.free_at.size

    # The task is released once its predecessors have ended.
    release: float = layout.earliest_start[task]
    for predecessor in layout.predecessors[task]:
        if predecessor != NO_TASK:
            release = max(release, fleet.task_end[predecessor])

    # Compute the arrival times; inf for an entity that would be too late.
    for entity in range(n_entities):
        fleet.is_member[entity] = False
        fleet.arrival[entity] = fleet.free_at[entity] + layout.travel[fleet.place[entity], task]
        if max(release, fleet.arrival[entity]) > layout.latest_start[entity, task]:
            fleet.arrival[entity] = np.inf
    if release == np.inf:
        return np.inf

    for k in range(fleet.lacking.size):
        fleet.lacking[k] = layout.need[task, k]

    # Add useful entities in order of arrival until the need is covered.
    start = release
    while _is_incomplete(fleet):
        newcomer = _first_useful_entity(layout, fleet)
        if newcomer == NO_ITEM:
            for entity in range(n_entities):
                fleet.is_member[entity] = False
            return np.inf

        _add_member(layout, fleet, newcomer)
        start = max(start, fleet.arrival[newcomer])
        for entity in range(n_entities):
            if fleet.is_member[entity] and start > layout.latest_start[entity, task]:  # it cannot wait that long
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
def _first_useful_entity(layout: Layout, fleet: Fleet) -> int:
    """Return the earliest-arriving non-member that has a missing skill, or NO_ITEM."""
    first = as_index(NO_ITEM)
    first_arrival = np.inf
    for entity in range(fleet.free_at.size):
        if fleet.is_member[entity] or fleet.arrival[entity] >= first_arrival:
            continue
        for k in range(fleet.lacking.size):
            if layout.ability[entity, k] > 0 and fleet.lacking[k] > 0:
                first = entity
                first_arrival = fleet.arrival[entity]
    return first


@kernel
def _add_member(layout: Layout, fleet: Fleet, entity: int) -> None:
    fleet.is_member[entity] = True
    for k in range(fleet.lacking.size):
        fleet.lacking[k] -= layout.ability[entity, k]


@kernel
def _remove_member(layout: Layout, fleet: Fleet, entity: int) -> None:
    fleet.is_member[entity] = False
    for k in range(fleet.lacking.size):
        fleet.lacking[k] += layout.ability[entity, k]


@kernel
def _drop_redundant(layout: Layout, fleet: Fleet) -> float:
    """Drop redundant members, highest index first, and return when the last remaining member arrives."""
    last_arrival = 0.0
    for entity in range(fleet.free_at.size - 1, -1, -1):
        if not fleet.is_member[entity]:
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
