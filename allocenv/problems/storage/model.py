"""The dynamics of hybrid storage. Start reading here.

An episode serves a window of a trace, request by request (`simulator/serving.py`). In terms of
`core/resource_state.py`, a page is an item and a device is a bin. There are two modes, each with its own `step`:

- `modes/placement.py`: the agent chooses the device of each request.
- `modes/migration.py`: the agent chooses which extents to promote while the devices are idle.

This module has what both steps share: checking the action, measuring each request, and ending the episode. An action
is legal if the last observation's mask says so, which `observation/placement.py` or `observation/migration.py` writes.
"""

import numpy as np

from allocenv.core import BoolArray, IntArray, Outcome
from allocenv.jit import kernel
from allocenv.problems.storage.episode import BatchState, EpisodeParams, Progress
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.reward.reward import illegal_reward
from allocenv.problems.storage.simulator.metrics import N_SEGMENTS, latency_level
from allocenv.problems.storage.simulator.state import State, reset_clocks, reset_totals
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests


def open_window(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    batch_state: BatchState,
    row: int,
    window: Window,
) -> None:
    """Begin an episode on a window, which the row has not yet entered. Pages stay where they are."""
    progress = batch_state.progress
    reset_clocks(batch_state.model, row)

    progress.begin[row] = window.begin
    progress.end[row] = window.end
    progress.measure_from[row] = window.measure_from
    progress.start_time[row] = requests.time[window.begin] * system.us_per_tick if system.open_loop else 0.0
    progress.served_slow_only_us[row] = 0.0
    progress.balance_us[row] = 0.0
    for totals in (progress.written_before, progress.segment_latency, progress.latency_counts):
        totals[row] = 0

    # Unlike `sum`, `cumsum` adds the terms in the order in which the steps will subtract them.
    measured = slice(window.measure_from, window.end)
    progress.remaining_slow_only_us[row] = np.cumsum(params.slow_only_us[measured])[-1]
    progress.remaining_fast_only_us[row] = np.cumsum(params.fast_only_us[measured])[-1]


@kernel
def begin_step(
    params: EpisodeParams, state: State, progress: Progress, legal: BoolArray, row: int, actions: IntArray, out: Outcome
) -> bool:
    """Return whether to carry out the row's action. An ended episode ignores it; an illegal one is penalised."""
    out.rewards[row] = 0.0
    out.illegal[row] = False
    out.terminated[row] = False
    if progress.steps_left[row] <= 0:
        return False

    progress.steps_left[row] -= 1
    slot = actions[row, 0]
    device = actions[row, 1]
    if 0 <= slot < legal.shape[1] and 0 <= device < legal.shape[2] and legal[row, slot, device]:
        return True

    out.rewards[row] = illegal_reward(params, state, row)
    out.illegal[row] = True
    state.n_illegal[row] += 1
    return False


@kernel
def end_step(state: State, progress: Progress, row: int, out: Outcome) -> None:
    """End the episode if it has run out of steps or of requests."""
    if state.next_request[row] >= progress.end[row]:
        progress.steps_left[row] = 0
        progress.remaining_slow_only_us[row] = 0.0
        progress.remaining_fast_only_us[row] = 0.0
    out.truncated[row] = progress.steps_left[row] <= 0


@kernel
def record_request(params: EpisodeParams, state: State, progress: Progress, row: int) -> None:
    """Measure the request that was just served, or begin the measurement if the next request is its first."""
    request = state.next_request[row] - 1
    measure_from = progress.measure_from[row]

    if request >= measure_from:
        segment = (request - measure_from) * N_SEGMENTS // (progress.end[row] - measure_from)
        progress.segment_latency[row, segment] += state.last_latency[row]
        progress.latency_counts[row, latency_level(state.last_latency[row])] += 1
        progress.served_slow_only_us[row] += params.slow_only_us[request]
        progress.remaining_slow_only_us[row] -= params.slow_only_us[request]
        progress.remaining_fast_only_us[row] -= params.fast_only_us[request]

    elif request + 1 == measure_from:
        progress.start_time[row] = state.finish_time[row]
        progress.written_before[row] = state.pages_written[row, 0]
        reset_totals(state, row)
