"""TODO."""

import math
from typing import TYPE_CHECKING, Annotated, NamedTuple

from allocenv.core import Array, IntArray, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import inlined, kernel
from allocenv.problems.storage.devices import READ, WRITE
from allocenv.problems.storage.state import NEVER

if TYPE_CHECKING:
    pass


COUNTS, AGES, SIZES = 8, 6, 4
KINDS = 2 * COUNTS * AGES * SIZES
PRIOR, PRIOR_USES = 20.0, 3.0  # each kind starts with so many accesses, and so many uses after each: try what is new
REMEMBERED = 20_000.0  # accesses of a kind; beyond them older ones count less


class ReuseCounts(NamedTuple):
    """Counts of the uses that follow an access, for B systems."""

    latest: Annotated[LongArray, "B"]  # the last request recorded
    kind: Annotated[IntArray, "B M"]  # kind of the last access to the page
    leaving: Annotated[IntArray, "B M"]  # the last request for which the page was to leave the fastest device
    total: Annotated[Array, "B KINDS"]  # accesses
    soon: Annotated[Array, "B KINDS"]  # of these, those followed by another one before the page would have left
    uses: Annotated[Array, "B KINDS"]  # all uses that followed before the page would have left
    late: Annotated[Array, "B KINDS"]  # uses that followed later, within twice the time


def allocate_reuse_counts(n: int, pages: int) -> ReuseCounts:
    """Allocate the counts of `n` systems."""
    reuse = allocate_arrays(ReuseCounts, B=n, M=pages, KINDS=KINDS)
    reuse.leaving[:] = -1
    return reuse


def reset_reuse_counts(r: ReuseCounts, b: int) -> None:
    """Reset row b to the prior."""
    r.latest[b] = r.leaving[b] = NEVER
    r.total[b], r.uses[b] = PRIOR, PRIOR * PRIOR_USES
    r.soon[b] = r.late[b] = 0


@inlined
def leaving_age(rules, s, b):
    """Return the number of requests after which a page without access leaves the fastest device."""
    last = s.alloc.last_held[b, 0]
    if last == NO_ITEM:
        return 1e9
    return (s.next_request[b] - s.last_access[b, last]) * rules.capacity[0] / s.alloc.used[b, 0, 0]


@inlined
def _kind(accesses, gap, age, op, n):
    """Return the kind of an access to a page with earlier `accesses`, the last one `gap` requests ago."""
    count = min(int(math.log2(1.0 + accesses)), COUNTS - 1)
    old = 0 if accesses == 0 else 1 + (16 * gap > age) + (4 * gap > age) + (gap > age) + (gap > 4 * age)
    size = (n > 2) + (n > 8) + (n > 15)
    return ((op * COUNTS + count) * AGES + old) * SIZES + size


@kernel
def record_accesses(x, rules, s, r, b):
    """Count the accesses of the next request as uses that followed earlier ones; once for each request."""
    t, age = s.next_request[b], leaving_age(rules, s, b)
    if r.latest[b] == t:
        return
    r.latest[b] = t
    first, n, op = x.first_page[t], x.n_pages[t], WRITE if x.is_write[t] else READ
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
