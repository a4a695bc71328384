"""The observation of mode `migration`. A slot describes a candidate extent and the read that has offered it.

The statistics of an extent are those of its middle page. Counts and times are on logarithmic scales. The features of
an extent are described from 0 to 1, and observed from -1 to 1.

Axes: T requests.
"""

import math
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, FeatureNames, FloatArray
from allocenv.core.observation import NO_BIN, FeatureTable
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.episode import BatchState, EpisodeParams
from allocenv.problems.storage.observation.devices import DEVICE_FEATURES, write_device_features
from allocenv.problems.storage.observation.scales import (
    MAX_COUNT,
    MAX_PAGES,
    MAX_REQUESTS,
    MAX_TURNOVERS,
    MIN_TURNOVERS,
    log_scale_all,
    squash,
)
from allocenv.problems.storage.observation.track_record import (
    FULL_SCALE,
    N_RECORD_FEATURES,
    RECORD_FEATURES,
    track_records,
)
from allocenv.problems.storage.reward.prefetch_gain import prefetch_cost_us
from allocenv.problems.storage.simulator.costs import access_us, page_saving_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.heat_settings import HeatSettings
from allocenv.problems.storage.simulator.history import TIME_CONSTANTS, History, heat_at
from allocenv.problems.storage.simulator.prefetch import (
    BEHIND,
    FIRST_SUCCESSOR,
    N_CANDIDATES,
    CandidateExtents,
    pages_to_promote,
    source_of,
)
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

STOP_SLOT = N_CANDIDATES

# The windows of the moving averages, in requests
SHORT_WINDOW = 4
LONG_WINDOW = 200

# The same for all candidates of a read
READ_FEATURES = FeatureTable()
READ_FEATURES.add(
    "the read: its size",
    "the read: the number of sequential reads that have led up to it",
    "the read: the slowest of its access counts",
    "the read: its pages have been used before",
    "the read: it has the size of the last request to its pages",
    f"of the last {SHORT_WINDOW} or so requests, the sequential reads",
    "of the same requests, the successors of the read before them",
    "of the same requests, those that arrived sooner than a prefetch takes",
)

SLOT_FEATURES = FeatureTable()
SLOT_FEATURES.add(*READ_FEATURES.descriptions)
IS_STOP = SLOT_FEATURES.add("the slot that stops prefetching until the next read; its other features are 0")
IS_AHEAD = SLOT_FEATURES.add("the extent lies after the read")
IS_BEHIND = SLOT_FEATURES.add("it lies before the read")
IS_SUCCESSOR = SLOT_FEATURES.add("it was one of the next reads, the last time that this address was read")
DISTANCE = SLOT_FEATURES.add("the pages between the read and an extent ahead, or the reads before a successor")
REPEATS = SLOT_FEATURES.add("how often in a row a successor has followed this address")
SIZE = SLOT_FEATURES.add("its size")
MISSING = SLOT_FEATURES.add("the fraction of its pages that would move")
BREAK_EVEN = SLOT_FEATURES.add(
    "its wear and room c on the fastest legal device, against a read's saving s: c / (c + s)"
)
USED = SLOT_FEATURES.add("the fraction of its pages that have been used before")
HEAT = SLOT_FEATURES.add(*(f"its access count, decaying over {turnovers:g} turnovers" for turnovers in TIME_CONSTANTS))
AGE = SLOT_FEATURES.add("the turnovers since its last use; 1: never")
INTERVAL = SLOT_FEATURES.add("the turnovers between its last two uses; 1: there were fewer")
FIRST_PAGE_AGE = SLOT_FEATURES.add("the requests since its first page was used; 1: never, or long ago")
LAST_PAGE_AGE = SLOT_FEATURES.add("the same for its last page")
LAST_SIZE = SLOT_FEATURES.add("the size of its last request")
LAST_STREAK = SLOT_FEATURES.add("the number of sequential requests that had led up to that one")
WRITE_SHARE = SLOT_FEATURES.add("the share of writes in its recent uses")
CAME_AFTER = SLOT_FEATURES.add("how closely its last use followed the previous use of the read's pages; 0: it did not")
CAME_BEFORE = SLOT_FEATURES.add("how closely it preceded that use, or was part of it")
TRACK_RECORD = SLOT_FEATURES.add(*RECORD_FEATURES.descriptions)

CONTEXT_FEATURES = FeatureTable()
CONTEXT_FEATURES.add(f"of the last {LONG_WINDOW} or so requests, those that arrived sooner than a prefetch takes")

