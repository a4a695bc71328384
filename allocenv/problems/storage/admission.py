"""The admission decision: whether the pages of the next request should move to the fastest device.

Admission pays off if the pages save more time than their moves cost. `reuse.py` estimates how often they will be used.
Adjacent pages are evicted by one I/O if that makes room at a lower cost per page, as when a log is cleaned (Rosenblum
and Ousterhout, SOSP 1991). Functions that take `counts` expect `record_accesses` to have seen the next request.
"""

import math
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.resource_state import NO_ITEM, touch_last
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.costs import access_us, eviction_us, saving_us
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.endurance import next_target
from allocenv.problems.storage.reuse import PRIOR_ACCESSES, ReuseCounts, eviction_age
from allocenv.problems.storage.state import NEVER, State
from allocenv.problems.storage.system import FREE, Rules
from allocenv.problems.storage.trace import Requests, Trace

FEATURES = (
    "expected gain g of admitting the request against its cost c, (g - c) / (g + c)",
    "expected uses u of its pages before they are evicted again, u / (1 + u)",
    "time m of the moves, in units of what one use saves, m / (1 + m)",
    "time l that the evicted pages would have saved, in the same units, l / (1 + l)",
    "earlier accesses a of its first page, log2(1 + a) / 16",
    "requests r since the last of them, r / (r + the age at which pages are evicted); 1: never",
    "size, log2(pages) / 16",
    "the request is a write",
    "the request begins where the last one ended",
    "fraction of its pages that are on the fastest device",
    "free fraction of the fastest device",
    "constant 1",
)
LOG2_SCALE = 16.0  # scales the log2 of counts and sizes to [0, 1]

MAX_RUN_PAGES = 32  # the most pages that one I/O evicts
FILL_EXPONENT = 4  # eviction costs are weighted by used_fraction**FILL_EXPONENT, so they vanish on an empty device
MAX_HINDSIGHT_USES = 16  # further uses make no difference to the decision
MIN_SAVING_US = 1e-3  # avoids division by zero
NO_NEXT_USE = 1 << 62


class Estimate(NamedTuple):
    """The expected effects of admitting a request."""

    n_uses: float  # expected uses per page before it is evicted again
    saved_per_use_us: float
    moves_us: float  # the time to move its pages up and others down
    lost_savings_us: float  # what the evicted pages would have saved
    n_missing: int  # the number of its pages that are not on the fastest device


@inlined
def can_admit(requests: Requests, rules: Rules, state: State, row: int) -> bool:
    """Return whether the fastest device can take the next request, and lacks some of its pages."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    if next_target(rules.capacity, rules.max_write_rate, state.clock, state.pages_written, row, 0, n_pages) != 0:
        return False

    n_missing = 0
    for page in range(first_page, first_page + n_pages):
        n_missing += state.alloc.bin_of[row, page] != 0
    return n_missing > 0


@kernel
def write_admission_features(
    requests: Requests, rules: Rules, state: State, counts: ReuseCounts, row: int, out: Array
) -> None:
    """Write the `FEATURES` of the next request into `out`, [F]."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    is_write = 1 if requests.is_write[request] else 0

    n_uses, saved_per_use_us, moves_us, lost_savings_us, n_missing = estimate_admission(
        requests, rules, state, counts, row
    )
    gain_us = (n_uses + is_write) * saved_per_use_us  # a write saves time at once
    out[0] = (gain_us - moves_us - lost_savings_us) / max(gain_us + moves_us + lost_savings_us, 1e-9)
    out[1] = n_uses / (1.0 + n_uses)
    out[2] = moves_us / (moves_us + saved_per_use_us)
    out[3] = lost_savings_us / (lost_savings_us + saved_per_use_us)

    last_access = state.last_access[row, first_page]
    age = request - last_access
    out[4] = min(math.log2(1.0 + state.accesses[row, first_page]) / LOG2_SCALE, 1.0)
    out[5] = 1.0 if last_access == NEVER else age / (age + eviction_age(rules, state, row))

    out[6] = min(math.log2(n_pages) / LOG2_SCALE, 1.0)
    out[7] = is_write
    out[8] = continues_previous(requests, request)
    out[9] = 1.0 - n_missing / n_pages
    out[10] = 1.0 - state.alloc.used[row, 0, 0] / rules.capacity[0]
    out[11] = 1.0


