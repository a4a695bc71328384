"""Estimates of how the rest of the mission will go, on which the features build.

- *Now* is the mean time at which the entities are free.
- The *expected end* is when the fleet would finish if it shared the open tasks evenly. Each skill has one too.
- The *due time* is a likely makespan: the last expected end plus a journey home, or the earliest makespan if later.
- In a working day, a crew's *time left* lasts until the latest end of a task that it can serve. Each task's work is
  spread over those who can serve it, in proportion to their time left. A crew's *load* is the fraction that this fills.
  In other missions, both are 0.
"""

import numpy as np

from allocenv.jit import inlined, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.missions.observation.shares import update_shares
from allocenv.problems.missions.reward.objective import earliest_makespan
from allocenv.problems.missions.reward.workload import ANY_SKILL, end_of_work, first_start, skill_end
from allocenv.problems.missions.routing.model import NO_TASK
from allocenv.problems.missions.state import SERVED, State, is_open

LIKELY_WAY_HOME = 0.6  # as a fraction of the mean travel time
MIN_ROOM = 1e-3  # in units of time; keeps a load finite
WORST_USE = 3.0  # the idle time, in units, of a crew without an offer
LONGEST_CHAIN = 4.0  # as observed. In units of time, all chains of a long project would be clipped to the same length


@kernel
def update_outlook(state: State, row: int) -> None:
    """Write `state.outlook`. At least one task must be open."""
    _update_ends(state, row)
    update_shares(state, row)
    _update_options(state, row)
    _update_chains(state, row)
    _update_uses(state, row)

    if state.mission.is_working_day[row]:
        for task in state.mission.tasks_by_yield[row, : state.mission.n_tasks[row]]:
            if is_open(state, row, task):
                _spread_work(state, row, task)


@kernel
def _update_ends(state: State, row: int) -> None:
    mission = state.mission
    outlook = state.outlook

    demand = 0.0
    longest_chain = 0.0
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        demand += mission.team_size[row, task] * mission.likely_time[row, task]
        longest_chain = max(longest_chain, state.tasks.time_after[row, task])

    outlook.chain_unit[row] = max(mission.time_unit[row], longest_chain / LONGEST_CHAIN)
    outlook.now[row] = end_of_work(state, row, as_index(ANY_SKILL), 0.0, 0.0)
    outlook.first_start[row] = first_start(state, row)
    outlook.expected_end[row] = end_of_work(state, row, as_index(ANY_SKILL), demand, 0.0)
    outlook.earliest_makespan[row] = earliest_makespan(state, row)

    last_end = outlook.expected_end[row]
    for skill in range(mission.n_skills[row]):
        outlook.skill_end[row, skill] = skill_end(state, row, skill, 0.0)
        last_end = max(last_end, outlook.skill_end[row, skill])
    outlook.due_time[row] = max(outlook.earliest_makespan[row], last_end + LIKELY_WAY_HOME * mission.mean_travel[row])


@kernel
def _update_options(state: State, row: int) -> None:
    """Write each task's spare skills and slack, and each crew's time left. Clear the loads."""
    mission = state.mission
    crews = state.crews
    outlook = state.outlook
    longest_time_left = mission.day_length[row] if mission.is_working_day[row] else 0.0

    for crew in range(crews.length[row]):
        outlook.time_left[row, crew] = 0.0
        outlook.load[row, crew] = 0.0

    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        ready_at = state.tasks.ready_at[row, task]
        slack = 0.0
        for crew in range(crews.length[row]):
            outlook.load_share[row, task, crew] = 0.0
            if ready_at[crew] < np.inf:
                latest_start = mission.latest_start[row, crews.entity[row, crew], task]
                slack = max(slack, latest_start - ready_at[crew])
                time_left = latest_start + mission.duration[row, task] - crews.free_at[row, crew]
                outlook.time_left[row, crew] = max(outlook.time_left[row, crew], min(time_left, longest_time_left))

        least_spare = np.inf
        for skill in mission.skills[row, task, : mission.n_needed[row, task]]:
            spare = -mission.need[row, task, skill]
            for crew in range(crews.length[row]):
                supply = crews.size[row, crew] * mission.ability[row, crews.entity[row, crew], skill]
                spare += supply * (ready_at[crew] < np.inf)
            outlook.spare[row, task, skill] = spare
            least_spare = min(least_spare, spare)

        outlook.slack[row, task] = min(slack, state.tasks.late_start[row, task] - state.tasks.start[row, task])
        outlook.least_spare[row, task] = least_spare
        outlook.prior_load[row, task] = 0.0


@kernel
def _update_chains(state: State, row: int) -> None:
    """Write the value that depends on each task. A successor counts once for each path to it, hence the limit."""
    mission = state.mission
    chain_value = state.outlook.chain_value[row]
    for task in state.tasks.open[row, : state.tasks.n_open[row]]:
        chain_value[task] = mission.unserved_penalty[row, task]

    for task in state.tasks.open[row, : state.tasks.n_open[row]][::-1]:
        for predecessor in mission.predecessors[row, task]:
            if predecessor == NO_TASK:
                break
            if state.tasks.status[row, predecessor] != SERVED:
                chain_value[predecessor] += min(chain_value[task], mission.n_tasks[row])


@kernel
def _update_uses(state: State, row: int) -> None:
    """Write the least idle time among each crew's offers, and that among its offers for the other tasks."""
    offers = state.offers
    for crew in range(state.crews.length[row]):
        best_task = NO_TASK
        best = WORST_USE * state.mission.time_unit[row]
        second_best = best

        for offer in range(offers.length[row]):
            if offers.n_taken[row, offer, crew] == 0:
                continue
            if offers.task[row, offer] != best_task:
                second_best = min(second_best, max(best, offers.idle_time[row, offer]))
            if offers.idle_time[row, offer] < best:
                best = offers.idle_time[row, offer]
                best_task = offers.task[row, offer]

        state.outlook.best_task[row, crew] = best_task
        state.outlook.best_use[row, crew] = best
        state.outlook.second_best_use[row, crew] = second_best


@kernel
def _spread_work(state: State, row: int, task: int) -> None:
    """Add a task to the loads. A member brings all its skills at once, so only its largest share counts."""
    mission = state.mission
    crews = state.crews
    outlook = state.outlook
    ready_at = state.tasks.ready_at[row, task]
    shares = outlook.load_share[row, task]

    for skill in mission.skills[row, task, : mission.n_needed[row, task]]:
        room = MIN_ROOM * mission.time_unit[row]
        for crew in range(crews.length[row]):
            ability = mission.ability[row, crews.entity[row, crew], skill] * (ready_at[crew] < np.inf)
            room += ability * crews.size[row, crew] * outlook.time_left[row, crew]

        share = mission.need[row, task, skill] * mission.likely_time[row, task] / room
        for crew in range(crews.length[row]):
            if mission.ability[row, crews.entity[row, crew], skill] > 0 and ready_at[crew] < np.inf:
                shares[crew] = max(shares[crew], share)

    for crew in range(crews.length[row]):
        outlook.load[row, crew] += shares[crew]
        outlook.prior_load[row, task] += work_share(state, row, task, crew) * outlook.load[row, crew]


@inlined
def work_share(state: State, row: int, task: int, crew: int) -> float:
    """Return the fraction of a task's work that has been spread to a crew."""
    outlook = state.outlook
    time: float = outlook.load_share[row, task, crew] * outlook.time_left[row, crew] * state.crews.size[row, crew]
    total_time: float = state.mission.team_size[row, task] * state.mission.likely_time[row, task]
    return time / total_time if total_time > 0.0 else 0.0
