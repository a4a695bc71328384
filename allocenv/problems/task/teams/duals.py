"""What abilities and entities are worth to a task: the dual prices of its cheapest cover by the whole fleet."""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.task.instance import NO_OWNER
from allocenv.problems.task.model import service_cost
from allocenv.problems.task.params import NO_TRAVEL, Params
from allocenv.problems.task.state import EPSILON, STALE, State
from allocenv.problems.task.teams.cover import bin_cover_cost
from allocenv.problems.task.teams.scratch import Scratch
from allocenv.problems.task.teams.simplex import Workspace

PRICE_FLOOR_FRACTION = (
    0.1  # this fraction of the mean dual price is added to each price, so no needed ability is worthless
)
RECOMPUTE_NEED_FRACTION = 0.95  # the linear program is solved again once the need has shrunk to this fraction


@kernel
def update_duals(params: Params, state: State, lp: Workspace, scratch: Scratch, row: int, task_bin: int) -> None:
    """Update the bin's `cover_cost` and, if they are out of date, its `ability_value` and `saving`.

    The linear program dominates the decision time, so between solves the cover cost is just scaled with the need.
    """
    total_need = 0.0
    for k in range(state.n_abilities[row]):
        total_need += state.bin_need[row, task_bin, k]

    costs_vary = False
    if params.metric != NO_TRAVEL:
        for entity in range(state.n_entities[row]):
            costs_vary = costs_vary or state.rate[row, entity] + state.bin_rate[row, task_bin] > 0.0

    is_same_task = scratch.solved_task[row, task_bin] == state.bin_task[row, task_bin]
    if is_same_task and not costs_vary and total_need >= RECOMPUTE_NEED_FRACTION * scratch.solved_need[row, task_bin]:
        scratch.cover_cost[row, task_bin] = (
            scratch.solved_cost[row, task_bin] * total_need / scratch.solved_need[row, task_bin]
        )
        return

    state.fleet_cover[row, task_bin] = STALE  # the workspace has the dual prices only right after a solve
    cover_cost = bin_cover_cost(state, lp, row, task_bin)
    scratch.cover_cost[row, task_bin] = cover_cost
    scratch.solved_cost[row, task_bin] = cover_cost
    scratch.solved_task[row, task_bin] = state.bin_task[row, task_bin]
    scratch.solved_need[row, task_bin] = total_need
    if cover_cost < np.inf:
        _read_duals(state, lp, scratch, row, task_bin)


@kernel
def _read_duals(state: State, lp: Workspace, scratch: Scratch, row: int, task_bin: int) -> None:
    """Write the savings per unit of each ability, and per entity, from the linear program that was just solved."""
    need = state.alloc.capacity[row, :, task_bin]
    ability_value = scratch.ability_value[row, task_bin]

    first_surplus = state.n_entities[row]  # in the linear program, the surpluses follow the entities
    if state.task_owner[row, state.bin_task[row, task_bin]] != NO_OWNER:
        first_surplus -= 1

    # At first, `ability_value` holds the dual price of the whole need.
    total_price = 0.0
    n_needed = 0
    for k in range(state.n_abilities[row]):
        ability_value[k] = 0.0
        if need[k] > 0:
            ability_value[k] = max(lp.reduced_cost[row, first_surplus + n_needed], 0.0)
            total_price += ability_value[k]
            n_needed += 1

    for entity in range(state.n_entities[row]):
        saving = -service_cost(state, row, entity, task_bin)
        for k in range(state.n_abilities[row]):
            if need[k] > 0:
                saving += ability_value[k] * min(state.alloc.demand[row, entity, 0, k] / need[k], 1.0)
        scratch.saving[row, task_bin, entity] = max(saving, 0.0)

    for k in range(state.n_abilities[row]):
        if need[k] > 0:
            ability_value[k] = (ability_value[k] + PRICE_FLOOR_FRACTION * total_price / n_needed + EPSILON) / need[k]
