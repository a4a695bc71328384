"""Simulation of a trace under a policy, and the simple policies: selective LRU, CDE and HPS.

A policy here is a `Replayer`: it serves the next n requests in compiled code, because a Python call per
request would be a thousand times slower than the simulation.

Selective LRU is what caches offer: n-hit resembles Open CAS's `nhit`, the sequential cut-off that of bcache, and
random admission is the simplest of all (discussed by Einziger et al., TinyLFU). A request is either admitted to the
fastest device as a whole or served where its pages are. Tuning simulates each setting: first the best of random
admission, n-hit, sequential cut-offs and none of them, then the best combination with it.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from time import process_time
from typing import NamedTuple, Protocol

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, LongArray
from allocenv.jit import inlined, kernel
from allocenv.jit.random import make_rng, next_bits
from allocenv.problems.storage.model import STAY, State, begin, empty_state, may_migrate, migrate, reset_totals, serve
from allocenv.problems.storage.rules import Rules, System, Trace

CHUNK = 50_000  # requests between two progress updates


class Replayer(Protocol):
    """Policy with its learned state, bound to one simulation at a time.

    A policy that moves single pages sets the attribute `tiers_only = True`: a cache admits or bypasses whole requests.
    """

    def __call__(self, run: "Simulation", n: int) -> None:
        """Serve the next n requests and write the latency of each into `run.latency`."""


class Summary(NamedTuple):
    """Metrics of the requests served since the last `measure_from_here`. Times are in microseconds."""

    requests: int
    mean: float
    normalised: float  # mean / the mean on a fastest device of unlimited capacity
    p50: float
    p99: float
    load: tuple[float, ...]  # busy share of each device
    on_fastest: float  # share of the requests' pages that were on the fastest device
    promoted: int  # pages
    demoted: int
    written_gb: tuple[float, ...]  # 10**9 bytes to each device
    dwpd: tuple[float, ...]  # drive writes per day at the measured rate
    seconds: float  # simulated
    cpu: float  # CPU time of simulation and decisions, seconds


@dataclass
class Simulation:
    """Simulation of one trace. `seed` seeds all its random numbers."""

    trace: Trace
    system: System
    seed: int = 0
    rules: Rules = field(init=False)
    state: State = field(init=False)
    random: Array = field(init=False)  # [1] uint64 random generator for kernels
    latency: Array = field(init=False)  # [T] of each request served, microseconds

    def __post_init__(self) -> None:
        self.rules = self.system.rules(self.trace)
        self.state = empty_state(1, self.trace.n_pages, len(self.system.devices))
        begin(self.rules, self.state, 0, 0)
        self.state.noise[0] = make_rng(self.seed)
        self.random = make_rng(self.seed)
        self.latency = np.zeros(len(self.trace))
        self.measure_from_here()

    @property
    def at(self) -> int:
        """Return the number of the next request."""
        return int(self.state.at[0])

    def next_latencies(self, n: int) -> Array:
        """Return the view [n] that receives the latencies of the next n requests."""
        return self.latency[self.at : self.at + n]

    def measure_from_here(self) -> None:
        """Restart the metrics at the next request; pages, clocks and the policy's learned state stay."""
        reset_totals(self.state, 0)
        self._from, self._began = self.at, float(self.state.done[0])
        self._written: LongArray = self.state.written[0].copy()
        self._cpu = 0.0

    def run(self, policy: Replayer, n: int | None = None, progress: Callable[[int], None] | None = None) -> None:
        """Serve the next n requests, or all that are left. Raises ValueError for a tiers-only policy on a cache."""
        if self.system.kind == "cache" and getattr(policy, "tiers_only", False):
            raise ValueError(f"Expected a system of tiers for {type(policy).__name__}, got a cache.")
        end = len(self.trace) if n is None else min(self.at + n, len(self.trace))
        while self.at < end:
            count, began = min(CHUNK, end - self.at), process_time()
            policy(self, count)
            self._cpu += process_time() - began
            if progress is not None:
                progress(count)

    def summary(self) -> Summary:
        """Return the metrics since `measure_from_here`. Raises ValueError if no request was served."""
        s, n = self.state, int(self.state.served[0])
        if n == 0:
            raise ValueError("Expected at least one request served, got 0.")
        latency = self.latency[self._from : self.at]
        p50, p99 = np.percentile(latency, [50, 99])
        elapsed = max(float(s.done[0]) - self._began, 1e-9)
        written = (s.written[0] - self._written) * self.trace.page_bytes / 1e9
        per_day = written / np.array([d.gigabytes for d in self.system.devices]) / (elapsed / 86_400e6)
        return Summary(
            requests=n,
            mean=float(s.latency[0]) / n,
            normalised=float(s.latency[0]) / float(s.baseline[0]),
            p50=float(p50),
            p99=float(p99),
            load=tuple((s.busy[0] / elapsed).tolist()),
            on_fastest=float(s.fast_pages[0]) / float(s.pages[0]),
            promoted=int(s.promoted[0]),
            demoted=int(s.demoted[0]),
            written_gb=tuple(written.tolist()),
            dwpd=tuple(per_day.tolist()),
            seconds=elapsed / 1e6,
            cpu=self._cpu,
        )


