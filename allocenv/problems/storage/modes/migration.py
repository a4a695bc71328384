"""Mode `migration`: while the devices are idle, the agent chooses which extents to promote, and to which device.

The slots are the candidates that the last read offers (`simulator/prefetch.py`), and a slot that stops. The agent
promotes one extent after another, until it stops, none is left, or the next request arrives. Requests are then served
without a step until there is a choice again. The rule `heat` places them, and demotes pages (`simulator/heat.py`).
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray, Outcome
from allocenv.core.observation import NO_BIN
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.episode import AWAITED, BY_HEAT, BatchState, EpisodeParams
from allocenv.problems.storage.model import begin_step, end_step, record_request
from allocenv.problems.storage.modes.mode import Mode
from allocenv.problems.storage.observation.migration import (
    FEATURES,
    IS_STOP,
    STOP_SLOT,
    RequestFeatures,
    observe,
    request_features,
)
from allocenv.problems.storage.reward.prefetch_gain import NO_INDEX, AccessIndex, index_accesses, prefetch_gain_us
from allocenv.problems.storage.reward.reward import migration_reward, time_saved_us
from allocenv.problems.storage.reward.urgency import COST_WEIGHT, last_offers, urgency_of
from allocenv.problems.storage.simulator.heat import choose_target, demote_while_idle, serve_and_evict
from allocenv.problems.storage.simulator.heat_settings import HeatSettings
from allocenv.problems.storage.simulator.history import History, history_of
from allocenv.problems.storage.simulator.prefetch import (
    N_CANDIDATES,
    list_candidates,
    may_prefetch,
    pages_to_promote,
    prefetch,
    withdraw_candidates,
)
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests, Trace


@by_address
class MigrationTables(NamedTuple):
    """All that is computed in advance for a trace."""

    history: History
    settings: HeatSettings
    features: RequestFeatures
    accesses: AccessIndex  # only the reward `gain` reads it
    last_offers: IntArray  # [T]  likewise


def tables_of(trace: Trace, system: CompiledSystem, settings: HeatSettings, horizon: int) -> MigrationTables:
    """Return the tables of a trace that has room to prefetch."""
    history = history_of(trace.requests, system)
    features = request_features(trace.requests, system, history)
    accesses = index_accesses(trace) if horizon > 0 else NO_INDEX
    return MigrationTables(history, settings, features, accesses, last_offers(trace.requests, history))


def reset(trace: Trace, batch_state: BatchState, row: int) -> None:
    """Prepare a row whose only legal action is to stop. Its pages get their last use before the warm-up."""
    state, progress, obs, _, candidates = batch_state
    for array in candidates:
        array[row] = 0
    progress.target[row] = BY_HEAT

    n_pages = trace.requests.n_pages[: state.next_request[row]]
    earlier_requests = np.repeat(np.arange(len(n_pages), dtype=np.int32), n_pages)
    np.maximum.at(state.last_access[row], trace.page_accesses[: len(earlier_requests)], earlier_requests)

    obs.slots[row, STOP_SLOT, IS_STOP] = 1.0
    obs.slot_bin[row, STOP_SLOT] = NO_BIN
    obs.legal[row, STOP_SLOT, -1] = True


@kernel
def step(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    tables: MigrationTables,
    batch_state: BatchState,
    actions: IntArray,
    out: Outcome,
    lo: int,
    hi: int,
) -> None:
    """Prefetch or stop as each row's action says, and then serve requests until there is a choice again."""
    history, settings, features, _, _ = tables
    horizon = params.horizon
    state, progress, obs, _, candidates = batch_state

    for row in range(lo, hi):
        if begin_step(params, state, progress, obs.legal, row, actions, out):
            slot = actions[row, 0]
            device = actions[row, 1]
            saved_before_us = time_saved_us(system, state, progress, row)

            gain_us = 0.0
            if slot == STOP_SLOT:
                withdraw_candidates(candidates, row)
            else:
                if horizon > 0:
                    gain_us = _gain_us(requests, system, tables, batch_state, row, slot, device, horizon)
                prefetch(requests, system, state, candidates, row, slot, device)

            _serve_until_choice(requests, system, params, history, settings, batch_state, row)
            saved_us = time_saved_us(system, state, progress, row) - saved_before_us
            out.rewards[row] = migration_reward(params, horizon, gain_us, saved_us)

        end_step(state, progress, row, out)
        observe(requests, system, params, history, settings, features, batch_state, row)


@kernel
def _gain_us(
    requests: Requests,
    system: CompiledSystem,
    tables: MigrationTables,
    batch_state: BatchState,
    row: int,
    slot: int,
    device: int,
    horizon: int,
) -> float:
    """Return the reward `gain` of a legal prefetch."""
    history, settings, _, index, offers = tables
    state, _, _, prices, candidates = batch_state

    urgency = urgency_of(index, offers, state, candidates, row, slot, device, horizon)
    return prefetch_gain_us(
        requests,
        system,
        history,
        settings,
        index,
        state,
        prices,
        candidates,
        row,
        slot,
        device,
        horizon,
        COST_WEIGHT,
        urgency,
    )


@kernel
def _serve_until_choice(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    history: History,
    settings: HeatSettings,
    batch_state: BatchState,
    row: int,
) -> None:
    state, progress, _, prices, candidates = batch_state

    while not _has_choice(requests, system, batch_state, row):
        withdraw_candidates(candidates, row)
        if state.next_request[row] == progress.end[row]:
            break
        demote_while_idle(requests, system, history, settings, state, prices, row)

        target = progress.target[row]
        if target == BY_HEAT or state.next_request[row] < progress.begin[row]:
            target = choose_target(requests, system, history, settings, state, prices, row)
        elif target == AWAITED:
            break
        else:
            progress.target[row] = AWAITED

        list_candidates(requests, history, state, candidates, row)
        serve_and_evict(requests, system, history, settings, state, prices, row, target)
        record_request(params, state, progress, row)


@kernel
def _has_choice(requests: Requests, system: CompiledSystem, batch_state: BatchState, row: int) -> bool:
    """Return whether a candidate can be promoted now. Only the time between two requests of the window counts."""
    state, progress, _, _, candidates = batch_state

    has_choice = False
    if progress.begin[row] < state.next_request[row] < progress.end[row]:
        for candidate in range(N_CANDIDATES):
            for device in range(system.capacity.size - 1):
                has_choice = has_choice or pages_to_promote(system, state, candidates, row, candidate, device) > 0
    return has_choice and may_prefetch(requests, system, state, row)


MODE = Mode(
    features=FEATURES,
    n_slots=N_CANDIDATES + 1,
    steps_per_request=N_CANDIDATES + 1,
    defaults={"accounting": "background", "loop": "open", "wear_price": 2.0, "burst_reserve": 1.0},
    tables=tables_of,
    step=step,
)
