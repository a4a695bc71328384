"""What placing a request on a faster device gains, given the later requests. It is a reward, and it guides an oracle.

    gain = the time that the request saves - its move and wear + the values of its pages there

The value of a page on a device is measured against the slowest one, and comes from a backward pass over its accesses:

- A later read saves time. It counts less the further away it is, since the page may have been evicted by then.
  Where only evictions are free, far more pages are admitted, and an unused one leaves about ten times as soon. Its
  lifetime there is the mean age of the victims of the rule `heat`. With the usual one, pages would be paid for reads
  that they do not live to see, and would pay too little for their room until then. If all moves are free, a shorter
  lifetime gains half a percent on synthetic traces, but loses two on real ones, so the usual one stays.
- The page would probably be promoted after that read anyway. Then all reads beyond it are worth at most that promotion
  and its room.
- A write goes to any device without a move, so before it the page is worth only the room that it will need.
- The page pays for its own eviction, as far as the discount says that it will leave unused.
- It pays for its room. On a full device, the price is what the evictions of the rule `heat` cost beyond this.
- Both of these costs are small until the device is nearly full. Otherwise an agent stops filling it halfway, for fear
  of evictions that then never happen.

A disk serves a run of sequential requests with one seek, so each of them saves only its share of that seek. With a
whole seek for each, an agent would fill the fast device with data that the disk reads quickly anyway.

Axes: M pages, T requests, P page accesses and D devices. Times are in microseconds.
"""

import math
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.costs import access_us, eviction_us, page_saving_us, wear_us
from allocenv.problems.storage.simulator.device_io import slow_only_seeks_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.heat import (
    NEARLY_FULL,
    EvictionPrices,
    choose_target,
    demote_while_idle,
    serve_and_evict,
)
from allocenv.problems.storage.simulator.heat_settings import HeatSettings
from allocenv.problems.storage.simulator.history import SEQUENTIAL_WINDOW, History
from allocenv.problems.storage.simulator.serving import STAY
from allocenv.problems.storage.simulator.state import NEVER, State, empty_state, reset_state
from allocenv.problems.storage.simulator.system import BACKGROUND, CHARGED, FREE_EVICTIONS, CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.problems.storage.simulator.victims import MAX_RUN_PAGES

LIFETIME = 30.0  # the turnovers of a device in which a later saving falls to 1 / e; but see `_lifetime`
SECOND_CHANCE = 0.7  # the probability that a page which is left out would be promoted after its next read
CROWDING_EXPONENT = 4  # how steeply the costs of a page rise as its device fills

# The backward pass needs a price of room before the real one is known. It takes this fraction of a typical eviction.
ASSUMED_PRICE = 0.5
PRIOR_VICTIMS = 32  # imagined, free and of the usual age, so that room is cheap on a device that has hardly evicted


@by_address
class PageValues(NamedTuple):
    """The value of each page of each request on each device, once the request has been served; 0 on the slowest."""

    first_access: LongArray  # [T]  the index of each request's first page among all page accesses
    spared_seek_us: Array  # [T]  see `_spared_seeks_us`
    saving_us: FloatArray  # [P, D]  the time that it will save
    room_us: FloatArray  # [P, D]  the price of its room and its own eviction if the device is full


NO_VALUES = PageValues(np.zeros(0, np.int64), np.zeros(0), np.zeros((0, 0), np.float32), np.zeros((0, 0), np.float32))


@by_address
class _Prospects(NamedTuple):
    """What follows each page access if the page is then on one particular device."""

    next_clock: Annotated[Array, "P"]  # the time of its next access, in turnovers; infinite if there is none
    saving_us: Annotated[Array, "P"]  # what it saves from that access on, if it is still there
    room: Annotated[Array, "P"]  # and the pages of room that it saves, from 0 to 1
    eviction_us: Annotated[Array, "P"]  # its share of the time to move its run down to the slowest device


