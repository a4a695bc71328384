"""Dynamics of multi-entity task allocation: state, legal actions and transitions. Start reading here.

Entities with abilities form teams for open tasks. A task is done once a team whose abilities add up to its need
has travelled there and worked (arXiv 2407.00496; DCMRTA, ICRA 2024). In the core's ResourceState an entity is an
item, a task slot is a bin and an ability is a resource. The inequality is reversed: `capacity` is the need of the
slot's task, `used` is the sum of its team's abilities, and a team is complete when `used >= capacity`.

Committing an entity takes no time; waiting advances time to the next event. A slot is EMPTY, OPEN (its team is
forming) or CLOSED (its team is complete: it travels and works, and cannot be recalled). A complete team closes at
once, so a team that does not cover its task never travels or earns. Value minus cost is earned when the task is done.
"""

from typing import Annotated, Any, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import (
    NO_ITEM,
    UNPLACED,
    ResourceState,
    clear,
    empty_resource_state,
    place,
    remove,
)
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.task.cover import Workspace, cover_cost
from allocenv.problems.task.mission import CHEBYSHEV, MANHATTAN, NO_OWNER, NONE, Mission, Rules, travel_times

EMPTY, OPEN, CLOSED = 0, 1, 2  # phases of a slot
ILLEGAL_REWARD = -1.0  # equals the loss of a task of mean value
NEVER = np.inf
STALE = -1.0  # marks a cover cost to recompute on demand
_EPSILON = 1e-9


class Shape(NamedTuple):
    """Sizes of a state's arrays."""

    entities: int  # M
    slots: int  # T
    tasks: int  # Q
    abilities: int  # K


class State(NamedTuple):
    """State of B running missions. Only kernels of this folder write to it. Times are float64."""

    alloc: ResourceState  # items: entities; bins: slots; resources: abilities; one shape per entity
    # entities
    cost: Annotated[Array, "B M"]
    rate: Annotated[Array, "B M"]
    xy: Annotated[Array, "B M 2"]  # where the entity is, or was when it left
    home: Annotated[Array, "B M 2"]
    arrives: Annotated[Array, "B M"]  # arrival time at its task; 0 without a task or while its team is forming
    left: Annotated[Array, "B M"]  # when it was last released from a task
    blocked: Annotated[IntArray, "B M"]  # number of open tasks that it owns; it cannot serve while there are any
    # task list
    q_value: Annotated[Array, "B Q"]
    q_need: Annotated[IntArray, "B Q K"]
    q_xy: Annotated[Array, "B Q 2"]
    q_work: Annotated[Array, "B Q"]
    q_arrival: Annotated[Array, "B Q"]
    q_rate: Annotated[Array, "B Q"]
    q_owner: Annotated[LongArray, "B Q"]
    done_at: Annotated[Array, "B Q"]  # when the task was done; NEVER until then
    # slots
    phase: Annotated[LongArray, "B T"]  # EMPTY, OPEN or CLOSED
    task: Annotated[LongArray, "B T"]  # index in the task list, or -1
    slot_xy: Annotated[Array, "B T 2"]
    slot_rate: Annotated[Array, "B T"]
    slot_need: Annotated[Array, "B T K"]  # before rounding up
    worth: Annotated[Array, "B T"]  # value if the task were done now
    fading: Annotated[Array, "B T"]  # when the value starts to decay
    opened: Annotated[Array, "B T"]
    ready: Annotated[Array, "B T"]  # when a closed team will be done
    team_cost: Annotated[Array, "B T"]  # of the entities committed
    full_cover: Annotated[Array, "B T"]  # least cost of covering with the whole fleet, or STALE
    free_cover: Annotated[Array, "B T"]  # the same without entities in closed teams, or STALE
    # per row
    n_entities: Annotated[LongArray, "B"]  # as in `alloc`, but int64 like indices, so that kernels compile once
    n_slots: Annotated[LongArray, "B"]
    n_tasks: Annotated[LongArray, "B"]
    n_abilities: Annotated[LongArray, "B"]
    next_task: Annotated[LongArray, "B"]  # first task that has not been opened
    n_done: Annotated[LongArray, "B"]
    now: Annotated[Array, "B"]
    elapsed: Annotated[Array, "B"]  # duration of the last action
    net: Annotated[Array, "B"]  # value minus cost earned
    collected: Annotated[Array, "B"]  # value earned
    scale: Annotated[Array, "B"]  # value (or time) of a reward of 1: the mean value (or mean work and travel) of a task
    makespan: Annotated[Array, "B"]  # when the last entity is home; NEVER until then
    over: Annotated[BoolArray, "B"]
    steps_left: Annotated[IntArray, "B"]
    n_illegal: Annotated[IntArray, "B"]