@inlined
def continues_previous(requests: Requests, request: int) -> bool:
    """Return whether a request begins at the address where the one before it ended."""
    if request == 0:
        return False
    previous_end = requests.address[requests.first_page[request - 1]] + requests.n_pages[request - 1]
    return bool(requests.address[requests.first_page[request]] == previous_end)


@kernel
def estimate_admission(requests: Requests, rules: Rules, state: State, counts: ReuseCounts, row: int) -> Estimate:
    """Return the expected effects of admitting the next request."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    op = WRITE if requests.is_write[request] else READ
    slowest = rules.capacity.size - 1

    total_uses = 0.0
    n_missing = 0
    for page in range(first_page, first_page + n_pages):
        access_class = counts.access_class[row, page]
        total_uses += counts.reuse_credit[row, access_class] / counts.n_accesses[row, access_class]
        n_missing += state.alloc.bin_of[row, page] != 0
    saved_us = access_us(rules, slowest, op, n_missing, False) - access_us(rules, 0, op, n_pages, False)

    # The run around the least recently used page is taken as representative of all evictions.
    moves_us = 0.0
    lost_savings_us = 0.0
    lru_page = state.alloc.last_held[row, 0]
    if lru_page != NO_ITEM:
        begin, end, run_moves_us, run_lost_savings_us = _eviction_run(requests, rules, state, counts, row, lru_page)
        used_fraction = state.alloc.used[row, 0, 0] / rules.capacity[0]
        n_runs = n_missing / (end - begin) * used_fraction**FILL_EXPONENT
        moves_us = n_runs * run_moves_us
        lost_savings_us = n_runs * run_lost_savings_us

    if op == READ:  # a write brings its pages up by itself
        moves_us += access_us(rules, 0, WRITE, n_missing, False)
    if rules.accounting == FREE:
        moves_us = 0.0

    return Estimate(total_uses / n_pages, max(saved_us, MIN_SAVING_US), moves_us, lost_savings_us, n_missing)


@kernel
def prepare_evictions(requests: Requests, rules: Rules, state: State, counts: ReuseCounts, row: int) -> int:
    """Put the pages that should make room for the next request at the end of the LRU list, where evictions begin.

    Returns:
        The number of page slots that will be free after the request, to pass to `model.serve` as `n_extra_evictions`.
    """
    request = state.next_request[row]
    first_page = requests.first_page[request]

    n_free: int = rules.capacity[0] - state.alloc.used[row, 0, 0]
    for page in range(first_page, first_page + requests.n_pages[request]):
        n_free -= state.alloc.bin_of[row, page] != 0

    victim = state.alloc.last_held[row, 0]
    while n_free < 0 and victim != NO_ITEM:
        next_victim = state.alloc.prev_held[row, victim]

        if _may_evict(requests, state, counts, row, victim):
            begin, end, _, _ = _eviction_run(requests, rules, state, counts, row, victim)
            while begin <= next_victim < end:
                next_victim = state.alloc.prev_held[row, next_victim]

            for page in range(end - 1, begin - 1, -1):
                touch_last(state.alloc, row, page)
                counts.evicted_by_request[row, page] = request
            n_free += end - begin

        victim = next_victim

    return max(n_free, 0)


@kernel
def _eviction_run(
    requests: Requests, rules: Rules, state: State, counts: ReuseCounts, row: int, victim: int
) -> tuple[int, int, float, float]:
    """Return the run of adjacent pages to evict with the victim. It grows while a neighbour lowers the cost per page.

    Returns:
        Its first page, the page after its last, the time to evict it, and what its pages would save if they stayed.
    """
    address = requests.address
    saved_per_use_us = saving_us(rules, 0, READ, 1, False)

    begin = victim
    end = victim + 1
    moves_us = eviction_us(rules, 0, 1)
    lost_savings_us = _value_if_kept(counts, row, victim, saved_per_use_us)
    extra_page_us = eviction_us(rules, 0, 2) - moves_us

    while end - begin < MAX_RUN_PAGES:
        # The value of each neighbour; infinite if it is not adjacent on the device or may not be evicted.
        left_value = np.inf
        has_left = begin > 0 and address[begin - 1] == address[begin] - 1
        if has_left and _may_evict(requests, state, counts, row, begin - 1):
            left_value = _value_if_kept(counts, row, begin - 1, saved_per_use_us)

        right_value = np.inf
        has_right = end < address.size and address[end] == address[end - 1] + 1
        if has_right and _may_evict(requests, state, counts, row, end):
            right_value = _value_if_kept(counts, row, end, saved_per_use_us)

        # Add the cheaper neighbour, unless it costs at least the run's mean per page.
        neighbour_value = min(left_value, right_value)
        if (extra_page_us + neighbour_value) * (end - begin) >= moves_us + lost_savings_us:
            break

        moves_us += extra_page_us
        lost_savings_us += neighbour_value
        if left_value <= right_value:
            begin -= 1
        else:
            end += 1

    return begin, end, moves_us, lost_savings_us


@inlined
def _may_evict(requests: Requests, state: State, counts: ReuseCounts, row: int, page: int) -> bool:
    """Return whether a page is on the fastest device, not chosen for eviction yet, and not in the next request."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    return bool(
        state.alloc.bin_of[row, page] == 0
        and counts.evicted_by_request[row, page] != request
        and not first_page <= page < first_page + requests.n_pages[request]
    )


