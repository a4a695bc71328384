"""A dispatching rule for the presets in which entities leave one by one and wait at their task (DCMRTA, HeteroMRTA)."""

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.core.batch import Batch
from allocenv.core.resource_state import UNPLACED
from allocenv.problems.task.problem import Task
from allocenv.problems.task.rules import Rules, travel_times
from allocenv.problems.task.solvers.execution import needs_plan, next_actions
from allocenv.problems.task.solvers.routing.dispatch import Fleet, Layout, make_fleet, serve_earliest
from allocenv.problems.task.state import CLOSED, NO_SLOT, NO_TASK, OPEN, State
from allocenv.problems.task.teams.scratch import Scratch, empty_scratch

WAITING_WEIGHT = 0.02  # used by the `earliest_start_waiting` solver


class EarliestStart:
    """A policy that repeatedly staffs the open task that can start first, until every free entity has a task.

    Args:
        waiting_weight: the weight of a team's total waiting and travel time, relative to the task's start time.
    """

    def __init__(self, waiting_weight: float = 0.0) -> None:
        self.waiting_weight = waiting_weight
        self._scratch: Scratch | None = None

    def __call__(self, batch: Batch[Task]) -> IntArray:
        """Return one action per row, [B, 2]."""
        state: State = batch.state.model
        if self._scratch is None or self._scratch.planned_slot.shape != state.cost.shape:
            self._scratch = empty_scratch(batch.n, batch.problem.shape)

        for row in np.flatnonzero(needs_plan(state, self._scratch)).tolist():
            self._scratch.planned_slot[row] = self._plan_round(batch.problem.rules, state, row)
        return next_actions(batch, self._scratch)

    def _plan_round(self, rules: Rules, state: State, row: int) -> LongArray:
        """Return the slot that each entity joins now, or NO_SLOT, [M]."""
        planned_slot = np.full(state.cost.shape[1], NO_SLOT)
        n_entities = state.n_entities[row]
        open_slots = np.flatnonzero(state.phase[row] == OPEN)
        is_free = (state.alloc.bin_of[row, :n_entities] == UNPLACED) & (state.n_owned_tasks[row, :n_entities] == 0)
        if len(open_slots) == 0 or not is_free.any():
            return planned_slot

        # The schedule includes busy entities, but they get their next task only once they are free.
        layout, fleet = _dispatch_problem(rules, state, row, open_slots, is_free)
        while is_free.any():
            task = serve_earliest(layout, fleet, self.waiting_weight)
            if task == NO_TASK:
                break
            joining = np.flatnonzero(fleet.is_member & is_free)
            planned_slot[joining] = open_slots[task]
            is_free[joining] = False
        return planned_slot


def _dispatch_problem(
    rules: Rules, state: State, row: int, open_slots: LongArray, is_free: BoolArray
) -> tuple[Layout, Fleet]:
    """Return a row's open tasks, and its entities with the time and place at which each next becomes free."""
    n_entities = state.n_entities[row]
    n_abilities = state.n_abilities[row]
    n_open = len(open_slots)
    slot_of = state.alloc.bin_of[row, :n_entities]
    is_busy = (slot_of != UNPLACED) & (state.phase[row, slot_of] == CLOSED)

    task_xy = state.slot_xy[row, open_slots]
    entity_xy = np.where(is_busy[:, None], state.slot_xy[row, slot_of], state.xy[row, :n_entities])
    origins = np.concatenate([task_xy, entity_xy])

    lacking = state.alloc.capacity[row, :n_abilities, open_slots] - state.alloc.used[row, :n_abilities, open_slots]
    is_member = slot_of == open_slots[:, None]  # [T, M]  the entity waits there already, or is on its way
    last_arrival = np.where(is_member, state.arrival_time[row, :n_entities], state.now[row]).max(axis=1)

    layout = Layout(
        travel=travel_times(rules, origins[:, None] - task_xy),
        ability=state.alloc.demand[row, :n_entities, 0, :n_abilities].astype(np.int64),
        need=lacking.clip(0).astype(np.int64),
        duration=state.task_work[row, state.slot_task[row, open_slots]],
        earliest_start=last_arrival,
        latest_start=np.full((n_entities, n_open), np.inf),
        predecessors=np.full((n_open, 1), NO_TASK),
    )

    free_at = np.full(n_entities, np.inf)
    free_at[is_free] = state.now[row]
    free_at[is_busy] = state.finish_time[row, slot_of[is_busy]]
    return layout, make_fleet(layout, free_at)