def empty_state(n: int, shape: Shape) -> State:
    """Return blank arrays for `n` missions."""
    m, t, q, k = shape.entities, shape.slots, shape.tasks, shape.abilities
    state = allocate_arrays(State, B=n, M=m, T=t, Q=q, K=k)
    state.task[:] = -1
    return state._replace(alloc=empty_resource_state(n, m, t, k, m, 1))


def fill(state: State, rules: Rules, b: int, mission: Mission, max_steps: int) -> None:
    """Start an episode of the mission in row b: no entity is committed, time is 0, the first tasks are open.

    This is NumPy code: passing sixty arrays to a kernel takes longer, and the kernel would have to be compiled.
    """
    s, alloc = state, state.alloc
    m, q, k = mission.n_entities, mission.n_tasks, mission.n_abilities
    clear.py_func(alloc, b)  # type: ignore[attr-defined]
    alloc.n_items[b], alloc.n_bins[b] = m, mission.slots
    alloc.capacity[b] = alloc.demand[b] = alloc.n_variants[b] = 0
    alloc.demand[b, :m, 0, :k] = mission.ability
    alloc.n_variants[b, :m] = 1
    alloc.shape_of[b, :m] = np.arange(m)
    s.cost[b, :m], s.rate[b, :m] = mission.cost, mission.rate
    s.home[b, :m] = s.xy[b, :m] = mission.xy
    s.arrives[b] = s.left[b] = s.blocked[b] = 0
    s.q_value[b, :q], s.q_work[b, :q], s.q_arrival[b, :q] = mission.value, mission.work, mission.arrival
    s.q_rate[b, :q], s.q_owner[b, :q], s.q_xy[b, :q] = mission.task_rate, mission.owner, mission.task_xy
    s.q_need[b] = 0
    s.q_need[b, :q, :k] = mission.need
    s.done_at[b, :q] = NEVER
    s.phase[b], s.task[b] = EMPTY, -1
    s.worth[b] = s.team_cost[b] = 0.0
    s.full_cover[b] = s.free_cover[b] = STALE
    s.n_entities[b], s.n_slots[b], s.n_tasks[b], s.n_abilities[b] = m, mission.slots, q, k
    s.n_done[b] = s.n_illegal[b] = 0
    s.now[b] = s.elapsed[b] = s.net[b] = s.collected[b] = 0.0
    s.over[b], s.makespan[b], s.steps_left[b] = False, NEVER, max_steps
    s.scale[b] = _scale(rules, mission)
    _open_first(rules, s, b, mission)


def _scale(rules: Rules, mission: Mission) -> float:
    """Return a task's mean value; if the makespan counts, its mean work and travel from the first entity's home."""
    sizes = mission.value
    if rules.makespan:
        sizes = mission.work + travel_times(rules, mission.task_xy - mission.xy[0])
    total = float(sizes.cumsum()[-1])  # sequential sum: the same on every machine
    return total / mission.n_tasks if total > 0.0 else 1.0


