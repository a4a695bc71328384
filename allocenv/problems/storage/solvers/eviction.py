"""Policies that choose single pages for the fastest device: Belady's rule, which knows the future, and S3-FIFO.

Belady (IBM Systems Journal 1966) keeps the pages that are used next, and bypasses those used again later than all
pages held. This minimises misses. If moves have a cost, a page should enter only if it is used often enough to pay
for it: at least m more times, with at most T page accesses from each use to the next. `oracle_cost_aware` chooses
T and m from a grid by simulation.

S3-FIFO (Yang et al., FIFO Queues are All You Need for Cache Eviction, SOSP 2023, algorithm 1): new pages enter a small
FIFO queue, and re-used ones move to a main FIFO queue. Sizes as in libCacheSim: small queue 10 %, main queue 90 %,
ghosts of the small queue 90 % of the capacity; two hits move a page to the main queue. For a capacity below 20, where
libCacheSim admits nothing, the small queue takes 1 page. On tiers an eviction costs more than in a cache: the page must
be written below, as there is no other copy. A page that enters and leaves within one request does not move.
"""

from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.endurance import may_write, next_target
from allocenv.problems.storage.model import STAY, serve_by_page
from allocenv.problems.storage.simulation import Simulation, measure
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace

REUSE_DISTANCES = (0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0)  # T, in capacities of the fastest device
REUSES = (1, 2, 3, 4, 6, 10, 16)  # m
ANY_DISTANCE = 2**62
OUTSIDE = -1  # slot of a page outside the heap
MANY = 127  # largest number of uses counted


class Future(NamedTuple):
    """Future of each page access of a trace, and the length of the longest request. Computed once per trace."""

    begins: LongArray  # [T + 1]  number of the request's first page access
    next_access: IntArray  # [P]  next access of the page, or P if there is none
    request: IntArray  # [P + 1]  request of each page access; T after the end
    longest: int  # pages of the longest request


class Worth(NamedTuple):
    """Number of sufficiently early re-uses after each page access."""

    uses: Array  # [P] int8, up to MANY
    wanted: int  # uses from which a page is admitted


class Held(NamedTuple):
    """Pages on the fastest device in a heap with the latest next use on top, and buffers for one request's plan."""

    heap: Annotated[IntArray, "C"]
    slot: Annotated[IntArray, "M"]  # position in the heap, or OUTSIDE
    key: Annotated[LongArray, "M"]  # larger for a later next use; ties: larger for a lower page number
    size: Annotated[LongArray, "1"]
    target: Annotated[IntArray, "L"]
    leaving: Annotated[IntArray, "L"]


def future_of(trace: Trace) -> Future:
    """Return the future of a trace."""
    accesses, pages = trace.page_accesses, trace.requests.n_pages
    begins = np.concatenate([[0], np.cumsum(pages, dtype=np.int64)])
    request = np.repeat(np.arange(len(pages) + 1, dtype=np.int32), np.append(pages, 1))
    next_access = np.empty(len(accesses), np.int32)
    _find_next(accesses, np.full(trace.n_pages, len(accesses), np.int32), next_access)
    return Future(begins, next_access, request, int(pages.max()))


def worth_of(future: Future, distance: int, wanted: int) -> Worth:
    """Count the uses that follow each page access, each within `distance` page accesses of the one before."""
    uses = np.empty(len(future.next_access), np.int8)
    _count_uses(future.next_access, distance, uses)
    return Worth(uses, wanted)


@kernel
def _find_next(accesses, following, out):
    """Fill `out` [P] backwards; `following` [M] is the earliest access of each page seen so far."""
    for k in range(len(accesses) - 1, -1, -1):
        out[k] = following[accesses[k]]
        following[accesses[k]] = k


@kernel
def _count_uses(next_access, distance, out):
    """Fill `out` [P] backwards."""
    for k in range(len(next_access) - 1, -1, -1):
        after = next_access[k]
        soon = after < len(next_access) and after - k <= distance
        out[k] = min(out[after] + 1, MANY) if soon else 0


