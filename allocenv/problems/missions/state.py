"""The arrays that hold the missions of a batch and their unfinished schedules.

Axes: B rows, T tasks, M entities, K skills, A predecessors of a task, V proposed teams. Each row numbers its places as
`Routing` does: first its own tasks, then the depots of its entities.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays, copy_padded
from allocenv.core.resource_state import ResourceState, empty_resource_state
from allocenv.jit import by_address
from allocenv.problems.missions.instance import MissionInstance, Shape
from allocenv.problems.missions.routing.data import objective_weights
from allocenv.problems.missions.routing.dispatch import make_layout
from allocenv.problems.missions.routing.model import NO_TASK, Routing, Schedule
from allocenv.utils.errors import UserError

MAX_TRAVEL_BYTES = 4e9  # every row has its own travel matrix, which dominates the memory of a batch
LOST_TASK_REWARD = 0.25  # what losing a task of mean value costs in a mission with deadlines; see `_reward_unit`


@by_address
class MissionArrays(NamedTuple):
    """The missions, which do not change during an episode."""

    n_tasks: Annotated[LongArray, "B"]
    n_entities: Annotated[LongArray, "B"]
    n_skills: Annotated[LongArray, "B"]

    # As in `Layout`
    travel: Annotated[Array, "B T+M T"]
    ability: Annotated[LongArray, "B M K"]
    price: Annotated[Array, "B M"]
    need: Annotated[LongArray, "B T K"]
    duration: Annotated[Array, "B T"]
    earliest_start: Annotated[Array, "B T"]
    latest_start: Annotated[Array, "B M T"]
    predecessors: Annotated[LongArray, "B T A"]

    # As in `Routing`
    shift_start: Annotated[Array, "B M"]
    return_time: Annotated[Array, "B M T"]
    mean_travel_to: Annotated[Array, "B T"]
    n_successors: Annotated[LongArray, "B T"]
    place_xy: Annotated[Array, "B T+M 2"]  # for pictures

    # As in `ObjectiveWeights`
    tasks_by_value: Annotated[LongArray, "B T"]
    unserved_penalty: Annotated[Array, "B T"]
    urgency: Annotated[Array, "B T"]
    travel_weight: Annotated[Array, "B"]

    # Scales
    time_weight: Annotated[Array, "B"]  # converts the planner's objective TIME into ours; see `time_weight`
    day_length: Annotated[Array, "B"]  # the objective's price for an `unserved_penalty` of 1; see `day_length`
    task_time: Annotated[Array, "B"]  # the mean work plus the mean travel time of a task
    reward_unit: Annotated[Array, "B"]
    has_deadlines: Annotated[BoolArray, "B"]


@by_address
class ScheduleArrays(NamedTuple):
    """The schedules so far."""

    actions: Annotated[IntArray, "B T 2"]  # the legal actions so far, one for each served task
    n_served: Annotated[LongArray, "B"]
    task_start: Annotated[Array, "B T"]  # inf if the task has not been served
    task_end: Annotated[Array, "B T"]  # inf if the task has not been served
    team: Annotated[BoolArray, "B T M"]
    free_at: Annotated[Array, "B M"]  # when the entity ends its last task, or else starts its shift
    total_travel: Annotated[Array, "B"]  # without the journeys home
    total_price: Annotated[Array, "B"]

    objective: Annotated[Array, "B"]
    forecast: Annotated[Array, "B"]  # of the final objective; a reward is its decrease
    steps: Annotated[LongArray, "B"]
    has_ended: Annotated[BoolArray, "B"]  # a step has reported the end of the episode


@by_address
class Proposals(NamedTuple):
    """The earliest team for each task that has not been served."""

    n_ready: Annotated[LongArray, "B"]  # the number of tasks that have a team
    first_start: Annotated[Array, "B"]  # the earliest start among them
    start: Annotated[Array, "B T"]  # inf if the task has no team now; the fields below are then out of date
    members: Annotated[BoolArray, "B T M"]
    size: Annotated[LongArray, "B T"]
    waiting: Annotated[Array, "B T"]  # summed over the members
    travel: Annotated[Array, "B T"]  # summed over the members
    way_home: Annotated[Array, "B T"]  # the longest journey home of a member
    slack: Annotated[Array, "B T"]  # how much later the team could start


@by_address
class Scratch(NamedTuple):
    """Working memory, which holds no state between calls."""

    # As in `Fleet`
    is_member: Annotated[BoolArray, "B M"]
    ready_at: Annotated[Array, "B M"]
    rank: Annotated[Array, "B M"]
    lacking: Annotated[LongArray, "B K"]

    # The teams that are proposed for one task
    team_start: Annotated[Array, "B V"]  # inf if there is no such team, or if it equals an earlier one
    team_members: Annotated[BoolArray, "B V M"]

    skill_load: Annotated[Array, "B K"]  # the remaining work per unit of the skill in the fleet

    # The tasks whose earliest team an entity is in
    n_uses: Annotated[LongArray, "B M"]
    best_use: Annotated[LongArray, "B M"]  # the one that wastes least; see `observation._waste`
    least_waste: Annotated[Array, "B M"]
    second_least_waste: Annotated[Array, "B M"]


@by_address
class State(NamedTuple):
    """The state of B episodes."""

    alloc: ResourceState  # items are entities, bins are places and resources are skills
    mission: MissionArrays
    schedule: ScheduleArrays
    proposals: Proposals
    scratch: Scratch


def empty_state(n_rows: int, shape: Shape, n_teams: int) -> State:
    """Return a state with room for `n_rows` missions of this shape. Raises UserError if it would be too large."""
    n_places = shape.tasks + shape.entities
    n_bytes = n_rows * n_places * shape.tasks * np.dtype(np.float64).itemsize
    if n_bytes > MAX_TRAVEL_BYTES:
        raise UserError(
            f"Expected at most {MAX_TRAVEL_BYTES / 1e9:g} GB of travel times, but {n_rows} episodes of {shape.tasks} "
            f"tasks need {n_bytes / 1e9:.0f} GB. Run fewer episodes at once (train.n_envs), or smaller missions."
        )

    axes = {"B": n_rows, "T": shape.tasks, "M": shape.entities, "K": shape.skills, "A": shape.predecessors}
    return State(
        alloc=empty_resource_state(
            n_rows, items=shape.entities, bins=n_places, resources=shape.skills, shapes=shape.entities, variants=1
        ),
        mission=allocate_arrays(MissionArrays, **axes),
        schedule=allocate_arrays(ScheduleArrays, **axes),
        proposals=allocate_arrays(Proposals, **axes),
        scratch=allocate_arrays(Scratch, **axes, V=n_teams),
    )


def load_mission(state: State, row: int, instance: MissionInstance) -> None:
    """Copy a mission into a row. `model.restart` must follow. Raises ValueError if the arrays are too small."""
    routing = instance.routing
    mission = state.mission
    layout = make_layout(routing)
    weights = objective_weights(routing)

    for name, array in layout._asdict().items():
        copy_padded(getattr(mission, name)[row], array, padding=NO_TASK if name == "predecessors" else 0)
    copy_padded(mission.shift_start[row], routing.shift_start)
    copy_padded(mission.return_time[row], routing.return_times)
    copy_padded(mission.mean_travel_to[row], routing.mean_travel_to)
    copy_padded(mission.n_successors[row], (routing.successors != NO_TASK).sum(axis=1))
    copy_padded(mission.place_xy[row], np.concatenate([routing.task_xy, routing.start_xy]))
    copy_padded(mission.tasks_by_value[row], weights.tasks_by_value)
    copy_padded(mission.unserved_penalty[row], weights.unserved_penalty)
    copy_padded(mission.urgency[row], weights.urgency)

    mission.n_tasks[row] = routing.n_tasks
    mission.n_entities[row] = routing.n_entities
    mission.n_skills[row] = instance.shape.skills
    mission.travel_weight[row] = weights.travel_weight
    mission.time_weight[row] = time_weight(routing)
    mission.day_length[row] = day_length(routing)
    mission.task_time[row] = float((routing.duration + routing.mean_travel_to).mean()) or 1.0
    mission.has_deadlines[row] = np.isfinite(layout.latest_start).any()
    mission.reward_unit[row] = _reward_unit(mission, row)

    _load_resources(state.alloc, row, routing)


def time_weight(routing: Routing) -> float:
    """Return the factor that turns the planner's objective TIME into a time, or into the total travel time."""
    return 1.0 / objective_weights(routing).travel_weight if routing.objective == "travel" else 1.0


