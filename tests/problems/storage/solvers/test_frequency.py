"""The baseline rule `frequency`."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.simulator.serving import STAY
from allocenv.problems.storage.simulator.simulation import Simulation, measure_second_half
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.solvers.frequency import FrequencyReplayer, Settings
from allocenv.problems.storage.solvers.registry import POLICIES
from tests.reference.storage_frequency_reference import admits, choose_victims
from tests.support.storage_traces import slow_twin, trace_of

pytestmark = pytest.mark.slow

N_REQUESTS = 60


@settings(max_examples=40, deadline=None)
@given(
    devices=st.sampled_from(("H&M", "H&M&L_SSD")), max_pages=st.sampled_from((3, 12, 50)), seed=st.integers(0, 2**32)
)
def test_the_rule_moves_the_same_pages_as_the_reference(devices, max_pages, seed):
    rng = np.random.default_rng(seed)
    first_pages = rng.integers(0, 20, N_REQUESTS) + 100 * rng.integers(0, 3, N_REQUESTS)
    trace = trace_of(first_pages, rng.integers(1, max_pages, N_REQUESTS), rng.random(N_REQUESTS) < 0.5)
    system = System.from_names(devices, (0.3,) * devices.count("&"))
    rule = Settings(*rng.uniform(0.1, (8.0, 2.0, 2.0)))

    simulation = Simulation(trace, system)
    replayer = FrequencyReplayer(trace, rule)
    twin = slow_twin(trace, system)

    for _ in range(len(trace)):
        simulation.run(replayer, 1)
        if admits(twin, rule):
            twin.serve(0, choose_victims(twin))
        else:
            twin.serve(STAY)

        assert resource_state._linked_items(simulation.state.alloc, 0, 0) == twin.devices[0].pages


def test_the_rule_beats_random_admission_on_a_workload_that_it_was_not_tuned_on():
    trace = find_trace("like_src1_0", seed=7)
    system = System.from_names("H&M")

    def latency(name):
        return measure_second_half(trace, system, POLICIES[name].make(trace, system, 0)).mean

    assert latency("frequency") < 0.95 * latency("lru_p05")