@kernel
def replay_clairvoyant(x, rules, s, b, future, worth, held, latency, n):
    """Serve the next n requests with a known future; write the latency of each [n]."""
    for i in range(n):
        t = s.next_request[b]
        first, pages = x.first_page[t], x.n_pages[t]
        _look_ahead(future, held, first, pages, future.begins[t])
        leaving = _plan(rules, s, b, future, worth, held, first, pages, future.begins[t])
        latency[i] = serve_by_page(x, rules, s, b, held.target, held.leaving, leaving)
        _agree(s, b, held, first, pages, leaving)


@inlined
def _look_ahead(future, held, first, pages, access):
    """Set the key of the request's pages to their next use."""
    n = len(held.key)
    for k in range(pages):
        page = first + k
        held.key[page] = future.request[future.next_access[access + k]] * np.int64(n) + (n - 1 - page)
        held.target[k] = STAY
        if held.slot[page] != OUTSIDE:
            _sift_up(held.heap, held.slot, held.key, held.slot[page], page)


@kernel
def _plan(rules, s, b, future, worth, held, first, pages, access):
    """Choose targets for the request's pages and the pages evicted for them; return how many are evicted.

    A page replaces the held page with the latest next use if its own next use is earlier. If the replaced page belongs
    to the request too, it stays below or is moved down by its own target.
    """
    leaving = 0
    n = len(held.key)
    never = np.int64(len(future.begins) - 1) * n
    capacity, wear, clock, written = rules.capacity, rules.max_write_rate, s.clock, s.written
    if not may_write(wear, clock, written, b, 0, pages):
        return leaving
    below = next_target(capacity, wear, clock, written, b, 1, pages)
    for k in range(pages):
        page = first + k
        if held.slot[page] != OUTSIDE or held.key[page] >= never or worth.uses[access + k] < worth.wanted:
            continue
        if held.size[0] == capacity[0]:
            last = held.heap[0]
            if held.key[page] // n >= held.key[last] // n:
                continue
            _drop(held, last)
            if not first <= last < first + pages:
                held.leaving[leaving] = last
                leaving += 1
            elif held.target[last - first] == 0:
                held.target[last - first] = STAY
            else:
                held.target[last - first] = below
        held.target[k] = 0
        _push(held, page)
    return leaving


@kernel
def _agree(s, b, held, first, pages, leaving):
    """Synchronise the heap with the fastest device: endurance may have prevented a move."""
    for k in range(leaving):
        if s.alloc.bin_of[b, held.leaving[k]] == 0:
            _push(held, held.leaving[k])
    for page in range(first, first + pages):
        on_fastest = s.alloc.bin_of[b, page] == 0
        if on_fastest and held.slot[page] == OUTSIDE:
            _push(held, page)
        elif not on_fastest and held.slot[page] != OUTSIDE:
            _drop(held, page)


@kernel
def _push(held, page):
    held.size[0] += 1
    _sift_up(held.heap, held.slot, held.key, held.size[0] - 1, page)


@kernel
def _drop(held, page):
    slot = held.slot[page]
    held.slot[page] = OUTSIDE
    held.size[0] -= 1
    filler = held.heap[held.size[0]]
    if filler != page:
        _sift_up(held.heap, held.slot, held.key, slot, filler)
        _sift_down(held.heap, held.slot, held.key, held.size[0], held.slot[filler], filler)


@inlined
def _sift_up(heap, slot_of, key, slot, page):
    """Insert a page into `heap` at `slot` or above it, according to `key` [M]; update `slot_of` [M]."""
    while slot > 0:
        parent = (slot - 1) // 2
        above = heap[parent]
        if key[above] >= key[page]:
            break
        heap[slot] = above
        slot_of[above] = slot
        slot = parent
    heap[slot] = page
    slot_of[page] = slot


