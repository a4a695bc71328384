"""S3-FIFO: new pages enter a small FIFO queue, and those that are used again move on to a main FIFO queue.

Queue sizes follow libCacheSim: 10% of the capacity for the small queue, 90% for the main queue, and 90% for the
ghost queue. Below a capacity of 20, where libCacheSim admits nothing, the small queue holds one page.

Eviction costs more in tiered storage than in a cache: there is no other copy, so the page must be written to a slower
device. A page that enters and leaves within one request does not move.

Source: Yang et al., "FIFO Queues are All You Need for Cache Eviction", SOSP 2023, algorithm 1.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.moves import first_large_enough
from allocenv.problems.storage.simulator.serving import STAY, serve_by_page
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

N_QUEUES = 4
NO_QUEUE, SMALL, MAIN, GHOSTS = range(N_QUEUES)  # ghosts are remembered, but not on the fastest device
GHOST_FRACTION = 0.9
MAX_HITS = 3  # the paper uses a two-bit counter
HITS_TO_MAIN = 2


@by_address
class Queues(NamedTuple):
    """Q queues of M pages. Each is a doubly linked ring through a sentinel, whose index is M + queue."""

    queue_of: Annotated[Array, "M", np.int8]
    hits: Annotated[IntArray, "M"]
    older: Annotated[IntArray, "M+Q"]  # for a sentinel, the newest page
    newer: Annotated[IntArray, "M+Q"]  # for a sentinel, the oldest page
    size: Annotated[LongArray, "Q"]
    max_size: Annotated[LongArray, "Q"]
    targets: Annotated[IntArray, "L"]  # the device for each page of the current request
    victims: Annotated[IntArray, "L"]  # the pages that make room for it


def empty_queues(n_pages: int, capacity: int, max_request_pages: int) -> Queues:
    """Return empty queues for a fastest device that holds `capacity` pages."""
    queues = allocate_arrays(Queues, M=n_pages, Q=N_QUEUES, L=max_request_pages)
    queues.older[:] = np.arange(n_pages + N_QUEUES)
    queues.newer[:] = np.arange(n_pages + N_QUEUES)

    queues.max_size[SMALL] = max(1, capacity // 10)
    queues.max_size[MAIN] = capacity - queues.max_size[SMALL]
    queues.max_size[GHOSTS] = int(GHOST_FRACTION * capacity)
    return queues


class S3Fifo:
    """S3-FIFO as a `Replayer` of a whole trace."""

    tiers_only = True

    def __init__(self) -> None:
        self._queues: Queues | None = None

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        """Serve the next requests. Raises ValueError if another policy served earlier ones."""
        requests = simulation.trace.requests
        if self._queues is None:
            simulation.validate_not_started()
            capacity = int(simulation.compiled_system.capacity[0])
            self._queues = empty_queues(simulation.trace.n_pages, capacity, int(requests.n_pages.max()))

        _replay(
            requests,
            simulation.compiled_system,
            simulation.state,
            0,
            self._queues,
            simulation.next_latencies(n_requests),
        )


@kernel
def _replay(
    requests: Requests, system: CompiledSystem, state: State, row: int, queues: Queues, latencies: Array
) -> None:
    """Serve the next requests, keeping the pages of the small and the main queue on the fastest device."""
    device_of = state.alloc.bin_of
    queue_of = queues.queue_of
    targets = queues.targets

    for i in range(latencies.size):
        request = state.next_request[row]
        first_page = requests.first_page[request]
        n_pages = requests.n_pages[request]
        end_page = first_page + n_pages
        slower_device = first_large_enough(system.capacity, 1, n_pages)

        # Update the queues, and collect the evicted pages that lie outside this request.
        n_victims = 0
        for page in range(first_page, end_page):
            victim = access(queues, page)
            if victim != NO_ITEM and not first_page <= victim < end_page and device_of[row, victim] == 0:
                queues.victims[n_victims] = victim
                n_victims += 1

        # Send each page of the request to the device that its queue implies.
        for k in range(n_pages):
            page = first_page + k
            if queue_of[page] == SMALL or queue_of[page] == MAIN:
                targets[k] = 0
            elif device_of[row, page] == 0:  # a later page of this request evicted it
                targets[k] = slower_device
            else:
                targets[k] = STAY

        latencies[i] = serve_by_page(requests, system, state, row, targets, queues.victims, n_victims)


@kernel
def access(queues: Queues, page: int) -> int:
    """Record an access to a page, which is then resident. Return the page evicted to make room, or NO_ITEM."""
    queue = queues.queue_of[page]
    if queue in (SMALL, MAIN):
        queues.hits[page] = min(queues.hits[page] + 1, MAX_HITS)
        return NO_ITEM

    if queue == GHOSTS:
        _remove(queues, page)

    is_full = queues.size[SMALL] + queues.size[MAIN] == queues.max_size[SMALL] + queues.max_size[MAIN]
    victim = _evict(queues) if is_full else NO_ITEM

    queues.hits[page] = 0
    _append(queues, page, MAIN if queue == GHOSTS else SMALL)
    return victim


@kernel
def _evict(queues: Queues) -> int:
    """Choose a page to evict, remove it from its queue and return it."""
    # The oldest page of the small queue becomes a ghost, unless it has earned a place in the main queue.
    if queues.size[MAIN] <= queues.max_size[MAIN]:
        while queues.size[SMALL] > 0:
            page = _pop_oldest(queues, SMALL)
            if queues.hits[page] < HITS_TO_MAIN:
                _append(queues, page, GHOSTS)
                if queues.size[GHOSTS] > queues.max_size[GHOSTS]:
                    _pop_oldest(queues, GHOSTS)
                return page

            queues.hits[page] = 0
            _append(queues, page, MAIN)

    # In the main queue, each hit buys another round.
    page = _pop_oldest(queues, MAIN)
    while queues.hits[page] > 0:
        queues.hits[page] -= 1
        _append(queues, page, MAIN)
        page = _pop_oldest(queues, MAIN)
    return page


@kernel
def _pop_oldest(queues: Queues, queue: int) -> int:
    page: int = queues.newer[len(queues.queue_of) + queue]
    _remove(queues, page)
    return page


@kernel
def _append(queues: Queues, page: int, queue: int) -> None:
    """Append a page to a queue as its newest entry. The page must not be in any queue."""
    sentinel = len(queues.queue_of) + queue
    newest = queues.older[sentinel]
    queues.older[page] = newest
    queues.newer[page] = sentinel
    queues.newer[newest] = page
    queues.older[sentinel] = page

    queues.queue_of[page] = queue
    queues.size[queue] += 1


@kernel
def _remove(queues: Queues, page: int) -> None:
    older = queues.older[page]
    newer = queues.newer[page]
    queues.newer[older] = newer
    queues.older[newer] = older

    queues.size[queues.queue_of[page]] -= 1
    queues.queue_of[page] = NO_QUEUE
