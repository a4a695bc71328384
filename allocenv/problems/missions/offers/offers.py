"""Finds the tasks that can still be served, and makes the offers. An offer is a task together with a team.

The candidates of all ready tasks compete for a shortlist, on which little idle time and an early start count. A task
on that list is offered with its default team, and then with its shortlisted ones. So the number of offers is bounded,
however large the mission. Two ready tasks are offered whatever their rank, since putting them off may be ruinous: that
with the longest tail, and that which a deadline needs first.
"""

import numpy as np

from allocenv.jit import inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.offers.crews import update_crews
from allocenv.problems.missions.offers.default_team import default_team
from allocenv.problems.missions.offers.teams import find_candidates, form_team
from allocenv.problems.missions.routing.model import NO_TASK
from allocenv.problems.missions.state import BLOCKED, LOST, N_TEAMS, READY, SERVED, State

START_WEIGHT = 0.8  # relative to the idle time

# A task's further teams queue behind the best teams of other tasks, by a handicap in units of time. Near the end, any
# task may decide the makespan, so nearly all are offered.
HANDICAP = 0.2
FINAL_HANDICAP = 5.0
N_FINAL_TASKS = 16


@kernel
def update_offers(state: State, row: int) -> None:
    """Write the crews, the tasks' status, the candidates and the offers that follow from the schedule so far."""
    tasks = state.tasks
    update_crews(state, row)

    tasks.n_open[row] = 0
    for task in state.mission.tasks_in_order[row, : state.mission.n_tasks[row]]:
        state.offers.n_of_task[row, task] = 0
        status = _update_task(state, row, task)
        tasks.status[row, task] = status
        if status in (READY, BLOCKED):
            tasks.open[row, tasks.n_open[row]] = task
            tasks.n_open[row] += 1
    _pass_backwards(state, row)

    state.offers.length[row] = 0
    for position in range(_write_shortlist(state, row)):
        task = state.scratch.listed_task[row, position]
        if state.offers.n_of_task[row, task] == 0:
            _offer_default_team(state, row, task)
        if state.offers.n_of_task[row, task] < N_TEAMS:
            _offer_candidate(state, row, task, state.scratch.listed_candidate[row, position])
    _offer_critical_tasks(state, row)


@inlined
def _update_task(state: State, row: int, task: int) -> int:
    """Write a task's times and candidates, and return its status. Its predecessors must be up to date."""
    mission = state.mission
    tasks = state.tasks
    crews = state.crews

    tasks.start[row, task] = state.schedule.task_start[row, task]
    if tasks.start[row, task] < np.inf:
        return SERVED

    release = mission.earliest_start[row, task]
    is_blocked = False
    for predecessor in mission.predecessors[row, task]:
        if predecessor == NO_TASK:
            break
        release = max(release, tasks.start[row, predecessor] + mission.duration[row, predecessor])
        is_blocked |= tasks.status[row, predecessor] != SERVED
    tasks.release[row, task] = release

    for crew in range(crews.length[row]):
        ready_at = max(release, crews.free_at[row, crew] + mission.travel[row, crews.place[row, crew], task])
        is_in_time = ready_at <= mission.latest_start[row, crews.entity[row, crew], task]
        tasks.ready_at[row, task, crew] = ready_at if is_in_time else np.inf

    find_candidates(state, row, task)
    if state.candidates.length[row, task] == 0:
        return LOST

    tasks.start[row, task] = state.candidates.start[row, task, 0]
    return BLOCKED if is_blocked else READY


@kernel
def _pass_backwards(state: State, row: int) -> None:
    """Write `time_after` and `late_start` of the open tasks, by the backward pass of the critical path method."""
    mission = state.mission
    open_tasks = state.tasks.open[row, : state.tasks.n_open[row]]
    duration = mission.duration[row]
    time_after = state.tasks.time_after[row]
    late_start = state.tasks.late_start[row]

    for task in open_tasks:
        time_after[task] = mission.way_home[row, task]
        late_start[task] = mission.last_start[row, task]

    for task in open_tasks[::-1]:
        for predecessor in mission.predecessors[row, task]:
            if predecessor == NO_TASK:
                break
            time_after[predecessor] = max(time_after[predecessor], duration[task] + time_after[task])
            late_start[predecessor] = min(late_start[predecessor], late_start[task] - duration[predecessor])


