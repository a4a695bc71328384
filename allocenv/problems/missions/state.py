"""The arrays that hold the missions of a batch and their unfinished schedules.

Axes: B rows, T tasks, M entities or crews, K skills, A predecessors of a task, C its candidate teams, V its offers,
L shortlisted candidates, O offers, E edges of a node. Each row numbers its places as `Routing` does: first its own
tasks, then the depots of its entities.
"""

from typing import Annotated, NamedTuple

import numpy as np
from numpy.typing import NDArray

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.graph.graph import GraphSchema
from allocenv.core.resource_state import ResourceState, empty_resource_state
from allocenv.jit import by_address, inlined
from allocenv.problems.missions.instance import Shape
from allocenv.problems.missions.routing.model import Schedule
from allocenv.utils.errors import UserError

#: Kernels index faster with unsigned numbers, which cannot count from the end.
type Indices = NDArray[np.uint32]

MAX_TRAVEL_BYTES = 4e9  # every row has its own travel matrix, which dominates the memory of a batch

MAX_CANDIDATES = 6  # C
N_TEAMS = 6  # V
MAX_EDGES = 6  # E

# The length of the shortlist, L
MIN_SHORTLISTED = 20
MAX_SHORTLISTED = 100
TASKS_PER_SHORTLISTED = 3

# The status of a task. The first two are *open*.
READY = 0  # it can be served next
BLOCKED = 1  # it waits for an open predecessor
LOST = 2  # no team can serve it in time; this is final unless a detour can be quicker than the direct route
SERVED = 3


@by_address
class MissionArrays(NamedTuple):
    """The missions, which do not change during an episode."""

    n_tasks: Annotated[LongArray, "B"]
    n_entities: Annotated[LongArray, "B"]
    n_skills: Annotated[LongArray, "B"]
    n_shortlisted: Annotated[LongArray, "B"]

    # As in `Layout`
    travel: Annotated[Array, "B T+M T"]
    ability: Annotated[LongArray, "B M K"]
    price: Annotated[Array, "B M"]
    need: Annotated[LongArray, "B T K"]
    duration: Annotated[Array, "B T"]
    earliest_start: Annotated[Array, "B T"]
    latest_start: Annotated[Array, "B M T"]  # -inf if the entity has no skill that the task needs
    predecessors: Annotated[LongArray, "B T A"]

    # As in `Routing`
    shift: Annotated[Array, "B M 2"]  # see `forecast_shifts`; what is legal follows from `latest_start`
    return_time: Annotated[Array, "B M T"]
    place_xy: Annotated[Array, "B T+M 2"]  # for pictures

    # As in `ObjectiveWeights`
    tasks_by_value: Annotated[LongArray, "B T"]
    unserved_penalty: Annotated[Array, "B T"]
    urgency: Annotated[Array, "B T"]
    travel_weight: Annotated[Array, "B"]

    # Derived tables
    kind: Annotated[Indices, "B M"]  # the first entity that equals this one
    n_needed: Annotated[Indices, "B T"]
    skills: Annotated[Indices, "B T K"]  # the first `n_needed` are those that the task needs
    team_size: Annotated[Array, "B T"]  # a lower bound of the number of members
    way_home: Annotated[Array, "B T"]  # a lower bound of the longest journey home of a member
    tail: Annotated[Array, "B T"]  # see `Routing.tails`
    likely_time: Annotated[Array, "B T"]  # that a member travels, waits and works
    tasks_in_order: Annotated[Indices, "B T"]  # predecessors first
    tasks_by_yield: Annotated[Indices, "B T"]  # the most value per time first
    tasks_by_distance: Annotated[Indices, "B T T"]  # from each task, the nearest first

    # See `deadlines.py`
    last_start: Annotated[Array, "B T"]
    tail_with_deadlines: Annotated[Array, "B T"]
    is_at_risk: Annotated[BoolArray, "B T"]
    is_working_day: Annotated[BoolArray, "B"]

    # Scales; see `loading.py`
    has_long_chains: Annotated[BoolArray, "B"]  # so that the critical path decides the end more than the journeys do
    time_weight: Annotated[Array, "B"]  # converts the planner's objective TIME into ours
    day_length: Annotated[Array, "B"]  # the objective's price for an `unserved_penalty` of 1
    mean_travel: Annotated[Array, "B"]  # from a place to a task; never 0
    time_unit: Annotated[Array, "B"]  # the time that is observed as 1
    reward_unit: Annotated[Array, "B"]  # the change of the objective that is worth a reward of 1
    has_deadlines: Annotated[BoolArray, "B"]  # or shifts that end, however distant
    has_prices: Annotated[BoolArray, "B"]
    has_bound: Annotated[BoolArray, "B"]  # no open task can be lost, and no detour saves time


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
    steps: Annotated[LongArray, "B"]
    has_ended: Annotated[BoolArray, "B"]  # a step has reported the end of the episode


@by_address
class Forecast(NamedTuple):
    """The forecast of the final objective; see `reward/reward.py`."""

    total: Annotated[Array, "B"]
    pending: Annotated[Array, "B T"]  # the likely cost of an open task, or the penalty of a lost one
    increase: Annotated[Array, "B T"]  # the task's part of the latest step's change of the total


