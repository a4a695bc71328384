"""The dynamics with `action="member"`: the agent starts a task or waits, and then adds members until the team leaves.

With T task bins and M entities, there are three kinds of action:

- (t, M) starts the task in bin t. That is legal only if the free entities could cover its need in time.
- (t, i) adds entity i to the team that is forming in bin t. The team leaves as soon as it is complete.
- (T, M) waits until the next event.

Only one team forms at a time, and the agent must complete it before it can do anything else. An agent that may abandon
a team learns to abandon every one, because its first teams lose money.
"""

from allocenv.core import BoolArray, IntArray, Outcome
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.task.members.estimates import price_task, rank_entities
from allocenv.problems.task.members.state import Forming, finish_time, is_in_reach, lacking, lacking_size, may_join
from allocenv.problems.task.model import advance, commit, is_free, travel_time, value_at
from allocenv.problems.task.params import Params
from allocenv.problems.task.reward import end_team_step, forecast, team_reward
from allocenv.problems.task.state import CLOSED, NO_BIN, OPEN, State, row_params

#: A team costs more than the fleet's price, which ignores that entities are whole and that each ability must be met.
MARKUP = 1.1


# Legal actions


@kernel
def is_legal(params: Params, state: State, forming: Forming, row: int, task_bin: int, entity: int) -> bool:
    """Return whether the action adds a member to the forming team or, if there is none, starts a task or waits."""
    if forming.task_bin[row] != NO_BIN:
        return bool(task_bin == forming.task_bin[row] and may_join(params, state, row, entity, task_bin))

    wait = state.phase.shape[1]
    no_entity = state.cost.shape[1]
    starts_task = 0 <= task_bin < wait and forming.can_start[row, task_bin]
    return bool(entity == no_entity and (starts_task or task_bin == wait))


@kernel
def placement_mask(
    shared: Params, state: State, forming: Forming, task_bins: IntArray, out: BoolArray, lo: int, hi: int
) -> None:
    """Write the legal entities, [B, M + 1], for each row's chosen task bin, [B]."""
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        for entity in range(state.cost.shape[1] + 1):
            out[row, entity] = is_legal(params, state, forming, row, as_index(task_bins[row]), entity)


def explain_illegal(params: Params, state: State, forming: Forming, row: int, task_bin: int, entity: int) -> str:
    """Return a message that describes an illegal action, and the rule that it breaks."""
    forming_bin = int(forming.task_bin[row])
    no_entity = state.cost.shape[1]
    if entity == no_entity:
        action = "wait" if task_bin == state.phase.shape[1] else f"start the task in bin {task_bin}"
    else:
        action = f"entity {entity} to task bin {task_bin}"

    if forming_bin != NO_BIN and (task_bin != forming_bin or entity == no_entity):
        reason = f"the team of task bin {forming_bin} must be completed first"
    elif entity == no_entity:
        is_open = 0 <= task_bin < state.n_bins[row] and state.phase[row, task_bin] == OPEN
        reason = "the free entities cannot cover it in time" if is_open else "no task is open there"
    elif forming_bin == NO_BIN:
        reason = "the task has not been started"
    elif not is_free(state, row, entity):
        reason = "the entity is not free"
    elif not is_in_reach(params, state, row, entity, task_bin):
        reason = "the entity would arrive too late"
    else:
        reason = "the entity has no ability that the team still lacks"
    return f"{action}: {reason}"


@kernel
def review_tasks(params: Params, state: State, forming: Forming, row: int) -> bool:
    """Price the open tasks, mark those that can be started, and return whether there is one."""
    can_start_any = False
    for task_bin in range(state.phase.shape[1]):
        forming.can_start[row, task_bin] = False
        if state.phase[row, task_bin] != OPEN:
            continue

        price_task(params, state, forming, row, task_bin)
        if not state.is_over[row] and _can_cover(params, state, forming, row, task_bin):
            forming.can_start[row, task_bin] = True
            can_start_any = True
    return can_start_any


@kernel
def _can_cover(params: Params, state: State, forming: Forming, row: int, task_bin: int) -> bool:
    """Return whether all the entities that may join the bin's team would together cover its need."""
    for k in range(state.n_abilities[row]):
        forming.supplied[row, k] = 0.0

    for entity in range(state.n_entities[row]):
        if not may_join(params, state, row, entity, task_bin):
            continue

        is_covered = True
        for k in range(state.n_abilities[row]):
            forming.supplied[row, k] += state.alloc.demand[row, entity, 0, k]
            is_covered = is_covered and forming.supplied[row, k] >= lacking(state, row, task_bin, k)
        if is_covered:
            return True
    return False


# Steps


@kernel
def step(shared: Params, state: State, forming: Forming, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
    """Apply one action in each row, then advance time until there is something to decide. See `Problem.step`."""
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        task_bin = as_index(actions[row, 0])
        entity = as_index(actions[row, 1])
        is_allowed = is_legal(params, state, forming, row, task_bin, entity)

        reward = 0.0
        if is_allowed and not state.is_over[row]:
            forecast_before = _forecast(params, state, forming, row)
            net_value = _act(params, state, forming, row, task_bin, entity)
            reward = team_reward(state, row, net_value, forecast_before, _forecast(params, state, forming, row))

        end_team_step(state, row, is_allowed, reward, out)


@kernel
def _act(params: Params, state: State, forming: Forming, row: int, task_bin: int, entity: int) -> float:
    """Apply a legal action. Return the net value that a team will earn if the action completes one, and otherwise 0."""
    net_value = 0.0
    if task_bin == state.phase.shape[1]:
        advance(params, state, row)
    elif forming.task_bin[row] == NO_BIN:
        forming.task_bin[row] = task_bin
    else:
        net_value = _add_member(params, state, forming, row, entity)

    if forming.task_bin[row] == NO_BIN:
        while not review_tasks(params, state, forming, row) and not state.is_over[row]:
            advance(params, state, row)
    return net_value


@kernel
def _add_member(params: Params, state: State, forming: Forming, row: int, entity: int) -> float:
    """Add the entity to the forming team. Return the team's net value if it is now complete, and otherwise 0."""
    task_bin = forming.task_bin[row]
    forming.travel[row] = max(forming.travel[row], travel_time(params, state, row, entity, task_bin))
    commit(params, state, row, entity, task_bin)

    if state.phase[row, task_bin] != CLOSED:
        rank_entities(state, forming, row, task_bin)
        return 0.0

    forming.task_bin[row] = NO_BIN
    forming.travel[row] = 0.0
    team_cost: float = state.team_cost[row, task_bin]
    return value_at(params, state, row, task_bin, state.finish_time[row, task_bin]) - team_cost


@kernel
def _forecast(params: Params, state: State, forming: Forming, row: int) -> float:
    """Return the net value that the forming team and the tasks without a team are expected to earn.

    The forming team counts as if it left now, and bought what it lacks at a fixed price. So each member is rewarded at
    once with the worth of what it supplies, minus its cost and the harm that its delay does.
    """
    task_bin = forming.task_bin[row]
    if task_bin == NO_BIN:
        return forecast(params, state, row, task_bin, 0.0)

    finish = finish_time(state, row, task_bin, forming.travel[row])
    remaining_cost = MARKUP * forming.fleet_price[row, task_bin] * lacking_size(state, forming, row, task_bin)
    net_value: float = value_at(params, state, row, task_bin, finish) - state.team_cost[row, task_bin] - remaining_cost
    return net_value + forecast(params, state, row, task_bin, finish)
