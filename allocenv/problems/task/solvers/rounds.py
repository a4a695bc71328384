"""The decision rounds of a batch as padded arrays, for policies that assign all free entities at once."""

from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.core.resource_state import UNPLACED
from allocenv.problems.task.params import distances
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.execution import needs_plan, next_actions
from allocenv.problems.task.state import EPSILON, NO_BIN, OPEN, State
from allocenv.problems.task.teams.scratch import empty_scratch

NO_SITUATION = -1  # marks a row that has made no decision yet


class Rounds(NamedTuple):
    """The decision rounds of D rows. Costs and values are in units of the opened tasks' mean value."""

    value: FloatArray  # [D, T]  an open task's value minus the cost of its team so far
    cost: FloatArray  # [D, M, T]
    is_free: BoolArray  # [D, M]
    is_open: BoolArray  # [D, T]
    can_serve: BoolArray  # [D, M, T]  the entity is free, contributes to the open task and would finish it in time


class RoundTracker:
    """Finds the rows of a batch that need a decision, and turns the decisions into actions.

    Raises:
        ValueError: the problem's actions are whole teams, or its entities leave one by one.
    """

    def __init__(self, batch: Batch[TaskAllocation]) -> None:
        problem = batch.problem
        problem.validate_entity_actions()

        shape = problem.shape
        self.batch = batch
        self._scratch = empty_scratch(batch.n, shape)
        # The free entities and the unmet needs at each row's last decision.
        self._last_situation = np.full((batch.n, shape.entities + shape.bins * shape.abilities), NO_SITUATION)

    def pending_rounds(self) -> tuple[LongArray, Rounds]:
        """Return the rows that need a decision, [D], and their rounds.

        A row needs no decision while it is executing a plan, or if only values have changed since its last one.
        """
        state: State = self.batch.state.model
        scratch = self._scratch
        rows = np.flatnonzero(needs_plan(state, scratch) & (state.steps_left > 0))
        scratch.planned_bin[rows] = NO_BIN

        is_new_episode = state.steps_left[rows] >= scratch.steps_at_planning[rows]
        self._last_situation[rows[is_new_episode]] = NO_SITUATION
        scratch.steps_at_planning[rows] = state.steps_left[rows]

        rounds = observe_rounds(self.batch, rows)
        if len(rows) == 0:
            return rows, rounds

        situation = np.concatenate([rounds.is_free, lacking_needs(state, rows).reshape(len(rows), -1)], axis=1)
        has_changed = (situation != self._last_situation[rows]).any(axis=1)
        self._last_situation[rows] = situation

        is_due = has_changed & rounds.can_serve.any(axis=(1, 2))
        return rows[is_due], Rounds(*(array[is_due] for array in rounds))

    def set_plans(self, rows: LongArray, assignment: LongArray) -> None:
        """Set the plans of these rows: the bin that each entity joins, or NO_BIN, [D, M]."""
        self._scratch.planned_bin[rows] = assignment

    def actions(self) -> IntArray:
        """Return the next action of each row, [B, 2]: it continues its plan, or waits."""
        return next_actions(self.batch, self._scratch)


def observe_rounds(batch: Batch[TaskAllocation], rows: LongArray) -> Rounds:
    """Return the current rounds of these rows."""
    state: State = batch.state.model
    metric = batch.problem.model_params.metric

    exists = np.arange(state.cost.shape[1]) < state.n_entities[rows, None]
    is_free = exists & (state.alloc.bin_of[rows] == UNPLACED) & (state.n_owned_tasks[rows] == 0)
    is_open = state.phase[rows] == OPEN

    offsets = state.bin_xy[rows][:, None] - state.xy[rows][:, :, None]  # [D, M, T, 2]
    straight_distances = np.sqrt((offsets**2).sum(axis=3))
    rates = state.rate[rows][:, :, None] + state.bin_rate[rows][:, None]
    cost = state.cost[rows][:, :, None] + 0.5 * rates * straight_distances

    work = np.take_along_axis(state.task_work[rows], state.bin_task[rows].clip(0), axis=1)
    travel = distances(metric, offsets) / state.speed[rows][:, None, None]
    finish_times = state.now[rows][:, None, None] + travel + work[:, None]
    in_time = finish_times <= state.horizon[rows][:, None, None] + EPSILON

    has_ability = state.alloc.demand[rows][:, :, 0] > 0  # [D, M, K]
    is_lacking = lacking_needs(state, rows) > 0  # [D, T, K]
    contributes = (has_ability[:, :, None] & is_lacking[:, None]).any(axis=3)

    scale = state.value_unit[rows][:, None]
    return Rounds(
        value=((state.bin_value[rows] - state.team_cost[rows]) / scale).astype(np.float32),
        cost=(cost / scale[..., None]).astype(np.float32),
        is_free=is_free,
        is_open=is_open,
        can_serve=is_free[:, :, None] & is_open[:, None] & contributes & in_time,
    )


def lacking_needs(state: State, rows: LongArray) -> LongArray:
    """Return what the teams of these rows' open tasks still lack, [D, T, K]; 0 for other bins."""
    lacking = (state.alloc.capacity[rows].astype(np.int64) - state.alloc.used[rows]).clip(0)
    is_open = state.phase[rows] == OPEN
    return np.where(is_open[..., None], lacking.transpose(0, 2, 1), 0)