@inlined
def _sift_down(heap, slot_of, key, size, slot, page):
    """Insert a page into the heap of `size` pages at `slot` or below it."""
    while 2 * slot + 1 < size:
        child = 2 * slot + 1
        if child + 1 < size and key[heap[child + 1]] > key[heap[child]]:
            child += 1
        below = heap[child]
        if key[below] <= key[page]:
            break
        heap[slot] = below
        slot_of[below] = slot
        slot = child
    heap[slot] = page
    slot_of[page] = slot


@dataclass
class Clairvoyant:
    """Belady with bypass that admits pages with enough later uses, as a Replayer of a whole trace.

    Args:
        future: future of the simulated trace.
        distance: largest number of page accesses from one use to the next for it to count.
        wanted: later uses from which a page is admitted; 1 with any distance is Belady's rule.
    """

    tiers_only = True
    future: Future
    distance: int = ANY_DISTANCE
    wanted: int = 1
    _worth: Worth = field(init=False, repr=False)
    _held: Held | None = field(default=None, init=False, repr=False)

    def __post_init__(self) -> None:
        self._worth = worth_of(self.future, self.distance, self.wanted)

    def __call__(self, run: Simulation, n: int) -> None:
        """Serve the next n requests. Raises ValueError for another trace, or if the run started without this policy."""
        if self._held is None:
            if len(self.future.begins) != len(run.trace) + 1:
                raise ValueError(f"Expected {len(self.future.begins) - 1} requests, got {len(run.trace)}.")
            if run.at:
                raise ValueError(f"Expected a run at its first request, got one at {run.at}.")
            self._held = _held_by(run.trace.n_pages, int(run.rules.capacity[0]), self.future.longest)
        x, latency = run.trace.requests, run.next_latencies(n)
        replay_clairvoyant(x, run.rules, run.state, 0, self.future, self._worth, self._held, latency, n)


def _held_by(pages: int, capacity: int, longest: int) -> Held:
    held = allocate_arrays(Held, C=capacity, M=pages, L=longest)
    held.slot[:] = OUTSIDE
    return held


def cost_aware(trace: Trace, system: System, begin: int | None = None) -> Clairvoyant:
    """Return the policy with the distance and number of uses that minimise the latency from request `begin` on.

    Args:
        trace: simulated from its first request on, once for each point of the grid.
        system: the devices and their accounting.
        begin: the first request that counts; None: the middle of the trace.
    """
    future = future_of(trace)
    begin = len(trace) // 2 if begin is None else begin
    rules = system.rules(trace)

    grid = [
        Clairvoyant(future, int(share * int(rules.capacity[0])), uses) for share in REUSE_DISTANCES for uses in REUSES
    ]
    best = min(grid, key=lambda policy: measure(trace, system, policy, begin).mean)
    return Clairvoyant(future, best.distance, best.wanted)


NOWHERE, SMALL, MAIN, GHOSTS = range(4)  # queues; ghosts are remembered but not held
MAX_HITS = 3  # 2 bits
HITS_TO_MAIN = 2
NO_PAGE = -1


class Queues(NamedTuple):
    """Queues of pages. Each is a ring through its own entry, M + queue, which the newest page precedes."""

    on: Annotated[Array, "M", np.int8]  # queue of each page
    hits: Annotated[IntArray, "M"]
    older: Annotated[IntArray, "M+4"]
    newer: Annotated[IntArray, "M+4"]
    size: Annotated[LongArray, "4"]
    limit: Annotated[LongArray, "4"]  # the limit of NOWHERE is the sum of small and main
    target: Annotated[IntArray, "L"]  # target of each of its pages
    leaving: Annotated[IntArray, "L"]  # pages evicted for it