@by_address
class Crews(NamedTuple):
    """The groups of equal entities at one place; see `offers/crews.py`."""

    length: Annotated[LongArray, "B"]
    entity: Annotated[Indices, "B M"]  # the crew's first member, which stands for all
    size: Annotated[LongArray, "B M"]
    place: Annotated[Indices, "B M"]
    free_at: Annotated[Array, "B M"]

    # By entity
    crew_of: Annotated[Indices, "B M"]
    rank: Annotated[LongArray, "B M"]  # within its crew; a team takes the lowest ranks


@by_address
class Tasks(NamedTuple):
    """The prospects of the tasks. Those of a blocked one suppose that its predecessors start as early as they can."""

    status: Annotated[LongArray, "B T"]
    n_open: Annotated[LongArray, "B"]
    open: Annotated[Indices, "B T"]  # predecessors first
    release: Annotated[Array, "B T"]  # when its window is open and its predecessors have ended
    time_after: Annotated[Array, "B T"]  # the least time from its end until its open successors' teams are home
    late_start: Annotated[Array, "B T"]  # a later start costs it or an open successor; inf unless one is pressed
    ready_at: Annotated[Array, "B T M"]  # when a crew could start it; inf if the crew is too late or of no use
    start: Annotated[Array, "B T"]  # the earliest one of an open task, the real one of a served task, or else inf
    total_distance: Annotated[Array, "B T"]  # the sum of the finite travel times to the tasks that are not served


@by_address
class CandidateTeams(NamedTuple):
    """The teams of each open task, in the order of their starts; see `offers/teams.py`."""

    length: Annotated[LongArray, "B T"]
    lead: Annotated[Indices, "B T C"]  # with `n_first`, the arguments from which `form_team` gives the members
    n_first: Annotated[IntArray, "B T C"]
    start: Annotated[Array, "B T C"]
    idle_time: Annotated[Array, "B T C"]


@by_address
class Offers(NamedTuple):
    """The tasks with teams that an agent can choose from; see `offers/offers.py`."""

    length: Annotated[LongArray, "B"]
    task: Annotated[Indices, "B O"]
    start: Annotated[Array, "B O"]
    n_taken: Annotated[IntArray, "B O M"]  # the number of members from each crew
    size: Annotated[LongArray, "B O"]
    idle_time: Annotated[Array, "B O"]  # the mean time that a member travels and waits

    n_of_task: Annotated[LongArray, "B T"]
    of_task: Annotated[Indices, "B T V"]  # the offer that each action stands for


@by_address
class Estimates(NamedTuple):
    """The estimates of `observation/outlook.py`."""

    now: Annotated[Array, "B"]
    first_start: Annotated[Array, "B"]  # of any open task
    expected_end: Annotated[Array, "B"]
    skill_end: Annotated[Array, "B K"]
    earliest_makespan: Annotated[Array, "B"]
    due_time: Annotated[Array, "B"]
    chain_unit: Annotated[Array, "B"]  # the `time_after` that is observed as 1
    unit_share: Annotated[Array, "B K"]  # see `observation/shares.py`
    time_needed: Annotated[Array, "B"]  # from the first start on, by the critical path or by the busiest skill

    # By open task
    spare: Annotated[LongArray, "B T K"]  # the units of a needed skill that could come in time, less the need
    least_spare: Annotated[Array, "B T"]
    slack: Annotated[Array, "B T"]  # the longest that a crew could put it off
    chain_value: Annotated[Array, "B T"]  # its own value and that of the open tasks that wait for it
    prior_load: Annotated[Array, "B T"]  # the mean load of its crews, without the tasks of less value per time
    load_share: Annotated[FloatArray, "B T M"]  # its part of each crew's load

    # By crew
    time_left: Annotated[Array, "B M"]
    load: Annotated[Array, "B M"]
    best_use: Annotated[Array, "B M"]  # the least idle time among its offers
    best_task: Annotated[LongArray, "B M"]  # the task of that offer
    second_best_use: Annotated[Array, "B M"]  # the least idle time among its offers for other tasks


@by_address
class Features(NamedTuple):
    """The features of `observation/columns.py` before they are squashed, and what the graph's edges share with them."""

    is_current: Annotated[BoolArray, "B"]  # whether these arrays and the outlook describe the present state
    tasks: Annotated[FloatArray, "B T task_columns"]
    crews: Annotated[FloatArray, "B M crew_columns"]
    offers: Annotated[FloatArray, "B O offer_columns"]
    context: Annotated[FloatArray, "B context_columns"]

    n_neighbours: Annotated[LongArray, "B"]
    neighbours: Annotated[Indices, "B T E"]  # the nearest open tasks, in order
    harm: Annotated[FloatArray, "B O T"]  # from 0 to 1, in the order of `Tasks.open`


