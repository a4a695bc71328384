"""S3-FIFO caches the pages that its paper says, and pays for every page that it moves."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.s3_fifo import MAIN, SMALL, S3Fifo, access, empty_queues
from tests.reference.cache_reference import SlowS3Fifo
from tests.support.storage_systems import FAST_DEVICE, SLOW_DEVICE, simulate, two_devices
from tests.support.storage_traces import READ, WRITE, trace_of, trace_of_requests

pytestmark = pytest.mark.slow

N_PAGES = 14


@settings(max_examples=200)
@given(pages=st.lists(st.integers(0, N_PAGES - 1), max_size=150), capacity=st.integers(1, 8))
def test_the_queues_hold_and_evict_the_same_pages_as_the_reference(pages, capacity):
    queues = empty_queues(N_PAGES, capacity, max_request_pages=1)
    reference = SlowS3Fifo(capacity)

    for page in pages:
        assert int(access(queues, page)) == reference.access(page)
        assert set(np.flatnonzero(np.isin(queues.queue_of, (SMALL, MAIN)))) == reference.held


def test_exactly_the_hits_are_served_by_the_fast_device():
    pages = np.random.default_rng(1).zipf(1.3, 400) % 60
    simulation = simulate(trace_of(pages), two_devices(0.2, accounting="free"), S3Fifo())

    reference = SlowS3Fifo(int(simulation.compiled_system.capacity[0]))
    n_hits = 0
    for page in pages:
        n_hits += page in reference.held
        reference.access(page)

    assert simulation.state.fast_pages[0] == n_hits
    assert simulation.state.latency[0] == n_hits * FAST_DEVICE.read_us + (len(pages) - n_hits) * SLOW_DEVICE.read_us


def test_the_oldest_page_is_evicted_and_the_request_waits_for_that():
    trace = trace_of_requests([(0, 2, READ), (0, 1, READ), (2, 1, READ), (3, 1, WRITE)])

    simulation = simulate(trace, two_devices(0.5), S3Fifo())

    eviction_us = FAST_DEVICE.read_us + SLOW_DEVICE.write_us
    assert simulation.latency.tolist() == [
        (100 + 5) + (20 + 2),  # pages 0 and 1 are read, and then fill the fast device
        10,
        100 + 20 + eviction_us,  # page 2 replaces page 0
        20 + eviction_us,  # page 3 replaces page 1
    ]


def test_requests_of_several_pages_fill_the_fast_device():
    rng = np.random.default_rng(2)
    trace = trace_of_requests([(rng.zipf(1.3) % 60, rng.integers(1, 10), rng.integers(2) == 1) for _ in range(400)])

    simulation = simulate(trace, two_devices(0.1), S3Fifo())

    assert simulation.state.alloc.used[0, 0, 0] == simulation.compiled_system.capacity[0]


def test_s3_fifo_refuses_a_simulation_that_has_already_begun():
    simulation = Simulation(trace_of([0, 0]), two_devices(1.0))
    simulation.run(S3Fifo(), 1)

    with pytest.raises(ValueError, match="first request"):
        simulation.run(S3Fifo())


@pytest.mark.data
def test_the_miss_ratio_matches_libcachesim():
    state = simulate(find_trace("w106"), System.from_names("H&M", accounting="free"), S3Fifo()).state

    miss_ratio = 1 - state.fast_pages[0] / state.pages_served[0]
    assert f"{miss_ratio:.4f}" == "0.0783"
