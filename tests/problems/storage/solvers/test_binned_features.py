"""The binned features of Sibyl and Harmonia, on cases computed by hand."""

import numpy as np
import pytest

from allocenv.problems.storage.simulator.serving import serve
from allocenv.problems.storage.simulator.state import NEVER, empty_state, reset_state
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.binned_features import (
    count_bin,
    harmonia_bin_counts,
    interval_bin,
    observe_for_harmonia,
    observe_for_sibyl,
    sibyl_bin_counts,
    size_bin,
)
from tests.support.storage_traces import READ, WRITE, trace_of_requests

LAST_BIN = 63
N_FEATURES = 7


@pytest.mark.parametrize(("n_pages", "expected"), [(1, 0), (2, 1), (3, 1), (4, 2), (127, 6), (128, 7), (10_000, 7)])
def test_sizes_have_one_bin_per_power_of_two(n_pages, expected):
    assert size_bin(n_pages) == expected


def test_counts_are_exact_below_eight_and_then_have_four_bins_per_power_of_two():
    assert [count_bin(count) for count in range(8)] == list(range(8))
    assert [count_bin(count) for count in (8, 9, 10, 12, 14, 15, 16, 20)] == [8, 8, 9, 10, 11, 11, 12, 13]
    assert [count_bin(count) for count in (98_304, 114_687, 114_688, 10**9)] == [62, 62, LAST_BIN, LAST_BIN]


def test_a_page_that_was_never_accessed_has_the_last_interval_bin():
    assert interval_bin(7, NEVER) == LAST_BIN
    assert interval_bin(7, 4) == 3


@pytest.fixture
def after_two_requests():
    """Devices of 2, 4 and 16 pages. Pages 0 and 1 have been written to device 0, and page 5 read into device 1."""
    trace = trace_of_requests([(0, 2, WRITE), (5, 1, READ), (0, 1, READ), *((page, 1, READ) for page in range(16))])
    system = System.from_names("H&M&L_SSD", shares=(2 / 16, 4 / 16)).compile(trace)
    state = empty_state(n_rows=1, n_pages=trace.n_pages, n_devices=3)
    reset_state(system, state, 0, 0)

    serve(trace.requests, system, state, 0, 0)
    serve(trace.requests, system, state, 0, 1)
    return trace.requests, system, state


def test_sibyl_observes_the_next_request(after_two_requests):
    bins = np.zeros(N_FEATURES, np.uint8)

    observe_for_sibyl(*after_two_requests, 0, bins)

    assert bins.tolist() == [
        0,  # one page
        0,  # a read
        2,  # page 0 was accessed two requests ago
        1,  # and only once
        0,  # device 0 is full
        8 * 3 // 4,  # three of the four pages of device 1 are free
        0,  # the page is on device 0
    ]


@pytest.mark.parametrize(
    ("page", "is_write", "request_size_bin", "expected"),
    [(5, 0, 3, [0, 3, 1, 1, 0, 1, 1]), (9, 1, 0, [1, 0, LAST_BIN, 0, 0, 2, LAST_BIN])],
    ids=["read and moved by the last request", "never accessed"],
)
def test_harmonia_observes_a_page(page, is_write, request_size_bin, expected, after_two_requests):
    _, system, state = after_two_requests
    bins = np.zeros(N_FEATURES, np.uint8)

    observe_for_harmonia(system, state, 0, page, is_write, request_size_bin, bins)

    assert bins.tolist() == expected


def test_only_sibyl_has_another_feature_for_each_further_device():
    assert sibyl_bin_counts(2).tolist() == [8, 2, 64, 64, 8, 2]
    assert sibyl_bin_counts(3).tolist() == [8, 2, 64, 64, 8, 8, 3]
    assert len(harmonia_bin_counts(4)) == N_FEATURES
