"""The guard keeps any agent within 2% of the slowest device alone."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core.batch import Batch
from allocenv.core.solving.rollout import rollout
from allocenv.heuristics import random_legal
from allocenv.problems.storage.instances.sets import replay_of
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.devices import find_devices
from allocenv.problems.storage.solvers.registry import POLICIES
from allocenv.problems.storage.solvers.replay import ReplayPolicy
from tests.support.storage_traces import random_trace, trace_of

MAX_SLOWDOWN = 1.02
MAX_SLOWDOWN_IN_A_QUEUE = 1.03  # a busy device passes the delay of the last move on to many requests


def admit_all(batch):
    return np.array([[0, batch.state.obs.legal[0].argmax()]])


def slowdown(trace, policy, **params):
    """Return the policy's mean latency on the second half, relative to that of `slow_only`."""
    window = replay_of(trace)
    problem = Storage.on(window, **params)
    (episode,) = rollout(problem, [window], policy)
    baseline = ReplayPolicy(POLICIES["slow_only"].make).simulate(problem, window)

    assert episode.valid
    return episode.metrics["mean_latency_us"] / baseline.metrics["mean_latency_us"]


@pytest.mark.slow
@settings(max_examples=25, deadline=None)
@given(
    devices=st.sampled_from(("H,M", "H,L", "H,M,L_SSD", "H,M,L_SSD,L")),
    accounting=st.sampled_from(("charged", "background")),
    is_random=st.booleans(),
    seed=st.integers(0, 2**32),
)
def test_no_policy_is_more_than_two_percent_slower(devices, accounting, is_random, seed):
    rng = np.random.default_rng(seed)
    trace = random_trace(int(rng.integers(100, 3000)), rng, n_addresses=int(rng.choice([100, 3000])))
    policy = random_legal(rng) if is_random else admit_all

    assert slowdown(trace, policy, devices=devices, accounting=accounting) <= MAX_SLOWDOWN


def test_without_the_guard_a_scan_is_far_slower():
    scan = trace_of(2 * np.arange(2000))

    assert slowdown(scan, admit_all, guard=False) > 2
    assert 1 < slowdown(scan, admit_all) <= MAX_SLOWDOWN


def test_pages_that_have_already_moved_cannot_break_the_bound():
    """Writes put every other page on H, at a gain. Then long reads would be split into 16 I/Os on M, without end."""
    first_pages = [*range(0, 32, 2), *[0] * 2000]
    trace = trace_of(first_pages, [1] * 16 + [32] * 2000, [True] * 16 + [False] * 2000)

    def admit_writes(batch):
        return admit_all(batch) if batch.state.model.next_request[0] < 16 else np.array([[0, 1]])

    assert slowdown(trace, admit_writes, shares=0.5, guard=False) > 2
    assert slowdown(trace, admit_writes, shares=0.5) <= MAX_SLOWDOWN


def prefetch_all(batch):
    """Return the first legal action. The slot that stops is the last one."""
    return np.argwhere(batch.state.obs.legal[0])[:1]


def test_the_guard_stops_a_prefetcher_whose_moves_delay_the_requests():
    """No page is read twice or next to another, and the devices are idle for less time than a move takes."""
    n_requests = 2000
    scattered_reads = trace_of(100 * np.arange(1, n_requests + 1), time_us=50 * np.arange(n_requests))
    params = {"mode": "migration", "shares": 0.9}  # so that there is still room to prefetch in the measured half

    assert slowdown(scattered_reads, prefetch_all, guard=False, **params) > 1.2
    assert 1 < slowdown(scattered_reads, prefetch_all, **params) <= MAX_SLOWDOWN


def prefetch_the_farthest(batch):
    """Return the last legal prefetch, which is the least likely to be of use."""
    return np.argwhere(batch.state.obs.legal[0])[-2:][:1]


@pytest.mark.parametrize("devices", ["H,M", "H,L", "H,M,L_SSD"])
@pytest.mark.parametrize(
    ("mode", "policy", "limit"),
    [("placement", admit_all, MAX_SLOWDOWN), ("migration", prefetch_the_farthest, MAX_SLOWDOWN_IN_A_QUEUE)],
)
def test_the_guard_stops_a_harmful_agent_in_either_mode(mode, policy, limit, devices):
    """No page is read twice, and the slowest device is idle for a tenth of the time."""
    pages = 100 * np.random.default_rng(0).permutation(2000)
    slowest = find_devices(devices)[-1]
    gap_us = 1.1 * (slowest.read_us + slowest.rotation_us + slowest.track_us * 1.5)
    trace = trace_of(pages, time_us=(gap_us * np.arange(2000)).astype(int))
    params = {"mode": mode, "devices": devices, "shares": (0.9,) * devices.count(",")}

    assert slowdown(trace, policy, guard=False, **params) > 1.05
    assert slowdown(trace, policy, **params) <= limit


@pytest.mark.parametrize("loop", ["closed", "open"])
def test_the_baseline_of_the_guard_is_the_latency_of_slow_only(loop):
    window = replay_of(random_trace(200, np.random.default_rng(0)))
    problem = Storage.on(window, devices="H,L", loop=loop)
    batch = Batch(problem, 1)
    batch.reset()

    while not batch.outcome.truncated[0]:
        batch.step(admit_all(batch))

    baseline = ReplayPolicy(POLICIES["slow_only"].make).simulate(problem, window)
    n_measured = window.end - window.measure_from
    assert batch.state.guard.baseline_us[0] / n_measured == pytest.approx(baseline.metrics["mean_latency_us"])
