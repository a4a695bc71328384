"""The observation with `action="entity"`: features of the entities, the task slots and the mission.

In the `Observation`, `slots` describes the entities, followed by one entry for "no entity", and `bins` describes the
task slots, followed by one entry for waiting.

- Abilities are fractions of the unmet need, costs and values are normalised by the mission's mean task value, and times
  are in tenths of the horizon.
- Neither the number of features nor their scale depends on the number of entities, slots or abilities.
- Features are computed on demand; only the cover costs are cached in the state.

The helpers are merged into one kernel. Each call that passes the state costs a microsecond, because hundreds of
pointers and lengths go on the stack, and a separate function is compiled twice: on its own and inside its caller.
"""

import numpy as np

from allocenv.core import FeatureNames, FloatArray, Observation
from allocenv.core.resource_state import UNPLACED
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.columns import TIME_UNIT, Columns, log_ratio, to_signed_unit, to_unit, unit_ratio
from allocenv.problems.task.model import next_event, service_cost, travel_time
from allocenv.problems.task.observation.measures import LARGE_TEAM_SIZE, contribution, cost_per_value, unmet_fraction
from allocenv.problems.task.observation.placements import PLACEMENT_FEATURES
from allocenv.problems.task.rules import Rules
from allocenv.problems.task.state import CLOSED, EMPTY, EPSILON, OPEN, State
from allocenv.problems.task.teams.cover import slot_cover_cost
from allocenv.problems.task.teams.simplex import Workspace

_entity = Columns()
IS_FREE = _entity.add("is free")
IN_OPEN_TEAM = _entity.add("is in a forming team")
IN_CLOSED_TEAM = _entity.add("is in a team that has left")
IS_BLOCKED = _entity.add("owns an open task, and so cannot serve")
BUSY_TIME = _entity.add("time until its task is done (up to 2), / 2")
RELATIVE_COST = _entity.add("cost / mean cost in the fleet (up to 4), / 4")
COST = _entity.add("cost (up to 1)")
RELATIVE_ABILITY = _entity.add("total ability / mean in the fleet (up to 4), / 4")
EFFICIENCY = _entity.add("log2 of its ability per cost, relative to the fleet's (-3 to 3), / 3")
SPECIALISATION = _entity.add("its largest ability, as a fraction of their sum")
MAX_CONTRIBUTION = _entity.add("largest fraction of an open task's unmet need that it covers")
MEAN_CONTRIBUTION = _entity.add("mean of that fraction over the tasks that it helps")
MAX_VALUE_PER_COST = _entity.add("log2 of the best contributed value per cost (-4 to 4), / 4")
MIN_TRAVEL = _entity.add("shortest travel time to a task that it helps (up to 2), / 2")
TRAVEL_TO_BEST = _entity.add("travel time to the task that it helps most (up to 2), / 2")
IS_NO_ENTITY = _entity.add("is the entry for no entity")

_task = Columns()
IS_OPEN = _task.add("is open")
IS_CLOSED = _task.add("its team has left")
IS_EMPTY = _task.add("is empty")
IS_WAITING = _task.add("is the entry for waiting")
VALUE = _task.add("value (up to 4), / 4")
VALUE_LEFT = _task.add("value, as a fraction of the initial value")
GRACE_LEFT = _task.add("time until the value starts to decay (-1 to 1)")
MEAN_LACKING = _task.add("unmet fraction of the need, mean over abilities")
MAX_LACKING = _task.add("unmet fraction of the need, maximum over abilities")
SCARCITY = _task.add("unmet need / total ability of the free entities, maximum over abilities (up to 2), / 2")
AGE = _task.add("age (up to 2), / 2")
TEAM_SIZE = _task.add("members / 16 (up to 1)")
TEAM_COST = _task.add("team cost / value (up to 2), / 2")
FLEET_COVER = _task.add("cover cost with the whole fleet / value (up to 2), / 2")
FREE_COVER = _task.add("cover cost with the free entities / value (up to 2), / 2")
COVER_RATIO = _task.add("cover cost with the whole fleet / cover cost with the free entities")
BEST_NET = _task.add("value - cover cost with the free entities (-4 to 4), / 4")
TIME_TO_FINISH = _task.add("time until it is done (up to 2), / 2")
MIN_FREE_TRAVEL = _task.add("travel time of the nearest free entity (up to 2), / 2")
MEAN_FREE_TRAVEL = _task.add("mean travel time of the free entities (up to 2), / 2")
WORK = _task.add("working time (up to 2), / 2")

