"""Forms the candidate teams of a task.

The crews queue in the order in which they could start the task. Each in turn *leads* a team: it sets the start, and is
joined by those ahead of it that lose least time by waiting. Every possible team has a last member in the queue, so the
first candidate starts as early as any team can, and there is one whenever the task can be served at all.

A team is a list with the crew of each member. Its *idle time* is the mean time that they travel and wait.
"""

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.jit import inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.state import MAX_CANDIDATES, Indices, State

NO_CREW = -1


@kernel
def find_candidates(state: State, row: int, task: int) -> None:
    """Write the task's entries of `state.candidates`, given `tasks.ready_at`."""
    crews = state.crews
    candidates = state.candidates
    skills = state.mission.skills[row, task, : state.mission.n_needed[row, task]]
    team = state.scratch.team[row]
    candidates.length[row, task] = 0

    queue = state.scratch.queue[row, : crews.length[row]]
    for crew in range(len(queue)):
        queue[crew] = state.tasks.ready_at[row, task, crew]

    absent = state.scratch.absent[row]
    for skill in skills:
        absent[skill] = state.mission.need[row, task, skill]

    while candidates.length[row, task] < MAX_CANDIDATES:
        lead = _pop_first(queue)
        if lead == NO_CREW:
            return
        if not _supply(absent, skills, state.mission.ability[row, crews.entity[row, lead]], crews.size[row, lead]):
            continue

        # The lead sends as many members as are of use, or only one and those that the others leave room for.
        size = form_team(state, row, task, lead, crews.size[row, lead])
        n_leading = _count(team[:size], lead)
        _add_candidate(state, row, task, team[:size], lead, crews.size[row, lead])
        if n_leading > 1:
            size = form_team(state, row, task, lead, as_index(1))
            if _count(team[:size], lead) < n_leading:
                _add_candidate(state, row, task, team[:size], lead, as_index(1))


@inlined
def form_team(state: State, row: int, task: int, lead: int, n_first: int) -> int:
    """Write a team without redundant members to `scratch.team`, and return its size; 0 if there is none.

    It begins with up to `n_first` members of the lead.
    """
    skills = state.mission.skills[row, task, : state.mission.n_needed[row, task]]
    crews = state.crews
    ready_at = state.tasks.ready_at[row, task]
    start = ready_at[lead]
    for skill in skills:
        state.scratch.lacking[row, skill] = state.mission.need[row, task, skill]

    size, is_complete = _recruit(state, row, skills, lead, n_first, as_index(0))
    for crew in range(crews.length[row]):
        if is_complete:
            break
        is_ahead = ready_at[crew] < start or (ready_at[crew] == start and crew <= lead)
        if is_ahead and start <= state.mission.latest_start[row, crews.entity[row, crew], task]:
            n_available = crews.size[row, crew] - n_first * (crew == lead)
            size, is_complete = _recruit(state, row, skills, crew, n_available, size)

    has_surplus = False
    for skill in skills:
        has_surplus |= state.scratch.lacking[row, skill] < 0
    if has_surplus:
        size = _drop_redundant(state, row, skills, size)
    return size if is_complete else 0


@inlined
def _recruit(state: State, row: int, skills: Indices, crew: int, n_available: int, size: int) -> tuple[int, bool]:
    """Add members of a crew to an incomplete team while they help. Return its size, and whether it is complete."""
    ability = state.mission.ability[row, state.crews.entity[row, crew]]
    lacking = state.scratch.lacking[row]

    for _ in range(n_available):
        if not _helps(lacking, skills, ability):
            break
        state.scratch.team[row, size] = crew
        size += 1
        if _supply(lacking, skills, ability, as_index(1)):
            return size, True
    return size, False


@kernel
def _drop_redundant(state: State, row: int, skills: Indices, size: int) -> int:
    """Drop the members that the team can do without, the last to join first. Return its new size."""
    team = state.scratch.team[row]
    lacking = state.scratch.lacking[row]

    for member in range(size - 1, -1, -1):
        ability = state.mission.ability[row, state.crews.entity[row, team[member]]]
        if _supply(lacking, skills, ability, as_index(-1)):
            size -= 1
            for later in range(member, size):
                team[later] = team[later + 1]
        else:
            _supply(lacking, skills, ability, as_index(1))
    return size


@inlined
def _add_candidate(state: State, row: int, task: int, team: Indices, lead: int, n_first: int) -> None:
    """Record a team, if there is room. One that has no need of its lead is left to an earlier lead."""
    candidates = state.candidates
    index = candidates.length[row, task]
    if index == MAX_CANDIDATES or _count(team, lead) == 0:
        return

    start = state.tasks.ready_at[row, task, lead]
    idle_time = 0.0
    for crew in team:
        idle_time += start - state.crews.free_at[row, crew]

    candidates.lead[row, task, index] = lead
    candidates.n_first[row, task, index] = n_first
    candidates.start[row, task, index] = start
    candidates.idle_time[row, task, index] = idle_time / len(team)
    candidates.length[row, task] += 1


@inlined
def _helps(lacking: LongArray, skills: Indices, ability: LongArray) -> bool:
    for skill in skills:  # noqa: SIM110  kernels cannot use generators
        if lacking[skill] > 0 and ability[skill] > 0:
            return True
    return False


@inlined
def _supply(lacking: LongArray, skills: Indices, ability: LongArray, n_entities: int) -> bool:
    """Subtract the ability [K] of some entities from what is lacking [K]. Return whether all `skills` are covered."""
    is_covered = True
    for skill in skills:
        lacking[skill] -= n_entities * ability[skill]
        is_covered &= lacking[skill] <= 0
    return is_covered


@inlined
def _count(team: Indices, crew: int) -> int:
    n_members = 0
    for member in team:
        n_members += member == crew
    return n_members


@inlined
def _pop_first(queue: Array) -> int:
    """Remove the crew with the lowest finite time from the queue, and return it or NO_CREW."""
    first = as_index(NO_CREW)
    first_time = np.inf
    for crew in range(len(queue)):
        if queue[crew] < first_time:
            first = crew
            first_time = queue[crew]

    if first != NO_CREW:
        queue[first] = np.inf
    return first
