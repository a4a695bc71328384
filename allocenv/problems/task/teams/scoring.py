"""The steps of a round, in which a team is built for each open task and scored by linear weights (`weights.py`).

A round starts with `begin_round` and `round_prices`. Then `build_and_score` and `reserve_team` alternate until there
are no more teams to send. The environment's proposals and the `linear_cma` policy both work this way.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array
from allocenv.jit import kernel
from allocenv.problems.task.columns import TIME_UNIT
from allocenv.problems.task.model import is_free, service_cost, travel_time
from allocenv.problems.task.rules import Rules
from allocenv.problems.task.state import EPSILON, NO_SLOT, OPEN, State
from allocenv.problems.task.teams.building import build_nearby_team, build_team
from allocenv.problems.task.teams.duals import update_duals
from allocenv.problems.task.teams.features import (
    LOAD,
    N_FEATURES,
    OPEN_SLOTS,
    PRESSURE,
    QUEUE,
    write_round_features,
    write_team_features,
)
from allocenv.problems.task.teams.scratch import Scratch
from allocenv.problems.task.teams.simplex import Workspace
from allocenv.problems.task.teams.weights import (
    OPPORTUNITY_PRICE,
    OPPORTUNITY_PRICE_X_LOAD,
    OPPORTUNITY_PRICE_X_PRESSURE,
    SLOT_TIME_PRICE,
    SLOT_TIME_PRICE_X_LOAD,
    SLOT_TIME_PRICE_X_PRESSURE,
    SLOT_TIME_PRICE_X_QUEUE,
    TRAVEL_PRICE,
    TRAVEL_PRICE_X_LOAD,
    TRAVEL_PRICE_X_PRESSURE,
)


class Prices(NamedTuple):
    """The surcharges used to build the teams of a round."""

    travel: float  # per unit of time that a member travels
    opportunity: float  # per unit of cost that a member would save the other open tasks
    slot_time: float  # per unit of time that the slot stays occupied


@kernel
def begin_round(rules: Rules, state: State, lp: Workspace, scratch: Scratch, row: int) -> None:
    """Discard the last round's teams. Write the free entities, their savings and the features of the round."""
    for entity in range(state.n_entities[row]):
        scratch.planned_slot[row, entity] = NO_SLOT
        scratch.is_free[row, entity] = is_free(state, row, entity)
        scratch.total_saving[row, entity] = 0.0

    any_undecided = False
    for slot in range(state.n_slots[row]):
        scratch.is_decided[row, slot] = True
        scratch.is_built[row, slot] = False
        if state.phase[row, slot] != OPEN:
            continue

        update_duals(rules, state, lp, scratch, row, slot)
        if scratch.cover_cost[row, slot] == np.inf:
            continue

        scratch.is_decided[row, slot] = False
        any_undecided = True
        for entity in range(state.n_entities[row]):
            scratch.total_saving[row, entity] += scratch.saving[row, slot, entity]

    if any_undecided:
        write_round_features(rules, state, scratch, row)


@kernel
def round_prices(rules: Rules, state: State, scratch: Scratch, weights: Array, row: int) -> Prices:
    """Return the prices, computed from the weights [N_WEIGHTS] and the round features."""
    features = scratch.features[row]
    pressure = features[PRESSURE]
    load = features[LOAD]
    time_unit = TIME_UNIT * rules.horizon

    mean_cost = 0.0
    for entity in range(state.n_entities[row]):
        mean_cost += state.cost[row, entity] / state.n_entities[row]

    travel = weights[TRAVEL_PRICE]
    travel += weights[TRAVEL_PRICE_X_PRESSURE] * pressure
    travel += weights[TRAVEL_PRICE_X_LOAD] * load
    travel_price = max(travel, 0.0) * mean_cost / time_unit

    opportunity = weights[OPPORTUNITY_PRICE]
    opportunity += weights[OPPORTUNITY_PRICE_X_PRESSURE] * pressure
    opportunity += weights[OPPORTUNITY_PRICE_X_LOAD] * load
    n_open = round(features[OPEN_SLOTS] * state.n_slots[row])
    opportunity_price = max(opportunity, 0.0) / max(n_open, 1)

    slot_time = weights[SLOT_TIME_PRICE]
    slot_time += weights[SLOT_TIME_PRICE_X_PRESSURE] * pressure
    slot_time += weights[SLOT_TIME_PRICE_X_LOAD] * load
    slot_time += weights[SLOT_TIME_PRICE_X_QUEUE] * features[QUEUE]
    has_queue = state.next_task[row] < state.n_tasks[row]
    slot_time_price = max(slot_time, 0.0) * state.reward_scale[row] / time_unit if has_queue else 0.0

    return Prices(travel_price, opportunity_price, slot_time_price)


@kernel
def build_and_score(
    rules: Rules, state: State, lp: Workspace, scratch: Scratch, weights: Array, row: int, slot: int, prices: Prices
) -> bool:
    """Build the slot's team unless it is up to date, and write its features and score.

    Returns:
        Whether there is a team that may leave. If not, there will be none for the rest of the round, because fewer
        free entities cannot make a better team.
    """
    if not scratch.is_built[row, slot]:
        for entity in range(state.n_entities[row]):
            if scratch.is_free[row, entity]:
                saving_for_others = scratch.total_saving[row, entity] - scratch.saving[row, slot, entity]
                price = service_cost(state, row, entity, slot)
                price += prices.travel * travel_time(rules, state, row, entity, slot)
                price += prices.opportunity * saving_for_others
                scratch.price[row, entity] = price + EPSILON

        if weights[SLOT_TIME_PRICE] != 0.0:
            has_team = build_nearby_team(rules, state, lp, scratch, row, slot, prices.slot_time)
        else:
            has_team = build_team(state, lp, scratch, row, slot, np.inf)
        if not has_team:
            return False
        scratch.is_built[row, slot] = True

    if not write_team_features(rules, state, scratch, row, slot):
        return False

    score = 0.0
    for i in range(N_FEATURES):
        score += weights[i] * scratch.features[row, i]
    scratch.score[row, slot] = score
    return True


@kernel
def reserve_team(state: State, scratch: Scratch, row: int, slot: int) -> None:
    """Add the slot's team to the plan, and mark the teams that share a member with it for rebuilding."""
    scratch.is_decided[row, slot] = True
    for entity in range(state.n_entities[row]):
        if not scratch.team[row, slot, entity]:
            continue

        scratch.is_free[row, entity] = False
        scratch.planned_slot[row, entity] = slot
        for other in range(state.n_slots[row]):
            if scratch.team[row, other, entity]:
                scratch.is_built[row, other] = False