_context = Columns()
TIME_LEFT = _context.add("time left, as a fraction of the horizon")
ELAPSED = _context.add("duration of the last action (up to 2), / 2")
TIME_TO_EVENT = _context.add("time until the next event (up to 2), / 2")
QUEUED_FRACTION = _context.add("fraction of the tasks that have not been opened")
DONE_FRACTION = _context.add("fraction of the tasks that are done")
FREE_FRACTION = _context.add("fraction of the entities that are free")
FREE_COST_FRACTION = _context.add("cost of the free entities, as a fraction of the fleet's")
OPEN_FRACTION = _context.add("fraction of the slots that are open")
CLOSED_FRACTION = _context.add("fraction of the slots whose team has left")
N_ENTITIES = _context.add("log2 of the number of entities, / 10")
N_SLOTS = _context.add("log2 of the number of slots, / 10")
N_TASKS = _context.add("log2 of the number of tasks, / 10")
N_ABILITIES = _context.add("number of abilities / 8")
MAX_COVER_RATIO = _context.add("cover cost with the whole fleet / with the free entities, maximum over tasks")
STEPS_LEFT = _context.add("steps left / 1000 (up to 1)")

FEATURE_NAMES = FeatureNames(_entity.descriptions, _task.descriptions, _context.descriptions, PLACEMENT_FEATURES)


@kernel
def observe(rules: Rules, state: State, lp: Workspace, out: Observation, lo: int, hi: int) -> None:
    """Write the observation into `out`, which starts as `Observation.zeros`."""
    no_entity = state.cost.shape[1]
    wait = state.phase.shape[1]

    for row in range(lo, hi):
        n_entities = state.n_entities[row]
        mean_cost = 0.0
        mean_ability = 0.0
        for entity in range(n_entities):
            mean_cost += state.cost[row, entity] / n_entities
            mean_ability += _total_ability(state, row, entity) / n_entities

        for entity in range(n_entities):
            features = out.slots[row, entity]
            _describe_status(rules, state, row, entity, features)
            _describe_abilities(state, row, entity, mean_cost, mean_ability, features)
            _describe_opportunities(rules, state, row, entity, features)
            out.slot_bin[row, entity] = state.alloc.bin_of[row, entity]
            out.slot_mask[row, entity] = features[MAX_CONTRIBUTION] > 0.0
        out.slots[row, no_entity, IS_NO_ENTITY] = 1.0
        out.slot_mask[row, no_entity] = True

        for slot in range(state.n_slots[row]):
            features = out.bins[row, slot]
            if state.phase[row, slot] == EMPTY:
                features[IS_EMPTY] = 1.0
                continue

            _describe_task(rules, state, row, slot, features)
            if state.phase[row, slot] == OPEN:
                _describe_supply(rules, state, row, slot, out.slots[row], features)
                _describe_covers(state, lp, row, slot, features)
        out.bins[row, wait, IS_WAITING] = 1.0

        _describe_mission(rules, state, row, out)


# Entities


@kernel
def _total_ability(state: State, row: int, entity: int) -> float:
    total = 0.0
    for k in range(state.n_abilities[row]):
        total += state.alloc.demand[row, entity, 0, k]
    return total


@kernel
def _describe_status(rules: Rules, state: State, row: int, entity: int, features: FloatArray) -> None:
    """Write whether the entity is free, and if not, why and for how long."""
    time_unit = TIME_UNIT * rules.horizon
    is_blocked = state.n_owned_tasks[row, entity] > 0
    features[IS_BLOCKED] = is_blocked

    slot = as_index(state.alloc.bin_of[row, entity])
    if slot == UNPLACED:
        features[IS_FREE] = not is_blocked
    elif state.phase[row, slot] == CLOSED:
        features[IN_CLOSED_TEAM] = 1.0
        features[BUSY_TIME] = to_unit((state.finish_time[row, slot] - state.now[row]) / time_unit, 2.0)
    else:
        features[IN_OPEN_TEAM] = 1.0


