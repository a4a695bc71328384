"""What a controller knows at each request: the heat of its pages, sequential streaks, and the reads that came next.

None of it depends on where the pages are, so it is computed once for a trace, and all simulations share it. The entry
of a request depends only on that request and on earlier ones.

Time is measured in *turnovers*: one has passed when as many pages have been accessed as the fastest device holds.

Axes: T requests, M pages, H time constants and K successors.

Source: Amer et al., "File access prediction with adjustable accuracy", IPCCC 2002, for successors.
"""

import math
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, FloatArray, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.devices import idle_latency_us
from allocenv.problems.storage.simulator.state import NEVER
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

TIME_CONSTANTS = (0.3, 2.0, 10.0, 60.0)  # the turnovers in which each of a page's access counts falls to 1 / e
N_SUCCESSORS = 2
SEQUENTIAL_WINDOW = 64  # a request is sequential if the page before it was used within this many requests
WRITE_SHARE_STEP = 0.4  # the weight of the latest access in a page's share of writes


@by_address
class History(NamedTuple):
    """The knowledge at each request of a trace, including that request. Page statistics are means over its pages."""

    clock: Annotated[Array, "T"]  # in turnovers
    heat: Annotated[FloatArray, "T H"]  # the decaying access counts
    write_share: Annotated[FloatArray, "T"]  # a moving average over the accesses
    previous: Annotated[IntArray, "T"]  # the last earlier request to its middle page, or NEVER
    streak: Annotated[IntArray, "T"]  # the number of sequential requests of the same type that have led up to it
    successors: Annotated[IntArray, "T K"]  # the reads that followed the last read of this address, or NEVER
    n_repeats: Annotated[IntArray, "T K"]  # how often in a row each of them had the same address before
    burst_pages: Annotated[IntArray, "T"]  # the most written pages so far that would have queued on the slowest device


@by_address
class _Pages(NamedTuple):
    """The statistics of each page as of its last access."""

    heat: Annotated[Array, "M H"]
    write_share: Annotated[Array, "M"]
    last_access: Annotated[IntArray, "M"]
    last_read: Annotated[IntArray, "M"]  # the last read that began at the page


def history_of(requests: Requests, system: CompiledSystem) -> History:
    """Return the history of a trace on a system."""
    n_requests = len(requests.time)
    history = allocate_arrays(History, T=n_requests, H=len(TIME_CONSTANTS), K=N_SUCCESSORS)
    history.clock[:] = np.cumsum(requests.n_pages, dtype=np.int64) / system.capacity[0]
    history.successors[:] = NEVER
    if system.open_loop:
        history.burst_pages[:] = _largest_bursts(requests, system)

    pages = allocate_arrays(_Pages, M=len(requests.address), H=len(TIME_CONSTANTS))
    pages.last_access[:] = NEVER
    pages.last_read[:] = NEVER

    reads = np.flatnonzero(~requests.is_write)
    next_read = np.full(n_requests, n_requests, np.int32)
    next_read[reads[:-1]] = reads[1:]

    _record_requests(requests, history, pages, next_read)
    return history


@kernel
def heat_at(history: History, last_access: int, now: int, index: int) -> float:
    """Return an access count, at the request `now`, of the pages that the request `last_access` was the last to use."""
    if last_access == NEVER:
        return 0.0

    age = history.clock[now] - history.clock[last_access]
    heat: float = history.heat[last_access, index] * math.exp(-age / TIME_CONSTANTS[index])
    return heat


def _largest_bursts(requests: Requests, system: CompiledSystem) -> Array:
    """Return `burst_pages`, [T]. A burst lasts while the slowest device, serving only the writes, has a queue."""
    is_write = requests.is_write
    arrival_us = requests.time * system.us_per_tick
    service_us = is_write * idle_latency_us(requests, system.timing, device=len(system.capacity) - 1)

    # Lindley's equation: a request finds the device idle if its slack is the largest so far.
    slack_us = arrival_us - (np.cumsum(service_us) - service_us)
    finds_it_idle = slack_us >= np.maximum.accumulate(slack_us)

    n_written = np.cumsum(is_write * requests.n_pages, dtype=np.int64)
    n_written_before_burst = np.maximum.accumulate(n_written * finds_it_idle)
    burst_pages: Array = np.maximum.accumulate(n_written - n_written_before_burst)
    return burst_pages


@kernel
def _record_requests(requests: Requests, history: History, pages: _Pages, next_read: IntArray) -> None:
    for request in range(requests.time.size):
        _record_streak(requests, history, pages, request)
        if not requests.is_write[request]:
            _record_successors(requests, history, pages, next_read, request)
        _record_accesses(requests, history, pages, request)


@kernel
def _record_streak(requests: Requests, history: History, pages: _Pages, request: int) -> None:
    page = requests.first_page[request]
    if page > 0 and requests.address[page - 1] == requests.address[page] - 1:
        before = pages.last_access[page - 1]
        is_recent = before != NEVER and request - before <= SEQUENTIAL_WINDOW
        if is_recent and requests.is_write[before] == requests.is_write[request]:
            history.streak[request] = history.streak[before] + 1


@kernel
def _record_successors(requests: Requests, history: History, pages: _Pages, next_read: IntArray, request: int) -> None:
    first_page = requests.first_page
    last_time = pages.last_read[first_page[request]]
    pages.last_read[first_page[request]] = request

    successor = last_time
    for rank in range(N_SUCCESSORS):
        if last_time == NEVER or next_read[successor] > request:
            break
        successor = next_read[successor]
        history.successors[request, rank] = successor

        earlier_successor = history.successors[last_time, rank]
        if earlier_successor != NEVER and first_page[earlier_successor] == first_page[successor]:
            history.n_repeats[request, rank] = history.n_repeats[last_time, rank] + 1


@kernel
def _record_accesses(requests: Requests, history: History, pages: _Pages, request: int) -> None:
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    is_write = 1.0 if requests.is_write[request] else 0.0
    history.previous[request] = pages.last_access[first_page + n_pages // 2]

    for page in range(first_page, first_page + n_pages):
        last_access = pages.last_access[page]
        pages.last_access[page] = request

        age = 0.0 if last_access == NEVER else history.clock[request] - history.clock[last_access]
        for index in range(len(TIME_CONSTANTS)):
            pages.heat[page, index] = pages.heat[page, index] * math.exp(-age / TIME_CONSTANTS[index]) + 1.0
            history.heat[request, index] += pages.heat[page, index] / n_pages

        step = 1.0 if last_access == NEVER else WRITE_SHARE_STEP
        pages.write_share[page] += step * (is_write - pages.write_share[page])
        history.write_share[request] += pages.write_share[page] / n_pages
