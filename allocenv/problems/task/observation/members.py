"""The observation with `action="member"`: features of the episode, its tasks and the candidates for the forming team.

In the `Observation`, `slots` describes the task bins, followed by one entry for waiting. The placements are the
entities, followed by one that starts the task or waits. `member_graph.py` arranges the same features as a graph.

No feature depends on the number of abilities or on their units. Times are in tenths of the horizon. `members/state.py`
defines the size of an amount of abilities, and `members/estimates.py` the estimates and the fleet's price.
"""

import numpy as np

from allocenv.core import FeatureNames, FloatArray, IntArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.jit import kernel
from allocenv.problems.task.members.estimates import estimate, usefulness
from allocenv.problems.task.members.partners import MAY_NOT_JOIN, NO_PARTNER, find_partners
from allocenv.problems.task.members.state import Forming, lacking, lacking_size
from allocenv.problems.task.model import is_free, service_cost, travel_time
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import CLOSED, EMPTY, EPSILON, NO_BIN, OPEN, State, row_params
from allocenv.problems.task.teams.building import refill_time
from allocenv.problems.task.teams.scaling import PLAIN_LOAD, PLAIN_PRESSURE, TIME_UNIT, clip

TYPICAL_TEAM_SIZE = 6.0

_context = FeatureTable()
TIME_LEFT = _context.add("time left, as a fraction of the horizon")
LAST_MOMENTS = _context.add("time left (up to 2) - 1")
PRESSURE = _context.add("log2 of the remaining tasks per slot and time left (-4 to 4), / 2")
LOAD = _context.add("log2 of the remaining tasks' size per entity and time left (-5 to 3), + 1, / 2")
QUEUE = _context.add("unopened tasks per slot (up to 12), / 6")
FREE = _context.add("fraction of the entities that are free")
OPEN_BINS = _context.add("fraction of the slots that are open")
NEXT_FINISH = _context.add("time until the next team finishes (up to 2)")
TIME_TO_REFILL = _context.add("time until slots are refilled (up to 1), x 2")
ANY_FORMING = _context.add("a team is forming")

_task = FeatureTable()
IS_CLOSED = _task.add("its team has left")
IS_FORMING = _task.add("its team is forming")
IS_BLOCKED = _task.add("the free entities cannot cover it in time")
VALUE = _task.add("log2 of its value, in mean values (-3 to 3), / 2")
SIZE = _task.add("log2 of its need, in six mean entities (-3 to 3), / 2")
TIME_TO_FINISH = _task.add("time until the team that has left finishes (up to 3)")
GRACE_LEFT = _task.add("time until the value starts to decay (-1 to 1)")
FLEET_MARGIN = _task.add("profit margin at the fleet's price, the estimated cost if all entities were free (from -1)")
NEED_IMBALANCE = _task.add("largest need / mean need - 1 (up to 2)")
EXCESS = _task.add("estimated cost with the free entities / fleet's price - 1, x 4 (-1 to 4)")
EXTRA_COST = _task.add("estimated cost - fleet's price, in mean values, x 4 (-1 to 4)")
MARGIN = _task.add("profit margin at the estimated cost (from -1)")
SHORTFALL = _task.add("fraction of the need that the estimated team leaves uncovered, x 8 (up to 3)")
MEAN_TRAVEL = _task.add("mean travel time in the estimated team (up to 4)")
MAX_TRAVEL = _task.add("longest travel time in the estimated team (up to 4)")
WAITING_GAIN = _task.add("estimated saving once the next team has finished / fleet's price, x 4 (-1 to 4)")
LACKING = _task.add("forming team: what it lacks, in mean entities (up to 4), / 2")
LACKING_IMBALANCE = _task.add("forming team: how unevenly it lacks the abilities, in mean entities (up to 4), / 2")
LACKING_FRACTION = _task.add("forming team: the fraction of the need that it lacks")
TRAVEL_SO_FAR = _task.add("forming team: its longest travel time so far (up to 4)")