@kernel
def _describe_abilities(
    state: State, row: int, entity: int, mean_cost: float, mean_ability: float, features: FloatArray
) -> None:
    """Write the entity's cost and abilities relative to the fleet means."""
    cost = state.cost[row, entity]
    ability = _total_ability(state, row, entity)

    features[RELATIVE_ABILITY] = to_unit(ability / max(mean_ability, EPSILON), 4.0)
    features[COST] = to_unit(cost / state.reward_scale[row], 1.0)
    if mean_cost > 0.0:
        features[RELATIVE_COST] = to_unit(cost / mean_cost, 4.0)
        features[EFFICIENCY] = log_ratio(ability * mean_cost, mean_ability * cost, 3.0)

    if ability > 0.0:
        max_ability = 0
        for k in range(state.n_abilities[row]):
            max_ability = max(max_ability, state.alloc.demand[row, entity, 0, k])
        features[SPECIALISATION] = max_ability / ability


@kernel
def _describe_opportunities(rules: Rules, state: State, row: int, entity: int, features: FloatArray) -> None:
    """Write what the entity could do for the open tasks. This reads the feature IS_FREE."""
    features[MAX_VALUE_PER_COST] = -1.0
    features[MIN_TRAVEL] = 1.0
    features[TRAVEL_TO_BEST] = 1.0
    if features[IS_FREE] == 0.0:
        return

    time_unit = TIME_UNIT * rules.horizon
    n_helped = 0
    total_fraction = 0.0
    for slot in range(state.n_slots[row]):
        if state.phase[row, slot] != OPEN:
            continue
        fraction = contribution(state, row, entity, slot)
        if fraction == 0.0:
            continue
        n_helped += 1
        total_fraction += fraction

        travel = to_unit(travel_time(rules, state, row, entity, slot) / time_unit, 2.0)
        features[MIN_TRAVEL] = min(features[MIN_TRAVEL], travel)
        if fraction > features[MAX_CONTRIBUTION]:
            features[MAX_CONTRIBUTION] = fraction
            features[TRAVEL_TO_BEST] = travel

        value_per_cost = log_ratio(fraction * state.slot_value[row, slot], service_cost(state, row, entity, slot), 4.0)
        features[MAX_VALUE_PER_COST] = max(features[MAX_VALUE_PER_COST], value_per_cost)

    if n_helped > 0:
        features[MEAN_CONTRIBUTION] = total_fraction / n_helped


# Task slots


@kernel
def _describe_task(rules: Rules, state: State, row: int, slot: int, features: FloatArray) -> None:
    """Write the features that open and closed slots have in common."""
    task = state.slot_task[row, slot]
    value = state.slot_value[row, slot]
    features[VALUE_LEFT] = unit_ratio(value, state.task_value[row, task])
    features[TEAM_SIZE] = min(state.alloc.n_held[row, slot] / LARGE_TEAM_SIZE, 1.0)
    features[VALUE] = to_unit(value / state.reward_scale[row], 4.0)
    if value > 0.0:
        features[TEAM_COST] = to_unit(state.team_cost[row, slot] / value, 2.0)

    now = state.now[row]
    time_unit = TIME_UNIT * rules.horizon
    grace_left = (state.decay_start[row, slot] - now) / time_unit
    features[GRACE_LEFT] = to_signed_unit(grace_left, 1.0) if rules.decay < 1.0 else 1.0
    features[AGE] = to_unit((now - state.opened_at[row, slot]) / time_unit, 2.0)
    features[WORK] = to_unit(state.task_work[row, task] / time_unit, 2.0)

    if state.phase[row, slot] == CLOSED:
        features[IS_CLOSED] = 1.0
        features[TIME_TO_FINISH] = to_unit((state.finish_time[row, slot] - now) / time_unit, 2.0)
    else:
        features[IS_OPEN] = 1.0