def _open_first(rules: Rules, s: State, b: int, mission: Mission) -> None:
    """Put the tasks available at the start into the slots, as `advance` does with later arrivals."""
    n = min(mission.slots, int((mission.arrival <= _EPSILON).sum()))
    need = mission.need[:n]
    s.phase[b, :n], s.task[b, :n] = OPEN, np.arange(n)
    s.slot_xy[b, :n], s.slot_rate[b, :n], s.worth[b, :n] = mission.task_xy[:n], mission.task_rate[:n], mission.value[:n]
    s.fading[b, :n], s.opened[b, :n] = rules.grace, 0.0
    s.slot_need[b, :n, : need.shape[1]] = need
    s.alloc.capacity[b, : need.shape[1], :n] = need.T
    s.next_task[b] = n
    for owner in mission.owner[:n][mission.owner[:n] != NO_OWNER]:
        s.blocked[b, owner] += 1


@inlined
def length(metric, dx, dy):
    """Return the distance under the metric."""
    if metric == NONE:
        return 0.0
    if metric == MANHATTAN:
        return abs(dx) + abs(dy)
    if metric == CHEBYSHEV:
        return max(abs(dx), abs(dy))
    return np.sqrt(dx * dx + dy * dy)


@inlined
def travel(rules, s, b, i, t):
    """Return the travel time of entity i to the task in slot t."""
    return length(rules.metric, s.slot_xy[b, t, 0] - s.xy[b, i, 0], s.slot_xy[b, t, 1] - s.xy[b, i, 1]) / rules.speed


@inlined
def cost_of(s, b, i, t):
    """Return the cost of entity i for serving the task in slot t."""
    rate = s.rate[b, i] + s.slot_rate[b, t]
    if rate == 0.0:
        return s.cost[b, i]
    dx, dy = s.slot_xy[b, t, 0] - s.xy[b, i, 0], s.slot_xy[b, t, 1] - s.xy[b, i, 1]
    return s.cost[b, i] + 0.5 * rate * np.sqrt(dx * dx + dy * dy)


@merged
def value_at(rules, s, b, t, when):
    """Return the value of the task in slot t if it is done at time `when`."""
    fades = max(0.0, when - s.fading[b, t]) - max(0.0, s.now[b] - s.fading[b, t])
    return s.worth[b, t] * rules.decay**fades if fades > 0.0 else s.worth[b, t]


@merged
def is_free(s, b, i):
    """Return whether the entity exists, is not committed and owns no open task."""
    return i >= 0 and i < s.n_entities[b] and s.alloc.bin_of[b, i] == UNPLACED and s.blocked[b, i] == 0


@merged
def contributes(s, b, i, t):
    """Return whether the entity has an ability that the open task in slot t still lacks."""
    if s.phase[b, t] != OPEN:
        return False
    for r in range(s.n_abilities[b]):
        if s.alloc.demand[b, i, 0, r] > 0 and s.alloc.used[b, r, t] < s.alloc.capacity[b, r, t]:
            return True
    return False


@inlined
def is_covered(s, b, t):
    """Return whether the entities committed to slot t cover the need of its task."""
    for r in range(s.n_abilities[b]):  # noqa: SIM110  kernels know no generators
        if s.alloc.used[b, r, t] < s.alloc.capacity[b, r, t]:
            return False
    return True


@kernel
def is_legal(rules, s, b, slot, placement):
    """Return whether the action is legal: commit a free entity, disband a forming team, or wait."""
    m, t = s.cost.shape[1], s.phase.shape[1]
    if slot == m:
        if placement == t:
            return True
        if rules.single or placement < 0 or placement > t:
            return False
        return s.phase[b, placement] == OPEN and s.alloc.n_held[b, placement] > 0
    if not is_free(s, b, slot) or placement < 0 or placement >= t:
        return False
    return contributes(s, b, slot, placement)


@merged
def commit(rules, s, b, i, t):
    """Add the entity to the team forming for slot t; close the team once it is complete."""
    s.team_cost[b, t] += cost_of(s, b, i, t)
    place(s.alloc, b, i, t, 0)
    s.arrives[b, i] = s.now[b] + travel(rules, s, b, i, t) if rules.single else 0.0
    if is_covered(s, b, t):
        close(rules, s, b, t)