_member = FeatureTable()
COST = _member.add("cost / mean cost (up to 4) - 1")
SUPPLY = _member.add("what it supplies of the lacking abilities, in mean entities (up to 4) - 1")
YIELD = _member.add("yield: the fleet's price of what it supplies / its cost (up to 2) - 1, x 3")
WEIGHTED_YIELD = _member.add("yield, with more weight on the abilities that are lacking most")
FULL_YIELD = _member.add("yield of all its abilities, whether they are needed or not")
WASTE = _member.add("its abilities beyond the need, in mean entities (up to 2), x 2")
LOSS = _member.add("cost - the fleet's price of what it supplies, in mean costs, x 3 (-3 to 4)")
COMPLETES = _member.add("it completes the team")
IMBALANCE = _member.add("the change in how unevenly the abilities are lacking, x 2 (-3 to 3)")
COMPLEMENTS = _member.add("how well it fills what the estimated team leaves uncovered, per cost, x 3 (-3 to 3)")
TRAVEL = _member.add("travel time (up to 4), x 2")
DELAY = _member.add("the time by which it delays the team (up to 4), x 2")
HAS_PARTNER = _member.add("it completes the team with at most one more entity")
PARTNER_REGRET = _member.add("the cost of that completion - that of the cheapest one, in mean costs, x 4 (up to 2)")

CONTEXT_FEATURES = _context.descriptions
TASK_FEATURES = _task.descriptions
MEMBER_FEATURES = _member.descriptions

IS_WAITING = len(TASK_FEATURES)
FEATURE_NAMES = FeatureNames(
    slots=(*TASK_FEATURES, "is the action that waits"),
    bins=("the entity is free",),
    context=CONTEXT_FEATURES,
    placements=MEMBER_FEATURES,
)


@kernel
def observe(shared: Params, state: State, forming: Forming, out: Observation, lo: int, hi: int) -> None:
    """Write the observation into `out`, which starts as `Observation.zeros`."""
    wait = state.phase.shape[1]
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        describe_episode(params, state, forming, row, out.context[row])

        next_finish = next_finish_time(state, row)
        for task_bin in range(state.n_bins[row]):
            if state.phase[row, task_bin] != EMPTY:
                describe_task(params, state, forming, row, task_bin, next_finish, out.slots[row, task_bin])
            out.slot_mask[row, task_bin] = is_offered(forming, row, task_bin)

        out.slot_mask[row, wait] = forming.task_bin[row] == NO_BIN
        out.slots[row, wait, IS_WAITING] = 1.0

        for entity in range(state.n_entities[row]):
            out.bins[row, entity, 0] = is_free(state, row, entity)


@kernel
def placement_features(
    shared: Params, state: State, forming: Forming, task_bins: IntArray, out: FloatArray, lo: int, hi: int
) -> None:
    """Describe the entities that may join the team of each row's chosen bin, [B, M + 1, P]."""
    for row in range(lo, hi):
        if forming.task_bin[row] == NO_BIN or task_bins[row] != forming.task_bin[row]:
            continue

        params = row_params(shared, state, row)
        best_pair_cost = prepare_members(params, state, forming, row)
        for entity in range(state.n_entities[row]):
            if forming.pair_cost[row, entity] != MAY_NOT_JOIN:
                describe_member(params, state, forming, row, entity, best_pair_cost, out[row, entity])


@kernel
def is_offered(forming: Forming, row: int, task_bin: int) -> bool:
    """Return whether the agent may choose this bin now, either to start its task or to add a member."""
    if forming.task_bin[row] == NO_BIN:
        return bool(forming.can_start[row, task_bin])
    return bool(task_bin == forming.task_bin[row])


@kernel
def next_finish_time(state: State, row: int) -> float:
    """Return when the next team finishes; inf if no team is away."""
    time = np.inf
    for task_bin in range(state.n_bins[row]):
        if state.phase[row, task_bin] == CLOSED:
            time = min(time, state.finish_time[row, task_bin])
    return time


# The episode


@kernel
def describe_episode(params: Params, state: State, forming: Forming, row: int, features: FloatArray) -> None:
    """Write the features of the context."""
    n_open = 0
    open_size = 0.0
    for task_bin in range(state.n_bins[row]):
        if state.phase[row, task_bin] == OPEN:
            n_open += 1
            open_size += _need_size(state, forming, row, task_bin)

    n_free = 0
    for entity in range(state.n_entities[row]):
        n_free += is_free(state, row, entity)

    now = state.now[row]
    time_unit = TIME_UNIT * params.horizon
    time_left = (params.horizon - now) / time_unit
    features[TIME_LEFT] = TIME_UNIT * time_left
    features[LAST_MOMENTS] = min(time_left, 2.0) - 1.0
    features[NEXT_FINISH] = min((next_finish_time(state, row) - now) / time_unit, 2.0)
    features[TIME_TO_REFILL] = 2.0 * min((refill_time(params, now) - now) / time_unit, 1.0)

    # The small constants keep the ratios finite when no task or no time is left.
    n_queued = state.n_tasks[row] - state.next_task[row]
    tasks_per_bin = (n_queued + n_open) / state.n_bins[row]
    size_per_entity = (n_queued + n_open) * open_size / max(n_open, 1) / state.n_entities[row]
    features[PRESSURE] = clip(np.log2((tasks_per_bin + 0.05) / (time_left + 0.2)), -4.0, 4.0) / 2.0
    features[LOAD] = clip(np.log2(size_per_entity / (time_left + 0.2) + 1e-3) + 1.0, -4.0, 4.0) / 2.0
    features[QUEUE] = min(n_queued / state.n_bins[row], 12.0) / 6.0
    if params.is_plain:
        features[PRESSURE] = PLAIN_PRESSURE
        features[LOAD] = PLAIN_LOAD

    features[FREE] = n_free / state.n_entities[row]
    features[OPEN_BINS] = n_open / state.n_bins[row]
    features[ANY_FORMING] = forming.task_bin[row] != NO_BIN


