"""What a prefetch gains, given the later requests of the trace. It is a reward, and it guides an oracle.

    gain = the time that later reads save - the wear - the price of the room - the delay of later requests

The gain is an estimate, because it cannot know the later moves: a read counts less the further away it is, since its
pages may have been demoted by then.

Axes: M pages and P page accesses. Times are in microseconds.
"""

import math
from typing import NamedTuple

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.costs import access_us, page_saving_us, wear_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.heat import PREFETCH_LIFETIME, EvictionPrices, room_price_us
from allocenv.problems.storage.simulator.heat_settings import HeatSettings
from allocenv.problems.storage.simulator.history import History
from allocenv.problems.storage.simulator.idle import idle_from
from allocenv.problems.storage.simulator.prefetch import CandidateExtents, pages_to_promote, source_of
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests, Trace

# A page's next read counts in full if it comes soon. Besides, a few pages stay for long, and serve several reads.
LONG_STAY_PROBABILITY = 0.1
LONG_STAY_TURNOVERS = 8.0
MAX_COUNTED_READS = 4

# The rule's price of room is tuned to its own cautious estimates of the savings. Against the savings in hindsight, it
# would let an agent fill the device with pages that barely pay.
ROOM_WEIGHT = 3.0

MAX_DELAYED_REQUESTS = 16  # in a longer queue, placement sends requests elsewhere


@by_address
class AccessIndex(NamedTuple):
    """The requests that touch each page of a trace."""

    begin: LongArray  # [M + 1]  where each page's requests begin
    requests: IntArray  # [P]  page by page, in the order of the trace


NO_INDEX = AccessIndex(np.zeros(0, np.int64), np.zeros(0, np.int32))


def index_accesses(trace: Trace) -> AccessIndex:
    """Return the index of a trace's page accesses."""
    pages = trace.page_accesses
    request_of_access = np.repeat(np.arange(len(trace), dtype=np.int32), trace.requests.n_pages)
    n_accesses = np.bincount(pages, minlength=trace.n_pages)
    return AccessIndex(np.append(0, np.cumsum(n_accesses)), request_of_access[np.argsort(pages, kind="stable")])


@kernel
def prefetch_cost_us(
    system: CompiledSystem, settings: HeatSettings, prices: EvictionPrices, row: int, device: int, n_pages: int
) -> float:
    """Return the wear of promoting pages to the device, plus the price of the room that they take."""
    room_us = ROOM_WEIGHT * n_pages * room_price_us(system, settings, prices, row, device, True)
    return wear_us(system, device, n_pages) + room_us


@kernel
def prefetch_gain_us(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    index: AccessIndex,
    state: State,
    prices: EvictionPrices,
    candidates: CandidateExtents,
    row: int,
    candidate: int,
    device: int,
    horizon: int,
    cost_weight: float,
    urgency: float,
) -> float:
    """Return what promoting a candidate to the device gains, as far as the requests before `horizon` show.

    The wear and the room count `cost_weight` times, and all but the delay is multiplied by the `urgency`. Both are 1
    for the oracle; `urgency.py` has those of the reward.
    """
    bin_of = state.alloc.bin_of
    begin = candidates.first_page[row, candidate]
    end = begin + candidates.n_pages[row, candidate]
    next_request = state.next_request[row]

    gain_us = 0.0
    for page in range(begin, end):
        if bin_of[row, page] > device:
            gain_us += _saving_us(
                requests, system, history, index, page, bin_of[row, page], device, next_request, horizon
            )

    n_pages = pages_to_promote(system, state, candidates, row, candidate, device)
    gain_us -= cost_weight * prefetch_cost_us(system, settings, prices, row, device, n_pages)
    gain_us *= urgency

    # The source is busy while it reads the pages, and the device until it has written them.
    source = source_of(bin_of, candidates, row, candidate)
    busy_us = 0.0
    for busy_device, op in ((source, READ), (device, WRITE)):
        busy_us += access_us(system, busy_device, op, n_pages, False)
        gain_us -= _delay_us(requests, system, state, row, begin, end, device, busy_device, busy_us, horizon)
    return gain_us


@kernel
def _saving_us(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    index: AccessIndex,
    page: int,
    source: int,
    device: int,
    next_request: int,
    horizon: int,
) -> float:
    """Return the time that a page's later reads save. A write ends them, because it chooses a device of its own."""
    first = first_access_from(index, page, next_request)

    saving_us = 0.0
    for access in range(first, min(first + MAX_COUNTED_READS, index.begin[page + 1])):
        request = index.requests[access]
        if request >= horizon or requests.is_write[request]:
            break

        distance = history.clock[request] - history.clock[next_request - 1]
        weight = LONG_STAY_PROBABILITY * math.exp(-distance / LONG_STAY_TURNOVERS)
        if access == first:
            weight += math.exp(-distance / PREFETCH_LIFETIME)
        saving_us += weight * page_saving_us(system, source, device, requests.n_pages[request])
    return saving_us


@kernel
def first_access_from(index: AccessIndex, page: int, request: int) -> int:
    """Return the position in the index of a page's first access at or after a request, by bisection."""
    low: int = index.begin[page]
    high = index.begin[page + 1]
    while low < high:
        middle = (low + high) // 2
        if index.requests[middle] < request:
            low = middle + 1
        else:
            high = middle
    return low


@kernel
def _delay_us(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    row: int,
    begin: int,
    end: int,
    dest: int,
    device: int,
    busy_us: float,
    horizon: int,
) -> float:
    """Return how much longer later requests wait for a device if a prefetch keeps it busy for `busy_us` from now.

    Each request is assumed to go where its first page is, once the pages from `begin` to `end - 1` are on `dest`.
    """
    next_request = state.next_request[row]
    free_without = idle_from(state, row)
    free_with = free_without + busy_us

    delay_us = 0.0
    for request in range(next_request, min(next_request + MAX_DELAYED_REQUESTS, horizon)):
        arrival = requests.time[request] * system.us_per_tick
        if arrival >= free_with:
            break

        page = requests.first_page[request]
        holder = min(state.alloc.bin_of[row, page], dest) if begin <= page < end else state.alloc.bin_of[row, page]
        if holder == device:
            op = WRITE if requests.is_write[request] else READ
            service_us = access_us(system, device, op, requests.n_pages[request], False)
            free_without = max(free_without, arrival)
            delay_us += free_with - free_without
            free_without += service_us
            free_with += service_us
    return delay_us
