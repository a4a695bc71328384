"""Admission decision: is it worth moving the pages of the next request to the fastest device?

Pages that move up have to save more time there than their moves cost. How often pages are used before they leave again
is learned online: accesses are sorted into kinds, by the earlier accesses of the page, the time since the last one, and
type and size of the request, and the uses that follow are counted for each kind. A page leaves at the age of the
least recently used page of the device (Che et al., "Hierarchical Web caching systems", IEEE JSAC 2002). Neighbouring
pages leave with it by the same I/O if that makes room at a lower cost per page, as when a log is cleaned (Rosenblum and
Ousterhout, SOSP 1991).
"""

import math
from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import LongArray
from allocenv.core.resource_state import NO_ITEM, touch_last
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.devices import MEAN_SQRT_DISTANCE, READ, WRITE
from allocenv.problems.storage.endurance import next_target
from allocenv.problems.storage.reuse import PRIOR, leaving_age
from allocenv.problems.storage.state import NEVER
from allocenv.problems.storage.system import FREE
from allocenv.problems.storage.trace import Trace

if TYPE_CHECKING:
    pass


@inlined
def access_us(rules, device, op, n, sequential):
    """Return the time of one I/O."""
    timing = rules.timing
    us = timing.first_page_us[op, device] + (n - 1) * timing.next_page_us[op, device]
    if timing.full_seek_us[device] > 0.0 and not sequential:
        us += timing.track_us[device] + (timing.full_seek_us[device] - timing.track_us[device]) * MEAN_SQRT_DISTANCE
        us += timing.rotation_us[device]
    return us


@inlined
def saving_us(rules, device, op, n, sequential):
    """Return the time that a request saves on the device compared with the slowest one."""
    slowest = rules.capacity.size - 1
    return access_us(rules, slowest, op, n, sequential) - access_us(rules, device, op, n, sequential)


@inlined
def eviction_us(rules, device, n):
    """Return the time to move a run of pages down."""
    return access_us(rules, device, READ, n, False) + access_us(rules, device + 1, WRITE, n, False)


@inlined
def place_us(rules, price, device, n):
    """Return the cost of the moves that free one place on the device, if a request needs n of them.

    Args:
        price: [D - 1, 2]  cost of a place, see `new_price`.
    """
    return min(price[device, 0], eviction_us(rules, device, n) / n)


@inlined
def coming_us(rules, op, n, price):
    """Return the cost of moving a request's pages to the fastest device, including evictions."""
    if rules.accounting == FREE:
        return 0.0
    us = access_us(rules, 0, WRITE, n, False) + n * place_us(rules, price, 0, n)
    if op == WRITE:
        us -= access_us(rules, rules.capacity.size - 1, WRITE, n, False)
    return us


@kernel
def saving_of_a_read(rules):
    """Return the time that a read of one page saves on the fastest device compared with the slowest one."""
    return saving_us(rules, 0, READ, 1, False)


@kernel
def steepest(rules):
    """Return the largest cost-to-saving ratio of moving up one device, relative to moving up all the way.

    It is 1 for two devices.
    """
    slowest = rules.capacity.size - 1
    whole = (access_us(rules, 0, WRITE, 1, False) + eviction_us(rules, 0, 1)) / max(saving_of_a_read(rules), 1.0)
    most = whole
    for device in range(slowest):
        saving = access_us(rules, device + 1, READ, 1, False) - access_us(rules, device, READ, 1, False)
        cost = access_us(rules, device, WRITE, 1, False) + eviction_us(rules, device, 1)
        most = max(most, cost / max(saving, 1.0))
    return most / whole


FEATURES = (
    "expected gain g of moving its pages up against the cost c, (g - c) / (g + c)",
    "expected uses of its pages before they leave again, u / (1 + u)",
    "time of the moves, m / (1 + m) of what one such use saves",
    "time that the pages which make room would have saved, l / (1 + l) of the same",
    "earlier accesses of its first page, log2(1 + a) / 16",
    "requests since the last of them, r / (r + the age at which pages leave); 1: never",
    "size, log2(pages) / 16",
    "the request writes",
    "the request begins where the last one ended",
    "share of its pages that are on the fastest device",
    "free share of the fastest device",
    "constant 1",
)
LONGEST = 32  # pages that leave by one I/O
FILLING = 4  # moves to make room cost nothing on an empty device, more and more as it fills: power of its used share
FORESEEN = 16  # uses; more make no difference to the decision


def next_uses(trace: Trace) -> LongArray:
    """Return the next request that touches the first page of each request [T]; those without get 2**62."""
    pages = trace.requests.n_pages
    request = np.repeat(np.arange(len(trace)), pages)
    order = np.argsort(trace.page_accesses, kind="stable")
    same = np.diff(trace.page_accesses[order]) == 0
    following = np.full(len(order), 1 << 62)
    following[order[:-1][same]] = request[order[1:][same]]
    first: LongArray = following[np.cumsum(pages) - pages]
    return first


@inlined
def can_admit(x, rules, s, b):
    """Return whether pages of the next request could move to the fastest device."""
    first, n = x.first_page[s.next_request[b]], x.n_pages[s.next_request[b]]
    if next_target(rules.capacity, rules.max_write_rate, s.clock, s.written, b, 0, n) != 0:
        return False
    missing = 0
    for page in range(first, first + n):
        missing += s.alloc.bin_of[b, page] != 0
    return missing > 0


