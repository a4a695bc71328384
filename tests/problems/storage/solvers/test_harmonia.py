"""Harmonia: who decides what, which pages are candidates, what a batch earns."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.resource_state import check
from allocenv.jit.random import make_rng
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.problems.storage.solvers.binned_features import harmonia_bin_counts
from allocenv.problems.storage.solvers.harmonia import MIGRATION_PARAMS, PLACEMENT_PARAMS, Harmonia
from allocenv.problems.storage.solvers.q_learning import dqn_step, new_q_network, update_acting_weights
from allocenv.problems.storage.solvers.replay_buffer import empty_buffer
from tests.support import storage_traces

EAGER = replace(PLACEMENT_PARAMS, learning_rate=1e-2, epsilon=0.05)  # than published: the toys are short


def trace_of(pages, write):
    pages = np.asarray(pages)
    write = np.full(len(pages), write) if isinstance(write, bool) else np.array(write)
    return Trace.from_bytes("toy", None, pages * 4096, np.full(len(pages), 4096), write)


def test_the_placement_agent_decides_on_writes_and_first_touches_only():
    # page 0: first touch, read, write; page 1: first touch (a write)
    trace, system = trace_of([0, 0, 0, 1], [False, False, True, True]), System.from_names("H&M")
    harmonia = Harmonia(trace, system)
    Simulation(trace, system).run(harmonia)
    buffer = harmonia.state.placement.buffer
    assert buffer.n_added[0] == 3
    # write, size, interval, count: the third request comes 1 after the second, its page has 2 accesses
    assert buffer.obs[:3, :4].tolist() == [[0, 0, 63, 0], [1, 0, 1, 2], [1, 0, 63, 0]]


def always(q_net, device):
    """Let an agent want the same device for everything."""
    q_net.network.training_weights[:] = 0.0
    q_net.network.training_weights[device - 2] = 1.0  # the last weights are the biases of the two devices
    update_acting_weights(q_net)


def frozen(trace, system, place, migrate):
    """Both agents want one device each."""
    harmonia = Harmonia(
        trace, system, 0, replace(PLACEMENT_PARAMS, epsilon=0.0), replace(MIGRATION_PARAMS, epsilon=0.0)
    )
    always(harmonia.state.placement.q_net, place)
    always(harmonia.state.migration.q_net, migrate)
    return harmonia


def test_a_batch_holds_the_coldest_of_the_fastest_and_the_most_accessed_of_the_slow():
    # 8 of 10 pages are written, then read, then 8 and 9 read often: 50 requests, then a batch. Writes and first touches
    # go to the fastest device, where 6 pages fit: the writes leave 2..7, then 8 drives out 2, and 9 drives out 3.
    trace = trace_of([*range(8), *range(8), *[8] * 14, *[9] * 20], [True] * 8 + [False] * 42)
    system = System.from_names("H&M", shares=(0.6,))
    harmonia, run = frozen(trace, system, place=0, migrate=1), Simulation(trace, system)
    run.run(harmonia)
    batch = harmonia.state.migration
    # cold: 5 of 4..9; hot: 0, 1 (queued again by their reads) and 2, 3, of equal counts those queued last
    assert batch.candidates[: batch.n_candidates[0]].tolist() == [4, 5, 6, 7, 8, 1, 0, 3, 2]
    assert np.flatnonzero(run.state.alloc.bin_of[0] == 0).tolist() == [9]
    check(run.state.alloc, 0)


def test_hot_candidates_come_in_order_of_accesses():
    # all stays on the slow device; accesses: page 3 five times, page 1 three times, the others once
    pages = [3, 1, 0, 2, 3, 1, 3, 4, 3, 1, 3, *range(5, 44)]
    trace, system = trace_of(pages, False), System.from_names("H&M")
    harmonia = frozen(trace, system, place=1, migrate=1)
    Simulation(trace, system).run(harmonia)
    batch = harmonia.state.migration
    # the fastest device is empty, so no cold ones; of equal ones the latest
    assert batch.candidates[: batch.n_candidates[0]].tolist() == [3, 1, 43, 42, 41, 40, 39, 38, 37, 36]


def test_a_batch_earns_the_latencies_that_follow_it_less_a_penalty():
    # one page is read 101 times, first from the slow device (37 us); the first batch moves it up for 37 + 10 us
    trace, system = trace_of([0] * 101, False), System.from_names("H&M", shares=(1.0,))
    harmonia = frozen(trace, system, place=1, migrate=0)
    Simulation(trace, system).run(harmonia)
    buffer = harmonia.state.migration.buffer
    # 50 reads at 10 us and the charge of 47; the page was accessed 1 request ago and never moved (50 requests + 1)
    earned = 10 * 50 / (50 * 10 + 47) - 1 / (1 + 51)
    assert buffer.n_added[0] == 1
    assert buffer.action[0] == 0
    assert buffer.reward[0] == pytest.approx((1 - MIGRATION_PARAMS.gamma) * earned)
    # 50 accesses: 50 = 6 * 2**3 and a rest, bin 4 * 3 + 6
    assert buffer.obs[0].tolist() == [0, 0, 1, 18, 7, 1, 63]


def test_q_learning_reaches_the_reward_of_each_action():
    q_net = new_q_network(harmonia_bin_counts(2), (10,), 2, np.random.default_rng(0))
    buffer = empty_buffer(100, 7)
    buffer.action[:] = np.arange(100) % 2
    buffer.reward[:] = np.where(buffer.action == 0, 0.2, 0.6)
    buffer.n_added[0] = 100
    random = make_rng(0)
    losses = [dqn_step(q_net, buffer, 0.0, 1e-2, 32, random) for _ in range(500)]
    assert losses[-1] < 1e-5 < losses[0]


@pytest.mark.parametrize("seed", range(3))
def test_it_learns_to_write_to_a_fast_device_that_holds_all(seed):
    trace, system = trace_of(np.arange(25_000) % 1000, True), System.from_names("H&M", shares=(1.0,), accounting="free")
    run, harmonia = Simulation(trace, system, seed), Harmonia(trace, system, seed, EAGER)
    run.run(harmonia, 20_000)
    run.measure_from_here()
    run.run(harmonia)
    assert run.summary().mean < 20  # 10 us on the fastest device, 37 on the other


def test_the_seed_decides_everything_and_chunks_nothing():
    rng = np.random.default_rng(0)
    trace = trace_of(rng.integers(0, 300, 5000), rng.random(5000) < 0.5)
    for system in (System.from_names("H&M"), System.from_names("H&M&L_SSD&L")):
        whole, parts = Simulation(trace, system), Simulation(trace, system)
        whole.run(Harmonia(trace, system, 1))
        agent = Harmonia(trace, system, 1)
        parts.run(agent, 1733)
        parts.run(agent)
        assert np.array_equal(whole.latency, parts.latency)
        check(whole.state.alloc, 0)


@pytest.mark.parametrize(("gap_us", "migrates"), [(1, False), (10_000, True)])
def test_in_an_open_loop_it_migrates_only_in_idle_time(gap_us, migrates):
    trace = storage_traces.trace_of(np.arange(600) % 200, time_us=gap_us * np.arange(600))
    system = System.from_names("H&M", loop="open", accounting="background")
    run = Simulation(trace, system)
    run.run(Harmonia(trace, system, migration=replace(MIGRATION_PARAMS, epsilon=1.0)))

    assert (run.state.n_migrated[0] > 0) == migrates
