"""The dynamics of `missions`: legal actions, transitions, the objective and rewards. Start reading here.

An episode builds a schedule for the planner's model of a mission (`solvers/routing/model.py`), like the serial schedule
generation scheme of project scheduling (Kolisch, European Journal of Operational Research 90, 1996).

- An action is (task, team). It appends the task to the route of each member, and starts it as early as possible.
- Up to N_TEAMS teams are proposed for a task. Each covers its needs and satisfies all windows, shifts and precedences,
  so every sequence of legal actions gives a valid plan.
- The episode ends when no remaining task has a team. These tasks are left out.
- In the core's `ResourceState`, an entity is an item, a place is a bin and a skill is a resource. An entity is held by
  the last place of its route. As in `task`, `capacity` is a need, which `used` must reach.

The arrays are described in `state.py`.
"""

import numpy as np

from allocenv.core import BoolArray, IntArray, Outcome
from allocenv.core.problem import ILLEGAL_REWARD
from allocenv.core.resource_state import clear, move, place
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.routing.dispatch import Fleet, Layout, build_team, earliest_team
from allocenv.problems.missions.routing.model import NO_TASK
from allocenv.problems.missions.state import State

# The proposed teams. Each is built with its own weights for travel time and price; see `build_team`.
EARLIEST = 0  # can start first
BALANCED = 1  # trades a later start for less travel
NEAREST = 2  # travels least
CHEAPEST = 3  # costs least
N_TEAMS = 4
TRAVEL_WEIGHTS = (0.0, 1.0, 1e3, 0.0)
PRICE_WEIGHTS = (0.0, 1.0, 0.0, 1e6)

# In a good schedule, a member travels and waits for about this fraction of the mean travel time to the task. Without it
# in the forecast, putting off the tasks of large teams would look like a gain.
LIKELY_TRAVEL = 0.6

# Proposing teams


@kernel
def _layout(state: State, row: int) -> Layout:
    """Return views of one row's mission."""
    mission = state.mission
    return Layout(
        mission.travel[row],
        mission.ability[row],
        mission.price[row],
        mission.need[row],
        mission.duration[row],
        mission.earliest_start[row],
        mission.latest_start[row],
        mission.predecessors[row],
    )


@kernel
def _fleet(state: State, row: int) -> Fleet:
    """Return views of one row's entities. The lengths of `free_at` and `lacking` exclude the padding."""
    return Fleet(
        state.schedule.free_at[row, : state.mission.n_entities[row]],
        state.alloc.bin_of[row],
        state.schedule.task_end[row],
        state.scratch.is_member[row],
        state.scratch.ready_at[row],
        state.scratch.rank[row],
        state.scratch.lacking[row, : state.mission.n_skills[row]],
    )


@kernel
def update_proposals(state: State, row: int) -> None:
    """Find the earliest team for each task that has not been served."""
    layout = _layout(state, row)
    fleet = _fleet(state, row)
    proposals = state.proposals
    proposals.n_ready[row] = 0
    proposals.first_start[row] = np.inf

    for task in range(state.mission.n_tasks[row]):
        start = np.inf if is_served(state, row, task) else earliest_team(layout, fleet, task)
        proposals.start[row, task] = start
        if start == np.inf:
            continue

        proposals.n_ready[row] += 1
        proposals.first_start[row] = min(proposals.first_start[row], start)
        for entity in range(fleet.free_at.size):
            proposals.members[row, task, entity] = fleet.is_member[entity]

        size, waiting, travel, way_home, slack = measure_team(state, row, task, fleet.is_member, start)
        proposals.size[row, task] = size
        proposals.waiting[row, task] = waiting
        proposals.travel[row, task] = travel
        proposals.way_home[row, task] = way_home
        proposals.slack[row, task] = slack


@kernel
def measure_team(
    state: State, row: int, task: int, is_member: BoolArray, start: float
) -> tuple[int, float, float, float, float]:
    """Return the size, waiting, travel, way home and slack of a team, [M], as `Proposals` defines them."""
    mission = state.mission
    size = 0
    waiting = 0.0
    travel = 0.0
    way_home = 0.0
    slack = np.inf

    for entity in range(mission.n_entities[row]):
        if is_member[entity]:
            leg = mission.travel[row, state.alloc.bin_of[row, entity], task]
            size += 1
            waiting += start - state.schedule.free_at[row, entity] - leg
            travel += leg
            way_home = max(way_home, mission.return_time[row, entity, task])
            slack = min(slack, mission.latest_start[row, entity, task] - start)
    return size, waiting, travel, way_home, slack


