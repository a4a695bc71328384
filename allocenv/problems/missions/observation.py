"""The observation of `missions`: slots are the tasks, the only bin is the fleet, and placements are the teams.

Times are measured in half the mission's mean time per task, which is its mean work plus its mean travel time. Times and
counts x are then squashed to x / (1 + |x| / 4). So the features depend neither on the unit of time nor on the size of
the mission. Tasks that are served, or that no team can serve in time, have rows of zeros.

A team is also described by what it leaves behind: whether other entities could serve its task later at little cost,
whether others will be free nearby when it finishes, and what else its members could do now.

Axes: B rows, M entities, V proposed teams, P features of a team.
"""

import numpy as np

from allocenv.core import BoolArray, FeatureNames, FloatArray, IntArray, Observation
from allocenv.core.observation import FeatureTable
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.model import (
    EARLIEST,
    N_TEAMS,
    expected_end,
    is_blocked,
    is_ready,
    is_served,
    measure_team,
    propose_teams,
    team_cost,
)
from allocenv.problems.missions.state import State

FLEET_BIN = 0
SQUASH_LIMIT = 4.0
TIME_UNIT = 0.5  # as a fraction of the mean time per task
LONG_TIME = 4.0  # times that span much of a mission are divided by this as well
TYPICAL_TEAM = 3.0  # sums over a team are divided by this
MIN_TEAM_TIME = 0.1  # keeps a value per time finite
NEARBY = 2.0 / 3.0  # the travel time at which an entity stops counting as near a task
IN_STEP = 1.4  # the travel time plus difference in time at which an entity stops counting as in step with a team
START_WEIGHT = 0.3  # how much a later start adds to a team's waste
MAX_REGRET = 2.0
SPARE_MEMBER_PENALTY = 0.15  # as a travel time, for each member that a team's next task does not need
MISSING_MEMBER_PENALTY = 0.4  # and for each further one that it needs

# The features of a team. They describe the earliest team of each task, and each proposed team of the chosen task.
_team = FeatureTable()
DELAY = _team.add("start - the earliest start of any task")
TOTAL_WAITING = _team.add("total waiting time of the members, / 3")
TOTAL_TRAVEL = _team.add("total travel time of the members, / 3")
MEAN_WAITING = _team.add("mean waiting time of the members")
MEAN_TRAVEL = _team.add("mean travel time of the members")
TEAM_SIZE = _team.add("number of members, / 3")
TEAM_WORK = _team.add("work times the number of members, / 3")
WAY_HOME = _team.add("longest journey home of a member; 0 if entities need not return")
OVERRUN = _team.add("time at which the members could be home - expected end of the mission, / 4")
TIGHTNESS = _team.add("1 / (1 + how much later the team could start, / 4); 0 without a deadline or end of shift")
AT_RISK = _team.add("that tightness times the task's relative value, per time that the team travels and works")
PRICE = _team.add("cost of the members, converted into time as in the objective")
SURPLUS = _team.add("fraction of the members' abilities that the task does not need")
FREED_TOGETHER = _team.add("number of other entities that become free near the task's end, / 3")
NEAREST_SUBSTITUTE = _team.add("travel time of the nearest substitute: another entity with a skill that the task needs")
SUBSTITUTES_NEARBY = _team.add("number of substitutes near the task, per member")
OTHERS_IN_STEP = _team.add("number of other entities that become free near the task in both place and time, / 2")
N_ORIGINS = _team.add("number of places that the members come from, / 2")
LEFT_BEHIND = _team.add("number of other entities that stay behind at these places, / 3")

_task = FeatureTable()
_task.add(*(f"earliest team: {description}" for description in _team.descriptions))
IS_READY = _task.add("can be served next")
IS_BLOCKED = _task.add("waits for a predecessor")
WORK = _task.add("work")
VALUE = _task.add("value / mean value")
URGENCY = _task.add("value / largest value, mapped to [0.1, 1]")
N_SUCCESSORS = _task.add("number of tasks that come directly after it")
SKILL_LOAD = _task.add("remaining work per unit of its busiest skill, / that of the mission's busiest skill")
NEAREST_TASK = _task.add("travel time to the nearest other task that is ready")
SECOND_NEAREST_TASK = _task.add("travel time to the second nearest one")
NEAREST_SAME_SIZE = _task.add("travel time to the nearest one with a team of the same size")
MEAN_DISTANCE = _task.add("mean travel time to the other tasks that are ready")
PROGRESS = _task.add("fraction of the mission's tasks that are served, mapped to [-1, 1]")
RELATIVE_WORK = _task.add("work / that of the longest task that is ready")
REGRET = _task.add("mean over the members of: waste in their best other team - waste in this one (-2 to 2)")
MEMBER_DEMAND = _task.add("mean fraction of the ready tasks whose earliest team a member is in, x 3")
DEMAND_NEARBY = _task.add("number of entities that the ready tasks near it need, / 5")
NEXT_TASK = _task.add("travel time to the best next task for its team, plus a penalty for splitting or needing more")

