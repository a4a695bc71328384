"""The wrappers that apply a user's rules. The masks, the step, the cost and the metrics all ask the same `Ruling`.

As in `problem/hooks.py`, a class has its members wrapped when it is defined, so any other class runs no code of this
module. The wrappers of that module lie outside these, and therefore see the changed masks and rewards.
"""

from collections.abc import Callable
from functools import wraps
from typing import Any

import numpy as np

from allocenv.core.observation import Observation
from allocenv.core.rules.ruling import RuledState, Ruling, ruling_of
from allocenv.core.types import BoolArray, Instance, IntArray
from allocenv.utils.errors import UserError

#: The methods that the rules do not change, and that may hand the whole state to a kernel.
_UNCHANGED_METHODS = ("placement_features", "check", "render_text", "render_figure")

type _Method = Callable[..., Any]


def wrap_members(cls: Any) -> None:
    """Make the class apply whichever rules it or its subclasses have."""
    cls.metrics = _ruled_metrics(cls.metrics, cls.cost)
    wrappers = {
        "__post_init__": _ruled_post_init,
        "allocate_state": _ruled_allocate,
        "reset_row": _ruled_reset,
        "step": _ruled_step,
        "observe": _ruled_observe,
        "placement_mask": _ruled_mask,
        "explain_illegal": _ruled_explanation,
        "cost": _ruled_cost,
        "decision_keys": _ruled_keys,
        **dict.fromkeys(_UNCHANGED_METHODS, _on_built_in_state),
    }
    for name, wrap in wrappers.items():
        method = getattr(cls, name)
        setattr(cls, name, wraps(method)(wrap(method)))

    cls.scratch_fields = ("rulings", *(f"built_in.{name}" for name in cls.scratch_fields))


def is_forbidden(problem: Any, state: RuledState, row: int, slot: int, placement: int) -> bool:
    """Return whether the user's constraint rules out an action."""
    sizes = problem.sizes
    if not (problem.has_constraint and 0 <= slot < sizes.slots and 0 <= placement < sizes.placements):
        return False
    return bool(_forbidden_placements(problem, state, row, slot)[placement])


def _forbidden_placements(problem: Any, state: RuledState, row: int, slot: int) -> BoolArray:
    pairs = ruling_of(problem, state, row).forbidden
    forbidden: BoolArray = problem.rule_support.forbidden_placements(problem, pairs, slot)
    return forbidden


def _ruled_post_init(own_post_init: _Method) -> _Method:
    def post_init(problem: Any) -> None:
        own_post_init(problem)
        if refusal := problem.rule_support.refusal(problem):
            raise UserError(f"{type(problem).__name__}: {refusal}")

    return post_init


def _ruled_allocate(own_allocate: _Method) -> _Method:
    def allocate_state(problem: Any, n_rows: int) -> RuledState:
        return RuledState(own_allocate(problem, n_rows), np.full(n_rows, Ruling({}), object))

    return allocate_state


def _ruled_reset(own_reset: _Method) -> _Method:
    def reset_row(problem: Any, state: RuledState, row: int, instance: Instance) -> None:
        own_reset(problem, state.built_in, row, instance)

        state.rulings[row] = Ruling(problem.rule_support.start_data(problem, instance))
        ruling_of(problem, state, row).add_own_data(instance)
        _adapt(problem, state, row)

    return reset_row


def _ruled_step(own_step: _Method) -> _Method:
    def step(problem: Any, state: RuledState, actions: IntArray, out: Any, lo: int, hi: int) -> None:
        support = problem.rule_support
        rows = range(lo, hi)
        built_in = state.built_in
        costs = {row: _cost_for_reward(problem, state, row) for row in rows if problem.changes_objective}
        before = {
            row: ruling_of(problem, state, row)
            for row in rows
            if problem.has_memory and not support.is_idle(built_in, row, actions)
        }

        # The problem's own step refuses an action that is out of range, and treats it like any other illegal one.
        if vetoed := [row for row in rows if is_forbidden(problem, state, row, *actions[row].tolist())]:
            actions = actions.copy()
            actions[vetoed] = -1
        own_step(problem, built_in, actions, out, lo, hi)

        for row in rows:
            state.rulings[row] = Ruling(support.step_data(built_in, row, state.rulings[row].data))
            if row in before and not out.illegal.item(row):
                ruling_of(problem, state, row).apply_next_data(before[row])
            _adapt(problem, state, row)
            if out.illegal[row] or not problem.changes_objective:
                continue

            decrease = costs[row] - _cost_for_reward(problem, state, row)
            if problem.has_own_objective:
                out.rewards[row] = decrease
            else:  # the built-in reward stays, with all that it knows about later effects
                out.rewards[row] += decrease / support.reward_unit(problem, built_in, row)

    return step


def _cost_for_reward(problem: Any, state: RuledState, row: int) -> float:
    return ruling_of(problem, state, row).cost_for_reward(state.built_in, row)


def _adapt(problem: Any, state: RuledState, row: int) -> None:
    if problem.has_constraint and problem.rule_support.adapts(problem):  # a search need not pay for `forbidden`
        problem.rule_support.adapt(problem, state.built_in, row, ruling_of(problem, state, row).forbidden)


def _ruled_observe(own_observe: _Method) -> _Method:
    def observe(problem: Any, state: RuledState, out: Observation, lo: int, hi: int) -> None:
        own_observe(problem, state.built_in, out, lo, hi)
        for row in range(lo, hi) if problem.has_constraint else ():
            pairs = ruling_of(problem, state, row).forbidden
            problem.rule_support.restrict_slots(problem, state.built_in, row, pairs, out.slot_mask[row])

    return observe


def _ruled_mask(own_mask: _Method) -> _Method:
    def placement_mask(problem: Any, state: RuledState, slots: IntArray, out: BoolArray, lo: int, hi: int) -> None:
        own_mask(problem, state.built_in, slots, out, lo, hi)
        for row in range(lo, hi) if problem.has_constraint else ():
            if slots[row] >= 0:
                out[row] &= ~_forbidden_placements(problem, state, row, int(slots[row]))

    return placement_mask


def _ruled_explanation(own_explanation: _Method) -> _Method:
    def explain_illegal(problem: Any, instance: Instance, state: RuledState, row: int, slot: int, to: int) -> str:
        if is_forbidden(problem, state, row, slot, to):
            return f"slot {slot} to placement {to}: {type(problem).__name__}.forbidden rules it out"
        return str(own_explanation(problem, instance, state, row, slot, to))

    return explain_illegal


def _ruled_cost(own_cost: _Method) -> _Method:
    def cost(problem: Any, state: RuledState, row: int) -> float:
        built_in_cost = float(own_cost(problem, state, row))
        return ruling_of(problem, state, row).objective(built_in_cost) if problem.changes_objective else built_in_cost

    return cost


def _ruled_keys(own_keys: _Method) -> _Method:
    def decision_keys(problem: Any, *arguments: Any) -> Any:
        return None if problem.has_memory else own_keys(problem, *arguments)  # the user's data depends on the order

    return decision_keys


def _ruled_metrics(own_metrics: _Method, own_cost: _Method) -> _Method:
    @wraps(own_metrics)
    def metrics(problem: Any, state: RuledState, row: int) -> dict[str, float]:
        return ruling_of(problem, state, row).metrics(own_metrics(problem, state, row), own_cost(problem, state, row))

    return metrics


def _on_built_in_state(method: _Method) -> _Method:
    def call(problem: Any, state: RuledState, *arguments: Any) -> Any:
        return method(problem, state.built_in, *arguments)

    return call
