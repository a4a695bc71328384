"""How much time, how many slots and how many actions an instance can need, so that no limit cuts it short."""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray
from allocenv.problems.task.instance import MAX_SLOTS, NO_OWNER, TaskInstance
from allocenv.problems.task.params import MANHATTAN, Params, distances

SAFETY_FACTOR = 2  # for policies that serve the tasks in a worse order, or that wait

# Policies see times as shares of the horizon, and have learned to decline a task that would take much of it. On a day
# with a lone task, twice its own time would therefore leave it unserved.
MIN_SERVICES_IN_HORIZON = 10


class Room(NamedTuple):
    """A horizon and a number of slots that leave room for all tasks."""

    horizon: float
    slots: int


def needed_room(params: Params, instance: TaskInstance) -> Room:
    """Return twice the time and the slots that a slow dispatcher would need under the plain rules.

    The horizon is at least `MIN_SERVICES_IN_HORIZON` times the `longest_service`. A slot for every task would always
    be enough, but observations and networks grow with the number of slots.
    """
    finish_times, is_profitable = _dispatch_slowly(params, instance)

    last_event = max(instance.arrival[-1], finish_times.max(where=np.isfinite(finish_times), initial=0.0))
    horizon = max(SAFETY_FACTOR * float(last_event), MIN_SERVICES_IN_HORIZON * longest_service(params, instance)) or 1.0

    # A task that is not worth a team keeps its slot for ever.
    release_times = np.sort(np.where(is_profitable, finish_times, np.inf))
    n_arrived = np.arange(1, instance.n_tasks + 1)
    n_released = np.searchsorted(release_times, instance.arrival)
    peak = int((n_arrived - n_released).max())

    return Room(horizon, min(SAFETY_FACTOR * peak, instance.n_tasks, MAX_SLOTS))


def longest_service(params: Params, instance: TaskInstance) -> float:
    """Return the most time that any task can take, from the departure of its team until its work ends."""
    return float((_longest_trips(instance) / params.speed + instance.work).max())


def max_actions(params: Params, instance: TaskInstance, by_member: bool) -> int:
    """Return the most actions that an episode can take if it disbands no team.

    Args:
        params: the instance's constants.
        instance: the instance.
        by_member: whether each member of a team takes an action of its own.
    """
    n_members = np.minimum(instance.need.sum(axis=1), instance.n_entities).sum() if by_member else 0

    # A wait ends when a task opens or is done, or at the end of a period or of the episode.
    n_periods = params.horizon // params.period if params.period else 0
    n_waits = 2 * instance.n_tasks + n_periods + 1
    return int(instance.n_tasks + n_members + n_waits)


def _dispatch_slowly(params: Params, instance: TaskInstance) -> tuple[Array, BoolArray]:
    """Serve the tasks in their order, each by the entities that are free first, wherever these are.

    Every trip leads through the middle of all tasks. So a remote task makes two trips long, and leaves the rest alone.

    Returns:
        When each task is done, or inf if the fleet cannot cover it, and whether it earns more than it costs, both [Q].
    """
    middle = np.median(instance.task_xy, axis=0)
    task_distances = distances(MANHATTAN, instance.task_xy - middle)
    entity_distances = distances(MANHATTAN, instance.xy - middle)

    free_at = np.zeros(instance.n_entities)
    finish_times = np.full(instance.n_tasks, np.inf)
    is_profitable = np.zeros(instance.n_tasks, np.bool_)
    for task, need in enumerate(instance.need):
        candidates = np.argsort(free_at, kind="stable")
        if instance.owner[task] != NO_OWNER:
            candidates = candidates[candidates != instance.owner[task]]

        ability = instance.ability[candidates]
        if (ability.sum(axis=0) < need).any():
            continue

        ability_before = ability.cumsum(axis=0) - ability
        team = candidates[((ability > 0) & (ability_before < need)).any(axis=1)]

        trips = entity_distances[team] + task_distances[task]
        departure = max(instance.arrival[task], free_at[team].max())
        finish_times[task] = departure + trips.max() / params.speed + instance.work[task]
        free_at[team] = finish_times[task]
        entity_distances[team] = task_distances[task]

        value = instance.value[task] * params.decay ** (finish_times[task] - instance.arrival[task])
        rates = (instance.rate[team] + instance.task_rate[task]) / 2
        is_profitable[task] = value > (instance.cost[team] + rates * trips).sum()

    return finish_times, is_profitable


def _longest_trips(instance: TaskInstance) -> Array:
    """Return the distance to each task from the furthest corner of the area, [Q]."""
    places = np.concatenate([instance.xy, instance.task_xy])
    to_far_corner = np.maximum(instance.task_xy - places.min(axis=0), places.max(axis=0) - instance.task_xy)
    return distances(MANHATTAN, to_far_corner)
