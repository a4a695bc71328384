"""The observation with whole teams as actions: features of the proposed teams, the task bins and the instance.

In the `Observation`, `slots` describes the team proposed for each task bin, followed by one entry for waiting, and
`bins` describes the task bins. Times are in tenths of the horizon. Costs and values are in units of the mean value of
the tasks that have been opened so far. Under the plain rules, `offers.py` then changes the times and the values.
"""

import numpy as np

from allocenv.core import FeatureNames, FloatArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.model import distance, service_cost, travel_time
from allocenv.problems.task.params import Params
from allocenv.problems.task.proposals import Proposals
from allocenv.problems.task.state import CLOSED, EMPTY, EPSILON, OPEN, State, row_params
from allocenv.problems.task.teams.building import refill_time
from allocenv.problems.task.teams.features import FEATURES, N_FEATURES, N_ROUND_FEATURES, ROUND_FEATURES
from allocenv.problems.task.teams.scaling import TIME_UNIT, clip
from allocenv.problems.task.teams.scratch import Scratch

_team = FeatureTable(FEATURES)
EXTRA_COST = _team.add("team cost - cover cost, x 8 (up to 4)")
TEAM_OVERLAP = _team.add("other proposed teams that a member is in, mean weighted by cost (up to 4)")
IS_WAITING = _team.add("is the action that waits")

_task = FeatureTable()
IS_OPEN = _task.add("is open")
IS_CLOSED = _task.add("its team has left")
IS_EMPTY = _task.add("is empty")
TASK_VALUE = _task.add("value (up to 4)")
TASK_COST = _task.add("cover cost with the whole fleet, or the cost of the team that has left (up to 4)")
GRACE_LEFT = _task.add("time until the value starts to decay (-1 to 1)")
TIME_TO_FINISH = _task.add("time until the team that has left finishes (up to 3)")
TRAVEL_TO_OPEN = _task.add("mean travel time to the other open tasks (up to 3)")
TRAVEL_TO_CLOSED = _task.add("travel time to the nearest task whose team has left (up to 3)")
COVER_ARRIVAL = _task.add("time until the entities of its cheapest cover can arrive, mean weighted by saving (up to 3)")

_context = FeatureTable(ROUND_FEATURES)
TIME_TO_REFILL = _context.add("time until slots are refilled (up to 1), x 2")

FEATURE_NAMES = FeatureNames(
    slots=_team.descriptions,
    bins=_task.descriptions,
    context=_context.descriptions,
    placements=("always 0: a team has only one placement",),
)


@kernel
def observe(
    shared: Params, state: State, scratch: Scratch, proposals: Proposals, out: Observation, lo: int, hi: int
) -> None:
    """Write the observation into `out`, which starts as `Observation.zeros`."""
    wait = proposals.is_legal.shape[1]
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        time_unit = TIME_UNIT * params.horizon
        for task_bin in range(state.n_bins[row]):
            if state.phase[row, task_bin] == EMPTY:
                out.bins[row, task_bin, IS_EMPTY] = 1.0
            else:
                describe_task(params, state, scratch, row, task_bin, time_unit, out.bins[row, task_bin])

            if proposals.is_legal[row, task_bin]:
                out.slot_mask[row, task_bin] = True
                out.slot_bin[row, task_bin] = task_bin
                _describe_team(state, scratch, proposals, row, task_bin, out.slots[row, task_bin])
                for i in range(N_ROUND_FEATURES):
                    out.context[row, i] = proposals.features[row, task_bin, i]

        out.slot_mask[row, wait] = True
        out.slots[row, wait, IS_WAITING] = 1.0

        time_to_refill = refill_time(params, state.now[row]) - state.now[row]
        out.context[row, TIME_TO_REFILL] = 2.0 * min(time_to_refill / time_unit, 1.0)