# Times are given as t / (t + a random read on the slowest device).
PLACEMENT_FEATURES = FeatureTable()
SAVING = PLACEMENT_FEATURES.add("the time that a read of the extent saves on this device")
COST = PLACEMENT_FEATURES.add("its wear there, plus the price of the room")
DURATION = PLACEMENT_FEATURES.add("the time for which the prefetch keeps the devices busy")

FEATURES = FeatureNames(
    slots=SLOT_FEATURES.descriptions,
    bins=DEVICE_FEATURES.descriptions,
    context=CONTEXT_FEATURES.descriptions,
    placements=PLACEMENT_FEATURES.descriptions,
)
N_READ_FEATURES = len(READ_FEATURES)


@by_address
class RequestFeatures(NamedTuple):
    """The features that depend only on the trace up to each request."""

    read: FloatArray  # [T, READ_FEATURES]
    context: FloatArray  # [T, CONTEXT_FEATURES]
    records: Array  # [T, N_CANDIDATES, RECORD_FEATURES]  as bytes


def request_features(requests: Requests, system: CompiledSystem, history: History) -> RequestFeatures:
    """Return the features of every request of a trace."""
    is_read = ~requests.is_write
    is_sequential = is_read & (history.streak > 0)
    was_used = history.previous != NEVER

    # A read is predicted if it begins where the first successor of the read before it does.
    reads = np.flatnonzero(is_read)
    successors = history.successors[reads[:-1], 0]
    is_predicted = np.zeros_like(is_read)
    is_predicted[reads[1:]] = (successors != NEVER) & (
        requests.first_page[successors] == requests.first_page[reads[1:]]
    )

    slowest = len(system.capacity) - 1
    timing = system.timing
    slow_read_us = timing.first_page_us[READ, slowest] + requests.n_pages * timing.next_page_us[READ, slowest]
    slow_read_us += timing.rotation_us[slowest]
    gap_us = np.diff(requests.time, prepend=0) * system.us_per_tick
    is_hurried = gap_us < 2 * slow_read_us  # a miss, and a prefetch of the same size

    signals = np.column_stack([is_sequential, is_predicted, is_hurried])
    read_columns = [
        log_scale_all(requests.n_pages, MAX_PAGES),
        log_scale_all(history.streak, MAX_COUNT),
        log_scale_all(history.heat[:, -1], MAX_COUNT),
        was_used,
        was_used & (requests.n_pages[history.previous] == requests.n_pages),
        _moving_averages(signals, SHORT_WINDOW),
    ]
    return RequestFeatures(
        read=np.column_stack(read_columns).astype(np.float32),
        context=_moving_averages(is_hurried[:, None], LONG_WINDOW),
        records=track_records(requests, history),
    )


def _moving_averages(signals: Array, window: int) -> FloatArray:
    """Return the exponential moving average of each column, [T, C], which starts as a plain mean."""
    averages = np.array(signals, np.float32, order="C")
    _smooth(averages, window)
    return averages


@kernel
def _smooth(signals: FloatArray, window: int) -> None:
    for request in range(1, signals.shape[0]):
        for column in range(signals.shape[1]):
            before = signals[request - 1, column]
            signals[request, column] = before + (signals[request, column] - before) / min(request + 1, window)


