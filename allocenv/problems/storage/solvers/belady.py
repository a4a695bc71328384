"""Belady's rule with a price on moves: an oracle that knows the whole trace.

Belady's rule (IBM Systems Journal 1966) keeps the pages that are needed soonest, and bypasses any page needed later
than all resident ones. This minimises misses. If moves have a cost, a page should be admitted only if it is used often
enough to pay for the move: at least `min_uses` more times, with at most `max_distance` page accesses between uses.
"""

from itertools import product
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.moves import first_large_enough
from allocenv.problems.storage.simulator.serving import STAY, serve_by_page
from allocenv.problems.storage.simulator.simulation import Simulation, measure
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem, System
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.problems.storage.solvers.page_heap import NOT_IN_HEAP, PageHeap, empty_heap, increase_key, push, remove

# The tuning grid.
MAX_DISTANCES = (0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0)  # in multiples of the fastest device's capacity
MIN_USES = (1, 2, 3, 4, 6, 10, 16)

ANY_DISTANCE = 2**62
MAX_COUNTED_USES = 127  # fits in an int8


@by_address
class Future(NamedTuple):
    """Look-ahead tables for a trace with T requests and P page accesses."""

    first_access: LongArray  # [T + 1]  the first page access of each request
    next_access: IntArray  # [P]  the next access to the same page, or P if there is none
    request: IntArray  # [P + 1]  the request of each page access; T after the end
    max_request_pages: int


@by_address
class BeladyState(NamedTuple):
    """The oracle's state during a simulation. L is the length of the longest request."""

    heap: PageHeap  # the pages on the fastest device, with the furthest next use on top
    later_uses: Array  # [P]  from `count_later_uses`
    min_uses: int
    targets: IntArray  # [L]  the device for each page of the current request
    victims: IntArray  # [L]  the pages that make room for it


def future_of(trace: Trace) -> Future:
    """Return the look-ahead tables for a trace. All oracles on that trace can share them."""
    accesses = trace.page_accesses
    n_pages = trace.requests.n_pages

    next_access = np.empty(len(accesses), np.int32)
    _find_next_accesses(accesses, np.full(trace.n_pages, len(accesses), np.int32), next_access)

    return Future(
        first_access=np.concatenate([[0], np.cumsum(n_pages, dtype=np.int64)]),
        next_access=next_access,
        request=np.repeat(np.arange(len(trace) + 1, dtype=np.int32), np.append(n_pages, 1)),
        max_request_pages=int(n_pages.max()),
    )


def count_later_uses(future: Future, max_distance: int) -> Array:
    """Return how many uses follow each page access, each within `max_distance` accesses of the one before, [P]."""
    later_uses = np.empty(len(future.next_access), np.int8)
    _count_later_uses(future.next_access, max_distance, later_uses)
    return later_uses


class Belady:
    """A `Replayer` for a whole trace. With the default arguments it is Belady's rule with bypass.

    Args:
        future: the look-ahead tables for the simulated trace.
        max_distance: the maximum number of page accesses between two uses for the later one to count.
        min_uses: the minimum number of later uses for a page to be admitted.
    """

    tiers_only = True

    def __init__(self, future: Future, max_distance: int = ANY_DISTANCE, min_uses: int = 1) -> None:
        self.future = future
        self.max_distance = max_distance
        self.min_uses = min_uses
        self._later_uses = count_later_uses(future, max_distance)
        self._oracle: BeladyState | None = None

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        """Serve the next requests. Raises ValueError for a different trace, or if the simulation has started."""
        if self._oracle is None:
            self._oracle = self._start(simulation)

        latencies = simulation.next_latencies(n_requests)
        _replay(
            simulation.trace.requests,
            simulation.compiled_system,
            simulation.state,
            0,
            self.future,
            self._oracle,
            latencies,
        )

    def _start(self, simulation: Simulation) -> BeladyState:
        n_known = len(self.future.first_access) - 1
        if len(simulation.trace) != n_known:
            raise ValueError(f"Expected {n_known} requests, got {len(simulation.trace)}.")
        simulation.validate_not_started()

        return BeladyState(
            heap=empty_heap(simulation.trace.n_pages, int(simulation.compiled_system.capacity[0])),
            later_uses=self._later_uses,
            min_uses=self.min_uses,
            targets=np.zeros(self.future.max_request_pages, np.int32),
            victims=np.zeros(self.future.max_request_pages, np.int32),
        )


