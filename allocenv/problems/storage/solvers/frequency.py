"""The `frequency` rule: admit a request if its pages are used more often than the page it would evict.

Each page has an access count that decays exponentially. The rule learns nothing and ignores the devices' speeds.

Source: Einziger et al., "TinyLFU: A Highly Efficient Cache Admission Policy", ACM Transactions on Storage, 2017.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.resource_state import NO_ITEM
from allocenv.jit import by_address, kernel
from allocenv.jit.indices import as_index
from allocenv.problems.storage.simulator.moves import can_admit, count_elsewhere
from allocenv.problems.storage.simulator.serving import STAY, serve_on_tiers
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.problems.storage.simulator.victims import MAX_RUN_PAGES, line_up, may_evict, run_around

ROW = 0  # a simulation has a single row
PAGES = 0  # the only resource of a device
FASTEST = 0  # the only device that the rule admits to

# A neighbour is evicted along with the victim if its age is at least this fraction of the victim's.
NEIGHBOUR_AGE_RATIO = 0.25


class Settings(NamedTuple):
    """Parameters of the rule. A request's frequency is the mean count of its missing pages, plus 1 for a write."""

    half_life: float  # the counts' half-life in page accesses, as a multiple of the fastest device's capacity
    margin: float  # how far the frequency must exceed the least recently used page's count
    threshold: float  # the minimum frequency while the fastest device still has room


# Tuned on the `validation` traces: `python -m benchmarks.tuning.rules storage`.
TUNED_SETTINGS = Settings(half_life=8.0, margin=3.0, threshold=2.5)


@by_address
class AccessCounts(NamedTuple):
    """Decaying access counts of M pages."""

    value: Array  # [M]  the count as of the page's last access
    updated: Array  # [M]  the clock at that access
    clock: Array  # [1]  the current time, in half-lives
    next_request: LongArray  # [1]  the first request not yet counted

    @classmethod
    def zeros(cls, n_pages: int) -> AccessCounts:
        return cls(np.zeros(n_pages), np.zeros(n_pages), np.zeros(1), np.zeros(1, np.int64))


class FrequencyReplayer:
    """The rule as a `Replayer` for a whole trace. Each victim's old neighbours are evicted in the same I/O."""

    tiers_only = True

    def __init__(self, trace: Trace, settings: Settings = TUNED_SETTINGS) -> None:
        self.settings = settings
        self._counts = AccessCounts.zeros(trace.n_pages)

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        requests = simulation.trace.requests
        latencies = simulation.next_latencies(n_requests)
        _replay(requests, simulation.compiled_system, simulation.state, self.settings, self._counts, latencies)


@kernel
def _count_of(counts: AccessCounts, page: int) -> float:
    return float(counts.value[page] * 0.5 ** (counts.clock[0] - counts.updated[page]))


@kernel
def _count_requests(requests: Requests, counts: AccessCounts, end: int, half_life: float) -> None:
    """Bring the counts up to date with the requests before `end`; `half_life` is in page accesses."""
    for request in range(counts.next_request[0], end):
        counts.clock[0] += requests.n_pages[request] / half_life
        first_page = requests.first_page[request]
        for page in range(first_page, first_page + requests.n_pages[request]):
            counts.value[page] = _count_of(counts, page) + 1.0
            counts.updated[page] = counts.clock[0]
    counts.next_request[0] = end


@kernel
def _admits(requests: Requests, system: CompiledSystem, state: State, settings: Settings, counts: AccessCounts) -> bool:
    """Return whether the pages of the next request move to the fastest device."""
    request = state.next_request[ROW]
    _count_requests(requests, counts, request, settings.half_life * max(system.capacity[FASTEST], 1))
    if not can_admit(requests, system, state, ROW, FASTEST):
        return False

    n_missing = 0
    total = 0.0
    first_page = requests.first_page[request]
    for page in range(first_page, first_page + requests.n_pages[request]):
        if state.alloc.bin_of[ROW, page] != FASTEST:
            n_missing += 1
            total += _count_of(counts, page)
    frequency = total / n_missing + (1.0 if requests.is_write[request] else 0.0)

    if state.alloc.used[ROW, PAGES, FASTEST] + n_missing <= system.capacity[FASTEST]:
        return frequency >= settings.threshold
    return bool(frequency >= _count_of(counts, state.alloc.last_held[ROW, FASTEST]) + settings.margin)


@kernel
def _choose_victims(requests: Requests, system: CompiledSystem, state: State) -> None:
    """Line up the next request's victims."""
    request = state.next_request[ROW]
    first_page = requests.first_page[request]
    n_pages = requests.n_pages[request]
    spared = (as_index(first_page), first_page + n_pages)

    n_free = system.capacity[FASTEST] - state.alloc.used[ROW, PAGES, FASTEST]
    n_free -= count_elsewhere(state.alloc.bin_of, ROW, first_page, n_pages, FASTEST)

    victim = state.alloc.last_held[ROW, FASTEST]
    while n_free < 0 and victim != NO_ITEM:
        next_victim = state.alloc.prev_held[ROW, victim]
        if may_evict(state, ROW, FASTEST, victim, spared):
            begin, end = run_around(requests.address, state, ROW, victim, spared, NEIGHBOUR_AGE_RATIO, MAX_RUN_PAGES)
            while begin <= next_victim < end:
                next_victim = state.alloc.prev_held[ROW, next_victim]
            line_up(state, ROW, begin, end, as_index(FASTEST + 1))
            n_free += end - begin
        victim = next_victim


@kernel
def _replay(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    settings: Settings,
    counts: AccessCounts,
    latencies: Array,
) -> None:
    """Serve the next requests, and write their latencies."""
    for i in range(latencies.size):
        target = STAY
        if _admits(requests, system, state, settings, counts):
            target = FASTEST
            _choose_victims(requests, system, state)
        latencies[i] = serve_on_tiers(requests, system, state, ROW, target)
