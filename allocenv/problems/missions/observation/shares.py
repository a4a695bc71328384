"""The shares of the fleet that an offer uses and wastes. Four members are few among forty, but all of a trade of four.

Each unit of a skill has a *share*. The shares of the fleet add up to 1, and the busiest skills have most of that.
"""

from allocenv.jit import inlined, kernel
from allocenv.problems.missions.observation import columns
from allocenv.problems.missions.observation.scales import in_units
from allocenv.problems.missions.reward.workload import skill_end
from allocenv.problems.missions.state import READY, State

BOTTLENECK_EXPONENT = 4  # a skill with half the work of the busiest counts a sixteenth as much
SHARE_SCALE = 5.0
MIN_TIME_NEEDED = 1e-6  # in units of time; tasks may take none


@kernel
def update_shares(state: State, row: int) -> None:
    """Write `unit_share` and `time_needed` of the outlook, whose other estimates must be up to date."""
    mission = state.mission
    outlook = state.outlook
    first_start = outlook.first_start[row]
    unit_share = outlook.unit_share[row, : mission.n_skills[row]]

    time_needed = max(outlook.earliest_makespan[row] - first_start, MIN_TIME_NEEDED * mission.time_unit[row])
    total = MIN_TIME_NEEDED**BOTTLENECK_EXPONENT
    for skill in range(len(unit_share)):
        busy_time = skill_end(state, row, skill, first_start) - first_start
        time_needed = max(time_needed, busy_time)
        unit_share[skill] = (busy_time / mission.time_unit[row]) ** BOTTLENECK_EXPONENT
        total += unit_share[skill]

    for skill in range(len(unit_share)):
        unit_share[skill] /= total * max(_units_on_shift(state, row, skill, first_start), 1)
    outlook.time_needed[row] = time_needed


@kernel
def describe_shares(state: State, row: int, offer: int) -> None:
    """Write the features of an offer that are shares."""
    mission = state.mission
    crews = state.crews
    outlook = state.outlook
    task = state.offers.task[row, offer]
    start = state.offers.start[row, offer]
    free_units = state.scratch.free_units[row]

    idle_time = 0.0
    free_share = 0.0
    for skill in range(mission.n_skills[row]):
        free_units[skill] = 0
        for crew in range(crews.length[row]):
            entity = crews.entity[row, crew]
            units = mission.ability[row, entity, skill]
            n_taken = state.offers.n_taken[row, offer, crew]
            idle_since = max(crews.free_at[row, crew], outlook.first_start[row])

            idle_time += outlook.unit_share[row, skill] * units * n_taken * (start - idle_since)
            if crews.free_at[row, crew] <= start < mission.shift[row, entity, 1]:
                free_units[skill] += units * (crews.size[row, crew] - n_taken)
        free_share += outlook.unit_share[row, skill] * free_units[skill]

    for other in state.tasks.open[row, : state.tasks.n_open[row]]:
        may_start = other != task and state.tasks.status[row, other] == READY and state.tasks.start[row, other] <= start
        if may_start and _fits_free_units(state, row, other):
            free_share -= _needed_share(state, row, other)

    tail = mission.duration[row, task] + state.tasks.time_after[row, task]
    features = state.features.offers[row, offer]
    features[columns.USED_SHARE] = SHARE_SCALE * _needed_share(state, row, task)
    features[columns.IDLE_SHARE] = SHARE_SCALE * in_units(state, row, idle_time)
    features[columns.UNUSED_SHARE] = SHARE_SCALE * max(free_share, 0.0)
    features[columns.TAIL_SHARE] = SHARE_SCALE * tail / outlook.time_needed[row]


@inlined
def _units_on_shift(state: State, row: int, skill: int, time: float) -> int:
    mission = state.mission
    units = 0
    for entity in range(mission.n_entities[row]):
        if mission.shift[row, entity, 0] <= time < mission.shift[row, entity, 1]:
            units += mission.ability[row, entity, skill]
    return units


@inlined
def _needed_share(state: State, row: int, task: int) -> float:
    share = 0.0
    for skill in range(state.mission.n_skills[row]):
        share += state.outlook.unit_share[row, skill] * state.mission.need[row, task, skill]
    return share


@inlined
def _fits_free_units(state: State, row: int, task: int) -> bool:
    for skill in range(state.mission.n_skills[row]):
        if state.mission.need[row, task, skill] > state.scratch.free_units[row, skill]:
            return False
    return True
