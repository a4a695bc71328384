"""Placement and demotion by heat: the part of the rule `heat` that also runs under an agent.

A page is worth the time that it is expected to save on a device: its expected uses, a weighted sum of its access
counts (`history.py`), times the saving of each. Room on a device costs what its recent victims were worth. A request
goes to the device on which its own latency, its wear, the room and the later savings add up to the least.

Victims are chosen as by the CLOCK algorithm: the oldest few runs of pages are inspected, the one that is worth the
least leaves, and the others get a second chance. In idle time, victims are demoted until a reserve of room is free.
The reserve grows with the largest burst of writes so far, so that the next such burst finds room.

With more than two devices, victims go to whichever slower device costs the least in the same terms, so cold pages skip
the middle devices. The price of room on a device includes that of the room which its victims take on the next.

Axes: B rows and D devices. Times are in microseconds.

Sources: Corbató, "A paging experiment with the Multics system", 1968, for CLOCK; Lee et al., "LRFU", IEEE
Transactions on Computers 2001, for decaying counts.
"""

import math
from typing import Annotated, NamedTuple

from allocenv.core import Array
from allocenv.core.resource_state import NO_ITEM, touch
from allocenv.jit import by_address, kernel, separate
from allocenv.jit.indices import as_index
from allocenv.problems.storage.simulator.costs import access_us, eviction_us, page_saving_us, wear_us
from allocenv.problems.storage.simulator.devices import WRITE
from allocenv.problems.storage.simulator.heat_settings import HeatSettings
from allocenv.problems.storage.simulator.history import TIME_CONSTANTS, History, heat_at
from allocenv.problems.storage.simulator.idle import idle_from, next_arrival
from allocenv.problems.storage.simulator.moves import can_admit, count_elsewhere, make_room
from allocenv.problems.storage.simulator.serving import STAY, serve_on_tiers
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.system import BACKGROUND, CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests
from allocenv.problems.storage.simulator.victims import line_up, may_evict, run_around

N_INSPECTED_RUNS = 5  # for each victim
PRICE_STEP = 0.05  # the weight of the latest victim in the prices
PRICE_UPDATE_PERIOD = 32  # requests; see `serve_and_evict`
NEARLY_FULL = 0.9

DEMOTION_DELAY_US = 1000.0  # demotion begins once the devices have been idle for this long
MAX_BURST_RESERVE = 0.85  # of a device

PREFETCH_LIFETIME = 0.3  # the turnovers in which the chance that a prefetched page will be read falls to 1 / e
TYPICAL_READ_PAGES = 4  # assumed for pages that have never been used

NO_PAGES = (0, 0)
ANY_DEVICE = -1


@by_address
class EvictionPrices(NamedTuple):
    """Moving averages over the recent victims of each device, per page. They start at 0."""

    victim_us: Annotated[Array, "B D"]  # what a victim was worth, and those that it displaced further down
    eviction_us: Annotated[Array, "B D"]  # the time to move them down


class Victims(NamedTuple):
    """The pages from `begin` to `end - 1`, and the slower device to which they go."""

    begin: int
    end: int
    dest: int


# Values and prices


@kernel
def was_prefetched(state: State, row: int, page: int) -> bool:
    """Return whether a page has come to the fastest device since its last use."""
    return bool(state.alloc.bin_of[row, page] == 0 and state.last_move[row, page] > state.last_access[row, page])


@kernel
def expected_uses(history: History, settings: HeatSettings, last_access: int, now: int) -> float:
    """Return how often the pages of the request `last_access` are expected to be read after the request `now`."""
    n_uses = 0.0
    for index in range(len(TIME_CONSTANTS)):
        n_uses += settings.count_weights[index] * heat_at(history, last_access, now, index)

    write_share: float = history.write_share[last_access]
    return n_uses * (1.0 - write_share + write_share * settings.written_weight)


@kernel
def room_price_us(
    system: CompiledSystem, settings: HeatSettings, prices: EvictionPrices, row: int, device: int, is_free: bool
) -> float:
    """Return the price of room for one page, which `is_free` now or has to be made by an eviction."""
    victim_us: float = settings.victim_weight * prices.victim_us[row, device]
    move_us: float = prices.eviction_us[row, device]
    if not is_free:
        return victim_us + settings.eviction_weight * move_us

    # With idle time, demotion soon restores the reserve, so free room has its victims too.
    return system.open_loop * victim_us + settings.later_eviction_weight * move_us


@kernel
def free_pages(system: CompiledSystem, state: State, row: int, device: int) -> int:
    """Return the number of pages that the device has room for."""
    n_pages: int = system.capacity[device] - state.alloc.used[row, 0, device]
    return n_pages


# Placement


