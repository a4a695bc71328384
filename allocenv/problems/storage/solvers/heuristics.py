"""TODO."""

from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, IntArray
from allocenv.jit import inlined, kernel
from allocenv.jit.random import next_bits
from allocenv.problems.storage.model import STAY, may_migrate, migrate, serve
from allocenv.problems.storage.simulation import Simulation, measure
from allocenv.problems.storage.system import System
from allocenv.problems.storage.trace import Trace

NO_CUTOFF = 1 << 30
PROBABILITIES = (0.01, 0.02, 0.05, 0.1, 0.2)
HITS = (1, 2, 4, 8, 16, 32)
CUTOFFS = (NO_CUTOFF, 1024, 256, 64, 16)  # pages; no cut-off wins ties


class AdmissionRule(NamedTuple):
    """Conditions for admitting a request to the fastest device; all must hold."""

    hits: int = 0  # minimum number of earlier requests that touched its first page
    probability: float = 1.0
    cutoff: int = NO_CUTOFF  # maximum pages of a sequential run up to and including this request

    def described(self, page_bytes: int) -> str:
        """Return the rule in words."""
        told = [f"{self.probability:.0%} of the requests"] if self.probability < 1 else []
        told += [f"requests to data used at least {self.hits}x before"] if self.hits else []
        told += [f"sequential runs up to {self.cutoff * page_bytes // 1024} KiB"] if self.cutoff < NO_CUTOFF else []
        return f"LRU that admits {' and only '.join(told) or 'all requests'}"


ADMISSIONS = {
    "lru": AdmissionRule(),
    "lru_p05": AdmissionRule(probability=0.05),  # the best fixed probability
}


@inlined
def admits(x, s, b, rule, run, random):
    """Return whether the next request, which ends a sequential run of `run` pages, is admitted."""
    t = s.next_request[b]
    if run > rule.cutoff or s.accesses[b, x.first_page[t]] < rule.hits:
        return False
    return rule.probability >= 1.0 or (next_bits(random) >> 10) * (1.0 / (1 << 53)) < rule.probability


@kernel
def replay_selective(x, rules, s, b, rule, random, latency, n):
    """Serve the next n requests under LRU with selective admission; write the latency of each [n]."""
    run = 0
    after = -1
    for i in range(n):
        t = s.next_request[b]
        address = x.address[x.first_page[t]]
        run = run + x.n_pages[t] if address == after else x.n_pages[t]
        after = address + x.n_pages[t]
        target = 0 if admits(x, s, b, rule, run, random) else STAY
        latency[i] = serve(x, rules, s, b, target)


@kernel
def replay_fixed(x, rules, s, b, target, latency, n):
    """Serve the next n requests, each with the same target; write the latency of each [n]."""
    for i in range(n):
        latency[i] = serve(x, rules, s, b, target)


@dataclass(frozen=True)
class SelectiveLru:
    """LRU with selective admission, as a Replayer."""

    rule: AdmissionRule

    def __call__(self, run: Simulation, n: int) -> None:
        latency = run.next_latencies(n)
        replay_selective(run.trace.requests, run.rules, run.state, 0, self.rule, run.random, latency, n)


@dataclass(frozen=True)
class FixedTarget:
    """Fixed target for every request, or (STAY) the devices of its pages, as a Replayer."""

    target: int

    def __call__(self, run: Simulation, n: int) -> None:
        replay_fixed(run.trace.requests, run.rules, run.state, 0, self.target, run.next_latencies(n), n)


def tuned_selective(trace: Trace, system: System, begin: int = 0, seed: int = 0) -> AdmissionRule:
    """Return the setting of selective LRU with the lowest mean latency.

    Args:
        trace: the trace to tune on; pass `trace.halves()[0]` to keep the second half unseen.
        system: the devices and their accounting.
        begin: the first request that counts; those before only fill the devices.
        seed: seed of random admission.
    """

    known: dict[AdmissionRule, float] = {}

    def best(rules: list[AdmissionRule]) -> AdmissionRule:
        for rule in rules:
            if rule not in known:
                known[rule] = measure(trace, system, SelectiveLru(rule), begin, seed).mean
        return min(rules, key=known.__getitem__)

    alone = [*(AdmissionRule(probability=p) for p in PROBABILITIES), *(AdmissionRule(hits=k) for k in HITS)]
    found = best([*alone, *(AdmissionRule(cutoff=cutoff) for cutoff in CUTOFFS)])
    if found.cutoff < NO_CUTOFF:
        return best([found, *(rule._replace(cutoff=found.cutoff) for rule in alone)])
    return best([found._replace(cutoff=cutoff) for cutoff in CUTOFFS])


