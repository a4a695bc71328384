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

BUILT_IN_OBJECTIVE = "built_in_objective"  # the metric that it becomes under another objective
#: The methods that the rules do not change, and that may hand the whole state to a kernel.
_UNCHANGED_METHODS = ("placement_features", "check", "render_text", "render_figure")

type _Method = Callable[..., Any]


def wrap_members(cls: Any) -> None:
    """Make the class apply whichever rules it or its subclasses have."""
    cls.metrics = _ruled_metrics(cls.metrics, cls.cost, is_gain=bool(cls.rule_base().maximises))
    wrappers = {
        "__post_init__": _ruled_post_init,
        "allocate_state": _ruled_allocate,
        "reset_row": _ruled_reset,
        "step": _ruled_step,
        "observe": _ruled_observe,
        "placement_mask": _ruled_mask,
        "explain_illegal": _ruled_explanation,
        "cost": _ruled_cost,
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
        state.rulings[row] = ruling_of(problem, state, row).with_own_data(instance)
        _adapt(problem, state, row)

    return reset_row


def _ruled_step(own_step: _Method) -> _Method:
    def step(problem: Any, state: RuledState, actions: IntArray, out: Any, lo: int, hi: int) -> None:
        support = problem.rule_support
        rows = range(lo, hi)
        costs = {row: ruling_of(problem, state, row).cost for row in rows if problem.changes_objective}

        # The problem's own step refuses an action that is out of range, and treats it like any other illegal one.
        if vetoed := [row for row in rows if is_forbidden(problem, state, row, *actions[row].tolist())]:
            actions = actions.copy()
            actions[vetoed] = -1
        own_step(problem, state.built_in, actions, out, lo, hi)

        for row in rows:
            state.rulings[row] = Ruling(support.next_data(state.built_in, row, state.rulings[row].data))
            _adapt(problem, state, row)
            if out.illegal[row] or not problem.changes_objective:
                continue

            decrease = costs[row] - ruling_of(problem, state, row).cost
            if problem.has_own_objective:
                out.rewards[row] = decrease
            else:  # the built-in reward stays, with all that it knows about later effects
                out.rewards[row] += decrease / support.reward_unit(problem, state.built_in, row)

    return step


def _adapt(problem: Any, state: RuledState, row: int) -> None:
    if problem.has_constraint:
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
        built_in_cost = 0.0 if problem.has_own_objective else float(own_cost(problem, state, row))
        return built_in_cost + ruling_of(problem, state, row).cost if problem.changes_objective else built_in_cost

    return cost


def _ruled_metrics(own_metrics: _Method, own_cost: _Method, is_gain: bool) -> _Method:
    @wraps(own_metrics)
    def metrics(problem: Any, state: RuledState, row: int) -> dict[str, float]:
        values: dict[str, float] = own_metrics(problem, state, row)
        if problem.changes_objective:
            values.pop("gain", None)  # it would be taken for a gain in the user's objective
            built_in_cost = own_cost(problem, state, row)
            values[BUILT_IN_OBJECTIVE] = 0.0 - built_in_cost if is_gain else built_in_cost

        users_metrics = ruling_of(problem, state, row).metrics
        if taken := sorted(users_metrics.keys() & values.keys()):
            advice = "Choose another name"
            raise UserError(f"{type(problem).__name__}.own_metrics: the problem has a metric {taken[0]!r}. {advice}.")
        return values | users_metrics

    return metrics


def _on_built_in_state(method: _Method) -> _Method:
    def call(problem: Any, state: RuledState, *arguments: Any) -> Any:
        return method(problem, state.built_in, *arguments)

    return call
