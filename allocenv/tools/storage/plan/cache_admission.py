"""The admission rules of real caches: Open CAS's promotion policy `nhit`, sequential cut-offs and size limits.

Sources: the Open CAS Linux administration guide; Linux, Documentation/admin-guide/bcache.rst.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.moves import CACHE
from allocenv.problems.storage.simulator.serving import STAY, serve
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests

N_STREAMS = 128  # the number of sequential streams tracked by bcache, and by Open CAS per core device
LIST_HEAD = N_STREAMS  # the sentinel node of the circular stream list, between the newest and the oldest stream
AVERAGE_WEIGHT = 8  # in bcache's moving average of stream lengths, a new length has weight 1 / AVERAGE_WEIGHT
FULL_MARGIN = 512  # Open CAS treats a cache as full if a request would leave at most this many free pages
EMPTY = -1


class AdmissionRule(NamedTuple):
    """The conditions for admitting a request to the cache, all of which must hold."""

    reads: bool = True
    writes: bool = True
    max_pages: int = 1 << 30  # the largest request that is admitted
    hits: int = 0  # Open CAS's nhit: the requests that each page needs, including this one; 0 for no condition
    min_fill: float = 0.0  # `hits` applies once this fraction of the cache is in use
    cutoff: int = 0  # a sequential stream of at least this many pages bypasses the cache; 0 for no cut-off
    by_task: bool = False  # bcache: a stream's first request may bypass too, and so does a task with long streams
    when_full: bool = False  # Open CAS: the cut-off applies only while the cache is full


@by_address
class HitCounts(NamedTuple):
    """Open CAS's counts for `nhit`. It remembers twice as many pages as the cache holds, in a ring buffer."""

    hits: IntArray  # [M]  the requests that touched the page while it was in the ring
    ring_index: IntArray  # [M]  the page's entry in the ring, unless that has been overwritten
    ring: IntArray  # [2 * capacity]  pages, or EMPTY
    next_index: LongArray  # [1]  the entry to overwrite next


@by_address
class Streams(NamedTuple):
    """The most recent sequential streams. A stream's key is `2 * page + op`, with its last page."""

    stream_by_key: IntArray  # [2 * M]  the stream with this key, if its `key` still agrees
    key: IntArray  # [N_STREAMS]  or EMPTY
    length: LongArray  # [N_STREAMS]  pages
    newer: IntArray  # [N_STREAMS + 1]  a circular list, in the order of use
    older: IntArray  # [N_STREAMS + 1]
    last_length: Array  # [1]  the length of the last request's stream
    mean_length: Array  # [1]  the moving average over the streams


class CachePolicy:
    """A cache with an admission rule, as a `Replayer`."""

    def __init__(self, rule: AdmissionRule) -> None:
        self.rule = rule
        self._history: tuple[HitCounts, Streams] | None = None

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        trace = simulation.trace
        if self._history is None:
            capacity = int(simulation.compiled_system.capacity[CACHE])
            self._history = (_empty_hit_counts(trace.n_pages, capacity), _empty_streams(trace.n_pages))

        hit_counts, streams = self._history
        latencies = simulation.next_latencies(n_requests)
        _replay(
            trace.requests, simulation.compiled_system, simulation.state, 0, self.rule, hit_counts, streams, latencies
        )


def _empty_hit_counts(n_pages: int, capacity: int) -> HitCounts:
    return HitCounts(
        hits=np.zeros(n_pages, np.int32),
        ring_index=np.zeros(n_pages, np.int32),
        ring=np.full(2 * capacity, EMPTY, np.int32),
        next_index=np.zeros(1, np.int64),
    )


def _empty_streams(n_pages: int) -> Streams:
    entries = np.arange(N_STREAMS + 1, dtype=np.int32)
    return Streams(
        stream_by_key=np.zeros(2 * n_pages, np.int32),
        key=np.full(N_STREAMS, EMPTY, np.int32),
        length=np.zeros(N_STREAMS, np.int64),
        newer=np.roll(entries, -1),
        older=np.roll(entries, 1),
        last_length=np.zeros(1),
        mean_length=np.zeros(1),
    )


