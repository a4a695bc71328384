"""The arrays that hold running instances, and the start of an episode.

Axes: B rows, M entities, T task bins, Q tasks in the order of their arrival, K abilities.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import ResourceState, clear, empty_resource_state
from allocenv.jit import by_address, kernel
from allocenv.problems.task.instance import NO_OWNER, TaskInstance, find_impossible_tasks
from allocenv.problems.task.params import Params

# The phases of a bin.
EMPTY = 0
OPEN = 1  # its team is forming
CLOSED = 2  # its team is complete: it travels and works, and cannot be recalled

NO_TASK = -1
NO_BIN = -1
NEVER = np.inf
STALE = -1.0  # marks a cached cover cost that must be recomputed
EPSILON = 1e-9  # smaller differences between times or costs are rounding noise


class Shape(NamedTuple):
    """The lengths of a state's axes."""

    entities: int  # M
    bins: int  # T
    tasks: int  # Q
    abilities: int  # K


@by_address
class State(NamedTuple):
    """The state of B running instances. Only this package writes to it."""

    alloc: ResourceState  # each entity is an item with a shape of its own, and each task is in a bin

    # Entities
    cost: Annotated[Array, "B M"]
    rate: Annotated[Array, "B M"]
    xy: Annotated[Array, "B M 2"]  # the entity's current position, or its departure point while travelling
    arrival_time: Annotated[Array, "B M"]  # when it reaches its task; 0 until it has left for one
    n_owned_tasks: Annotated[IntArray, "B M"]  # how many open tasks it owns; it can serve only if 0

    # The task list, as in `TaskInstance`
    task_value: Annotated[Array, "B Q"]
    task_need: Annotated[IntArray, "B Q K"]
    task_xy: Annotated[Array, "B Q 2"]
    task_work: Annotated[Array, "B Q"]
    task_arrival: Annotated[Array, "B Q"]
    task_rate: Annotated[Array, "B Q"]
    task_owner: Annotated[LongArray, "B Q"]
    done_at: Annotated[Array, "B Q"]  # when the task was done; NEVER until then

    # The inputs of `reward.forecast`; 0 with `action="entity"`, which does not use it
    task_bound: Annotated[Array, "B Q"]  # the most that each task can earn if it does not wait
    service_time: Annotated[Array, "B"]  # how long a task typically occupies its bin

    # Finished work, for pictures only
    paid_value: Annotated[Array, "B Q"]  # what the task paid; 0 until it is done
    paid_cost: Annotated[Array, "B Q"]  # what its team cost
    last_task: Annotated[LongArray, "B M"]  # the last task that the entity has done, or NO_TASK
    last_origin: Annotated[Array, "B M 2"]  # from where it went there

    # Bins
    phase: Annotated[LongArray, "B T"]  # EMPTY, OPEN or CLOSED
    bin_task: Annotated[LongArray, "B T"]  # an index into the task list, or NO_TASK
    bin_xy: Annotated[Array, "B T 2"]
    bin_rate: Annotated[Array, "B T"]
    bin_need: Annotated[Array, "B T K"]  # after decay; `alloc.capacity` is this rounded up
    bin_value: Annotated[Array, "B T"]  # what the task would pay if it were done now
    decay_start: Annotated[Array, "B T"]
    opened_at: Annotated[Array, "B T"]
    finish_time: Annotated[Array, "B T"]  # when a closed bin's task will be done
    team_cost: Annotated[Array, "B T"]  # the total cost of the entities committed so far
    fleet_cover: Annotated[Array, "B T"]  # the cover cost with the whole fleet (see `teams/cover.py`), or STALE

    # Episodes
    n_entities: Annotated[LongArray, "B"]  # as in `alloc`, but int64 like all indices
    n_bins: Annotated[LongArray, "B"]
    n_tasks: Annotated[LongArray, "B"]
    n_abilities: Annotated[LongArray, "B"]
    horizon: Annotated[Array, "B"]  # each file may have its own horizon, speed and decay; see `row_params`
    speed: Annotated[Array, "B"]
    decay: Annotated[Array, "B"]
    next_task: Annotated[LongArray, "B"]  # the first task that has not been opened
    n_done: Annotated[LongArray, "B"]
    n_opened_late: Annotated[LongArray, "B"]  # the tasks that were opened after their arrival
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
    """Return a state with room for `n_rows` instances of this shape."""
    state = allocate_arrays(State, B=n_rows, M=shape.entities, T=shape.bins, Q=shape.tasks, K=shape.abilities)
    state.bin_task[:] = NO_TASK

    alloc = empty_resource_state(
        n_rows, items=shape.entities, bins=shape.bins, resources=shape.abilities, shapes=shape.entities, variants=1
    )
    return state._replace(alloc=alloc)


@kernel
def row_params(shared: Params, state: State, row: int) -> Params:
    """Return the constants of one row: those that all rows share, with its own horizon, speed and decay."""
    return Params(
        horizon=state.horizon[row],
        refill_interval=shared.refill_interval,
        period=shared.period,
        decay=state.decay[row],
        grace=shared.grace,
        decay_needs=shared.decay_needs,
        metric=shared.metric,
        speed=state.speed[row],
        step_function=shared.step_function,
        is_plain=shared.is_plain,
    )


def count_queued_tasks(state: State, row: int) -> int:
    """Return the number of tasks that have had to wait for a bin, including those that still do."""
    unopened_arrivals = state.task_arrival[row, state.next_task[row] : state.n_tasks[row]]
    return int(state.n_opened_late[row] + (unopened_arrivals < state.now[row] - EPSILON).sum())