def measured(trace: Trace, system: System, policy: Replayer, begin: int, seed: int = 0) -> Summary:
    """Return the metrics of the requests from `begin` on, after the policy has served those before."""
    run = Simulation(trace, system, seed)
    run.run(policy, begin)
    run.measure_from_here()
    run.run(policy)
    return run.summary()


def second_half(trace: Trace, system: System, policy: Replayer, seed: int = 0) -> Summary:
    """Return the metrics of the second half of the trace; the policy may learn on the first."""
    return measured(trace, system, policy, len(trace) // 2, seed)


FEW = 1000  # requests; less is no basis for a choice
NO_CUTOFF = 1 << 30
PROBABILITIES = (0.01, 0.02, 0.05, 0.1, 0.2)
HITS = (1, 2, 4, 8, 16, 32)
CUTOFFS = (NO_CUTOFF, 1024, 256, 64, 16)  # pages; no cut-off wins ties


class Admission(NamedTuple):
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
    "lru": Admission(),
    "lru_p05": Admission(probability=0.05),  # the best fixed probability
}


@inlined
def admits(x, s, b, rule, run, random):
    """Return whether the next request, which ends a sequential run of `run` pages, is admitted."""
    t = s.at[b]
    if run > rule.cutoff or s.accesses[b, x.first[t]] < rule.hits:
        return False
    return rule.probability >= 1.0 or (next_bits(random) >> 10) * (1.0 / (1 << 53)) < rule.probability


@kernel
def replay_selective(x, rules, s, b, rule, random, latency, n):
    """Serve the next n requests under LRU with selective admission; write the latency of each [n]."""
    run = 0
    after = -1
    for i in range(n):
        t = s.at[b]
        address = x.address[x.first[t]]
        run = run + x.pages[t] if address == after else x.pages[t]
        after = address + x.pages[t]
        target = 0 if admits(x, s, b, rule, run, random) else STAY
        latency[i] = serve(x, rules, s, b, target)


@kernel
def replay_fixed(x, rules, s, b, target, latency, n):
    """Serve the next n requests, each with the same target; write the latency of each [n]."""
    for i in range(n):
        latency[i] = serve(x, rules, s, b, target)


@dataclass(frozen=True)
class Selective:
    """LRU with selective admission, as a Replayer."""

    rule: Admission

    def __call__(self, run: Simulation, n: int) -> None:
        latency = run.next_latencies(n)
        replay_selective(run.trace.requests, run.rules, run.state, 0, self.rule, run.random, latency, n)


@dataclass(frozen=True)
class Fixed:
    """Fixed target for every request, or (STAY) the devices of its pages, as a Replayer."""

    target: int

    def __call__(self, run: Simulation, n: int) -> None:
        replay_fixed(run.trace.requests, run.rules, run.state, 0, self.target, run.next_latencies(n), n)


def tuned_selective(trace: Trace, system: System, begin: int = 0, seed: int = 0) -> Admission:
    """Return the setting of selective LRU with the lowest mean latency.

    Args:
        trace: the trace to tune on; pass `trace.halves()[0]` to keep the second half unseen.
        system: the devices and their accounting.
        begin: the first request that counts; those before only fill the devices.
        seed: seed of random admission.
    """

    known: dict[Admission, float] = {}

    def best(rules: list[Admission]) -> Admission:
        for rule in rules:
            if rule not in known:
                known[rule] = measured(trace, system, Selective(rule), begin, seed).mean
        return min(rules, key=known.__getitem__)

    alone = [*(Admission(probability=p) for p in PROBABILITIES), *(Admission(hits=k) for k in HITS)]
    found = best([*alone, *(Admission(cutoff=cutoff) for cutoff in CUTOFFS)])
    if found.cutoff < NO_CUTOFF:
        return best([found, *(rule._replace(cutoff=found.cutoff) for rule in alone)])
    return best([found._replace(cutoff=cutoff) for cutoff in CUTOFFS])


def hindsight_tuned(trace: Trace, system: System, seed: int = 0) -> Selective:
    """Return selective LRU tuned on the second half of the trace, on which it is evaluated: an oracle."""
    return Selective(tuned_selective(trace, system, len(trace) // 2, seed))


def tuned_before(trace: Trace, system: System, seed: int = 0) -> Selective:
    """Return selective LRU tuned on the first half of the trace."""
    return Selective(tuned_selective(trace.halves()[0], system, 0, seed))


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
        t, target = s.at[b], STAY
        if x.write[t]:
            first = x.first[t]
            writes[first] += 1
            follows = t > 0 and x.address[first] == x.address[x.first[t - 1]] + x.pages[t - 1]
            is_random = x.pages[t] <= small or not follows
            target = 0 if is_random or writes[first] >= hot else rules.capacity.size - 1
        latency[i] = serve(x, rules, s, b, target)


def tuned_cde(trace: Trace, system: System) -> CDE:
    """Return CDE with the limits that give the lowest latency on the first half of the trace."""
    before = trace.halves()[0]
    grid = [(kib, writes) for kib in RANDOM_KIB for writes in HOT_WRITES]
    return CDE(*min(grid, key=lambda limits: measured(before, system, CDE(*limits), 0).mean))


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
