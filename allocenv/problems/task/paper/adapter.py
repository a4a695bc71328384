"""Drives a published environment with the actions of our model.

A complete team is sent to its slot and stays there until the task is paid. All other entities stay where they are.
After each wait, the model's slots, needs, values and positions are copied from the published state.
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
    write_reward,
)
from allocenv.problems.task.paper.dynamics import PaperState, published_reset, published_step
from allocenv.problems.task.paper.published import MONEY, Constants, X, Y
from allocenv.problems.task.params import Rules
from allocenv.problems.task.state import CLOSED, EMPTY, NO_SLOT, NO_TASK, OPEN, State


@kernel
def start_episode(constants: Constants, rules: Rules, state: State, paper: PaperState, row: int) -> None:
    """Start the published episode in a row that `state.start_episode` has prepared."""
    published_reset(constants, paper, row)

    for slot in range(state.phase.shape[1]):
        state.phase[row, slot] = EMPTY
        state.slot_task[row, slot] = NO_TASK
    state.next_task[row] = 0
    state.opened_value[row] = 0.0
    _copy_to_model(constants, rules, state, paper, row)


@kernel
def step(
    constants: Constants,
    rules: Rules,
    state: State,
    paper: PaperState,
    actions: IntArray,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Apply one action in each row, like `model.step`."""
    for row in range(lo, hi):
        if apply_action(rules, state, row, as_index(actions[row, 0]), as_index(actions[row, 1]), out):
            net_before = state.net_value[row]
            _advance(constants, rules, state, paper, row)
            write_reward(state, row, net_before, out)


@kernel
def _advance(constants: Constants, rules: Rules, state: State, paper: PaperState, row: int) -> None:
    """Run published steps until a slot is paid or filled, or the period or the episode ends."""
    for entity in range(state.n_entities[row]):
        slot = as_index(state.alloc.bin_of[row, entity])
        has_left = slot != UNPLACED and state.phase[row, slot] == CLOSED
        paper.target[row, entity] = slot if has_left else NO_SLOT

    period_end = state.now[row] + max(rules.period, 1.0)
    has_event = False
    while not has_event and state.now[row] < period_end and not state.is_over[row]:
        n_opened = paper.next_task[row]
        published_step(constants, paper, row)
        state.now[row] += 1.0
        state.net_value[row] += paper.reward[row]
        state.earned_value[row] += paper.value[row]
        state.is_over[row] = paper.done[row]

        has_event = paper.next_task[row] > n_opened
        for slot in range(state.phase.shape[1]):
            if paper.was_paid[row, slot]:
                complete(rules, state, row, slot)
                has_event = True

    _copy_to_model(constants, rules, state, paper, row)


@kernel
def _copy_to_model(constants: Constants, rules: Rules, state: State, paper: PaperState, row: int) -> None:
    # Entities: availability and position.
    for entity in range(state.n_entities[row]):
        state.n_owned_tasks[row, entity] = not paper.is_idle[row, entity]
        if not constants.is_electric:
            state.xy[row, entity, 0] = paper.position[row, entity, 0]
            state.xy[row, entity, 1] = paper.position[row, entity, 1]

    # Slots: newly opened tasks, and the decayed values.
    for slot in range(state.phase.shape[1]):
        if paper.task[row, slot] == NO_TASK:
            continue
        if state.phase[row, slot] == EMPTY:
            open_task(rules, state, row, slot)  # both have the same task list

        state.decay_start[row, slot] = state.now[row] + (paper.age[row, slot] - constants.decay_age) + 1.0
        state.slot_value[row, slot] = paper.demand[row, slot, MONEY]
        if constants.is_electric:
            state.slot_xy[row, slot, 0] = paper.demand[row, slot, X]
            state.slot_xy[row, slot, 1] = paper.demand[row, slot, Y]
            state.slot_rate[row, slot] = constants.rate[slot]

        # Update the decayed needs, which the current team may now cover.
        if state.phase[row, slot] == OPEN:
            for k in range(state.n_abilities[row]):
                need = paper.demand[row, slot, MONEY + 1 + k]
                if state.slot_need[row, slot, k] != need:
                    set_need(state, row, slot, k, need)
            if is_covered(state, row, slot):
                close(rules, state, row, slot)