_placement = FeatureTable()
_placement.add(*_team.descriptions)
EXTRA_DELAY = _placement.add("start - start of the earliest team")
EXTRA_WAITING = _placement.add("total waiting time - that of the earliest team")
EXTRA_TRAVEL = _placement.add("total travel time - that of the earliest team")
EXTRA_COST = _placement.add("start + price + travel, weighted as in the objective, - that of the earliest team")
TEAM_KIND = _placement.add(
    "is the earliest team", "is the balanced team", "is the nearest team", "is the cheapest team"
)

_fleet = FeatureTable()
IS_FLEET = _fleet.add("1")
FIRST_FREE = _fleet.add("earliest start of any task - time at which the first entity is free")
MEAN_FREE = _fleet.add("mean time at which the entities are free - earliest start of any task")
LAST_FREE = _fleet.add("time at which the last entity is free - earliest start of any task")
IDLE_FRACTION = _fleet.add("fraction of the entities that are free before the earliest start of any task")

_context = FeatureTable()
SERVED_FRACTION = _context.add("fraction of the tasks that are served")
TASKS_LEFT = _context.add("number of tasks that are ready, / 10")
TASKS_PER_ENTITY = _context.add("number of tasks that are ready, per entity")
TIME_LEFT = _context.add("expected end of the mission - earliest start of any task, / 4")
N_ENTITIES = _context.add("number of entities, / 10")
HAS_DEADLINES = _context.add("the mission has deadlines, a horizon or shifts that end")
TRAVEL_WEIGHT = _context.add("weight of the mean travel time per entity in the objective (up to 1)")

FEATURE_NAMES = FeatureNames(_task.descriptions, _fleet.descriptions, _context.descriptions, _placement.descriptions)


@kernel
def squash(value: float) -> float:
    """Map any number, even an infinite one, into [-SQUASH_LIMIT, SQUASH_LIMIT]. Small numbers change little."""
    if value == np.inf:
        return SQUASH_LIMIT
    return value / (1.0 + abs(value) / SQUASH_LIMIT)


@kernel
def time_unit(state: State, row: int) -> float:
    """Return the time that is observed as 1."""
    unit: float = TIME_UNIT * state.mission.task_time[row]
    return unit


@kernel
def tightness(slack: float) -> float:
    """Map a slack, in time units, from [0, inf] to [1, 0]."""
    return 1.0 / (1.0 + slack / LONG_TIME)


@kernel
def value_at_risk(state: State, row: int, task: int, size: int, travel: float, slack: float) -> float:
    """Return the task's value per time that it takes a team, times the tightness of its deadline."""
    unit = time_unit(state, row)
    team_time = (size * state.mission.duration[row, task] + travel) / unit
    value_per_time: float = state.mission.unserved_penalty[row, task] / (MIN_TEAM_TIME + team_time)
    return value_per_time * tightness(slack / unit)


@kernel
def observe(state: State, out: Observation, lo: int, hi: int) -> None:
    """Write the observation into `out`, which starts as `Observation.zeros`."""
    proposals = state.proposals

    for row in range(lo, hi):
        out.bins[row, FLEET_BIN, IS_FLEET] = 1.0
        if proposals.n_ready[row] == 0:
            out.slot_mask[row, 0] = True  # the action that ends the episode
            continue

        end = expected_end(state, row)
        max_load = _update_skill_loads(state, row)
        longest_work = _update_uses(state, row)
        for task in range(state.mission.n_tasks[row]):
            features = out.slots[row, task]
            if is_ready(state, row, task):
                out.slot_mask[row, task] = True
                features[IS_READY] = 1.0
                _describe_team(
                    state, row, task, proposals.members[row, task], proposals.start[row, task], end, features
                )
                _describe_other_uses(state, row, task, longest_work, features)
            elif is_blocked(state, row, task):
                features[IS_BLOCKED] = 1.0
            else:
                continue

            out.slot_bin[row, task] = FLEET_BIN
            _describe_task(state, row, task, max_load, features)
            _describe_surroundings(state, row, task, features)

        _describe_fleet(state, row, out.bins[row, FLEET_BIN])
        _describe_mission(state, row, end, out.context[row])


