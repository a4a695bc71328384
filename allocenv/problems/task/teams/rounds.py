"""The steps of a round, in which a team is built for each open task.

A round starts with `begin_round` and `prices.round_prices`. Then `prepare_team` and `reserve_team` alternate
until there are no more teams to send.
"""

import numpy as np

from allocenv.jit import kernel, separate
from allocenv.problems.task.model import is_free, service_cost, travel_time
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import EPSILON, NO_BIN, OPEN, State
from allocenv.problems.task.teams.building import build_nearby_team, build_team
from allocenv.problems.task.teams.duals import update_duals
from allocenv.problems.task.teams.features import (
    write_round_features,
    write_team_features,
)
from allocenv.problems.task.teams.prices import Surcharges
from allocenv.problems.task.teams.scratch import Scratch
from allocenv.problems.task.teams.simplex import Workspace


@separate
def begin_round(params: Params, state: State, lp: Workspace, scratch: Scratch, row: int) -> None:
    """Discard the last round's teams. Write the free entities, their savings and the features of the round."""
    for entity in range(state.n_entities[row]):
        scratch.planned_bin[row, entity] = NO_BIN
        scratch.is_free[row, entity] = is_free(state, row, entity)
        scratch.total_saving[row, entity] = 0.0

    any_undecided = False
    for task_bin in range(state.n_bins[row]):
        scratch.is_decided[row, task_bin] = True
        scratch.is_built[row, task_bin] = False
        if state.phase[row, task_bin] != OPEN:
            continue

        update_duals(params, state, lp, scratch, row, task_bin)
        if scratch.cover_cost[row, task_bin] == np.inf:
            continue

        scratch.is_decided[row, task_bin] = False
        any_undecided = True
        for entity in range(state.n_entities[row]):
            scratch.total_saving[row, entity] += scratch.saving[row, task_bin, entity]

    if any_undecided:
        write_round_features(params, state, scratch, row)


@separate
def prepare_team(
    params: Params, state: State, lp: Workspace, scratch: Scratch, row: int, task_bin: int, prices: Surcharges
) -> bool:
    """Build the bin's team unless it is up to date, and write its features.

    Returns:
        Whether there is a team that may leave. If not, there will be none for the rest of the round, because fewer
        free entities cannot make a better team.
    """
    if not scratch.is_built[row, task_bin]:
        for entity in range(state.n_entities[row]):
            if scratch.is_free[row, entity]:
                saving_for_others = scratch.total_saving[row, entity] - scratch.saving[row, task_bin, entity]
                price = service_cost(state, row, entity, task_bin)
                price += prices.travel * travel_time(params, state, row, entity, task_bin)
                price += prices.opportunity * saving_for_others
                scratch.price[row, entity] = price + EPSILON

        if prices.prefers_nearby:
            has_team = build_nearby_team(params, state, lp, scratch, row, task_bin, prices.bin_time)
        else:
            has_team = build_team(state, lp, scratch, row, task_bin, np.inf)
        if not has_team:
            return False
        scratch.is_built[row, task_bin] = True

    return write_team_features(params, state, scratch, row, task_bin)


@kernel
def reserve_team(state: State, scratch: Scratch, row: int, task_bin: int) -> None:
    """Add the bin's team to the plan, and mark the teams that share a member with it for rebuilding."""
    scratch.is_decided[row, task_bin] = True
    for entity in range(state.n_entities[row]):
        if not scratch.team[row, task_bin, entity]:
            continue

        scratch.is_free[row, entity] = False
        scratch.planned_bin[row, entity] = task_bin
        for other in range(state.n_bins[row]):
            if scratch.team[row, other, entity]:
                scratch.is_built[row, other] = False