@kernel
def _describe_team(
    state: State, scratch: Scratch, proposals: Proposals, row: int, task_bin: int, features: FloatArray
) -> None:
    for i in range(N_FEATURES):
        features[i] = proposals.features[row, task_bin, i]

    team_cost = 0.0
    shared_cost = 0.0
    for entity in range(state.n_entities[row]):
        if not scratch.team[row, task_bin, entity]:
            continue
        cost = service_cost(state, row, entity, task_bin)
        team_cost += cost
        for other in range(state.n_bins[row]):
            if other != task_bin and proposals.is_legal[row, other] and scratch.team[row, other, entity]:
                shared_cost += cost

    features[EXTRA_COST] = clip(8.0 * (team_cost - scratch.cover_cost[row, task_bin]) / state.value_unit[row], 0.0, 4.0)
    features[TEAM_OVERLAP] = min(shared_cost / max(team_cost, EPSILON), 4.0)


@kernel
def describe_task(
    params: Params, state: State, scratch: Scratch, row: int, task_bin: int, time_unit: float, features: FloatArray
) -> None:
    """Write the features of a bin that holds a task, [G]."""
    grace_left = (state.decay_start[row, task_bin] - state.now[row]) / time_unit
    features[TASK_VALUE] = min(state.bin_value[row, task_bin] / state.value_unit[row], 4.0)
    features[GRACE_LEFT] = clip(grace_left, -1.0, 1.0) if params.decay < 1.0 else 1.0

    if state.phase[row, task_bin] == OPEN:
        features[IS_OPEN] = 1.0
        features[TASK_COST] = min(scratch.cover_cost[row, task_bin] / state.value_unit[row], 4.0)
        if scratch.cover_cost[row, task_bin] < np.inf:
            features[COVER_ARRIVAL] = min(_cover_arrival(params, state, scratch, row, task_bin) / time_unit, 3.0)
    else:
        features[IS_CLOSED] = 1.0
        features[TASK_COST] = min(state.team_cost[row, task_bin] / state.value_unit[row], 4.0)
        features[TIME_TO_FINISH] = min((state.finish_time[row, task_bin] - state.now[row]) / time_unit, 3.0)

    n_open = 0
    travel_to_open = 0.0
    travel_to_closed = np.inf
    for other in range(state.n_bins[row]):
        if other == task_bin:
            continue
        travel = _travel_between(params, state, row, other, task_bin) / time_unit
        if state.phase[row, other] == OPEN:
            n_open += 1
            travel_to_open += travel
        elif state.phase[row, other] == CLOSED:
            travel_to_closed = min(travel_to_closed, travel)

    features[TRAVEL_TO_OPEN] = min(travel_to_open / max(n_open, 1), 3.0)
    features[TRAVEL_TO_CLOSED] = min(travel_to_closed, 3.0)


@kernel
def _cover_arrival(params: Params, state: State, scratch: Scratch, row: int, task_bin: int) -> float:
    """Return the entities' mean time to reach the bin's task, weighted by their savings for that task."""
    total_saving = 0.0
    weighted_time = 0.0
    for entity in range(state.n_entities[row]):
        current_bin = as_index(state.alloc.bin_of[row, entity])
        if current_bin == UNPLACED:
            time = travel_time(params, state, row, entity, task_bin)
        else:
            busy_time = state.finish_time[row, current_bin] - state.now[row]
            time = busy_time + _travel_between(params, state, row, current_bin, task_bin)

        total_saving += scratch.saving[row, task_bin, entity]
        weighted_time += scratch.saving[row, task_bin, entity] * time
    return weighted_time / max(total_saving, EPSILON)


@kernel
def _travel_between(params: Params, state: State, row: int, from_bin: int, to_bin: int) -> float:
    dx = state.bin_xy[row, to_bin, 0] - state.bin_xy[row, from_bin, 0]
    dy = state.bin_xy[row, to_bin, 1] - state.bin_xy[row, from_bin, 1]
    return distance(params.metric, dx, dy) / params.speed
