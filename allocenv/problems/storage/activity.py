"""Moving averages that describe the recent workload, for the agents that migrate pages in idle time."""

import math
from typing import Annotated, NamedTuple

from allocenv.core import Array, FloatArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.observation import FeatureTable
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.simulator.idle import (
    IDLE_US,
    SEQUENTIAL_WINDOW,
    idle_from,
    is_sequential_read,
    next_arrival,
)
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests

SHORT_WINDOW = 50  # requests
LONG_WINDOW = 500
PAGE_SCALE = 8.0  # the number of pages whose signal is 0.5

# What is averaged over the requests. Each signal is between 0 and 1.
SIGNALS = FeatureTable()
AFTER_IDLE = SIGNALS.add("requests that arrive after idle time")
QUEUED = SIGNALS.add("requests that arrive while a device is busy")
WAIT = SIGNALS.add("wait w for the slowest device, as w / (w + a random read on it)")
WRITES = SIGNALS.add("writes")
SEQUENTIAL = SIGNALS.add("sequential reads")
LONG_RUN = SIGNALS.add("sequential reads that continue a sequential read, so that read-ahead would have served them")
REREADS = SIGNALS.add("reads of pages that were used before")
HITS = SIGNALS.add("reads of pages on the fastest device")
READ_AHEAD_HITS = SIGNALS.add("reads of pages that were read ahead")
NO_ROOM = SIGNALS.add("requests that are larger than the free space of the fastest device")
PAGES_READ = SIGNALS.add("pages n of a read, as n / (8 + n)")
PAGES_WRITTEN = SIGNALS.add("pages n of a write, as n / (8 + n)")
PAGES_PROMOTED = SIGNALS.add(
    "net number n of pages that the fastest device has gained since the last request, as n / (8 + n)"
)
N_SIGNALS = len(SIGNALS)

#: The columns that `write_activity` fills.
ACTIVITY_FEATURES = tuple(
    f"square root of the mean over about {window} requests: {signal}"
    for window in (SHORT_WINDOW, LONG_WINDOW)
    for signal in SIGNALS.descriptions
)


class Activity(NamedTuple):
    """The K signals of B systems."""

    latest: Annotated[Array, "B K"]
    short_mean: Annotated[Array, "B K"]
    long_mean: Annotated[Array, "B K"]
    n_requests: Annotated[LongArray, "B"]  # the requests recorded so far
    n_entered: Annotated[LongArray, "B"]  # the pages that have entered the fastest device so far
    n_held: Annotated[LongArray, "B"]  # the pages that it held when the last request arrived


def allocate_activity(n_rows: int) -> Activity:
    """Return the averages of `n_rows` systems that have seen no request."""
    return allocate_arrays(Activity, B=n_rows, K=N_SIGNALS)


@kernel
def record_activity(
    requests: Requests, rules: Rules, state: State, activity: Activity, row: int, slow_read_us: float
) -> None:
    """Add the next request, which has just arrived, to the averages."""
    request = state.next_request[row]
    page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    is_read = not requests.is_write[request]
    arrival = next_arrival(requests, rules, state, row)
    wait_us = max(state.free_at[row, rules.capacity.size - 1] - arrival, 0.0)

    n_held = state.alloc.used[row, 0, 0]
    n_entered = max(n_held - activity.n_held[row], 0)
    activity.n_held[row] = n_held
    activity.n_entered[row] += n_entered
    activity.n_requests[row] += 1

    signals = activity.latest[row]
    signals[AFTER_IDLE] = arrival > state.finish_time[row] + IDLE_US
    signals[QUEUED] = arrival < idle_from(state, row)
    signals[WAIT] = wait_us / (wait_us + slow_read_us)
    signals[WRITES] = not is_read
    signals[SEQUENTIAL] = is_sequential_read(requests, state, row)
    signals[LONG_RUN] = signals[SEQUENTIAL] > 0.0 and continues_sequential_read(requests, state, row)
    signals[REREADS] = is_read and state.last_access[row, page] != NEVER
    signals[HITS] = is_read and state.alloc.bin_of[row, page] == 0
    signals[READ_AHEAD_HITS] = is_read and was_read_ahead(state, row, page)
    signals[NO_ROOM] = n_held + n_pages > rules.capacity[0]
    signals[PAGES_READ] = is_read * encode_pages(n_pages)
    signals[PAGES_WRITTEN] = (not is_read) * encode_pages(n_pages)
    signals[PAGES_PROMOTED] = encode_pages(n_entered)

    for signal in range(N_SIGNALS):
        activity.short_mean[row, signal] += (signals[signal] - activity.short_mean[row, signal]) / SHORT_WINDOW
        activity.long_mean[row, signal] += (signals[signal] - activity.long_mean[row, signal]) / LONG_WINDOW


@inlined
def write_activity(activity: Activity, row: int, out: FloatArray) -> None:
    """Write the ACTIVITY_FEATURES into the first columns of `out`. The root makes rare events visible."""
    for signal in range(N_SIGNALS):
        out[signal] = math.sqrt(activity.short_mean[row, signal])
        out[N_SIGNALS + signal] = math.sqrt(activity.long_mean[row, signal])


@inlined
def residence_time(rules: Rules, activity: Activity, row: int, reserve: float) -> float:
    """Return the number of requests for which an unused page stays on the fastest device, by Little's law."""
    n_retained = max((1.0 - reserve) * rules.capacity[0], 1.0)
    n_requests: float = n_retained * (activity.n_requests[row] + 1) / (activity.n_entered[row] + 1)
    return n_requests


@inlined
def continues_sequential_read(requests: Requests, state: State, row: int) -> bool:
    """Return whether the request that the next one continues, which must be sequential, was a sequential read too."""
    last_access = state.last_access[row]
    previous = last_access[requests.first_page[state.next_request[row]] - 1]
    page = requests.first_page[previous]
    if requests.is_write[previous] or page == 0 or requests.address[page - 1] != requests.address[page] - 1:
        return False
    return bool(last_access[page - 1] != NEVER and abs(previous - last_access[page - 1]) <= SEQUENTIAL_WINDOW)


@inlined
def was_read_ahead(state: State, row: int, page: int) -> bool:
    """Return whether a page has been promoted to the fastest device since its last use."""
    return bool(state.alloc.bin_of[row, page] == 0 and state.last_move[row, page] > state.last_access[row, page])


@inlined
def encode_pages(n_pages: int) -> float:
    """Return a number of pages as a value between 0 and 1."""
    return n_pages / (PAGE_SCALE + n_pages)
