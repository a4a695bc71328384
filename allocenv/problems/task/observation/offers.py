"""What view 2 changes in the observation of proposed teams under the plain rules. It adds no column.

In view 1, times are in tenths of the horizon. A user's day is long, so all teams look equally quick, and an agent ranks
the tasks by their value. That decays while a task waits, so a task that was passed over once is passed over again. And
the horizon of a file that states none was fitted to all of its tasks, including those that have yet to arrive.

So in view 2:

- A task shows its value without the decay that it has already suffered.
- The unit of time follows from the quickest team on offer, and the share of the horizon that is left is a constant.
- A team that takes longer than the quickest looks longer still. The quickest always looks short, so that an agent has
  no reason to wait.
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
QUICKEST_DURATION = 0.1  # in the unit of time
SLOWNESS_WEIGHT = 2.0  # a team that takes twice as long as the quickest looks one unit of time longer
SHOWN_TIME_LEFT = 0.8  # a team that would end after the horizon is never proposed


@kernel
def compare_offers(
    shared: Params, state: State, scratch: Scratch, proposals: Proposals, out: Observation, lo: int, hi: int
) -> None:
    """Change the values and the times in an observation that `teams.observe` has written."""
    for row in range(lo, hi):
        params = row_params(shared, state, row)
        quickest = np.inf
        next_finish = np.inf
        for task_bin in range(state.n_bins[row]):
            if proposals.is_legal[row, task_bin]:
                quickest = min(quickest, _times_of_team(params, state, scratch, row, task_bin)[0])
            elif state.phase[row, task_bin] == CLOSED:
                next_finish = min(next_finish, state.finish_time[row, task_bin] - state.now[row])

        has_offers = quickest < np.inf
        time_unit = (quickest if has_offers else 1.0) / QUICKEST_DURATION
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

            if proposals.is_legal[row, task_bin]:
                team = out.slots[row, task_bin]
                team[columns.TIME_LEFT] = context[columns.TIME_LEFT]
                team[columns.NEXT_FINISH] = context[columns.NEXT_FINISH]
                team[columns.GRACE_LEFT] = out.bins[row, task_bin, teams.GRACE_LEFT]
                _describe_times(params, state, scratch, row, task_bin, time_unit, team)
                _describe_values(params, state, scratch, row, task_bin, team)
                columns.write_products(team)


@kernel
def _times_of_team(params: Params, state: State, scratch: Scratch, row: int, task_bin: int) -> tuple[float, float]:
    """Return the time until the proposed team would be done, and the mean time that its members wait for the last."""
    _, _, max_travel, mean_travel = columns.summarise_team(params, state, scratch, row, task_bin)
    duration = max_travel + state.task_work[row, state.bin_task[row, task_bin]]
    return max(duration, EPSILON), max_travel - mean_travel


@kernel
def _describe_times(
    params: Params, state: State, scratch: Scratch, row: int, task_bin: int, time_unit: float, team: FloatArray
) -> None:
    duration, member_wait = _times_of_team(params, state, scratch, row, task_bin)
    slowness = 1.0 - QUICKEST_DURATION * time_unit / duration

    team[columns.DURATION] = min(duration / time_unit + SLOWNESS_WEIGHT * slowness, 3.0)
    team[columns.MEMBER_WAIT] = min(member_wait / time_unit, 3.0)
    team[columns.TIME_LEFT_AFTER] = SHOWN_TIME_LEFT
    team[columns.AGE] = min((state.now[row] - state.opened_at[row, task_bin]) / time_unit, 3.0)
    team[columns.SAVING_SOON] = team[columns.SAVING_NEXT]


@kernel
def _describe_values(params: Params, state: State, scratch: Scratch, row: int, task_bin: int, team: FloatArray) -> None:
    cost, _, max_travel, _ = columns.summarise_team(params, state, scratch, row, task_bin)
    task = state.bin_task[row, task_bin]
    value = state.task_value[row, task] * params.decay ** (max_travel + state.task_work[row, task])
    net = max(value - cost, EPSILON)

    team[columns.MARGIN] = net / max(value, EPSILON)
    team[columns.VALUE] = clip(np.log2(max(value, EPSILON) / state.value_unit[row]), -3.0, 3.0) / 2.0
    team[columns.NET] = clip(np.log2(net / state.value_unit[row]), -4.0, 4.0) / 2.0
