"""The features of an offer: what it costs, whom it takes, and whom it leaves."""

import numpy as np

from allocenv.jit import kernel
from allocenv.problems.missions.observation import columns
from allocenv.problems.missions.observation.consequences import describe_delays, describe_losses, describe_next_tasks
from allocenv.problems.missions.observation.scales import (
    FAR,
    HORIZON,
    MIN_TEAM_TIME,
    crew_nearness,
    in_step,
    in_units,
    nearness,
    tightness,
)
from allocenv.problems.missions.observation.shares import describe_shares
from allocenv.problems.missions.state import Indices, State, list_member_crews, offer_end


@kernel
def describe_offer(state: State, row: int, offer: int) -> None:
    """Write the features of an offer. Those of the tasks and crews must have been written."""
    n_crews = list_member_crews(state, row, offer)
    members = state.scratch.team[row, :n_crews]
    way_home = state.tasks.time_after[row, state.offers.task[row, offer]]
    for crew in members:
        entity = state.crews.entity[row, crew]
        way_home = max(way_home, state.mission.return_time[row, entity, state.offers.task[row, offer]])

    _describe_times(state, row, offer, way_home)
    _describe_costs(state, row, offer, members)
    _describe_members(state, row, offer, members)
    _describe_others(state, row, offer)
    describe_shares(state, row, offer)

    describe_next_tasks(state, row, offer, members)
    if state.mission.is_working_day[row]:
        describe_losses(state, row, offer, members)
    else:
        describe_delays(state, row, offer, members, way_home)


@kernel
def _describe_times(state: State, row: int, offer: int, way_home: float) -> None:
    outlook = state.outlook
    task = state.offers.task[row, offer]
    start = state.offers.start[row, offer]
    end = offer_end(state, row, offer)
    overrun = end + way_home - max(outlook.earliest_makespan[row], outlook.expected_end[row])

    features = state.features.offers[row, offer]
    features[columns.DELAY] = in_units(state, row, start - outlook.first_start[row])
    features[columns.EXTRA_DELAY] = in_units(state, row, start - state.tasks.start[row, task])
    features[columns.END] = in_units(state, row, end - outlook.now[row]) / 2.0
    features[columns.WAY_HOME] = min(way_home / outlook.chain_unit[row], HORIZON)
    features[columns.RETURN] = in_units(state, row, end + way_home - outlook.expected_end[row]) / 2.0
    features[columns.OVERRUN] = 3.0 * in_units(state, row, max(overrun, 0.0))
    features[columns.TASK_CRITICALITY] = state.features.tasks[row, task, columns.CRITICALITY]


@kernel
def _describe_costs(state: State, row: int, offer: int, members: Indices) -> None:
    mission = state.mission
    offers = state.offers
    task = offers.task[row, offer]
    size = offers.size[row, offer]

    travel = 0.0
    price = 0.0
    latest_start = max(state.tasks.late_start[row, task], offers.start[row, offer])
    for crew in members:
        entity = state.crews.entity[row, crew]
        travel += offers.n_taken[row, offer, crew] * mission.travel[row, state.crews.place[row, crew], task]
        price += offers.n_taken[row, offer, crew] * mission.price[row, entity]
        latest_start = min(latest_start, mission.latest_start[row, entity, task])

    of_task = state.features.tasks[row, task]
    idle_time = in_units(state, row, offers.idle_time[row, offer])
    mean_travel = in_units(state, row, travel / size)
    team_time = MIN_TEAM_TIME + size * (of_task[columns.WORK] + idle_time)
    reward_per_time = mission.time_weight[row] / mission.reward_unit[row]

    features = state.features.offers[row, offer]
    features[columns.TOTAL_WAITING] = size * (idle_time - mean_travel)
    features[columns.TOTAL_TRAVEL] = size * mean_travel
    features[columns.MEAN_WAITING] = 3.0 * (idle_time - mean_travel)
    features[columns.MEAN_TRAVEL] = 3.0 * mean_travel
    features[columns.EXTRA_IDLE_TIME] = 3.0 * (idle_time - of_task[columns.LEAST_IDLE_TIME] / 2.0)
    features[columns.EXTRA_WORK] = (size - mission.team_size[row, task]) * of_task[columns.WORK]
    features[columns.TEAM_TIGHTNESS] = tightness(state, row, latest_start - offers.start[row, offer])
    features[columns.TEAM_YIELD] = 2.0 * mission.unserved_penalty[row, task] / team_time
    features[columns.PRICE] = 50.0 * reward_per_time * price
    features[columns.TRAVEL_COST] = 30.0 * reward_per_time * mission.travel_weight[row] * travel
    features[columns.ONWARD_TRAVEL] = size * of_task[columns.BEST_NEXT_TASK] / 4.0


