"""How candidates like the present ones have fared earlier in the trace, whether or not they were prefetched.

Each extent that a read could offer has a *kind*: its slot, the length of the read's streak, and how its middle page was
last used. A prefetch's lifetime later, it is known which of its pages have been read, and that enters its kind's
averages. So a feature depends only on the requests up to its own, and on no policy.

Axes: T requests, M pages, C candidates, K kinds and F features.

Source: Srinath et al., "Feedback Directed Prefetching", HPCA 2007, for measuring a prefetcher's accuracy as it runs.
"""

import math
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.observation import FeatureTable
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.heat import PREFETCH_LIFETIME
from allocenv.problems.storage.simulator.history import History
from allocenv.problems.storage.simulator.prefetch import FIRST_SUCCESSOR, N_CANDIDATES, CandidateExtents, write_extents
from allocenv.problems.storage.simulator.state import NEVER
from allocenv.problems.storage.simulator.trace import Requests

RECORD_FEATURES = FeatureTable()
ACCURACY = RECORD_FEATURES.add("of the pages of recent candidates of its kind, the share that was read soon")
READS_SERVED = RECORD_FEATURES.add("the reads that those candidates would have served, per page")
FOLLOWED = RECORD_FEATURES.add("the share of it that was read soon after earlier uses of the read's pages; 0.5: no use")
NEARBY = RECORD_FEATURES.add("the number of recent requests near the read")
N_RECORD_FEATURES = len(RECORD_FEATURES)

FULL_SCALE = 255  # the features are stored as bytes, since a trace may have millions of requests

# The parts of a kind
STREAK_LIMITS = (0, 2, 8)
N_STREAK_CLASSES = len(STREAK_LIMITS) + 1
N_USE_CLASSES = 5
BOTH_UNUSED, EXTENT_UNUSED, USED_RECENTLY, USED_AFTER_READ, USED_LONG_AGO = range(N_USE_CLASSES)
N_KINDS = N_CANDIDATES * N_STREAK_CLASSES * N_USE_CLASSES

RECENT_REQUESTS = 32
REMEMBERED_CANDIDATES = 100  # of each kind
READS_SCALE = 1.5  # of the square root of `READS_SERVED`

N_EARLIER_USES = 4
N_FOLLOWING_REQUESTS = 8
PRIOR_USES = 0.5  # the weight of the guess that half of an extent follows

NEARBY_REQUESTS = 64
NEARBY_PAGES = 64
MAX_LOG_NEARBY = 3.0


@by_address
class _Ledger(NamedTuple):
    """What is known at one point of the pass over a trace."""

    last_use: Annotated[IntArray, "M"]
    kinds: Annotated[Array, "T C", np.int16]
    n_settled: Annotated[IntArray, "K"]
    accuracy: Annotated[Array, "K"]
    reads_served: Annotated[Array, "K"]


def track_records(requests: Requests, history: History) -> Array:
    """Return the features [T, C, F], from 0 to `FULL_SCALE`, of a trace that has room to prefetch."""
    n_requests = len(requests.time)
    ledger = allocate_arrays(_Ledger, T=n_requests, M=len(requests.address), C=N_CANDIDATES, K=N_KINDS)
    ledger.last_use[:] = NEVER

    features = np.zeros((n_requests, N_CANDIDATES, N_RECORD_FEATURES), np.uint8)
    _write_records(requests, history, ledger, allocate_arrays(CandidateExtents, B=1, C=N_CANDIDATES), features)
    return features


@kernel
def _write_records(
    requests: Requests, history: History, ledger: _Ledger, extents: CandidateExtents, out: Array
) -> None:
    oldest_open = 0
    for request in range(requests.time.size):
        first_page = requests.first_page[request]
        for page in range(first_page, first_page + requests.n_pages[request]):
            ledger.last_use[page] = request

        while history.clock[oldest_open] + PREFETCH_LIFETIME < history.clock[request]:
            write_extents(requests, history, oldest_open, True, extents, 0)
            _settle(requests, ledger, extents, oldest_open)
            oldest_open += 1

        if not requests.is_write[request]:
            write_extents(requests, history, request, True, extents, 0)
            _describe(requests, history, ledger, extents, request, out[request])


