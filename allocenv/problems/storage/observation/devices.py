"""The features of the devices in mode `migration`. All are between 0 and 1."""

import math

from allocenv.core import FloatArray
from allocenv.core.observation import FeatureTable
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import kernel
from allocenv.problems.storage.episode import EpisodeParams, Progress
from allocenv.problems.storage.observation.scales import squash
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.state import NEVER, State, current_time
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

DEVICE_FEATURES = FeatureTable()
FREE_FRACTION = DEVICE_FEATURES.add("free fraction, in 8 levels")
WAIT = DEVICE_FEATURES.add(
    "wait w until its queue is empty, as w / (1 + w), in units of a random read on the slowest device"
)
READ_TIME = DEVICE_FEATURES.add("time t to read a page, as t / (1 + t), in the same unit")
WRITE_TIME = DEVICE_FEATURES.add("time t to write a page, as t / (1 + t), in the same unit")
BUSY_FRACTION = DEVICE_FEATURES.add("busy fraction of the time so far")
LRU_AGE = DEVICE_FEATURES.add("requests since its least recently used page was accessed, in 64 logarithmic levels")

AGE_LEVELS = 64
LEVELS_PER_OCTAVE = 4.0
FRACTION_LEVELS = 8


@kernel
def write_device_features(
    requests: Requests,
    system: CompiledSystem,
    params: EpisodeParams,
    state: State,
    progress: Progress,
    row: int,
    out: FloatArray,
) -> None:
    """Write the DEVICE_FEATURES of the N fastest devices into `out`, [N, G]."""
    alloc = state.alloc
    first_page_us = system.timing.first_page_us
    unit_us = params.slow_read_us

    request = state.next_request[row]
    arrival = current_time(system, state, row)
    if system.open_loop and request < requests.time.size:
        arrival = requests.time[request] * system.us_per_tick
    elapsed = state.finish_time[row] - progress.start_time[row]

    for device in range(out.shape[0]):
        free_fraction = (system.capacity[device] - alloc.used[row, 0, device]) / system.capacity[device]
        lru_page = alloc.last_held[row, device]
        lru_access = NEVER if lru_page == NO_ITEM else state.last_access[row, lru_page]

        features = out[device]
        features[FREE_FRACTION] = min(int(free_fraction * FRACTION_LEVELS), FRACTION_LEVELS - 1) / (FRACTION_LEVELS - 1)
        features[WAIT] = squash(max(state.free_at[row, device] - arrival, 0.0), unit_us)
        features[READ_TIME] = squash(first_page_us[READ, device], unit_us)
        features[WRITE_TIME] = squash(first_page_us[WRITE, device], unit_us)
        features[BUSY_FRACTION] = min(state.busy_us[row, device] / elapsed, 1.0) if elapsed > 0.0 else 0.0
        features[LRU_AGE] = 1.0 if lru_access == NEVER else _encode_age(request - lru_access)


@kernel
def _encode_age(n_requests: int) -> float:
    level = int(LEVELS_PER_OCTAVE * math.log2(1.0 + n_requests))
    return min(level, AGE_LEVELS - 1) / (AGE_LEVELS - 1)
