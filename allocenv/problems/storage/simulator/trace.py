"""Block traces: read and write requests on pages.

Only the pages that some request touches exist here. They are numbered 0 to M - 1 in the order of their addresses, so
each of the T requests is a range of consecutive page numbers. Prefetching needs untouched pages too: see `with_pages`.
"""

from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.core.problem.immutable import Immutable
from allocenv.jit import by_address
from allocenv.utils.errors import UserError
from allocenv.utils.limits import TRACE_ACCESSES, TRACE_PAGES, validate_size

PAGE_BYTES = 4096
MAX_INT64 = 2**63 - 1


@by_address
class Requests(NamedTuple):
    """The arrays of a trace, for kernels. All episodes share them, so they are read-only and not part of the state."""

    time: LongArray  # [T]  nanoseconds since the trace began, non-decreasing
    first_page: IntArray  # [T]
    n_pages: IntArray  # [T]  at least 1
    is_write: BoolArray  # [T]
    address: LongArray  # [M]  each page's address, in increasing order; adjacent pages differ by 1


class Footprint(NamedTuple):
    """The size of a trace's data, from which the capacities of the devices and the seek times follow."""

    n_pages: int  # the number of pages that the requests touch
    span_bytes: float  # the distance from the first of them to the last


@dataclass(frozen=True, eq=False)
class Trace(Immutable):
    """A block trace. Build one with `from_bytes`, or read one with `readers.read_trace`."""

    name: str
    requests: Requests
    timed: bool = True  # whether the source has timestamps; otherwise all times are 0
    page_bytes: int = PAGE_BYTES
    original_footprint: Footprint | None = None  # set once pages have been added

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
    ) -> Trace:
        """Build a trace from requests whose offsets and sizes are in bytes.

        Args:
            name: the name shown in tables and plots.
            time: non-decreasing nanoseconds from any origin, [T]; None if the source has no timestamps.
            offset: the start of each request, in bytes, [T]. `offset + size` must not exceed 2**63 - 1.
            size: the size of each request, in bytes and at least 1, [T].
            write: whether each request is a write, [T].
            volume: the index of each request's volume, [T]; None for a single volume.
            page_bytes: the size of a page. A request that touches a part of a page counts as touching all of it.

        Raises:
            UserError: there is no request, times decrease, an offset is negative, or a size is below 1.
        """
        offset = np.asarray(offset, np.int64)
        size = np.asarray(size, np.int64)
        _validate_byte_ranges(offset, size)

        begin = offset // page_bytes
        end = (offset + size - 1) // page_bytes + 1
        if volume is not None:
            volume_stride = int(end.max()) + 2  # leaves a gap, so that pages of two volumes are never neighbours
            volume_start = np.asarray(volume, np.int64) * volume_stride
            begin = begin + volume_start
            end = end + volume_start
        first_page, address = _number_pages(begin, end)

        if time is None:
            elapsed_ns = np.zeros(len(offset), np.int64)
        else:
            elapsed_ns = np.asarray(time, np.int64) - int(time[0])
            if (np.diff(elapsed_ns) < 0).any():
                raise UserError("Expected times that never decrease.")

        requests = Requests(
            time=elapsed_ns,
            first_page=first_page.astype(np.int32),
            n_pages=(end - begin).astype(np.int32),
            is_write=np.array(write, np.bool_),  # a copy: kernels would be compiled again for a read-only view
            address=address,
        )
        return cls(name, requests, timed=time is not None, page_bytes=page_bytes)

    def __len__(self) -> int:
        return len(self.requests.first_page)

    @property
    def n_pages(self) -> int:
        """M, the number of distinct pages. A `part` keeps all pages of the whole trace."""
        return len(self.requests.address)

    @property
    def footprint(self) -> Footprint:
        """The size of the data. Pages that were added by `with_pages` do not count."""
        if self.original_footprint is not None:
            return self.original_footprint

        address = self.requests.address
        span_pages = max(int(address[-1]) - int(address[0]), 1)
        return Footprint(self.n_pages, float(span_pages) * self.page_bytes)

    @property
    def span_bytes(self) -> float:
        """The distance from the first touched page to the last, at least one page."""
        return self.footprint.span_bytes

    @cached_property
    def page_accesses(self) -> IntArray:
        """Every page of every request, in order: [sum of `requests.n_pages`]."""
        n_pages = self.requests.n_pages
        ends = np.cumsum(n_pages, dtype=np.int64)
        validate_size(self.name, int(ends[-1]), TRACE_ACCESSES)
        index_in_request = np.arange(ends[-1]) - np.repeat(ends - n_pages, n_pages)

        pages: IntArray = (np.repeat(self.requests.first_page, n_pages) + index_in_request).astype(np.int32)
        return pages

    def part(self, begin: int, end: int) -> Trace:
        """Return the requests from `begin` to `end - 1`. Pages keep their numbers."""
        requests = self.requests
        selected_requests = requests._replace(
            time=requests.time[begin:end],
            first_page=requests.first_page[begin:end],
            n_pages=requests.n_pages[begin:end],
            is_write=requests.is_write[begin:end],
        )
        return replace(self, requests=selected_requests)

    def head(self, n_requests: int) -> Trace:
        """Return the first requests as a separate trace, which has only the pages that they touch."""
        requests = self.part(0, n_requests).requests
        return Trace.from_bytes(
            self.name,
            time=requests.time if self.timed else None,
            offset=requests.address[requests.first_page] * self.page_bytes,
            size=requests.n_pages.astype(np.int64) * self.page_bytes,
            write=requests.is_write,
            page_bytes=self.page_bytes,
        )

    def with_pages(self, begin: LongArray, end: LongArray) -> Trace:
        """Return the same requests in a trace that also holds the pages of the address ranges [begin, end).

        The pages are numbered anew. The `footprint` is kept, so the devices keep their capacities.
        """
        requests = self.requests
        address = requests.address
        new_numbers, new_address = _number_pages(np.concatenate([address, begin]), np.concatenate([address + 1, end]))

        renumbered = requests._replace(
            first_page=new_numbers[requests.first_page].astype(np.int32), address=new_address
        )
        return replace(self, requests=renumbered, original_footprint=self.footprint)

    def with_assumed_clock(self, interval_ms: float) -> Trace:
        """Return the trace with a request every `interval_ms`. Its name says so, and with it every table."""
        time_ns = round(1e6 * interval_ms) * np.arange(len(self), dtype=np.int64)
        name = f"{self.name} (assumed clock)"
        return replace(self, name=name, requests=self.requests._replace(time=time_ns), timed=True)

    def halves(self) -> tuple[Trace, Trace]:
        """Return the first half, for training, and the second half, for evaluation."""
        middle = len(self) // 2
        return self.part(0, middle), self.part(middle, len(self))