# The tasks


@kernel
def describe_task(
    params: Params, state: State, forming: Forming, row: int, task_bin: int, next_finish: float, features: FloatArray
) -> None:
    """Write the features of a bin that holds a task. `next_finish` is the row's `next_finish_time`."""
    now = state.now[row]
    time_unit = TIME_UNIT * params.horizon
    value = state.bin_value[row, task_bin] + EPSILON
    size = _need_size(state, forming, row, task_bin) + EPSILON
    features[VALUE] = clip(np.log2(value / state.value_unit[row]), -3.0, 3.0) / 2.0
    features[SIZE] = clip(np.log2(size / TYPICAL_TEAM_SIZE), -3.0, 3.0) / 2.0

    if state.phase[row, task_bin] == CLOSED:
        features[IS_CLOSED] = 1.0
        features[TIME_TO_FINISH] = min((state.finish_time[row, task_bin] - now) / time_unit, 3.0)
        return

    largest_need = 0.0
    for k in range(state.n_abilities[row]):
        largest_need = max(largest_need, state.alloc.capacity[row, k, task_bin] * forming.size_per_unit[row, k])

    grace_left = (state.decay_start[row, task_bin] - now) / time_unit
    features[GRACE_LEFT] = clip(grace_left, -1.0, 1.0) if params.decay < 1.0 else 1.0
    features[FLEET_MARGIN] = max(1.0 - forming.fleet_price[row, task_bin] * size / value, -1.0)
    features[NEED_IMBALANCE] = min(state.n_abilities[row] * largest_need / size - 1.0, 2.0)

    if forming.can_start[row, task_bin]:
        _describe_estimate(params, state, forming, row, task_bin, next_finish, features)
    else:
        features[IS_BLOCKED] = 1.0

    if task_bin == forming.task_bin[row]:
        _describe_forming_team(params, state, forming, row, task_bin, features)


@kernel
def _describe_estimate(
    params: Params, state: State, forming: Forming, row: int, task_bin: int, next_finish: float, features: FloatArray
) -> None:
    """Write the features that describe the team which the task would probably get now."""
    later = estimate(params, state, forming, row, task_bin, min(next_finish, params.horizon) + EPSILON)
    at_once = estimate(params, state, forming, row, task_bin, -np.inf)

    shortfall = 0.0
    for k in range(state.n_abilities[row]):
        uncovered = max(lacking(state, row, task_bin, k) - forming.supplied[row, k], 0.0)
        shortfall += uncovered * forming.size_per_unit[row, k]

    size = _need_size(state, forming, row, task_bin) + EPSILON
    fleet_cost = forming.fleet_price[row, task_bin] * size
    cost = state.team_cost[row, task_bin] + at_once.cost
    features[EXCESS] = clip(4.0 * (cost / fleet_cost - 1.0), -1.0, 4.0)
    features[EXTRA_COST] = clip(4.0 * (cost - fleet_cost) / state.value_unit[row], -1.0, 4.0)
    features[MARGIN] = max(1.0 - cost / (state.bin_value[row, task_bin] + EPSILON), -1.0)
    features[SHORTFALL] = min(8.0 * shortfall / size, 3.0)
    features[WAITING_GAIN] = clip(4.0 * (at_once.cost - later.cost) / fleet_cost, -1.0, 4.0)

    time_unit = TIME_UNIT * params.horizon
    travel_so_far = forming.travel[row] if task_bin == forming.task_bin[row] else 0.0
    features[MEAN_TRAVEL] = min(at_once.mean_travel / time_unit, 4.0)
    features[MAX_TRAVEL] = min(max(at_once.max_travel, travel_so_far) / time_unit, 4.0)


