"""The admission decision: whether the pages of the next request should move to a faster device.

Admission pays off if the pages save more time than their moves cost. `reuse.py` estimates how often they will be used.
Adjacent pages are evicted by one I/O if that makes room at a lower cost per page, as when a log is cleaned (Rosenblum
and Ousterhout, SOSP 1991). Functions that take `counts` expect `record_accesses` to have seen the next request.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import LongArray
from allocenv.core.resource_state import NO_ITEM, touch_last
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.costs import access_us, eviction_us, saving_us, wear_us
from allocenv.problems.storage.simulator.devices import READ, WRITE
from allocenv.problems.storage.simulator.moves import first_large_enough
from allocenv.problems.storage.simulator.reuse import PRIOR_ACCESSES, ReuseCounts, eviction_age, expected_uses
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import FREE, Rules
from allocenv.problems.storage.simulator.trace import Requests, Trace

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
    n_missing: int  # the number of its pages that are not on the device
    gain_us: float  # what all uses save, including the request itself if it is a write


@kernel
def can_admit(requests: Requests, rules: Rules, state: State, row: int, device: int) -> bool:
    """Return whether the device can take the next request, which has pages on slower devices and none on faster."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    target = first_large_enough(rules.capacity, device, n_pages)

    n_on_slower = 0
    n_on_faster = 0
    for page in range(first_page, first_page + n_pages):
        n_on_slower += state.alloc.bin_of[row, page] > device
        n_on_faster += state.alloc.bin_of[row, page] < device
    return target == device and n_on_slower > 0 and n_on_faster == 0


@kernel
def continues_previous(requests: Requests, request: int) -> bool:
    """Return whether a request begins at the address where the one before it ended."""
    if request == 0:
        return False
    previous_end = requests.address[requests.first_page[request - 1]] + requests.n_pages[request - 1]
    return bool(requests.address[requests.first_page[request]] == previous_end)


@kernel
def estimate_admission(
    requests: Requests, rules: Rules, state: State, counts: ReuseCounts, row: int, device: int
) -> Estimate:
    """Return the expected effects of admitting the next request to the device."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    op = WRITE if requests.is_write[request] else READ

    n_missing = 0
    source = device  # the slowest device that holds one of the pages
    for page in range(first_page, first_page + n_pages):
        n_missing += state.alloc.bin_of[row, page] != device
        source = max(source, state.alloc.bin_of[row, page])

    n_uses = expected_uses(requests, state, counts, row, device)
    saved_us = access_us(rules, source, op, n_missing, False) - access_us(rules, device, op, n_pages, False)
    saved_us = max(saved_us, MIN_SAVING_US)
    gain_us = (n_uses + (op == WRITE)) * saved_us  # a write saves time at once

    moves_us, lost_savings_us = _eviction_costs(requests, rules, state, counts, row, device, n_missing)
    if op == READ:  # a write brings its pages up by itself
        moves_us += access_us(rules, device, WRITE, n_missing, False)
    if rules.accounting == FREE:
        moves_us = 0.0
    moves_us += wear_us(rules, device, n_missing)

    return Estimate(n_uses, saved_us, moves_us, lost_savings_us, n_missing, gain_us)


@kernel
def relative_gain(estimate: Estimate) -> float:
    """Return (gain - cost) / (gain + cost), which is between -1 and 1."""
    cost_us = estimate.moves_us + estimate.lost_savings_us
    return (estimate.gain_us - cost_us) / max(estimate.gain_us + cost_us, 1e-9)


@kernel
def _eviction_costs(
    requests: Requests, rules: Rules, state: State, counts: ReuseCounts, row: int, device: int, n_pages: int
) -> tuple[float, float]:
    """Return the expected time to make room for pages on the device, and what the evicted pages would have saved."""
    moves_us = 0.0
    lost_savings_us = 0.0
    n_runs = 1.0
    run_length = n_pages

    # Each full device passes the pages on to the next. The run around the fastest device's least recently used page
    # is taken as representative of its evictions.
    for level in range(device, rules.capacity.size - 1):
        lru_page = state.alloc.last_held[row, level]
        if lru_page == NO_ITEM:
            break

        n_runs *= (state.alloc.used[row, 0, level] / rules.capacity[level]) ** FILL_EXPONENT
        if level == 0:
            begin, end, run_lost_savings_us = _eviction_run(requests, rules, state, counts, row, lru_page)
            run_length = end - begin
            n_runs *= n_pages / run_length
            lost_savings_us = n_runs * run_lost_savings_us
        moves_us += n_runs * eviction_us(rules, level, run_length)

    return moves_us, lost_savings_us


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
            begin, end, _ = _eviction_run(requests, rules, state, counts, row, victim)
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
) -> tuple[int, int, float]:
    """Return the run of adjacent pages to evict with the victim. It grows while a neighbour lowers the cost per page.

    Returns:
        Its first page, the page after its last, and what its pages would save if they stayed.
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

    return begin, end, lost_savings_us


@kernel
def _may_evict(requests: Requests, state: State, counts: ReuseCounts, row: int, page: int) -> bool:
    """Return whether a page is on the fastest device, not chosen for eviction yet, and not in the next request."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    return bool(
        state.alloc.bin_of[row, page] == 0
        and counts.evicted_by_request[row, page] != request
        and not first_page <= page < first_page + requests.n_pages[request]
    )


@kernel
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
    requests: Requests, rules: Rules, next_use: LongArray, state: State, counts: ReuseCounts, row: int, device: int
) -> float:
    """Return what admitting the next request gains, given the future: (gain - cost) / (what one use saves + cost).

    `next_use`, [T], comes from `next_uses`.
    """
    estimate = estimate_admission(requests, rules, state, counts, row, device)
    cost_us = estimate.moves_us + estimate.lost_savings_us
    max_age = eviction_age(rules, state, row) * (1 if device == 0 else 2)  # as in `expected_uses`

    request = state.next_request[row]
    n_uses = 1 if requests.is_write[request] else 0
    while n_uses < MAX_HINDSIGHT_USES and next_use[request] - request <= max_age:
        request = next_use[request]
        n_uses += 1

    return (n_uses * estimate.saved_per_use_us - cost_us) / (estimate.saved_per_use_us + cost_us)