@by_address
class Scratch(NamedTuple):
    """Working memory, which holds no state between calls."""

    # As in `Fleet`
    is_member: Annotated[BoolArray, "B M"]
    ready_at: Annotated[Array, "B M"]
    rank: Annotated[Array, "B M"]
    lacking: Annotated[LongArray, "B K"]

    # For forming teams
    queue: Annotated[Array, "B M"]  # when the crews that have not led a team yet could start
    absent: Annotated[LongArray, "B K"]  # what the others lack together
    team: Annotated[Indices, "B M"]

    # The shortlist
    listed_key: Annotated[Array, "B L+1"]
    listed_task: Annotated[Indices, "B L+1"]
    listed_candidate: Annotated[Indices, "B L+1"]

    # For the observation
    next_start: Annotated[Array, "B T"]  # when the members of one offer could start each other task
    free_units: Annotated[LongArray, "B K"]  # of each skill, at the start of one offer and without its members
    task_node: Annotated[Indices, "B T"]
    weights: Annotated[FloatArray, "B T+M"]  # of one node's possible edges
    senders: Annotated[Indices, "B T+M"]


@by_address
class State(NamedTuple):
    """The state of B episodes."""

    alloc: ResourceState  # items are entities, bins are places and resources are skills
    mission: MissionArrays
    schedule: ScheduleArrays
    forecast: Forecast
    crews: Crews
    tasks: Tasks
    candidates: CandidateTeams
    offers: Offers
    outlook: Estimates
    features: Features
    scratch: Scratch


def shortlist_length(n_tasks: int) -> int:
    """Return the number of candidates to offer in a working day, where a task that is offered late is lost."""
    return min(max(n_tasks // TASKS_PER_SHORTLISTED, MIN_SHORTLISTED), MAX_SHORTLISTED)


def empty_state(n_rows: int, shape: Shape, schema: GraphSchema) -> State:
    """Return a state with room for `n_rows` missions of this shape. Raises UserError if it would be too large."""
    n_places = shape.tasks + shape.entities
    n_bytes = n_rows * n_places * shape.tasks * np.dtype(np.float64).itemsize
    if n_bytes > MAX_TRAVEL_BYTES:
        raise UserError(
            f"Expected at most {MAX_TRAVEL_BYTES / 1e9:g} GB of travel times, but {n_rows} episodes of {shape.tasks} "
            f"tasks need {n_bytes / 1e9:.0f} GB. Run fewer episodes at once (train.n_envs), or smaller missions."
        )

    axes = {"B": n_rows, "T": shape.tasks, "M": shape.entities, "K": shape.skills, "A": shape.predecessors}
    axes |= {"C": MAX_CANDIDATES, "V": N_TEAMS, "E": MAX_EDGES, "L": shortlist_length(shape.tasks)}
    axes |= {"O": 2 * axes["L"] + 2}  # each candidate may bring a default team along, and two tasks always come
    axes |= {f"{node_type}_columns": len(features) for node_type, features in schema.nodes.items()}
    axes |= {"context_columns": len(schema.context)}
    return State(
        alloc=empty_resource_state(
            n_rows, items=shape.entities, bins=n_places, resources=shape.skills, shapes=shape.entities, variants=1
        ),
        mission=allocate_arrays(MissionArrays, **axes),
        schedule=allocate_arrays(ScheduleArrays, **axes),
        forecast=allocate_arrays(Forecast, **axes),
        crews=allocate_arrays(Crews, **axes),
        tasks=allocate_arrays(Tasks, **axes),
        candidates=allocate_arrays(CandidateTeams, **axes),
        offers=allocate_arrays(Offers, **axes),
        outlook=allocate_arrays(Estimates, **axes),
        features=allocate_arrays(Features, **axes),
        scratch=allocate_arrays(Scratch, **axes),
    )


def to_schedule(state: State, row: int, makespan: float) -> Schedule:
    """Return the row's schedule in the planner's form."""
    n_tasks = state.mission.n_tasks[row]
    n_entities = state.mission.n_entities[row]
    team = state.schedule.team[row, :n_tasks, :n_entities].copy()
    order = state.schedule.actions[row, : state.schedule.n_served[row], 0]

    routes = [order[team[order, entity]].tolist() for entity in range(n_entities)]
    return Schedule(state.schedule.task_start[row, :n_tasks].copy(), team, makespan, routes)


@inlined
def is_served(state: State, row: int, task: int) -> bool:
    """Return whether the task is part of the schedule."""
    return bool(state.schedule.task_end[row, task] < np.inf)


@inlined
def is_open(state: State, row: int, task: int) -> bool:
    """Return whether the task can still be served, now or after its predecessors."""
    return bool(state.tasks.status[row, task] <= BLOCKED)


@inlined
def offer_end(state: State, row: int, offer: int) -> float:
    """Return when the offer's team would finish its task."""
    end: float = state.offers.start[row, offer] + state.mission.duration[row, state.offers.task[row, offer]]
    return end


@inlined
def list_member_crews(state: State, row: int, offer: int) -> int:
    """Write the crews from which the offer takes members to `scratch.team`, and return their number."""
    n_crews = 0
    for crew in range(state.crews.length[row]):
        state.scratch.team[row, n_crews] = crew
        n_crews += state.offers.n_taken[row, offer, crew] > 0
    return n_crews
