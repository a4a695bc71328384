"""The observation and the forecast with `action="team"`, by whole arrays instead of kernels. Only row 0 is read."""

import numpy as np

from allocenv.problems.task.params import CHEBYSHEV, MANHATTAN, NO_TRAVEL
from allocenv.problems.task.state import CLOSED, EMPTY, OPEN

NORMS = {MANHATTAN: 1, CHEBYSHEV: np.inf}
N_TASK_FEATURES = 10
ROUNDING = 1e-9


def travel_times(params, origins, destination):
    """Return the travel time from each origin [n, 2] to one destination."""
    distances = np.linalg.norm(origins - destination, NORMS.get(params.metric), axis=1)
    return distances * (params.metric != NO_TRAVEL) / params.speed


def value_unit(model):
    """Return the mean value of the tasks that have been opened, or 1 if they have none."""
    values = model.task_value[0, : model.next_task[0]]
    return values.mean() if values.any() else 1.0


def team_features(state):
    """Return the extra cost and the overlap of each bin's proposed team, [T, 2]."""
    model = state.model
    teams = state.teams.team[0]
    is_proposed = state.proposals.is_legal[0]
    features = np.zeros((len(teams), 2))

    for task_bin in np.flatnonzero(is_proposed):
        distances = np.linalg.norm(model.xy[0] - model.bin_xy[0, task_bin], axis=1)
        costs = (model.cost[0] + (model.rate[0] + model.bin_rate[0, task_bin]) / 2 * distances) * teams[task_bin]
        extra_cost = (costs.sum() - state.teams.cover_cost[0, task_bin]) / value_unit(model)

        is_rival = is_proposed & (np.arange(len(teams)) != task_bin)
        overlap = (teams[is_rival] @ costs).sum() / max(costs.sum(), ROUNDING)
        features[task_bin] = (np.clip(8 * extra_cost, 0, 4), min(overlap, 4))
    return features


def task_features(params, state):
    """Return the features of each task bin, [T, 10]."""
    model = state.model
    phase = model.phase[0]
    time_unit = params.horizon / 10
    time_to_finish = (model.finish_time[0] - model.now[0]) / time_unit
    slot_of_entity = model.alloc.bin_of[0]

    features = np.zeros((len(phase), N_TASK_FEATURES))
    features[:, :3] = phase[:, None] == [OPEN, CLOSED, EMPTY]

    for task_bin in np.flatnonzero(phase != EMPTY):
        is_open = phase[task_bin] == OPEN
        is_other = np.arange(len(phase)) != task_bin
        from_slots = travel_times(params, model.bin_xy[0], model.bin_xy[0, task_bin]) / time_unit
        from_open_slots = from_slots[is_other & (phase == OPEN)]

        from_entities = travel_times(params, model.xy[0], model.bin_xy[0, task_bin]) / time_unit
        arrivals = np.where(slot_of_entity < 0, from_entities, (time_to_finish + from_slots)[slot_of_entity])
        savings = state.teams.saving[0, task_bin]
        has_cover = is_open and np.isfinite(state.teams.cover_cost[0, task_bin]) and savings.sum() > ROUNDING

        cost = state.teams.cover_cost[0, task_bin] if is_open else model.team_cost[0, task_bin]
        grace_left = (model.decay_start[0, task_bin] - model.now[0]) / time_unit
        features[task_bin, 3:] = (
            min(model.bin_value[0, task_bin] / value_unit(model), 4),
            min(cost / value_unit(model), 4),
            np.clip(grace_left, -1, 1) if params.decay < 1 else 1,
            0 if is_open else min(time_to_finish[task_bin], 3),
            min(from_open_slots.mean(), 3) if len(from_open_slots) else 0,
            from_slots[is_other & (phase == CLOSED)].min(initial=3),
            min(np.average(arrivals, weights=savings), 3) if has_cover else 0,
        )
    return features


def net_value_on_the_way(params, state):
    """Return what the teams that have left will earn when they finish."""
    model = state.model
    decay_time = (model.finish_time[0] - np.maximum(model.decay_start[0], model.now[0])).clip(min=0)
    net_values = model.bin_value[0] * params.decay**decay_time - model.team_cost[0]
    return net_values[model.phase[0] == CLOSED].sum()


def forecast(params, state, instance):
    """Return what the tasks without a team are expected to earn."""
    model = state.model
    phase = model.phase[0, : instance.slots]
    bounds = state.model.task_bound[0]

    current_bounds = list(bounds[model.next_task[0] : instance.n_tasks])
    for task_bin in np.flatnonzero(phase == OPEN):
        task = model.bin_task[0, task_bin]
        current_bounds.append(bounds[task] * model.bin_value[0, task_bin] / instance.value[task])
    if model.is_over[0] or not current_bounds:
        return 0.0

    free_at = np.where(phase == CLOSED, model.finish_time[0, : instance.slots], model.now[0])
    time_per_task = min((params.horizon - free_at).sum() / len(current_bounds), params.horizon - model.now[0])

    travel = np.mean([travel_times(params, instance.task_xy, place) for place in instance.task_xy])
    service_time = travel + instance.work.mean() + params.refill_interval / 2
    return sum(current_bounds) * (1 - np.exp(-time_per_task / service_time))
