"""What an offer means for the other open tasks: which its members could serve next, and which it harms.

In a working day, it harms a task by taking away entities that could have served it in time. Otherwise, it does so by
pushing it towards the end of the mission or a deadline. `features.harm` holds the degree, for the graph's edges.
"""

import numpy as np

from allocenv.jit import inlined, kernel
from allocenv.problems.missions.observation import columns
from allocenv.problems.missions.observation.scales import in_units, team_time
from allocenv.problems.missions.state import Indices, State, offer_end

MARGIN = 1.0  # a task's lateness counts from so many units of time before the due time


@inlined
def next_start(state: State, row: int, offer: int, task: int) -> float:
    """Return when the members of an offer could start another task afterwards."""
    arrival = offer_end(state, row, offer) + state.mission.travel[row, state.offers.task[row, offer], task]
    start: float = max(arrival, state.tasks.release[row, task])
    return start


@kernel
def describe_next_tasks(state: State, row: int, offer: int, members: Indices) -> None:
    """Write how soon the members could go on, and to how many tasks. It fills `scratch.next_start` for the others."""
    tasks = state.tasks.open[row, : state.tasks.n_open[row]]
    starts = state.scratch.next_start[row]
    for task in tasks:
        starts[task] = next_start(state, row, offer, task)
    starts[state.offers.task[row, offer]] = np.inf

    end = offer_end(state, row, offer)
    features = state.features.offers[row, offer]
    for crew in members:
        latest_starts = state.mission.latest_start[row, state.crews.entity[row, crew]]
        n_next = 0
        first_start = np.inf
        for task in tasks:
            start = starts[task] if starts[task] <= latest_starts[task] else np.inf
            n_next += start < np.inf
            first_start = min(first_start, start)

        if n_next == 0:
            first_start = max(state.crews.free_at[row, crew] + state.outlook.time_left[row, crew], end)

        fraction = state.offers.n_taken[row, offer, crew] / state.offers.size[row, offer]
        features[columns.NEXT_GAP] += 2.0 * fraction * in_units(state, row, first_start - end)
        features[columns.DEAD_END] += 2.0 * fraction / (1.0 + n_next)


@kernel
def describe_losses(state: State, row: int, offer: int, members: Indices) -> None:
    """Write the value that the offer makes impossible, and that which it leaves with fewer options."""
    features = state.features.offers[row, offer]
    harm = state.features.harm[row, offer]
    own_task = state.offers.task[row, offer]

    for position, task in enumerate(state.tasks.open[row, : state.tasks.n_open[row]]):
        share = 0.0 if task == own_task else _removed_share(state, row, offer, members, task)
        harm[position] = share / 2.0
        if share > 0.0:
            value = state.outlook.chain_value[row, task]
            features[columns.LOST_VALUE] += value * (share == 1.0)
            features[columns.THREATENED_VALUE] += value * share / 2.0
            features[columns.THREATENED_YIELD] += value * share**2 / team_time(state, row, task)


@inlined
def _removed_share(state: State, row: int, offer: int, members: Indices, task: int) -> float:
    """Return the largest share of a task's options in one skill that the offer removes; 1 if too few remain."""
    mission = state.mission
    start = state.scratch.next_start[row, task]
    share = 0.0

    for skill in mission.skills[row, task, : mission.n_needed[row, task]]:
        removed = 0
        for crew in members:
            entity = state.crews.entity[row, crew]
            was_in_time = state.tasks.ready_at[row, task, crew] < np.inf
            is_removed = was_in_time & (start > mission.latest_start[row, entity, task])
            removed += is_removed * state.offers.n_taken[row, offer, crew] * mission.ability[row, entity, skill]
        share = max(share, removed / (1.0 + state.outlook.spare[row, task, skill]))
    return min(share, 1.0)


