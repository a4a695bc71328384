"""The learned admission: its features, its decisions in the simulator and in the environment, its training."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.core.batch import Batch
from allocenv.jit import kernel
from allocenv.problems.storage.admission import (
    FEATURES,
    can_admit,
    next_uses,
    prepare_evictions,
    write_admission_features,
)
from allocenv.problems.storage.instance_sets import Window
from allocenv.problems.storage.model import STAY, serve
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.readers import find_trace
from allocenv.problems.storage.reuse import allocate_reuse_counts, record_accesses, reset_reuse_counts
from allocenv.problems.storage.simulation import Simulation, measure_second_half
from allocenv.problems.storage.solvers.fitness import AdmissionFitness
from allocenv.problems.storage.solvers.heuristics import FixedTarget
from allocenv.problems.storage.solvers.learned_admission import AdmissionPolicy, LearnedAdmission
from allocenv.problems.storage.solvers.registry import POLICIES
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import PAGE_BYTES, Trace
from tests.reference.storage_admission_reference import SlowReuse
from tests.reference.storage_reference import SlowStorage


def trace_of(first, pages=1, write=False):
    first = np.asarray(first)
    return Trace.from_bytes(
        "hand-made",
        None,
        first * PAGE_BYTES,
        np.broadcast_to(pages, len(first)) * PAGE_BYTES,
        np.broadcast_to(write, len(first)),
    )


@st.composite
def traces(draw):
    """Up to 80 requests of up to 20 pages over 60 pages with gaps."""
    n, rng = draw(st.integers(1, 80)), np.random.default_rng(draw(st.integers(0, 2**32)))
    page = rng.integers(0, draw(st.sampled_from((10, 60))), n)
    return trace_of(page + 100 * (page // 20), rng.integers(1, draw(st.sampled_from((3, 21))), n), rng.random(n) < 0.5)


@kernel
def describe_next(x, rules, s, r, b, row):
    record_accesses(x, rules, s, r, b)
    if can_admit(x, rules, s, b):
        write_admission_features(x, rules, s, r, b, row)
        return True
    return False


@kernel
def admit_next(x, rules, s, r, b):
    serve(x, rules, s, b, 0, prepare_evictions(x, rules, s, r, b))


@settings(max_examples=150, deadline=None)
@given(
    traces(),
    st.sampled_from(("H&M", "H&L_SSD", "H&M&L_SSD")),
    st.sampled_from(("charged", "background", "free")),
    st.integers(0, 2**32),
)
def test_the_features_are_those_of_the_slow_twin(trace, devices, accounting, seed):
    system, rng = (
        System.from_names(devices, (0.2,) * (devices.count("&")), accounting=accounting),
        np.random.default_rng(seed),
    )
    run, x, row, reuse = (
        Simulation(trace, system),
        trace.requests,
        np.zeros(len(FEATURES)),
        allocate_reuse_counts(1, trace.n_pages),
    )
    reset_reuse_counts(reuse, 0)
    requests = list(zip(x.time.tolist(), x.first_page.tolist(), x.n_pages.tolist(), x.is_write.tolist(), strict=True))
    twin = SlowStorage(system.devices, system.shares, requests, x.address.tolist(), accounting, False, None, None)
    slow = SlowReuse(twin)
    for _ in range(len(trace)):
        slow.record()
        pages, _ = slow.request()
        choice = len(pages) <= twin.devices[0].capacity and any(twin.where(page) > 0 for page in pages)
        assert describe_next(x, run.rules, run.state, reuse, 0, row) == choice
        if choice:
            assert row == pytest.approx(slow.features())
            assert np.abs(row).max() <= 1
        if choice and rng.random() < 0.5:
            twin.serve(0, slow.make_way())
            admit_next(x, run.rules, run.state, reuse, 0)
        else:
            twin.serve(STAY)
            run.run(FixedTarget(STAY), 1)
        assert resource_state._linked_items(run.state.alloc, 0, 0) == twin.devices[0].pages


@given(traces())
def test_next_uses_are_those_of_the_first_page(trace):
    x = trace.requests
    for t, found in enumerate(next_uses(trace)):
        later = (
            u for u in range(t + 1, len(trace)) if x.first_page[u] <= x.first_page[t] < x.first_page[u] + x.n_pages[u]
        )
        assert found == next(later, 1 << 62)


def test_the_environment_and_the_simulator_decide_alike():
    """Over the same 3,000 requests from the same start, the same pages move."""
    trace, weights = find_trace("hm_1").head(3000), np.eye(len(FEATURES))[0]
    run = Simulation(trace, System.from_names("H&M"))
    run.run(LearnedAdmission(weights))
    problem = Storage.on(Window(trace, 0, 3000), mode="admission", episode=3000)
    batch = Batch(problem, 1)
    batch.reset()
    steps = 0
    while not batch.outcome.truncated[0]:
        batch.step(AdmissionPolicy(weights)(batch))
        steps += 1
    assert 0 < batch.state.model.n_promoted[0] == run.state.n_promoted[0]
    assert batch.state.model.latency[0] == pytest.approx(run.state.latency[0])
    assert steps < 3000  # requests without a choice take no step


def test_hindsight_pays_for_the_uses_that_follow():
    """Page 0 is read three times more: 27 us saved each, 10 us to write it to H. Page 1 never again."""
    trace = trace_of([0, 0, 0, 0, 1, *range(2, 20)])
    batch = Batch(Storage.on(Window(trace, 0, 5), mode="admission", reward="hindsight"), 1)
    batch.reset()
    assert batch.step(np.array([[0, 0]])).rewards[0] == pytest.approx((3 * 27 - 10) / (27 + 10))
    assert batch.state.model.n_served[0] == 4  # three reads of page 0 leave no choice
    assert batch.step(np.array([[0, 1]])).rewards[0] == 0


def test_moves_that_never_pay_are_stopped():
    """Weights that admit everything, on reads that never come again: 47 to 94 us instead of 37 without the limit."""
    scan, always = trace_of(np.arange(200_000)), np.eye(len(FEATURES))[-1]
    system = System.from_names("H&M")
    assert (
        measure_second_half(scan, system, LearnedAdmission(always)).mean
        <= 1.03 * measure_second_half(scan, system, FixedTarget(STAY)).mean
    )


@pytest.mark.parametrize("name", ["rsrch_0", "src1_0", "usr_0"])
def test_the_shipped_weights_beat_random_admission(name):
    """On traces of another seed than the training's, and on workloads that it did not have."""
    trace, system = find_trace(name, 7), System.from_names("H&M")
    random, learned = (POLICIES[one].make(trace, system, 0) for one in ("lru_p05", "admission"))
    assert measure_second_half(trace, system, learned).mean < 0.95 * measure_second_half(trace, system, random).mean


def test_only_mode_admission_has_a_course():
    with pytest.raises(ValueError, match="expected mode `admission`, got 'placement'"):
        AdmissionFitness(
            Storage(mode="placement"),
        )
    course = AdmissionFitness(Storage(mode="admission", episode=300, warm=300), n_instances=2)
    start = course.start()
    returns = course.returns(np.stack([start, -start]), np.random.default_rng(0))
    assert returns.shape == (2, 2)
    np.testing.assert_array_equal(course.flatten(course.unflatten(start)), start)