@kernel
def _settle(requests: Requests, ledger: _Ledger, extents: CandidateExtents, read: int) -> None:
    """Enter the fate of an earlier read's extents into the moving averages of their kinds, which start at zero."""
    for slot in range(N_CANDIDATES):
        begin = extents.first_page[0, slot]
        size = extents.n_pages[0, slot]
        if size == 0:
            continue

        n_hits = 0
        n_reads = 0.0
        for page in range(begin, begin + size):
            use = ledger.last_use[page]
            if use > read and not requests.is_write[use]:
                n_hits += 1
                n_reads += 1.0 / requests.n_pages[use]

        kind = ledger.kinds[read, slot]
        ledger.n_settled[kind] += 1
        window = 1 + min(ledger.n_settled[kind], REMEMBERED_CANDIDATES)
        ledger.accuracy[kind] += (n_hits / size - ledger.accuracy[kind]) / window
        ledger.reads_served[kind] += (n_reads / size - ledger.reads_served[kind]) / window


@kernel
def _describe(
    requests: Requests, history: History, ledger: _Ledger, extents: CandidateExtents, read: int, out: Array
) -> None:
    """Note the kinds of a read's extents, and write their features [C, F]."""
    nearby = math.log(1.0 + _count_nearby(requests, read)) / MAX_LOG_NEARBY

    for slot in range(N_CANDIDATES):
        begin = extents.first_page[0, slot]
        end = begin + extents.n_pages[0, slot]
        if begin == end:
            continue

        kind = _kind_of(history, read, slot, ledger.last_use[(begin + end) // 2])
        ledger.kinds[read, slot] = kind

        out[slot, ACCURACY] = _as_byte(ledger.accuracy[kind])
        out[slot, READS_SERVED] = _as_byte(READS_SCALE * math.sqrt(ledger.reads_served[kind]))
        out[slot, FOLLOWED] = _as_byte(_followed_share(requests, history, read, begin, end))
        out[slot, NEARBY] = _as_byte(nearby)


@kernel
def _kind_of(history: History, read: int, slot: int, last_use: int) -> int:
    streak = history.streak[read] if slot < FIRST_SUCCESSOR else history.n_repeats[read, slot - FIRST_SUCCESSOR]
    streak_class = 0
    for limit in STREAK_LIMITS:
        streak_class += streak > limit

    previous = history.previous[read]
    if last_use == NEVER:
        use_class = BOTH_UNUSED if previous == NEVER else EXTENT_UNUSED
    elif read - last_use < RECENT_REQUESTS:
        use_class = USED_RECENTLY
    elif previous != NEVER and 0 < last_use - previous < RECENT_REQUESTS:
        use_class = USED_AFTER_READ
    else:
        use_class = USED_LONG_AGO

    return (slot * N_STREAK_CLASSES + streak_class) * N_USE_CLASSES + use_class


@kernel
def _followed_share(requests: Requests, history: History, read: int, begin: int, end: int) -> float:
    total_share = PRIOR_USES / 2
    n_uses = 0

    use = history.previous[read]
    while use != NEVER and n_uses < N_EARLIER_USES:
        n_read = 0
        for later in range(use + 1, min(use + N_FOLLOWING_REQUESTS, read) + 1):
            if not requests.is_write[later]:
                first_page = requests.first_page[later]
                n_read += max(min(first_page + requests.n_pages[later], end) - max(first_page, begin), 0)

        total_share += min(n_read / (end - begin), 1.0)
        n_uses += 1
        use = history.previous[use]

    return total_share / (PRIOR_USES + n_uses)


@kernel
def _count_nearby(requests: Requests, read: int) -> int:
    address = requests.address[requests.first_page[read]]

    count = 0
    for earlier in range(max(read - NEARBY_REQUESTS, 0), read):
        count += abs(requests.address[requests.first_page[earlier]] - address) < NEARBY_PAGES
    return count


@kernel
def _as_byte(value: float) -> int:
    return round(FULL_SCALE * min(value, 1.0))
