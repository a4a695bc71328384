"""The placement mask and features for a chosen entity, with `action="entity"`. Units are as in `entities.py`."""

import numpy as np

from allocenv.core import BoolArray, FloatArray, IntArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.columns import TIME_UNIT, Columns, log_ratio, to_signed_unit, to_unit, unit_ratio
from allocenv.problems.task.model import is_legal, next_event, service_cost, travel_time, value_at
from allocenv.problems.task.observation.measures import LARGE_TEAM_SIZE, contribution, cost_per_value, unmet_fraction
from allocenv.problems.task.rules import Rules
from allocenv.problems.task.state import State
from allocenv.problems.task.teams.cover import slot_cover_cost
from allocenv.problems.task.teams.simplex import Workspace

_columns = Columns()
JOINS = _columns.add("joins the task's team")
DISBANDS = _columns.add("disbands the task's team")
WAITS = _columns.add("waits")
DURATION = _columns.add("travel time, or the duration of the wait (up to 2), / 2")
MEAN_CONTRIBUTION = _columns.add("fraction of the unmet need that the entity covers, mean over abilities")
MAX_CONTRIBUTION = _columns.add("fraction of the unmet need that the entity covers, maximum over abilities")
USEFUL_FRACTION = _columns.add("fraction of the entity's abilities that the task can use")
COST = _columns.add("entity's cost / value (up to 2), / 2")
EFFICIENCY = _columns.add("log2 of the entity's fraction of the fleet's cover cost / its cost (-4 to 4), / 4")
COMPLETES = _columns.add("completes the team")
TEAM_COST = _columns.add("team cost with the entity / value (up to 2), / 2")
NET = _columns.add("value when done - team cost with the entity (-4 to 4), / 4")
FLEET_COVER = _columns.add("cover cost with the whole fleet / value (up to 2), / 2")
FREE_COVER = _columns.add("cover cost with the free entities / value (up to 2), / 2")
COVER_RATIO = _columns.add("cover cost with the whole fleet / cover cost with the free entities")
LACKING = _columns.add("unmet fraction of the need, mean over abilities")
TIME_LEFT_AFTER = _columns.add("time left when the task is done, as a fraction of the horizon (-1 to 1)")
TEAM_SIZE = _columns.add("members / 16 (up to 1)")
PLACEMENT_FEATURES = _columns.descriptions


@kernel
def placement_mask(state: State, entities: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the legal placements, [B, T + 1], of each row's chosen entity, [B]."""
    for row in range(lo, hi):
        for placement in range(state.phase.shape[1] + 1):
            out[row, placement] = is_legal(state, row, as_index(entities[row]), placement)


@kernel
def placement_features(
    rules: Rules, state: State, lp: Workspace, entities: IntArray, out: FloatArray, lo: int, hi: int
) -> None:
    """Write the features, [B, T + 1, P], of the legal placements of each row's chosen entity. `out` starts as zeros."""
    no_entity = state.cost.shape[1]
    wait = state.phase.shape[1]

    for row in range(lo, hi):
        entity = as_index(entities[row])
        for placement in range(wait + 1):
            if not is_legal(state, row, entity, placement):
                continue

            features = out[row, placement]
            if placement == wait:
                duration = next_event(rules, state, row) - state.now[row]
                features[WAITS] = 1.0
                features[DURATION] = to_unit(duration / (TIME_UNIT * rules.horizon), 2.0)
                continue

            _describe_task(state, lp, row, placement, features)
            if entity == no_entity:
                value = state.slot_value[row, placement]
                features[DISBANDS] = 1.0
                features[TEAM_COST] = to_unit(state.team_cost[row, placement] / value, 2.0) if value > 0.0 else 0.0
            else:
                _describe_joining(rules, state, lp, row, entity, placement, features)


@kernel
def _describe_task(state: State, lp: Workspace, row: int, slot: int, features: FloatArray) -> None:
    """Write the features that do not depend on the entity."""
    features[LACKING] = unmet_fraction(state, row, slot)
    features[TEAM_SIZE] = min(state.alloc.n_held[row, slot] / LARGE_TEAM_SIZE, 1.0)

    fleet_cover = slot_cover_cost(state, lp, row, slot, False)
    free_cover = slot_cover_cost(state, lp, row, slot, True)
    features[FLEET_COVER] = cost_per_value(fleet_cover, state.slot_value[row, slot])
    features[FREE_COVER] = cost_per_value(free_cover, state.slot_value[row, slot])
    features[COVER_RATIO] = unit_ratio(fleet_cover, free_cover)


@kernel
def _describe_joining(
    rules: Rules, state: State, lp: Workspace, row: int, entity: int, slot: int, features: FloatArray
) -> None:
    """Write the features of adding the entity to the slot's team."""
    features[JOINS] = 1.0
    _describe_contribution(state, row, entity, slot, features)

    travel = travel_time(rules, state, row, entity, slot)
    finish_time = _finish_time(rules, state, row, slot, state.now[row] + travel)
    features[DURATION] = to_unit(travel / (TIME_UNIT * rules.horizon), 2.0)
    features[TIME_LEFT_AFTER] = to_signed_unit((rules.horizon - finish_time) / rules.horizon, 1.0)

    cost = service_cost(state, row, entity, slot)
    team_cost = state.team_cost[row, slot] + cost
    net = value_at(rules, state, row, slot, finish_time) - team_cost
    features[COST] = cost_per_value(cost, state.slot_value[row, slot])
    features[TEAM_COST] = cost_per_value(team_cost, state.slot_value[row, slot])
    features[NET] = to_signed_unit(net / state.reward_scale[row], 4.0)

    fleet_cover = slot_cover_cost(state, lp, row, slot, False)
    covered_fraction = features[MEAN_CONTRIBUTION] * unmet_fraction(state, row, slot)
    features[EFFICIENCY] = log_ratio(covered_fraction * fleet_cover, cost, 4.0) if np.isfinite(fleet_cover) else 1.0


@kernel
def _describe_contribution(state: State, row: int, entity: int, slot: int, features: FloatArray) -> None:
    """Write how well the entity's abilities match what the slot's team lacks."""
    useful_ability = 0.0
    total_ability = 0.0
    completes = True
    for k in range(state.n_abilities[row]):
        lacking = max(state.alloc.capacity[row, k, slot] - state.alloc.used[row, k, slot], 0)
        ability = state.alloc.demand[row, entity, 0, k]
        useful_ability += min(lacking, ability)
        total_ability += ability
        if lacking > 0:
            features[MAX_CONTRIBUTION] = max(features[MAX_CONTRIBUTION], min(ability / lacking, 1.0))
        if ability < lacking:
            completes = False

    features[MEAN_CONTRIBUTION] = contribution(state, row, entity, slot)
    features[USEFUL_FRACTION] = useful_ability / total_ability if total_ability > 0.0 else 0.0
    features[COMPLETES] = completes


@kernel
def _finish_time(rules: Rules, state: State, row: int, slot: int, new_arrival: float) -> float:
    """Return when the slot's task would be done if a member that arrives at `new_arrival` completed its team."""
    last_arrival = new_arrival
    member = as_index(state.alloc.first_held[row, slot])
    while member != NO_ITEM:
        arrival = state.now[row] + travel_time(rules, state, row, member, slot)
        last_arrival = max(last_arrival, arrival)
        member = as_index(state.alloc.next_held[row, member])

    work: float = state.task_work[row, state.slot_task[row, slot]]
    return last_arrival + work
