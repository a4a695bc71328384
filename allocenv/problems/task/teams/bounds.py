"""Upper bounds on the net value of tasks and instances.

Each task is assumed to be done at its cover cost (`teams/cover.py`), as if the whole fleet were free and at its place
when it arrives. Its value still decays during the work, and it earns nothing if the work would outlast the horizon.

If needs shrink along with the value, a task may earn more after it has decayed by a factor f. Its net value,
f * value - cover_cost(f * need), is concave in f, so the slope at f = 1 shows whether decay helps.
"""

from dataclasses import replace

import numpy as np

from allocenv.core import Array, BoolArray
from allocenv.problems.task.instance import TaskInstance
from allocenv.problems.task.params import NO_TRAVEL, PAPER_ELECTRIC, Params
from allocenv.problems.task.state import EPSILON
from allocenv.problems.task.teams.cover import initial_costs, task_cover_cost
from allocenv.problems.task.teams.simplex import Workspace, empty_workspace

SLIGHT_DECAY = 1.0 - 1e-4  # the decay factor used to estimate the slope
DECAY_GRID = np.linspace(0.0, 1.0, 201)  # the decay factors to search if decay helps


def upper_bound(params: Params, instance: TaskInstance) -> float:
    """Return an upper bound on the instance's net value.

    The bound is inf for `TaskAllocation("electric", mode="paper")`, whose transport costs differ from cover
    costs do (see `paper/dynamics.py`).
    """
    if params.step_function == PAPER_ELECTRIC:
        return np.inf
    return float(task_bounds(params, instance).sum())


def ends_too_late(params: Params, instance: TaskInstance) -> BoolArray:
    """Return which tasks would outlast the horizon even if their work began at their arrival, [Q]."""
    is_late: BoolArray = instance.arrival + instance.work > params.horizon + EPSILON
    return is_late


def task_bounds(params: Params, instance: TaskInstance) -> Array:
    """Return an upper bound on the net value of each task, [Q]."""
    value_after_work = instance.value * params.decay ** np.maximum(instance.work - params.grace, 0.0)
    bounds = _timeless_bounds(params, replace(instance, value=value_after_work))
    return np.where(ends_too_late(params, instance), 0.0, bounds)


def forecast_bounds(params: Params, instance: TaskInstance) -> Array:
    """Return what each task counts for in `reward.forecast`, [Q]. In the paper's presets, that ignores all time."""
    if params.is_plain:
        return task_bounds(params, instance)
    return _timeless_bounds(params._replace(decay=1.0), instance)


def _timeless_bounds(params: Params, instance: TaskInstance) -> Array:
    """Return an upper bound on the net value of each task, [Q], that ignores the horizon and the time of the work."""
    lp = empty_workspace(1, instance.n_entities, instance.n_abilities)
    needs_shrink = params.decay_needs and params.decay < 1.0
    entities_move = params.metric != NO_TRAVEL

    bounds = np.zeros(instance.n_tasks)
    for task, value in enumerate(instance.value.tolist()):
        # An entity that moves may happen to be at the task already, so only its fixed cost is certain.
        # One that never moves always pays for the distance from its start position as well.
        costs = instance.cost if entities_move else initial_costs(instance, task)
        bounds[task] = value - task_cover_cost(lp, instance, task, costs)

        if needs_shrink:
            decayed_net = value * SLIGHT_DECAY - task_cover_cost(lp, instance, task, costs, SLIGHT_DECAY)
            decay_helps = decayed_net > bounds[task]
            needs_exceed_fleet = not np.isfinite(bounds[task])  # the task may become feasible once its needs shrink
            if decay_helps or needs_exceed_fleet:
                bounds[task] = _bound_with_decay(lp, instance, task, costs)
            else:
                # The peak may still lie between the two factors. By concavity, it is above the chord between them by at
                # most twice as much as the midpoint is.
                midpoint = (1.0 + SLIGHT_DECAY) / 2
                midpoint_net = value * midpoint - task_cover_cost(lp, instance, task, costs, midpoint)
                bounds[task] += max(2.0 * midpoint_net - decayed_net - bounds[task], 0.0)

    return np.maximum(bounds, 0.0)


def _bound_with_decay(lp: Workspace, instance: TaskInstance, task: int, costs: Array) -> float:
    """Return an upper bound on the task's net value over all decay factors."""
    cover_costs = np.array([task_cover_cost(lp, instance, task, costs, factor) for factor in DECAY_GRID])

    # Between two grid points, take the value at the higher factor and the cost at the lower one.
    return float((DECAY_GRID[1:] * instance.value[task] - cover_costs[:-1]).max())
