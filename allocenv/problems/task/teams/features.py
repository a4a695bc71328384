"""The features of a team, which agents observe and the policy `linear_cma` scores.

Their number does not depend on the size of the instance. Times are in tenths of the horizon. A team's cost is compared
with the cover cost of its task (`cover.py`), and an entity's "saving" is how much it lowers that cost (`duals.py`).
Under the plain rules, the pressure and the load are constants.
"""

import numpy as np

from allocenv.core import Array
from allocenv.core.observation import FeatureTable
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.model import service_cost, travel_time, value_at
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import CLOSED, EPSILON, OPEN, State
from allocenv.problems.task.teams.building import refill_time
from allocenv.problems.task.teams.scaling import PLAIN_LOAD, PLAIN_PRESSURE, TIME_UNIT, clip
from allocenv.problems.task.teams.scratch import Scratch

_columns = FeatureTable()

# The first features are the same for all teams of a round.
BIAS = _columns.add("constant 1")
TIME_LEFT = _columns.add("time left, as a fraction of the horizon")
PRESSURE = _columns.add("pressure: log2 of the remaining tasks per slot and time left (-4 to 4), / 2")
LOAD = _columns.add("load: log2 of the remaining tasks' cover cost per fleet cost and time left (-5 to 3), + 1, / 2")
QUEUE = _columns.add("unopened tasks per slot (up to 12), / 6")
FREE_COST = _columns.add("cost of the free entities, as a fraction of the fleet's")
OPEN_BINS = _columns.add("fraction of the slots that are open")
NEXT_FINISH = _columns.add("time until the next team finishes (up to 2)")
ROUND_FEATURES = _columns.descriptions

EXCESS = _columns.add("excess: team cost / cover cost - 1 (up to 3)")
MARGIN = _columns.add("margin: (value - team cost) / value")
VALUE = _columns.add("log2 of the value (-3 to 3), / 2")
DURATION = _columns.add("duration: time until the task would be done (up to 3)")
MEMBER_WAIT = _columns.add("mean time that members wait for the last one to arrive (up to 3)")
TIME_LEFT_AFTER = _columns.add("time left when the task is done, as a fraction of the horizon")
AGE = _columns.add("age of the task (up to 3)")
GRACE_LEFT = _columns.add("time until the value starts to decay (-1 to 1)")
SCARCITY = _columns.add("need / total ability of the free entities, for the scarcest ability (up to 2)")
OPPORTUNITY_COST = _columns.add("members' savings for the other open tasks / team cost (up to 3)")
NET = _columns.add("net: log2 of value - team cost (-4 to 4), / 2")
EXCESS_X_TIME_LEFT = _columns.add("excess x time left")
EXCESS_X_PRESSURE = _columns.add("excess x pressure")
EXCESS_X_LOAD = _columns.add("excess x load")
EXCESS_X_MARGIN = _columns.add("excess x margin")
MARGIN_X_LOAD = _columns.add("margin x load")
DURATION_X_LOAD = _columns.add("duration x load")
NET_X_LOAD = _columns.add("net x load")
SAVING_NEXT = _columns.add("savings of the busy entities that finish next / cover cost (up to 1)")
SAVING_SOON = _columns.add("savings of the busy entities that finish within one time unit / cover cost (up to 1)")
SAVING_FREE = _columns.add("savings of the free entities / cover cost (up to 1)")
REFILL_DELAY = _columns.add("time from the task's end to the refill of its slot (up to 1); 0 if all tasks are opened")
QUEUE_EMPTY = _columns.add("all tasks have been opened")
FEATURES = _columns.descriptions

N_ROUND_FEATURES = len(ROUND_FEATURES)
N_FEATURES = len(FEATURES)


