"""Migration in idle time: read-ahead, demotion, and the queue-aware admission that goes with them.

Most devices are idle for most of the time. Demotion uses that time to keep a reserve of free space on every device but
the slowest. A request is then admitted only into free space, so it never waits for an eviction, and a burst of writes
can spill over to a faster device.

A move starts only while all devices are idle. The time of the next arrival is used for nothing but to stop: a request
that arrives during a move waits for it. These kernels need an open loop.

Sources: Golding et al., "Idleness is not sloth", USENIX 1995; Gill and Modha, "SARC", USENIX ATC 2005, for read-ahead.
"""

from functools import lru_cache
from typing import NamedTuple

import numpy as np

from allocenv.core import BoolArray, IntArray, LongArray
from allocenv.jit import inlined, kernel, merged
from allocenv.problems.storage.simulator.admission import can_admit
from allocenv.problems.storage.simulator.costs import access_us, wear_us
from allocenv.problems.storage.simulator.device_io import copy_run
from allocenv.problems.storage.simulator.devices import WRITE
from allocenv.problems.storage.simulator.guard import Guard, allows_admission, allows_idle_moves, serve_guarded
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.simulator.moves import make_room, relocate
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests, Trace

IDLE_US = 1000.0  # demotion begins once the devices have been idle for this long
MAX_DEMOTION_PAGES = 8  # the longest run that one I/O demotes
SEQUENTIAL_WINDOW = 64  # a read is sequential if the page before it was used within this many requests
MAX_READ_AHEAD_PAGES = 64


class IdleSettings(NamedTuple):
    """The settings of migration in idle time."""

    reserve: float  # the fraction of each device but the slowest that demotion keeps free
    read_ahead: int  # how far to read ahead of a sequential read; see `read_ahead_pages`
    min_read_uses: int  # a read is admitted from this use of its first page on
    wear_weight: float  # a write is admitted if the time that it saves is this multiple of the price of its wear


#: The `idle_migration` rule. `python -m benchmarks.tune_rules idle` tunes it, without any test data.
TUNED_SETTINGS = IdleSettings(reserve=0.85, read_ahead=8, min_read_uses=16, wear_weight=1.25)


@kernel
def serve_and_migrate(
    requests: Requests, rules: Rules, state: State, guard: Guard, row: int, settings: IdleSettings
) -> float:
    """Serve the next request, and use the idle time after it. Return the request's latency."""
    n_ahead = 0
    if is_sequential_read(requests, state, row):
        n_ahead = read_ahead_pages(requests.n_pages[state.next_request[row]], settings.read_ahead)
    target = _choose_target(requests, rules, state, guard, row, settings)

    latency = serve_guarded(requests, rules, state, guard, row, target, 0)
    use_idle_time(requests, rules, state, guard, row, n_ahead, settings.reserve)
    return latency


# Queue-aware admission


@merged
def _choose_target(
    requests: Requests, rules: Rules, state: State, guard: Guard, row: int, settings: IdleSettings
) -> int:
    """Return the device for the next request, or STAY."""
    request = state.next_request[row]
    slowest = rules.capacity.size - 1

    # A read that is used often enough moves to the fastest device with room.
    if not requests.is_write[request]:
        n_uses = state.accesses[row, requests.first_page[request]] + 1
        if n_uses >= settings.min_read_uses:
            for device in range(slowest):
                if may_place(requests, rules, state, guard, row, device):
                    return device
        return STAY

    # A write goes to the device on which its latency and its wear cost the least.
    best_device = slowest
    best_cost = write_latency_us(requests, rules, state, row, slowest)
    for device in range(slowest):
        cost = write_latency_us(requests, rules, state, row, device)
        cost += settings.wear_weight * wear_us(rules, device, requests.n_pages[request])
        if cost < best_cost and may_place(requests, rules, state, guard, row, device):
            best_device = device
            best_cost = cost
    return best_device


