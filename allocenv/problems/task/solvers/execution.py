"""Executes a round's plan, one entity per action. Used by all policies for `action="entity"`.

A policy plans a whole round at once by writing `Scratch.planned_bin`. The plan stays valid as long as no other policy
acts. To detect that, `Scratch.expected_steps` holds the number of steps that should be left at the next call.
"""

import numpy as np

from allocenv.core import BoolArray, IntArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel
from allocenv.problems.task.model import contributes, is_free
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.state import NO_BIN, OPEN, State
from allocenv.problems.task.teams.scratch import NO_PLAN, Scratch


def needs_plan(state: State, scratch: Scratch) -> BoolArray:
    """Return which rows are running and have no valid plan, [B]."""
    mask: BoolArray = ~state.is_over & (scratch.expected_steps != state.steps_left)
    return mask


def next_actions(batch: Batch[TaskAllocation], scratch: Scratch) -> IntArray:
    """Return the `next_action` of each row, [B, 2]."""
    actions = np.zeros((batch.n, 2), np.int32)
    _next_actions(batch.state.model, scratch, actions)
    return actions


@kernel
def _next_actions(state: State, scratch: Scratch, actions: IntArray) -> None:
    for row in range(len(actions)):
        next_action(state, scratch, actions, row)


@kernel
def next_action(state: State, scratch: Scratch, actions: IntArray, row: int) -> None:
    """Write the row's next action, and remove it from the plan.

    First the planned entities join their teams in order, then any incomplete team is disbanded, and finally the row
    waits.
    """
    for entity in range(state.n_entities[row]):
        task_bin = scratch.planned_bin[row, entity]
        if task_bin == NO_BIN:
            continue
        scratch.planned_bin[row, entity] = NO_BIN
        if is_free(state, row, entity) and contributes(state, row, entity, task_bin):
            actions[row, 0] = entity
            actions[row, 1] = task_bin
            scratch.expected_steps[row] = state.steps_left[row] - 1
            return

    no_entity = state.cost.shape[1]
    wait = state.phase.shape[1]
    actions[row, 0] = no_entity
    actions[row, 1] = wait
    scratch.expected_steps[row] = NO_PLAN

    for task_bin in range(state.n_bins[row]):
        if state.phase[row, task_bin] == OPEN and state.alloc.n_held[row, task_bin] > 0:
            actions[row, 1] = task_bin
