"""The schedule that the search works on, and its times.

The served tasks are kept in a single order, sorted by start time, and all routes follow that order. This prevents teams
from deadlocking. Each task starts as early as possible. Its latest feasible start is also stored, which makes it cheap
to check whether another task fits before it.

Axes: T tasks, M entities, K skills, W members of the largest possible team.
"""

from collections.abc import Iterable
from itertools import pairwise
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.missions.routing.data import ProblemData
from allocenv.problems.missions.routing.model import NO_TASK, TOLERANCE, Precedence, Schedule, topological_order

LEFT_OUT = -1  # the position of an unserved task


@by_address
class WorkingSchedule(NamedTuple):
    """A schedule that is being changed, with the search's scratch arrays. Scalars are arrays of length 1."""

    # These four define the schedule.
    n_served: Annotated[LongArray, "1"]
    order: Annotated[LongArray, "T"]  # the served tasks
    team_size: Annotated[LongArray, "T"]
    team: Annotated[LongArray, "T W"]

    # `update_times` computes these.
    position: Annotated[LongArray, "T"]  # the index in `order`, or LEFT_OUT
    route: Annotated[LongArray, "M T"]
    route_length: Annotated[LongArray, "M"]
    route_index: Annotated[LongArray, "T W"]  # where the task is in the route of each member
    place: Annotated[LongArray, "T"]  # the task itself or, for a break, the place where its entity is
    free_at: Annotated[Array, "M"]  # when the entity ends its last task
    start: Annotated[Array, "T"]
    latest_start: Annotated[Array, "T"]  # the latest start that keeps all later tasks on time
    tail: Annotated[Array, "T"]  # the time from the start until everything that follows is done
    makespan: Annotated[Array, "1"]

    # The effect of adding each entity to the task being inserted; see `insertion.py`
    insert_at: Annotated[LongArray, "M"]  # the index in its route
    arrival: Annotated[Array, "M"]
    start_limit: Annotated[Array, "M"]  # the latest start that keeps the rest of its route on time
    detour_cost: Annotated[Array, "M"]
    tail_after: Annotated[Array, "M"]  # the time from the end of the task until everything that follows is done
    done_without: Annotated[Array, "M"]  # when everything that follows is done without the task

    # The team being built; see `team_selection.py`
    candidates: Annotated[LongArray, "M"]  # sorted by arrival
    is_member: Annotated[BoolArray, "M"]
    lacking: Annotated[LongArray, "K"]  # negative where the team has more than it needs

    # The search
    is_ruined: Annotated[BoolArray, "M"]  # a string has been removed from the entity's route
    pool: Annotated[LongArray, "T"]  # the tasks to insert
    pool_key: Annotated[Array, "T"]  # the sort key of each task in the pool
    objectives: Annotated[Array, "3"]  # see `objective.py`
    effort: Annotated[LongArray, "1"]  # the steps of the innermost loops so far, for the counted clock
    rng: Annotated[Array, "1", np.uint64]


@by_address
class Snapshot(NamedTuple):
    """The fields that define a `WorkingSchedule`, and its objectives."""

    n_served: Annotated[LongArray, "1"]
    order: Annotated[LongArray, "T"]
    team_size: Annotated[LongArray, "T"]
    team: Annotated[LongArray, "T W"]
    objectives: Annotated[Array, "3"]


def to_schedule(solution: WorkingSchedule) -> Schedule:
    """Convert the solution to a `Schedule`."""
    schedule = Schedule.empty(n_tasks=len(solution.order), n_entities=len(solution.route))
    for task in solution.order[: solution.n_served[0]].tolist():
        schedule.start[task] = solution.start[task]
        for entity in solution.team[task, : solution.team_size[task]].tolist():
            schedule.team[task, entity] = True
            schedule.routes[entity].append(task)
    return schedule._replace(makespan=float(solution.makespan[0]))


def load_schedule(schedule: Schedule, precedences: Iterable[Precedence], snapshot: Snapshot) -> None:
    """Write a schedule's order and teams into a snapshot."""
    # Start times would not give the order of tasks that take no time.
    route_legs = [leg for route in schedule.routes for leg in pairwise(route)]
    all_tasks = topological_order(len(schedule.start), [*route_legs, *precedences])
    order = [task for task in all_tasks if np.isfinite(schedule.start[task])]
    order.sort(key=lambda task: schedule.start[task])

    snapshot.n_served[0] = len(order)
    snapshot.order[: len(order)] = order
    for task in order:
        members = np.flatnonzero(schedule.team[task])
        snapshot.team_size[task] = len(members)
        snapshot.team[task, : len(members)] = members


