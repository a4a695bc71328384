"""The simplest policies: a fixed device, and LRU with selective admission.

Selective LRU is what production caches offer. A request is either admitted to the fastest device as a whole, or served
in place. The minimum hit count resembles Open CAS's `nhit`, and the sequential cut-off resembles bcache's. Random
admission is the simplest rule of all (discussed by Einziger et al., TinyLFU).
"""

from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

from allocenv.core import Array
from allocenv.jit import kernel, merged
from allocenv.jit.random import KernelRng, uniform
from allocenv.problems.storage.simulator.model import STAY, serve
from allocenv.problems.storage.simulator.simulation import Simulation, measure
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules, System
from allocenv.problems.storage.simulator.trace import Requests, Trace

NO_CUTOFF = 1 << 30

# The tuning grid.
PROBABILITIES = (0.01, 0.02, 0.05, 0.1, 0.2)
HITS = (1, 2, 4, 8, 16, 32)
CUTOFFS = (NO_CUTOFF, 1024, 256, 64, 16)  # pages; the first one wins ties


@dataclass(frozen=True)
class FixedTarget:
    """A `Replayer` that sends every request to the same device. With STAY, no page ever moves."""

    target: int

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        latencies = simulation.next_latencies(n_requests)
        _replay_fixed(simulation.trace.requests, simulation.rules, simulation.state, 0, self.target, latencies)


@kernel
def _replay_fixed(requests: Requests, rules: Rules, state: State, row: int, target: int, latencies: Array) -> None:
    for i in range(latencies.size):
        latencies[i] = serve(requests, rules, state, row, target)


class AdmissionRule(NamedTuple):
    """The conditions for admitting a request to the fastest device. All of them must hold."""

    hits: int = 0  # the minimum number of earlier requests that touched its first page
    probability: float = 1.0
    cutoff: int = NO_CUTOFF  # the maximum length of a sequential run in pages, including this request


ADMIT_ALL = AdmissionRule()
ADMIT_5_PERCENT = AdmissionRule(probability=0.05)  # the best fixed probability


@dataclass(frozen=True)
class SelectiveLru:
    """LRU with selective admission, as a `Replayer`."""

    rule: AdmissionRule

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        requests = simulation.trace.requests
        latencies = simulation.next_latencies(n_requests)
        _replay_selective(requests, simulation.rules, simulation.state, 0, self.rule, simulation.rng, latencies)


@kernel
def _replay_selective(
    requests: Requests, rules: Rules, state: State, row: int, rule: AdmissionRule, rng: KernelRng, latencies: Array
) -> None:
    run_length = 0  # the length of the current sequential run, in pages
    previous_end = -1  # the address after the previous request

    for i in range(latencies.size):
        request = state.next_request[row]
        first_page = requests.first_page[request]
        n_pages = requests.n_pages[request]
        address = requests.address[first_page]

        run_length = run_length + n_pages if address == previous_end else n_pages
        previous_end = address + n_pages

        target = 0 if _admits(rule, state.accesses[row, first_page], run_length, rng) else STAY
        latencies[i] = serve(requests, rules, state, row, target)


@merged
def _admits(rule: AdmissionRule, n_hits: int, run_length: int, rng: KernelRng) -> bool:
    if run_length > rule.cutoff or n_hits < rule.hits:
        return False
    return rule.probability >= 1.0 or uniform(rng) < rule.probability


def tune_admission_rule(trace: Trace, system: System, begin: int = 0, seed: int = 0) -> AdmissionRule:
    """Return the rule that gives selective LRU the lowest mean latency.

    Tuning first simulates each condition alone. It then combines the best one with the others: a cut-off can be paired
    with either a probability or a hit count.

    Args:
        trace: the trace to tune on; pass `trace.halves()[0]` to keep the second half unseen.
        system: the devices and their accounting.
        begin: the first request to measure; earlier ones only warm up the devices.
        seed: the seed for random admission.
    """

    @cache
    def mean_latency(rule: AdmissionRule) -> float:
        return measure(trace, system, SelectiveLru(rule), begin, seed).mean

    filters = [AdmissionRule(probability=probability) for probability in PROBABILITIES]
    filters += [AdmissionRule(hits=hits) for hits in HITS]
    cutoffs = [AdmissionRule(cutoff=cutoff) for cutoff in CUTOFFS]
    best = min(filters + cutoffs, key=mean_latency)

    if best.cutoff < NO_CUTOFF:
        combinations = [best] + [rule._replace(cutoff=best.cutoff) for rule in filters]
    else:
        combinations = [best._replace(cutoff=cutoff) for cutoff in CUTOFFS]
    return min(combinations, key=mean_latency)


def lru_tuned_on_first_half(trace: Trace, system: System, seed: int = 0) -> SelectiveLru:
    """Return selective LRU with the best rule for the first half of the trace."""
    first_half, _ = trace.halves()
    return SelectiveLru(tune_admission_rule(first_half, system, seed=seed))