@inlined
def _value_if_kept(counts: ReuseCounts, row: int, page: int, saved_per_use_us: float) -> float:
    """Return the time that a page at the eviction age would save if it stayed."""
    access_class = counts.access_class[row, page]
    n_not_reused = counts.n_accesses[row, access_class] - counts.n_reused[row, access_class]
    value_us: float = saved_per_use_us * counts.late_reuse_credit[row, access_class] / (n_not_reused + PRIOR_ACCESSES)
    return value_us


def next_uses(trace: Trace) -> LongArray:
    """Return the next request that touches each request's first page, or NO_NEXT_USE, [T]."""
    n_pages = trace.requests.n_pages
    request_of_access = np.repeat(np.arange(len(trace)), n_pages)

    # Sorted by page, each access is followed by the next one to the same page.
    order = np.argsort(trace.page_accesses, kind="stable")
    is_same_page = np.diff(trace.page_accesses[order]) == 0
    earlier = order[:-1][is_same_page]
    later = order[1:][is_same_page]

    next_use = np.full(len(order), NO_NEXT_USE)
    next_use[earlier] = request_of_access[later]

    first_accesses = np.cumsum(n_pages) - n_pages
    next_use_of_first_page: LongArray = next_use[first_accesses]
    return next_use_of_first_page


@kernel
def gain_in_hindsight(
    requests: Requests, rules: Rules, next_use: LongArray, state: State, counts: ReuseCounts, row: int
) -> float:
    """Return what admitting the next request gains, given the future: (gain - cost) / (what one use saves + cost).

    `next_use`, [T], comes from `next_uses`.
    """
    _, saved_per_use_us, moves_us, lost_savings_us, _ = estimate_admission(requests, rules, state, counts, row)
    max_age = eviction_age(rules, state, row)

    request = state.next_request[row]
    n_uses = 1 if requests.is_write[request] else 0
    while n_uses < MAX_HINDSIGHT_USES and next_use[request] - request <= max_age:
        request = next_use[request]
        n_uses += 1

    return (n_uses * saved_per_use_us - moves_us - lost_savings_us) / (saved_per_use_us + moves_us + lost_savings_us)
