"""The baseline rule `frequency`, on whole traces and in the environment."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.core.rollout import rollout
from allocenv.problems.storage.instance_sets import Window
from allocenv.problems.storage.model import STAY
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.readers import find_trace
from allocenv.problems.storage.simulation import Simulation, measure_second_half
from allocenv.problems.storage.solvers.frequency import FrequencyPolicy, FrequencyReplayer, Settings
from allocenv.problems.storage.solvers.registry import POLICIES
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import PAGE_BYTES, Trace
from tests.reference.storage_frequency_reference import admits, choose_victims
from tests.reference.storage_reference import SlowStorage


@settings(max_examples=40, deadline=None)
@given(st.sampled_from(("H&M", "H&M&L_SSD")), st.sampled_from((3, 12, 50)), st.integers(0, 2**32))
def test_it_moves_the_pages_that_its_slow_twin_moves(devices, max_pages, seed):
    rng = np.random.default_rng(seed)
    offsets = (rng.integers(0, 20, 60) + 100 * rng.integers(0, 3, 60)) * PAGE_BYTES
    trace = Trace.from_bytes("random", None, offsets, rng.integers(1, max_pages, 60) * PAGE_BYTES, rng.random(60) < 0.5)
    system = System.from_names(devices, (0.3,) * devices.count("&"))
    rule = Settings(*rng.uniform(0.1, (8.0, 2.0, 2.0)))

    run = Simulation(trace, system)
    replayer = FrequencyReplayer(trace, rule)
    columns = (getattr(trace.requests, name).tolist() for name in ("time", "first_page", "n_pages", "is_write"))
    requests = list(zip(*columns, strict=True))
    addresses = trace.requests.address.tolist()
    twin = SlowStorage(system.devices, system.shares, requests, addresses, "charged", False, None, None)

    for _ in requests:
        run.run(replayer, 1)
        if admits(twin, rule):
            twin.serve(0, choose_victims(twin))
        else:
            twin.serve(STAY)
        assert resource_state._linked_items(run.state.alloc, 0, 0) == twin.devices[0].pages


def test_the_environment_and_the_simulator_agree_where_no_page_has_neighbours():
    rng = np.random.default_rng(0)
    offsets = 2 * rng.geometric(0.03, 500) * PAGE_BYTES
    trace = Trace.from_bytes("scattered", None, offsets, np.full(500, PAGE_BYTES), rng.random(500) < 0.5)
    window = Window(trace, 0, len(trace))
    problem = Storage.on(window, mode="admission")
    rule = Settings(half_life=8.0, margin=1.0, threshold=0.5)

    run = Simulation(trace, problem.system)
    run.run(FrequencyReplayer(trace, rule))
    (episode,) = rollout(problem, [window], FrequencyPolicy(window, rule))

    assert episode.metrics["demoted"] == run.summary().demoted > 0
    assert episode.cost == pytest.approx(run.summary().normalised)


def test_it_beats_random_admission_on_a_workload_that_it_was_not_tuned_on():
    trace = find_trace("src1_0", 7)
    system = System.from_names("H&M")

    def latency(name):
        return measure_second_half(trace, system, POLICIES[name].make(trace, system, 0)).mean

    assert latency("frequency") < 0.95 * latency("lru_p05")
