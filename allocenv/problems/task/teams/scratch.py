"""The scratch arrays for building and scoring teams, allocated once so that kernels allocate nothing."""

from typing import Annotated, NamedTuple

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address
from allocenv.problems.task.state import NO_BIN, NO_TASK, Shape

NO_PLAN = -1  # marks a row without a plan in `expected_steps`


@by_address
class Scratch(NamedTuple):
    """The teams of the current round in each of B rows. A round is the set of decisions between two waits."""

    # The plan of the round; see `solvers/execution.py`
    planned_bin: Annotated[LongArray, "B M"]  # the bin that each entity will join, or NO_BIN
    expected_steps: Annotated[IntArray, "B"]  # the state's `steps_left` while the plan is valid, or NO_PLAN
    steps_at_planning: Annotated[IntArray, "B"]  # the state's `steps_left` when the round was planned

    # The team of each bin
    is_free: Annotated[BoolArray, "B M"]  # the entity can still be planned in this round
    team: Annotated[BoolArray, "B T M"]  # the cheapest team found among the free entities
    is_built: Annotated[BoolArray, "B T"]  # `team` is up to date
    is_decided: Annotated[BoolArray, "B T"]  # in this round, the bin already has a team or cannot get one
    score: Annotated[Array, "B T"]

    # The team being built
    price: Annotated[Array, "B M"]  # each entity's cost for this team, plus surcharges
    team_ability: Annotated[LongArray, "B K"]
    members: Annotated[LongArray, "B M"]  # most expensive first
    candidates: Annotated[LongArray, "B M"]  # the entity behind each variable of the linear program
    travel: Annotated[Array, "B M"]  # the travel time of each entity to the task
    best_team: Annotated[BoolArray, "B M"]  # the best of the candidate teams tried so far
    free_ability: Annotated[LongArray, "B K"]  # the total ability of the free entities
    features: Annotated[Array, "B F"]  # the round and team features; see `features.py`

    # The cheapest cover of each bin by the whole fleet; see `duals.py`
    cover_cost: Annotated[Array, "B T"]
    ability_value: Annotated[Array, "B T K"]  # the saving per unit of each ability
    saving: Annotated[Array, "B T M"]  # the saving from each entity
    total_saving: Annotated[Array, "B M"]  # the sum of `saving` over the open bins
    solved_task: Annotated[LongArray, "B T"]  # the task for which its linear program was last solved, or NO_TASK
    solved_need: Annotated[Array, "B T"]  # the total need at that time
    solved_cost: Annotated[Array, "B T"]  # the cover cost at that time


def empty_scratch(n_rows: int, shape: Shape, n_features: int = 0) -> Scratch:
    """Return scratch arrays without plans. Only policies that score teams by their features need `n_features`."""
    scratch = allocate_arrays(Scratch, B=n_rows, M=shape.entities, T=shape.bins, K=shape.abilities, F=n_features)
    scratch.planned_bin[:] = NO_BIN
    scratch.expected_steps[:] = NO_PLAN
    scratch.solved_task[:] = NO_TASK
    return scratch
