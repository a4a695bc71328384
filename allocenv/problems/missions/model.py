"""The dynamics of `missions`: legal actions and transitions. Start reading here.

An episode builds a schedule for the planner's model of a mission (`routing/model.py`), like the serial schedule
generation scheme of project scheduling (Kolisch, European Journal of Operational Research 90, 1996).

- An action is (task, team). It appends the task to the route of each member, and starts it as early as possible.
- The teams are those of the task's offers (`offers/offers.py`). Each covers its needs and satisfies all windows, shifts
  and precedences, so every sequence of legal actions gives a valid plan.
- Agents choose among the tasks that have offers. Solvers may serve any ready task with its default team.
- The episode ends when no remaining task has a team. These tasks are left out.
- In the core's `ResourceState`, an entity is an item, a place is a bin and a skill is a resource. An entity is held by
  the last place of its route. As in `task`, `capacity` is a need, which `used` must reach.

The arrays are described in `state.py`, and the rewards in `reward/reward.py`.
"""

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, Outcome
from allocenv.core.problem.base import ILLEGAL_REWARD
from allocenv.core.resource_state import clear, move, place
from allocenv.jit import kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.offers.default_team import default_team
from allocenv.problems.missions.offers.offers import update_offers
from allocenv.problems.missions.reward.objective import objective
from allocenv.problems.missions.reward.reward import charge_team, clear_parts, update_forecast
from allocenv.problems.missions.state import N_TEAMS, READY, State

DEFAULT_TEAM = 0

# Legal actions


@kernel
def _n_teams(state: State, row: int, task: int) -> int:
    """Return the number of legal teams for any slot.

    If no task is open, (0, 0) is legal and ends the episode. Some missions have no task that can be served at all.
    """
    if state.tasks.n_open[row] == 0:
        return 1 if task == 0 else 0
    if not (0 <= task < state.mission.n_tasks[row] and state.tasks.status[row, task] == READY):
        return 0

    n_offers: int = state.offers.n_of_task[row, task]
    return max(n_offers, 1)


@kernel
def placement_mask(state: State, tasks: IntArray, out: BoolArray, lo: int, hi: int) -> None:
    """Write the legal teams, [B, N_TEAMS], of each row's chosen task, [B]."""
    for row in range(lo, hi):
        n_teams = _n_teams(state, row, as_index(tasks[row]))
        for team in range(N_TEAMS):
            out[row, team] = team < n_teams


@kernel
def _gather_team(state: State, row: int, task: int, team: int) -> float:
    """Write the members of a ready task's legal team to `scratch.is_member`, and return its start."""
    offers = state.offers
    if offers.n_of_task[row, task] == 0:
        return default_team(state, row, task)

    offer = offers.of_task[row, task, team]
    for entity in range(state.mission.n_entities[row]):
        n_taken = offers.n_taken[row, offer, state.crews.crew_of[row, entity]]
        state.scratch.is_member[row, entity] = state.crews.rank[row, entity] < n_taken

    start: float = offers.start[row, offer]
    return start


@kernel
def write_teams(state: State, rows: IntArray, actions: IntArray, starts: Array, members: BoolArray) -> None:
    """Write the starts [n] and the members [n, M] of legal actions [n, 2] in their rows [n]. Both start as zeros."""
    for index in range(len(rows)):
        row = as_index(rows[index])
        if state.tasks.n_open[row] > 0:
            starts[index] = _gather_team(state, row, as_index(actions[index, 0]), as_index(actions[index, 1]))
            for entity in range(state.mission.n_entities[row]):
                members[index, entity] = state.scratch.is_member[row, entity]


# Transitions


@kernel
def restart(state: State, row: int) -> None:
    """Start an episode on the mission that the row holds."""
    clear_schedule(state, row)
    for task in range(state.mission.n_tasks[row]):
        state.tasks.total_distance[row, task] = 0.0
    for task in range(state.mission.n_tasks[row]):
        _add_distances(state, row, task, 1.0)

    _update(state, row)
    clear_parts(state, row)


@kernel
def clear_schedule(state: State, row: int) -> None:
    """Empty the schedule, and put each entity at its depot."""
    mission = state.mission
    schedule = state.schedule
    n_tasks = mission.n_tasks[row]

    clear(state.alloc, row)
    for entity in range(mission.n_entities[row]):
        place(state.alloc, row, entity, n_tasks + entity, 0)
        schedule.free_at[row, entity] = mission.shift[row, entity, 0]

    for task in range(n_tasks):
        schedule.task_start[row, task] = np.inf
        schedule.task_end[row, task] = np.inf
        for entity in range(mission.n_entities[row]):
            schedule.team[row, task, entity] = False

    schedule.n_served[row] = 0
    schedule.total_travel[row] = 0.0
    schedule.total_price[row] = 0.0
    schedule.steps[row] = 0
    schedule.has_ended[row] = False


@kernel
def serve(state: State, row: int, task: int, team: int, start: float) -> None:
    """Add the legal action (task, team) to the schedule, given its start, and its members in `scratch.is_member`."""
    mission = state.mission
    schedule = state.schedule
    end = start + mission.duration[row, task]

    for entity in range(mission.n_entities[row]):
        if state.scratch.is_member[row, entity]:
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


@kernel
def step(state: State, actions: IntArray, out: Outcome, lo: int, hi: int) -> None:
    """Apply one action in each row; see `Problem.step`."""
    schedule = state.schedule

    for row in range(lo, hi):
        task = as_index(actions[row, 0])
        team = as_index(actions[row, 1])
        is_legal = 0 <= team < _n_teams(state, row, task)

        forecast_before = state.forecast.total[row]
        clear_parts(state, row)
        if is_legal and state.tasks.n_open[row] > 0:
            start = _gather_team(state, row, task, team)
            charge_team(state, row, task, start)
            serve(state, row, task, team, start)
            _add_distances(state, row, task, -1.0)
            _update(state, row)
        reward = (forecast_before - state.forecast.total[row]) / state.mission.reward_unit[row]

        schedule.steps[row] += 1
        out.rewards[row] = reward if is_legal else ILLEGAL_REWARD
        out.illegal[row] = not is_legal
        out.terminated[row] = state.tasks.n_open[row] == 0
        out.truncated[row] = not out.terminated[row] and schedule.steps[row] >= schedule.actions.shape[1]
        schedule.has_ended[row] = out.terminated[row] or out.truncated[row]


@kernel
def _update(state: State, row: int) -> None:
    """Compute all that follows from the schedule."""
    state.schedule.objective[row] = objective(state, row)
    update_offers(state, row)
    update_forecast(state, row)
    state.features.is_current[row] = False


@kernel
def _add_distances(state: State, row: int, target: int, sign: float) -> None:
    """Add the travel times to one task to the others' `total_distance`, or subtract them."""
    for task in range(state.mission.n_tasks[row]):
        travel = state.mission.travel[row, task, target]
        if task != target and travel < np.inf:
            state.tasks.total_distance[row, task] += sign * travel