@by_address
class _Evictions(NamedTuple):
    """What became of each page access under the rule `heat`."""

    device: Annotated[IntArray, "P"]  # where the request left the page
    evicted_at: Annotated[IntArray, "P"]  # the request before or at which it moved down unused, or NEVER
    time_us: Annotated[Array, "D"]  # the total time that requests took to make room on each device


def page_values(
    trace: Trace, system: CompiledSystem, history: History, settings: HeatSettings, horizon: int
) -> PageValues:
    """Return the values of the pages of the requests before `horizon`. They depend on no request from there on."""
    requests = trace.part(0, horizon).requests
    first_access = np.cumsum(requests.n_pages, dtype=np.int64) - requests.n_pages
    clock = np.repeat(history.clock[:horizon], requests.n_pages)

    evictions = _evictions_of_heat(requests, system, history, settings, first_access)
    run_pages = _run_pages(requests)
    spared_seek_us = _spared_seeks_us(requests, system)

    n_devices = len(system.capacity)
    saving_us = np.zeros((len(clock), n_devices), np.float32)
    room_us = np.zeros_like(saving_us)
    for device in range(n_devices - 1):
        lifetime = _lifetime(system, history, evictions, clock, device)
        prospects = allocate_arrays(_Prospects, P=len(clock))
        next_use = np.full(trace.n_pages, NEVER, np.int64)
        _look_back(
            requests,
            system,
            history.clock,
            first_access,
            run_pages,
            spared_seek_us,
            device,
            lifetime,
            next_use,
            prospects,
        )

        price_us = _room_price_us(system, history, evictions, prospects, device, lifetime)
        saving_us[:, device], own_eviction_us, room = _discounted(prospects, clock, lifetime)
        room_us[:, device] = own_eviction_us + price_us * (1.0 - room)
    return PageValues(first_access, spared_seek_us, saving_us, room_us)


@kernel
def placement_gain_us(
    requests: Requests, system: CompiledSystem, values: PageValues, state: State, row: int, device: int
) -> float:
    """Return what the next request gains on the device, against a write to the slowest device or a read in place."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    is_write = requests.is_write[request]
    slowest = system.capacity.size - 1
    if device == slowest:
        return 0.0

    gain_us = 0.0
    n_moved = 0
    for offset in range(n_pages):
        source = slowest if is_write else state.alloc.bin_of[row, first_page + offset]
        if source > device:
            access = values.first_access[request] + offset
            gain_us += _value_us(system, values, state, row, access, device)
            gain_us -= _value_us(system, values, state, row, access, source)
            n_moved += 1

    if is_write:
        gain_us += access_us(system, slowest, WRITE, n_pages, False) - access_us(system, device, WRITE, n_pages, False)
        gain_us -= float(values.spared_seek_us[request])
        return gain_us - wear_us(system, device, n_pages)
    return gain_us - _promotion_us(system, device, n_moved)


@kernel
def _value_us(system: CompiledSystem, values: PageValues, state: State, row: int, access: int, device: int) -> float:
    used_fraction = state.alloc.used[row, 0, device] / system.capacity[device]
    crowding = min(used_fraction / NEARLY_FULL, 1.0) ** CROWDING_EXPONENT
    value_us: float = values.saving_us[access, device] - crowding * values.room_us[access, device]
    return value_us


def _spared_seeks_us(requests: Requests, system: CompiledSystem) -> Array:
    """Return the mean seek that policies assume, less each request's share of its run's seek, [T]; 0 for flash."""
    slowest = len(system.capacity) - 1
    mean_seek_us = access_us(system, slowest, READ, 1, False) - access_us(system, slowest, READ, 1, True)

    seek_us = slow_only_seeks_us(requests, system)
    run = np.cumsum(seek_us > 0.0)
    share_us: Array = np.bincount(run, weights=seek_us)[run] / np.bincount(run)[run]
    return mean_seek_us - share_us


# The costs of moves


@kernel
def _evictions_delay_requests(system: CompiledSystem) -> bool:
    """Return whether evictions take the requests' time. In the background they do if the devices are never idle."""
    return system.accounting == CHARGED or (system.accounting == BACKGROUND and not system.open_loop)


