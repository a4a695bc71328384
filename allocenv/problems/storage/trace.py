"""Block traces."""

from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.immutable import Immutable

PAGE_BYTES = 4096


class Requests(NamedTuple):
    """Arrays of a trace for kernels, kept apart from the state: shared, read-only, never copied."""

    time: LongArray  # [T] ns since the trace began, non-decreasing
    first_page: IntArray  # [T] first page
    n_pages: IntArray  # [T] number of pages, at least 1
    is_write: BoolArray  # [T]
    address: LongArray  # [M] increasing; pages are neighbours if their addresses are


@dataclass(frozen=True, eq=False)
class Trace(Immutable):
    """Block trace: requests and the addresses of their pages."""

    name: str
    requests: Requests
    timed: bool = True  # whether the source has a clock; otherwise all times are 0
    page_bytes: int = PAGE_BYTES

    @classmethod
    def from_bytes(
        cls,
        name: str,
        time: Array | None,
        offset: Array,
        size: Array,
        write: Array,
        volume: Array | None = None,
        page_bytes: int = PAGE_BYTES,
    ) -> "Trace":
        """Build a trace from requests in bytes.

        Args:
            name: for tables and plots.
            time: [T] ns, non-decreasing, from any origin; None: the source has no clock.
            offset: [T] bytes; offset + size must not exceed 2**63 - 1.
            size: [T] bytes, at least 1.
            write: [T] bool.
            volume: [T] small numbers of the volumes; None: a single volume.
            page_bytes: size of a page. A page that a request touches in part counts as touched.

        Raises:
            ValueError: no request, decreasing times, a negative offset, or a size below 1.
        """
        offset, size = np.asarray(offset, np.int64), np.asarray(size, np.int64)
        _expect(len(offset) > 0, "at least one request")
        _expect(bool((offset >= 0).all()), f"offsets of 0 and above, got {offset.min()}")
        _expect(bool((size >= 1).all()), f"sizes of at least 1 byte, got {size.min()}")
        _expect(bool((offset <= np.iinfo(np.int64).max - size).all()), "requests that end below 2**63 bytes")
        begin, end = offset // page_bytes, (offset + size - 1) // page_bytes + 1
        if volume is not None:
            shift = np.asarray(volume, np.int64) * _stride(end)
            begin, end = begin + shift, end + shift
        first, address = _numbered(begin, end)
        if time is None:
            clock = np.zeros(len(offset), np.int64)
        else:
            clock = np.asarray(time, np.int64) - int(time[0])
            _expect(bool((np.diff(clock) >= 0).all()), "times that never fall")
        requests = Requests(
            clock, first.astype(np.int32), (end - begin).astype(np.int32), np.asarray(write, np.bool_), address
        )
        return cls(name, requests, time is not None, page_bytes)

    def __len__(self) -> int:
        return len(self.requests.first_page)

    @property
    def n_pages(self) -> int:
        """Return M, the number of pages that any request of the whole trace touches."""
        return len(self.requests.address)

    @property
    def span_bytes(self) -> float:
        """Return the distance from the first page to the last, at least one page."""
        address = self.requests.address
        return float(max(int(address[-1]) - int(address[0]), 1)) * self.page_bytes

    def part(self, begin: int, end: int) -> "Trace":
        """Return requests begin..end-1; pages keep their numbers."""
        r = self.requests
        part = r._replace(
            time=r.time[begin:end],
            first_page=r.first_page[begin:end],
            n_pages=r.n_pages[begin:end],
            is_write=r.is_write[begin:end],
        )
        return replace(self, requests=part)

    def head(self, n: int) -> "Trace":
        """Return the first n requests as a separate trace, which contains only the pages that they touch."""
        r = self.part(0, n).requests
        time = r.time if self.timed else None
        offset, size = (pages.astype(np.int64) * self.page_bytes for pages in (r.address[r.first_page], r.n_pages))
        return Trace.from_bytes(self.name, time, offset, size, r.is_write, page_bytes=self.page_bytes)

    def halves(self) -> tuple["Trace", "Trace"]:
        """Return the first half, for training, and the second half, for evaluation."""
        middle = len(self) // 2
        return self.part(0, middle), self.part(middle, len(self))

    @cached_property
    def page_accesses(self) -> IntArray:
        """Return every page of every request in order: [P]."""
        r = self.requests
        ends = np.cumsum(r.n_pages, dtype=np.int64)
        within = np.arange(ends[-1]) - np.repeat(ends - r.n_pages, r.n_pages)
        accesses: IntArray = (np.repeat(r.first_page, r.n_pages) + within).astype(np.int32)
        return accesses


def _numbered(begin: LongArray, end: LongArray) -> tuple[LongArray, LongArray]:
    """Return the number of each request's first page, and the address of every page, from ranges [begin, end)."""
    order = np.argsort(begin, kind="stable")
    start, reach = begin[order], np.maximum.accumulate(end[order])
    opens = np.concatenate([[True], start[1:] > reach[:-1]])  # preceded by a gap
    start, stop = start[opens], reach[np.concatenate([opens[1:], [True]])]
    before = np.concatenate([[0], np.cumsum(stop - start)])
    _expect(before[-1] < 2**31, f"fewer than 2**31 pages, got {before[-1]}")
    of = np.searchsorted(start, begin, side="right") - 1
    address = np.arange(before[-1]) + np.repeat(start - before[:-1], stop - start)
    return before[of] + begin - start[of], address


def _stride(end: LongArray) -> int:
    """Return a distance between volumes at which their pages are never neighbours."""
    return int(end.max()) + 2


def _expect(holds: bool, what: str) -> None:
    if not holds:
        raise ValueError(f"Expected {what}.")
