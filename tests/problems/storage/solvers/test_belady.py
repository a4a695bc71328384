"""Belady's rule with bypass: cases computed by hand, and a comparison with exhaustive search.

The comments add up latencies in microseconds. A read takes 10 on the fast device and 100 on the slow one, and a write
20 and 300. Further pages of the same I/O take 1, 5, 2 and 7.
"""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.belady import Belady, count_later_uses, future_of, tuned_belady
from tests.reference.storage_best_placement import least_latency
from tests.support.storage_systems import FAST_DEVICE, SLOW_DEVICE, simulate, two_devices
from tests.support.storage_traces import READ, WRITE, trace_of, trace_of_requests

pytestmark = pytest.mark.slow


def belady(trace, min_uses=1):
    return Belady(future_of(trace), min_uses=min_uses)


def latencies_under_belady(trace, min_uses=1):
    """Return the latency of each request, if the fast device holds half of the pages."""
    return simulate(trace, two_devices(0.5), belady(trace, min_uses)).latency.tolist()


def test_the_future_holds_the_next_access_of_every_page():
    future = future_of(trace_of([0, 1, 0], n_pages=[2, 1, 2]))  # accesses the pages 0 1 | 1 | 0 1

    assert future.first_access.tolist() == [0, 2, 3, 5]
    assert future.next_access.tolist() == [3, 2, 4, 5, 5]
    assert future.request.tolist() == [0, 0, 1, 2, 2, 3]


def test_only_uses_within_the_maximum_distance_count():
    future = future_of(trace_of([0, 0, 1, 1, 0, 0]))

    assert count_later_uses(future, max_distance=9).tolist() == [3, 2, 1, 0, 1, 0]
    assert count_later_uses(future, max_distance=2).tolist() == [1, 0, 1, 0, 1, 0]  # page 0 has a gap of 3


def test_a_page_that_is_used_sooner_replaces_one_that_is_used_later():
    assert latencies_under_belady(trace_of([0, 0, 1, 1, 0])) == [
        100 + 20,  # page 0 is admitted
        10,
        100 + 20 + 10 + 300,  # page 1 is admitted, and page 0 is evicted
        10,
        100,  # page 0 is not used again, so it is not admitted
    ]


def test_a_page_with_too_few_uses_is_not_admitted():
    assert latencies_under_belady(trace_of([0, 0, 0, 1, 1, 0]), min_uses=2) == [120, 10, 10, 100, 100, 10]


def test_a_read_admits_only_the_pages_that_are_used_soonest():
    trace = trace_of_requests([(0, 4, READ), (2, 2, READ), (0, 2, READ)])

    assert latencies_under_belady(trace) == [
        (100 + 3 * 5) + (20 + 2),  # pages 2 and 3 are admitted in one I/O
        10 + 1,
        100 + 5,
    ]


def test_a_page_that_is_evicted_by_its_own_request_is_not_read_again():
    assert latencies_under_belady(trace_of([0, 0, 1, 0], n_pages=[1, 2, 1, 1])) == [
        100 + 20,  # page 0 is admitted
        100 + 300 + 20,  # both devices read at once; then page 0 is written down, and page 1 up
        10,
        100,
    ]


def test_written_pages_go_straight_to_their_devices():
    trace = trace_of_requests([(0, 4, WRITE), (2, 2, READ), (0, 2, READ)])

    assert latencies_under_belady(trace) == [
        300 + 7,  # for pages 0 and 1, while the fast device writes pages 2 and 3
        10 + 1,
        100 + 5,
    ]


@settings(max_examples=60)
@given(
    requests=st.lists(st.tuples(st.integers(0, 3), st.booleans()), min_size=1, max_size=9),
    capacity=st.integers(1, 3),
    is_charged=st.booleans(),
    min_uses=st.integers(1, 2),
)
def test_belady_never_beats_exhaustive_search_and_equals_it_on_free_reads(requests, capacity, is_charged, min_uses):
    pages, is_write = zip(*requests, strict=True)
    trace = trace_of(pages, is_write=is_write)
    system = two_devices(min(capacity / trace.n_pages, 1.0), "charged" if is_charged else "free")

    simulation = simulate(trace, system, belady(trace, min_uses))
    optimum = least_latency(requests, int(simulation.compiled_system.capacity[0]), FAST_DEVICE, SLOW_DEVICE, is_charged)

    assert simulation.state.latency[0] >= optimum
    if not is_charged and min_uses == 1 and not any(is_write):
        assert simulation.state.latency[0] == optimum


@settings(max_examples=30)
@given(
    requests=st.lists(st.tuples(st.integers(0, 9), st.integers(1, 5), st.booleans()), min_size=1, max_size=30),
    shares=st.sampled_from([(0.3,), (0.5,), (1.0,), (0.2, 0.4)]),
)
def test_the_state_stays_consistent_on_any_trace(requests, shares):
    trace = trace_of_requests(requests)
    system = System((FAST_DEVICE, *[SLOW_DEVICE] * len(shares)), shares)

    simulation = simulate(trace, system, belady(trace))

    assert (simulation.latency > 0).all()


def test_tuning_does_not_make_belady_slower():
    trace = trace_of(np.random.default_rng(5).zipf(1.3, 400) % 40)
    system = two_devices(0.1)

    tuned = simulate(trace, system, tuned_belady(trace, system, 0))
    untuned = simulate(trace, system, belady(trace))

    assert tuned.state.latency[0] <= untuned.state.latency[0]


def test_belady_refuses_a_simulation_that_has_already_begun():
    trace = trace_of([0] * 4)
    simulation = Simulation(trace, two_devices(1.0))
    simulation.run(belady(trace), 2)

    with pytest.raises(ValueError, match="first request"):
        simulation.run(belady(trace))


def test_belady_refuses_the_future_of_another_trace():
    simulation = Simulation(trace_of([0] * 4), two_devices(1.0))

    with pytest.raises(ValueError, match="3 requests"):
        simulation.run(belady(trace_of([0] * 3)))