def tuned_belady(trace: Trace, system: System, begin: int | None = None) -> Belady:
    """Return the oracle whose settings give the lowest latency.

    Args:
        trace: the trace, which is simulated from the start once per setting.
        system: the devices and their accounting.
        begin: the first request to measure; defaults to the middle of the trace.
    """
    future = future_of(trace)
    capacity = int(system.compile(trace).capacity[0])
    first_measured = len(trace) // 2 if begin is None else begin

    def mean_latency(settings: tuple[int, int]) -> float:
        return measure(trace, system, Belady(future, *settings), first_measured).mean

    distances = [int(multiple * capacity) for multiple in MAX_DISTANCES]
    return Belady(future, *min(product(distances, MIN_USES), key=mean_latency))


@kernel
def _find_next_accesses(accesses: IntArray, upcoming: IntArray, out: IntArray) -> None:
    """Fill `out` [P] backwards. `upcoming` [M] tracks the earliest access to each page seen so far."""
    for i in range(len(accesses) - 1, -1, -1):
        out[i] = upcoming[accesses[i]]
        upcoming[accesses[i]] = i


@kernel
def _count_later_uses(next_access: IntArray, max_distance: int, out: Array) -> None:
    for i in range(len(next_access) - 1, -1, -1):
        following = next_access[i]
        if following < len(next_access) and following - i <= max_distance:
            out[i] = min(out[following] + 1, MAX_COUNTED_USES)
        else:
            out[i] = 0


@kernel
def _replay(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    row: int,
    future: Future,
    oracle: BeladyState,
    latencies: Array,
) -> None:
    for i in range(latencies.size):
        request = state.next_request[row]
        first_page = requests.first_page[request]
        n_pages = requests.n_pages[request]
        first_access = future.first_access[request]

        _update_keys(future, oracle.heap, first_page, n_pages, first_access)
        n_victims = _choose_targets(system, state, row, future, oracle, first_page, n_pages, first_access)
        latencies[i] = serve_by_page(requests, system, state, row, oracle.targets, oracle.victims, n_victims)


@kernel
def _update_keys(future: Future, heap: PageHeap, first_page: int, n_pages: int, first_access: int) -> None:
    """Set the keys of a request's pages: `key // M` is the next request that uses the page; the rest breaks ties."""
    total_pages = len(heap.key)
    for k in range(n_pages):
        page = first_page + k
        next_use = future.request[future.next_access[first_access + k]]
        increase_key(heap, page, next_use * np.int64(total_pages) + (total_pages - 1 - page))


@kernel
def _choose_targets(
    system: CompiledSystem,
    state: State,
    row: int,
    future: Future,
    oracle: BeladyState,
    first_page: int,
    n_pages: int,
    first_access: int,
) -> int:
    """Write the request's `targets` and the `victims` that make room for them. Return the number of victims.

    A page replaces the resident page with the furthest next use if its own next use is earlier.
    """
    heap = oracle.heap
    targets = oracle.targets
    for k in range(n_pages):
        targets[k] = STAY

    total_pages = len(heap.key)
    never_used_key = np.int64(len(future.first_access) - 1) * total_pages
    slower_device = first_large_enough(system.capacity, 1, n_pages)

    n_victims = 0
    for k in range(n_pages):
        page = first_page + k

        # Skip pages that are already resident, or will not be used often enough.
        if heap.position[page] != NOT_IN_HEAP:
            continue
        if heap.key[page] >= never_used_key or oracle.later_uses[first_access + k] < oracle.min_uses:
            continue

        # If the device is full, evict the page with the furthest next use.
        if heap.size[0] == system.capacity[0]:
            victim = heap.pages[0]
            if heap.key[page] // total_pages >= heap.key[victim] // total_pages:
                continue
            remove(heap, victim)

            if not first_page <= victim < first_page + n_pages:
                oracle.victims[n_victims] = victim
                n_victims += 1
            elif targets[victim - first_page] == 0:  # this request was about to admit it
                targets[victim - first_page] = STAY
            else:  # it moves down as part of this request
                targets[victim - first_page] = slower_device

        targets[k] = 0
        push(heap, page)

    return n_victims