@kernel
def _describe_members(state: State, row: int, offer: int, members: Indices) -> None:
    """Write how the offer splits its crews, and what else their time is needed for."""
    offers = state.offers
    outlook = state.outlook
    features = state.features.offers[row, offer]
    features[columns.N_CREWS] = len(members) / 2.0

    for crew in members:
        n_taken = offers.n_taken[row, offer, crew]
        n_staying = state.crews.size[row, crew] - n_taken
        fraction = n_taken / offers.size[row, offer]
        features[columns.LEFT_BEHIND] += n_staying / 2.0
        features[columns.LEFT_ALONE] += n_staying == 1

        is_best_task = outlook.best_task[row, crew] == offers.task[row, offer]
        other_use = outlook.second_best_use[row, crew] if is_best_task else outlook.best_use[row, crew]
        features[columns.REGRET] += 2.0 * fraction * in_units(state, row, other_use - offers.idle_time[row, offer])

        busy_time = offer_end(state, row, offer) - state.crews.free_at[row, crew]
        time_left = max(outlook.time_left[row, crew] - busy_time, 0.0)
        features[columns.TIME_LEFT_AFTER] += fraction * in_units(state, row, time_left) / 3.0
        features[columns.LOADED_TIME] += n_taken * outlook.load[row, crew] * in_units(state, row, busy_time) / 2.0

        idle_time = n_taken * in_units(state, row, offers.start[row, offer] - state.crews.free_at[row, crew])
        features[columns.LOADED_IDLE_TIME] += 2.0 * idle_time * outlook.load[row, crew]
        features[columns.BOTTLENECK_IDLE_TIME] += idle_time * state.features.crews[row, crew, columns.CREW_SKILL_END]


@kernel
def _describe_others(state: State, row: int, offer: int) -> None:
    """Write whether the entities outside the team could replace it, or join it afterwards."""
    crews = state.crews
    task = state.offers.task[row, offer]
    end = offer_end(state, row, offer)
    n_freed_together = 0.0
    n_in_step = 0.0
    n_substitutes = 0.0
    nearest_substitute = np.inf

    for crew in range(crews.length[row]):
        n_staying = crews.size[row, crew] - state.offers.n_taken[row, offer, crew]
        n_freed_together += n_staying * nearness(abs(crews.free_at[row, crew] - end), state.mission.time_unit[row])
        n_in_step += n_staying * in_step(state, row, crew, task, end)

        if n_staying > 0 and state.tasks.ready_at[row, task, crew] < np.inf:
            n_substitutes += n_staying * crew_nearness(state, row, crew, task)
            nearest_substitute = min(nearest_substitute, state.mission.travel[row, crews.place[row, crew], task])

    features = state.features.offers[row, offer]
    features[columns.NEAREST_SUBSTITUTE] = 2.0 * min(in_units(state, row, nearest_substitute), FAR)
    features[columns.SUBSTITUTES_NEARBY] = n_substitutes / state.offers.size[row, offer]
    features[columns.FREED_TOGETHER] = n_freed_together / 3.0
    features[columns.OTHERS_IN_STEP] = n_in_step / 2.0
