"""The arrays that hold running missions, and the start of an episode.

Axes: B rows, M entities, T task slots, Q tasks in the order of their arrival, K abilities.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import ResourceState, clear, empty_resource_state
from allocenv.jit import by_address
from allocenv.problems.task.instance import NO_OWNER, Mission, find_impossible_tasks
from allocenv.problems.task.params import Rules

# The phases of a slot.
EMPTY = 0
OPEN = 1  # its team is forming
CLOSED = 2  # its team is complete: it travels and works, and cannot be recalled

NO_TASK = -1
NO_SLOT = -1
NEVER = np.inf
STALE = -1.0  # marks a cached cover cost that must be recomputed
EPSILON = 1e-9  # smaller differences between times or costs are rounding noise


class Shape(NamedTuple):
    """The lengths of a state's axes."""

    entities: int  # M
    slots: int  # T
    tasks: int  # Q
    abilities: int  # K


@by_address
class State(NamedTuple):
    """The state of B running missions. Only this package writes to it."""

    alloc: ResourceState  # items are entities, bins are slots, resources are abilities; each entity has its own shape

    # Entities
    cost: Annotated[Array, "B M"]
    rate: Annotated[Array, "B M"]
    xy: Annotated[Array, "B M 2"]  # the entity's current position, or its departure point while travelling
    arrival_time: Annotated[Array, "B M"]  # when it reaches its task; 0 until it has left for one
    n_owned_tasks: Annotated[IntArray, "B M"]  # how many open tasks it owns; it can serve only if 0

    # The task list, as in `Mission`
    task_value: Annotated[Array, "B Q"]
    task_need: Annotated[IntArray, "B Q K"]
    task_xy: Annotated[Array, "B Q 2"]
    task_work: Annotated[Array, "B Q"]
    task_arrival: Annotated[Array, "B Q"]
    task_rate: Annotated[Array, "B Q"]
    task_owner: Annotated[LongArray, "B Q"]
    done_at: Annotated[Array, "B Q"]  # when the task was done; NEVER until then

    # Finished work, for pictures only
    paid_value: Annotated[Array, "B Q"]  # what the task paid; 0 until it is done
    paid_cost: Annotated[Array, "B Q"]  # what its team cost
    last_task: Annotated[LongArray, "B M"]  # the last task that the entity has done, or NO_TASK
    last_origin: Annotated[Array, "B M 2"]  # from where it went there

    # Slots
    phase: Annotated[LongArray, "B T"]  # EMPTY, OPEN or CLOSED
    slot_task: Annotated[LongArray, "B T"]  # an index into the task list, or NO_TASK
    slot_xy: Annotated[Array, "B T 2"]
    slot_rate: Annotated[Array, "B T"]
    slot_need: Annotated[Array, "B T K"]  # after decay; `alloc.capacity` is this rounded up
    slot_value: Annotated[Array, "B T"]  # what the task would pay if it were done now
    decay_start: Annotated[Array, "B T"]
    opened_at: Annotated[Array, "B T"]
    finish_time: Annotated[Array, "B T"]  # when a closed slot's task will be done
    team_cost: Annotated[Array, "B T"]  # the total cost of the entities committed so far
    fleet_cover: Annotated[Array, "B T"]  # the cover cost with the whole fleet (see `teams/cover.py`), or STALE

    # Episodes
    n_entities: Annotated[LongArray, "B"]  # as in `alloc`, but int64 like all indices
    n_slots: Annotated[LongArray, "B"]
    n_tasks: Annotated[LongArray, "B"]
    n_abilities: Annotated[LongArray, "B"]
    next_task: Annotated[LongArray, "B"]  # the first task that has not been opened
    n_done: Annotated[LongArray, "B"]
    now: Annotated[Array, "B"]
    net_value: Annotated[Array, "B"]  # value minus cost earned so far
    earned_value: Annotated[Array, "B"]  # value earned so far
    value_unit: Annotated[Array, "B"]  # the mean value of the tasks opened so far, in which agents see money
    reward_scale: Annotated[Array, "B"]  # the value worth a reward of 1: the mean of all tasks, hidden ones included
    opened_value: Annotated[Array, "B"]  # the total value of the tasks opened so far
    is_over: Annotated[BoolArray, "B"]
    steps_left: Annotated[IntArray, "B"]
    n_illegal: Annotated[IntArray, "B"]


def empty_state(n_rows: int, shape: Shape) -> State:
    """Return a state with room for `n_rows` missions of this shape."""
    state = allocate_arrays(State, B=n_rows, M=shape.entities, T=shape.slots, Q=shape.tasks, K=shape.abilities)
    state.slot_task[:] = NO_TASK

    alloc = empty_resource_state(
        n_rows, items=shape.entities, bins=shape.slots, resources=shape.abilities, shapes=shape.entities, variants=1
    )
    return state._replace(alloc=alloc)


