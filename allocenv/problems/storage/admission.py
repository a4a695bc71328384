"""Admission decision: is it worth moving the pages of the next request to the fastest device?

Pages that move up have to save more time there than their moves cost. How often pages are used before they leave again
is learned online: accesses are sorted into kinds, by the earlier accesses of the page, the time since the last one, and
type and size of the request, and the uses that follow are counted for each kind. A page leaves at the age of the
least recently used page of the device (Che et al., "Hierarchical Web caching systems", IEEE JSAC 2002). Neighbouring
pages leave with it by the same I/O if that makes room at a lower cost per page, as when a log is cleaned (Rosenblum and
Ousterhout, SOSP 1991).
"""

import math
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple

import numpy as np
from safetensors.numpy import load

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM, touch_last
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.model import NEVER, READ, STAY, WRITE, next_target, serve_on_tiers
from allocenv.problems.storage.rules import FREE, MEAN_SQRT_DISTANCE, Trace

if TYPE_CHECKING:
    from allocenv.problems.storage.simulation import Simulation


@inlined
def access_us(rules, device, op, n, sequential):
    """Return the time of one I/O."""
    timing = rules.timing
    us = timing.first[op, device] + (n - 1) * timing.further[op, device]
    if timing.full_seek[device] > 0.0 and not sequential:
        us += timing.track[device] + (timing.full_seek[device] - timing.track[device]) * MEAN_SQRT_DISTANCE
        us += timing.rotation[device]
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
COUNTS, AGES, SIZES = 8, 6, 4
KINDS = 2 * COUNTS * AGES * SIZES
PRIOR, PRIOR_USES = 20.0, 3.0  # each kind starts with so many accesses, and so many uses after each: try what is new
REMEMBERED = 20_000.0  # accesses of a kind; beyond them older ones count less
LONGEST = 32  # pages that leave by one I/O
FILLING = 4  # moves to make room cost nothing on an empty device, more and more as it fills: power of its used share
FORESEEN = 16  # uses; more make no difference to the decision


class Reuse(NamedTuple):
    """Counts of the uses that follow an access, for B systems."""

    latest: Annotated[LongArray, "B"]  # the last request recorded
    kind: Annotated[IntArray, "B M"]  # kind of the last access to the page
    leaving: Annotated[IntArray, "B M"]  # the last request for which the page was to leave the fastest device
    total: Annotated[Array, "B KINDS"]  # accesses
    soon: Annotated[Array, "B KINDS"]  # of these, those followed by another one before the page would have left
    uses: Annotated[Array, "B KINDS"]  # all uses that followed before the page would have left
    late: Annotated[Array, "B KINDS"]  # uses that followed later, within twice the time


def empty_reuse(n: int, pages: int) -> Reuse:
    """Allocate the counts of `n` systems."""
    reuse = allocate_arrays(Reuse, B=n, M=pages, KINDS=KINDS)
    reuse.leaving[:] = -1
    return reuse


def forget_uses(r: Reuse, b: int) -> None:
    """Reset row b to the prior."""
    r.latest[b] = r.leaving[b] = NEVER
    r.total[b], r.uses[b] = PRIOR, PRIOR * PRIOR_USES
    r.soon[b] = r.late[b] = 0


def next_uses(trace: Trace) -> LongArray:
    """Return the next request that touches the first page of each request [T]; those without get 2**62."""
    pages = trace.requests.pages
    request = np.repeat(np.arange(len(trace)), pages)
    order = np.argsort(trace.page_accesses, kind="stable")
    same = np.diff(trace.page_accesses[order]) == 0
    following = np.full(len(order), 1 << 62)
    following[order[:-1][same]] = request[order[1:][same]]
    first: LongArray = following[np.cumsum(pages) - pages]
    return first


@inlined
def leaving_age(rules, s, b):
    """Return the number of requests after which a page without access leaves the fastest device."""
    last = s.alloc.last_held[b, 0]
    if last == NO_ITEM:
        return 1e9
    return (s.at[b] - s.last_access[b, last]) * rules.capacity[0] / s.alloc.used[b, 0, 0]


@inlined
def _kind(accesses, gap, age, op, n):
    """Return the kind of an access to a page with earlier `accesses`, the last one `gap` requests ago."""
    count = min(int(math.log2(1.0 + accesses)), COUNTS - 1)
    old = 0 if accesses == 0 else 1 + (16 * gap > age) + (4 * gap > age) + (gap > age) + (gap > 4 * age)
    size = (n > 2) + (n > 8) + (n > 15)
    return ((op * COUNTS + count) * AGES + old) * SIZES + size


