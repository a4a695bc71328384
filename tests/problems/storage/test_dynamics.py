"""The kernels agree with the reference implementation on random traces, systems, targets and migrations."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.devices import DEVICES, Device
from allocenv.problems.storage.simulator.serving import STAY, migrate, serve
from allocenv.problems.storage.simulator.simulation import Simulation, measure_second_half
from allocenv.problems.storage.simulator.state import current_time, empty_state, reset_state
from allocenv.problems.storage.simulator.system import ACCOUNTING, System
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.solvers.heuristics import FixedTarget
from tests.reference.storage_reference import CHARGE_MOVES
from tests.support.storage_systems import FAST_DEVICE, SLOW_DEVICE, simulate, two_devices
from tests.support.storage_traces import slow_twin, trace_of

# The small devices hold about 1,000 pages, so that the distance of a seek matters.
SMALL_SSD = Device("small", read_us=20, write_us=30, read_page_us=3, write_page_us=4, gigabytes=0.0041)
SMALL_DISK = replace(DEVICES["L"], gigabytes=0.004)
DEVICE_CHOICES = (DEVICES["H"], DEVICES["M"], SMALL_SSD, DEVICES["L_SSD"], SMALL_DISK)

REGION_PAGES = 15
MIGRATION_PROBABILITY = 0.3
NORMAL_P99 = 2.3263  # the 99th percentile of the standard normal distribution


@kernel
def serve_next(requests, system, state, target):
    return serve(requests, system, state, 0, target)


@kernel
def migrate_now(requests, system, state, page, target):
    migrate(requests, system, state, 0, page, target, current_time(system, state, 0))


@st.composite
def systems(draw):
    devices = tuple(draw(st.lists(st.sampled_from(DEVICE_CHOICES), min_size=2, max_size=4)))
    shares = tuple(draw(st.sampled_from((0.05, 0.1, 0.3, 0.6))) for _ in devices[1:])
    accounting = draw(st.sampled_from(ACCOUNTING))
    return System(devices, shares, accounting=accounting, loop=draw(st.sampled_from(("open", "closed"))))


@st.composite
def traces(draw):
    """Draw up to 60 requests in three separate regions, so that consecutive pages are not always adjacent."""
    n_requests = draw(st.integers(1, 60))
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))

    region, offset = np.divmod(rng.integers(0, 40, n_requests), REGION_PAGES)
    first_pages = (REGION_PAGES + 100) * region + offset
    n_pages = np.minimum(rng.integers(1, 7, n_requests), REGION_PAGES - offset)

    max_gap_ns = draw(st.sampled_from((1, 200_000, 30_000_000)))
    time_ns = np.cumsum(rng.integers(0, max_gap_ns, n_requests))
    is_write = rng.random(n_requests) < 0.5
    return Trace.from_bytes("random", time_ns, first_pages * PAGE_BYTES, n_pages * PAGE_BYTES, is_write)


def assert_same_state(state, twin):
    resource_state.check(state.alloc, 0)
    assert state.alloc.bin_of[0].tolist() == [twin.device_of(page) for page in range(len(twin.address))]
    for index, device in enumerate(twin.devices):
        assert resource_state._linked_items(state.alloc, 0, index) == device.pages  # in order of recency

    assert state.free_at[0] == pytest.approx([device.free_at for device in twin.devices])
    assert state.finish_time[0] == pytest.approx(twin.finish_time)

    assert state.pages_written[0].tolist() == [device.written for device in twin.devices]
    assert state.n_promoted[0] == twin.promoted
    assert state.n_demoted[0] == twin.demoted
    assert state.n_migrated[0] == twin.migrated


def serve_in_place(trace, system, n_requests, seed=0):
    simulation = Simulation(trace, system, seed)
    simulation.run(FixedTarget(STAY), n_requests)
    return simulation


def noisy_reads(sigma, seed):
    """Simulate random reads of single pages from M, whose service times get lognormal noise."""
    trace = trace_of(np.random.default_rng(0).integers(0, 1000, 40_000))
    system = System((DEVICES["H"], replace(DEVICES["M"], read_sigma=sigma)), (0.1,))
    return serve_in_place(trace, system, len(trace), seed)


@settings(max_examples=150)
@given(system=systems(), trace=traces(), seed=st.integers(0, 2**32))
def test_random_requests_and_migrations_match_the_reference(system, trace, seed):
    n_devices = len(system.devices)
    are_migrations_charged = system.accounting in CHARGE_MOVES and system.loop == "closed"

    compiled_system = system.compile(trace)
    state = empty_state(1, trace.n_pages, n_devices)
    reset_state(compiled_system, state, 0, 0)
    twin = slow_twin(trace, system)

    rng = np.random.default_rng(seed)
    total_latency = 0.0
    for _ in range(len(trace)):
        target = int(rng.integers(STAY, n_devices))
        latency = twin.serve(target)
        total_latency += latency
        assert serve_next(trace.requests, compiled_system, state, target) == pytest.approx(latency)
        assert state.last_evictions[0] == twin.evictions

        if rng.random() < MIGRATION_PROBABILITY:
            page = int(rng.integers(trace.n_pages))
            target = int(rng.integers(n_devices))
            assert state.alloc.bin_of[0, page] == twin.device_of(page)

            if twin.device_of(page) != target:
                migrate_now(trace.requests, compiled_system, state, page, target)
                move_time = twin.migrate(page, target)
                total_latency += move_time if are_migrations_charged else 0.0

        assert_same_state(state, twin)

    assert state.latency[0] == pytest.approx(total_latency)
    assert state.accesses[0].tolist() == [twin.accesses.get(page, 0) for page in range(trace.n_pages)]
    assert state.last_access[0].tolist() == [twin.last_access.get(page, -1) for page in range(trace.n_pages)]


@pytest.mark.parametrize("accounting", ["charged", "background"])
@pytest.mark.parametrize("devices", ["H,L", "H,M,L"])
def test_a_flood_of_writes_cannot_hide_in_a_queue_of_evictions(devices, accounting):
    """Random writes come several times as fast as the disk takes them, and far more than the SSDs hold."""
    pages = 100 * np.random.default_rng(0).permutation(3000)
    trace = trace_of(pages, is_write=True, time_us=1500 * np.arange(len(pages)))
    system = System.from_names(devices, loop="open", accounting=accounting)

    on_fastest_us, in_place_us = (measure_second_half(trace, system, FixedTarget(target)).mean for target in (0, STAY))

    assert on_fastest_us > 0.2 * in_place_us


def test_with_free_evictions_a_read_waits_for_its_promotion_but_not_for_the_victim():
    trace = trace_of([0, 1])

    simulation = simulate(trace, two_devices(0.5, "free_evictions"), FixedTarget(0))

    assert simulation.latency.tolist() == [SLOW_DEVICE.read_us + FAST_DEVICE.write_us] * 2
    assert simulation.state.last_eviction_us[0] == FAST_DEVICE.read_us + SLOW_DEVICE.write_us  # for Sibyl's reward


def test_noise_keeps_the_mean_latency_and_has_a_lognormal_tail():
    sigma = 0.5
    read_us = 37

    summary = noisy_reads(sigma, seed=3).summary()

    assert summary.mean == pytest.approx(read_us, rel=0.01)
    assert summary.p99 == pytest.approx(read_us * np.exp(NORMAL_P99 * sigma - sigma**2 / 2), rel=0.03)


def test_the_same_seed_gives_the_same_noise():
    np.testing.assert_array_equal(noisy_reads(sigma=0.5, seed=3).latency, noisy_reads(sigma=0.5, seed=3).latency)


def test_seek_times_depend_on_the_distance_on_the_disk_and_not_on_later_requests():
    nearby_pages = np.random.default_rng(0).integers(0, 10**6, 2000)
    used_fraction = 10**6 * PAGE_BYTES / 1e12  # of a disk of 1 TB
    far_page = 200_000_000

    def mean_latency(pages):
        return serve_in_place(trace_of(pages), System.from_names("H&L"), len(nearby_pages)).summary().mean

    disk = DEVICES["L"]
    seek_us = disk.track_us + (disk.seek_us - disk.track_us) * used_fraction**0.5
    assert mean_latency(nearby_pages) == pytest.approx(disk.read_us + seek_us + disk.rotation_us, rel=0.02)
    assert mean_latency(nearby_pages) == pytest.approx(mean_latency([*nearby_pages, far_page]), rel=1e-3)
