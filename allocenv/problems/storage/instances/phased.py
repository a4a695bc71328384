"""Synthetic traces whose workload changes in phases, with bursts and idle time. Migration agents train on them.

`generator.py` imitates the averages of a trace. What matters for migration is the timing: a burst of writes, a scan
that leaves time to read ahead, or quiet reuse of a few pages. Each trace draws its own mix of such phases.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace

N_REQUESTS = 20_000
PHASE_REQUESTS = (100, 2_000)  # the range of a phase's length
VOLUME_PAGES = (5_000, 200_000)
REQUEST_PAGES = (1, 1, 2, 2, 4, 8, 16)
MAX_CLUSTERED_FRACTION = 0.8


class _Phase(NamedTuple):
    """The n requests of a phase."""

    first_page: LongArray  # [n]
    n_pages: LongArray  # [n]
    is_write: BoolArray  # [n]
    gap_us: Array  # [n]  the time since the previous request


def generate_phased(name: str, rng: np.random.Generator) -> Trace:
    """Return a trace of N_REQUESTS requests."""
    n_volume_pages = int(log_uniform(rng, *VOLUME_PAGES))
    hot_pages = rng.integers(n_volume_pages, size=int(log_uniform(rng, 50, 3_000)))
    kind_probabilities = rng.dirichlet([2.0, 1.0, 1.0])

    phases: list[_Phase] = []
    while sum(len(phase.n_pages) for phase in phases) < N_REQUESTS:
        n_requests = int(log_uniform(rng, *PHASE_REQUESTS))
        kind = rng.choice(["reuse", "scan", "write burst"], p=kind_probabilities)
        if kind == "reuse":
            scan = _sequential_phase(n_requests, n_volume_pages, False, rng)
            phases.append(_interleave(_reuse_phase(n_requests, hot_pages, n_volume_pages, rng), scan, rng))
        else:
            phases.append(_sequential_phase(n_requests, n_volume_pages, kind == "write burst", rng))

    first_page, n_pages, is_write, gap_us = (
        np.concatenate(column)[:N_REQUESTS] for column in zip(*phases, strict=True)
    )
    time_ns = (1e3 * np.cumsum(gap_us)).astype(np.int64)
    return Trace.from_bytes(name, time_ns, first_page * PAGE_BYTES, n_pages * PAGE_BYTES, is_write)


def _reuse_phase(n_requests: int, hot_pages: LongArray, n_volume_pages: int, rng: np.random.Generator) -> _Phase:
    """Return small requests to popular pages, to their neighbours, and to random ones."""
    ranks = (len(hot_pages) ** rng.random(n_requests)).astype(np.int64) - 1  # Zipf's law
    first_page = hot_pages[ranks] + rng.geometric(rng.uniform(0.3, 1.0), n_requests) - 1

    is_cold = rng.random(n_requests) < rng.uniform(0.0, 0.6)
    first_page[is_cold] = rng.integers(n_volume_pages, size=int(is_cold.sum()))

    n_pages = rng.geometric(rng.uniform(0.3, 0.9), n_requests)
    is_write = rng.random(n_requests) < rng.random()
    gap_us = gaps_us(n_requests, log_uniform(rng, 300, 30_000), rng.uniform(0.0, MAX_CLUSTERED_FRACTION), rng)
    return _Phase(first_page, n_pages, is_write, gap_us)


def _sequential_phase(n_requests: int, n_volume_pages: int, is_write: bool, rng: np.random.Generator) -> _Phase:
    """Return runs of consecutive requests of one size. Writes come about as fast as a slow SSD can take them."""
    size = int(rng.choice(REQUEST_PAGES))
    begins_run = rng.random(n_requests) < 1 / log_uniform(rng, 1.5, 200)
    begins_run[0] = True

    run_of_request = np.cumsum(begins_run) - 1
    index_in_run = np.arange(n_requests) - np.flatnonzero(begins_run)[run_of_request]
    run_start = rng.integers(n_volume_pages, size=int(begins_run.sum()))
    first_page = run_start[run_of_request] + size * index_in_run

    mean_gap_us = log_uniform(rng, 200, 3_000) if is_write else log_uniform(rng, 400, 20_000)
    gap_us = gaps_us(n_requests, mean_gap_us, rng.uniform(0.0, MAX_CLUSTERED_FRACTION), rng)
    gap_us[0] += log_uniform(rng, 1e4, 1e7)  # a pause before the phase
    return _Phase(first_page, np.full(n_requests, size), np.full(n_requests, is_write), gap_us)


def _interleave(phase: _Phase, scan: _Phase, rng: np.random.Generator) -> _Phase:
    """Replace some of a phase's requests by the first ones of a scan, as when two applications share a volume."""
    is_scan = rng.random(len(phase.n_pages)) < rng.uniform(-0.2, 0.4)
    n_scanned = int(is_scan.sum())

    phase.first_page[is_scan] = scan.first_page[:n_scanned]
    phase.n_pages[is_scan] = scan.n_pages[:n_scanned]
    phase.is_write[is_scan] = False
    return phase


def gaps_us(n_requests: int, mean_us: float, clustered_fraction: float, rng: np.random.Generator) -> Array:
    """Return the times between requests. Some come in clusters, as from an application with several I/Os in flight."""
    gaps = rng.exponential(mean_us / (1 - clustered_fraction), n_requests)

    is_clustered = rng.random(n_requests) < clustered_fraction
    gaps[is_clustered] = rng.exponential(log_uniform(rng, 5, 100), int(is_clustered.sum()))
    return gaps


def log_uniform(rng: np.random.Generator, low: float, high: float) -> float:
    """Return a number between `low` and `high` whose logarithm is uniformly distributed."""
    return float(np.exp(rng.uniform(np.log(low), np.log(high))))
