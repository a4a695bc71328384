"""The steps of a round, in which a team is built for each open task.

A round starts with `begin_round` and `prices.round_prices`. Then `offer_team` and `reserve_team` alternate until there
are no more teams to send.
"""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.task.model import is_free, service_cost, travel_time
from allocenv.problems.task.params import Rules
from allocenv.problems.task.state import EPSILON, NO_SLOT, OPEN, State
from allocenv.problems.task.teams.building import build_nearby_team, build_team
from allocenv.problems.task.teams.duals import update_duals
from allocenv.problems.task.teams.features import (
    write_round_features,
    write_team_features,
)
from allocenv.problems.task.teams.prices import Prices
from allocenv.problems.task.teams.scratch import Scratch
from allocenv.problems.task.teams.simplex import Workspace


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
def prepare_team(
    rules: Rules, state: State, lp: Workspace, scratch: Scratch, row: int, slot: int, prices: Prices
) -> bool:
    """Build the slot's team unless it is up to date, and write its features.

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

        if prices.prefers_nearby:
            has_team = build_nearby_team(rules, state, lp, scratch, row, slot, prices.slot_time)
        else:
            has_team = build_team(state, lp, scratch, row, slot, np.inf)
        if not has_team:
            return False
        scratch.is_built[row, slot] = True

    return write_team_features(rules, state, scratch, row, slot)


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