@kernel
def may_place(requests: Requests, system: CompiledSystem, state: State, row: int, device: int) -> bool:
    """Return whether the next request may go to the device. A read has to move some pages up, and none down."""
    request = state.next_request[row]
    n_pages = requests.n_pages[request]
    if not requests.is_write[request] and not can_admit(requests, system, state, row, device):
        return False

    n_missing = count_elsewhere(state.alloc.bin_of, row, requests.first_page[request], n_pages, device)
    if n_missing == 0 or device == system.capacity.size - 1:
        return True

    # A request may not take over a device, nor make victims wait in the queue of the next one.
    if 2 * n_pages > system.capacity[device]:
        return False
    has_room: bool = n_missing <= free_pages(system, state, row, device)
    return has_room or queue_wait_us(requests, system, state, row, device + 1) == 0


@kernel
def target_of(requests: Requests, system: CompiledSystem, state: State, row: int, device: int) -> int:
    """Return the target of the next request if an agent chooses the device. For a read, the slowest means STAY."""
    stays = device == system.capacity.size - 1 and not requests.is_write[state.next_request[row]]
    return STAY if stays else device


@kernel
def choose_target(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    state: State,
    prices: EvictionPrices,
    row: int,
) -> int:
    """Return the device for the next request, or STAY. A write always goes to one device as a whole."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    is_write = requests.is_write[request]
    slowest = system.capacity.size - 1
    n_uses = expected_uses(history, settings, request, request)

    best_target = STAY
    best_cost_us = math.inf if is_write else 0.0
    for device in range(slowest, -1, -1):
        n_missing = count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, device)
        is_free = n_missing <= free_pages(system, state, row, device)

        cost_us = settings.wear_weight * wear_us(system, device, n_pages if is_write else n_missing)
        cost_us += n_missing * room_price_us(system, settings, prices, row, device, is_free)
        cost_us -= _later_gain_us(requests, system, settings, state, prices, row, device, n_uses)
        if is_write:
            is_at_head = state.head[row, device] == requests.address[first_page]
            cost_us += access_us(system, device, WRITE, n_pages, is_at_head)
            cost_us += settings.queue_weight * queue_wait_us(requests, system, state, row, device)

        if cost_us < best_cost_us and may_place(requests, system, state, row, device):
            best_target = device
            best_cost_us = cost_us
    return best_target


@kernel
def queue_wait_us(requests: Requests, system: CompiledSystem, state: State, row: int, device: int) -> float:
    """Return how long the next request would wait in the device's queue."""
    # The previous request has waited for all I/O. The clocks may differ by a rounding error, which is not a queue.
    if not system.open_loop and system.accounting != BACKGROUND:
        return 0.0

    arrival = next_arrival(requests, system, state, row) if system.open_loop else state.finish_time[row]
    wait_us: float = max(state.free_at[row, device] - arrival, 0.0)
    return wait_us