def count_impossible_tasks(state: State, row: int) -> int:
    """Return the number of tasks that even the whole fleet, without the task's owner, cannot cover."""
    n_tasks = state.n_tasks[row]
    ability = state.alloc.demand[row, :, 0]
    return len(find_impossible_tasks(ability, state.task_need[row, :n_tasks], state.task_owner[row, :n_tasks]))


def start_episode(rules: Rules, state: State, row: int, mission: Mission, max_steps: int) -> None:
    """Start the mission in one row: the time is 0, all entities are free, and the first tasks are open.

    This is NumPy code, because passing sixty arrays to a kernel would take longer, and would add compile time.
    """
    _load_entities(state, row, mission)
    _load_tasks(state, row, mission)
    _clear_slots(state, row, mission.slots)

    state.paid_value[row] = 0.0
    state.paid_cost[row] = 0.0
    state.last_task[row] = NO_TASK
    state.last_origin[row] = 0.0

    state.n_done[row] = 0
    state.now[row] = 0.0
    state.net_value[row] = 0.0
    state.earned_value[row] = 0.0
    state.reward_scale[row] = _mean_value(_total(mission.value), mission.n_tasks)
    state.is_over[row] = False
    state.steps_left[row] = max_steps
    state.n_illegal[row] = 0

    _open_first_tasks(rules, state, row, mission)


def _load_entities(state: State, row: int, mission: Mission) -> None:
    n_entities = mission.n_entities
    state.n_entities[row] = n_entities
    state.n_abilities[row] = mission.n_abilities

    alloc = state.alloc
    clear.py_func(alloc, row)  # type: ignore[attr-defined]
    alloc.n_items[row] = n_entities
    alloc.shape_of[row, :n_entities] = np.arange(n_entities)
    alloc.demand[row] = 0
    alloc.demand[row, :n_entities, 0, : mission.n_abilities] = mission.ability
    alloc.n_variants[row] = 0
    alloc.n_variants[row, :n_entities] = 1

    state.cost[row, :n_entities] = mission.cost
    state.rate[row, :n_entities] = mission.rate
    state.xy[row, :n_entities] = mission.xy
    state.arrival_time[row] = 0.0
    state.n_owned_tasks[row] = 0


def _load_tasks(state: State, row: int, mission: Mission) -> None:
    n_tasks = mission.n_tasks
    state.n_tasks[row] = n_tasks

    state.task_value[row, :n_tasks] = mission.value
    state.task_need[row] = 0
    state.task_need[row, :n_tasks, : mission.n_abilities] = mission.need
    state.task_xy[row, :n_tasks] = mission.task_xy
    state.task_work[row, :n_tasks] = mission.work
    state.task_arrival[row, :n_tasks] = mission.arrival
    state.task_rate[row, :n_tasks] = mission.task_rate
    state.task_owner[row, :n_tasks] = mission.owner
    state.done_at[row, :n_tasks] = NEVER


def _clear_slots(state: State, row: int, n_slots: int) -> None:
    state.n_slots[row] = n_slots
    state.alloc.n_bins[row] = n_slots
    state.alloc.capacity[row] = 0

    state.phase[row] = EMPTY
    state.slot_task[row] = NO_TASK
    state.slot_value[row] = 0.0
    state.team_cost[row] = 0.0
    state.fleet_cover[row] = STALE


def _total(values: Array) -> float:
    """Return the sum of the values, added one by one, so that it is the same on every machine."""
    return float(values.cumsum()[-1]) if len(values) else 0.0


def _mean_value(total: float, n_tasks: int) -> float:
    """Return the mean value of some tasks, or 1 if none has any."""
    return total / n_tasks if total > 0.0 else 1.0


def _open_first_tasks(rules: Rules, state: State, row: int, mission: Mission) -> None:
    """Put the tasks that have arrived at time 0 into the slots, as `model.open_task` does with later ones."""
    n_arrived = int((mission.arrival <= EPSILON).sum())
    n_open = min(mission.slots, n_arrived)
    state.next_task[row] = n_open
    state.opened_value[row] = _total(mission.value[:n_open])
    state.value_unit[row] = _mean_value(state.opened_value[row], n_open)

    state.phase[row, :n_open] = OPEN
    state.slot_task[row, :n_open] = np.arange(n_open)
    state.slot_xy[row, :n_open] = mission.task_xy[:n_open]
    state.slot_rate[row, :n_open] = mission.task_rate[:n_open]
    state.slot_value[row, :n_open] = mission.value[:n_open]
    state.decay_start[row, :n_open] = rules.grace
    state.opened_at[row, :n_open] = 0.0

    needs = mission.need[:n_open]
    state.slot_need[row, :n_open, : mission.n_abilities] = needs
    state.alloc.capacity[row, : mission.n_abilities, :n_open] = needs.T

    owners = mission.owner[:n_open]
    for owner in owners[owners != NO_OWNER]:
        state.n_owned_tasks[row, owner] += 1