@kernel
def propose_teams(state: State, row: int, task: int) -> None:
    """Write the teams for a task to `scratch.team_members`, and their start times to `scratch.team_start`."""
    layout = _layout(state, row)
    fleet = _fleet(state, row)
    scratch = state.scratch

    for team in range(N_TEAMS):
        scratch.team_start[row, team] = np.inf
        if not is_ready(state, row, task):
            continue

        start = build_team(layout, fleet, task, TRAVEL_WEIGHTS[team], PRICE_WEIGHTS[team])
        for entity in range(fleet.free_at.size):
            scratch.team_members[row, team, entity] = fleet.is_member[entity]
        if not _repeats_earlier_team(state, row, team):
            scratch.team_start[row, team] = start


@kernel
def team_cost(state: State, row: int, task: int, team: int) -> float:
    """Return a proposed team's start time, plus its price and travel as the objective weighs them; inf if masked."""
    mission = state.mission
    cost: float = state.scratch.team_start[row, team]
    if cost == np.inf:
        return cost

    for entity in range(mission.n_entities[row]):
        if state.scratch.team_members[row, team, entity]:
            travel = mission.travel[row, state.alloc.bin_of[row, entity], task]
            cost += mission.price[row, entity] + mission.travel_weight[row] * travel
    return cost


@kernel
def _repeats_earlier_team(state: State, row: int, team: int) -> bool:
    members = state.scratch.team_members
    for earlier in range(team):
        n_differences = 0
        for entity in range(state.mission.n_entities[row]):
            n_differences += members[row, team, entity] != members[row, earlier, entity]
        if n_differences == 0:
            return True
    return False


# Legal actions


@kernel
def is_served(state: State, row: int, task: int) -> bool:
    """Return whether the task is part of the schedule."""
    return bool(state.schedule.task_end[row, task] < np.inf)


@kernel
def is_ready(state: State, row: int, task: int) -> bool:
    """Return whether the task exists and can be served next."""
    return bool(0 <= task < state.mission.n_tasks[row] and state.proposals.start[row, task] < np.inf)


@kernel
def is_blocked(state: State, row: int, task: int) -> bool:
    """Return whether the task waits for a predecessor that has not been served."""
    for index in range(state.mission.predecessors.shape[2]):
        predecessor = state.mission.predecessors[row, task, index]
        if predecessor != NO_TASK and not is_served(state, row, predecessor):
            return True
    return False


@kernel
def _is_legal(state: State, row: int, task: int, team: int) -> bool:
    """Return whether the action is legal. `propose_teams` must have been called for the task.

    If no task is ready, (0, 0) is legal and ends the episode. Some missions have no task that can be served at all.
    """
    if state.proposals.n_ready[row] == 0:
        return task == 0 and team == 0
    return bool(0 <= team < N_TEAMS and state.scratch.team_start[row, team] < np.inf)