@kernel
def close(rules, s, b, t):
    """Close the complete team of slot t: members that have not left yet leave now, and the task's end is fixed."""
    last = s.now[b]
    i = np.int64(s.alloc.first_held[b, t])
    while i != NO_ITEM:
        if not rules.single:
            s.arrives[b, i] = s.now[b] + travel(rules, s, b, i, t)
        last = max(last, s.arrives[b, i])
        i = np.int64(s.alloc.next_held[b, i])
    s.phase[b, t] = CLOSED
    s.ready[b, t] = last + s.q_work[b, s.task[b, t]]
    for other in range(s.n_slots[b]):
        s.free_cover[b, other] = STALE


@merged
def release(rules, s, b, i, t):
    """Release the entity; where entities travel, it is now at the position of slot t."""
    remove(s.alloc, b, i)
    s.left[b, i] = s.now[b]
    s.arrives[b, i] = 0.0
    if rules.metric != NONE:
        s.xy[b, i, 0], s.xy[b, i, 1] = s.slot_xy[b, t, 0], s.slot_xy[b, t, 1]
        for other in range(s.n_slots[b]):
            if s.rate[b, i] + s.slot_rate[b, other] > 0.0:
                s.full_cover[b, other] = STALE  # its cost depends on its position


@merged
def complete(rules, s, b, t):
    """Finish the task in slot t: free its team at the task and empty the slot. The caller adds the reward."""
    while s.alloc.first_held[b, t] != NO_ITEM:
        release(rules, s, b, np.int64(s.alloc.first_held[b, t]), t)
    task = s.task[b, t]
    if s.q_owner[b, task] >= 0:
        s.blocked[b, s.q_owner[b, task]] -= 1
    s.done_at[b, task] = s.now[b]
    s.n_done[b] += 1
    s.phase[b, t] = EMPTY
    s.task[b, t] = -1
    s.worth[b, t] = s.team_cost[b, t] = 0.0
    for r in range(s.n_abilities[b]):
        s.alloc.capacity[b, r, t] = 0
    for other in range(s.n_slots[b]):
        s.free_cover[b, other] = STALE


@merged
def open_task(rules, s, b, t):
    """Put the next task of the list into slot t, at its full value and need."""
    task = s.next_task[b]
    s.next_task[b] += 1
    s.phase[b, t] = OPEN
    s.task[b, t] = task
    s.slot_xy[b, t, 0], s.slot_xy[b, t, 1] = s.q_xy[b, task, 0], s.q_xy[b, task, 1]
    s.slot_rate[b, t] = s.q_rate[b, task]
    s.worth[b, t] = s.q_value[b, task]
    s.fading[b, t] = s.now[b] + rules.grace
    s.opened[b, t] = s.now[b]
    for r in range(s.n_abilities[b]):
        s.slot_need[b, t, r] = s.alloc.capacity[b, r, t] = s.q_need[b, task, r]
    s.full_cover[b, t] = s.free_cover[b, t] = STALE
    if s.q_owner[b, task] >= 0:
        s.blocked[b, s.q_owner[b, task]] += 1
        for other in range(s.n_slots[b]):
            s.free_cover[b, other] = STALE


@merged
def after(now, every):
    """Return the first multiple of `every` after now."""
    return (np.floor(now / every + _EPSILON) + 1.0) * every


@kernel
def next_event(rules, s, b):
    """Return when the next event happens: a team finishes, a wait or period ends, a task arrives, the episode ends."""
    when = rules.horizon
    now = s.now[b]
    if rules.period > 0.0:
        when = min(when, after(now, rules.period))
    has_room = False
    for t in range(s.n_slots[b]):
        if s.phase[b, t] == CLOSED:
            when = min(when, s.ready[b, t])
        elif s.phase[b, t] == EMPTY:
            has_room = True
        elif rules.single:
            i = np.int64(s.alloc.first_held[b, t])
            while i != NO_ITEM:
                when = min(when, s.arrives[b, i] + rules.wait_limit)
                i = np.int64(s.alloc.next_held[b, i])
    if has_room and s.next_task[b] < s.n_tasks[b]:
        comes = max(now, s.q_arrival[b, s.next_task[b]])
        if rules.refill_every > 0.0:
            comes = after(comes - 2.0 * _EPSILON if comes > now else now, rules.refill_every)
        when = min(when, comes)
    return max(when, now)