def response_times(state: State, row: int) -> Array:
    """Return the time from each finished task's arrival to the start of its work."""
    tasks = np.flatnonzero(state.done_at[row, : state.n_tasks[row]] < NEVER)
    times: Array = state.done_at[row, tasks] - state.task_work[row, tasks] - state.task_arrival[row, tasks]
    return times


def count_impossible_tasks(state: State, row: int) -> int:
    """Return the number of tasks that even the whole fleet, without the task's owner, cannot cover."""
    n_tasks = state.n_tasks[row]
    ability = state.alloc.demand[row, :, 0]
    return len(find_impossible_tasks(ability, state.task_need[row, :n_tasks], state.task_owner[row, :n_tasks]))


def start_episode(params: Params, state: State, row: int, instance: TaskInstance, max_steps: int) -> None:
    """Start the instance in one row: the time is 0, all entities are free, and the first tasks are open.

    This is NumPy code, because passing sixty arrays to a kernel would take longer, and would add compile time.
    """
    _load_entities(state, row, instance)
    _load_tasks(state, row, instance)
    _clear_bins(state, row, instance.slots)

    state.paid_value[row] = 0.0
    state.paid_cost[row] = 0.0
    state.last_task[row] = NO_TASK
    state.last_origin[row] = 0.0

    state.horizon[row] = params.horizon
    state.speed[row] = params.speed
    state.decay[row] = params.decay

    state.n_done[row] = 0
    state.n_opened_late[row] = 0
    state.now[row] = 0.0
    state.net_value[row] = 0.0
    state.earned_value[row] = 0.0
    state.reward_scale[row] = _mean_value(_total(instance.value), instance.n_tasks)
    state.is_over[row] = False
    state.steps_left[row] = max_steps
    state.n_illegal[row] = 0

    _open_first_tasks(params, state, row, instance)


def _load_entities(state: State, row: int, instance: TaskInstance) -> None:
    n_entities = instance.n_entities
    state.n_entities[row] = n_entities
    state.n_abilities[row] = instance.n_abilities

    alloc = state.alloc
    clear.py_func(alloc, row)  # type: ignore[attr-defined]
    alloc.n_items[row] = n_entities
    alloc.shape_of[row, :n_entities] = np.arange(n_entities)
    alloc.demand[row] = 0
    alloc.demand[row, :n_entities, 0, : instance.n_abilities] = instance.ability
    alloc.n_variants[row] = 0
    alloc.n_variants[row, :n_entities] = 1

    state.cost[row, :n_entities] = instance.cost
    state.rate[row, :n_entities] = instance.rate
    state.xy[row, :n_entities] = instance.xy
    state.arrival_time[row] = 0.0
    state.n_owned_tasks[row] = 0


def _load_tasks(state: State, row: int, instance: TaskInstance) -> None:
    n_tasks = instance.n_tasks
    state.n_tasks[row] = n_tasks

    state.task_value[row, :n_tasks] = instance.value
    state.task_need[row] = 0
    state.task_need[row, :n_tasks, : instance.n_abilities] = instance.need
    state.task_xy[row, :n_tasks] = instance.task_xy
    state.task_work[row, :n_tasks] = instance.work
    state.task_arrival[row, :n_tasks] = instance.arrival
    state.task_rate[row, :n_tasks] = instance.task_rate
    state.task_owner[row, :n_tasks] = instance.owner
    state.done_at[row, :n_tasks] = NEVER


def _clear_bins(state: State, row: int, n_bins: int) -> None:
    state.n_bins[row] = n_bins
    state.alloc.n_bins[row] = n_bins
    state.alloc.capacity[row] = 0

    state.phase[row] = EMPTY
    state.bin_task[row] = NO_TASK
    state.bin_value[row] = 0.0
    state.team_cost[row] = 0.0
    state.fleet_cover[row] = STALE


def _total(values: Array) -> float:
    """Return the sum of the values, added one by one, so that it is the same on every machine."""
    return float(values.cumsum()[-1]) if len(values) else 0.0


def _mean_value(total: float, n_tasks: int) -> float:
    """Return the mean value of some tasks, or 1 if none has any."""
    return total / n_tasks if total > 0.0 else 1.0


def _open_first_tasks(params: Params, state: State, row: int, instance: TaskInstance) -> None:
    """Put the tasks that have arrived at time 0 into the bins, as `model.open_task` does with later ones."""
    n_arrived = int((instance.arrival <= EPSILON).sum())
    n_open = min(instance.slots, n_arrived)
    state.next_task[row] = n_open
    state.opened_value[row] = _total(instance.value[:n_open])
    state.value_unit[row] = _mean_value(state.opened_value[row], n_open)

    state.phase[row, :n_open] = OPEN
    state.bin_task[row, :n_open] = np.arange(n_open)
    state.bin_xy[row, :n_open] = instance.task_xy[:n_open]
    state.bin_rate[row, :n_open] = instance.task_rate[:n_open]
    state.bin_value[row, :n_open] = instance.value[:n_open]
    state.decay_start[row, :n_open] = params.grace
    state.opened_at[row, :n_open] = 0.0

    needs = instance.need[:n_open]
    state.bin_need[row, :n_open, : instance.n_abilities] = needs
    state.alloc.capacity[row, : instance.n_abilities, :n_open] = needs.T

    owners = instance.owner[:n_open]
    for owner in owners[owners != NO_OWNER]:
        state.n_owned_tasks[row, owner] += 1
