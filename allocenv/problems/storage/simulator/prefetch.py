"""Prefetching: the extents that may be promoted in the idle time after a read, and the move itself.

A read that missed the fastest device, or ended on a prefetched page, offers the extents after it and one before it.
Any read also offers its successors: the reads that followed it last time. The candidates follow from past requests
alone, so many hold pages that no request will ever use. Each may be promoted once, into the free room of any faster
device, for as long as the devices are idle.

Axes: B rows and C candidates.

Source: Gill and Modha, "SARC", USENIX ATC 2005, for sequential prefetching.
"""

from functools import lru_cache
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import IntArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.simulator.device_io import copy_run
from allocenv.problems.storage.simulator.heat import free_pages, was_prefetched
from allocenv.problems.storage.simulator.history import N_SUCCESSORS, History
from allocenv.problems.storage.simulator.idle import idle_from, next_arrival
from allocenv.problems.storage.simulator.moves import count_elsewhere, relocate
from allocenv.problems.storage.simulator.state import NEVER, State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests, Trace

# The extents after a read of n pages have its size, within these limits, and cover 4 n + 16 pages, or at most 64. The
# first one may be as small as the read.
MIN_EXTENT_PAGES = 4
MAX_EXTENT_PAGES = 16
MAX_AHEAD_PAGES = 64

# The order of the candidates: the extents ahead, nearest first; the one behind; the successors.
N_AHEAD = 8
BEHIND = N_AHEAD
FIRST_SUCCESSOR = BEHIND + 1
N_CANDIDATES = FIRST_SUCCESSOR + N_SUCCESSORS


@by_address
class CandidateExtents(NamedTuple):
    """The extents that the last request offers. Their pages have consecutive addresses."""

    first_page: Annotated[LongArray, "B C"]
    n_pages: Annotated[LongArray, "B C"]  # 0 if the candidate is not on offer


@lru_cache(maxsize=128)
def with_room_to_prefetch(trace: Trace) -> Trace:
    """Return the trace with all pages that its reads can offer.

    A trace holds only the pages that its requests touch. Prefetching among those would never waste a page, which
    amounts to knowing the future.
    """
    requests = trace.requests
    is_read = ~requests.is_write
    address = requests.address[requests.first_page[is_read]]
    n_pages = requests.n_pages[is_read].astype(np.int64)

    n_ahead = np.minimum(4 * n_pages + 16, MAX_AHEAD_PAGES)
    return trace.with_pages(np.maximum(address - MIN_EXTENT_PAGES, 0), address + n_pages + n_ahead)


def validate_room_to_prefetch(trace: Trace) -> None:
    """Raise ValueError unless the trace comes from `with_room_to_prefetch`."""
    if trace.original_footprint is None:
        raise ValueError("Expected a trace from `with_room_to_prefetch`; otherwise prefetching sees the future.")


@kernel
def list_candidates(requests: Requests, history: History, state: State, candidates: CandidateExtents, row: int) -> None:
    """Write the candidates of the next request, before it is served. The trace needs `with_room_to_prefetch`."""
    request = state.next_request[row]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]

    is_miss = count_elsewhere(state.alloc.bin_of, row, first_page, n_pages, 0) > 0
    offers_neighbours = is_miss or was_prefetched(state, row, first_page + n_pages - 1)
    write_extents(requests, history, request, offers_neighbours, candidates, row)


@kernel
def write_extents(
    requests: Requests, history: History, request: int, offers_neighbours: bool, candidates: CandidateExtents, row: int
) -> None:
    """Write a request's successors into a row of the candidates and, if it offers them, the extents around it."""
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    read_end = first_page + n_pages

    withdraw_candidates(candidates, row)
    if requests.is_write[request]:
        return

    if offers_neighbours:
        ahead_end = read_end + min(4 * n_pages + 16, MAX_AHEAD_PAGES)
        begin = read_end
        size = min(n_pages, MAX_EXTENT_PAGES)
        for candidate in range(N_AHEAD):
            candidates.first_page[row, candidate] = begin
            candidates.n_pages[row, candidate] = min(size, ahead_end - begin)
            begin += candidates.n_pages[row, candidate]
            size = max(size, MIN_EXTENT_PAGES)

        n_behind = min(MIN_EXTENT_PAGES, requests.address[first_page])
        candidates.first_page[row, BEHIND] = first_page - n_behind
        candidates.n_pages[row, BEHIND] = n_behind

    for rank in range(N_SUCCESSORS):
        successor = history.successors[request, rank]
        if successor != NEVER:
            candidates.first_page[row, FIRST_SUCCESSOR + rank] = requests.first_page[successor]
            candidates.n_pages[row, FIRST_SUCCESSOR + rank] = min(requests.n_pages[successor], MAX_AHEAD_PAGES)


@kernel
def withdraw_candidates(candidates: CandidateExtents, row: int) -> None:
    """End the offer of the last request."""
    for candidate in range(N_CANDIDATES):
        candidates.n_pages[row, candidate] = 0


@kernel
def may_prefetch(requests: Requests, system: CompiledSystem, state: State, row: int) -> bool:
    """Return whether the devices are idle before the next request arrives."""
    return idle_from(state, row) < next_arrival(requests, system, state, row)


@kernel
def pages_to_promote(
    system: CompiledSystem, state: State, candidates: CandidateExtents, row: int, candidate: int, device: int
) -> int:
    """Return how many of a candidate's pages are on slower devices than this one; 0 if they would not fit on it."""
    first_page = candidates.first_page[row, candidate]

    count = 0
    for page in range(first_page, first_page + candidates.n_pages[row, candidate]):
        count += state.alloc.bin_of[row, page] > device
    return count if count <= free_pages(system, state, row, device) else 0


@kernel
def source_of(bin_of: IntArray, candidates: CandidateExtents, row: int, candidate: int) -> int:
    """Return the slowest device that holds one of a candidate's pages."""
    first_page = candidates.first_page[row, candidate]

    source = 0
    for page in range(first_page, first_page + candidates.n_pages[row, candidate]):
        source = max(source, bin_of[row, page])
    return source


@kernel
def prefetch(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    candidates: CandidateExtents,
    row: int,
    candidate: int,
    device: int,
) -> None:
    """Promote a candidate's `pages_to_promote`. Each run of them on one device is copied by a read and a write."""
    bin_of = state.alloc.bin_of
    begin = candidates.first_page[row, candidate]
    extent_end = begin + candidates.n_pages[row, candidate]
    candidates.n_pages[row, candidate] = 0

    while begin < extent_end:
        source = bin_of[row, begin]
        end = begin + 1
        while end < extent_end and bin_of[row, end] == source:
            end += 1

        if source > device:
            copy_run(requests, system, state, row, source, device, begin, end - begin, idle_from(state, row))
            for page in range(begin, end):
                relocate(state, row, page, page, 1, device, state.next_request[row])
            state.pages_written[row, device] += end - begin
            state.n_migrated[row] += end - begin
        begin = end