@kernel
def stakes(x, rules, s, r, b):
    """Return what is at stake if the next request, already recorded, is admitted.

    Returns:
        The expected uses of its pages before they leave again; what one use saves; the time of the moves; what the
        pages which make room would have saved; and how many of its pages are not on the fastest device.
    """
    t = s.next_request[b]
    first, n, op, slowest = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ, rules.capacity.size - 1
    uses, missing = 0.0, 0
    for page in range(first, first + n):
        uses += r.uses[b, r.kind[b, page]] / r.total[b, r.kind[b, page]]
        missing += s.alloc.bin_of[b, page] != 0
    saving = max(access_us(rules, slowest, op, missing, False) - access_us(rules, 0, op, n, False), 1e-3)
    moves, lost, last = 0.0, 0.0, s.alloc.last_held[b, 0]
    if last != NO_ITEM:
        begin, end, moves, lost = _run_around(x, rules, s, r, b, last)
        share = missing / (end - begin) * (s.alloc.used[b, 0, 0] / rules.capacity[0]) ** FILLING
        moves, lost = share * moves, share * lost
    if op == READ:  # a write goes there by itself
        moves += access_us(rules, 0, WRITE, missing, False)
    return uses / n, saving, moves * (rules.accounting != FREE), lost, missing


@inlined
def _may_leave(x, s, r, b, page):
    """Return whether a page is on the fastest device, not due to leave, and not one of the next request."""
    t = s.next_request[b]
    return (
        s.alloc.bin_of[b, page] == 0
        and r.leaving[b, page] != t
        and not x.first_page[t] <= page < x.first_page[t] + x.n_pages[t]
    )


@inlined
def _worth(s, r, b, page, saving):
    """Return what a page that is about to leave would save if it stayed; `saving` is that of one use."""
    kind = r.kind[b, page]
    return saving * r.late[b, kind] / (r.total[b, kind] - r.soon[b, kind] + PRIOR)


@kernel
def _run_around(x, rules, s, r, b, page):
    """Return the run around a page, extended while each neighbour lowers the cost per page.

    Returns:
        Its first page, the page after its last, the time to evict it, and what its pages would save if they stayed.
    """
    saving = access_us(rules, rules.capacity.size - 1, READ, 1, False) - access_us(rules, 0, READ, 1, False)
    begin, end, moves, lost = page, page + 1, eviction_us(rules, 0, 1), _worth(s, r, b, page, saving)
    further = eviction_us(rules, 0, 2) - moves
    while end - begin < LONGEST:
        left = right = np.inf
        if begin > 0 and x.address[begin - 1] == x.address[begin] - 1 and _may_leave(x, s, r, b, begin - 1):
            left = _worth(s, r, b, begin - 1, saving)
        if end < x.address.size and x.address[end] == x.address[end - 1] + 1 and _may_leave(x, s, r, b, end):
            right = _worth(s, r, b, end, saving)
        if (further + min(left, right)) * (end - begin) >= moves + lost:
            break
        moves += further
        lost += min(left, right)
        if left <= right:
            begin -= 1
        else:
            end += 1
    return begin, end, moves, lost


@kernel
def prepare_evictions(x, rules, s, r, b):
    """Put the pages that should make room for the next request last in their list, from which pages are evicted.

    Returns:
        The number of places that are free after the request, for `model.serve`.
    """
    t = s.next_request[b]
    free, page = rules.capacity[0] - s.alloc.used[b, 0, 0], s.alloc.last_held[b, 0]
    for own in range(x.first_page[t], x.first_page[t] + x.n_pages[t]):
        free -= s.alloc.bin_of[b, own] != 0
    while free < 0 and page != NO_ITEM:
        before = s.alloc.prev_held[b, page]
        if _may_leave(x, s, r, b, page):
            begin, end, _, _ = _run_around(x, rules, s, r, b, page)
            while before != NO_ITEM and begin <= before < end:
                before = s.alloc.prev_held[b, before]
            for k in range(end - 1, begin - 1, -1):
                touch_last(s.alloc, b, k)
                r.leaving[b, k] = t
            free += end - begin
        page = before
    return max(free, 0)


@kernel
def write_admission_features(x, rules, s, r, b, row):
    """Write the `FEATURES` of the next request, already recorded, into `row`."""
    t = s.next_request[b]
    first, n, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
    uses, saving, moves, lost, missing = stakes(x, rules, s, r, b)
    gain = (uses + op) * saving  # a write saves time at once
    row[0] = (gain - moves - lost) / max(gain + moves + lost, 1e-9)
    row[1] = uses / (1.0 + uses)
    row[2] = moves / (moves + saving)
    row[3] = lost / (lost + saving)
    row[4] = min(math.log2(1.0 + s.accesses[b, first]) / 16.0, 1.0)
    since = t - s.last_access[b, first]
    row[5] = 1.0 if s.last_access[b, first] == NEVER else since / (since + leaving_age(rules, s, b))
    row[6] = min(math.log2(n) / 16.0, 1.0)
    row[7] = op
    row[8] = t > 0 and x.address[first] == x.address[x.first_page[t - 1]] + x.n_pages[t - 1]
    row[9] = 1.0 - missing / n
    row[10] = 1.0 - s.alloc.used[b, 0, 0] / rules.capacity[0]
    row[11] = 1.0


@kernel
def gain_in_hindsight(x, rules, next_use, s, r, b):
    """Return what admitting the next request will gain, (g - c) / (what one use saves + c), with the trace known.

    Args:
        next_use: [T]  from `next_uses`.
    """
    _, saving, moves, lost, _ = stakes(x, rules, s, r, b)
    t, age = s.next_request[b], leaving_age(rules, s, b)
    uses = 1 if x.is_write[t] else 0
    while uses < FORESEEN and next_use[t] - t <= age:
        t = next_use[t]
        uses += 1
    return (uses * saving - moves - lost) / (saving + moves + lost)
