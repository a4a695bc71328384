"""What an agent observes: the request and the candidates (slots), the devices (bins), the context and the placements.

Slot features follow the papers (Sibyl, ISCA 2022, section 5; Harmonia, arXiv 2503.20507, table 1), which give the
number of quantisation levels but not their edges. All are scaled to [0, 1]:

- Sizes have 8 levels: 1, 2-3, 4-7, ..., 128 pages and more.
- Intervals and counts have 64 levels of a quarter octave. Intervals are measured in requests, and 1 means "never".
- Fractions have 8 levels.

In mode `admission`, the request is described by `admission.FEATURES` instead, and there are no placement features.

Each kernel writes its features in the order in which the tuples below name them.
"""

import math

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM, UNPLACED
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.storage.admission import FEATURES as ADMISSION_FEATURES
from allocenv.problems.storage.admission import write_admission_features
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.endurance import next_target
from allocenv.problems.storage.episode import (
    ADMISSION,
    MIGRATION,
    REQUEST_SLOT,
    Episode,
    EpisodeParams,
    ObservationBuffers,
    Progress,
)
from allocenv.problems.storage.model import may_migrate
from allocenv.problems.storage.reuse import ReuseCounts
from allocenv.problems.storage.state import NEVER, State, current_time
from allocenv.problems.storage.system import WEAR_CREDIT_US, Rules
from allocenv.problems.storage.trace import Requests

SLOT_FEATURES = (
    "the request is a write",
    "size of the request",
    "requests since the (first) page was last accessed",
    "number of accesses to that page",
    "device of that page / (D - 1)",
    "requests since that page was last moved",
    "free fraction of the fastest device",
    "fraction of the pages that are on the fastest device",
    "the request begins where the previous one ended",
    "the slot is a candidate for migration",
)
BIN_FEATURES = (
    "free fraction",
    "wait w until its queue is empty, as w / (1 + w), in units of a random read on the slowest device",
    "time t to read a page, as t / (1 + t), in the same unit",
    "time t to write a page, as t / (1 + t), in the same unit",
    "busy fraction of the time so far",
    "requests since its least recently used page was accessed",
    "used fraction of the writes that its endurance allows (0 without a limit)",
)
CONTEXT_FEATURES = (
    "fraction of the window's requests that are left",
    "migrations left / number of candidates",
    "latency t of the last request, as t / (1 + t), in units of a random read on the slowest device",
    "number n of pages that the last request evicted, as n / (8 + n)",
    "used fraction of the migration bandwidth (0 without a limit)",
)
PLACEMENT_FEATURES = (
    "fraction of the pages that are on the device already",
    "number n of pages that it would have to evict, as n / (8 + n)",
    "service time t of the request on it, as t / (1 + t), in units of a random read on the slowest device",
    "wait until its queue is empty, as in the features of bins",
    "1 if it is faster than the device of the (first) page, -1 if it is slower",
)

COUNT_LEVELS = 64
LEVELS_PER_OCTAVE = 4.0
SIZE_LEVELS = 8
FRACTION_LEVELS = 8
EVICTION_SCALE = 8.0  # the number of evicted pages whose feature is 0.5


def slot_features(mode: int) -> tuple[str, ...]:
    """Return the names of a slot's features in a mode."""
    return ADMISSION_FEATURES if mode == ADMISSION else SLOT_FEATURES


def allocate_observation(n_rows: int, n_slots: int, n_devices: int, mode: int) -> ObservationBuffers:
    """Allocate the observations of `n_rows` episodes."""
    obs = allocate_arrays(
        ObservationBuffers,
        B=n_rows,
        S=n_slots,
        D=n_devices,
        F=len(slot_features(mode)),
        G=len(BIN_FEATURES),
        H=len(CONTEXT_FEATURES),
        P=len(PLACEMENT_FEATURES),
    )
    obs.slot_bin[:] = UNPLACED
    return obs