@kernel
def may_place(requests: Requests, rules: Rules, state: State, guard: Guard, row: int, device: int) -> bool:
    """Return whether the next request fits into the device's free space. A read must also gain by moving there."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    if not requests.is_write[request] and not can_admit(requests, rules, state, row, device):
        return False

    n_missing = count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, device)
    return n_missing <= rules.capacity[device] - state.alloc.used[row, 0, device] and allows_admission(
        requests, rules, state, guard, row, device
    )


@inlined
def count_elsewhere(bin_of: IntArray, row: int, first_page: int, n_pages: int, device: int) -> int:
    """Return how many of the pages are not on the device."""
    count = 0
    for page in range(first_page, first_page + n_pages):
        count += bin_of[row, page] != device
    return count


@inlined
def write_latency_us(requests: Requests, rules: Rules, state: State, row: int, device: int) -> float:
    """Return the expected latency of writing the next request to the device, including the wait in its queue."""
    request = state.next_request[row]
    is_at_head = state.head[row, device] == requests.address[requests.first_page[request]]

    wait_us: float = max(state.free_at[row, device] - next_arrival(requests, rules, state, row), 0.0)
    return wait_us + access_us(rules, device, WRITE, requests.n_pages[request], is_at_head)


# Idle time


@inlined
def next_arrival(requests: Requests, rules: Rules, state: State, row: int) -> float:
    """Return the time at which the next request arrives. After the last request, there is no idle time to use."""
    request = min(state.next_request[row], requests.time.size - 1)
    arrival: float = requests.time[request] * rules.us_per_tick
    return arrival


@inlined
def idle_from(state: State, row: int) -> float:
    """Return the time from which all devices are idle."""
    time = 0.0
    for device in range(state.free_at.shape[1]):
        time = max(time, state.free_at[row, device])
    return time


@kernel
def use_idle_time(
    requests: Requests, rules: Rules, state: State, guard: Guard, row: int, n_ahead: int, reserve: float
) -> None:
    """Read `n_ahead` pages ahead of the last request, and then demote, until the next request arrives."""
    arrival = next_arrival(requests, rules, state, row)
    if idle_from(state, row) >= arrival or not allows_idle_moves(rules, state, guard, row):
        return

    if n_ahead > 0:
        _read_ahead(requests, rules, state, row, n_ahead, arrival)

    start = idle_from(state, row) + IDLE_US
    for device in range(rules.capacity.size - 1):
        start = _demote(requests, rules, state, row, device, int(reserve * rules.capacity[device]), start, arrival)


@merged
def _demote(
    requests: Requests, rules: Rules, state: State, row: int, device: int, n_reserved: int, start: float, arrival: float
) -> float:
    """Demote least recently used pages, one run at a time, until `n_reserved` are free. Return when that ends."""
    address = requests.address
    prev_held = state.alloc.prev_held

    n_free = rules.capacity[device] - state.alloc.used[row, 0, device]
    while n_free < n_reserved and start < arrival:
        page = state.alloc.last_held[row, device]
        run_length = 1
        while run_length < MAX_DEMOTION_PAGES and prev_held[row, page] == page + 1:
            if address[page + 1] != address[page] + 1:
                break
            page += 1
            run_length += 1

        n_free += run_length
        state.last_evictions[row] = 0
        make_room(requests, rules, state, row, device, n_free, start)
        state.n_migrated[row] += state.last_evictions[row]
        start = max(start, idle_from(state, row))
    return start


# Read-ahead


@inlined
def read_ahead_pages(n_request_pages: int, margin: int) -> int:
    """Return how many pages to read ahead: another request of the same size plus the margin; 0 without a margin."""
    return min(n_request_pages + margin, MAX_READ_AHEAD_PAGES) if margin > 0 else 0


@inlined
def is_sequential_read(requests: Requests, state: State, row: int) -> bool:
    """Return whether the next request is a read that continues a recent request."""
    request = state.next_request[row]
    return _continues_recent(requests, request, state.last_access[row])


@inlined
def _continues_recent(requests: Requests, request: int, last_access: IntArray) -> bool:
    """Return whether a request is a sequential read, given the last request that touched each page, [M]."""
    page = requests.first_page[request]
    if requests.is_write[request] or page == 0 or requests.address[page - 1] != requests.address[page] - 1:
        return False
    return bool(last_access[page - 1] != NEVER and request - last_access[page - 1] <= SEQUENTIAL_WINDOW)


@merged
def _read_ahead(requests: Requests, rules: Rules, state: State, row: int, n_pages: int, arrival: float) -> None:
    """Promote the pages that follow the last request to the fastest device, as far as it has room."""
    bin_of = state.alloc.bin_of
    next_request = state.next_request[row]
    page = requests.first_page[next_request - 1] + requests.n_pages[next_request - 1]
    end_page = min(page + n_pages, requests.address.size)

    while page < end_page and idle_from(state, row) < arrival:
        source = bin_of[row, page]
        run_length = 1
        while page + run_length < end_page and bin_of[row, page + run_length] == source:
            run_length += 1

        if source != 0:
            if run_length > rules.capacity[0] - state.alloc.used[row, 0, 0]:
                break

            copy_run(requests, rules, state, row, source, 0, page, run_length, idle_from(state, row))
            for promoted in range(page, page + run_length):
                relocate(state, row, promoted, promoted, 1, 0, next_request)
            state.pages_written[row, 0] += run_length
            state.n_migrated[row] += run_length
        page += run_length


@lru_cache(maxsize=64)
def with_room_to_read_ahead(trace: Trace) -> Trace:
    """Return the trace with the MAX_READ_AHEAD_PAGES pages that follow each sequential read.

    A trace holds only the pages that its requests touch. Reading ahead among those would never waste a page, which
    amounts to knowing the future.
    """
    requests = trace.requests
    is_sequential = np.zeros(len(trace), np.bool_)
    _mark_sequential_reads(requests, np.full(trace.n_pages, NEVER, np.int32), is_sequential)

    ends: LongArray = (requests.address[requests.first_page] + requests.n_pages)[is_sequential]
    return trace.with_pages(ends, ends + MAX_READ_AHEAD_PAGES)


@kernel
def _mark_sequential_reads(requests: Requests, last_access: IntArray, is_sequential: BoolArray) -> None:
    for request in range(is_sequential.size):
        is_sequential[request] = _continues_recent(requests, request, last_access)
        first_page = requests.first_page[request]
        for page in range(first_page, first_page + requests.n_pages[request]):
            last_access[page] = request