@kernel
def _replay(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    row: int,
    rule: AdmissionRule,
    hit_counts: HitCounts,
    streams: Streams,
    latencies: Array,
) -> None:
    """Serve one request for each entry of `latencies`, and write its latency there."""
    for i in range(len(latencies)):
        target = CACHE if _admits(requests, system, state, row, rule, hit_counts, streams) else STAY
        latencies[i] = serve(requests, system, state, row, target)


@kernel
def _admits(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    row: int,
    rule: AdmissionRule,
    hit_counts: HitCounts,
    streams: Streams,
) -> bool:
    """Return whether the next request is admitted, and update the hit counts and the streams."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    used = state.alloc.used[row, 0, CACHE]
    capacity = system.capacity[CACHE]

    is_full = capacity - used <= FULL_MARGIN + n_pages
    if rule.cutoff > 0 and _is_cut_off(requests, request, rule, streams, is_full):
        return False

    admits_operation = rule.writes if requests.is_write[request] else rule.reads
    if n_pages > rule.max_pages or not admits_operation:
        return False
    if rule.hits == 0 or used < rule.min_fill * capacity:
        return True

    n_cached = 0
    for page in range(first_page, first_page + n_pages):
        n_cached += state.alloc.bin_of[row, page] == CACHE

    if n_cached == n_pages:
        hit_counts.hits[first_page : first_page + n_pages] = 0
        return True

    # A request that is partly cached is always admitted.
    has_enough_hits = _count_hits(hit_counts, first_page, n_pages, rule.hits)
    return has_enough_hits or n_cached > 0


@kernel
def _count_hits(hit_counts: HitCounts, first_page: int, n_pages: int, min_hits: int) -> bool:
    """Count a hit for each page, and return whether all of them were remembered and now have `min_hits`."""
    hits, ring_index, ring, next_index = hit_counts

    has_enough_hits = True
    for page in range(first_page, first_page + n_pages):
        if ring[ring_index[page]] == page:
            hits[page] += 1
            has_enough_hits &= hits[page] >= min_hits
        else:
            ring_index[page] = next_index[0]
            ring[next_index[0]] = page
            next_index[0] = (next_index[0] + 1) % ring.size
            hits[page] = 1
            has_enough_hits = False
    return has_enough_hits


@kernel
def _is_cut_off(requests: Requests, request: int, rule: AdmissionRule, streams: Streams, is_full: bool) -> bool:
    """Add the request to its sequential stream, and return whether that stream bypasses the cache."""
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    op = WRITE if requests.is_write[request] and not rule.by_task else READ  # bcache tracks reads and writes together

    stream = _find_stream(requests, streams, first_page, op)
    continues_stream = stream != EMPTY
    if not continues_stream:
        stream = streams.newer[LIST_HEAD]  # replace the oldest
        streams.length[stream] = 0
        weighted_sum = (AVERAGE_WEIGHT - 1) * streams.mean_length[0] + streams.last_length[0]
        streams.mean_length[0] = weighted_sum / AVERAGE_WEIGHT

    key = 2 * (first_page + n_pages - 1) + op
    streams.key[stream] = key
    streams.stream_by_key[key] = stream
    streams.length[stream] += n_pages
    streams.last_length[0] = streams.length[stream]
    _mark_newest(streams, stream)

    length: float = streams.last_length[0]
    if rule.by_task:
        return length >= rule.cutoff or streams.mean_length[0] >= rule.cutoff
    return continues_stream and length >= rule.cutoff and (is_full or not rule.when_full)


@kernel
def _find_stream(requests: Requests, streams: Streams, first_page: int, op: int) -> int:
    """Return the stream that ends just before the page, or EMPTY."""
    if first_page == 0 or requests.address[first_page - 1] + 1 != requests.address[first_page]:
        return EMPTY

    key = 2 * (first_page - 1) + op
    stream: int = streams.stream_by_key[key]
    return stream if streams.key[stream] == key else EMPTY


@kernel
def _mark_newest(streams: Streams, stream: int) -> None:
    newer = streams.newer
    older = streams.older
    newer[older[stream]] = newer[stream]
    older[newer[stream]] = older[stream]

    newest = older[LIST_HEAD]
    older[stream] = newest
    newer[stream] = LIST_HEAD
    newer[newest] = stream
    older[LIST_HEAD] = stream