def _validate_byte_ranges(offset: LongArray, size: LongArray) -> None:
    if len(offset) == 0:
        raise UserError("Expected at least one request.")
    if (offset < 0).any():
        raise UserError(f"Expected offsets of 0 and above, got {offset.min()}.")
    if (size < 1).any():
        raise UserError(f"Expected sizes of at least 1 byte, got {size.min()}.")
    if (offset > MAX_INT64 - size).any():
        raise UserError("Expected requests that end below 2**63 bytes.")


def _number_pages(begin: LongArray, end: LongArray) -> tuple[LongArray, LongArray]:
    """Number the pages that the address ranges [begin, end) touch.

    Returns:
        The number of each range's first page [T], and the address of each page [M].
    """
    # Merge the ranges that overlap or touch into extents.
    order = np.argsort(begin, kind="stable")
    sorted_begin = begin[order]
    furthest_end = np.maximum.accumulate(end[order])
    gap_follows = sorted_begin[1:] > furthest_end[:-1]
    extent_begin = sorted_begin[np.concatenate([[True], gap_follows])]
    extent_end = furthest_end[np.concatenate([gap_follows, [True]])]
    extent_size = extent_end - extent_begin

    pages_before = np.concatenate([[0], np.cumsum(extent_size)])
    n_pages = pages_before[-1]
    validate_size("the trace", int(n_pages), TRACE_PAGES)

    extent = np.searchsorted(extent_begin, begin, side="right") - 1
    first_page = pages_before[extent] + begin - extent_begin[extent]

    # The addresses are summed in place from the steps between them, which are 1 within an extent.
    address = np.ones(n_pages, np.int64)
    address[pages_before[:-1]] = extent_begin - np.concatenate([[0], extent_end[:-1] - 1])
    return first_page, np.cumsum(address, out=address)