@kernel
def placement_features(state: State, tasks: IntArray, out: FloatArray, lo: int, hi: int) -> None:
    """Write the features, [B, V, P], of the teams proposed for each row's chosen task, [B]. `out` starts as zeros."""
    for row in range(lo, hi):
        task = as_index(tasks[row])
        propose_teams(state, row, task)
        unit = time_unit(state, row)
        end = expected_end(state, row)
        earliest_cost = team_cost(state, row, task, as_index(EARLIEST))

        for team in range(N_TEAMS):
            start = state.scratch.team_start[row, team]
            if start == np.inf:
                continue

            is_member = state.scratch.team_members[row, team]
            features = out[row, team]
            _describe_team(state, row, task, is_member, start, end, features)

            _, waiting, travel, _, _ = measure_team(state, row, task, is_member, start)
            features[EXTRA_DELAY] = squash((start - state.scratch.team_start[row, EARLIEST]) / unit)
            features[EXTRA_WAITING] = squash((waiting - state.proposals.waiting[row, task]) / unit)
            features[EXTRA_TRAVEL] = squash((travel - state.proposals.travel[row, task]) / unit)
            features[EXTRA_COST] = squash((team_cost(state, row, task, team) - earliest_cost) / unit)
            features[TEAM_KIND + team] = 1.0


@kernel
def _describe_team(
    state: State, row: int, task: int, is_member: BoolArray, start: float, mission_end: float, features: FloatArray
) -> None:
    """Write the features of a team, [M]. `mission_end` is the expected end."""
    mission = state.mission
    unit = time_unit(state, row)
    work = mission.duration[row, task]
    size, waiting, travel, way_home, slack = measure_team(state, row, task, is_member, start)

    features[DELAY] = squash((start - state.proposals.first_start[row]) / unit)
    features[TOTAL_WAITING] = squash(waiting / (TYPICAL_TEAM * unit))
    features[TOTAL_TRAVEL] = squash(travel / (TYPICAL_TEAM * unit))
    features[MEAN_WAITING] = squash(waiting / (size * unit))
    features[MEAN_TRAVEL] = squash(travel / (size * unit))
    features[TEAM_SIZE] = squash(size / TYPICAL_TEAM)
    features[TEAM_WORK] = squash(size * work / (TYPICAL_TEAM * unit))
    features[WAY_HOME] = squash(way_home / unit)
    features[OVERRUN] = squash((start + work + way_home - mission_end) / (LONG_TIME * unit))
    features[TIGHTNESS] = tightness(slack / unit)
    features[AT_RISK] = squash(value_at_risk(state, row, task, size, travel, slack))

    price = 0.0
    total_ability = 0
    for entity in range(mission.n_entities[row]):
        if is_member[entity]:
            price += mission.price[row, entity]
            for skill in range(mission.n_skills[row]):
                total_ability += mission.ability[row, entity, skill]

    total_need = 0
    for skill in range(mission.n_skills[row]):
        total_need += mission.need[row, task, skill]

    features[PRICE] = squash(price / unit)
    features[SURPLUS] = 1.0 - total_need / total_ability
    _describe_others(state, row, task, is_member, size, start + work, features)
    _describe_origins(state, row, is_member, features)


@kernel
def _describe_origins(state: State, row: int, is_member: BoolArray, features: FloatArray) -> None:
    """Write how many groups of entities a team, [M], merges, and how much of them it leaves behind."""
    alloc = state.alloc
    n_origins = 0.0
    n_left_behind = 0.0

    for entity in range(state.mission.n_entities[row]):
        if not is_member[entity]:
            continue

        place = alloc.bin_of[row, entity]
        n_leaving = 0
        neighbour = as_index(alloc.first_held[row, place])
        while neighbour != NO_ITEM:
            n_leaving += is_member[neighbour]
            neighbour = as_index(alloc.next_held[row, neighbour])

        # The members that leave a place share it, so that it counts once.
        n_origins += 1.0 / n_leaving
        n_left_behind += (alloc.n_held[row, place] - n_leaving) / n_leaving

    features[N_ORIGINS] = squash(n_origins / 2.0)
    features[LEFT_BEHIND] = squash(n_left_behind / TYPICAL_TEAM)


