"""Cold-data eviction, a baseline of Sibyl's comparison."""

import numpy as np

from allocenv.core.resource_state import check
from allocenv.problems.storage.simulator.devices import Device
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.system import System
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.solvers.cde import CDE

FAST, SLOW = Device("fast", 10, 20, 1, 2), Device("slow", 100, 300, 5, 7)


def trace_of(requests):
    """Requests (first page, pages, whether it writes)."""
    first, pages, write = (np.array(column) for column in zip(*requests, strict=True))
    return Trace.from_bytes("hand-made", None, first * PAGE_BYTES, pages * PAGE_BYTES, write.astype(bool))


def replayed(requests, share, policy):
    run = Simulation(trace_of(requests), System((FAST, SLOW), (share,)))
    run.run(policy)
    check(run.state.alloc, 0)
    return run


def test_cold_eviction_sends_up_what_is_random_or_hot_and_down_what_is_not():
    # 4-KiB writes are random; of two 8-KiB writes in sequence the second is cold until it is written often
    policy = CDE(random_kib=4, hot_writes=2)
    requests = [(0, 1, 1), (1, 2, 1), (3, 2, 1), (1, 2, 1), (3, 2, 1), (8, 2, 0)]
    run = Simulation(trace_of(requests), System((FAST, SLOW), (1.0,)))
    homes = []
    while run.next_request < len(requests):
        run.run(policy, 1)
        homes.append(int(run.state.alloc.bin_of[0, run.trace.requests.first_page[run.next_request - 1]]))
    # random by size; sequential; sequential; not after the last; sequential, but hot; a read, served in place
    assert homes == [0, 1, 1, 0, 0, 1]