@kernel
def placement_mask(state: State, tasks: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the legal teams, [B, N_TEAMS], of each row's chosen task, [B]."""
    for row in range(lo, hi):
        task = as_index(tasks[row])
        propose_teams(state, row, task)
        for team in range(N_TEAMS):
            out[row, team] = _is_legal(state, row, task, team)


# Transitions


@kernel
def restart(state: State, row: int) -> None:
    """Start an episode on the mission that the row holds."""
    mission = state.mission
    schedule = state.schedule
    n_tasks = mission.n_tasks[row]

    clear(state.alloc, row)
    for entity in range(mission.n_entities[row]):
        place(state.alloc, row, entity, n_tasks + entity, 0)
        schedule.free_at[row, entity] = mission.shift_start[row, entity]

    for task in range(n_tasks):
        schedule.task_start[row, task] = np.inf
        schedule.task_end[row, task] = np.inf
        state.proposals.size[row, task] = 1  # a guess for the forecast, until the task has had a team
        for entity in range(mission.n_entities[row]):
            schedule.team[row, task, entity] = False

    schedule.n_served[row] = 0
    schedule.total_travel[row] = 0.0
    schedule.total_price[row] = 0.0
    schedule.steps[row] = 0
    schedule.has_ended[row] = False
    update_proposals(state, row)
    update_objective(state, row)


@kernel
def serve(state: State, row: int, task: int, team: int, is_member: BoolArray, start: float) -> None:
    """Apply the legal action (task, team), given the team's members [M] and its start time."""
    mission = state.mission
    schedule = state.schedule
    end = start + mission.duration[row, task]

    for entity in range(mission.n_entities[row]):
        if is_member[entity]:
            schedule.total_travel[row] += mission.travel[row, state.alloc.bin_of[row, entity], task]
            schedule.total_price[row] += mission.price[row, entity]
            schedule.team[row, task, entity] = True
            schedule.free_at[row, entity] = end
            move(state.alloc, row, entity, task, 0)

    schedule.task_start[row, task] = start
    schedule.task_end[row, task] = end
    schedule.actions[row, schedule.n_served[row], 0] = task
    schedule.actions[row, schedule.n_served[row], 1] = team
    schedule.n_served[row] += 1
    update_proposals(state, row)


@kernel
def step(state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
    """Apply one action in each row; see `Problem.step`."""
    schedule = state.schedule
    scratch = state.scratch

    for row in range(lo, hi):
        task = as_index(actions[row, 0])
        team = as_index(actions[row, 1])
        propose_teams(state, row, task)
        is_legal = _is_legal(state, row, task, team)

        forecast_before = schedule.forecast[row]
        if is_legal and state.proposals.n_ready[row] > 0:
            serve(state, row, task, team, scratch.team_members[row, team], scratch.team_start[row, team])
            update_objective(state, row)
        reward = (forecast_before - schedule.forecast[row]) / state.mission.reward_unit[row]

        schedule.steps[row] += 1
        out.rewards[row] = reward if is_legal else ILLEGAL_REWARD
        out.illegal[row] = not is_legal
        out.terminated[row] = state.proposals.n_ready[row] == 0
        out.truncated[row] = not out.terminated[row] and schedule.steps[row] >= schedule.actions.shape[1]
        schedule.has_ended[row] = out.terminated[row] or out.truncated[row]


# The objective and its forecast


@kernel
def update_objective(state: State, row: int) -> None:
    """Compute the objective of the schedule so far, and the forecast of the final one.

    The objective is the planner's TIME (`solvers/routing/objective.py`), plus a day for each task of mean value that
    is not served. For the benchmarks, it is the makespan.
    """
    mission = state.mission
    makespan, travel_home = end_of_day(state, row)

    time = state.schedule.total_price[row]
    time += mission.travel_weight[row] * (state.schedule.total_travel[row] + travel_home)
    time += _weighted_end(state, row, makespan)

    lost_value = 0.0
    for task in range(mission.n_tasks[row]):
        if not is_served(state, row, task):
            lost_value += mission.unserved_penalty[row, task]

    objective = mission.time_weight[row] * time + mission.day_length[row] * lost_value
    state.schedule.objective[row] = objective
    state.schedule.forecast[row] = _forecast(state, row) if state.proposals.n_ready[row] > 0 else objective


@kernel
def end_of_day(state: State, row: int) -> tuple[float, float]:
    """Return the makespan, and the total travel time of the journeys home."""
    makespan = 0.0
    travel_home = 0.0
    for entity in range(state.mission.n_entities[row]):
        last_place = state.alloc.bin_of[row, entity]
        if last_place < state.mission.n_tasks[row]:
            way_home = state.mission.return_time[row, entity, last_place]
            makespan = max(makespan, state.schedule.free_at[row, entity] + way_home)
            travel_home += way_home
    return makespan, travel_home


@kernel
def _weighted_end(state: State, row: int, makespan: float) -> float:
    """Return the latest end of the tasks with an urgency of at least u, averaged over u. The last is the makespan."""
    mission = state.mission
    last_rank = mission.n_tasks[row] - 1

    weighted_end: float = mission.urgency[row, mission.tasks_by_value[row, last_rank]] * makespan
    latest_end = 0.0
    for rank in range(last_rank):
        task = mission.tasks_by_value[row, rank]
        next_task = mission.tasks_by_value[row, rank + 1]
        if is_served(state, row, task):
            latest_end = max(latest_end, state.schedule.task_end[row, task])
        weighted_end += (mission.urgency[row, task] - mission.urgency[row, next_task]) * latest_end
    return weighted_end


@kernel
def expected_end(state: State, row: int) -> float:
    """Return when the fleet would finish if it shared the remaining work and its likely travel evenly."""
    mission = state.mission
    total_time = 0.0
    for entity in range(mission.n_entities[row]):
        total_time += state.schedule.free_at[row, entity]
    for task in range(mission.n_tasks[row]):
        if not is_served(state, row, task):
            time_per_member = mission.duration[row, task] + LIKELY_TRAVEL * mission.mean_travel_to[row, task]
            total_time += state.proposals.size[row, task] * time_per_member

    mean_time: float = total_time / mission.n_entities[row]
    return mean_time


@kernel
def _forecast(state: State, row: int) -> float:
    """Return a forecast of the final objective.

    It grows when a team waits or travels longer than usual, when it is paid, and when a task loses its last chance.
    Rewards are its decreases, so they come when the damage is done, and still add up to a constant minus the objective
    (potential-based shaping: Ng et al., ICML 1999).
    """
    mission = state.mission
    time = expected_end(state, row) + state.schedule.total_price[row]
    time += mission.travel_weight[row] * state.schedule.total_travel[row]

    lost_value = 0.0
    for task in range(mission.n_tasks[row]):
        if not (is_served(state, row, task) or is_ready(state, row, task) or is_blocked(state, row, task)):
            lost_value += mission.unserved_penalty[row, task]

    forecast: float = mission.time_weight[row] * time + mission.day_length[row] * lost_value
    return forecast
