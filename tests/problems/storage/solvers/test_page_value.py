"""`page_value` cannot see the future, learns as its slow twin does, and gains from what it learns."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.jit.random import make_rng
from allocenv.problems.storage.instances.sets import replay_of, with_other_future
from allocenv.problems.storage.simulator.history import history_of
from allocenv.problems.storage.simulator.prefetch import with_room_to_prefetch
from allocenv.problems.storage.simulator.simulation import Simulation, measure_second_half
from allocenv.problems.storage.simulator.system import ACCOUNTING, System
from allocenv.problems.storage.solvers.page_value.agent import PageValue, default_settings
from allocenv.problems.storage.solvers.page_value.extent_reads import (
    OUTCOME_DELAY,
    learn_reads,
    new_read_forecast,
    record_read,
)
from allocenv.problems.storage.solvers.page_value.page_uses import learn_uses
from tests.reference.page_value_reference import SlowReadForecast, SlowUseForecast
from tests.support.storage_systems import simulate
from tests.support.storage_traces import random_trace, trace_of

N_REQUESTS = 900  # enough for the first extents to get their labels
N_STEPS = 3
IDLE_SYSTEM = System.from_names("H,M", loop="open", accounting="background")

seeds = st.integers(0, 2**32)
systems = st.builds(
    System.from_names,
    devices=st.sampled_from(("H,M", "H,L", "H,M,L_SSD", "H,M,L_SSD,L")),
    loop=st.sampled_from(("open", "closed")),
    accounting=st.sampled_from(ACCOUNTING),
    wear_price=st.sampled_from((0.0, 2.0)),
)


def spread_trace(rng):
    """Return a random trace in which some pages are used again soon, and others never."""
    return with_room_to_prefetch(random_trace(N_REQUESTS, rng, n_addresses=3000))


def untrained(trace, system):
    """Return an agent whose networks never change."""
    return PageValue(trace, system, settings=replace(default_settings(system), learning_rate=0.0))


def served_without_learning(trace, network_name, rng):
    """Return the state of an agent that has served the trace, with random weights and a new optimiser in a network."""
    agent = untrained(trace, IDLE_SYSTEM)
    simulate(trace, IDLE_SYSTEM, agent)

    network = agent.networks[network_name]
    network.training_weights[:] = 0.15 * rng.standard_normal(network.training_weights.size)
    for optimiser_state in (network.first_moment, network.second_moment, network.n_steps):
        optimiser_state[:] = 0
    return agent.state


def learned_over_untrained(trace, system):
    agents = (PageValue(trace, system), untrained(trace, system))
    learned_us, untrained_us = (measure_second_half(trace, system, agent).mean for agent in agents)
    return learned_us / untrained_us


@pytest.mark.slow
@settings(max_examples=40)
@given(system=systems, first_changed=st.integers(1, N_REQUESTS - 100), seed=seeds)
def test_changing_later_requests_changes_no_earlier_latency(system, first_changed, seed):
    rng = np.random.default_rng(seed)
    replay = replay_of(random_trace(N_REQUESTS, rng, n_addresses=3000))
    other_replay = with_other_future(replay, rng, first_changed)

    traces = [with_room_to_prefetch(window.trace) for window in (replay, other_replay)]
    latencies, other_latencies = (simulate(trace, system, PageValue(trace, system)).latency for trace in traces)

    np.testing.assert_array_equal(latencies[:first_changed], other_latencies[:first_changed])
    assert not np.array_equal(latencies, other_latencies)


@pytest.mark.slow
@settings(max_examples=10)
@given(seed=seeds)
def test_the_forecast_of_uses_learns_as_the_reference_does(seed):
    rng = np.random.default_rng(seed)
    trace = spread_trace(rng)
    agent = served_without_learning(trace, "page_uses", rng)
    params = default_settings(IDLE_SYSTEM)

    capacity = IDLE_SYSTEM.compile(trace).capacity[0]
    twin = SlowUseForecast(agent.uses.network, trace.requests, agent.uses.features, capacity, params)
    now = N_REQUESTS - 1

    for step in range(N_STEPS):
        loss = learn_uses(
            trace.requests, agent.history, agent.uses, now, params.learning_rate, params.batch_size, make_rng(step)
        )

        assert loss == pytest.approx(twin.learn(now, make_rng(step)))
        assert agent.uses.network.training_weights == pytest.approx(twin.network.weights.tolist(), abs=1e-6)


@pytest.mark.slow
@settings(max_examples=10)
@given(seed=seeds)
def test_the_forecast_of_reads_learns_as_the_reference_does(seed):
    rng = np.random.default_rng(seed)
    trace = spread_trace(rng)
    forecast = served_without_learning(trace, "extent_reads", rng).reads
    capacity = IDLE_SYSTEM.compile(trace).capacity[0]
    params = default_settings(IDLE_SYSTEM)

    examples = list(zip(forecast.features, forecast.page, forecast.request, strict=True))[: forecast.n_added[0]]
    twin = SlowReadForecast(forecast.network, trace.requests, examples, capacity, params)

    for step in range(N_STEPS):
        loss = learn_reads(forecast, params.learning_rate, params.batch_size, make_rng(step))

        assert loss == pytest.approx(twin.learn(N_REQUESTS - 1, make_rng(step)))
        assert forecast.network.training_weights == pytest.approx(twin.network.weights.tolist(), abs=1e-6)


def test_it_learns_to_keep_the_pages_that_are_read_again():
    """Half of the reads go to 100 hot pages, and the others to pages that are never used again."""
    rng = np.random.default_rng(0)
    n_requests = 8000
    is_hot = rng.random(n_requests) < 0.5
    trace = trace_of(10 * np.where(is_hot, rng.integers(100, size=n_requests), 100 + np.arange(n_requests)))

    # At best, every second read takes 10 us instead of 37, which is 0.64 of the time.
    assert learned_over_untrained(trace, System.from_names("H,M")) < 0.67


def test_it_learns_not_to_wear_the_fast_device_with_extents_that_are_never_read():
    pages = 1000 * np.random.default_rng(0).permutation(6000)
    trace = with_room_to_prefetch(trace_of(pages, time_us=5000 * np.arange(len(pages))))

    system = System.from_names("H,L_SSD", loop="open", accounting="background", wear_price=0.5)
    learned, unlearned = (
        measure_second_half(trace, system, agent).promoted
        for agent in (PageValue(trace, system), untrained(trace, system))
    )

    assert learned < 0.05 * unlearned


def test_it_does_not_prefetch_what_a_small_device_evicts_before_it_is_read():
    """Reads are random, so nearly every page is read within 500 requests, but only a tenth of them fit."""
    pages = 2 * np.random.default_rng(0).integers(500, size=4000)
    trace = with_room_to_prefetch(trace_of(pages, n_pages=2, time_us=5000 * np.arange(len(pages))))
    system = replace(IDLE_SYSTEM, wear_price=2.0)

    summary = measure_second_half(trace, system, PageValue(trace, system))

    assert summary.promoted < 0.5 * summary.requests


@pytest.mark.parametrize(("capacity", "is_labelled_as_read"), [(10_000, True), (100, False)])
def test_a_read_counts_only_while_the_prefetched_page_would_still_be_there(capacity, is_labelled_as_read):
    """Request 0 suggests page 200, which request 200 reads."""
    trace = trace_of(np.arange(OUTCOME_DELAY + 1))
    history = history_of(trace.requests, System.from_names("H,M").compile(trace))
    history.clock[:] = np.arange(len(trace)) / capacity

    forecast = new_read_forecast(trace.n_pages, np.random.default_rng(0))
    forecast.page[0] = 200
    forecast.n_added[0] = 1
    for request in range(1, len(trace)):
        record_read(trace.requests, history, forecast, request)

    assert forecast.n_labelled[0] == 1
    assert forecast.was_read[0] == is_labelled_as_read


def test_it_learns_to_read_a_slow_scan_ahead_even_if_wear_is_expensive():
    trace = with_room_to_prefetch(trace_of(np.arange(6000), time_us=5000 * np.arange(6000)))

    assert learned_over_untrained(trace, replace(IDLE_SYSTEM, wear_price=2.0)) < 0.4


def test_pausing_a_simulation_does_not_change_its_latencies():
    trace = spread_trace(np.random.default_rng(0))
    uninterrupted = simulate(trace, IDLE_SYSTEM, PageValue(trace, IDLE_SYSTEM))

    paused = Simulation(trace, IDLE_SYSTEM)
    agent = PageValue(trace, IDLE_SYSTEM)
    paused.run(agent, 613)
    paused.run(agent)

    np.testing.assert_array_equal(paused.latency, uninterrupted.latency)


def test_a_trace_without_room_to_prefetch_is_refused():
    with pytest.raises(ValueError, match="sees the future"):
        PageValue(random_trace(100, np.random.default_rng(0)), IDLE_SYSTEM)
