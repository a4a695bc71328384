"""A trace numbers its pages without gaps. Neighbouring pages stay adjacent, and volumes stay apart."""

from itertools import pairwise
from typing import NamedTuple

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace


class Request(NamedTuple):
    offset: int
    size: int
    is_write: bool = False
    volume: int = 0


random_requests = st.lists(
    st.builds(Request, st.integers(0, 60_000), st.integers(1, 20_000), st.booleans(), st.integers(0, 2)),
    min_size=1,
    max_size=30,
)


def make_trace(requests):
    offset, size, is_write, volume = (np.array(column) for column in zip(*requests, strict=True))
    return Trace.from_bytes("hand-made", None, offset, size, is_write, volume)


def touched_pages(request):
    """Return (volume, page) for each page that a request touches."""
    first_page = request.offset // PAGE_BYTES
    last_page = (request.offset + request.size - 1) // PAGE_BYTES
    return [(request.volume, page) for page in range(first_page, last_page + 1)]


def distinct_pages(requests):
    return sorted({page for request in requests for page in touched_pages(request)})


@pytest.mark.slow
@given(requests=random_requests)
def test_pages_are_numbered_by_volume_and_address(requests):
    number_of = {page: number for number, page in enumerate(distinct_pages(requests))}

    numbered = make_trace(requests).requests

    for request, first_page, n_pages in zip(requests, numbered.first_page, numbered.n_pages, strict=True):
        assert [number_of[page] for page in touched_pages(request)] == list(range(first_page, first_page + n_pages))


@pytest.mark.slow
@given(requests=random_requests)
def test_addresses_are_adjacent_only_for_neighbours_on_the_same_volume(requests):
    are_neighbours = [
        following == (volume, page + 1) for (volume, page), following in pairwise(distinct_pages(requests))
    ]

    addresses = make_trace(requests).requests.address

    assert (np.diff(addresses) == 1).tolist() == are_neighbours


def test_every_page_that_a_request_touches_is_an_access():
    trace = make_trace([Request(0, PAGE_BYTES), Request(PAGE_BYTES - 1, PAGE_BYTES + 2, is_write=True)])

    assert trace.page_accesses.tolist() == [0, 0, 1, 2]
    assert trace.requests.is_write.tolist() == [False, True]


def test_the_halves_of_a_trace_share_its_page_numbers():
    trace = make_trace([Request(page * PAGE_BYTES, 1) for page in range(5)])

    first_half, second_half = trace.halves()

    assert (len(first_half), len(second_half)) == (2, 3)
    assert first_half.n_pages == second_half.n_pages == 5
    assert second_half.requests.first_page.tolist() == [2, 3, 4]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"offset": [-1, 0]}, "offsets of 0 and above"),
        ({"size": [1, 0]}, "at least 1 byte"),
        ({"offset": [2**63 - 1, 0]}, "below 2"),
        ({"time": [2, 1]}, "never decrease"),
        ({"offset": [], "size": [], "write": [], "time": None}, "at least one request"),
    ],
)
def test_invalid_requests_are_refused(changes, message):
    columns = {"time": [0, 1], "offset": [0, 0], "size": [1, 1], "write": [0, 0]} | changes
    arrays = {name: None if values is None else np.array(values, np.int64) for name, values in columns.items()}

    with pytest.raises(ValueError, match=message):
        Trace.from_bytes("invalid", **arrays)
