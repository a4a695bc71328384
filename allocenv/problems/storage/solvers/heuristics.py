"""The simplest policies: a fixed device, and LRU that admits requests at random.

A request is either admitted to the fastest device as a whole, or served in place. Random admission is the simplest
filter of all (discussed by Einziger et al., TinyLFU).
"""

from dataclasses import dataclass

from allocenv.core import Array
from allocenv.jit import kernel
from allocenv.jit.random import KernelRng, uniform
from allocenv.problems.storage.simulator.serving import STAY, serve
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Requests


@dataclass(frozen=True)
class FixedTarget:
    """A `Replayer` that sends every request to the same device. With STAY, no page ever moves."""

    target: int

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        latencies = simulation.next_latencies(n_requests)
        _replay_fixed(
            simulation.trace.requests, simulation.compiled_system, simulation.state, 0, self.target, latencies
        )


@kernel
def _replay_fixed(
    requests: Requests, system: CompiledSystem, state: State, row: int, target: int, latencies: Array
) -> None:
    for i in range(latencies.size):
        latencies[i] = serve(requests, system, state, row, target)


@dataclass(frozen=True)
class Lru:
    """A `Replayer` that admits each request with a fixed probability, and evicts the least recently used pages."""

    probability: float = 1.0

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        requests = simulation.trace.requests
        latencies = simulation.next_latencies(n_requests)
        _replay_lru(
            requests, simulation.compiled_system, simulation.state, 0, self.probability, simulation.rng, latencies
        )


@kernel
def _replay_lru(
    requests: Requests,
    system: CompiledSystem,
    state: State,
    row: int,
    probability: float,
    rng: KernelRng,
    latencies: Array,
) -> None:
    for i in range(latencies.size):
        target = 0 if uniform(rng) < probability else STAY
        latencies[i] = serve(requests, system, state, row, target)