@kernel
def advance(rules, s, b):
    """Advance time to the next event and carry out everything that happens then."""
    before = s.now[b]
    s.now[b] = next_event(rules, s, b)
    s.elapsed[b] = s.now[b] - before
    now = s.now[b] + _EPSILON
    for t in range(s.n_slots[b]):
        if s.phase[b, t] == EMPTY:
            continue
        fades = max(0.0, s.now[b] - s.fading[b, t]) - max(0.0, before - s.fading[b, t])
        if fades > 0.0 and rules.decay < 1.0:
            factor = rules.decay**fades
            s.worth[b, t] *= factor
            if rules.decay_needs and s.phase[b, t] == OPEN:
                for r in range(s.n_abilities[b]):  # abilities are integers: they must reach the need rounded up
                    s.slot_need[b, t, r] *= factor
                    s.alloc.capacity[b, r, t] = np.int32(np.ceil(s.slot_need[b, t, r] - _EPSILON))
                s.full_cover[b, t] = s.free_cover[b, t] = STALE
        if s.phase[b, t] == CLOSED and s.ready[b, t] <= now:
            if not rules.makespan:
                s.net[b] += s.worth[b, t] - s.team_cost[b, t]
            s.collected[b] += s.worth[b, t]
            complete(rules, s, b, t)
        elif s.phase[b, t] == OPEN:
            i: Any = np.int64(s.alloc.first_held[b, t]) if rules.single else np.int64(NO_ITEM)
            while i != NO_ITEM:
                following = np.int64(s.alloc.next_held[b, i])
                if s.arrives[b, i] + rules.wait_limit <= now:  # it has reached its wait limit
                    s.team_cost[b, t] -= cost_of(s, b, i, t)
                    release(rules, s, b, i, t)
                i = following
            if is_covered(s, b, t):
                close(rules, s, b, t)
    if rules.refill_every == 0.0 or s.now[b] - np.floor(now / rules.refill_every) * rules.refill_every <= _EPSILON:
        for t in range(s.n_slots[b]):
            if s.next_task[b] >= s.n_tasks[b] or s.q_arrival[b, s.next_task[b]] > now:
                break
            if s.phase[b, t] == EMPTY:
                open_task(rules, s, b, t)
    s.over[b] = s.n_done[b] == s.n_tasks[b] or s.now[b] >= rules.horizon - _EPSILON
    if s.n_done[b] == s.n_tasks[b]:
        s.makespan[b] = 0.0
        for i in range(s.n_entities[b]):
            home = length(rules.metric, s.home[b, i, 0] - s.xy[b, i, 0], s.home[b, i, 1] - s.xy[b, i, 1]) / rules.speed
            s.makespan[b] = max(s.makespan[b], s.left[b, i] + home)


@merged
def objective(rules, net, makespan, n_done, n_tasks):
    """Return the objective to minimise: cost minus value, or the makespan.

    The makespan of an unfinished mission is the horizon times (1 + the share of unfinished tasks).
    """
    if not rules.makespan:
        return -net
    return makespan if n_done == n_tasks else rules.horizon * (2.0 - n_done / n_tasks)


@merged
def step_row(rules, s, b, slot, placement, out):
    """Carry out one action in row b, except waiting; return whether the caller has to advance time."""
    s.steps_left[b] -= 1
    s.elapsed[b] = 0.0
    out.rewards[b] = 0.0
    out.terminated[b] = s.over[b]
    out.truncated[b] = s.steps_left[b] <= 0
    out.illegal[b] = not is_legal(rules, s, b, slot, placement)
    if out.illegal[b]:
        s.n_illegal[b] += 1
        out.rewards[b] = ILLEGAL_REWARD
        return False
    if slot < s.cost.shape[1]:
        commit(rules, s, b, slot, placement)
        return False
    if placement < s.phase.shape[1]:  # disband a forming team: its members stay where they are
        while s.alloc.first_held[b, placement] != NO_ITEM:
            remove(s.alloc, b, np.int64(s.alloc.first_held[b, placement]))
        s.team_cost[b, placement] = 0.0
        return False
    return not s.over[b]