@kernel
def _describe_others(
    state: State, row: int, task: int, is_member: BoolArray, size: int, task_end: float, features: FloatArray
) -> None:
    """Write how near the entities outside a team, [M], are to its task. Those further off count for less."""
    mission = state.mission
    per_time_unit = 1.0 / time_unit(state, row)
    n_freed_together = 0.0
    n_in_step = 0.0
    n_substitutes_nearby = 0.0
    nearest_substitute = np.inf

    for entity in range(mission.n_entities[row]):
        if is_member[entity]:
            continue

        travel = mission.travel[row, state.alloc.bin_of[row, entity], task] * per_time_unit
        gap = abs(state.schedule.free_at[row, entity] - task_end) * per_time_unit
        n_freed_together += max(0.0, 1.0 - gap)
        n_in_step += max(0.0, 1.0 - (travel + gap) / IN_STEP)

        if _has_needed_skill(state, row, entity, task):
            n_substitutes_nearby += max(0.0, 1.0 - travel / NEARBY)
            nearest_substitute = min(nearest_substitute, travel)

    features[FREED_TOGETHER] = squash(n_freed_together / TYPICAL_TEAM)
    features[OTHERS_IN_STEP] = squash(n_in_step / 2.0)
    features[SUBSTITUTES_NEARBY] = squash(n_substitutes_nearby / size)
    features[NEAREST_SUBSTITUTE] = squash(nearest_substitute)


@kernel
def _has_needed_skill(state: State, row: int, entity: int, task: int) -> bool:
    has_skill = False
    for skill in range(state.mission.n_skills[row]):
        has_skill |= state.mission.ability[row, entity, skill] * state.mission.need[row, task, skill] > 0
    return has_skill


@kernel
def _waste(state: State, row: int, task: int) -> float:
    """Return the mean waiting and travel time of a ready task's earliest team, plus a part of its start time."""
    proposals = state.proposals
    idle_time = (proposals.waiting[row, task] + proposals.travel[row, task]) / proposals.size[row, task]
    waste: float = (idle_time + START_WEIGHT * proposals.start[row, task]) / time_unit(state, row)
    return waste


@kernel
def _update_uses(state: State, row: int) -> float:
    """Write the uses of each entity to `scratch`, and return the longest work of a task that is ready."""
    scratch = state.scratch
    n_entities = state.mission.n_entities[row]
    for entity in range(n_entities):
        scratch.n_uses[row, entity] = 0
        scratch.least_waste[row, entity] = np.inf
        scratch.second_least_waste[row, entity] = np.inf

    longest_work = 0.0
    for task in range(state.mission.n_tasks[row]):
        if not is_ready(state, row, task):
            continue

        longest_work = max(longest_work, state.mission.duration[row, task])
        waste = _waste(state, row, task)
        for entity in range(n_entities):
            if not state.proposals.members[row, task, entity]:
                continue

            scratch.n_uses[row, entity] += 1
            if waste < scratch.least_waste[row, entity]:
                scratch.second_least_waste[row, entity] = scratch.least_waste[row, entity]
                scratch.least_waste[row, entity] = waste
                scratch.best_use[row, entity] = task
            else:
                scratch.second_least_waste[row, entity] = min(scratch.second_least_waste[row, entity], waste)
    return longest_work


@kernel
def _describe_other_uses(state: State, row: int, task: int, longest_work: float, features: FloatArray) -> None:
    """Write how a ready task compares with the others that its earliest team's members could serve instead."""
    scratch = state.scratch
    waste = _waste(state, row, task)
    total_regret = 0.0
    total_uses = 0

    for entity in range(state.mission.n_entities[row]):
        if state.proposals.members[row, task, entity]:
            is_best_use = scratch.best_use[row, entity] == task
            other_waste = scratch.second_least_waste[row, entity] if is_best_use else scratch.least_waste[row, entity]
            total_regret += min(max(other_waste - waste, -MAX_REGRET), MAX_REGRET)
            total_uses += scratch.n_uses[row, entity]

    size = state.proposals.size[row, task]
    features[REGRET] = total_regret / size
    features[MEMBER_DEMAND] = TYPICAL_TEAM * total_uses / (size * state.proposals.n_ready[row])
    if longest_work > 0.0:
        features[RELATIVE_WORK] = state.mission.duration[row, task] / longest_work


@kernel
def _update_skill_loads(state: State, row: int) -> float:
    """Write `scratch.skill_load`, and return its maximum."""
    mission = state.mission
    max_load = 0.0

    for skill in range(mission.n_skills[row]):
        supply = 0
        for entity in range(mission.n_entities[row]):
            supply += mission.ability[row, entity, skill]

        demand = 0.0
        for task in range(mission.n_tasks[row]):
            if not is_served(state, row, task):
                demand += mission.need[row, task, skill] * (mission.duration[row, task] + time_unit(state, row))

        load = demand / supply if supply > 0 else 0.0
        state.scratch.skill_load[row, skill] = load
        max_load = max(max_load, load)
    return max_load


