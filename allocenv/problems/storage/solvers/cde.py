"""Cold-data eviction (CDE): hot or random writes go to the fastest device, and all others to the slowest.

Reads are served in place, so a trace without writes stays on the slowest device.

Source: Matsui et al., Proc. IEEE 2017, as run by Sibyl (ISCA 2022, section 7).
"""

from itertools import product

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.serving import STAY, serve
from allocenv.problems.storage.simulator.simulation import Simulation, measure
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem, System
from allocenv.problems.storage.simulator.trace import Requests, Trace

# The tuning grid.
RANDOM_KIB = (4, 16, 64)
HOT_WRITES = (2, 4)


class CDE:
    """Cold-data eviction, as a `Replayer`.

    Args:
        random_kib: a write counts as random if it is at most this large, or does not continue the previous request.
        hot_writes: a page counts as hot once it has this many writes, including the current one.
    """

    def __init__(self, random_kib: int = 16, hot_writes: int = 4) -> None:
        self.random_kib = random_kib
        self.hot_writes = hot_writes
        self._n_writes: IntArray | None = None  # [M]  the number of writes starting at each page

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        trace = simulation.trace
        if self._n_writes is None:
            self._n_writes = np.zeros(trace.n_pages, np.int32)

        random_pages = self.random_kib * 1024 // trace.page_bytes
        latencies = simulation.next_latencies(n_requests)
        _replay(
            trace.requests,
            simulation.compiled_system,
            simulation.state,
            0,
            self._n_writes,
            random_pages,
            self.hot_writes,
            latencies,
        )


def tuned_cde(trace: Trace, system: System) -> CDE:
    """Return CDE with the settings that give the lowest latency on the first half of the trace."""
    first_half, _ = trace.halves()

    def mean_latency(settings: tuple[int, int]) -> float:
        return measure(first_half, system, CDE(*settings), begin=0).mean

    return CDE(*min(product(RANDOM_KIB, HOT_WRITES), key=mean_latency))


@kernel
def _replay(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    row: int,
    n_writes: IntArray,
    random_pages: int,
    hot_writes: int,
    latencies: Array,
) -> None:
    slowest = system.capacity.size - 1

    for i in range(latencies.size):
        request = state.next_request[row]
        target = STAY

        if requests.is_write[request]:
            first_page = requests.first_page[request]
            n_writes[first_page] += 1
            is_hot = n_writes[first_page] >= hot_writes
            is_random = requests.n_pages[request] <= random_pages or not _continues_previous(requests, request)
            target = 0 if is_hot or is_random else slowest

        latencies[i] = serve(requests, system, state, row, target)


@kernel
def _continues_previous(requests: Requests, request: int) -> bool:
    """Return whether a request begins at the address where the one before it ended."""
    if request == 0:
        return False
    previous_end = requests.address[requests.first_page[request - 1]] + requests.n_pages[request - 1]
    return bool(requests.address[requests.first_page[request]] == previous_end)
