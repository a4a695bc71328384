"""Mode `admission`: its features against the reference, its hindsight reward, and the rule that uses the features."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.core.batch import Batch
from allocenv.problems.storage.instances.sets import Window
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.simulator.admission import NO_NEXT_USE, next_uses
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.simulator.simulation import measure_second_half
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.registry import POLICIES
from tests.reference.storage_admission_reference import SlowReuse
from tests.support.storage_traces import slow_twin, trace_of

ADMIT = np.array([[0, 0]])
LEAVE_IN_PLACE = np.array([[0, 1]])  # with two devices


@st.composite
def traces(draw):
    """Draw up to 80 requests of up to 20 pages. They begin in up to three separate regions of 20 pages."""
    n_requests = draw(st.integers(1, 80))
    rng = np.random.default_rng(draw(st.integers(0, 2**32)))

    region, offset = np.divmod(rng.integers(0, draw(st.sampled_from((10, 60))), n_requests), 20)
    n_pages = rng.integers(1, draw(st.sampled_from((3, 21))), n_requests)
    return trace_of(120 * region + offset, n_pages, rng.random(n_requests) < 0.5)


@settings(max_examples=80, deadline=None)
@given(
    trace=traces(),
    devices=st.sampled_from(("H&M", "H&L_SSD", "H&M&L_SSD")),
    accounting=st.sampled_from(("charged", "background", "free")),
    seed=st.integers(0, 2**32),
)
def test_masks_features_and_evictions_match_the_reference(trace, devices, accounting, seed):
    window = Window(trace, 0, len(trace))
    problem = Storage.on(window, devices=devices, shares=(0.2,) * devices.count("&"), accounting=accounting)
    batch = Batch(problem, 1)
    batch.reset()

    twin = slow_twin(trace, problem.system)
    reuse = SlowReuse(twin)
    rng = np.random.default_rng(seed)

    while twin.next_request < len(trace):
        reuse.record()
        pages, _ = reuse.request()
        may_admit = len(pages) <= twin.devices[0].capacity and any(twin.device_of(page) > 0 for page in pages)

        if twin.next_request < batch.state.model.next_request[0]:  # the environment has served it without a step
            assert not may_admit
            twin.serve(STAY)
            continue

        assert resource_state._linked_items(batch.state.model.alloc, 0, 0) == twin.devices[0].pages
        assert batch.placement_mask(np.array([0]))[0, 0] == may_admit
        if may_admit:
            assert batch.observe().slots[0, 0] == pytest.approx(reuse.features(), abs=1e-6)

        if may_admit and rng.random() < 0.5:
            twin.serve(0, reuse.choose_victims())
            batch.step(ADMIT)
        else:
            twin.serve(STAY)
            batch.step(np.array([problem.noop_action]))


@given(trace=traces())
def test_the_next_use_of_a_request_is_the_next_access_of_its_first_page(trace):
    requests = trace.requests
    end_page = requests.first_page + requests.n_pages

    for index, next_use in enumerate(next_uses(trace)):
        page = requests.first_page[index]
        uses = np.flatnonzero((requests.first_page <= page) & (page < end_page))
        assert next_use == min(uses[uses > index], default=NO_NEXT_USE)


def test_the_hindsight_reward_counts_the_later_uses():
    """Page 0 takes 10 us to write to H, and then saves 27 us in each of three reads. Page 1 is never read again."""
    trace = trace_of([0, 0, 0, 0, 1, *range(2, 20)])
    batch = Batch(Storage.on(Window(trace, 0, 5), mode="admission", reward="hindsight"), 1)
    batch.reset()

    assert batch.step(ADMIT).rewards[0] == pytest.approx((3 * 27 - 10) / (27 + 10))
    assert batch.state.model.n_served[0] == 4  # the three hits need no decision
    assert batch.step(LEAVE_IN_PLACE).rewards[0] == 0


@pytest.mark.parametrize("workload", ["rsrch_0", "src1_0", "usr_0"])
def test_the_rule_beats_random_admission(workload):
    trace = find_trace(workload, seed=7)
    system = System.from_names("H&M")

    def latency(name):
        return measure_second_half(trace, system, POLICIES[name].make(trace, system, 0)).mean

    assert latency("admission") < 0.99 * latency("lru_p05")
