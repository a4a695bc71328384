"""The simulated caches follow their documented admission rules, and the advice is never worse than the default."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.simulator.simulation import Simulation, measure_second_half
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.solvers.registry import POLICIES
from allocenv.problems.storage.solvers.s3_fifo import S3Fifo
from allocenv.tools.storage.plan.cache_admission import AdmissionRule, CachePolicy
from allocenv.tools.storage.plan.planner import advise
from allocenv.tools.storage.plan.report import Plan, print_plan, to_document
from allocenv.tools.storage.plan.stacks import STACKS, admission_rule, setting_commands
from allocenv.utils.display.console import printed_text
from tests.reference.storage_cache_reference import SlowAdmission, SlowCache

H_PAGE_US = 10  # to read or write one page
M_PAGE_US = 37


def trace_of(first, pages=1, write=False, time=None):
    """Return a trace whose offsets and sizes are given in pages."""
    first = np.asarray(first)
    n_requests = len(first)
    size = np.broadcast_to(pages, n_requests) * PAGE_BYTES
    return Trace.from_bytes("hand-made", time, first * PAGE_BYTES, size, np.broadcast_to(write, n_requests))


@st.composite
def traces(draw):
    """Draw up to 80 requests over 40 pages with gaps, many of them sequential."""
    n_requests = draw(st.integers(1, 80))
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))
    page = rng.integers(0, 40, n_requests)
    pages = rng.integers(1, 5, n_requests)

    for i in range(1, n_requests):
        if rng.random() < 0.4 and page[i - 1] + pages[i - 1] < 40:
            page[i] = page[i - 1] + pages[i - 1]

    time = np.cumsum(rng.integers(0, 200_000, n_requests))
    return trace_of(page + 100 * (page // 15), pages, rng.random(n_requests) < 0.5, time)


compiled_system = st.builds(
    AdmissionRule,
    reads=st.booleans(),
    writes=st.booleans(),
    max_pages=st.sampled_from((2, 1 << 30)),
    hits=st.sampled_from((0, 2, 3)),
    min_fill=st.sampled_from((0.0, 0.8)),
    cutoff=st.sampled_from((0, 4, 6)),
    by_task=st.booleans(),
    when_full=st.booleans(),
)


@settings(max_examples=150, deadline=None)
@given(
    traces(),
    compiled_system,
    st.sampled_from(("H&M", "H&L", "M&L_SSD")),
    st.sampled_from(("charged", "background", "free", "free_evictions")),
    st.sampled_from(("open", "closed")),
    st.booleans(),
)
def test_the_kernels_agree_with_the_reference(trace, rule, devices, accounting, loop, write_through):
    system = System.from_names(
        devices, (0.4,), accounting=accounting, loop=loop, kind="cache", write_through=write_through
    )
    simulation = Simulation(trace, system)
    policy = CachePolicy(rule)
    state = simulation.state

    columns = (trace.requests.time, trace.requests.first_page, trace.requests.n_pages, trace.requests.is_write)
    requests = list(zip(*(column.tolist() for column in columns), strict=True))
    addresses = trace.requests.address.tolist()
    capacity = int(simulation.compiled_system.capacity[0])
    cache = SlowCache(system.devices, capacity, requests, addresses, accounting, loop == "open", write_through)
    admission = SlowAdmission(rule)

    for request in range(len(trace)):
        expected_latency = cache.serve(admission.admits(cache))
        simulation.run(policy, 1)
        assert simulation.latency[request] == pytest.approx(expected_latency)
        assert resource_state._linked_items(state.alloc, 0, 0) == list(cache.held)[::-1]
        assert [bool(state.dirty[0, page]) for page in cache.held] == list(cache.held.values())

    assert state.n_promoted[0] == cache.promoted
    assert state.n_demoted[0] == cache.demoted
    assert state.pages_written[0].tolist() == [cache.fast.written, cache.slow.written]

    resource_state.check(state.alloc, 0)


def mean_latency(trace, rule=None, accounting="charged", **options):
    """Return the mean latency with a cache for 10% of the pages."""
    system = System.from_names("H&M", accounting=accounting, kind="cache", **options)
    return measure_second_half(trace, system, CachePolicy(rule or AdmissionRule())).mean


def test_a_clean_page_leaves_a_cache_for_free():
    """Reads that never come again: a tier writes each page back, a cache only fills its copy (10 us)."""
    scan = trace_of(np.arange(400))
    assert mean_latency(scan) == pytest.approx(M_PAGE_US + H_PAGE_US)
    assert mean_latency(scan, accounting="background") == pytest.approx(M_PAGE_US)

    tiers = System.from_names("H&M")
    assert measure_second_half(scan, tiers, POLICIES["lru"].make(scan, tiers, 0)).mean == pytest.approx(
        2 * M_PAGE_US + 2 * H_PAGE_US
    )


def test_write_through_waits_for_both_devices_and_write_back_for_the_pages_that_leave():
    scan = trace_of(np.arange(400), write=True)
    assert mean_latency(scan, write_through=True) == pytest.approx(M_PAGE_US)
    assert mean_latency(scan) == pytest.approx(2 * H_PAGE_US + M_PAGE_US)


def test_a_write_that_bypasses_the_cache_invalidates_the_copy():
    trace = trace_of([0, 0, 0, 1, 2, 3, 4, 5, 6, 7], write=[False, True, False, *[False] * 7])
    system = System.from_names("H&M", kind="cache", accounting="background")
    simulation = Simulation(trace, system)
    simulation.run(CachePolicy(AdmissionRule(writes=False)), 3)

    assert simulation.latency[:3].tolist() == [M_PAGE_US] * 3  # cached, overwritten on M, and then read from M


def admitted(trace, rule):
    """Return whether each request is admitted to a cache that has room for all pages."""
    simulation = Simulation(trace, System.from_names("H&M", (1.0,), kind="cache"))
    policy = CachePolicy(rule)
    result = []

    for _ in range(len(trace)):
        before = int(simulation.state.n_promoted[0])
        simulation.run(policy, 1)
        result.append(int(simulation.state.n_promoted[0]) > before)

    return result


def test_bcache_bypasses_a_request_that_reaches_the_cutoff():
    """sequential_cutoff = 65536: a request of 64 KiB passes by, one of 60 KiB does not."""
    rule = admission_rule((STACKS["bcache"].knobs[0][0], find_option("bcache", "64 KiB")))[0]
    assert admitted(trace_of([0, 100, 200], [15, 16, 4]), rule) == [True, False, True]


def test_open_cas_never_bypasses_the_first_request_of_a_run():
    rule = admission_rule((find_option("opencas", "seq-cutoff 64 KiB"),))[0]
    assert admitted(trace_of([0, 100, 116, 120], [15, 16, 4, 1]), rule) == [True, True, False, False]


def test_nhit_counts_the_request_itself():
    rule = admission_rule((find_option("opencas", "nhit 3"),))[0]
    assert admitted(trace_of([0, 0, 0, 0, 1]), rule) == [False, False, True, False, False]


def find_option(stack, end):
    return next(option for knob in STACKS[stack].knobs for option in knob if option.label.endswith(end))


@pytest.mark.parametrize("stack", STACKS)
def test_every_setting_has_commands_and_a_rule_of_its_own(stack):
    for knob in STACKS[stack].knobs:
        assert len({option.effects for option in knob}) == len(knob)
        assert all(option.commands for option in knob[1:])

    assert setting_commands(STACKS[stack].default)


@pytest.mark.slow
def test_without_reuse_the_cache_is_switched_off_or_harmless():
    scan = trace_of(np.arange(3000), write=np.arange(3000) % 2 == 0)
    for stack in STACKS.values():
        advice = advise(scan, System.from_names("H&M"), stack)
        assert advice.latency.usual <= 1.01 * min(advice.off.usual, advice.default.usual)  # no cache wins ties
        assert advise(trace_of(np.arange(3000)), System.from_names("H&M"), stack).setting is None


@pytest.mark.parametrize("first", ["hot", "cold"])
def test_a_half_without_reuse_does_not_outvote_one_that_gains_much(first):
    rng = np.random.default_rng(0)
    n_requests = 2000
    halves = [rng.integers(0, 40, n_requests), 100 + 2 * rng.permutation(n_requests)]
    reads = trace_of(np.concatenate(halves if first == "hot" else halves[::-1]))
    advice = advise(reads, System.from_names("H&M"), STACKS["opencas"])

    assert advice.latency.usual < 0.8 * advice.off.usual

    gains = [off / cached for cached, off in advice.halves]
    assert max(gains) > 2
    assert min(gains) < 1.01
    assert (gains[0] > gains[1]) == (first == "hot")


@pytest.mark.parametrize("hot", [0.1, 0.17, 0.3])
def test_the_advice_is_never_worse_than_the_default_or_no_cache(hot):
    """Writes to 20 hot pages and to others once: the default is slower than no cache, hardly faster, or much faster."""
    rng = np.random.default_rng(0)
    n_requests = 2000
    first = np.where(rng.random(n_requests) < hot, rng.integers(0, 20, n_requests), 100 + 2 * np.arange(n_requests))
    advice = advise(
        trace_of(first, write=rng.random(n_requests) >= 0.4), System.from_names("H&M", (0.05,)), STACKS["lvm"]
    )

    assert advice.latency.usual <= 1.01 * min(advice.off.usual, advice.default.usual)


def test_hot_pages_are_cached_and_cold_ones_bypass_the_cache():
    """Hot pages written often, among writes that never come again: a default cache waits for the slow device."""
    rng = np.random.default_rng(0)
    n_requests = 4000
    first = np.where(rng.random(n_requests) < 0.6, rng.integers(0, 40, n_requests), 100 + np.arange(n_requests))
    advice = advise(trace_of(first, write=True), System.from_names("H&M"), STACKS["opencas"])

    assert advice.latency.usual < 0.8 * min(advice.off.usual, advice.default.usual)
    assert advice.latency.is_no_worse_than(advice.off, advice.default)


@pytest.mark.parametrize("devices", ["H&L", "H&M"])
@pytest.mark.parametrize("loop", ["open", "closed"])
def test_a_cache_does_not_hide_that_the_disk_is_too_slow(devices, loop):
    """Writes to distinct pages, faster than the disk writes them back: the cache fills up, then they wait."""
    rng = np.random.default_rng(0)
    n_requests = 2000
    pace = 2_000_000 if devices == "H&L" else 15_000  # ns; the disk needs 5.3 ms, or 37 us
    writes = trace_of(2 * rng.permutation(n_requests), write=True, time=pace * np.arange(n_requests))
    advice = advise(writes, System.from_names(devices, loop=loop), STACKS["lvm"])

    assert advice.latency.usual > 0.9 * advice.off.usual
    assert advice.default.usual > 0.5 * advice.off.usual
    assert advice.needs_faster_device == (loop == "open")
    assert advice.commands == []


def test_write_back_is_never_advised_against():
    """Writes to distinct pages fill the cache, which a real one would clean in the pauses between them."""
    pages = 2 * np.random.default_rng(0).permutation(2000)
    system = System.from_names("H&L", loop="closed")

    def report(is_write):
        trace = trace_of(pages, write=is_write, time=10**9 * np.arange(2000))
        plan = Plan(trace, system, {name: advise(trace, system, stack) for name, stack in STACKS.items()}, {})
        return to_document(plan)["stacks"], printed_text(lambda console: print_plan(console, plan))

    stacks, text = report(is_write=True)
    assert (stacks["lvm"]["setting"], stacks["lvm"]["commands"]) == (None, [])
    assert all(stack["leaves_write_back_open"] for stack in stacks.values())
    assert "LVM writecache: no verdict" in text
    assert "Recommended, write-back aside: no cache." in text

    stacks, text = report(is_write=False)
    assert stacks["lvm"]["setting"] == "off"
    assert "write-back aside" not in text


def test_a_cache_that_relieves_the_disk_enough_is_advised():
    """The disk is too slow for all the writes, but most of them go to a few pages."""
    rng = np.random.default_rng(0)
    n_requests = 4000
    first = np.where(rng.random(n_requests) < 0.8, rng.integers(0, 20, n_requests), 100 + 2 * np.arange(n_requests))
    writes = trace_of(first, write=True, time=15_000 * np.arange(n_requests))
    advice = advise(writes, System.from_names("H&M", loop="open"), STACKS["lvm"])

    assert advice.off.overloaded
    assert advice.is_default
    assert advice.latency.usual < 20


# Open CAS's own cache engine in user space on the same devices: mean us of the second half
ENGINE_LATENCY_US = {
    ("OLTP", AdmissionRule(), False): 18.4,
    ("cloudphysics", AdmissionRule(), True): 105.2,
    ("cloudphysics", AdmissionRule(hits=3), False): 93.2,
    ("cloudphysics", AdmissionRule(hits=3, min_fill=0.8), False): 100.4,
    ("cloudphysics", AdmissionRule(reads=False, hits=4), False): 90.2,
}


@pytest.mark.data
@pytest.mark.parametrize("case", ENGINE_LATENCY_US)
def test_latencies_match_those_of_the_real_engine(case):
    name, rule, write_through = case
    result = mean_latency(find_trace(name), rule, "background", write_through=write_through)
    assert result == pytest.approx(ENGINE_LATENCY_US[case], rel=0.1)


def test_a_cache_has_two_devices():
    with pytest.raises(ValueError, match="Expected 2 devices, the cache and what it caches, got 3"):
        System.from_names("H&M&L", kind="cache")


def test_policies_that_move_single_pages_refuse_a_cache():
    with pytest.raises(ValueError, match="Expected a system of tiers for S3Fifo, got a cache"):
        Simulation(trace_of([0, 1]), System.from_names("H&M", kind="cache")).run(S3Fifo())
