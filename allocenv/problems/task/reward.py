"""The rewards of task allocation, in units of the mean task value.

With `action="entity"`, a task's net value is paid when the task is done. With teams or members as actions, a reward
is the net value of any team that has just left, plus the change in a forecast of what the other tasks will still earn.

Both add up to the net value, the second minus a constant (potential-based shaping: Ng et al., ICML 1999). The second
has no delay: waiting costs something at once, because values decay and the remaining tasks have less
time. If that loss came only at the horizon, an agent that discounts it would learn to wait for ever.
"""

import math

import numpy as np

from allocenv.core import Outcome
from allocenv.core.problem.base import ILLEGAL_REWARD
from allocenv.jit import kernel
from allocenv.problems.task.instance import TaskInstance
from allocenv.problems.task.params import Params, travel_times
from allocenv.problems.task.state import CLOSED, EPSILON, OPEN, State

MAX_SAMPLED_TASKS = 500  # for the mean trip, which takes a table of all their pairs


@kernel
def write_entity_outcome(state: State, row: int, net_before: float, out: Outcome) -> None:
    """With `action="entity"`, write the reward for the time that has just passed, and whether the episode is over."""
    out.rewards[row] = (state.net_value[row] - net_before) / state.reward_scale[row]
    out.terminated[row] = state.is_over[row]


@kernel
def team_reward(state: State, row: int, team_net_value: float, forecast_before: float, forecast_after: float) -> float:
    """Return the reward for an action that sends a team which will earn this net value; 0 if it sends none."""
    reward: float = (team_net_value - forecast_before + forecast_after) / state.reward_scale[row]
    return reward


@kernel
def end_team_step(state: State, row: int, is_legal: bool, reward: float, out: Outcome) -> None:
    """With teams or members as actions, count a step and write its outcome. An illegal action gets the penalty."""
    state.steps_left[row] -= 1
    state.n_illegal[row] += not is_legal

    out.rewards[row] = reward if is_legal else ILLEGAL_REWARD
    out.illegal[row] = not is_legal
    out.terminated[row] = state.is_over[row]
    out.truncated[row] = state.steps_left[row] <= 0


def service_time(params: Params, instance: TaskInstance) -> float:
    """Return how long a task typically occupies its bin: travel from another task, work, and the wait for a refill."""
    places = instance.task_xy[:: math.ceil(instance.n_tasks / MAX_SAMPLED_TASKS)]
    travel = travel_times(params, places[:, None] - places)
    return max(float(travel.mean() + instance.work.mean()) + params.refill_interval / 2, EPSILON)


@kernel
def forecast(params: Params, state: State, row: int, forming_bin: int, forming_finish: float) -> float:
    """Return the net value that the tasks without a team are expected to earn.

    It is a fraction of their upper bounds: the chance that a service of exponential duration fits into the time that
    the bins have left for each task.

    Args:
        params: the constants of time and travel.
        state: the running instances.
        row: the row of the instance.
        forming_bin: a bin whose team is still forming, but counts as having left; or NO_BIN.
        forming_finish: when that team is expected to finish.
    """
    n_unserved = state.n_tasks[row] - state.next_task[row]
    total_bound = 0.0
    for task in range(state.next_task[row], state.n_tasks[row]):
        total_bound += state.task_bound[row, task]

    time_left = params.horizon - state.now[row]
    bin_time_left = 0.0
    for task_bin in range(state.n_bins[row]):
        if task_bin == forming_bin:
            bin_time_left += params.horizon - forming_finish
            continue

        is_closed = state.phase[row, task_bin] == CLOSED
        bin_time_left += params.horizon - state.finish_time[row, task_bin] if is_closed else time_left

        if state.phase[row, task_bin] == OPEN:
            task = state.bin_task[row, task_bin]
            value_left = state.bin_value[row, task_bin] / max(state.task_value[row, task], EPSILON)
            total_bound += value_left * state.task_bound[row, task]
            n_unserved += 1

    if state.is_over[row] or n_unserved == 0:
        return 0.0

    time_per_task = max(min(bin_time_left / n_unserved, time_left), 0.0)
    expected_net: float = total_bound * (1.0 - np.exp(-time_per_task / state.service_time[row]))
    return expected_net