@kernel
def observe(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    history: History,
    settings: HeatSettings,
    features: RequestFeatures,
    batch_state: BatchState,
    row: int,
) -> None:
    """Write the row's observation. The features of illegal slots and placements are zero."""
    state, progress, obs, prices, candidates = batch_state
    read = max(state.next_request[row] - 1, 0)
    slowest = system.capacity.size - 1

    write_device_features(requests, system, params, state, progress, row, obs.bins[row])
    for column in range(obs.context.shape[1]):
        obs.context[row, column] = features.context[read, column]

    for slot in range(N_CANDIDATES):
        out = obs.slots[row, slot]
        out[:] = 0.0
        obs.placements[row, slot, :, :] = 0.0
        obs.slot_mask[row, slot] = False
        obs.slot_bin[row, slot] = NO_BIN
        source = source_of(state.alloc.bin_of, candidates, row, slot)

        # The fastest legal device comes last, so the slot keeps its figures.
        for device in range(slowest - 1, -1, -1):
            n_pages = pages_to_promote(system, state, candidates, row, slot, device)
            obs.legal[row, slot, device] = n_pages > 0
            if n_pages == 0:
                continue

            saving_us = max(n_pages * page_saving_us(system, source, device, n_pages), 1.0)
            cost_us = prefetch_cost_us(system, settings, prices, row, device, n_pages)
            busy_us = access_us(system, source, READ, n_pages, False) + access_us(system, device, WRITE, n_pages, False)
            obs.placements[row, slot, device, SAVING] = squash(saving_us, params.slow_read_us)
            obs.placements[row, slot, device, COST] = squash(cost_us, params.slow_read_us)
            obs.placements[row, slot, device, DURATION] = squash(busy_us, params.slow_read_us)

            obs.slot_mask[row, slot] = True
            out[MISSING] = n_pages / candidates.n_pages[row, slot]
            out[BREAK_EVEN] = squash(cost_us, saving_us)

        if obs.slot_mask[row, slot]:
            obs.slot_bin[row, slot] = source
            for column in range(N_READ_FEATURES):
                out[column] = features.read[read, column]
            for column in range(N_RECORD_FEATURES):
                out[TRACK_RECORD + column] = features.records[read, slot, column] / FULL_SCALE
            _write_position(requests, history, candidates, row, slot, read, out)
            _write_past_uses(requests, history, state, candidates, row, slot, read, out)
            for column in range(out.size):
                out[column] = 2.0 * out[column] - 1.0


@kernel
def _write_position(
    requests: Requests, history: History, candidates: CandidateExtents, row: int, slot: int, read: int, out: FloatArray
) -> None:
    out[SIZE] = _log_scale(candidates.n_pages[row, slot], MAX_PAGES)
    if slot < BEHIND:
        read_end = requests.first_page[read] + requests.n_pages[read]
        out[IS_AHEAD] = 1.0
        out[DISTANCE] = _log_scale(candidates.first_page[row, slot] - read_end, MAX_PAGES)
    elif slot == BEHIND:
        out[IS_BEHIND] = 1.0
    else:
        rank = slot - FIRST_SUCCESSOR
        out[IS_SUCCESSOR] = 1.0
        out[DISTANCE] = _log_scale(rank, MAX_COUNT)
        out[REPEATS] = _log_scale(history.n_repeats[read, rank], MAX_COUNT)


@kernel
def _write_past_uses(
    requests: Requests,
    history: History,
    state: State,
    candidates: CandidateExtents,
    row: int,
    slot: int,
    read: int,
    out: FloatArray,
) -> None:
    last_access = state.last_access[row]
    begin = candidates.first_page[row, slot]
    end = begin + candidates.n_pages[row, slot]

    n_used = 0
    for page in range(begin, end):
        n_used += last_access[page] != NEVER
    out[USED] = n_used / (end - begin)
    out[FIRST_PAGE_AGE] = _encode_requests(last_access[begin], read)
    out[LAST_PAGE_AGE] = _encode_requests(last_access[end - 1], read)

    last_use = last_access[(begin + end) // 2]
    out[AGE] = _encode_turnovers(history.clock, last_use, read)
    out[INTERVAL] = 1.0
    if last_use != NEVER:
        for index in range(len(TIME_CONSTANTS)):
            out[HEAT + index] = _log_scale(4 * heat_at(history, last_use, read, index), 4 * MAX_COUNT)
        out[INTERVAL] = _encode_turnovers(history.clock, history.previous[last_use], last_use)
        out[LAST_SIZE] = _log_scale(requests.n_pages[last_use], MAX_PAGES)
        out[LAST_STREAK] = _log_scale(history.streak[last_use], MAX_COUNT)
        out[WRITE_SHARE] = min(history.write_share[last_use], 1.0)

        if history.previous[read] != NEVER:
            lag = last_use - history.previous[read]
            out[CAME_AFTER if lag > 0 else CAME_BEFORE] = 1.0 - _log_scale(abs(lag), MAX_REQUESTS)


@kernel
def _log_scale(value: float, maximum: float) -> float:
    return min(math.log(1.0 + value) / math.log(1.0 + maximum), 1.0)


@kernel
def _encode_requests(earlier: int, later: int) -> float:
    return 1.0 if earlier == NEVER else _log_scale(later - earlier, MAX_REQUESTS)


@kernel
def _encode_turnovers(clock: Array, earlier: int, later: int) -> float:
    if earlier == NEVER:
        return 1.0
    return _log_scale((clock[later] - clock[earlier]) / MIN_TURNOVERS, MAX_TURNOVERS / MIN_TURNOVERS)