@kernel
def update_times(data: ProblemData, solution: WorkingSchedule) -> None:
    """Compute the routes and all times from the order and the teams."""
    _forward_pass(data, solution)
    _backward_pass(data, solution)
    solution.effort[0] += 3 * solution.n_served[0] + solution.free_at.size


@kernel
def _forward_pass(data: ProblemData, solution: WorkingSchedule) -> None:
    """Write the routes, and the earliest start of each served task."""
    n_tasks = solution.order.size
    for entity in range(solution.free_at.size):
        solution.free_at[entity] = data.shift_start[entity]
        solution.route_length[entity] = 0

    for position in range(solution.n_served[0]):
        task = solution.order[position]
        solution.position[task] = position

        start = data.earliest_start[task]
        for i in range(data.predecessors.shape[1]):
            predecessor = data.predecessors[task, i]
            if predecessor == NO_TASK:
                break
            start = max(start, solution.start[predecessor] + data.duration[predecessor])

        for j in range(solution.team_size[task]):
            entity = solution.team[task, j]
            index = solution.route_length[entity]
            previous_place = solution.place[solution.route[entity, index - 1]] if index > 0 else n_tasks + entity
            solution.place[task] = previous_place if data.is_break[task] else task
            start = max(start, solution.free_at[entity] + data.travel[previous_place, task])
            solution.route[entity, index] = task
            solution.route_index[task, j] = index
            solution.route_length[entity] = index + 1

        solution.start[task] = start
        for j in range(solution.team_size[task]):
            solution.free_at[solution.team[task, j]] = start + data.duration[task]


@kernel
def _backward_pass(data: ProblemData, solution: WorkingSchedule) -> None:
    """Write the latest start and the tail of each served task, and the makespan."""
    solution.makespan[0] = 0.0
    for position in range(solution.n_served[0] - 1, -1, -1):
        task = solution.order[position]
        place = solution.place[task]
        duration = data.duration[task]
        latest_start = data.latest_start[task]
        tail_after = 0.0

        for j in range(solution.team_size[task]):
            entity = solution.team[task, j]
            next_index = solution.route_index[task, j] + 1
            if next_index == solution.route_length[entity]:
                latest_start = min(latest_start, latest_last_start(data, entity, task, place))
                tail_after = max(tail_after, data.return_time[entity, place])
            else:
                next_task = solution.route[entity, next_index]
                travel = data.travel[place, next_task]
                latest_start = min(latest_start, solution.latest_start[next_task] - travel - duration)
                tail_after = max(tail_after, travel + solution.tail[next_task])

        for i in range(data.successors.shape[1]):
            successor = data.successors[task, i]
            if successor == NO_TASK:
                break
            if solution.position[successor] != LEFT_OUT:
                latest_start = min(latest_start, solution.latest_start[successor] - duration)
                tail_after = max(tail_after, solution.tail[successor])

        solution.latest_start[task] = latest_start
        solution.tail[task] = duration + tail_after
        solution.makespan[0] = max(solution.makespan[0], solution.start[task] + solution.tail[task])


@kernel
def latest_last_start(data: ProblemData, entity: int, task: int, place: int) -> float:
    """Return the latest start of a task that is done at this place, and is the last of the entity's route."""
    start: float = data.latest_last_start[entity, task]
    if data.is_break[task]:
        start -= data.return_time[entity, place]
    return start


@kernel
def is_feasible(solution: WorkingSchedule) -> bool:
    """Return whether all tasks start on time. A removal can delay others if the direct route is longer or missing."""
    for position in range(solution.n_served[0]):
        task = solution.order[position]
        if solution.start[task] > solution.latest_start[task] + TOLERANCE:
            return False
    return True


@kernel
def sort_by_start(solution: WorkingSchedule) -> None:
    """Sort `order` by start time. This leaves `position` out of date."""
    for position in range(1, solution.n_served[0]):  # insertion sort, since the order is nearly right
        task = solution.order[position]
        i = position
        while i > 0 and solution.start[solution.order[i - 1]] > solution.start[task]:
            solution.order[i] = solution.order[i - 1]
            i -= 1
        solution.order[i] = task


@kernel
def copy_schedule(source: WorkingSchedule | Snapshot, target: WorkingSchedule | Snapshot) -> None:
    """Copy the order and the teams."""
    target.n_served[0] = source.n_served[0]
    for position in range(source.n_served[0]):
        task = source.order[position]
        target.order[position] = task
        target.team_size[task] = source.team_size[task]
        for j in range(source.team_size[task]):
            target.team[task, j] = source.team[task, j]


@kernel
def restore(data: ProblemData, solution: WorkingSchedule, snapshot: Snapshot) -> None:
    """Restore the solution from the snapshot."""
    for task in range(solution.position.size):
        solution.position[task] = LEFT_OUT
    copy_schedule(snapshot, solution)
    update_times(data, solution)