@kernel
def describe_delays(state: State, row: int, offer: int, members: Indices, way_home: float) -> None:
    """Write how far the offer pushes tasks towards the due time and beyond. `way_home` is that of its own team."""
    mission = state.mission
    features = state.features.offers[row, offer]
    harm = state.features.harm[row, offer]
    next_starts = state.scratch.next_start[row]
    due_time = state.outlook.due_time[row]
    margin = MARGIN * mission.time_unit[row]
    worst_lateness = in_units(state, row, offer_end(state, row, offer) + way_home - due_time)
    _describe_threat(state, row, offer, state.offers.task[row, offer], state.offers.start[row, offer])

    for position, task in enumerate(state.tasks.open[row, : state.tasks.n_open[row]]):
        harm[position] = 0.0
        late_start = state.tasks.late_start[row, task]
        due_start = min(due_time - mission.duration[row, task] - state.tasks.time_after[row, task], late_start)
        is_safe = next_starts[task] <= due_start - margin and not mission.has_deadlines[row]
        if is_safe or not _competes(state, row, offer, members, task):
            continue

        start = _delayed_start(state, row, offer, task)
        _describe_threat(state, row, offer, task, start)

        lateness_before = in_units(state, row, state.tasks.start[row, task] - due_start)
        lateness = in_units(state, row, start - due_start)
        pressure = max(lateness + MARGIN, 0.0) ** 2 - max(lateness_before + MARGIN, 0.0) ** 2

        worst_lateness = max(worst_lateness, lateness)
        harm[position] = min(pressure, 1.0)
        features[columns.PRESSURE] += pressure
        features[columns.TEAM_PRESSURE] += pressure * mission.team_size[row, task] / 3.0

    features[columns.LATENESS] = 5.0 * max(worst_lateness, 0.0)


@inlined
def _describe_threat(state: State, row: int, offer: int, task: int, start: float) -> None:
    """Add the share of a task's time until its late start that the offer takes away, by letting it start at `start`."""
    delay = start - state.tasks.start[row, task]
    slack = state.tasks.late_start[row, task] - state.tasks.start[row, task]
    if delay > 0.0 and slack < np.inf:
        value = state.mission.unserved_penalty[row, task]
        features = state.features.offers[row, offer]
        features[columns.LOST_VALUE] += value * (delay > slack)
        features[columns.THREATENED_VALUE] += value * (delay / slack if delay < slack else 1.0) / 2.0


@inlined
def _competes(state: State, row: int, offer: int, members: Indices, task: int) -> bool:
    """Return whether the offer is for another task, and takes an entity that could be in this one's earliest team."""
    takes_one = False
    for crew in members:
        takes_one |= state.tasks.ready_at[row, task, crew] <= state.tasks.start[row, task]
    return bool(takes_one and task != state.offers.task[row, offer])


@inlined
def _delayed_start(state: State, row: int, offer: int, task: int) -> float:
    """Return when a task could start once the offer has been taken, or inf.

    That is at the latest when the offer's members arrive, unless the task then no longer fits into somebody's shift.
    """
    start: float = state.tasks.start[row, task]
    while start < np.inf:
        earlier_start = start
        for skill in state.mission.skills[row, task, : state.mission.n_needed[row, task]]:
            start = _next_chance(state, row, offer, task, skill, start)
        if start == earlier_start:
            break
    return start


@inlined
def _next_chance(state: State, row: int, offer: int, task: int, skill: int, start: float) -> float:
    """Return `start` if the task would then have enough of a skill, and otherwise when more of it arrives."""
    crews = state.crews
    members_arrive = state.scratch.next_start[row, task]
    supply = 0
    next_arrival: float = members_arrive if members_arrive > start else np.inf

    for crew in range(crews.length[row]):
        entity = crews.entity[row, crew]
        ready_at = state.tasks.ready_at[row, task, crew]
        is_in_time = (ready_at < np.inf) & (start <= state.mission.latest_start[row, entity, task])
        units = is_in_time * state.mission.ability[row, entity, skill]
        n_taken = state.offers.n_taken[row, offer, crew]
        n_staying = crews.size[row, crew] - n_taken

        supply += units * (n_staying * (ready_at <= start) + n_taken * (members_arrive <= start))
        next_arrival = min(next_arrival, ready_at if (ready_at > start) & (units * n_staying > 0) else np.inf)
    return start if supply >= state.mission.need[row, task, skill] else next_arrival