def refresh_observation(requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int) -> None:
    """Write the row's observation outside of a step."""
    with_migration = True  # has no effect without candidates
    with_admission = params.mode == ADMISSION
    write_observation(requests, rules, params, *episode, row, with_migration, with_admission)


def check_observation(requests: Requests, rules: Rules, params: EpisodeParams, episode: Episode, row: int) -> None:
    """Raise ValueError if the row's stored observation differs from a fresh one."""
    stored_arrays = [array[row].copy() for array in episode.obs]
    refresh_observation(requests, rules, params, episode, row)

    for name, before, after in zip(ObservationBuffers._fields, stored_arrays, episode.obs, strict=True):
        if not np.array_equal(before, after[row]):
            raise ValueError(f"Row {row}: the stored observation `{name}` differs from a fresh one.")


@merged
def write_observation(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    state: State,
    progress: Progress,
    obs: ObservationBuffers,
    reuse: ReuseCounts,
    row: int,
    with_migration: bool,
    with_admission: bool,
) -> None:
    """Write the row's features and masks into `obs`. For the two flags, see `dynamics.py`."""
    _write_device_features(requests, rules, params, state, progress.start_time, obs.bins, row)
    _write_context(rules, params, state, progress, obs.context, row)
    _write_request_mask(requests, rules, params, state, progress, obs.legal, row)

    if with_admission:
        _write_admission_slot(requests, rules, state, progress, obs, reuse, row)
    else:
        if with_migration:
            _write_candidate_masks(rules, state, progress, obs.legal, row)
        for slot in range(obs.legal.shape[1]):
            _write_slot(requests, rules, params, state, progress, obs, row, slot)


# Legal actions


@merged
def _write_request_mask(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    state: State,
    progress: Progress,
    legal: BoolArray,
    row: int,
) -> None:
    """Write the legal targets of the next request into `legal`, [B, S, D]. The slowest device is always legal."""
    capacity = rules.capacity
    max_write_rate = rules.max_write_rate
    clock = state.clock
    pages_written = state.pages_written
    request = state.next_request[row]

    has_choice = params.mode != MIGRATION and progress.steps_left[row] > 0
    n_pages = requests.n_pages[request] if has_choice else 0
    slowest = capacity.size - 1

    for device in range(slowest):
        is_offered = has_choice and (device == 0 or params.mode != ADMISSION)
        legal[row, REQUEST_SLOT, device] = (
            is_offered and next_target(capacity, max_write_rate, clock, pages_written, row, device, n_pages) == device
        )
    legal[row, REQUEST_SLOT, slowest] = True


@kernel
def _write_candidate_masks(rules: Rules, state: State, progress: Progress, legal: BoolArray, row: int) -> None:
    """Write the legal targets of the candidates into `legal`, [B, S, D]."""
    for slot in range(1, legal.shape[1]):
        page = progress.candidates[row, slot - 1]
        may_move = page != NO_ITEM and progress.moves_left[row] > 0 and progress.steps_left[row] > 0
        for device in range(legal.shape[2]):
            legal[row, slot, device] = may_move and may_migrate(rules, state, row, page, device)


# Devices and context


@kernel
def _write_device_features(
    requests: Requests, rules: Rules, params: EpisodeParams, state: State, start_time: Array, bins: FloatArray, row: int
) -> None:
    alloc = state.alloc
    last_access = state.last_access
    free_at = state.free_at
    busy_us = state.busy_us
    pages_written = state.pages_written
    first_page_us = rules.timing.first_page_us
    slow_read_us = params.slow_read_us

    request = state.next_request[row]
    now = current_time(rules, state, row)
    elapsed = state.finish_time[row] - start_time[row]
    wear_period = state.clock[row] + WEAR_CREDIT_US

    for device in range(rules.capacity.size):
        capacity = rules.capacity[device]
        lru_page = alloc.last_held[row, device]

        features = bins[row, device]
        features[0] = _encode_fraction((capacity - alloc.used[row, 0, device]) / capacity)
        features[1] = _encode_wait(requests, rules, slow_read_us, request, free_at[row, device], now)
        features[2] = first_page_us[READ, device] / (first_page_us[READ, device] + slow_read_us)
        features[3] = first_page_us[WRITE, device] / (first_page_us[WRITE, device] + slow_read_us)
        features[4] = min(busy_us[row, device] / elapsed, 1.0) if elapsed > 0.0 else 0.0
        features[5] = 1.0 if lru_page == NO_ITEM else _encode_interval(request, last_access[row, lru_page])
        features[6] = min(pages_written[row, device] / (rules.max_write_rate[device] * wear_period), 1.0)


