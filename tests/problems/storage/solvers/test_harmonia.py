"""Harmonia: when its two agents act, which pages are candidates for migration, and the reward of a batch."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.jit.random import make_rng
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.binned_features import harmonia_bin_counts
from allocenv.problems.storage.solvers.harmonia import MIGRATION_PARAMS, PLACEMENT_PARAMS, Harmonia
from allocenv.problems.storage.solvers.q_learning import dqn_step, new_q_network, update_acting_weights
from allocenv.problems.storage.solvers.replay_buffer import empty_buffer
from tests.support.storage_systems import simulate
from tests.support.storage_traces import READ, WRITE, trace_of

FAST = 0
SLOW = 1
N_DEVICES = 2
NEVER_BIN = 63

H_READ_US = 10
H_WRITE_US = 10
M_READ_US = 37
BATCH_PERIOD = 50  # the number of requests between two batches of migrations

# The published settings learn too slowly for these short traces.
FAST_LEARNING = replace(PLACEMENT_PARAMS, learning_rate=1e-2, epsilon=0.05)


def prefer_device(q_net, device):
    """Set a network's weights so that it always chooses the device."""
    weights = q_net.network.training_weights
    weights[:] = 0.0
    output_biases = weights[-N_DEVICES:]
    output_biases[device] = 1.0
    update_acting_weights(q_net)


def fixed_harmonia(trace, system, place_on, migrate_to):
    """Return a Harmonia that does not explore, and whose agents each always choose one device."""
    harmonia = Harmonia(
        trace,
        system,
        placement=replace(PLACEMENT_PARAMS, epsilon=0.0),
        migration=replace(MIGRATION_PARAMS, epsilon=0.0),
    )
    prefer_device(harmonia.state.placement.q_net, place_on)
    prefer_device(harmonia.state.migration.q_net, migrate_to)
    return harmonia


def last_candidates(harmonia):
    migration = harmonia.state.migration
    return migration.candidates[: migration.n_candidates[0]].tolist()


def test_the_placement_agent_decides_only_on_writes():
    trace = trace_of([0, 0, 0, 1], is_write=[READ, READ, WRITE, WRITE])
    system = System.from_names("H&M")
    harmonia = Harmonia(trace, system)

    simulate(trace, system, harmonia)

    buffer = harmonia.state.placement.buffer
    assert buffer.n_added[0] == 2
    assert buffer.obs[:2, :4].tolist() == [  # is_write, size, interval, access count
        [1, 0, 1, 2],
        [1, 0, NEVER_BIN, 0],
    ]


@pytest.mark.parametrize("seed", range(8))
def test_whatever_its_first_weights_it_tries_the_fast_device(seed):
    trace = trace_of(100 * np.arange(4000), is_write=True, time_us=5000 * np.arange(4000))
    system = System.from_names("H&M", loop="open", accounting="background")

    simulation = simulate(trace, system, Harmonia(trace, system, seed))

    assert simulation.summary().mean < 1.5 * H_WRITE_US  # a write to M takes 37 us


def test_a_batch_holds_the_coldest_fast_pages_and_the_hottest_slow_ones():
    """The fast device holds six pages. The writes leave pages 4 to 9 on it, which are then read in that order."""
    writes = [*range(10)]
    reads = [*range(8), *[8] * 12, *[9] * 20]
    trace = trace_of(writes + reads, is_write=[WRITE] * len(writes) + [READ] * len(reads))
    system = System.from_names("H&M", shares=(0.6,))
    harmonia = fixed_harmonia(trace, system, place_on=FAST, migrate_to=SLOW)

    simulation = simulate(trace, system, harmonia)

    cold_pages = [4, 5, 6, 7, 8]
    hot_pages = [3, 2, 1, 0]  # of equal counts, the latest comes first
    assert last_candidates(harmonia) == cold_pages + hot_pages
    assert np.flatnonzero(simulation.state.alloc.bin_of[0] == FAST).tolist() == [9]