@kernel
def _later_gain_us(
    requests: Requests,
    system: CompiledSystem,
    settings: HeatSettings,
    state: State,
    prices: EvictionPrices,
    row: int,
    device: int,
    n_uses: float,
) -> float:
    """Return what later requests gain if the next one's pages move to the device, including the room that they free."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    margin = settings.write_margin if requests.is_write[request] else settings.read_margin

    gain_us = 0.0
    for source in range(system.capacity.size):
        n_on_source = n_pages - count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, source)
        saving_us = page_saving_us(system, source, device, n_pages)
        if source > device:
            gain_us += n_on_source * (n_uses - margin) * saving_us
        elif source < device:
            freed_us = room_price_us(system, settings, prices, row, source, False)
            gain_us += n_on_source * (settings.loss_weight * n_uses * saving_us + freed_us)
    return gain_us


@separate
def serve_and_evict(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    state: State,
    prices: EvictionPrices,
    row: int,
    target: int,
) -> float:
    """Serve the next request on the target, whose coldest runs make room if it is full. Return the latency."""
    request = state.next_request[row]
    first_page = as_index(requests.first_page[request])
    n_pages = requests.n_pages[request]
    spared = (first_page, first_page + n_pages)

    # A full device that admits nothing has no victims, so without idle time its prices would never fall again.
    if not system.open_loop and request % PRICE_UPDATE_PERIOD == 0:
        for device in range(system.capacity.size - 1):
            if state.alloc.used[row, 0, device] > NEARLY_FULL * system.capacity[device]:
                any_dest = as_index(ANY_DEVICE)
                _coldest_run(requests, system, history, settings, state, prices, row, device, any_dest, request, spared)

    if target != STAY:
        n_missing = count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, target)
        _line_up_victims(requests, system, history, settings, state, prices, row, target, n_missing, request, spared)
    return serve_on_tiers(requests, system, state, row, target)


# Victims


@kernel
def _line_up_victims(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    state: State,
    prices: EvictionPrices,
    row: int,
    device: int,
    n_arriving: int,
    now: int,
    spared: tuple[int, int],
) -> None:
    """Line up the coldest runs that make room for arriving pages, and in turn for these victims where they go."""
    while n_arriving > free_pages(system, state, row, device) and device < system.capacity.size - 1:
        n_needed = n_arriving - free_pages(system, state, row, device)

        dest = as_index(ANY_DEVICE)  # the first run decides
        while state.n_lined_up[row, device] < n_needed:
            victims = _coldest_run(requests, system, history, settings, state, prices, row, device, dest, now, spared)
            if victims.begin == victims.end:
                return
            dest = victims.dest
            line_up(state, row, victims.begin, victims.end, dest)

        n_arriving = state.n_lined_up[row, device]
        device = dest


@kernel
def _coldest_run(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    state: State,
    prices: EvictionPrices,
    row: int,
    device: int,
    dest: int,
    now: int,
    spared: tuple[int, int],
) -> Victims:
    """Inspect the device's oldest runs, update its prices, and return the coldest, which is empty if there is none.

    The run goes to the device `dest`. With ANY_DEVICE, it goes to the one that suits it best.
    """
    best = Victims(as_index(0), as_index(0), dest)
    best_score = math.inf
    best_worth_us = 0.0
    best_move_us = 0.0

    for _ in range(N_INSPECTED_RUNS):
        page = state.alloc.last_held[row, device]
        while page != NO_ITEM and not may_evict(state, row, device, page, spared):
            page = state.alloc.prev_held[row, page]
        if page == NO_ITEM:
            return best

        begin, end = run_around(
            requests.address, state, row, page, spared, settings.neighbour_age_ratio, settings.max_run_pages
        )
        touch(state.alloc, row, begin, end - begin)

        for slower in range(device + 1, system.capacity.size):
            if dest != ANY_DEVICE and slower != dest:
                continue

            # What each page loses, and what it takes to move it, including the victims that it displaces in turn.
            worth_us = _worth_us(requests, system, history, settings, state, row, (begin + end) // 2, slower, now)
            worth_us += prices.victim_us[row, slower]
            n_moved = float(end - begin)  # with an integer, eviction_us would be compiled a second time
            move_us = eviction_us(system, device, slower, n_moved) / n_moved + prices.eviction_us[row, slower]

            score = worth_us + settings.run_weight * move_us
            if score < best_score:
                best = Victims(as_index(begin), as_index(end), slower)
                best_score = score
                best_worth_us = worth_us
                best_move_us = move_us

    # The time to evict is a mean over pages, so a longer run weighs more.
    eviction_step = PRICE_STEP * (best.end - best.begin) / 8
    prices.victim_us[row, device] += PRICE_STEP * (best_worth_us - prices.victim_us[row, device])
    prices.eviction_us[row, device] += eviction_step * (best_move_us - prices.eviction_us[row, device])
    return best


@kernel
def _worth_us(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    state: State,
    row: int,
    page: int,
    dest: int,
    now: int,
) -> float:
    """Return the time that a page is expected to save by staying on its device instead of moving down to `dest`."""
    device = state.alloc.bin_of[row, page]
    last_access = state.last_access[row, page]
    read_pages = TYPICAL_READ_PAGES if last_access == NEVER else requests.n_pages[last_access]

    n_uses = expected_uses(history, settings, last_access, now)
    if was_prefetched(state, row, page):
        prefetched_after = state.last_move[row, page] - 1
        n_uses = math.exp((history.clock[prefetched_after] - history.clock[now]) / PREFETCH_LIFETIME)
    return n_uses * page_saving_us(system, dest, device, read_pages)


@separate
def demote_while_idle(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    state: State,
    prices: EvictionPrices,
    row: int,
) -> None:
    """Demote the coldest runs until every device but the last has its reserve, or the next request arrives."""
    now = state.next_request[row] - 1
    start = idle_from(state, row) + DEMOTION_DELAY_US
    arrival = next_arrival(requests, system, state, row)
    if not system.open_loop or now < 0 or start >= arrival:
        return

    for device in range(system.capacity.size - 1):
        capacity = system.capacity[device]
        burst_reserve = min(settings.burst_reserve * history.burst_pages[now], MAX_BURST_RESERVE * capacity)
        reserve = burst_reserve + settings.min_reserve * (capacity - burst_reserve)

        while free_pages(system, state, row, device) < reserve and start < arrival:
            n_pages = free_pages(system, state, row, device) + 1  # so that one run leaves
            _line_up_victims(requests, system, history, settings, state, prices, row, device, n_pages, now, NO_PAGES)
            if state.n_lined_up[row, device] == 0:
                break

            state.last_evictions[row] = 0
            make_room(requests, system, state, row, device, n_pages, start)
            state.n_migrated[row] += state.last_evictions[row]
            start = max(start, idle_from(state, row))