@merged
def _write_context(
    rules: Rules, params: EpisodeParams, state: State, progress: Progress, context: FloatArray, row: int
) -> None:
    latency = state.last_latency[row] / params.slow_read_us
    n_evicted = state.last_evictions[row]
    n_migrated = state.n_migrated[row]
    max_migrated = rules.max_migration_rate * current_time(rules, state, row)
    window_end = progress.end[row]

    features = context[row]
    features[0] = (window_end - state.next_request[row]) / (window_end - progress.begin[row])
    features[1] = progress.moves_left[row] / max(progress.candidates.shape[1], 1)
    features[2] = latency / (1.0 + latency)
    features[3] = n_evicted / (EVICTION_SCALE + n_evicted)
    features[4] = min(n_migrated / max_migrated, 1.0) if rules.max_migration_rate < np.inf and n_migrated > 0 else 0.0


# Slots and their placements


@merged
def _write_admission_slot(
    requests: Requests,
    rules: Rules,
    state: State,
    progress: Progress,
    obs: ObservationBuffers,
    reuse: ReuseCounts,
    row: int,
) -> None:
    """Write the only slot of mode `admission`. Its features are zero if the request cannot be admitted."""
    obs.slot_mask[row, REQUEST_SLOT] = True
    obs.slot_bin[row, REQUEST_SLOT] = UNPLACED
    for i in range(obs.slots.shape[2]):
        obs.slots[row, REQUEST_SLOT, i] = 0.0

    if progress.steps_left[row] > 0:
        first_page = requests.first_page[state.next_request[row]]
        obs.slot_bin[row, REQUEST_SLOT] = state.alloc.bin_of[row, first_page]
        if obs.legal[row, REQUEST_SLOT, 0]:
            write_admission_features(requests, rules, state, reuse, row, obs.slots[row, REQUEST_SLOT])


@kernel
def _write_slot(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    state: State,
    progress: Progress,
    obs: ObservationBuffers,
    row: int,
    slot: int,
) -> None:
    """Write the features of a slot and of its placements; zeros for an empty slot. `obs.legal` must be up to date."""
    # A candidate is described like a read of one page.
    page = NO_ITEM
    n_pages = 1
    op = READ
    if slot != REQUEST_SLOT:
        page = progress.candidates[row, slot - 1]
    elif params.mode != MIGRATION and progress.steps_left[row] > 0:
        request = state.next_request[row]
        page = requests.first_page[request]
        n_pages = requests.n_pages[request]
        op = WRITE if requests.is_write[request] else READ

    legal = obs.legal
    placements = obs.placements[row, slot]
    has_placement = False
    for device in range(legal.shape[2]):
        has_placement |= legal[row, slot, device]
        if legal[row, slot, device] and page != NO_ITEM:
            _write_placement_features(
                requests, rules, params, state, row, page, n_pages, op, device, placements[device]
            )
        else:
            placements[device, :] = 0.0
    obs.slot_mask[row, slot] = has_placement

    if page == NO_ITEM:
        obs.slot_bin[row, slot] = UNPLACED
        obs.slots[row, slot, :] = 0.0
    else:
        obs.slot_bin[row, slot] = state.alloc.bin_of[row, page]
        _write_slot_features(requests, state, progress, obs, row, slot, page, n_pages, op)


