"""Builds a team for a task that is appended to the routes of its members.

Used by the `missions` environment for its default teams, and by the planner to explain why a task is left out.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import by_address, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.routing.data import entity_prices
from allocenv.problems.missions.routing.model import NO_TASK, Routing, with_tolerance


@by_address
class DispatchData(NamedTuple):
    """A routing problem in the form that these kernels take."""

    travel: Array  # [T + M, T or more]  from each place to each task
    ability: LongArray  # [M, K]
    price: Array  # [M]  the entity's cost per task, converted into time
    need: LongArray  # [T, K]
    duration: Array  # [T]
    earliest_start: Array  # [T]
    latest_start: Array  # [M, T]  implied by the task's deadline and the end of the entity's shift
    predecessors: LongArray  # [T, A]  padded with NO_TASK


@by_address
class Fleet(NamedTuple):
    """The state after the tasks that have been served so far."""

    free_at: Array  # [M]
    place: IntArray  # [M]  where the entity is at `free_at`
    task_end: Array  # [T]  inf if the task has not been served

    # The team that `build_team` is building
    is_member: BoolArray  # [M]
    ready_at: Array  # [M]  when the entity could start the task
    rank: Array  # [M]  lower ranks join first; inf if the entity cannot take part
    lacking: LongArray  # [K]  negative where the team has more than it needs


def make_layout(problem: Routing) -> DispatchData:
    """Return the problem's arrays for the kernels."""
    return_times = problem.return_times
    shift_end = np.where(np.isfinite(return_times), problem.shift_end[:, None], -np.inf)
    latest_start = np.minimum(problem.latest_end, shift_end - return_times) - problem.duration

    return DispatchData(
        travel=problem.kernel_travel_times,
        ability=problem.ability.copy(),
        price=entity_prices(problem),
        need=problem.need.copy(),
        duration=problem.duration.copy(),
        earliest_start=problem.earliest_start.copy(),
        latest_start=with_tolerance(latest_start),
        predecessors=problem.predecessors,
    )


def make_fleet(layout: DispatchData, free_at: Array) -> Fleet:
    """Return the initial state: no task is served, and each entity is at its depot from the time `free_at`, [M]."""
    n_entities, n_skills = layout.ability.shape
    n_tasks = len(layout.need)
    return Fleet(
        free_at=free_at.copy(),
        place=np.arange(n_tasks, n_tasks + n_entities, dtype=np.int32),
        task_end=np.full(n_tasks, np.inf),
        is_member=np.zeros(n_entities, np.bool_),
        ready_at=np.zeros(n_entities),
        rank=np.zeros(n_entities),
        lacking=np.zeros(n_skills, np.int64),
    )


@kernel
def earliest_team(layout: DispatchData, fleet: Fleet, task: int) -> float:
    """Write the team that can start the task first to `fleet.is_member`. Return its start, or inf if none can."""
    return build_team(layout, fleet, task, 0.0, 0.0)


@kernel
def build_team(layout: DispatchData, fleet: Fleet, task: int, travel_weight: float, price_weight: float) -> float:
    """Write a team without redundant members to `fleet.is_member`. Return its start, or inf if none was found.

    Entities are considered in order of the time at which they could start, plus their weighted travel time and price.
    If both weights are 0, the team has the earliest possible start, and one is found whenever one exists.
    """
    n_entities = fleet.free_at.size

    # The task is released once its predecessors have ended.
    release: float = layout.earliest_start[task]
    for index in range(layout.predecessors.shape[1]):
        predecessor = layout.predecessors[task, index]
        if predecessor != NO_TASK:
            release = max(release, fleet.task_end[predecessor])

    for entity in range(n_entities):
        travel = layout.travel[fleet.place[entity], task]
        ready_at = max(release, fleet.free_at[entity] + travel)
        fleet.is_member[entity] = False
        fleet.ready_at[entity] = ready_at
        fleet.rank[entity] = np.inf
        if ready_at < np.inf and ready_at <= layout.latest_start[entity, task]:
            fleet.rank[entity] = ready_at + travel_weight * travel + price_weight * layout.price[entity]

    for k in range(fleet.lacking.size):
        fleet.lacking[k] = layout.need[task, k]

    # Add useful entities in order of rank until the need is covered.
    start = release
    while _is_incomplete(fleet):
        newcomer = _first_useful_entity(layout, fleet)
        if newcomer == NO_ITEM:
            for entity in range(n_entities):
                fleet.is_member[entity] = False
            return np.inf

        _add_member(layout, fleet, newcomer)
        start = max(start, fleet.ready_at[newcomer])
        for entity in range(n_entities):
            if fleet.is_member[entity] and start > layout.latest_start[entity, task]:  # it cannot wait that long
                _remove_member(layout, fleet, entity)
                fleet.rank[entity] = np.inf

    return max(release, _drop_redundant(layout, fleet))


@kernel
def _is_incomplete(fleet: Fleet) -> bool:
    for k in range(fleet.lacking.size):  # noqa: SIM110  kernels cannot use generators
        if fleet.lacking[k] > 0:
            return True
    return False


@kernel
def _first_useful_entity(layout: DispatchData, fleet: Fleet) -> int:
    """Return the non-member of lowest rank that has a missing skill, or NO_ITEM."""
    first = as_index(NO_ITEM)
    first_rank = np.inf
    for entity in range(fleet.free_at.size):
        if fleet.is_member[entity] or fleet.rank[entity] >= first_rank:
            continue
        for k in range(fleet.lacking.size):
            if layout.ability[entity, k] > 0 and fleet.lacking[k] > 0:
                first = entity
                first_rank = fleet.rank[entity]
    return first


@kernel
def _add_member(layout: DispatchData, fleet: Fleet, entity: int) -> None:
    fleet.is_member[entity] = True
    for k in range(fleet.lacking.size):
        fleet.lacking[k] -= layout.ability[entity, k]


@kernel
def _remove_member(layout: DispatchData, fleet: Fleet, entity: int) -> None:
    fleet.is_member[entity] = False
    for k in range(fleet.lacking.size):
        fleet.lacking[k] += layout.ability[entity, k]


@kernel
def _drop_redundant(layout: DispatchData, fleet: Fleet) -> float:
    """Drop redundant members, highest index first, and return when the last remaining member is ready."""
    last_ready = 0.0
    for entity in range(fleet.free_at.size - 1, -1, -1):
        if not fleet.is_member[entity]:
            continue

        is_needed = False
        for k in range(fleet.lacking.size):
            if layout.ability[entity, k] > 0 and fleet.lacking[k] + layout.ability[entity, k] > 0:
                is_needed = True

        if is_needed:
            last_ready = max(last_ready, fleet.ready_at[entity])
        else:
            _remove_member(layout, fleet, entity)
    return last_ready