def empty_queues(pages: int, capacity: int, longest: int) -> Queues:
    """Return empty queues for a trace whose longest request has so many pages."""
    small = max(1, capacity // 10)
    queues = allocate_arrays(Queues, M=pages, L=longest)
    queues.older[:] = queues.newer[:] = np.arange(pages + 4)
    queues.limit[:] = capacity, small, capacity - small, int(0.9 * capacity)
    return queues


@kernel
def access(q, page):
    """Record an access to a page, which is then held; return the page evicted for it, or NO_PAGE."""
    queue = q.on[page]
    if queue in (SMALL, MAIN):
        q.hits[page] = min(q.hits[page] + 1, MAX_HITS)
        return NO_PAGE
    if queue == GHOSTS:
        _remove(q, page)
    victim = _evict(q) if q.size[SMALL] + q.size[MAIN] == q.limit[NOWHERE] else NO_PAGE
    q.hits[page] = 0
    _append(q, page, MAIN if queue == GHOSTS else SMALL)
    return victim


@inlined
def _evict(q):
    """Choose a page to evict, remove it from its queue and return it."""
    end = len(q.on)
    if q.size[MAIN] <= q.limit[MAIN]:
        while q.size[SMALL] > 0:
            page = q.newer[end + SMALL]  # the oldest
            _remove(q, page)
            if q.hits[page] < HITS_TO_MAIN:
                _append(q, page, GHOSTS)
                if q.size[GHOSTS] > q.limit[GHOSTS]:
                    _remove(q, q.newer[end + GHOSTS])
                return page
            q.hits[page] = 0
            _append(q, page, MAIN)
    page = q.newer[end + MAIN]
    _remove(q, page)
    while q.hits[page] > 0:
        q.hits[page] -= 1
        _append(q, page, MAIN)
        page = q.newer[end + MAIN]
        _remove(q, page)
    return page


@kernel
def _append(q, page, queue):
    """Append a page that is on no queue to the new end of one."""
    end = len(q.on) + queue
    newest = q.older[end]
    q.older[page], q.newer[page] = newest, end
    q.newer[newest] = q.older[end] = page
    q.on[page] = queue
    q.size[queue] += 1


@kernel
def _remove(q, page):
    """Remove a page from its queue."""
    q.newer[q.older[page]], q.older[q.newer[page]] = q.newer[page], q.older[page]
    q.size[q.on[page]] -= 1
    q.on[page] = NOWHERE


@kernel
def replay_s3_fifo(x, rules, s, b, q, latency, n):
    """Serve the next n requests, keeping the queued pages on the fastest device; write the latency of each [n]."""
    bin_of, on, target = s.alloc.bin_of, q.on, q.target
    for i in range(n):
        t = s.next_request[b]
        first, pages = x.first_page[t], x.n_pages[t]
        below, leaving = next_target(rules.capacity, rules.max_write_rate, s.clock, s.written, b, 1, pages), 0
        for page in range(first, first + pages):
            left = access(q, page)
            if left >= 0 and not first <= left < first + pages and bin_of[b, left] == 0:
                q.leaving[leaving] = left
                leaving += 1
        for k in range(pages):
            if on[first + k] == SMALL or on[first + k] == MAIN:
                target[k] = 0
            else:
                target[k] = below if bin_of[b, first + k] == 0 else STAY
        latency[i] = serve_by_page(x, rules, s, b, target, q.leaving, leaving)


class S3Fifo:
    """S3-FIFO as a Replayer of a whole run."""

    tiers_only = True

    def __init__(self) -> None:
        self._queues: Queues | None = None

    def __call__(self, run: Simulation, n: int) -> None:
        """Serve the next n requests. Raises ValueError if the run started without this policy."""
        x = run.trace.requests
        if self._queues is None:
            if run.at:
                raise ValueError(f"Expected a run at its first request, got one at {run.at}.")
            self._queues = empty_queues(run.trace.n_pages, int(run.rules.capacity[0]), int(x.n_pages.max()))
        replay_s3_fifo(x, run.rules, run.state, 0, self._queues, run.next_latencies(n), n)
