"""Estimates of what it will cost to complete a team, without a linear program.

The abilities that a team lacks are merged into one weighted sum, in which an ability counts the more, the more of it is
lacking. Covering a single sum with divisible entities is a fractional knapsack problem, which a ranking solves. The
result is an estimate and not a team, because it exceeds the need in some abilities and falls short in others.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.members.state import Forming, is_in_reach, lacking, lacking_size
from allocenv.problems.task.model import is_free, service_cost, travel_time
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import CLOSED, EPSILON, State

WHOLE_FLEET = np.inf  # as the time `free_by`, it admits every entity that does not own the task, wherever it is


class Estimate(NamedTuple):
    """The cost and the travel times of the entities that an estimate takes."""

    cost: float
    mean_travel: float
    max_travel: float


@kernel
def usefulness(state: State, forming: Forming, row: int, entity: int, task_bin: int) -> float:
    """Return what the entity adds to the weighted sum of the abilities that the bin's team lacks."""
    total = 0.0
    for k in range(state.n_abilities[row]):
        wanted = lacking(state, row, task_bin, k)
        total += wanted * min(state.alloc.demand[row, entity, 0, k], wanted) * forming.size_per_unit[row, k] ** 2
    return total


@kernel
def rank_entities(state: State, forming: Forming, row: int, task_bin: int) -> None:
    """Rank all entities by their usefulness per cost for what the bin's team lacks now."""
    n_entities = state.n_entities[row]
    total_cost = 0.0
    for entity in range(n_entities):
        cost = service_cost(state, row, entity, task_bin)
        total_cost += cost
        forming.use_per_cost[row, entity] = usefulness(state, forming, row, entity, task_bin) / (cost + EPSILON)

    forming.mean_cost[row, task_bin] = total_cost / n_entities + EPSILON
    _argsort_descending(forming.use_per_cost[row], forming.ranking[row, task_bin], n_entities)


@kernel
def price_task(params: Params, state: State, forming: Forming, row: int, task_bin: int) -> None:
    """Rank the entities for an open task that has no members yet, and write its `fleet_price`."""
    rank_entities(state, forming, row, task_bin)

    cost = estimate(params, state, forming, row, task_bin, WHOLE_FLEET).cost
    forming.fleet_price[row, task_bin] = cost / max(lacking_size(state, forming, row, task_bin), EPSILON) + EPSILON


@kernel
def estimate(params: Params, state: State, forming: Forming, row: int, task_bin: int, free_by: float) -> Estimate:
    """Estimate the rest of the bin's team from the entities that are free by this time.

    It also writes how much of each ability these entities supply to `forming.supplied`.
    """
    missing = 0.0
    for k in range(state.n_abilities[row]):
        missing += (lacking(state, row, task_bin, k) * forming.size_per_unit[row, k]) ** 2
        forming.supplied[row, k] = 0.0

    cost = 0.0
    n_members = 0.0
    total_travel = 0.0
    max_travel = 0.0
    for rank in range(state.n_entities[row]):
        entity = forming.ranking[row, task_bin, rank]
        if not _is_available(params, state, row, entity, task_bin, free_by):
            continue
        use = usefulness(state, forming, row, entity, task_bin)
        if use <= 0.0 or missing <= EPSILON:
            break

        share = min(missing / use, 1.0)
        missing -= share * use
        for k in range(state.n_abilities[row]):
            amount = min(state.alloc.demand[row, entity, 0, k], lacking(state, row, task_bin, k))
            forming.supplied[row, k] += share * amount

        travel = travel_time(params, state, row, entity, task_bin)
        cost += share * service_cost(state, row, entity, task_bin)
        n_members += share
        total_travel += share * travel
        max_travel = max(max_travel, travel)

    return Estimate(cost, total_travel / max(n_members, EPSILON), max_travel)


@kernel
def _is_available(params: Params, state: State, row: int, entity: int, task_bin: int, free_by: float) -> bool:
    if free_by == WHOLE_FLEET:
        return bool(entity != state.task_owner[row, state.bin_task[row, task_bin]])

    current_bin = as_index(state.alloc.bin_of[row, entity])
    is_away = current_bin != UNPLACED and state.phase[row, current_bin] == CLOSED
    is_free_by_then = state.finish_time[row, current_bin] <= free_by if is_away else is_free(state, row, entity)
    return bool(is_free_by_then and is_in_reach(params, state, row, entity, task_bin))


@kernel
def _argsort_descending(keys: Array, order: LongArray, n: int) -> None:
    """Write the indices of the first n keys into `order`: the largest key first, and equal keys by their index.

    This is Shell's sort, because `np.argsort` allocates memory, which a kernel cannot.
    """
    for index in range(n):
        order[index] = index

    gap = n
    while gap > 1:
        gap = gap // 3 + 1
        for start in range(gap, n):
            index = order[start]
            position = start
            while position >= gap and _precedes(keys, index, order[position - gap]):
                order[position] = order[position - gap]
                position -= gap
            order[position] = index


@kernel
def _precedes(keys: Array, first: int, second: int) -> bool:
    return bool(keys[first] > keys[second] or (keys[first] == keys[second] and first < second))
