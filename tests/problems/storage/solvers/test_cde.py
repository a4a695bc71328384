"""Cold-data eviction, a baseline of Sibyl's comparison."""

import pytest

from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.solvers.cde import CDE
from tests.support.storage_systems import two_devices
from tests.support.storage_traces import READ, WRITE, trace_of_requests

pytestmark = pytest.mark.slow

FAST = 0
SLOW = 1


def test_only_random_or_hot_writes_go_to_the_fast_device():
    requests_and_devices = [
        ((0, 1, WRITE), FAST),  # counts as random, because it is small
        ((1, 2, WRITE), SLOW),  # sequential
        ((3, 2, WRITE), SLOW),  # sequential
        ((1, 2, WRITE), FAST),  # does not continue the previous request
        ((3, 2, WRITE), FAST),  # sequential, but hot
        ((8, 2, READ), SLOW),  # reads are served in place
    ]
    trace = trace_of_requests([request for request, _ in requests_and_devices])
    simulation = Simulation(trace, two_devices(1.0))
    policy = CDE(random_kib=4, hot_writes=2)

    for first_page, (_, expected_device) in zip(trace.requests.first_page, requests_and_devices, strict=True):
        simulation.run(policy, 1)
        assert simulation.state.alloc.bin_of[0, first_page] == expected_device
