"""Mode `placement`: the agent chooses the device of each request, in place of the rule `heat`.

A write goes to the chosen device as a whole. A read is served in place, and its pages then move up to the chosen
device; the slowest leaves them where they are. Everything else is as under the rule (`simulator/heat.py`): which
devices a request may go to, which pages make room, and which are demoted in idle time. Requests that leave no choice
are served without a step.
"""

from typing import NamedTuple

from allocenv.core import FloatArray, IntArray, Outcome
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.episode import BatchState, EpisodeParams
from allocenv.problems.storage.model import begin_step, end_step, record_request
from allocenv.problems.storage.modes.mode import Mode
from allocenv.problems.storage.observation.placement import FEATURES, observe, request_features
from allocenv.problems.storage.reward.placement_gain import NO_VALUES, PageValues, page_values, placement_gain_us
from allocenv.problems.storage.reward.reward import placement_reward, time_saved_us
from allocenv.problems.storage.simulator.heat import (
    choose_target,
    demote_while_idle,
    may_place,
    serve_and_evict,
    target_of,
)
from allocenv.problems.storage.simulator.heat_settings import HeatSettings
from allocenv.problems.storage.simulator.history import History, history_of
from allocenv.problems.storage.simulator.system import DEFAULT_BURST_RESERVE, CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests, Trace


@by_address
class PlacementTables(NamedTuple):
    """All that is computed in advance for a trace."""

    history: History
    settings: HeatSettings
    features: FloatArray  # [T, REQUEST_FEATURES]
    values: PageValues  # only the reward `gain` reads them


def tables_of(trace: Trace, system: CompiledSystem, settings: HeatSettings, horizon: int) -> PlacementTables:
    """Return the tables of a trace, for rewards that look at the requests before `horizon`."""
    history = history_of(trace.requests, system)
    values = page_values(trace, system, history, settings, horizon) if horizon > 0 else NO_VALUES
    return PlacementTables(history, settings, request_features(trace.requests, history), values)


@kernel
def warm_up(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    tables: PlacementTables,
    batch_state: BatchState,
    row: int,
) -> None:
    """Let the rule place the requests before the window, and observe the first one in it."""
    history, settings, features, _ = tables
    state, progress, _, prices, _ = batch_state

    while state.next_request[row] < progress.begin[row]:
        target = choose_target(requests, system, history, settings, state, prices, row)
        _serve(requests, system, params, tables, batch_state, row, target)
    observe(requests, system, params, features, batch_state, row)


@kernel
def step(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    tables: PlacementTables,
    batch_state: BatchState,
    actions: IntArray,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Serve each row's next request as its action says, and the following ones for as long as they leave no choice."""
    state, progress, obs, _, _ = batch_state

    for row in range(lo, hi):
        first_request = state.next_request[row]
        saved_before_us = time_saved_us(system, state, progress, row)

        gain_us = 0.0
        if begin_step(params, state, progress, obs.legal, row, actions, out):
            if params.horizon > 0:
                gain_us = placement_gain_us(requests, system, tables.values, state, row, actions[row, 1])
            _serve_until_choice(requests, system, params, tables, batch_state, row, actions[row, 1])
        end_step(state, progress, row, out)

        saved_us = time_saved_us(system, state, progress, row) - saved_before_us
        out.rewards[row] += placement_reward(params, state, progress, row, gain_us, saved_us, first_request)

        observe(requests, system, params, tables.features, batch_state, row)


@kernel
def _serve_until_choice(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    tables: PlacementTables,
    batch_state: BatchState,
    row: int,
    device: int,
) -> None:
    state, progress, _, _, _ = batch_state
    slowest = system.capacity.size - 1

    while True:
        _serve(requests, system, params, tables, batch_state, row, target_of(requests, system, state, row, device))
        if state.next_request[row] == progress.end[row]:
            return

        for faster_device in range(slowest):
            if may_place(requests, system, state, row, faster_device):
                return
        device = slowest


@kernel
def _serve(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    tables: PlacementTables,
    batch_state: BatchState,
    row: int,
    target: int,
) -> None:
    """Serve the next request on the target, and use the idle time after it."""
    history, settings, _, _ = tables
    state, progress, _, prices, _ = batch_state

    serve_and_evict(requests, system, history, settings, state, prices, row, target)
    record_request(params, state, progress, row)

    if state.next_request[row] < progress.end[row]:
        demote_while_idle(requests, system, history, settings, state, prices, row)


MODE = Mode(
    features=FEATURES,
    n_slots=1,
    steps_per_request=1,
    defaults={"accounting": "charged", "loop": "closed", "wear_price": 0.0, "burst_reserve": DEFAULT_BURST_RESERVE},
    tables=tables_of,
    step=step,
)
