"""A routing problem in the form that the search kernels take, with its objective weights (see `objective.py`)."""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import by_address
from allocenv.problems.missions.routing.model import Routing, with_tolerance

MAX_NEIGHBOURS = 100

# For each objective, the weight of the entities' mean travel time, relative to the end times.
TRAVEL_WEIGHTS = {"finish": 0.5, "travel": 1e5, "makespan": 0.0}
MEAN_TIME_WEIGHT = 0.1

# Even a task without value should be served, and should end early.
MIN_UNSERVED_PENALTY = 0.01
MIN_URGENCY = 0.1


class ObjectiveWeights(NamedTuple):
    """The weights of the objectives LOST_VALUE and TIME. The search and the `missions` environment share them."""

    tasks_by_value: LongArray  # [T]  the tasks, most valuable first
    unserved_penalty: Array  # [T]  for leaving the task out: roughly its value / the mean value
    urgency: Array  # [T]  the weight of the task's end time: roughly its value / the largest value
    entity_price: Array  # [M]  the entity's cost per task, converted into time
    travel_weight: float  # the weight of each unit of travel time


@by_address
class ProblemData(NamedTuple):
    """The read-only arrays of a problem, which all its searches share."""

    # Times
    travel: Array  # [T + M, T + M]  the problem's own matrix, which is too large to copy
    return_time: Array  # [M, T + M]  from each place to the entity's depot; 0 if entities need not return
    is_break: BoolArray  # [T]
    shift_start: Array  # [M]
    duration: Array  # [T]
    earliest_start: Array  # [T]
    latest_start: Array  # [T]  implied by the task's deadline
    latest_last_start: Array  # [M, T]  implied by the end of the entity's shift, if the task is last in its route
    predecessors: LongArray  # [T, A]  padded with NO_TASK
    successors: LongArray  # [T, A']  padded with NO_TASK
    neighbours: LongArray  # [T, N]  the nearest tasks, starting with the task itself

    # Teams
    ability: LongArray  # [M, K]
    need: LongArray  # [T, K]
    is_candidate: BoolArray  # [T, M]  the entity can be in the task's team without being redundant
    needs_no_team: BoolArray  # [T]  any one candidate is enough

    # The objective, starting with the fields of `ObjectiveWeights`
    tasks_by_value: LongArray
    unserved_penalty: Array
    urgency: Array
    entity_price: Array
    travel_weight: float
    return_weight: float  # the weight of each entity's finish time
    end_weight: float  # the weight of each task's end time
    minimises_travel: bool


def problem_data(problem: Routing) -> ProblemData:
    """Return the arrays of the problem and its objective."""
    weights = objective_weights(problem)
    problem = _with_finite_travel(problem)
    n_tasks = problem.n_tasks
    n_entities = problem.n_entities
    is_candidate, needs_no_team = _candidates(problem)
    ways_home = problem.travel_times[:, n_tasks:].T

    return ProblemData(
        travel=problem.kernel_travel_times,
        return_time=ways_home.copy() if problem.return_home else np.zeros(ways_home.shape),
        is_break=problem.is_break,
        shift_start=problem.shift_start.copy(),
        duration=problem.duration.copy(),
        earliest_start=problem.earliest_start.copy(),
        latest_start=with_tolerance(problem.latest_end - problem.duration),
        latest_last_start=with_tolerance(problem.shift_end[:, None] - problem.return_times - problem.duration),
        predecessors=problem.predecessors,
        successors=problem.successors,
        neighbours=_neighbours(problem),
        ability=problem.ability.copy(),
        need=problem.need.copy(),
        is_candidate=is_candidate,
        needs_no_team=needs_no_team,
        **weights._asdict(),
        return_weight=MEAN_TIME_WEIGHT * (1.0 / n_entities),
        end_weight=0.0 if problem.objective == "makespan" else MEAN_TIME_WEIGHT * (1.0 / n_tasks),
        minimises_travel=problem.objective == "travel",
    )


def objective_weights(problem: Routing) -> ObjectiveWeights:
    """Return the weights of the problem's objective."""
    value = _values(problem)
    return ObjectiveWeights(
        tasks_by_value=np.argsort(-value, kind="stable"),
        unserved_penalty=MIN_UNSERVED_PENALTY + value / value.mean(),
        urgency=MIN_URGENCY + (1.0 - MIN_URGENCY) * value / value.max(),
        entity_price=entity_prices(problem),
        travel_weight=TRAVEL_WEIGHTS[problem.objective] / problem.n_entities,
    )


def entity_prices(problem: Routing) -> Array:
    """Return each entity's cost per task, converted into time, [M]."""
    cost_scale = max(_values(problem).sum(), problem.cost.max() * problem.n_tasks)
    if cost_scale == 0:  # replanning may leave no task
        return np.zeros(problem.n_entities)

    prices: Array = _estimate_plan_length(problem) * problem.cost / cost_scale
    return prices


def _values(problem: Routing) -> Array:
    """Return the value of each task. If none has any, they count equally."""
    return problem.value if problem.value.any() else np.ones(problem.n_tasks)


def _estimate_plan_length(problem: Routing) -> float:
    """Estimate how long a plan takes: all work plus average travel, divided among the entities."""
    return float(problem.duration.sum() + problem.mean_travel_to.sum()) / problem.n_entities


def _with_finite_travel(problem: Routing) -> Routing:
    """Replace missing routes with routes too long for any shift, because the kernels cannot subtract infinities."""
    times = problem.travel_times
    exists = np.isfinite(times)
    if exists.all():
        return problem

    last_release = max(problem.earliest_start.max(), problem.shift_start.max())
    longest_day = last_release + problem.duration.sum() + (problem.n_tasks + 1) * times.max(initial=1.0, where=exists)
    shift = np.minimum(problem.shift, longest_day)
    return replace(problem, shift=shift, travel_times=np.where(exists, times, 2 * longest_day))


def _neighbours(problem: Routing) -> LongArray:
    """Return `ProblemData.neighbours`. Sorting one row at a time needs no second matrix."""
    n_tasks = problem.n_tasks
    one_way = problem.travel_times[:n_tasks, :n_tasks]

    neighbours = np.empty((n_tasks, min(n_tasks, MAX_NEIGHBOURS)), np.int64)
    for task in range(n_tasks):
        round_trips = np.where(problem.is_break, np.inf, one_way[task] + one_way[:, task])
        round_trips[task] = -1.0
        neighbours[task] = np.argsort(round_trips, kind="stable")[:MAX_NEIGHBOURS]
    return neighbours


def _candidates(problem: Routing) -> tuple[BoolArray, BoolArray]:
    """Return `is_candidate` and `needs_no_team`."""
    ability = problem.ability
    ability_of_others = ability.sum(axis=0) - ability  # [M, K]

    is_candidate = np.zeros((problem.n_tasks, problem.n_entities), np.bool_)
    needs_no_team = np.zeros(problem.n_tasks, np.bool_)
    for task, need in enumerate(problem.need):
        is_indispensable = (ability_of_others < need).any(axis=1)
        still_needed = need - ability[is_indispensable].sum(axis=0) > 0
        is_candidate[task] = is_indispensable | (ability[:, still_needed] > 0).any(axis=1)
        needs_no_team[task] = (ability[is_candidate[task]] >= need).all()
    return is_candidate, needs_no_team
