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

from allocenv.core import Array, LongArray
from allocenv.jit.random import make_rng
from allocenv.problems.storage.state import State, empty_state, reset_state, reset_totals
from allocenv.problems.storage.system import Rules, System
from allocenv.problems.storage.trace import Trace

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
        reset_state(self.rules, self.state, 0, 0)
        self.state.noise[0] = make_rng(self.seed)
        self.random = make_rng(self.seed)
        self.latency = np.zeros(len(self.trace))
        self.measure_from_here()

    @property
    def at(self) -> int:
        """Return the number of the next request."""
        return int(self.state.next_request[0])

    def next_latencies(self, n: int) -> Array:
        """Return the view [n] that receives the latencies of the next n requests."""
        return self.latency[self.at : self.at + n]

    def measure_from_here(self) -> None:
        """Restart the metrics at the next request; pages, clocks and the policy's learned state stay."""
        reset_totals(self.state, 0)
        self._from, self._began = self.at, float(self.state.finish_time[0])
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
        elapsed = max(float(s.finish_time[0]) - self._began, 1e-9)
        written = (s.written[0] - self._written) * self.trace.page_bytes / 1e9
        per_day = written / np.array([d.gigabytes for d in self.system.devices]) / (elapsed / 86_400e6)
        return Summary(
            requests=n,
            mean=float(s.latency[0]) / n,
            normalised=float(s.latency[0]) / float(s.fast_only_latency[0]),
            p50=float(p50),
            p99=float(p99),
            load=tuple((s.busy[0] / elapsed).tolist()),
            on_fastest=float(s.fast_pages[0]) / float(s.pages_served[0]),
            promoted=int(s.promoted[0]),
            demoted=int(s.demoted[0]),
            written_gb=tuple(written.tolist()),
            dwpd=tuple(per_day.tolist()),
            seconds=elapsed / 1e6,
            cpu=self._cpu,
        )


def measure(trace: Trace, system: System, policy: Replayer, begin: int, seed: int = 0) -> Summary:
    """Return the metrics of the requests from `begin` on, after the policy has served those before."""
    run = Simulation(trace, system, seed)
    run.run(policy, begin)
    run.measure_from_here()
    run.run(policy)
    return run.summary()


def measure_second_half(trace: Trace, system: System, policy: Replayer, seed: int = 0) -> Summary:
    """Return the metrics of the second half of the trace; the policy may learn on the first."""
    return measure(trace, system, policy, len(trace) // 2, seed)


MIN_RELIABLE_REQUESTS = 1000  # requests; less is no basis for a choice