@kernel
def _describe_supply(
    rules: Rules, state: State, row: int, slot: int, entity_features: FloatArray, features: FloatArray
) -> None:
    """Write an open task's unmet need, and the distance and total ability of the free entities."""
    n_free = 0
    min_travel = np.inf
    total_travel = 0.0
    for entity in range(state.n_entities[row]):
        if entity_features[entity, IS_FREE] > 0.0:
            travel = travel_time(rules, state, row, entity, slot)
            n_free += 1
            min_travel = min(min_travel, travel)
            total_travel += travel

    time_unit = TIME_UNIT * rules.horizon
    features[MIN_FREE_TRAVEL] = to_unit(min_travel / time_unit, 2.0)
    features[MEAN_FREE_TRAVEL] = to_unit(total_travel / (n_free * time_unit), 2.0) if n_free > 0 else 1.0

    features[MEAN_LACKING] = unmet_fraction(state, row, slot)
    for k in range(state.n_abilities[row]):
        need = state.alloc.capacity[row, k, slot]
        lacking = need - state.alloc.used[row, k, slot]
        if lacking <= 0:
            continue
        features[MAX_LACKING] = max(features[MAX_LACKING], lacking / need)

        free_ability = 0.0
        for entity in range(state.n_entities[row]):
            if entity_features[entity, IS_FREE] > 0.0:
                free_ability += state.alloc.demand[row, entity, 0, k]
        scarcity = to_unit(lacking / free_ability, 2.0) if free_ability > 0.0 else 1.0
        features[SCARCITY] = max(features[SCARCITY], scarcity)


@kernel
def _describe_covers(state: State, lp: Workspace, row: int, slot: int, features: FloatArray) -> None:
    """Write the cover costs of an open task."""
    value = state.slot_value[row, slot]
    fleet_cover = slot_cover_cost(state, lp, row, slot, False)
    free_cover = slot_cover_cost(state, lp, row, slot, True)

    features[FLEET_COVER] = cost_per_value(fleet_cover, value)
    features[FREE_COVER] = cost_per_value(free_cover, value)
    features[COVER_RATIO] = unit_ratio(fleet_cover, free_cover)
    features[BEST_NET] = to_signed_unit((value - free_cover) / state.reward_scale[row], 4.0)


# The mission


@kernel
def _describe_mission(rules: Rules, state: State, row: int, out: Observation) -> None:
    """Write the context. This reads the features of the entities and the task slots."""
    n_free = 0
    free_cost = 0.0
    fleet_cost = 0.0
    for entity in range(state.n_entities[row]):
        fleet_cost += state.cost[row, entity]
        if out.slots[row, entity, IS_FREE] > 0.0:
            n_free += 1
            free_cost += state.cost[row, entity]

    n_open = 0
    n_closed = 0
    max_cover_ratio = 0.0
    for slot in range(state.n_slots[row]):
        n_open += state.phase[row, slot] == OPEN
        n_closed += state.phase[row, slot] == CLOSED
        max_cover_ratio = max(max_cover_ratio, out.bins[row, slot, COVER_RATIO])

    context = out.context[row]
    now = state.now[row]
    time_unit = TIME_UNIT * rules.horizon
    context[TIME_LEFT] = max(rules.horizon - now, 0.0) / rules.horizon
    context[ELAPSED] = to_unit(state.elapsed[row] / time_unit, 2.0)
    context[TIME_TO_EVENT] = to_unit((next_event(rules, state, row) - now) / time_unit, 2.0)
    context[STEPS_LEFT] = to_unit(state.steps_left[row] / 1000.0, 1.0)

    n_tasks = state.n_tasks[row]
    context[QUEUED_FRACTION] = (n_tasks - state.next_task[row]) / n_tasks
    context[DONE_FRACTION] = state.n_done[row] / n_tasks
    context[FREE_FRACTION] = n_free / state.n_entities[row]
    context[FREE_COST_FRACTION] = free_cost / fleet_cost if fleet_cost > 0.0 else 0.0
    context[OPEN_FRACTION] = n_open / state.n_slots[row]
    context[CLOSED_FRACTION] = n_closed / state.n_slots[row]
    context[MAX_COVER_RATIO] = max_cover_ratio

    context[N_ENTITIES] = np.log2(state.n_entities[row]) / 10.0
    context[N_SLOTS] = np.log2(state.n_slots[row]) / 10.0
    context[N_TASKS] = np.log2(n_tasks) / 10.0
    context[N_ABILITIES] = state.n_abilities[row] / 8.0
