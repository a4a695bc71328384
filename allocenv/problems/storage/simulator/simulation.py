"""Simulation of a whole trace under a policy, and its metrics.

A policy here is a `Replayer`: it serves the next n requests in compiled code, because a Python call per request would
be a thousand times slower than the simulation.
"""

from collections.abc import Iterator
from time import process_time
from typing import NamedTuple, Protocol

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.jit import interpreted
from allocenv.jit.random import make_rng
from allocenv.problems.storage.simulator.state import empty_state, reset_state, reset_totals
from allocenv.problems.storage.simulator.system import DAY_US, System
from allocenv.problems.storage.simulator.trace import Trace
from allocenv.utils.errors import UserError

CHUNK_REQUESTS = 50_000  # Ctrl-C takes effect only between chunks of this many requests
MIN_RELIABLE_REQUESTS = 1000  # shorter traces are too noisy for choosing a policy
MIN_ELAPSED_US = 1e-9  # avoids division by zero


class Replayer(Protocol):
    """A policy with its learned state, bound to one simulation at a time.

    A policy that moves single pages sets the attribute `tiers_only = True`: a cache admits or bypasses whole requests.
    """

    def __call__(self, simulation: Simulation, n_requests: int, /) -> None:
        """Serve the next requests, and write their latencies into `simulation.next_latencies(n_requests)`."""


class Summary(NamedTuple):
    """The metrics of the requests served since the last `measure_from_here`."""

    requests: int
    mean: float  # latency, in microseconds
    normalised: float  # mean / the mean on a fastest device of unlimited capacity
    p50: float  # latency, in microseconds
    p99: float
    load: tuple[float, ...]  # each device's utilisation
    on_fastest: float  # the fraction of requested pages that were on the fastest device
    promoted: int  # pages moved to a faster device
    demoted: int  # pages moved to a slower device
    written_gb: tuple[float, ...]  # data written to each device, in 10**9 bytes
    dwpd: tuple[float, ...]  # drive writes per day of each device, at the measured rate
    seconds: float  # simulated time
    cpu: float  # CPU seconds for the simulation and the decisions


class Simulation:
    """One system that serves one trace, starting with all pages on the slowest device.

    Args:
        trace: the requests.
        system: the devices and the settings of the simulation.
        seed: the random seed for the devices' service times and for `rng`.

    Attributes:
        state: the simulation state, with a single row.
        rng: the random generator for policies to use.
        latency: the latency of each request served so far, in microseconds, [T].
    """

    def __init__(self, trace: Trace, system: System, seed: int = 0) -> None:
        self.trace = trace
        self.system = system
        self.compiled_system = system.compile(trace)
        self.rng = make_rng(seed)
        self.latency: Array = np.zeros(len(trace))

        self.state = empty_state(1, trace.n_pages, len(system.devices))
        reset_state(self.compiled_system, self.state, 0, 0)
        self.state.noise[0] = make_rng(seed)
        self.measure_from_here()

    @property
    def next_request(self) -> int:
        """The index of the next request."""
        return int(self.state.next_request[0])

    @property
    def pages_written(self) -> LongArray:
        """The number of pages written to each device since `measure_from_here`, [D]."""
        n_pages: LongArray = self.state.pages_written[0] - self._written_before
        return n_pages

    def next_latencies(self, n_requests: int) -> Array:
        """Return the part of `latency` that belongs to the next requests, as a view."""
        return self.latency[self.next_request : self.next_request + n_requests]

    def measure_from_here(self) -> None:
        """Restart the metrics at the next request. Pages, clocks and the policy's learned state stay as they are."""
        interpreted(reset_totals)(self.state, 0)
        self._first_measured = self.next_request
        self._start_us = float(self.state.finish_time[0])
        self._written_before: LongArray = self.state.pages_written[0].copy()
        self._cpu_seconds = 0.0

    def run(self, policy: Replayer, n_requests: int | None = None) -> None:
        """Serve the next requests.

        Args:
            policy: the policy that serves them.
            n_requests: the number of requests to serve; None for all remaining ones.

        Raises:
            UserError: the policy needs tiers, but the system is a cache.
        """
        for _ in self.run_in_chunks(policy, CHUNK_REQUESTS, n_requests):
            pass

    def run_in_chunks(self, policy: Replayer, max_chunk_size: int, n_requests: int | None = None) -> Iterator[None]:
        """Do what one call of `run` does, and pause after each chunk."""
        if self.system.kind == "cache" and getattr(policy, "tiers_only", False):
            raise UserError(f"Expected a system of tiers for {type(policy).__name__}, got a cache.")

        end = len(self.trace) if n_requests is None else min(self.next_request + n_requests, len(self.trace))
        while self.next_request < end:
            chunk_size = min(max_chunk_size, end - self.next_request)
            start_time = process_time()
            policy(self, chunk_size)
            self._cpu_seconds += process_time() - start_time
            yield

    def validate_not_started(self) -> None:
        """Raise ValueError if a request has been served. For policies that must see the whole trace."""
        if self.next_request > 0:
            raise ValueError(f"Expected a simulation at its first request, got one at {self.next_request}.")

    def summary(self) -> Summary:
        """Return the metrics since `measure_from_here`. Raises ValueError if no request was served."""
        state = self.state
        n_served = int(state.n_served[0])
        if n_served == 0:
            raise ValueError("Expected at least one request served, got 0.")

        total_latency = float(state.latency[0])
        p50, p99 = np.percentile(self.latency[self._first_measured : self.next_request], [50, 99])
        elapsed_us = max(float(state.finish_time[0]) - self._start_us, MIN_ELAPSED_US)

        written_gb = self.pages_written * self.trace.page_bytes / 1e9
        capacity_gb = np.array([device.gigabytes for device in self.system.devices])
        drive_writes_per_day = written_gb / capacity_gb / (elapsed_us / DAY_US)

        return Summary(
            requests=n_served,
            mean=total_latency / n_served,
            normalised=total_latency / float(state.fast_only_latency[0]),
            p50=float(p50),
            p99=float(p99),
            load=tuple((state.busy_us[0] / elapsed_us).tolist()),
            on_fastest=float(state.fast_pages[0]) / float(state.pages_served[0]),
            promoted=int(state.n_promoted[0]),
            demoted=int(state.n_demoted[0]),
            written_gb=tuple(written_gb.tolist()),
            dwpd=tuple(drive_writes_per_day.tolist()),
            seconds=elapsed_us / 1e6,
            cpu=self._cpu_seconds,
        )


def measure(trace: Trace, system: System, policy: Replayer, begin: int, seed: int = 0) -> Summary:
    """Return the metrics of the requests from `begin` on, after the policy has served the earlier ones."""
    simulation = Simulation(trace, system, seed)
    simulation.run(policy, begin)
    simulation.measure_from_here()
    simulation.run(policy)
    return simulation.summary()


def measure_second_half(trace: Trace, system: System, policy: Replayer, seed: int = 0) -> Summary:
    """Return the metrics of the second half of the trace. The policy may learn on the first."""
    return measure(trace, system, policy, len(trace) // 2, seed)