@kernel
def write_round_features(params: Params, state: State, scratch: Scratch, row: int) -> None:
    """Write the features of the round to `scratch.features`."""
    fleet_cost = 0.0
    free_cost = 0.0
    for entity in range(state.n_entities[row]):
        fleet_cost += state.cost[row, entity]
        if scratch.is_free[row, entity]:
            free_cost += state.cost[row, entity]

    n_bins = state.n_bins[row]
    n_open = 0
    open_cover_cost = 0.0
    next_finish = np.inf
    for task_bin in range(n_bins):
        if state.phase[row, task_bin] == OPEN:
            n_open += 1
            if scratch.cover_cost[row, task_bin] < np.inf:
                open_cover_cost += scratch.cover_cost[row, task_bin]
        elif state.phase[row, task_bin] == CLOSED:
            next_finish = min(next_finish, state.finish_time[row, task_bin])

    time_unit = TIME_UNIT * params.horizon
    time_left = max(params.horizon - state.now[row], 0.0)
    n_queued = state.n_tasks[row] - state.next_task[row]
    n_remaining = n_queued + n_open

    # The small offsets keep the ratios and their logarithms finite.
    units_left = time_left / time_unit + 0.2
    pressure = (n_remaining / n_bins + 0.05) / units_left

    features = scratch.features[row]
    features[BIAS] = 1.0
    features[TIME_LEFT] = time_left / params.horizon
    features[PRESSURE] = clip(np.log2(pressure), -4.0, 4.0) / 2.0
    features[QUEUE] = min(n_queued / n_bins, 12.0) / 6.0
    features[FREE_COST] = free_cost / fleet_cost if fleet_cost > 0.0 else 1.0
    features[OPEN_BINS] = n_open / n_bins
    features[NEXT_FINISH] = min((next_finish - state.now[row]) / time_unit, 2.0)

    features[LOAD] = 0.0
    if n_open > 0 and fleet_cost > 0.0:
        load = n_remaining * open_cover_cost / n_open / fleet_cost / units_left
        features[LOAD] = clip(np.log2(load + 1e-3) + 1.0, -4.0, 4.0) / 2.0

    if params.is_plain:
        features[PRESSURE] = PLAIN_PRESSURE
        features[LOAD] = PLAIN_LOAD


@kernel
def write_team_features(params: Params, state: State, scratch: Scratch, row: int, task_bin: int) -> bool:
    """Write the features of the bin's team to `scratch.features`, after those of the round.

    Returns:
        Whether the team may leave: it earns more than it costs, and finishes within the horizon. If not, nothing is
        written.
    """
    cost, opportunity_cost, max_travel, mean_travel = summarise_team(params, state, scratch, row, task_bin)
    now = state.now[row]
    finish_time = now + max_travel + state.task_work[row, state.bin_task[row, task_bin]]
    value = value_at(params, state, row, task_bin, finish_time)
    if value <= cost or finish_time > params.horizon + EPSILON:
        return False

    features = scratch.features[row]
    features[EXCESS] = clip(cost / max(scratch.cover_cost[row, task_bin], EPSILON) - 1.0, 0.0, 3.0)
    features[MARGIN] = (value - cost) / value
    features[VALUE] = clip(np.log2(value / state.value_unit[row]), -3.0, 3.0) / 2.0
    features[NET] = clip(np.log2((value - cost) / state.value_unit[row]), -4.0, 4.0) / 2.0
    features[OPPORTUNITY_COST] = min(opportunity_cost / cost, 3.0) if cost > 0.0 else 0.0

    time_unit = TIME_UNIT * params.horizon
    grace_left = (state.decay_start[row, task_bin] - now) / time_unit
    features[DURATION] = min((finish_time - now) / time_unit, 3.0)
    features[MEMBER_WAIT] = min((max_travel - mean_travel) / time_unit, 3.0)
    features[TIME_LEFT_AFTER] = (params.horizon - finish_time) / params.horizon
    features[AGE] = min((now - state.opened_at[row, task_bin]) / time_unit, 3.0)
    features[GRACE_LEFT] = clip(grace_left, -1.0, 1.0) if params.decay < 1.0 else 1.0

    if state.next_task[row] < state.n_tasks[row]:
        features[REFILL_DELAY] = min((refill_time(params, finish_time) - finish_time) / time_unit, 1.0)
        features[QUEUE_EMPTY] = 0.0
    else:
        features[REFILL_DELAY] = 0.0
        features[QUEUE_EMPTY] = 1.0

    _write_supply_features(state, scratch, row, task_bin, time_unit)
    write_products(features)
    return True


