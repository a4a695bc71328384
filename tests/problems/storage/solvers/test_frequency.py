"""The baseline rule `frequency`."""

import numpy as np
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.core import resource_state
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.simulator.model import STAY
from allocenv.problems.storage.simulator.simulation import Simulation, measure_second_half
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.solvers.frequency import FrequencyReplayer, Settings
from allocenv.problems.storage.solvers.registry import POLICIES
from tests.reference.storage_frequency_reference import admits, choose_victims
from tests.support.storage_traces import slow_twin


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
    twin = slow_twin(trace, system)

    for _ in range(len(trace)):
        run.run(replayer, 1)
        if admits(twin, rule):
            twin.serve(0, choose_victims(twin))
        else:
            twin.serve(STAY)
        assert resource_state._linked_items(run.state.alloc, 0, 0) == twin.devices[0].pages


def test_it_beats_random_admission_on_a_workload_that_it_was_not_tuned_on():
    trace = find_trace("src1_0", 7)
    system = System.from_names("H&M")

    def latency(name):
        return measure_second_half(trace, system, POLICIES[name].make(trace, system, 0)).mean

    assert latency("frequency") < 0.95 * latency("lru_p05")