def day_length(routing: Routing) -> float:
    """Estimate how long it takes to serve all tasks. This is more than leaving out one task usually saves."""
    last_release = max(routing.earliest_start.max(), routing.shift_start.max())
    time_per_entity = (routing.duration + routing.mean_travel_to).sum() / routing.n_entities
    longest_round_trip = (routing.duration + 2.0 * routing.mean_travel_to).max()
    return float(last_release + time_per_entity + longest_round_trip) or 1.0


def to_schedule(state: State, row: int, makespan: float) -> Schedule:
    """Return the row's schedule in the planner's form."""
    n_tasks = state.mission.n_tasks[row]
    n_entities = state.mission.n_entities[row]
    team = state.schedule.team[row, :n_tasks, :n_entities].copy()
    order = state.schedule.actions[row, : state.schedule.n_served[row], 0]

    routes = [order[team[order, entity]].tolist() for entity in range(n_entities)]
    return Schedule(state.schedule.task_start[row, :n_tasks].copy(), team, makespan, routes)


def _reward_unit(mission: MissionArrays, row: int) -> float:
    """Return the change of the objective that is worth a reward of 1.

    A lost task costs a whole day. Without a larger unit, missions with deadlines would dominate a mixed training batch.
    """
    if mission.has_deadlines[row]:
        return float(mission.day_length[row] / LOST_TASK_REWARD)
    return float(mission.task_time[row])


def _load_resources(alloc: ResourceState, row: int, routing: Routing) -> None:
    alloc.n_items[row] = routing.n_entities
    alloc.n_bins[row] = routing.n_tasks + routing.n_entities
    alloc.shape_of[row] = np.arange(alloc.shape_of.shape[1])
    alloc.n_variants[row] = 1

    copy_padded(alloc.demand[row, :, 0], routing.ability)
    copy_padded(alloc.capacity[row], routing.need.T)