def hindsight_tuned(trace: Trace, system: System, seed: int = 0) -> SelectiveLru:
    """Return selective LRU tuned on the second half of the trace, on which it is evaluated: an oracle."""
    return SelectiveLru(tuned_selective(trace, system, len(trace) // 2, seed))


def tuned_before(trace: Trace, system: System, seed: int = 0) -> SelectiveLru:
    """Return selective LRU tuned on the first half of the trace."""
    return SelectiveLru(tuned_selective(trace.halves()[0], system, 0, seed))


RANDOM_KIB = (4, 16, 64)
HOT_WRITES = (2, 4)


@dataclass
class CDE:
    """Cold-data eviction, as a Replayer: hot or random writes go to the fastest device, others to the slowest.

    Reads are served where their pages are, so a trace without writes stays on the slowest device (Matsui et al., Proc.
    IEEE 2017, as run by Sibyl, ISCA 2022, section 7).

    Args:
        random_kib: a write is random if it has at most this size or does not continue the previous request.
        hot_writes: a page is hot from this number of writes on, including the current one.
    """

    random_kib: int = 16
    hot_writes: int = 4
    _writes: IntArray | None = field(default=None, init=False, repr=False)  # [M] writes so far, by first page

    def __call__(self, run: Simulation, n: int) -> None:
        if self._writes is None:
            self._writes = np.zeros(run.trace.n_pages, np.int32)
        x, small = run.trace.requests, self.random_kib * 1024 // run.trace.page_bytes
        replay_cde(x, run.rules, run.state, 0, self._writes, small, self.hot_writes, run.next_latencies(n), n)


@kernel
def replay_cde(x, rules, s, b, writes, small, hot, latency, n):
    """Serve the next n requests, counting `writes` [M]; write the latency of each [n]."""
    for i in range(n):
        t, target = s.next_request[b], STAY
        if x.is_write[t]:
            first = x.first_page[t]
            writes[first] += 1
            follows = t > 0 and x.address[first] == x.address[x.first_page[t - 1]] + x.n_pages[t - 1]
            is_random = x.n_pages[t] <= small or not follows
            target = 0 if is_random or writes[first] >= hot else rules.capacity.size - 1
        latency[i] = serve(x, rules, s, b, target)


def tuned_cde(trace: Trace, system: System) -> CDE:
    """Return CDE with the limits that give the lowest latency on the first half of the trace."""
    before = trace.halves()[0]
    grid = [(kib, writes) for kib in RANDOM_KIB for writes in HOT_WRITES]
    return CDE(*min(grid, key=lambda limits: measure(before, system, CDE(*limits), 0).mean))


EPOCHS = 100  # per trace, if that gives epochs within the lengths that HPS tries
SHORTEST, LONGEST = 1_000, 10_000  # requests


def epoch_of(trace: Trace) -> int:
    """Return the length of the epochs for a trace, in requests."""
    return int(np.clip(len(trace) // EPOCHS, SHORTEST, LONGEST))


class HPS:
    """Epoch-based migration, as a Replayer (Meswani et al., HPCA 2015; as run by Sibyl, ISCA 2022, section 7).

    At the end of an epoch the most used pages move to the fastest device, where the least used ones make room, both in
    the background. Access counts are halved after each epoch. In between, requests are served where their pages are.

    Args:
        length: requests of an epoch, counted from the first request of the trace.
        threshold: pages with up to this count stay below.
    """

    tiers_only = True

    def __init__(self, length: int, threshold: float = 2.0) -> None:
        if length < 1:
            raise ValueError(f"Expected length >= 1, got {length}.")
        self.length, self.threshold = length, threshold
        self._counts: Array = np.zeros(0)

    def __call__(self, run: Simulation, n: int) -> None:
        end = run.at + n
        while run.at < end:
            if run.at and run.at % self.length == 0:
                self._migrate(run)
            count = min(end, (run.at // self.length + 1) * self.length) - run.at
            replay_fixed(run.trace.requests, run.rules, run.state, 0, STAY, run.next_latencies(count), count)

    def _migrate(self, run: Simulation) -> None:
        accesses = run.trace.part(run.at - self.length, run.at).page_accesses
        latest = np.bincount(accesses, minlength=run.trace.n_pages)
        self._counts = latest + (self._counts / 2 if len(self._counts) else 0.0)
        on_fastest = run.state.alloc.bin_of[0] == 0
        up, down = choose_swaps(self._counts - self.threshold, on_fastest, int(run.rules.capacity[0]))
        swap(run.trace.requests, run.rules, run.state, 0, up, down)


def choose_swaps(score: Array, on_fastest: BoolArray, capacity: int) -> tuple[IntArray, IntArray]:
    """Return the pages to move up and, for each, the page that makes room for it or -1: [N] both, best first.

    Pages with a score [M] of 0 or less stay below, and a page replaces only one with a lower score.
    """
    below = np.flatnonzero((score > 0) & ~on_fastest)
    above = np.flatnonzero(on_fastest)
    coming = below[np.argsort(-score[below], kind="stable")]
    room = capacity - len(above)
    leaving = above[np.argsort(score[above], kind="stable")]
    down = np.concatenate([np.full(room, -1), leaving])[: len(coming)]
    coming = coming[: len(down)]
    pays = (down < 0) | (score[coming] > score[down])
    return coming[pays].astype(np.int32), down[pays].astype(np.int32)


@kernel
def swap(x, rules, s, b, up, down):
    """Migrate pages: `down` [N] to the next slower device, `up` [N] to the fastest; -1 in `down` is skipped."""
    for i in range(len(up)):
        if down[i] >= 0 and may_migrate(rules, s, b, down[i], 1):
            migrate(x, rules, s, b, down[i], 1)
        has_room = s.alloc.used[b, 0, 0] < rules.capacity[0]
        if has_room and may_migrate(rules, s, b, up[i], 0):
            migrate(x, rules, s, b, up[i], 0)