@kernel
def _describe_forming_team(
    params: Params, state: State, forming: Forming, row: int, task_bin: int, features: FloatArray
) -> None:
    most_lacking = 0.0
    for k in range(state.n_abilities[row]):
        most_lacking = max(most_lacking, lacking(state, row, task_bin, k) * forming.size_per_unit[row, k])
    total_lacking = lacking_size(state, forming, row, task_bin)

    features[IS_FORMING] = 1.0
    features[LACKING] = min(total_lacking, 4.0) / 2.0
    features[LACKING_IMBALANCE] = min(state.n_abilities[row] * most_lacking - total_lacking, 4.0) / 2.0
    features[LACKING_FRACTION] = total_lacking / _need_size(state, forming, row, task_bin)
    features[TRAVEL_SO_FAR] = min(forming.travel[row] / (TIME_UNIT * params.horizon), 4.0)


@kernel
def _need_size(state: State, forming: Forming, row: int, task_bin: int) -> float:
    size = 0.0
    for k in range(state.n_abilities[row]):
        size += state.alloc.capacity[row, k, task_bin] * forming.size_per_unit[row, k]
    return size


# The candidates for the forming team


@kernel
def prepare_members(params: Params, state: State, forming: Forming, row: int) -> float:
    """Write the scratch arrays that `describe_member` reads, and return its argument `best_pair_cost`."""
    estimate(params, state, forming, row, forming.task_bin[row], -np.inf)
    return find_partners(params, state, forming, row)


@kernel
def describe_member(
    params: Params, state: State, forming: Forming, row: int, entity: int, best_pair_cost: float, features: FloatArray
) -> None:
    """Write the features of an entity that may join the forming team, after `prepare_members`."""
    task_bin = forming.task_bin[row]
    _describe_fit(state, forming, row, entity, task_bin, features)

    time_unit = TIME_UNIT * params.horizon
    travel = travel_time(params, state, row, entity, task_bin)
    features[TRAVEL] = 2.0 * min(travel / time_unit, 4.0)
    features[DELAY] = 2.0 * clip((travel - forming.travel[row]) / time_unit, 0.0, 4.0)

    features[HAS_PARTNER] = forming.pair_cost[row, entity] != NO_PARTNER
    if best_pair_cost != NO_PARTNER:
        regret = (forming.pair_cost[row, entity] - best_pair_cost) / forming.mean_cost[row, task_bin]
        features[PARTNER_REGRET] = min(4.0 * regret, 2.0)


@kernel
def _describe_fit(state: State, forming: Forming, row: int, entity: int, task_bin: int, features: FloatArray) -> None:
    """Write the features that compare the entity's abilities and cost with what the team lacks."""
    n_abilities = state.n_abilities[row]
    own_size = 0.0
    supply = 0.0
    complement = 0.0
    total_lacking = 0.0
    squares_before = 0.0
    squares_after = 0.0
    for k in range(n_abilities):
        unit = forming.size_per_unit[row, k]
        wanted = lacking(state, row, task_bin, k) * unit
        offered = state.alloc.demand[row, entity, 0, k] * unit
        given = min(offered, wanted)

        own_size += offered
        supply += given
        complement += (wanted - forming.supplied[row, k] * unit) * given
        total_lacking += wanted
        squares_before += wanted**2
        squares_after += (wanted - given) ** 2

    # Money is in mean costs.
    mean_cost = forming.mean_cost[row, task_bin]
    cost = service_cost(state, row, entity, task_bin) / mean_cost + 1e-6
    price = forming.fleet_price[row, task_bin] / mean_cost
    weighted_supply = usefulness(state, forming, row, entity, task_bin) * total_lacking / squares_before
    features[COST] = min(cost, 4.0) - 1.0
    features[YIELD] = _scale_yield(price * supply / cost)
    features[WEIGHTED_YIELD] = _scale_yield(price * weighted_supply / cost)
    features[FULL_YIELD] = _scale_yield(price * own_size / cost)
    features[LOSS] = clip(3.0 * (cost - price * supply), -3.0, 4.0)

    spread_before = np.sqrt(max(n_abilities * squares_before - total_lacking**2, 0.0))
    spread_after = np.sqrt(max(n_abilities * squares_after - (total_lacking - supply) ** 2, 0.0))
    features[SUPPLY] = min(supply, 4.0) - 1.0
    features[WASTE] = 2.0 * min(own_size - supply, 2.0)
    features[COMPLETES] = squares_after == 0.0
    features[IMBALANCE] = clip(2.0 * (spread_after - spread_before), -3.0, 3.0)
    features[COMPLEMENTS] = clip(3.0 * complement / cost, -3.0, 3.0)


@kernel
def _scale_yield(worth_per_cost: float) -> float:
    return 3.0 * (min(worth_per_cost, 2.0) - 1.0)
