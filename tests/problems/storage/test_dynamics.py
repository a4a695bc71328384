"""The kernels and their slow twin agree on random traces, systems, targets and migrations."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.devices import DEVICES, Device
from allocenv.problems.storage.simulator.model import STAY, migrate, serve
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import current_time, empty_state, reset_state
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.solvers.heuristics import FixedTarget
from tests.reference.storage_reference import SlowStorage

SMALL_SSD = Device("small", 20, 30, 3, 4, gigabytes=0.0041)
KINDS = (
    DEVICES["H"],
    DEVICES["M"],
    SMALL_SSD,
    DEVICES["L_SSD"],
    replace(DEVICES["L"], gigabytes=0.004),
)  # disk: about 1,000 pages


@kernel
def serve_one(x, rules, s, b, target):
    return serve(x, rules, s, b, target)


@kernel
def migrate_one(x, rules, s, b, page, target):
    """Migrate where that is legal; whether it is."""
    allowed = s.alloc.bin_of[b, page] != target
    if allowed:
        migrate(x, rules, s, b, page, target, current_time(rules, s, b))
    return allowed


@st.composite
def systems(draw):
    devices = tuple(draw(st.lists(st.sampled_from(KINDS), min_size=2, max_size=4)))
    shares = tuple(draw(st.sampled_from((0.05, 0.1, 0.3, 0.6))) for _ in devices[1:])
    return System(
        devices,
        shares,
        accounting=draw(st.sampled_from(("charged", "background", "free"))),
        loop=draw(st.sampled_from(("open", "closed"))),
    )


@st.composite
def traces(draw):
    """Up to 60 requests of up to 6 pages over 40 pages with gaps, so that neighbours are not always near."""
    n = draw(st.integers(1, 60))
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))
    page = rng.integers(0, 40, n)
    offset = (page + 100 * (page // 15)) * PAGE_BYTES
    size = np.minimum(rng.integers(1, 7, n), 15 - page % 15) * PAGE_BYTES
    time = np.cumsum(rng.integers(0, draw(st.sampled_from((1, 200_000, 30_000_000))), n))
    return Trace.from_bytes("random", time, offset, size, rng.random(n) < 0.5)


def twin_of(system, trace):
    r = trace.requests
    requests = list(zip(r.time.tolist(), r.first_page.tolist(), r.n_pages.tolist(), r.is_write.tolist(), strict=True))
    return SlowStorage(
        system.devices,
        system.shares,
        requests,
        r.address.tolist(),
        system.accounting,
        system.loop == "open",
    )


def assert_agree(twin, rules, s):
    assert s.alloc.bin_of[0].tolist() == [twin.where(page) for page in range(len(twin.address))]
    for d, device in enumerate(twin.devices):
        assert resource_state._linked_items(s.alloc, 0, d) == device.pages  # in order of recency
    assert s.pages_written[0].tolist() == [device.written for device in twin.devices]
    assert s.free_at[0] == pytest.approx([device.free_at for device in twin.devices])
    assert (s.n_promoted[0], s.n_demoted[0], s.n_migrated[0]) == (twin.promoted, twin.demoted, twin.migrated)
    assert s.finish_time[0] == pytest.approx(twin.done)
    resource_state.check(s.alloc, 0)


@settings(max_examples=150)
@given(systems(), traces(), st.integers(0, 2**32))
def test_the_kernels_do_what_the_slow_twin_does(system, trace, seed):
    rules, twin, rng = system.rules(trace), twin_of(system, trace), np.random.default_rng(seed)
    s = empty_state(1, trace.n_pages, len(system.devices))
    reset_state(rules, s, 0, 0)
    x, latency = trace.requests, 0.0
    for _ in range(len(trace)):
        target = int(rng.integers(STAY, len(system.devices)))
        took = twin.serve(target)
        latency += took
        assert serve_one(x, rules, s, 0, target) == pytest.approx(took)
        assert s.last_evictions[0] == twin.evictions
        if rng.random() < 0.3:
            page, target = int(rng.integers(trace.n_pages)), int(rng.integers(len(system.devices)))
            allowed = twin.where(page) != target
            assert migrate_one(x, rules, s, 0, page, target) == allowed
            if allowed:
                moving = twin.migrate(page, target)
                latency += moving if system.accounting == "charged" and system.loop == "closed" else 0.0
        assert_agree(twin, rules, s)
    assert s.latency[0] == pytest.approx(latency)
    assert s.accesses[0].tolist() == [twin.accesses.get(page, 0) for page in range(trace.n_pages)]
    assert s.last_access[0].tolist() == [twin.last_access.get(page, -1) for page in range(trace.n_pages)]


def test_a_device_spreads_its_times_as_fitted():
    """One-page reads at random from a device of sigma 0.5: the same mean, p99 by the lognormal's formula."""
    n, sigma = 40_000, 0.5
    pages = np.random.default_rng(0).integers(0, 1000, n)
    trace = Trace.from_bytes("reads", None, pages * 4096, np.full(n, 4096), np.zeros(n, bool))
    devices = (DEVICES["H"], replace(DEVICES["M"], read_sigma=sigma))
    run = Simulation(trace, System(devices, (0.1,)), seed=3)
    run.run(FixedTarget(STAY))
    found = run.summary()
    assert found.mean == pytest.approx(37, rel=0.01)
    assert found.p99 == pytest.approx(37 * np.exp(2.3263 * sigma - sigma**2 / 2), rel=0.03)
    again = Simulation(trace, System(devices, (0.1,)), seed=3)
    again.run(FixedTarget(STAY))
    np.testing.assert_array_equal(run.latency, again.latency)


def test_seeks_depend_on_the_distance_on_the_disk_and_not_on_the_rest_of_the_trace():
    near = np.random.default_rng(0).integers(0, 10**6, 2000)  # 4 GB of 1,000
    far = np.append(near, 200_000_000)
    mean = []
    for pages in (near, far):
        n = len(pages)
        trace = Trace.from_bytes("reads", None, pages * 4096, np.full(n, 4096), np.zeros(n, bool))
        run = Simulation(trace, System.from_names("H&L"))
        run.run(FixedTarget(STAY), 2000)
        mean.append(run.summary().mean)
    assert mean[0] == pytest.approx(mean[1], rel=1e-3)
    disk = DEVICES["L"]
    assert mean[0] == pytest.approx(100 + 1000 + (disk.seek_us - 1000) * 0.004096**0.5 + disk.rotation_us, rel=0.02)
