"""Online estimates of how often a page will be used again before it would be evicted from the fastest device.

Accesses are sorted into classes by the page's number of earlier accesses, the time since the last one, and the type and
size of the request. For each class, the uses that follow are counted. A page is assumed to be evicted at the age of the
device's least recently used page (Che et al., "Hierarchical Web caching systems", IEEE JSAC 2002).
"""

import math
from typing import Annotated, NamedTuple

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests

N_COUNT_BINS = 8
N_AGE_BINS = 6
N_SIZE_BINS = 4
N_CLASSES = 2 * N_COUNT_BINS * N_AGE_BINS * N_SIZE_BINS  # for reads and for writes

# Each class starts with an optimistic prior, so that new kinds of access get tried.
PRIOR_ACCESSES = 20.0
PRIOR_USES_PER_ACCESS = 3.0
MAX_ACCESSES = 20_000.0  # above this, a class's counts are halved, so that older accesses count less
EMPTY_DEVICE_AGE = 1e9  # requests; nothing is evicted from an empty device


@by_address
class ReuseCounts(NamedTuple):
    """Counts of the uses that follow an access, for B systems with M pages and C classes of accesses."""

    last_recorded: Annotated[LongArray, "B"]  # the last request that was counted
    access_class: Annotated[IntArray, "B M"]  # the class of the page's last access
    n_accesses: Annotated[Array, "B C"]
    reuse_credit: Annotated[Array, "B C"]  # estimated later uses before the eviction age, summed
    late_reuse_credit: Annotated[Array, "B C"]  # the same for uses within twice that age


def allocate_reuse_counts(n_rows: int, n_pages: int) -> ReuseCounts:
    """Return the counts of `n_rows` systems. Each row needs `reset_reuse_counts` before its first use."""
    return allocate_arrays(ReuseCounts, B=n_rows, M=n_pages, C=N_CLASSES)


def reset_reuse_counts(counts: ReuseCounts, row: int) -> None:
    """Reset a row to the prior."""
    counts.last_recorded[row] = NEVER
    counts.access_class[row] = 0
    counts.n_accesses[row] = PRIOR_ACCESSES
    counts.reuse_credit[row] = PRIOR_ACCESSES * PRIOR_USES_PER_ACCESS
    counts.late_reuse_credit[row] = 0


@kernel
def _eviction_age(rules: Rules, state: State, row: int) -> float:
    """Return the number of requests for which an unused page survives on the fastest device when that is full."""
    lru_page = state.alloc.last_held[row, 0]
    if lru_page == NO_ITEM:
        return EMPTY_DEVICE_AGE

    lru_age = state.next_request[row] - state.last_access[row, lru_page]
    age_when_full: float = lru_age * rules.capacity[0] / state.alloc.used[row, 0, 0]
    return age_when_full


@kernel
def record_accesses(requests: Requests, rules: Rules, state: State, counts: ReuseCounts, row: int) -> None:
    """Update the reuse statistics for the next request. A second call for the same request does nothing."""
    request = state.next_request[row]
    if counts.last_recorded[row] == request:
        return
    counts.last_recorded[row] = request

    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    op = WRITE if requests.is_write[request] else READ
    max_age = _eviction_age(rules, state, row)

    page_accesses = state.accesses
    last_access = state.last_access
    access_class = counts.access_class
    n_accesses = counts.n_accesses
    reuse_credit = counts.reuse_credit
    late_reuse_credit = counts.late_reuse_credit

    new_class = 0
    for page in range(first_page, first_page + n_pages):
        n_earlier = page_accesses[row, page]
        previous_access = last_access[row, page]
        age = request - previous_access

        # Most pages have the same history as their neighbour, and therefore the same class.
        if (
            page == first_page
            or n_earlier != page_accesses[row, page - 1]
            or previous_access != last_access[row, page - 1]
        ):
            new_class = _classify(n_earlier, age, max_age, op, n_pages)

        # The previous access is credited with this use, and with those that are expected to follow it.
        if previous_access != NEVER and age <= 2 * max_age:
            old_class = access_class[row, page]
            credit = 1.0 + reuse_credit[row, new_class] / n_accesses[row, new_class]
            if age <= max_age:
                reuse_credit[row, old_class] += credit
            else:
                late_reuse_credit[row, old_class] += credit

        # Count this access. Halving the counts of a full class gives recent accesses more weight.
        access_class[row, page] = new_class
        n_accesses[row, new_class] += 1.0
        if n_accesses[row, new_class] > MAX_ACCESSES:
            for counter in (n_accesses, reuse_credit, late_reuse_credit):
                counter[row, new_class] *= 0.5


@kernel
def expected_uses(requests: Requests, state: State, counts: ReuseCounts, row: int, device: int) -> float:
    """Return how often each page of the next request is expected to be used before it would leave the device.

    A middle device is larger than the fastest, so uses up to twice the eviction age count for it.
    """
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]

    total_uses = 0.0
    for page in range(first_page, first_page + n_pages):
        access_class = counts.access_class[row, page]
        credit = counts.reuse_credit[row, access_class]
        if device > 0:
            credit += counts.late_reuse_credit[row, access_class]
        total_uses += credit / counts.n_accesses[row, access_class]

    mean_uses: float = total_uses / n_pages
    return mean_uses


@kernel
def _classify(n_earlier: int, age: int, max_age: float, op: int, n_pages: int) -> int:
    """Return the class of an access to a page with `n_earlier` accesses, the last of them `age` requests ago."""
    count_bin = min(int(math.log2(1.0 + n_earlier)), N_COUNT_BINS - 1)

    # Each bin index is the number of thresholds exceeded. Age bin 0 is reserved for a page's first access.
    size_bin = (n_pages > 2) + (n_pages > 8) + (n_pages > 15)

    age_bin = 0
    if n_earlier > 0:
        age_bin = 1 + (16 * age > max_age) + (4 * age > max_age) + (age > max_age) + (age > 4 * max_age)

    return ((op * N_COUNT_BINS + count_bin) * N_AGE_BINS + age_bin) * N_SIZE_BINS + size_bin