@kernel
def _describe_task(state: State, row: int, task: int, max_load: float, features: FloatArray) -> None:
    """Write the features that depend neither on a team nor on where the other tasks are."""
    mission = state.mission
    features[WORK] = squash(mission.duration[row, task] / time_unit(state, row))
    features[VALUE] = squash(mission.unserved_penalty[row, task])
    features[PROGRESS] = 2.0 * state.schedule.n_served[row] / mission.n_tasks[row] - 1.0
    features[URGENCY] = mission.urgency[row, task]
    features[N_SUCCESSORS] = squash(mission.n_successors[row, task])

    for skill in range(mission.n_skills[row]):
        if mission.need[row, task, skill] > 0:
            features[SKILL_LOAD] = max(features[SKILL_LOAD], state.scratch.skill_load[row, skill] / max_load)


@kernel
def _describe_surroundings(state: State, row: int, task: int, features: FloatArray) -> None:
    """Write how far the team would have to travel to its next task, and how well it would suit that task."""
    proposals = state.proposals
    per_time_unit = 1.0 / time_unit(state, row)
    nearest = np.inf
    second_nearest = np.inf
    nearest_same_size = np.inf
    best_next = np.inf
    demand_nearby = 0.0
    total_travel = 0.0
    n_reachable = 0

    for other in range(state.mission.n_tasks[row]):
        travel = state.mission.travel[row, task, other] * per_time_unit
        if other == task or travel == np.inf or proposals.start[row, other] == np.inf:
            continue

        second_nearest = min(second_nearest, max(nearest, travel))
        nearest = min(nearest, travel)
        total_travel += travel
        n_reachable += 1

        n_spare = proposals.size[row, task] - proposals.size[row, other]
        nearest_same_size = min(nearest_same_size, travel if n_spare == 0 else np.inf)
        best_next = min(best_next, travel + max(SPARE_MEMBER_PENALTY * n_spare, -MISSING_MEMBER_PENALTY * n_spare))
        demand_nearby += proposals.size[row, other] * max(0.0, 1.0 - travel)

    features[NEAREST_TASK] = squash(nearest)
    features[SECOND_NEAREST_TASK] = squash(second_nearest)
    features[NEAREST_SAME_SIZE] = squash(nearest_same_size)
    features[MEAN_DISTANCE] = squash(total_travel / max(n_reachable, 1))
    features[NEXT_TASK] = squash(best_next)
    features[DEMAND_NEARBY] = squash(demand_nearby / 5.0)


@kernel
def _describe_fleet(state: State, row: int, features: FloatArray) -> None:
    """Write when the entities become free."""
    n_entities = state.mission.n_entities[row]
    first_free = np.inf
    last_free = -np.inf
    total_free = 0.0
    n_idle = 0

    for entity in range(n_entities):
        free_in = (state.schedule.free_at[row, entity] - state.proposals.first_start[row]) / time_unit(state, row)
        first_free = min(first_free, free_in)
        last_free = max(last_free, free_in)
        total_free += free_in
        n_idle += free_in <= 0.0

    features[FIRST_FREE] = squash(-first_free)
    features[MEAN_FREE] = squash(total_free / n_entities)
    features[LAST_FREE] = squash(last_free)
    features[IDLE_FRACTION] = n_idle / n_entities


@kernel
def _describe_mission(state: State, row: int, mission_end: float, context: FloatArray) -> None:
    """Write the progress, the size and the objective of the mission. `mission_end` is the expected end."""
    mission = state.mission
    n_entities = mission.n_entities[row]
    n_ready = state.proposals.n_ready[row]

    context[SERVED_FRACTION] = state.schedule.n_served[row] / mission.n_tasks[row]
    context[TASKS_LEFT] = squash(n_ready / 10.0)
    context[TASKS_PER_ENTITY] = squash(n_ready / n_entities)
    context[TIME_LEFT] = squash((mission_end - state.proposals.first_start[row]) / (LONG_TIME * time_unit(state, row)))
    context[N_ENTITIES] = squash(n_entities / 10.0)
    context[HAS_DEADLINES] = mission.has_deadlines[row]
    context[TRAVEL_WEIGHT] = min(mission.travel_weight[row] * n_entities, 1.0)