@merged
def _write_slot_features(
    requests: Requests,
    state: State,
    progress: Progress,
    obs: ObservationBuffers,
    row: int,
    slot: int,
    first_page: int,
    n_pages: int,
    op: int,
) -> None:
    """Write the SLOT_FEATURES of an access to these pages. The devices' features must be up to date."""
    bin_of = state.alloc.bin_of
    request = state.next_request[row]
    n_devices = obs.bins.shape[1]
    fastest_free_fraction = obs.bins[row, 0, 0]

    is_sequential = False
    if slot == REQUEST_SLOT and request > progress.begin[row]:
        previous_end = requests.address[requests.first_page[request - 1]] + requests.n_pages[request - 1]
        is_sequential = requests.address[first_page] == previous_end

    features = obs.slots[row, slot]
    features[0] = op
    features[1] = _encode_size(n_pages)
    features[2] = _encode_interval(request, state.last_access[row, first_page])
    features[3] = _encode_count(state.accesses[row, first_page])
    features[4] = bin_of[row, first_page] / (n_devices - 1)
    features[5] = _encode_interval(request, state.last_move[row, first_page])
    features[6] = fastest_free_fraction
    features[7] = _encode_fraction(_count_on_device(bin_of, row, first_page, n_pages, 0) / n_pages)
    features[8] = is_sequential
    features[9] = slot != REQUEST_SLOT


@merged
def _write_placement_features(
    requests: Requests,
    rules: Rules,
    params: EpisodeParams,
    state: State,
    row: int,
    first_page: int,
    n_pages: int,
    op: int,
    device: int,
    features: FloatArray,
) -> None:
    """Write the PLACEMENT_FEATURES of an access to these pages with the device as its target."""
    timing = rules.timing
    slow_read_us = params.slow_read_us
    bin_of = state.alloc.bin_of
    now = current_time(rules, state, row)

    n_present = _count_on_device(bin_of, row, first_page, n_pages, device)
    n_free = rules.capacity[device] - state.alloc.used[row, 0, device]
    n_evicted = max(n_pages - n_present - n_free, 0)
    service_time = (timing.first_page_us[op, device] + (n_pages - 1) * timing.next_page_us[op, device]) / slow_read_us
    levels_up = bin_of[row, first_page] - device

    features[0] = n_present / n_pages
    features[1] = n_evicted / (EVICTION_SCALE + n_evicted)
    features[2] = service_time / (1.0 + service_time)
    features[3] = _encode_wait(requests, rules, slow_read_us, state.next_request[row], state.free_at[row, device], now)
    features[4] = min(max(levels_up, -1), 1)


@inlined
def _count_on_device(bin_of: IntArray, row: int, first_page: int, n_pages: int, device: int) -> int:
    count = 0
    for page in range(first_page, first_page + n_pages):
        count += bin_of[row, page] == device
    return count


# Encodings of quantities as features in [0, 1]


@inlined
def _encode_count(count: int) -> float:
    level = int(LEVELS_PER_OCTAVE * math.log2(1.0 + count))
    return min(level, COUNT_LEVELS - 1) / (COUNT_LEVELS - 1)


@merged
def _encode_interval(request: int, earlier_request: int) -> float:
    if earlier_request == NEVER:
        return 1.0
    return _encode_count(request - earlier_request)


@inlined
def _encode_size(n_pages: int) -> float:
    level = int(math.log2(n_pages))
    return min(level, SIZE_LEVELS - 1) / (SIZE_LEVELS - 1)


@inlined
def _encode_fraction(fraction: float) -> float:
    level = int(fraction * FRACTION_LEVELS)
    return min(level, FRACTION_LEVELS - 1) / (FRACTION_LEVELS - 1)


@inlined
def _encode_wait(
    requests: Requests, rules: Rules, slow_read_us: float, request: int, free_at: float, now: float
) -> float:
    """Encode how long a request would wait for a device whose queue is empty at the time `free_at`."""
    arrival = now
    if rules.open_loop and request < requests.time.size:
        arrival = requests.time[request] * rules.us_per_tick

    wait = max(free_at - arrival, 0.0) / slow_read_us
    return wait / (1.0 + wait)
