"""The rule `heat`, and the other ways to prefetch on top of its placement and demotion (`simulator/heat.py`).

The rule prefetches an extent if the time that a read of it would save, times the probability of that read, exceeds
the wear, the price of the room, and the expected delay of other requests. The probability is a logistic function: for
a neighbour of the read, of the sequential streak, the distance and the extent's heat; for a successor, of how often it
has repeated.

`readahead` is the textbook prefetcher of operating systems. It fetches one extent after a read that continues another,
and doubles that window with each further sequential read. It ignores what a fetch costs.

Source: Wu et al., "Linux readahead: less tricks for more", Linux Symposium 2007.
"""

import math

from allocenv.core import Array
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import kernel
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.storage.observation.migration import STOP_SLOT
from allocenv.problems.storage.reward.prefetch_gain import NO_INDEX, AccessIndex, index_accesses, prefetch_gain_us
from allocenv.problems.storage.simulator.costs import access_us, page_saving_us, wear_us
from allocenv.problems.storage.simulator.devices import READ
from allocenv.problems.storage.simulator.heat import (
    EvictionPrices,
    choose_target,
    demote_while_idle,
    room_price_us,
    serve_and_evict,
)
from allocenv.problems.storage.simulator.heat_settings import (
    HeatSettings,
    PrefetchSettings,
    heat_settings_of,
    prefetch_settings_of,
)
from allocenv.problems.storage.simulator.history import TIME_CONSTANTS, History, heat_at, history_of
from allocenv.problems.storage.simulator.prefetch import (
    BEHIND,
    FIRST_SUCCESSOR,
    N_AHEAD,
    N_CANDIDATES,
    CandidateExtents,
    list_candidates,
    may_prefetch,
    pages_to_promote,
    prefetch,
    source_of,
    validate_room_to_prefetch,
)
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem, System
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.problems.storage.solvers.choosers import AT_RANDOM, BY_READAHEAD, BY_RULE, IN_HINDSIGHT, NOT_AT_ALL

RATE_WINDOW = 32  # the requests from which the rule estimates the rate of arrivals


class HeatReplayer:
    """A `Replayer` that places and demotes by heat. In an open loop it also prefetches.

    Args:
        trace: the trace. To prefetch, it must come from `prefetch.with_room_to_prefetch`.
        system: the devices and their accounting.
        chooser: who chooses the extents to prefetch; see `choosers.py`.

    Attributes:
        settings: those of placement and demotion.
        prefetch_settings: those of the rule's prefetching.
    """

    tiers_only = True

    def __init__(self, trace: Trace, system: System, chooser: int = BY_RULE) -> None:
        compiled_system = system.compile(trace)
        self.chooser = chooser if compiled_system.open_loop else NOT_AT_ALL
        if self.chooser != NOT_AT_ALL:
            validate_room_to_prefetch(trace)

        self.settings = heat_settings_of(system)
        self.prefetch_settings = prefetch_settings_of(system)
        self._history = history_of(trace.requests, compiled_system)
        self._index = index_accesses(trace) if chooser == IN_HINDSIGHT else NO_INDEX

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        if simulation.next_request == 0:
            self._prices = allocate_arrays(EvictionPrices, B=1, D=len(simulation.system.devices))
            self._candidates = allocate_arrays(CandidateExtents, B=1, C=N_CANDIDATES)

        _replay(
            simulation.trace.requests,
            simulation.compiled_system,
            self._history,
            self.settings,
            self.prefetch_settings,
            self._index,
            simulation.state,
            self._prices,
            self._candidates,
            self.chooser,
            simulation.rng,
            simulation.next_latencies(n_requests),
        )


@kernel
def _replay(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    prefetch_settings: PrefetchSettings,
    index: AccessIndex,
    state: State,
    prices: EvictionPrices,
    candidates: CandidateExtents,
    chooser: int,
    rng: KernelRng,
    latencies: Array,
) -> None:
    """Use the idle time before each of the next requests, and serve it."""
    for i in range(latencies.size):
        while chooser != NOT_AT_ALL and may_prefetch(requests, system, state, 0):
            if chooser == IN_HINDSIGHT:
                slot, device = _choose_in_hindsight(
                    requests, system, history, settings, index, state, prices, candidates
                )
            elif chooser == AT_RANDOM:
                slot, device = _choose_at_random(system, state, candidates, rng)
            elif chooser == BY_READAHEAD:
                slot, device = choose_by_readahead(system, history, state, candidates, 0)
            else:
                slot, device = choose_by_rule(
                    requests, system, history, settings, prefetch_settings, state, prices, candidates, 0
                )

            if slot == STOP_SLOT:
                break
            prefetch(requests, system, state, candidates, 0, slot, device)

        demote_while_idle(requests, system, history, settings, state, prices, 0)
        target = choose_target(requests, system, history, settings, state, prices, 0)
        list_candidates(requests, history, state, candidates, 0)
        latencies[i] = serve_and_evict(requests, system, history, settings, state, prices, 0, target)


@kernel
def choose_by_rule(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    prefetch_settings: PrefetchSettings,
    state: State,
    prices: EvictionPrices,
    candidates: CandidateExtents,
    row: int,
) -> tuple[int, int]:
    """Return the slot and the device with the highest expected gain, or the stop if none has any."""
    best_slot = STOP_SLOT
    best_device = system.capacity.size - 1
    best_gain_us = 0.0

    for slot in range(N_CANDIDATES):
        if source_of(state.alloc.bin_of, candidates, row, slot) == 0:
            continue

        log_odds = _log_odds(requests, history, prefetch_settings, state, candidates, row, slot)
        n_reads = prefetch_settings.reads_per_hit / (1.0 + math.exp(-log_odds))

        device, gain_us = best_promotion(requests, system, settings, state, prices, candidates, row, slot, n_reads)
        if gain_us > best_gain_us:
            best_slot = slot
            best_device = device
            best_gain_us = gain_us
    return best_slot, best_device