@kernel
def record(x, rules, s, r, b):
    """Count the accesses of the next request as uses that followed earlier ones; once for each request."""
    t, age = s.at[b], leaving_age(rules, s, b)
    if r.latest[b] == t:
        return
    r.latest[b] = t
    first, n, op = x.first[t], x.pages[t], WRITE if x.write[t] else READ
    accesses, last_access, kind = s.accesses, s.last_access, r.kind
    total, soon, uses, late = r.total, r.soon, r.uses, r.late
    new = 0
    for page in range(first, first + n):
        before, last = accesses[b, page], last_access[b, page]
        gap = t - last
        if page == first or before != accesses[b, page - 1] or last != last_access[b, page - 1]:
            new = _kind(before, gap, age, op, n)
        if last != NEVER and gap <= 2 * age:
            old, further = kind[b, page], 1.0 + uses[b, new] / total[b, new]
            if gap <= age:
                soon[b, old] += 1.0
                uses[b, old] += further
            else:
                late[b, old] += further
        kind[b, page] = new
        total[b, new] += 1.0
        if total[b, new] > REMEMBERED:
            for array in (total, soon, uses, late):
                array[b, new] *= 0.5


@inlined
def has_choice(x, rules, s, b):
    """Return whether pages of the next request could move to the fastest device."""
    first, n = x.first[s.at[b]], x.pages[s.at[b]]
    if next_target(rules.capacity, rules.wear, s.clock, s.written, b, 0, n) != 0:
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
    t = s.at[b]
    first, n, op, slowest = x.first[t], x.pages[t], WRITE if x.write[t] else READ, rules.capacity.size - 1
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
    t = s.at[b]
    return s.alloc.bin_of[b, page] == 0 and r.leaving[b, page] != t and not x.first[t] <= page < x.first[t] + x.pages[t]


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
def make_way(x, rules, s, r, b):
    """Put the pages that should make room for the next request last in their list, from which pages are evicted.

    Returns:
        The number of places that are free after the request, for `model.serve`.
    """
    t = s.at[b]
    free, page = rules.capacity[0] - s.alloc.used[b, 0, 0], s.alloc.last_held[b, 0]
    for own in range(x.first[t], x.first[t] + x.pages[t]):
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
def describe_choice(x, rules, s, r, b, row):
    """Write the `FEATURES` of the next request, already recorded, into `row`."""
    t = s.at[b]
    first, n, op = x.first[t], x.pages[t], WRITE if x.write[t] else READ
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
    row[8] = t > 0 and x.address[first] == x.address[x.first[t - 1]] + x.pages[t - 1]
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
    t, age = s.at[b], leaving_age(rules, s, b)
    uses = 1 if x.write[t] else 0
    while uses < FORESEEN and next_use[t] - t <= age:
        t = next_use[t]
        uses += 1
    return (uses * saving - moves - lost) / (saving + moves + lost)


SHIPPED = Path(str(files("allocenv.agents"))) / "pretrained" / "storage_admission.safetensors"  # only a file
TOLERATED, MEMORY = 0.02, 50_000  # excess over leaving all pages in place, and requests over which it is measured
EXCESS, IN_PLACE = range(2)


@kernel
def replay_admission(x, rules, s, b, r, weights, row, spent, latency, n):
    """Serve the next n requests; write the latency of each [n].

    Args:
        r: reuse of the pages so far.
        weights: [F]  a request with a positive score is admitted.
        row: [F]  buffer.
        spent: [2]  decayed sums: time beyond that with all pages on the slowest device, and that time.
    """
    for i in range(n):
        t, target, spare = s.at[b], STAY, 0
        record(x, rules, s, r, b)
        if spent[EXCESS] <= TOLERATED * spent[IN_PLACE] and has_choice(x, rules, s, b):
            describe_choice(x, rules, s, r, b, row)
            score = 0.0
            for f in range(row.size):
                score += weights[f] * row[f]
            if score > 0.0:
                target, spare = 0, make_way(x, rules, s, r, b)
        latency[i] = serve_on_tiers(x, rules, s, b, target, spare)
        if not rules.open_loop:  # there, waiting times with other decisions are not known
            in_place = access_us(rules, rules.capacity.size - 1, WRITE if x.write[t] else READ, x.pages[t], False)
            spent[EXCESS] += latency[i] - in_place - spent[EXCESS] / MEMORY
            spent[IN_PLACE] += in_place - spent[IN_PLACE] / MEMORY


def shipped_weights() -> Array:
    """Return the weights [F] that `allocenv train storage/admission` gave."""
    weights: Array = load(SHIPPED.read_bytes())["weights"]
    return weights


class LearnedAdmission:
    """Admission by weights [F], as a Replayer; by default the shipped ones."""

    tiers_only = True

    def __init__(self, weights: Array | None = None) -> None:
        self.weights = shipped_weights() if weights is None else weights
        self._reuse: Reuse | None = None

    def __call__(self, run: "Simulation", n: int) -> None:
        x, rules = run.trace.requests, run.rules
        if self._reuse is None:
            self._reuse, self._row = empty_reuse(1, run.trace.n_pages), np.zeros(len(FEATURES))
            forget_uses(self._reuse, 0)
            self._spent = np.array([0.0, MEMORY * rules.timing.first[READ, -1]])  # credit to fill the device with
        latency = run.next_latencies(n)
        replay_admission(x, rules, run.state, 0, self._reuse, self.weights, self._row, self._spent, latency, n)
