"""The actions of mode `placement`, chosen by an oracle or at random, in compiled replays."""

from allocenv.core import Array
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import kernel
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.storage.reward.placement_gain import NO_VALUES, PageValues, page_values, placement_gain_us
from allocenv.problems.storage.simulator.heat import (
    EvictionPrices,
    demote_while_idle,
    may_place,
    serve_and_evict,
    target_of,
)
from allocenv.problems.storage.simulator.heat_settings import HeatSettings, heat_settings_of
from allocenv.problems.storage.simulator.history import History, history_of
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem, System
from allocenv.problems.storage.simulator.trace import Requests, Trace
from allocenv.problems.storage.solvers.choosers import IN_HINDSIGHT


class PlacementReplayer:
    """A `Replayer` with the actions of mode `placement`.

    Args:
        trace: the trace.
        system: the devices and their accounting.
        chooser: who chooses the device, IN_HINDSIGHT or AT_RANDOM; see `choosers.py`.
    """

    tiers_only = True

    def __init__(self, trace: Trace, system: System, chooser: int) -> None:
        compiled_system = system.compile(trace)
        self.chooser = chooser
        self._history = history_of(trace.requests, compiled_system)
        self._settings = heat_settings_of(system)
        self._values = NO_VALUES
        if chooser == IN_HINDSIGHT:
            self._values = page_values(trace, compiled_system, self._history, self._settings, len(trace))

        self._prices = allocate_arrays(EvictionPrices, B=1, D=len(system.devices))

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        _replay(
            simulation.trace.requests,
            simulation.compiled_system,
            self._history,
            self._settings,
            self._values,
            simulation.state,
            self._prices,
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
    values: PageValues,
    state: State,
    prices: EvictionPrices,
    chooser: int,
    rng: KernelRng,
    latencies: Array,
) -> None:
    for i in range(latencies.size):
        demote_while_idle(requests, system, history, settings, state, prices, 0)

        if chooser == IN_HINDSIGHT:
            device = _choose_in_hindsight(requests, system, values, state)
        else:
            device = _choose_at_random(requests, system, state, rng)

        target = target_of(requests, system, state, 0, device)
        latencies[i] = serve_and_evict(requests, system, history, settings, state, prices, 0, target)


@kernel
def _choose_in_hindsight(requests: Requests, system: CompiledSystem, values: PageValues, state: State) -> int:
    best_device: int = system.capacity.size - 1
    best_gain_us = 0.0

    for device in range(system.capacity.size - 1):
        if may_place(requests, system, state, 0, device):
            gain_us = placement_gain_us(requests, system, values, state, 0, device)
            if gain_us > best_gain_us:
                best_device = device
                best_gain_us = gain_us
    return best_device


@kernel
def _choose_at_random(requests: Requests, system: CompiledSystem, state: State, rng: KernelRng) -> int:
    """Sample a legal device from a reservoir of one."""
    chosen_device: int = system.capacity.size - 1
    n_legal = 1

    for device in range(system.capacity.size - 1):
        if may_place(requests, system, state, 0, device):
            n_legal += 1
            if next_bits(rng) % n_legal == 0:
                chosen_device = device
    return chosen_device