@kernel
def _offer_critical_tasks(state: State, row: int) -> None:
    """Offer the ready task with the longest tail, and that with the earliest late start."""
    longest = as_index(NO_TASK)
    longest_tail = -np.inf
    most_urgent = as_index(NO_TASK)
    first_late_start = np.inf

    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        if state.tasks.status[row, task] != READY:
            continue
        if state.mission.tail[row, task] > longest_tail:
            longest = as_index(task)
            longest_tail = state.mission.tail[row, task]
        if state.tasks.late_start[row, task] < first_late_start:
            most_urgent = as_index(task)
            first_late_start = state.tasks.late_start[row, task]

    for critical_task in (longest, most_urgent):
        if critical_task != NO_TASK and state.offers.n_of_task[row, critical_task] == 0:
            _offer_default_team(state, row, critical_task)


@kernel
def _write_shortlist(state: State, row: int) -> int:
    """Write the candidates with the lowest keys to `scratch`, in order, and return their number."""
    is_final = state.tasks.n_open[row] <= N_FINAL_TASKS
    handicap = (FINAL_HANDICAP if is_final else HANDICAP) * state.mission.time_unit[row]
    length = as_index(0)

    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        if state.tasks.status[row, task] != READY:
            continue

        best = as_index(0)
        for candidate in range(1, state.candidates.length[row, task]):
            if _key(state, row, task, candidate) < _key(state, row, task, best):
                best = candidate

        best_key = _key(state, row, task, best)
        for candidate in range(state.candidates.length[row, task]):
            key = best_key if candidate == best else 2.0 * _key(state, row, task, candidate) - best_key + handicap
            length = _insert(state, row, length, key, task, candidate)
    return length


@inlined
def _key(state: State, row: int, task: int, candidate: int) -> float:
    candidates = state.candidates
    key: float = candidates.idle_time[row, task, candidate] + START_WEIGHT * candidates.start[row, task, candidate]
    return key


@inlined
def _insert(state: State, row: int, length: int, key: float, task: int, candidate: int) -> int:
    """Insert a candidate into the shortlist, and return the new length. A spare entry takes the one that drops out."""
    keys = state.scratch.listed_key[row]
    tasks = state.scratch.listed_task[row]
    candidates = state.scratch.listed_candidate[row]
    tails = state.mission.tail[row]  # at a single site, many keys are equal

    position = length
    while position > 0 and key <= keys[position - 1]:
        if key == keys[position - 1] and tails[task] <= tails[tasks[position - 1]]:
            break
        keys[position] = keys[position - 1]
        tasks[position] = tasks[position - 1]
        candidates[position] = candidates[position - 1]
        position -= 1

    keys[position] = key
    tasks[position] = task
    candidates[position] = candidate
    return min(length + 1, as_index(state.mission.n_shortlisted[row]))


@kernel
def _offer_default_team(state: State, row: int, task: int) -> None:
    start = default_team(state, row, task)
    offer = _draft(state, row, task, start)
    for entity in range(state.mission.n_entities[row]):
        state.offers.n_taken[row, offer, state.crews.crew_of[row, entity]] += state.scratch.is_member[row, entity]
    _add_unless_repeated(state, row, offer)


@kernel
def _offer_candidate(state: State, row: int, task: int, candidate: int) -> None:
    candidates = state.candidates
    lead = as_index(candidates.lead[row, task, candidate])
    n_first = as_index(candidates.n_first[row, task, candidate])

    offer = _draft(state, row, task, candidates.start[row, task, candidate])
    size = form_team(state, row, task, lead, n_first)
    for crew in state.scratch.team[row, :size]:
        state.offers.n_taken[row, offer, crew] += 1
    _add_unless_repeated(state, row, offer)


@kernel
def _draft(state: State, row: int, task: int, start: float) -> int:
    """Begin an offer without members behind the last one, and return its index."""
    offers = state.offers
    offer: int = offers.length[row]
    offers.task[row, offer] = task
    offers.start[row, offer] = start
    for crew in range(state.crews.length[row]):
        offers.n_taken[row, offer, crew] = 0
    return offer


@kernel
def _add_unless_repeated(state: State, row: int, offer: int) -> None:
    offers = state.offers
    n_taken = offers.n_taken[row]
    task = offers.task[row, offer]

    for earlier in offers.of_task[row, task, : offers.n_of_task[row, task]]:
        is_same = True
        for crew in range(state.crews.length[row]):
            is_same &= n_taken[offer, crew] == n_taken[earlier, crew]
        if is_same:
            return

    size = 0
    idle_time = 0.0
    for crew in range(state.crews.length[row]):
        size += n_taken[offer, crew]
        idle_time += n_taken[offer, crew] * (offers.start[row, offer] - state.crews.free_at[row, crew])

    offers.size[row, offer] = size
    offers.idle_time[row, offer] = idle_time / size
    offers.of_task[row, task, offers.n_of_task[row, task]] = offer
    offers.n_of_task[row, task] += 1
    offers.length[row] += 1
