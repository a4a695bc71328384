"""The arrays that `action="member"` adds to the model's state, and the quantities that all its modules use.

Abilities come in different units. To add them up, we measure an amount of abilities by its *size*: the mean entity has
a size of 1, to which each ability contributes equally.

Axes: B rows, M entities, T task bins, K abilities.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.task.instance import TaskInstance
from allocenv.problems.task.model import contributes, is_free, travel_time
from allocenv.problems.task.params import Params
from allocenv.problems.task.state import EPSILON, NO_BIN, Shape, State


@by_address
class Forming(NamedTuple):
    """The team that is forming in each of B rows, and what is known about the open tasks."""

    task_bin: Annotated[LongArray, "B"]  # the bin whose team is forming, or NO_BIN
    travel: Annotated[Array, "B"]  # the longest travel time in that team
    can_start: Annotated[BoolArray, "B T"]  # whether the free entities could cover the task in time
    size_per_unit: Annotated[Array, "B K"]  # the size of one unit of each ability

    # Written by `estimates.py` for each open task
    ranking: Annotated[LongArray, "B T M"]  # all entities, the most useful for their cost first
    fleet_price: Annotated[Array, "B T"]  # the cost per size if the whole fleet were free, and entities were divisible
    mean_cost: Annotated[Array, "B T"]  # what an entity would cost in this team, on average

    # Scratch space
    use_per_cost: Annotated[Array, "B M"]
    supplied: Annotated[Array, "B K"]
    pair_cost: Annotated[Array, "B M"]


#: For `Problem.scratch_fields`. A ranking is a cache: it is written before it is read.
SCRATCH_FIELDS = ("ranking", "fleet_price", "mean_cost", "use_per_cost", "supplied", "pair_cost")


def empty_forming(n_rows: int, shape: Shape) -> Forming:
    """Return arrays with room for `n_rows` instances of this shape."""
    return allocate_arrays(Forming, B=n_rows, M=shape.entities, T=shape.bins, K=shape.abilities)


def clear_forming(forming: Forming, row: int, instance: TaskInstance) -> None:
    """Start an episode in which no team is forming."""
    forming.task_bin[row] = NO_BIN
    forming.travel[row] = 0.0

    fleet_ability = np.maximum(instance.ability.sum(axis=0), 1)
    forming.size_per_unit[row] = 0.0
    forming.size_per_unit[row, : instance.n_abilities] = instance.n_entities / (fleet_ability * instance.n_abilities)


@kernel
def lacking(state: State, row: int, task_bin: int, k: int) -> int:
    """Return how many units of ability k the bin's team still lacks."""
    return max(int(state.alloc.capacity[row, k, task_bin] - state.alloc.used[row, k, task_bin]), 0)


@kernel
def lacking_size(state: State, forming: Forming, row: int, task_bin: int) -> float:
    """Return the size of all that the bin's team still lacks."""
    size = 0.0
    for k in range(state.n_abilities[row]):
        size += lacking(state, row, task_bin, k) * forming.size_per_unit[row, k]
    return size


@kernel
def finish_time(state: State, row: int, task_bin: int, travel: float) -> float:
    """Return when the bin's task would be done if its team left now and had to travel this long."""
    return float(state.now[row] + travel + state.task_work[row, state.bin_task[row, task_bin]])


@kernel
def is_in_reach(params: Params, state: State, row: int, entity: int, task_bin: int) -> bool:
    """Return whether the entity, if it left now, could finish the bin's task before the episode ends."""
    travel = travel_time(params, state, row, entity, task_bin)
    return finish_time(state, row, task_bin, travel) <= params.horizon + EPSILON


@kernel
def may_join(params: Params, state: State, row: int, entity: int, task_bin: int) -> bool:
    """Return whether the entity is free, has an ability that the bin's team lacks, and would arrive in time."""
    return (
        is_free(state, row, entity)
        and contributes(state, row, entity, task_bin)
        and is_in_reach(params, state, row, entity, task_bin)
    )
