"""What view 2 changes in the observation of proposed teams under the plain rules. It adds no column.

In view 1, times are in tenths of the horizon. A user's day is long, so all teams look equally quick, and an agent ranks
the tasks by their value. That decays while a task waits, so a task that was passed over once is passed over again. And
the horizon of a file that states none was fitted to all of its tasks, including those that have yet to arrive.

So in view 2:

- A task shows its value without the decay that it has already suffered.
- No feature depends on the horizon. The unit of time follows from the quickest team on offer.
- The column of a team's duration compares its *burden* with the lightest on offer. The lightest always looks short, so
  an agent has no reason to wait.

A burden is a duration in which travel counts extra, because the work has to be done sooner or later, and travel can be
saved. It is lower for a large team, which is rarely free, and it falls while the task waits. The constants were chosen
on days of `benchmarks/pages/scarce_fleet.py` with seeds below 100.
"""

import numpy as np

from allocenv.core import FloatArray, Observation
from allocenv.jit import kernel
from allocenv.problems.task.observation import teams
from allocenv.problems.task.params import Params
from allocenv.problems.task.proposals import Proposals
from allocenv.problems.task.state import CLOSED, EMPTY, EPSILON, State, row_params
from allocenv.problems.task.teams import features as columns
from allocenv.problems.task.teams.scaling import clip
from allocenv.problems.task.teams.scratch import Scratch

VIEW = 2

TRAVEL_WEIGHT = 3.0
WAITING_WEIGHT = 0.1  # a burden is halved once its task has waited for ten times its duration

SHORT = 0.1  # the quickest team's duration in the unit of time, and what the lightest burden shows
LONG = 2.6  # what an infinite burden would show
SHOWN_TIME_LEFT = 0.8  # as a fraction of the horizon; a team that would end after the horizon is never proposed


@kernel
def compare_offers(
    shared: Params, state: State, scratch: Scratch, proposals: Proposals, out: Observation, lo: int, hi: int
) -> None:
    """Change the values and the times in an observation that `teams.observe` has written."""
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        quickest = lightest = next_finish = np.inf
        for task_bin in range(state.n_bins[row]):
            if proposals.is_legal[row, task_bin]:
                duration, burden = _duration_and_burden(params, state, scratch, row, task_bin)
                quickest = min(quickest, duration)
                lightest = min(lightest, burden)
            elif state.phase[row, task_bin] == CLOSED:
                next_finish = min(next_finish, state.finish_time[row, task_bin] - state.now[row])

        has_offers = quickest < np.inf
        time_unit = (quickest if has_offers else 1.0) / SHORT
        context = out.context[row]
        if has_offers:
            context[columns.TIME_LEFT] = SHOWN_TIME_LEFT
            context[columns.NEXT_FINISH] = min(next_finish / time_unit, 2.0)

        for task_bin in range(state.n_bins[row]):
            if state.phase[row, task_bin] == EMPTY:
                continue
            first_value = state.task_value[row, state.bin_task[row, task_bin]]
            teams.describe_task(params, state, scratch, row, task_bin, time_unit, out.bins[row, task_bin])
            out.bins[row, task_bin, teams.TASK_VALUE] = min(first_value / state.value_unit[row], 4.0)
            if not proposals.is_legal[row, task_bin]:
                continue

            team = out.slots[row, task_bin]
            _, burden = _duration_and_burden(params, state, scratch, row, task_bin)
            team[columns.DURATION] = LONG - (LONG - SHORT) * lightest / burden
            team[columns.TIME_LEFT] = team[columns.TIME_LEFT_AFTER] = SHOWN_TIME_LEFT
            team[columns.NEXT_FINISH] = context[columns.NEXT_FINISH]
            team[columns.GRACE_LEFT] = out.bins[row, task_bin, teams.GRACE_LEFT]
            team[columns.SAVING_SOON] = team[columns.SAVING_NEXT]
            _describe_team(params, state, scratch, row, task_bin, time_unit, team)


@kernel
def _duration_and_burden(
    params: Params, state: State, scratch: Scratch, row: int, task_bin: int
) -> tuple[float, float]:
    """Return the time until the proposed team would be done, and its burden."""
    _, _, travel, _ = columns.summarise_team(params, state, scratch, row, task_bin)
    work = max(state.task_work[row, state.bin_task[row, task_bin]], EPSILON)

    n_members = 0
    for entity in range(state.n_entities[row]):
        n_members += scratch.team[row, task_bin, entity]

    urgency = 1.0 + WAITING_WEIGHT * _time_waited(state, row, task_bin) / (travel + work)
    return travel + work, (TRAVEL_WEIGHT * travel + work) / (np.sqrt(max(n_members, 1)) * urgency)


@kernel
def _time_waited(state: State, row: int, task_bin: int) -> float:
    waited: float = max(state.now[row] - state.task_arrival[row, state.bin_task[row, task_bin]], 0.0)
    return waited


@kernel
def _describe_team(
    params: Params, state: State, scratch: Scratch, row: int, task_bin: int, time_unit: float, team: FloatArray
) -> None:
    """Write the team's remaining times, its values as if the task had just arrived, and the products of features."""
    cost, _, max_travel, mean_travel = columns.summarise_team(params, state, scratch, row, task_bin)
    team[columns.MEMBER_WAIT] = min((max_travel - mean_travel) / time_unit, 3.0)
    team[columns.AGE] = min(_time_waited(state, row, task_bin) / time_unit, 3.0)

    task = state.bin_task[row, task_bin]
    decay_time = max(max_travel + state.task_work[row, task] - params.grace, 0.0)
    value = max(state.task_value[row, task] * params.decay**decay_time, EPSILON)
    net = max(value - cost, EPSILON)
    team[columns.MARGIN] = net / value
    team[columns.VALUE] = clip(np.log2(value / state.value_unit[row]), -3.0, 3.0) / 2.0
    team[columns.NET] = clip(np.log2(net / state.value_unit[row]), -4.0, 4.0) / 2.0
    columns.write_products(team)
