"""Admission: its features against their slow twin, its hindsight reward, and the rule that it makes."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.core.batch import Batch
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.admission import next_uses
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.registry import POLICIES
from tests.reference.storage_admission_reference import SlowReuse
from tests.support.storage_traces import slow_twin, trace_of


@st.composite
def traces(draw):
    """Up to 80 requests of up to 20 pages over 60 pages with gaps."""
    n, rng = draw(st.integers(1, 80)), np.random.default_rng(draw(st.integers(0, 2**32)))
    page = rng.integers(0, draw(st.sampled_from((10, 60))), n)
    return trace_of(page + 100 * (page // 20), rng.integers(1, draw(st.sampled_from((3, 21))), n), rng.random(n) < 0.5)


@settings(max_examples=80, deadline=None)
@given(
    traces(),
    st.sampled_from(("H&M", "H&L_SSD", "H&M&L_SSD")),
    st.sampled_from(("charged", "background", "free")),
    st.integers(0, 2**32),
)
def test_the_features_are_those_of_the_slow_twin(trace, devices, accounting, seed):
    window = Window(trace, 0, len(trace))
    problem = Storage.on(window, devices=devices, shares=(0.2,) * devices.count("&"), accounting=accounting)
    batch = Batch(problem, 1)
    batch.reset()

    twin = slow_twin(trace, problem.system)
    slow = SlowReuse(twin)
    rng = np.random.default_rng(seed)
    while twin.at < len(trace):
        slow.record()
        pages, _ = slow.request()
        may_admit = len(pages) <= twin.devices[0].capacity and any(twin.where(page) > 0 for page in pages)
        if twin.at < batch.state.model.next_request[0]:  # the environment has served it without a step
            assert not may_admit
            twin.serve(STAY)
            continue

        assert resource_state._linked_items(batch.state.model.alloc, 0, 0) == twin.devices[0].pages
        assert batch.placement_mask(np.array([0]))[0, 0] == may_admit
        if may_admit:
            assert batch.observe().slots[0, 0] == pytest.approx(slow.features(), abs=1e-6)

        if may_admit and rng.random() < 0.5:
            twin.serve(0, slow.make_way())
            batch.step(np.array([[0, 0]]))
        else:
            twin.serve(STAY)
            batch.step(np.array([problem.noop_action]))


@given(traces())
def test_next_uses_are_those_of_the_first_page(trace):
    x = trace.requests
    for t, found in enumerate(next_uses(trace)):
        later = (
            u for u in range(t + 1, len(trace)) if x.first_page[u] <= x.first_page[t] < x.first_page[u] + x.n_pages[u]
        )
        assert found == next(later, 1 << 62)


def test_hindsight_pays_for_the_uses_that_follow():
    """Page 0 is read three times more: 27 us saved each, 10 us to write it to H. Page 1 never again."""
    trace = trace_of([0, 0, 0, 0, 1, *range(2, 20)])
    batch = Batch(Storage.on(Window(trace, 0, 5), mode="admission", reward="hindsight"), 1)
    batch.reset()
    assert batch.step(np.array([[0, 0]])).rewards[0] == pytest.approx((3 * 27 - 10) / (27 + 10))
    assert batch.state.model.n_served[0] == 4  # three reads of page 0 leave no choice
    assert batch.step(np.array([[0, 1]])).rewards[0] == 0


@pytest.mark.parametrize("name", ["rsrch_0", "src1_0", "usr_0"])
def test_the_rule_beats_random_admission(name):
    trace, system = find_trace(name, 7), System.from_names("H&M")
    random, learned = (POLICIES[one].make(trace, system, 0) for one in ("lru_p05", "admission"))
    assert measure_second_half(trace, system, learned).mean < 0.99 * measure_second_half(trace, system, random).mean