@kernel
def _promotion_us(system: CompiledSystem, device: int, n_pages: int) -> float:
    """Return the cost of writing pages that have just been read to the device."""
    time_us = access_us(system, device, WRITE, n_pages, False)
    delays_requests = _evictions_delay_requests(system) or system.accounting == FREE_EVICTIONS
    return delays_requests * time_us + wear_us(system, device, n_pages)


@kernel
def _page_eviction_us(system: CompiledSystem, device: int, run_pages: float) -> float:
    """Return the cost per page of moving a run from the device to the slowest, where cold pages go directly."""
    time_us = eviction_us(system, device, system.capacity.size - 1, run_pages)
    return _evictions_delay_requests(system) * time_us / run_pages


def _run_pages(requests: Requests) -> Array:
    """Return the length of the run with which each request's pages will probably be evicted, [T]."""
    stream = np.arange(len(requests.time))
    _join_streams(requests, np.full(len(requests.address), NEVER, np.int64), stream)

    stream_pages = np.bincount(stream, weights=requests.n_pages)
    run_pages: Array = np.minimum(stream_pages[stream], MAX_RUN_PAGES)
    return run_pages


@kernel
def _join_streams(requests: Requests, last_access: LongArray, stream: LongArray) -> None:
    """Give each request the stream of a recent one that has used the page before its first."""
    for request in range(stream.size):
        first_page = requests.first_page[request]
        if first_page > 0 and requests.address[first_page - 1] == requests.address[first_page] - 1:
            before = last_access[first_page - 1]
            if before != NEVER and request - before <= SEQUENTIAL_WINDOW:
                stream[request] = stream[before]

        for page in range(first_page, first_page + requests.n_pages[request]):
            last_access[page] = request


# The backward pass


@kernel
def _look_back(
    requests: Requests,
    system: CompiledSystem,
    clock: Array,
    first_access: LongArray,
    run_pages: Array,
    spared_seek_us: Array,
    device: int,
    lifetime: float,
    next_use: LongArray,
    prospects: _Prospects,
) -> None:
    """Fill in the prospects on a device, from the last request to the first. `next_use`, [M], is scratch space."""
    n_requests = first_access.size
    mean_pages = prospects.room.size / n_requests
    price_us = ASSUMED_PRICE * _page_eviction_us(system, device, mean_pages)

    for request in range(n_requests - 1, -1, -1):
        n_pages = requests.n_pages[request]
        for offset in range(n_pages):
            page = requests.first_page[request] + offset
            access = first_access[request] + offset
            prospects.eviction_us[access] = _page_eviction_us(system, device, run_pages[request])
            prospects.next_clock[access] = math.inf

            next_request = next_use[page]
            next_use[page] = request
            if next_request == NEVER:
                continue

            prospects.next_clock[access] = clock[next_request]
            prospects.room[access] = 1.0
            if requests.is_write[next_request]:
                continue

            # The next read saves time, and the page then has the prospects of that access, or those of a promotion.
            read_pages = requests.n_pages[next_request]
            read = first_access[next_request] + page - requests.first_page[next_request]
            discount = math.exp((clock[next_request] - prospects.next_clock[read]) / lifetime)
            later_us = discount * prospects.saving_us[read] - (1.0 - discount) * prospects.eviction_us[read]
            later_room = discount * prospects.room[read]

            promotion_us = _promotion_us(system, device, read_pages) / read_pages
            if later_us + price_us * later_room > promotion_us + price_us:
                later_us += SECOND_CHANCE * (promotion_us - later_us)
                later_room += SECOND_CHANCE * (1.0 - later_room)

            read_saving_us = page_saving_us(system, system.capacity.size - 1, device, read_pages)
            read_saving_us -= spared_seek_us[next_request] / read_pages
            prospects.saving_us[access] = read_saving_us + later_us
            prospects.room[access] = later_room