@merged
def settle(rules, s, b, net_before, out):
    """Write the reward for the elapsed time, and whether the episode is over."""
    reward = s.net[b] - net_before
    if rules.makespan:
        reward = -s.elapsed[b]
        if s.over[b]:
            reward -= objective(rules, s.net[b], s.makespan[b], s.n_done[b], s.n_tasks[b]) - s.now[b]
    if rules.gamma < 1.0:
        reward *= rules.gamma ** s.now[b]
    out.rewards[b] = reward / s.scale[b]
    out.terminated[b] = s.over[b]


@kernel
def step(rules, s, actions, out, lo, hi):
    """Carry out one action [B, 2] in each row."""
    for b in range(lo, hi):
        if step_row(rules, s, b, np.int64(actions[b, 0]), np.int64(actions[b, 1]), out):
            net = s.net[b]
            advance(rules, s, b)
            settle(rules, s, b, net, out)


@kernel
def cover(s, w, b, t, only_free):
    """Return the least cost of covering the need of slot t with fractions of entities; inf if it is infeasible.

    With `only_free`, leave out entities that are in closed teams or own an open task; else use the whole fleet.
    The state caches the cost until it may have changed.
    """
    kept = s.free_cover if only_free else s.full_cover
    if kept[b, t] != STALE:
        return kept[b, t]
    m: Any = np.int64(0)
    k: Any = np.int64(0)
    for i in range(s.n_entities[b]):
        if s.q_owner[b, s.task[b, t]] == i:
            continue
        held = np.int64(s.alloc.bin_of[b, i])
        if only_free and (s.blocked[b, i] > 0 or (held != UNPLACED and s.phase[b, held] == CLOSED)):
            continue
        w.cost[b, m] = cost_of(s, b, i, t)
        k = 0
        for r in range(s.n_abilities[b]):
            if s.alloc.capacity[b, r, t] > 0:
                w.ability[b, m, k] = s.alloc.demand[b, i, 0, r] / s.alloc.capacity[b, r, t]
                k += 1
        m += 1
    kept[b, t] = cover_cost(w, b, m, k) if m > 0 else NEVER
    return kept[b, t]


def check(rules: Rules, state: State, work: Workspace, b: int) -> None:
    """Raise ValueError if row b breaks an invariant: closed teams cover their need, open ones do not yet."""
    for t in range(int(state.alloc.n_bins[b])):
        phase, held = state.phase[b, t], int(state.alloc.n_held[b, t])
        covered = bool((state.alloc.used[b, :, t] >= state.alloc.capacity[b, :, t]).all())
        expect(phase != EMPTY or held == 0, b, f"the empty slot {t} holds nobody")
        expect(phase != OPEN or not covered, b, f"a complete team of slot {t} has left")
        expect(phase != CLOSED or covered, b, f"the team of slot {t} covers its task")
        members = np.flatnonzero(state.alloc.bin_of[b, : state.alloc.n_items[b]] == t)
        if phase == OPEN:
            cost = sum(cost_of(state, b, int(i), t) for i in members)
            expect(abs(cost - state.team_cost[b, t]) < 1e-6, b, f"`team_cost` of slot {t} is the sum of its team's")
            stale = np.full_like(state.full_cover, STALE)
            fresh = state._replace(full_cover=stale, free_cover=stale.copy())
            for only_free, kept in enumerate((state.full_cover, state.free_cover)):
                same = kept[b, t] == STALE or bool(np.isclose(kept[b, t], cover(fresh, work, b, t, bool(only_free))))
                expect(same, b, f"the cover costs of slot {t} equal a fresh computation")
    done = int(np.isfinite(state.done_at[b, : state.n_tasks[b]]).sum())
    expect(done == state.n_done[b], b, "`n_done` counts the tasks done")


def expect(holds: object, b: int, what: str) -> None:
    """Raise ValueError unless the condition holds."""
    if not holds:
        raise ValueError(f"Row {b} is inconsistent: expected that {what}.")
