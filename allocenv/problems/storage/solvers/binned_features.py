"""Observations for Sibyl and Harmonia. Each feature is a bin index that fits in a byte."""

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

N_SIZE_BINS = 8
N_COUNT_BINS = 64  # for counts and intervals
N_FREE_BINS = 8


def sibyl_bin_counts(n_devices: int) -> LongArray:
    """Return the number of bins for each of Sibyl's features, [F].

    Features: size, is write, access interval, access count, free fraction of each device but the last, and device.
    """
    free_bins = [N_FREE_BINS] * (n_devices - 1)
    return np.array([N_SIZE_BINS, 2, N_COUNT_BINS, N_COUNT_BINS, *free_bins, n_devices], np.int64)


def harmonia_bin_counts(n_devices: int) -> LongArray:
    """Return the number of bins for each of Harmonia's features, [7].

    Features: is write, size, access interval, access count, free fraction of device 0, device, and move interval.
    """
    return np.array([2, N_SIZE_BINS, N_COUNT_BINS, N_COUNT_BINS, N_FREE_BINS, n_devices, N_COUNT_BINS], np.int64)


@kernel
def size_bin(n_pages: int) -> int:
    """Return the bin of a request's size: 0 for one page, 1 from two, 2 from four, up to 7 from 128."""
    octave = 0
    while n_pages >= 2 and octave < N_SIZE_BINS - 1:
        n_pages >>= 1
        octave += 1
    return octave


@kernel
def count_bin(count: int) -> int:
    """Return the bin of a count or an interval: the value itself below 8, then four bins per power of two, up to 63."""
    octave = 0
    while count >= 8:
        count >>= 1
        octave += 1
    return min(4 * octave + count, N_COUNT_BINS - 1)


@kernel
def interval_bin(request: int, earlier_request: int) -> int:
    """Return the bin of the interval between two requests; the last bin if the earlier one is NEVER."""
    if earlier_request == NEVER:
        return N_COUNT_BINS - 1
    return count_bin(request - earlier_request)


@kernel
def free_fraction_bin(system: CompiledSystem, state: State, row: int, device: int) -> int:
    """Return the device's free fraction in eighths, rounded down and capped at 7."""
    n_free = system.capacity[device] - state.alloc.used[row, 0, device]
    eighths: int = N_FREE_BINS * n_free // system.capacity[device]
    return min(eighths, N_FREE_BINS - 1)


@kernel
def observe_for_sibyl(requests: Requests, system: CompiledSystem, state: State, row: int, out: Array) -> None:
    """Write Sibyl's features of the next request into `out`, [F]."""
    request = state.next_request[row]
    page = requests.first_page[request]
    slowest = system.capacity.size - 1

    out[0] = size_bin(requests.n_pages[request])
    out[1] = requests.is_write[request]
    out[2] = interval_bin(request, state.last_access[row, page])
    out[3] = count_bin(state.accesses[row, page])
    for device in range(slowest):
        out[4 + device] = free_fraction_bin(system, state, row, device)
    out[4 + slowest] = state.alloc.bin_of[row, page]


@kernel
def observe_for_harmonia(
    system: CompiledSystem, state: State, row: int, page: int, is_write: int, request_size_bin: int, out: Array
) -> None:
    """Write Harmonia's features of a page into `out`, [7], given the type and size of a request to it."""
    request = state.next_request[row]

    out[0] = is_write
    out[1] = request_size_bin
    out[2] = interval_bin(request, state.last_access[row, page])
    out[3] = count_bin(state.accesses[row, page])
    out[4] = free_fraction_bin(system, state, row, 0)
    out[5] = state.alloc.bin_of[row, page]
    out[6] = interval_bin(request, state.last_move[row, page])