@kernel
def summarise_team(
    params: Params, state: State, scratch: Scratch, row: int, task_bin: int
) -> tuple[float, float, float, float]:
    """Return the team's cost, its new members' savings for other tasks, and its longest and mean travel time."""
    cost = state.team_cost[row, task_bin]
    opportunity_cost = 0.0
    max_travel = 0.0
    total_travel = 0.0
    n_members = 0
    for entity in range(state.n_entities[row]):
        joins = scratch.team[row, task_bin, entity]
        if joins:
            cost += service_cost(state, row, entity, task_bin)
            opportunity_cost += scratch.total_saving[row, entity] - scratch.saving[row, task_bin, entity]

        if joins or state.alloc.bin_of[row, entity] == task_bin:
            travel = travel_time(params, state, row, entity, task_bin)
            max_travel = max(max_travel, travel)
            total_travel += travel
            n_members += 1
    return cost, opportunity_cost, max_travel, total_travel / max(n_members, 1)


@kernel
def _write_supply_features(state: State, scratch: Scratch, row: int, task_bin: int, time_unit: float) -> None:
    """Write the features that describe what the fleet can offer the bin's task, now and soon."""
    features = scratch.features[row]
    for k in range(state.n_abilities[row]):
        scratch.free_ability[row, k] = 0

    # Sum the savings of the entities that are free now, at the next completion, and within one time unit.
    saving_free = 0.0
    saving_next = 0.0
    saving_soon = 0.0
    for entity in range(state.n_entities[row]):
        saving = scratch.saving[row, task_bin, entity]
        current_bin = as_index(state.alloc.bin_of[row, entity])
        if scratch.is_free[row, entity]:
            saving_free += saving
            for k in range(state.n_abilities[row]):
                scratch.free_ability[row, k] += state.alloc.demand[row, entity, 0, k]
        elif saving > 0.0 and current_bin != UNPLACED and state.phase[row, current_bin] == CLOSED:
            busy_time = (state.finish_time[row, current_bin] - state.now[row]) / time_unit
            if busy_time <= features[NEXT_FINISH] + EPSILON:
                saving_next += saving
            if busy_time <= 1.0:
                saving_soon += saving

    cover_cost = max(scratch.cover_cost[row, task_bin], EPSILON)
    features[SAVING_NEXT] = min(saving_next / cover_cost, 1.0)
    features[SAVING_SOON] = min(saving_soon / cover_cost, 1.0)
    features[SAVING_FREE] = min(saving_free / cover_cost, 1.0)

    # Scarcity is the largest ratio of a need to the free entities' supply.
    scarcity = 0.0
    for k in range(state.n_abilities[row]):
        if scratch.free_ability[row, k] > 0:
            scarcity = max(scarcity, state.alloc.capacity[row, k, task_bin] / scratch.free_ability[row, k])
    features[SCARCITY] = min(scarcity, 2.0)


@kernel
def write_products(features: Array) -> None:
    """Write the products of features, which let a linear score adapt to the situation."""
    features[EXCESS_X_TIME_LEFT] = features[EXCESS] * features[TIME_LEFT]
    features[EXCESS_X_PRESSURE] = features[EXCESS] * features[PRESSURE]
    features[EXCESS_X_LOAD] = features[EXCESS] * features[LOAD]
    features[EXCESS_X_MARGIN] = features[EXCESS] * features[MARGIN]
    features[MARGIN_X_LOAD] = features[MARGIN] * features[LOAD]
    features[DURATION_X_LOAD] = features[DURATION] * features[LOAD]
    features[NET_X_LOAD] = features[NET] * features[LOAD]
