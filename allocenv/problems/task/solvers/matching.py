"""Rolling-horizon matching, the usual method of dispatchers where every task takes one entity (`action="entity"`).

At each event, it assigns the open tasks to the whole fleet. A busy entity takes part from the place and the time at
which it will be free. Only the free entities are sent, and the rest is planned again at the next event. So a task can
wait for an entity that is about to finish next door, and need not take a free one from across the town.

The assignment maximises the sum of the pairs' net values per unit of time, by which the heuristic `rate` ranks its
teams one at a time. So a scarce fleet does the short and valuable tasks first, and there is no constant to tune.

Shapes: n open tasks, m entities, K abilities.

Source: Reyes et al., "The meal delivery routing problem", Optimization Online, 2018, without bundles.
"""

from typing import NamedTuple

import numpy as np
from scipy.optimize import linear_sum_assignment

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.core.resource_state import UNPLACED
from allocenv.problems.task.params import EUCLIDEAN, NO_TRAVEL, Params, distances, travel_times
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.execution import needs_plan, next_actions
from allocenv.problems.task.state import EPSILON, NO_BIN, OPEN, State, row_params
from allocenv.problems.task.teams.scratch import Scratch, empty_scratch


class Fleet(NamedTuple):
    """The entities that can be planned with."""

    entities: LongArray  # [m]
    is_free: BoolArray  # [m]
    busy_for: Array  # [m]  the time until each is free
    xy: Array  # [m, 2]  where it will then be


class MatchingPolicy:
    """A policy that plans each round by `match`."""

    def __init__(self) -> None:
        self._scratch: Scratch | None = None

    def __call__(self, batch: Batch[TaskAllocation]) -> IntArray:
        """Return one action per row, [B, 2]."""
        problem = batch.problem
        problem.validate_entity_actions()
        state: State = batch.state.model

        if self._scratch is None or self._scratch.is_free.shape != state.cost.shape:
            self._scratch = empty_scratch(batch.n, problem.shape)

        for row in np.flatnonzero(needs_plan(state, self._scratch)).tolist():
            entities, bins = match(row_params(problem.model_params, state, row), state, row)
            self._scratch.planned_bin[row] = NO_BIN
            self._scratch.planned_bin[row, entities] = bins
        return next_actions(batch, self._scratch)


def match(params: Params, state: State, row: int) -> tuple[LongArray, LongArray]:
    """Return the free entities that leave now, and the bin of each."""
    bins = np.flatnonzero(state.phase[row] == OPEN)
    fleet = _fleet(params, state, row)
    if len(bins) == 0 or not fleet.is_free.any():
        return bins[:0], bins[:0]

    rates = _rates(params, state, row, bins, fleet)
    tasks, members = linear_sum_assignment(rates, maximize=True)

    leaves = (rates[tasks, members] > 0) & fleet.is_free[members]
    return fleet.entities[members[leaves]], bins[tasks[leaves]]


def _fleet(params: Params, state: State, row: int) -> Fleet:
    """Return all entities but the owners of open tasks, since nobody knows when those will be free."""
    entities = np.flatnonzero(state.n_owned_tasks[row, : state.n_entities[row]] == 0)
    bins = state.alloc.bin_of[row, entities]
    is_free = bins == UNPLACED

    busy_for = np.where(is_free, 0.0, state.finish_time[row, bins] - state.now[row])
    stays = is_free | (params.metric == NO_TRAVEL)
    xy = np.where(stays[:, None], state.xy[row, entities], state.bin_xy[row, bins])
    return Fleet(entities, is_free, busy_for, xy)


def _rates(params: Params, state: State, row: int, bins: LongArray, fleet: Fleet) -> Array:
    """Return each pair's net value per unit of time from now until the task is done, [n, m].

    It is 0 if the entity cannot do the task alone, would finish too late, or costs more than the task pays.
    """
    offsets = state.bin_xy[row, bins, None] - fleet.xy
    work = state.task_work[row, state.bin_task[row, bins], None]
    durations = fleet.busy_for + travel_times(params, offsets) + work

    grace_left = np.maximum(state.decay_start[row, bins, None] - state.now[row], 0.0)
    values = state.bin_value[row, bins, None] * params.decay ** np.maximum(durations - grace_left, 0.0)
    transport_rates = (state.rate[row, fleet.entities] + state.bin_rate[row, bins, None]) / 2
    net_values = values - state.cost[row, fleet.entities] - transport_rates * distances(EUCLIDEAN, offsets)

    abilities = state.alloc.demand[row, fleet.entities, 0]  # [m, K]
    needs = state.alloc.capacity[row].T[bins]  # [n, K]
    is_able = (abilities >= needs[:, None]).all(axis=2)
    is_in_time = state.now[row] + durations <= params.horizon + EPSILON
    return np.where(is_able & is_in_time & (net_values > 0), net_values / np.maximum(durations, EPSILON), 0.0)
