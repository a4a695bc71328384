"""The team that a task gets if nothing else is considered. It is every task's first offer, and the rules' choice."""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.missions.routing.dispatch import DispatchData, Fleet, build_team, earliest_team
from allocenv.problems.missions.state import State

# The weights of travel and price for `build_team`
BALANCED = (1.0, 1.0)
NEAREST = (1e3, 0.0)
CHEAPEST = (0.0, 1e6)


@kernel
def layout_of(state: State, row: int) -> DispatchData:
    """Return views of one row's mission."""
    mission = state.mission
    return DispatchData(
        mission.travel[row],
        mission.ability[row],
        mission.price[row],
        mission.need[row],
        mission.duration[row],
        mission.earliest_start[row],
        mission.latest_start[row],
        mission.predecessors[row],
    )


@kernel
def fleet_of(state: State, row: int) -> Fleet:
    """Return views of one row's entities. The lengths of `free_at` and `lacking` exclude the padding."""
    return Fleet(
        state.schedule.free_at[row, : state.mission.n_entities[row]],
        state.alloc.bin_of[row],
        state.schedule.task_end[row],
        state.scratch.is_member[row],
        state.scratch.ready_at[row],
        state.scratch.rank[row],
        state.scratch.lacking[row, : state.mission.n_skills[row]],
    )


@kernel
def default_team(state: State, row: int, task: int) -> float:
    """Write the default team of a ready task to `scratch.is_member`, and return its start.

    It is the team that can start first, unless an alternative costs less in start, travel and price together. In a
    working day, it never starts later than necessary, because the delay tends to cost other tasks.
    """
    layout = layout_of(state, row)
    fleet = fleet_of(state, row)
    first_start = earliest_team(layout, fleet, task)
    best_cost = _cost(state, row, task, first_start)
    if best_cost == first_start:  # neither travel nor price counts
        return first_start

    best_weights = (0.0, 0.0)
    for weights in (BALANCED, NEAREST, CHEAPEST):
        if weights == CHEAPEST and not state.mission.has_prices[row]:
            continue

        start = build_team(layout, fleet, task, *weights)
        is_late = state.mission.is_working_day[row] and start > first_start
        cost = np.inf if is_late else _cost(state, row, task, start)
        if cost < best_cost:
            best_cost = cost
            best_weights = weights
    return build_team(layout, fleet, task, *best_weights)


@kernel
def _cost(state: State, row: int, task: int, start: float) -> float:
    """Return the start of the team in `scratch.is_member`, plus its price and travel as the objective weighs them."""
    mission = state.mission
    cost = start
    for entity in range(mission.n_entities[row]):
        if state.scratch.is_member[row, entity]:
            travel = mission.travel[row, state.alloc.bin_of[row, entity], task]
            cost += mission.price[row, entity] + mission.travel_weight[row] * travel
    return cost
