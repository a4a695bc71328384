"""The cheapest team for a task at given entity prices: built greedily, then improved by branch and bound.

The functions read `is_free` and `price` from the scratch arrays, and write the bin's `team`.
"""

import numpy as np

from allocenv.jit import kernel, separate
from allocenv.jit.indices import as_index
from allocenv.problems.task.model import travel_time
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import EPSILON, State
from allocenv.problems.task.teams.branch_and_bound import find_cheaper_team
from allocenv.problems.task.teams.greedy import NO_TEAM, drop_redundant, greedy_cover
from allocenv.problems.task.teams.scratch import Scratch
from allocenv.problems.task.teams.simplex import Workspace, solve_relaxation

# How much the radius of `build_nearby_team` shrinks from one candidate to the next.
RADIUS_STEP = 1.0 / 30.0  # relative to the horizon; used if bins are refilled immediately
PLAIN_RADIUS_STEP = 1e-8  # likewise. A file's trips may be very short beside its horizon, so no team is skipped
MIN_RADIUS_STEP = 1e-6


@separate
def build_team(state: State, lp: Workspace, scratch: Scratch, row: int, task_bin: int, max_price: float) -> bool:
    """Write the cheapest completion found for the bin's team, and return whether there is one.

    Entities with an infinite price are left out. If the linear relaxation shows that no team is cheaper than
    `max_price`, the search is skipped and the result is False.
    """
    alloc = state.alloc
    n_candidates = as_index(0)
    n_lacking = as_index(0)
    for entity in range(state.n_entities[row]):
        if scratch.is_free[row, entity] and scratch.price[row, entity] < np.inf:
            scratch.candidates[row, n_candidates] = entity
            lp.cost[row, n_candidates] = scratch.price[row, entity]
            n_lacking = 0
            for k in range(state.n_abilities[row]):
                lacking = alloc.capacity[row, k, task_bin] - alloc.used[row, k, task_bin]
                if lacking > 0:
                    lp.ability[row, n_candidates, n_lacking] = min(alloc.demand[row, entity, 0, k] / lacking, 1.0)
                    n_lacking += 1
            n_candidates += 1
    if n_candidates == 0:
        return False

    lower_bound = solve_relaxation(lp, row, n_candidates, n_lacking)
    if not lower_bound < max_price:
        return False

    n_members = greedy_cover(state, scratch, row, task_bin, False)
    if n_members == NO_TEAM:
        return False
    drop_redundant(state, scratch, row, task_bin, n_members)

    price_to_beat = min(_team_price(state, scratch, row, task_bin), max_price)
    if find_cheaper_team(lp, row, n_candidates, n_lacking, price_to_beat - lower_bound):
        for j in range(n_candidates):
            scratch.team[row, task_bin, scratch.candidates[row, j]] = lp.is_member[row, j]
    return True


@kernel
def build_nearby_team(
    params: Params, state: State, lp: Workspace, scratch: Scratch, row: int, task_bin: int, bin_time_price: float
) -> bool:
    """Write the team that minimises its price plus the price of its bin time; return whether there is one.

    Bin time is how long the bin stays occupied: until the first refill after the last member has arrived and the work
    is done. Pricing it trades off an expensive nearby team against a cheap distant one. The candidates are the cheapest
    teams within a shrinking radius around the task, measured in travel time.
    """
    now = state.now[row]
    work = state.task_work[row, state.bin_task[row, task_bin]]
    min_bin_time = refill_time(params, now + work) - now
    relative_step = PLAIN_RADIUS_STEP if params.is_plain else RADIUS_STEP
    radius_step = params.refill_interval if params.refill_interval > 0.0 else relative_step * params.horizon
    for entity in range(state.n_entities[row]):
        scratch.travel[row, entity] = travel_time(params, state, row, entity, task_bin)

    # Build the cheapest team within the radius, then shrink the radius.
    best_total = np.inf
    radius = params.horizon - now - work + EPSILON
    while radius >= 0.0:
        for entity in range(state.n_entities[row]):
            if scratch.travel[row, entity] > radius:
                scratch.price[row, entity] = np.inf
        if not build_team(state, lp, scratch, row, task_bin, best_total - bin_time_price * min_bin_time):
            break

        bin_time = _bin_time(params, state, scratch, row, task_bin)
        total = _team_price(state, scratch, row, task_bin) + bin_time_price * bin_time
        if total < best_total:
            best_total = total
            for entity in range(state.n_entities[row]):
                scratch.best_team[row, entity] = scratch.team[row, task_bin, entity]

        # A smaller radius cannot lower the team's price, only its bin time.
        if total + bin_time_price * (min_bin_time - bin_time) >= best_total:
            break
        radius = min(bin_time - radius_step - work, radius - MIN_RADIUS_STEP)

    # Restore the best team.
    has_team = best_total < np.inf
    for entity in range(state.n_entities[row]):
        scratch.team[row, task_bin, entity] = has_team and scratch.best_team[row, entity]
    return has_team


@kernel
def refill_time(params: Params, time: float) -> float:
    """Return when a bin that becomes empty at this time is refilled."""
    if params.refill_interval <= 0.0:
        return time

    n_intervals: float = np.ceil((time - EPSILON) / params.refill_interval)
    return n_intervals * params.refill_interval


@kernel
def _team_price(state: State, scratch: Scratch, row: int, task_bin: int) -> float:
    price = 0.0
    for entity in range(state.n_entities[row]):
        if scratch.team[row, task_bin, entity]:
            price += scratch.price[row, entity]
    return price


@kernel
def _bin_time(params: Params, state: State, scratch: Scratch, row: int, task_bin: int) -> float:
    """Return how long the bin stays occupied if its team leaves now."""
    max_travel = 0.0
    for entity in range(state.n_entities[row]):
        if scratch.team[row, task_bin, entity]:
            max_travel = max(max_travel, scratch.travel[row, entity])

    now: float = state.now[row]
    finish_time = now + max_travel + state.task_work[row, state.bin_task[row, task_bin]]
    return refill_time(params, finish_time) - now
