"""S3-FIFO holds what its paper says, and pays for every page it moves."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.resource_state import check
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.simulator.devices import Device
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.solvers.s3_fifo import MAIN, SMALL, S3Fifo, access, empty_queues
from tests.reference.cache_reference import S3Fifo as SlowS3Fifo

FAST, SLOW = Device("fast", 10, 20, 1, 2), Device("slow", 100, 300, 5, 7)


def replayed(requests, share, **options):
    first, pages, write = (np.array(column) for column in zip(*requests, strict=True))
    trace = Trace.from_bytes("hand-made", None, first * PAGE_BYTES, pages * PAGE_BYTES, write.astype(bool))
    run = Simulation(trace, System((FAST, SLOW), (share,), **options))
    run.run(S3Fifo())
    check(run.state.alloc, 0)
    return run


@settings(max_examples=200)
@given(accesses=st.lists(st.integers(0, 13), max_size=150), capacity=st.integers(1, 8))
def test_it_holds_and_drops_what_the_slow_twin_does(accesses, capacity):
    queues, slow = empty_queues(14, capacity, 1), SlowS3Fifo(capacity)
    for page in accesses:
        assert int(access(queues, page)) == slow.access(page)
        assert set(np.flatnonzero((queues.queue_of == SMALL) | (queues.queue_of == MAIN))) == slow.held


def test_reads_of_single_pages_are_fast_where_it_hits():
    pages = np.random.default_rng(1).zipf(1.3, 400) % 60
    run, slow = replayed([(page, 1, 0) for page in pages], 0.2, accounting="free"), None
    slow, hits = SlowS3Fifo(int(run.rules.capacity[0])), 0
    for page in pages:
        hits += page in slow.held
        slow.access(page)
    assert run.state.fast_pages[0] == hits
    assert run.state.latency[0] == hits * 10 + (400 - hits) * 100


def test_the_first_in_leaves_first_and_is_paid_for():
    # 2 places of 4; 0-1 enter together: 105 + 22; 0 is hit: 10; 2 comes for 0: 100 + 20, and 10 + 300 for 0
    run = replayed([(0, 2, 0), (0, 1, 0), (2, 1, 0), (3, 1, 1)], 0.5)
    # 3 is written above, 20, while 1 goes down: 10 + 300
    assert run.latency.tolist() == [127, 10, 430, 330]


def test_requests_of_many_pages_fill_the_device():
    rng = np.random.default_rng(2)
    requests = [(int(rng.zipf(1.3) % 60), int(rng.integers(1, 10)), int(rng.integers(2))) for _ in range(400)]
    run = replayed(requests, 0.1)
    assert run.state.alloc.used[0, 0, 0] == run.rules.capacity[0]


def test_it_refuses_a_run_that_has_begun():
    run = Simulation(Trace.from_bytes("x", None, [0, 0], [1, 1], [0, 0]), System((FAST, SLOW), (1.0,)))
    run.run(S3Fifo(), 1)
    with pytest.raises(ValueError, match="first request"):
        run.run(S3Fifo())


@pytest.mark.data
def test_its_miss_ratio_is_libcachesims():
    run = Simulation(find_trace("w106"), System.from_names("H&M", accounting="free"))
    run.run(S3Fifo())
    assert f"{1 - run.state.fast_pages[0] / run.state.pages_served[0]:.4f}" == "0.0783"
