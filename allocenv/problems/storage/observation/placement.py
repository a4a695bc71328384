"""The observation of mode `placement`: what the rule `heat` knows about the next request, but not its verdict.

It leaves out how long the episode has run, the devices' load and ages, and averages over the trace. By these an agent
would recognise the few traces of its training, and do worse on others. Counts and times are on logarithmic scales. The
features of the request and of its placements are described from 0 to 1, and observed from -1 to 1.

Axes: T requests.
"""

import numpy as np

from allocenv.core import FeatureNames, FloatArray
from allocenv.core.observation import NO_BIN, FeatureTable
from allocenv.jit import kernel
from allocenv.problems.storage.episode import REQUEST_SLOT, BatchState, EpisodeParams
from allocenv.problems.storage.observation.scales import (
    MAX_COUNT,
    MAX_PAGES,
    MAX_TURNOVERS,
    MIN_TURNOVERS,
    log_scale_all,
    squash,
)
from allocenv.problems.storage.simulator.costs import page_saving_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.heat import free_pages, may_place, queue_wait_us
from allocenv.problems.storage.simulator.history import TIME_CONSTANTS, History
from allocenv.problems.storage.simulator.moves import count_elsewhere
from allocenv.problems.storage.simulator.state import NEVER
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

REQUEST_FEATURES = FeatureTable()
REQUEST_FEATURES.add(
    *(f"the earlier accesses of its pages, decaying over {turnovers:g} turnovers" for turnovers in TIME_CONSTANTS),
    "the share of writes in their recent uses",
    "the turnovers since the last use of its middle page; 1: never",
    "the same for the request that made that use",
    "its size",
    "it is a write",
    "the number of sequential requests that have led up to it",
    "it has the size of the last request to its middle page",
)
N_REQUEST_FEATURES = len(REQUEST_FEATURES)

# A time t is given as t / (t + s), where s is what a read of the request saves per page on the device.
PLACEMENT_FEATURES = FeatureTable()
MISSING = PLACEMENT_FEATURES.add("the fraction of the request's pages that are not on the device")
FREE = PLACEMENT_FEATURES.add("the free fraction of the device")
VICTIM_PRICE = PLACEMENT_FEATURES.add("the time that its recent victims were worth, per page")
EVICTION_PRICE = PLACEMENT_FEATURES.add("the time that they took to move down, per page")
ROOM_PRICE = PLACEMENT_FEATURES.add("both together, with a random read on the slowest device in place of s")
SAVING = PLACEMENT_FEATURES.add("in that unit, what a read saves per page against the slowest device that holds one")
WAIT = PLACEMENT_FEATURES.add("in that unit, the wait in the device's queue")

SLOT_FEATURES = FeatureTable()
SLOT_FEATURES.add(*REQUEST_FEATURES.descriptions)
SLOT_FEATURES.add(*(f"on the fastest legal device: {text}" for text in PLACEMENT_FEATURES.descriptions[:WAIT]))

DEVICE_FEATURES = FeatureTable()
READ_TIME = DEVICE_FEATURES.add("time t to read a page, as t / (t + a random read on the slowest device)")
WRITE_TIME = DEVICE_FEATURES.add("the same for the time to write a page")

CONTEXT_FEATURES = FeatureTable()
SLOWEST_WAIT = CONTEXT_FEATURES.add("wait t in the queue of the slowest device, as t / (t + a random read on it)")

FEATURES = FeatureNames(
    slots=SLOT_FEATURES.descriptions,
    bins=DEVICE_FEATURES.descriptions,
    context=CONTEXT_FEATURES.descriptions,
    placements=PLACEMENT_FEATURES.descriptions,
)

MIN_SAVING_US = 1e-3  # avoids division by zero where a device is no faster than the slowest


def request_features(requests: Requests, history: History) -> FloatArray:
    """Return the REQUEST_FEATURES of a trace, [T, F]. Each row depends only on the requests up to its own."""
    previous = history.previous
    was_used = previous != NEVER
    earlier_accesses = np.maximum(history.heat - 1.0, 0.0)

    turnovers = np.where(was_used, history.clock - history.clock[previous], np.inf)
    age = log_scale_all(turnovers / MIN_TURNOVERS, MAX_TURNOVERS / MIN_TURNOVERS)

    columns = [
        log_scale_all(4 * earlier_accesses, 4 * MAX_COUNT),
        np.minimum(history.write_share, 1.0),
        age,
        np.where(was_used, age[previous], 1.0),
        log_scale_all(requests.n_pages, MAX_PAGES),
        requests.is_write,
        log_scale_all(history.streak, MAX_COUNT),
        was_used & (requests.n_pages[previous] == requests.n_pages),
    ]
    features: FloatArray = 2 * np.column_stack(columns).astype(np.float32) - 1
    return features


@kernel
def observe(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    features: FloatArray,
    batch_state: BatchState,
    row: int,
) -> None:
    """Write the row's observation. Only legal placements on faster devices have features, and none after the end."""
    state, progress, obs, _, _ = batch_state
    request = state.next_request[row]
    slowest = system.capacity.size - 1
    slot = obs.slots[row, REQUEST_SLOT]
    placements = obs.placements[row, REQUEST_SLOT]

    for device in range(slowest + 1):
        obs.bins[row, device, READ_TIME] = squash(system.timing.first_page_us[READ, device], params.slow_read_us)
        obs.bins[row, device, WRITE_TIME] = squash(system.timing.first_page_us[WRITE, device], params.slow_read_us)
        obs.legal[row, REQUEST_SLOT, device] = device == slowest

    slot[:] = 0.0
    placements[:, :] = 0.0
    obs.context[row, :] = 0.0
    obs.slot_bin[row, REQUEST_SLOT] = NO_BIN
    if progress.steps_left[row] <= 0:
        return

    for column in range(N_REQUEST_FEATURES):
        slot[column] = features[request, column]
    obs.context[row, SLOWEST_WAIT] = squash(queue_wait_us(requests, system, state, row, slowest), params.slow_read_us)

    # The fastest legal device comes last, so the slot keeps its figures.
    for device in range(slowest - 1, -1, -1):
        if may_place(requests, system, state, row, device):
            obs.legal[row, REQUEST_SLOT, device] = True
            _write_placement(requests, system, params, batch_state, row, device, placements[device])
            for column in range(WAIT):
                slot[N_REQUEST_FEATURES + column] = placements[device, column]


@kernel
def _write_placement(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    batch_state: BatchState,
    row: int,
    device: int,
    out: FloatArray,
) -> None:
    state, _, _, prices, _ = batch_state
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]

    source = device
    for page in range(first_page, first_page + n_pages):
        source = max(source, state.alloc.bin_of[row, page])

    saving_us = max(page_saving_us(system, system.capacity.size - 1, device, n_pages), MIN_SAVING_US)
    victim_us = max(prices.victim_us[row, device], 0.0)
    eviction_us = prices.eviction_us[row, device]

    out[MISSING] = count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, device) / n_pages
    out[FREE] = free_pages(system, state, row, device) / system.capacity[device]
    out[VICTIM_PRICE] = squash(victim_us, saving_us)
    out[EVICTION_PRICE] = squash(eviction_us, saving_us)
    out[ROOM_PRICE] = squash(victim_us + eviction_us, params.slow_read_us)
    out[SAVING] = squash(max(page_saving_us(system, source, device, n_pages), 0.0), params.slow_read_us)
    out[WAIT] = squash(queue_wait_us(requests, system, state, row, device), params.slow_read_us)

    for column in range(out.size):
        out[column] = 2.0 * out[column] - 1.0