def test_hot_candidates_are_ordered_by_access_count_and_then_by_recency():
    """Page 3 is read five times, page 1 three times, and the others once. The empty fast device has no cold pages."""
    trace = trace_of([3, 1, 0, 2, 3, 1, 3, 4, 3, 1, 3, *range(5, 44)])
    system = System.from_names("H&M")
    harmonia = fixed_harmonia(trace, system, place_on=SLOW, migrate_to=SLOW)

    simulate(trace, system, harmonia)

    assert last_candidates(harmonia) == [3, 1, 43, 42, 41, 40, 39, 38, 37, 36]


def test_a_batch_is_rewarded_for_the_following_latencies_less_a_penalty():
    """One page is read again and again. The first batch promotes it, and is rewarded when the second one begins."""
    trace = trace_of([0] * (2 * BATCH_PERIOD + 1))
    system = System.from_names("H&M", shares=(1.0,))
    harmonia = fixed_harmonia(trace, system, place_on=SLOW, migrate_to=FAST)

    simulate(trace, system, harmonia)

    fast_only_us = BATCH_PERIOD * H_READ_US
    latency_us = fast_only_us + M_READ_US + H_WRITE_US
    access_interval = 1
    migration_interval = BATCH_PERIOD + 1  # the page has never moved before
    reward = fast_only_us / latency_us - 1 / (access_interval + migration_interval)

    buffer = harmonia.state.migration.buffer
    assert buffer.n_added[0] == 1
    assert buffer.action[0] == FAST
    assert buffer.reward[0] == pytest.approx((1 - MIGRATION_PARAMS.gamma) * reward)
    assert buffer.obs[0].tolist() == [0, 0, 1, 18, 7, SLOW, NEVER_BIN]  # 18 is the bin of 48 to 55 accesses


def test_with_gamma_zero_q_learning_fits_the_reward_of_each_action():
    gamma = 0.0
    learning_rate = 1e-2
    batch_size = 32

    buffer = empty_buffer(capacity=100, n_features=7)
    buffer.action[:] = np.arange(100) % N_DEVICES
    buffer.reward[:] = np.where(buffer.action == FAST, 0.2, 0.6)
    buffer.n_added[0] = 100

    q_net = new_q_network(harmonia_bin_counts(N_DEVICES), (10,), N_DEVICES, np.random.default_rng(0))
    rng = make_rng(0)
    losses = [dqn_step(q_net, buffer, gamma, learning_rate, batch_size, rng) for _ in range(500)]

    assert losses[-1] < 1e-5 < losses[0]


@pytest.mark.parametrize("seed", range(3))
def test_harmonia_learns_to_write_to_a_fast_device_that_holds_every_page(seed):
    trace = trace_of(np.arange(25_000) % 1000, is_write=True)
    system = System.from_names("H&M", shares=(1.0,), accounting="free")
    simulation = Simulation(trace, system, seed)
    harmonia = Harmonia(trace, system, seed, FAST_LEARNING)

    simulation.run(harmonia, 20_000)
    simulation.measure_from_here()
    simulation.run(harmonia)

    assert simulation.summary().mean < 2 * H_WRITE_US  # a write to M takes 37 us


@pytest.mark.parametrize("devices", ["H&M", "H&M&L_SSD&L"])
def test_pausing_a_simulation_does_not_change_its_latencies(devices):
    rng = np.random.default_rng(0)
    trace = trace_of(rng.integers(0, 300, 5000), is_write=rng.random(5000) < 0.5)
    system = System.from_names(devices)
    uninterrupted = simulate(trace, system, Harmonia(trace, system, seed=1))

    paused = Simulation(trace, system)
    harmonia = Harmonia(trace, system, seed=1)
    paused.run(harmonia, 1733)
    paused.run(harmonia)

    assert np.array_equal(paused.latency, uninterrupted.latency)


@pytest.mark.parametrize(("gap_us", "migrates"), [(1, False), (10_000, True)])
def test_in_an_open_loop_harmonia_migrates_only_in_idle_time(gap_us, migrates):
    trace = trace_of(np.arange(600) % 200, time_us=gap_us * np.arange(600))
    system = System.from_names("H&M", loop="open", accounting="background")

    simulation = simulate(trace, system, Harmonia(trace, system, migration=replace(MIGRATION_PARAMS, epsilon=1.0)))

    assert (simulation.state.n_migrated[0] > 0) == migrates
