"""The rewards of the storage environment. The steps in `modes/` call these functions.

The *time saved* is the latency of the requests if the slowest device served them without queueing, minus their real
latency and the price of the wear. Rewards are in units of a random page read on the slowest device. The parameter
`reward` of `Storage` selects one of two for training, by default `gain`. A replay of a whole trace gives `saving`.

    saving: the time saved during the step.
    gain: what the decision will gain, estimated from the later requests up to `Window.horizon`; see
        `placement_gain.py` and `prefetch_gain.py`. In mode `placement`, the difference between
        these estimates and the time saved is paid out too, so both rewards have the same sum under any policy.

Evaluations do not depend on the reward: they report `Storage.cost`.
"""

from allocenv.jit import kernel
from allocenv.problems.storage.episode import EpisodeParams, Progress
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem

SAVING = "saving"
GAIN = "gain"
REWARDS = (SAVING, GAIN)

PAYOUT_REQUESTS = 200  # with this many requests, a decision's own error adds little noise to its reward


@kernel
def placement_reward(
    params: EpisodeParams,
    state: State,
    progress: Progress,
    row: int,
    gain_us: float,
    saved_us: float,
    first_request: int,
) -> float:
    """Return the reward of a step in mode `placement`, which has served the requests from `first_request` on."""
    if params.horizon == 0:  # the reward `saving` reads no later requests
        return saved_us / params.slow_read_us
    return (gain_us + _pay_out_us(state, progress, row, saved_us - gain_us, first_request)) / params.slow_read_us


@kernel
def migration_reward(params: EpisodeParams, horizon: int, gain_us: float, saved_us: float) -> float:
    """Return the reward of a step in mode `migration`. Stopping has no gain."""
    return (saved_us if horizon == 0 else gain_us) / params.slow_read_us


@kernel
def time_saved_us(system: CompiledSystem, state: State, progress: Progress, row: int) -> float:
    """Return the time saved on the measured requests so far. Like the objective, it ignores a replay's first half."""
    if state.next_request[row] < progress.measure_from[row]:
        return 0.0

    cost_us = state.latency[row] + system.wear_us * (state.pages_written[row, 0] - progress.written_before[row])
    saved_us: float = progress.served_slow_only_us[row] - cost_us
    return saved_us


@kernel
def _pay_out_us(state: State, progress: Progress, row: int, error_us: float, first_request: int) -> float:
    """Add the error of a step's estimate to the row's balance, and return the part of the balance that is due now.

    The step has served the requests from `first_request` on. The last step of an episode gets all that is left. To
    keep that small, the payments are spread over no more requests than remain: one outlier can derail an update.
    """
    progress.balance_us[row] += error_us

    share = 1.0
    if progress.steps_left[row] > 0:
        n_served = state.next_request[row] - first_request
        share = min(n_served / min(PAYOUT_REQUESTS, progress.end[row] - first_request), 1.0)

    due_us: float = share * progress.balance_us[row]
    progress.balance_us[row] -= due_us
    return due_us


@kernel
def illegal_reward(params: EpisodeParams, state: State, row: int) -> float:
    """Return the penalty for an illegal action. Like the cost of a wrong decision, it grows with the next request."""
    request = min(state.next_request[row], params.slow_only_us.size - 1)
    slow_only_us: float = params.slow_only_us[request]
    return -1.0 - slow_only_us / params.slow_read_us
