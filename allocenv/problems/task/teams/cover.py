"""The cover cost of a task: the minimum cost of meeting its need if entities may be assigned fractionally.

It is a lower bound on the cost of any team, so observations and rules use it as the reference for comparing teams.
"""

import numpy as np

from allocenv.core import Array
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.instance import Mission
from allocenv.problems.task.model import service_cost
from allocenv.problems.task.state import STALE, State
from allocenv.problems.task.teams.simplex import Workspace, solve_relaxation


@kernel
def slot_cover_cost(state: State, lp: Workspace, row: int, slot: int) -> float:
    """Return the cover cost of a slot's task as it is now, or inf if it cannot be covered.

    The task's owner is excluded. The result is cached in the state until it is invalidated.
    """
    cover_cost: float = state.fleet_cover[row, slot]
    if cover_cost != STALE:
        return cover_cost

    alloc = state.alloc
    owner = state.task_owner[row, state.slot_task[row, slot]]
    n_candidates = as_index(0)
    n_needed = as_index(0)
    for entity in range(state.n_entities[row]):
        if entity == owner:
            continue

        lp.cost[row, n_candidates] = service_cost(state, row, entity, slot)
        n_needed = 0
        for k in range(state.n_abilities[row]):
            need = alloc.capacity[row, k, slot]
            if need > 0:
                lp.ability[row, n_candidates, n_needed] = alloc.demand[row, entity, 0, k] / need
                n_needed += 1
        n_candidates += 1

    cover_cost = solve_relaxation(lp, row, n_candidates, n_needed) if n_candidates > 0 else np.inf
    state.fleet_cover[row, slot] = cover_cost
    return cover_cost


def task_cover_cost(lp: Workspace, mission: Mission, task: int, costs: Array, need_factor: float = 1.0) -> float:
    """Return the cover cost of a task of the mission, or inf if it cannot be covered.

    Args:
        lp: a workspace with room for the mission. Its first row is overwritten.
        mission: the mission that contains the task.
        task: an index into the task list.
        costs: the cost of each entity, [M]. The task's owner is always excluded.
        need_factor: the fraction of the need that has to be covered.
    """
    if need_factor == 0.0:
        return 0.0

    candidates = np.flatnonzero(np.arange(mission.n_entities) != mission.owner[task])
    if len(candidates) == 0:
        return np.inf

    needed = np.flatnonzero(mission.need[task])
    need = need_factor * mission.need[task, needed]
    lp.cost[0, : len(candidates)] = costs[candidates]
    lp.ability[0, : len(candidates), : len(needed)] = mission.ability[candidates][:, needed] / need
    return float(solve_relaxation(lp, 0, len(candidates), len(needed)))


def initial_costs(mission: Mission, task: int) -> Array:
    """Return what each entity costs for the task from its start position, [M]."""
    distances = np.sqrt(((mission.task_xy[task] - mission.xy) ** 2).sum(axis=1))
    costs: Array = mission.cost + 0.5 * (mission.rate + mission.task_rate[task]) * distances
    return costs
