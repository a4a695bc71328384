"""Drives a published environment with the actions of our model.

A complete team is sent to its bin and stays there until the task is paid. All other entities stay where they are.
After each wait, the model's bins, needs, values and positions are copied from the published state.
"""

from allocenv.core import IntArray, Outcome
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.model import (
    apply_action,
    close,
    complete,
    is_covered,
    open_task,
    set_need,
)
from allocenv.problems.task.paper.dynamics import PaperState, published_reset, published_step
from allocenv.problems.task.paper.published import MONEY, Constants, X, Y
from allocenv.problems.task.params import Params
from allocenv.problems.task.reward import write_entity_outcome
from allocenv.problems.task.state import CLOSED, EMPTY, NO_BIN, NO_TASK, OPEN, State


@kernel
def start_episode(constants: Constants, params: Params, state: State, paper: PaperState, row: int) -> None:
    """Start the published episode in a row that `state.start_episode` has prepared."""
    published_reset(constants, paper, row)

    for task_bin in range(state.phase.shape[1]):
        state.phase[row, task_bin] = EMPTY
        state.bin_task[row, task_bin] = NO_TASK
    state.next_task[row] = 0
    state.opened_value[row] = 0.0
    _copy_to_model(constants, params, state, paper, row)


@kernel
def step(
    constants: Constants,
    params: Params,
    state: State,
    paper: PaperState,
    actions: IntArray,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Apply one action in each row, like `model.step`."""
    for row in range(lo, hi):
        if apply_action(params, state, row, as_index(actions[row, 0]), as_index(actions[row, 1]), out):
            net_before = state.net_value[row]
            _advance(constants, params, state, paper, row)
            write_entity_outcome(state, row, net_before, out)


@kernel
def _advance(constants: Constants, params: Params, state: State, paper: PaperState, row: int) -> None:
    """Run published steps until a bin is paid or filled, or the period or the episode ends."""
    for entity in range(state.n_entities[row]):
        task_bin = as_index(state.alloc.bin_of[row, entity])
        has_left = task_bin != UNPLACED and state.phase[row, task_bin] == CLOSED
        paper.target[row, entity] = task_bin if has_left else NO_BIN

    period_end = state.now[row] + max(params.period, 1.0)
    has_event = False
    while not has_event and state.now[row] < period_end and not state.is_over[row]:
        n_opened = paper.next_task[row]
        published_step(constants, paper, row)
        state.now[row] += 1.0
        state.net_value[row] += paper.reward[row]
        state.earned_value[row] += paper.value[row]
        state.is_over[row] = paper.done[row]

        has_event = paper.next_task[row] > n_opened
        for task_bin in range(state.phase.shape[1]):
            if paper.was_paid[row, task_bin]:
                complete(params, state, row, task_bin)
                has_event = True

    _copy_to_model(constants, params, state, paper, row)


@kernel
def _copy_to_model(constants: Constants, params: Params, state: State, paper: PaperState, row: int) -> None:
    # Entities: availability and position.
    for entity in range(state.n_entities[row]):
        state.n_owned_tasks[row, entity] = not paper.is_idle[row, entity]
        if not constants.is_electric:
            state.xy[row, entity, 0] = paper.position[row, entity, 0]
            state.xy[row, entity, 1] = paper.position[row, entity, 1]

    # Bins: newly opened tasks, and the decayed values.
    for task_bin in range(state.phase.shape[1]):
        if paper.task[row, task_bin] == NO_TASK:
            continue
        if state.phase[row, task_bin] == EMPTY:
            open_task(params, state, row, task_bin)  # both have the same task list

        state.decay_start[row, task_bin] = state.now[row] + (paper.age[row, task_bin] - constants.decay_age) + 1.0
        state.bin_value[row, task_bin] = paper.demand[row, task_bin, MONEY]
        if constants.is_electric:
            state.bin_xy[row, task_bin, 0] = paper.demand[row, task_bin, X]
            state.bin_xy[row, task_bin, 1] = paper.demand[row, task_bin, Y]
            state.bin_rate[row, task_bin] = constants.rate[task_bin]

        # Update the decayed needs, which the current team may now cover.
        if state.phase[row, task_bin] == OPEN:
            for k in range(state.n_abilities[row]):
                need = paper.demand[row, task_bin, MONEY + 1 + k]
                if state.bin_need[row, task_bin, k] != need:
                    set_need(state, row, task_bin, k, need)
            if is_covered(state, row, task_bin):
                close(params, state, row, task_bin)
