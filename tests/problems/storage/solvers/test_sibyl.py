"""Sibyl's features, actions and rewards match the reference, and it learns which device is better."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.problems.storage.simulator.serving import serve
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import empty_state, reset_state
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.sibyl import PUBLISHED_PARAMS, Sibyl
from tests.reference.sibyl_reference import SlowSibyl, reward
from tests.support.storage_systems import simulate
from tests.support.storage_traces import trace_of

H_READ_US = 10.0
PUBLISHED_GAMMA = 0.9

# The published settings learn too slowly for these short traces.
FAST_LEARNING = replace(PUBLISHED_PARAMS, learning_rate=3e-3, epsilon=0.05)
N_LEARNING_REQUESTS = 20_000
N_MEASURED_REQUESTS = 5_000


def uniform_trace(n_requests, n_addresses):
    """Return reads and writes of one to four pages, at random addresses."""
    rng = np.random.default_rng(0)
    first_pages = rng.integers(0, n_addresses, n_requests)
    return trace_of(first_pages, rng.integers(1, 5, n_requests), rng.random(n_requests) < 0.5)


def summary_after_learning(fast_share, seed):
    """Let Sibyl serve reads that cycle through 1,000 pages, and return the summary of the last ones."""
    trace = trace_of(np.arange(N_LEARNING_REQUESTS + N_MEASURED_REQUESTS) % 1000)
    system = System.from_names("H&M", shares=(fast_share,))
    simulation = Simulation(trace, system, seed)
    sibyl = Sibyl(trace, system, seed, FAST_LEARNING)

    simulation.run(sibyl, N_LEARNING_REQUESTS)
    simulation.measure_from_here()
    simulation.run(sibyl)
    return simulation.summary()


@pytest.mark.parametrize("accounting", ["charged", "free", "free_evictions"])
def test_the_stored_transitions_match_the_reference(accounting):
    trace = uniform_trace(n_requests=400, n_addresses=40)  # ends before the first training period does
    system = System.from_names("H&M&L_SSD", shares=(0.1, 0.3), accounting=accounting)
    sibyl = Sibyl(trace, system, seed=3, params=replace(PUBLISHED_PARAMS, epsilon=0.0))
    simulate(trace, system, sibyl)

    buffer = sibyl.state.buffer
    q_net = sibyl.state.q_net
    reference = SlowSibyl(q_net.network.sizes, q_net.network.acting_weights, q_net.n_bins)

    compiled_system = system.compile(trace)
    state = empty_state(n_rows=1, n_pages=trace.n_pages, n_devices=len(system.devices))
    reset_state(compiled_system, state, 0, 0)

    for index in range(len(trace)):
        bins = reference.observe(trace.requests, index, compiled_system.capacity, state.alloc.bin_of[0])
        assert buffer.obs[index].tolist() == bins
        if index > 0:
            assert buffer.next_obs[index - 1].tolist() == bins

        action = buffer.action[index]
        values = reference.values(bins)
        assert values[action] == pytest.approx(values.max(), abs=1e-9)

        latency_us = serve(trace.requests, compiled_system, state, 0, action)
        has_evicted = state.last_evictions[0] > 0
        expected_reward = reward(latency_us, has_evicted, state.last_eviction_us[0], H_READ_US, PUBLISHED_GAMMA)
        assert buffer.reward[index] == pytest.approx(expected_reward)


@pytest.mark.parametrize("seed", range(3))
def test_sibyl_learns_not_to_promote_pages_that_are_evicted_before_their_next_use(seed):
    """A promotion adds a write and an eviction to the read. Exploration alone promotes 2.5% of the requests."""
    summary = summary_after_learning(fast_share=0.01, seed=seed)

    assert summary.promoted / N_MEASURED_REQUESTS < 0.1


@pytest.mark.parametrize("seed", range(3))
def test_sibyl_learns_to_use_a_fast_device_that_holds_every_page(seed):
    """A promoted page is read in 10 us instead of 37, and is never evicted."""
    summary = summary_after_learning(fast_share=1.0, seed=seed)

    assert summary.on_fastest > 0.8


def test_the_seed_determines_the_latencies():
    trace = uniform_trace(n_requests=5000, n_addresses=300)
    system = System.from_names("H&M")

    def latencies(seed):
        return simulate(trace, system, Sibyl(trace, system, seed)).latency

    assert np.array_equal(latencies(seed=1), latencies(seed=1))
    assert not np.array_equal(latencies(seed=1), latencies(seed=2))


def test_pausing_a_simulation_does_not_change_its_latencies():
    trace = uniform_trace(n_requests=5000, n_addresses=300)
    system = System.from_names("H&M")
    uninterrupted = simulate(trace, system, Sibyl(trace, system, seed=1))

    paused = Simulation(trace, system)
    sibyl = Sibyl(trace, system, seed=1)
    paused.run(sibyl, 1700)
    paused.run(sibyl)

    assert np.array_equal(paused.latency, uninterrupted.latency)