def _discounted(prospects: _Prospects, clock: Array, lifetime: float) -> tuple[Array, Array, Array]:
    """Return the expected time saved, time to evict and room saved of pages on the device, as seen at these times."""
    discount = np.exp((clock - prospects.next_clock) / lifetime)
    return discount * prospects.saving_us, (1.0 - discount) * prospects.eviction_us, discount * prospects.room


# The price of room


def _lifetime(system: CompiledSystem, history: History, evictions: _Evictions, clock: Array, device: int) -> float:
    """Return the turnovers for which an unused page stays on the device. `clock`, [P], has the time of each access."""
    usual = float(LIFETIME * system.capacity[device] / system.capacity[0])
    if system.accounting != FREE_EVICTIONS:
        return usual

    is_victim = _is_victim(evictions, device)
    ages = history.clock[evictions.evicted_at[is_victim]] - clock[is_victim]
    return float((PRIOR_VICTIMS * usual + ages.sum()) / (PRIOR_VICTIMS + len(ages)))


def _is_victim(evictions: _Evictions, device: int) -> BoolArray:
    """Return whether each page access has left its page on the device, from where it moved down unused, [P]."""
    is_victim: BoolArray = (evictions.device == device) & (evictions.evicted_at != NEVER)
    return is_victim


def _room_price_us(
    system: CompiledSystem, history: History, evictions: _Evictions, prospects: _Prospects, device: int, lifetime: float
) -> float:
    """Return the mean cost of the rule's victims on a device: their eviction, plus the value that they still had."""
    is_victim = _is_victim(evictions, device)
    victims = _Prospects(*(array[is_victim] for array in prospects))
    saving_us, own_eviction_us, room = _discounted(victims, history.clock[evictions.evicted_at[is_victim]], lifetime)

    # Their value includes room at the very price that is sought: price * n = time + savings + price * room.
    total_us = _evictions_delay_requests(system) * evictions.time_us[device] + (saving_us - own_eviction_us).sum()
    return max(float(total_us / (PRIOR_VICTIMS + len(room) - room.sum())), 0.0)


def _evictions_of_heat(
    requests: Requests, system: CompiledSystem, history: History, settings: HeatSettings, first_access: LongArray
) -> _Evictions:
    """Let the rule serve the requests, without prefetching."""
    n_pages = len(requests.address)
    n_devices = len(system.capacity)
    state = empty_state(1, n_pages, n_devices)
    reset_state(system, state, 0, 0)

    evictions = allocate_arrays(_Evictions, P=int(requests.n_pages.sum()), D=n_devices)
    evictions.evicted_at[:] = NEVER

    prices = allocate_arrays(EvictionPrices, B=1, D=n_devices)
    _replay(requests, system, history, settings, first_access, state, prices, evictions)
    return evictions


@kernel
def _replay(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    first_access: LongArray,
    state: State,
    prices: EvictionPrices,
    evictions: _Evictions,
) -> None:
    for request in range(first_access.size):
        first_page = requests.first_page[request]
        n_pages = requests.n_pages[request]

        demote_while_idle(requests, system, history, settings, state, prices, 0)
        for page in range(first_page, first_page + n_pages):
            _record_if_evicted(requests, first_access, state, page, evictions)

        target = choose_target(requests, system, history, settings, state, prices, 0)
        serve_and_evict(requests, system, history, settings, state, prices, 0, target)
        if target != STAY:
            evictions.time_us[target] += state.last_eviction_us[0]
        for offset in range(n_pages):
            evictions.device[first_access[request] + offset] = state.alloc.bin_of[0, first_page + offset]

    for page in range(requests.address.size):
        _record_if_evicted(requests, first_access, state, page, evictions)


@kernel
def _record_if_evicted(
    requests: Requests, first_access: LongArray, state: State, page: int, evictions: _Evictions
) -> None:
    request = state.last_access[0, page]
    if request != NEVER:
        access = first_access[request] + page - requests.first_page[request]
        if state.alloc.bin_of[0, page] > evictions.device[access]:
            evictions.evicted_at[access] = state.last_move[0, page]
