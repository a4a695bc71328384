"""The cover cost of a task: the minimum cost of meeting its need if entities may be assigned fractionally.

It is a lower bound on the cost of any team, so observations and rules use it as the reference for comparing teams.
"""

import numpy as np

from allocenv.core import Array
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.instance import NO_OWNER, TaskInstance
from allocenv.problems.task.model import service_cost
from allocenv.problems.task.state import STALE, State
from allocenv.problems.task.teams.simplex import Workspace, solve_relaxation


@kernel
def bin_cover_cost(state: State, lp: Workspace, row: int, task_bin: int) -> float:
    """Return the cover cost of a bin's task as it is now, or inf if it cannot be covered.

    The task's owner is excluded. The result is cached in the state until it is invalidated.
    """
    cover_cost: float = state.fleet_cover[row, task_bin]
    if cover_cost != STALE:
        return cover_cost

    alloc = state.alloc
    owner = state.task_owner[row, state.bin_task[row, task_bin]]
    n_candidates = as_index(0)
    n_needed = as_index(0)
    for entity in range(state.n_entities[row]):
        if entity == owner:
            continue

        lp.cost[row, n_candidates] = service_cost(state, row, entity, task_bin)
        n_needed = 0
        for k in range(state.n_abilities[row]):
            need = alloc.capacity[row, k, task_bin]
            if need > 0:
                lp.ability[row, n_candidates, n_needed] = alloc.demand[row, entity, 0, k] / need
                n_needed += 1
        n_candidates += 1

    cover_cost = solve_relaxation(lp, row, n_candidates, n_needed) if n_candidates > 0 else np.inf
    state.fleet_cover[row, task_bin] = cover_cost
    return cover_cost


def task_cover_cost(lp: Workspace, instance: TaskInstance, task: int, costs: Array, need_factor: float = 1.0) -> float:
    """Return the cover cost of a task of the instance, or inf if it cannot be covered.

    Args:
        lp: a workspace with room for the instance. Its first row is overwritten.
        instance: the instance that contains the task.
        task: an index into the task list.
        costs: the cost of each entity, [M]. The task's owner is always excluded.
        need_factor: the fraction of the need that has to be covered.
    """
    if need_factor == 0.0:
        return 0.0

    owner = instance.owner[task]
    ability = instance.ability
    if owner != NO_OWNER:
        ability, costs = np.delete(ability, owner, axis=0), np.delete(costs, owner)
    if len(costs) == 0:
        return np.inf

    (needed,) = instance.need[task].nonzero()
    lp.cost[0, : len(costs)] = costs
    lp.ability[0, : len(costs), : len(needed)] = ability.take(needed, axis=1) / (
        need_factor * instance.need[task, needed]
    )
    return float(solve_relaxation(lp, 0, len(costs), len(needed)))


def initial_costs(instance: TaskInstance, task: int) -> Array:
    """Return what each entity costs for the task from its start position, [M]."""
    distances = np.sqrt(((instance.task_xy[task] - instance.xy) ** 2).sum(axis=1))
    costs: Array = instance.cost + 0.5 * (instance.rate + instance.task_rate[task]) * distances
    return costs
