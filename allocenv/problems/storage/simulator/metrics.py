"""The metrics of the measured requests. They are the same for agents and for policies that run in the simulator."""

import math

import numpy as np

from allocenv.core import Array, IntArray, LongArray
from allocenv.jit import kernel
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import CompiledSystem
from allocenv.problems.storage.simulator.trace import Trace

N_SEGMENTS = 64  # the latency curve has a mean for each of this many segments of the measured requests
LATENCY_CURVE = "latency_us"
MIN_CHARTED_SHARE = 0.05  # of the measured requests

# Latencies are counted in a histogram with logarithmic levels, so percentiles are accurate to about 1%.
LEVELS_PER_OCTAVE = 32
N_LEVELS = 32 * LEVELS_PER_OCTAVE


@kernel
def latency_level(latency_us: float) -> int:
    """Return the level of the histogram that counts this latency."""
    return min(int(LEVELS_PER_OCTAVE * math.log2(1.0 + latency_us)), N_LEVELS - 1)


def count_latencies(latencies_us: Array) -> LongArray:
    """Return the histogram of the latencies, [N_LEVELS]."""
    levels = (LEVELS_PER_OCTAVE * np.log2(1.0 + latencies_us)).astype(np.int64)
    return np.bincount(np.minimum(levels, N_LEVELS - 1), minlength=N_LEVELS)


def segments_of(n_requests: int) -> LongArray:
    """Return the segment of each of the measured requests."""
    return np.arange(n_requests) * N_SEGMENTS // n_requests


def latency_curve(segment_latency_us: Array, n_requests: int) -> dict[str, list[float]]:
    """Return the mean latency of each segment that has requests, given each segment's total, [N_SEGMENTS]."""
    counts = np.bincount(segments_of(n_requests), minlength=N_SEGMENTS)
    means = segment_latency_us[counts > 0] / counts[counts > 0]
    return {LATENCY_CURVE: np.round(means, 1).tolist()}


def measured_metrics(
    trace: Trace, system: CompiledSystem, state: State, row: int, n_written: int, latency_counts: IntArray | LongArray
) -> dict[str, float]:
    """Return the metrics of the requests that a row has served since its totals were reset.

    Args:
        trace: the trace that the row serves.
        system: the system, compiled for it.
        state: the simulation state.
        row: the row.
        n_written: the number of pages written to the fastest device since then.
        latency_counts: the histogram of these requests' latencies, [N_LEVELS].
    """
    n_served = state.n_served.item(row)
    latency_us = state.latency.item(row)
    cost_us = latency_us + system.wear_us * n_written

    return {
        "objective": cost_us / (state.fast_only_latency.item(row) or 1.0),
        "cost_us": cost_us / (n_served or 1),
        "mean_latency_us": latency_us / (n_served or 1),
        "p99_us": _percentile_us(latency_counts, 0.99),
        "written_kib": n_written * trace.page_bytes / 1024 / (n_served or 1),
        "on_fastest": state.fast_pages.item(row) / (state.pages_served.item(row) or 1),
        "promoted": float(state.n_promoted.item(row)),
        "demoted": float(state.n_demoted.item(row)),
        "load": _load(trace, system, state, row),
    }


def objective_so_far(state: State, cost_us: float, n_measured: int) -> tuple[float, float] | None:
    """Return how many of the measured requests the first row has served, and the objective of those, given their cost.

    Return None for the first few, whose mean is so erratic that it would set the scale of a chart.
    """
    n_served = state.n_served.item(0)
    if n_served < MIN_CHARTED_SHARE * n_measured:
        return None
    return n_served, cost_us / state.fast_only_latency.item(0)


def _percentile_us(latency_counts: IntArray | LongArray, fraction: float) -> float:
    cumulative_counts = np.cumsum(latency_counts)
    level = int(np.searchsorted(cumulative_counts, fraction * cumulative_counts[-1]))
    return float(2.0 ** ((level + 0.5) / LEVELS_PER_OCTAVE) - 1.0)


def _load(trace: Trace, system: CompiledSystem, state: State, row: int) -> float:
    """Return the busiest device's service time over the time in which the requests came. Above 1 it cannot keep up."""
    n_served = state.n_served.item(row)
    if n_served < 2:
        return 0.0

    elapsed_us = state.latency.item(row)
    if system.open_loop:
        last_request = state.next_request.item(row) - 1
        arrivals = trace.requests.time
        elapsed_us = (arrivals.item(last_request) - arrivals.item(last_request - n_served + 1)) * system.us_per_tick
    return float(state.busy_us[row].max() / max(elapsed_us, 1.0))