@kernel
def best_promotion(
    requests: Requests,
    system: CompiledSystem,
    settings: HeatSettings,
    state: State,
    prices: EvictionPrices,
    candidates: CandidateExtents,
    row: int,
    slot: int,
    n_reads: float,
) -> tuple[int, float]:
    """Return the best device for an extent that expects `n_reads` reads, and the gain, which is 0 if none pays."""
    read = state.next_request[row] - 1
    first_in_window = max(read - RATE_WINDOW, 0)
    window_us = (requests.time[read] - requests.time[first_in_window]) * system.us_per_tick
    arrivals_per_us = (read - first_in_window) / max(window_us, 1.0)

    source = source_of(state.alloc.bin_of, candidates, row, slot)
    read_pages = requests.n_pages[read] if slot < FIRST_SUCCESSOR else candidates.n_pages[row, slot]

    best_device = source
    best_gain_us = 0.0
    for device in range(source):
        cost_us = settings.wear_weight * wear_us(system, device, 1)
        cost_us += room_price_us(system, settings, prices, row, device, True)
        n_pages = pages_to_promote(system, state, candidates, row, slot, device)
        gain_us = n_pages * (n_reads * page_saving_us(system, source, device, read_pages) - cost_us)

        # A request that arrives during the prefetch waits for half of it, on average.
        busy_us = access_us(system, source, READ, n_pages, False)
        gain_us -= arrivals_per_us * busy_us * busy_us / 2
        if gain_us > best_gain_us:
            best_device = device
            best_gain_us = gain_us
    return best_device, best_gain_us


@kernel
def _log_odds(
    requests: Requests,
    history: History,
    settings: PrefetchSettings,
    state: State,
    candidates: CandidateExtents,
    row: int,
    slot: int,
) -> float:
    read = state.next_request[row] - 1
    n_pages = candidates.n_pages[row, slot]

    if slot >= FIRST_SUCCESSOR:
        rank = slot - FIRST_SUCCESSOR
        log_odds = settings.successor_bias + rank * settings.rank_bias
        return log_odds + settings.repeat_weight * math.log2(1.0 + history.n_repeats[read, rank])

    if slot == BEHIND:
        log_odds = settings.bias + settings.behind_bias
        distance = n_pages
    else:
        log_odds = settings.bias + settings.streak_weight * math.log2(1.0 + history.streak[read])
        distance = candidates.first_page[row, slot] + n_pages - requests.first_page[read] - requests.n_pages[read]

    last_use = state.last_access[row, candidates.first_page[row, slot] + n_pages // 2]
    heat = heat_at(history, last_use, read, len(TIME_CONSTANTS) - 1)
    log_odds += settings.distance_weight * math.log2(1.0 + distance / requests.n_pages[read])
    return log_odds + settings.heat_weight * math.log2(1.0 + 4.0 * heat)


@kernel
def choose_by_readahead(
    system: CompiledSystem, history: History, state: State, candidates: CandidateExtents, row: int
) -> tuple[int, int]:
    """Return the nearest extent of the readahead window that can go to the fastest device, or else the stop."""
    streak = history.streak[state.next_request[row] - 1]

    n_extents = 0
    if streak > 0:
        n_extents = min(1 << min(streak - 1, N_AHEAD), N_AHEAD)  # a long streak would overflow the shift

    for slot in range(n_extents):
        if pages_to_promote(system, state, candidates, row, slot, 0) > 0:
            return slot, 0
    return STOP_SLOT, system.capacity.size - 1


@kernel
def _choose_in_hindsight(
    requests: Requests,
    system: CompiledSystem,
    history: History,
    settings: HeatSettings,
    index: AccessIndex,
    state: State,
    prices: EvictionPrices,
    candidates: CandidateExtents,
) -> tuple[int, int]:
    best_slot = STOP_SLOT
    best_device = system.capacity.size - 1
    best_gain_us = 0.0
    horizon = requests.time.size

    for slot in range(N_CANDIDATES):
        for device in range(system.capacity.size - 1):
            if pages_to_promote(system, state, candidates, 0, slot, device) > 0:
                gain_us = prefetch_gain_us(
                    requests,
                    system,
                    history,
                    settings,
                    index,
                    state,
                    prices,
                    candidates,
                    0,
                    slot,
                    device,
                    horizon,
                    1.0,
                    1.0,
                )
                if gain_us > best_gain_us:
                    best_slot = slot
                    best_device = device
                    best_gain_us = gain_us
    return best_slot, best_device


@kernel
def _choose_at_random(
    system: CompiledSystem, state: State, candidates: CandidateExtents, rng: KernelRng
) -> tuple[int, int]:
    """Sample a legal slot and one of its legal devices, each from a reservoir of one."""
    chosen_slot = STOP_SLOT
    chosen_device = system.capacity.size - 1
    n_slots = 1

    for slot in range(N_CANDIDATES):
        device_of_slot = 0
        n_devices = 0
        for device in range(system.capacity.size - 1):
            if pages_to_promote(system, state, candidates, 0, slot, device) > 0:
                n_devices += 1
                if next_bits(rng) % n_devices == 0:
                    device_of_slot = device

        if n_devices > 0:
            n_slots += 1
            if next_bits(rng) % n_slots == 0:
                chosen_slot = slot
                chosen_device = device_of_slot
    return chosen_slot, chosen_device
