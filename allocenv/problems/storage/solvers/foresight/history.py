"""The access history of all pages, and the features of a page that the predictor sees.

Time is measured in page accesses. A region is a group of pages whose numbers differ only in their lowest bits.
"""

from math import exp, log1p
from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined

FEATURES = (
    "time since the last access, log",
    "recent accesses, time constant 0.1 x fast capacity, log",
    "recent accesses, time constant 1 x fast capacity, log",
    "recent accesses, time constant 6 x fast capacity, log",
    "recent accesses, time constant 30 x fast capacity, log",
    "recent accesses to its region of 16 pages, log",
    "recent accesses to its region of 256 pages, log",
    "time between the last two accesses, log",
    "the interval before that, log",
    "the last access was a write",
    "pages of the last request, log",
    "the last request was sequential",
    "all accesses, log",
    "repeat rate in its region of 16 pages",
    "repeat rate in its region of 256 pages",
    "repeat rate over all pages",
    "the rent per slot on the fastest device, log",
    "the bound on a page's value after its next access, log",
)
TIME_CONSTANTS = (0.1, 1.0, 6.0, 30.0)  # for the per-page counters, in multiples of the fastest device's capacity

# Indices into TIME_CONSTANTS.
GLOBAL_TIME_CONSTANT = 0  # for the global counters
REGION_TIME_CONSTANT = 1  # for the region counters
REPEAT_TIME_CONSTANT = 2  # a second access within this time counts as a repeat

SMALL_REGION_BITS = 4
LARGE_REGION_BITS = 8
MAX_INTERVAL = 1 << 24  # also stands for a page that was never accessed
PRIOR_WEIGHT = 0.5  # in accesses; shrinks a region's repeat rate towards the enclosing region's

# The columns of `History.last_request`.
N_REQUEST_FEATURES = 5
INTERVAL, PREVIOUS_INTERVAL, IS_WRITE, SIZE, IS_SEQUENTIAL = range(N_REQUEST_FEATURES)


class RegionCounts(NamedTuple):
    """Decaying counts for R regions, as of each region's last access."""

    accesses: Annotated[Array, "R"]
    repeats: Annotated[Array, "R"]
    last_access: Annotated[LongArray, "R"]


class History(NamedTuple):
    """The access history of M pages, with C time constants."""

    clock: Annotated[LongArray, "1"]
    time_constants: Annotated[Array, "C"]
    last_access: Annotated[LongArray, "M"]  # -MAX_INTERVAL if never accessed
    n_accesses: Annotated[LongArray, "M"]
    recent_accesses: Annotated[Array, "M C"]  # decaying counts, as of the last access
    last_request: Annotated[Array, "M K"]  # features of the last request to the page, already scaled
    small_regions: RegionCounts
    large_regions: RegionCounts
    global_accesses: Annotated[Array, "1"]  # a decaying count
    global_repeats: Annotated[Array, "1"]


def empty_history(n_pages: int, capacity: int) -> History:
    """Return a history without accesses, for a fastest device that holds `capacity` pages."""
    history = allocate_arrays(History, M=n_pages, C=len(TIME_CONSTANTS), K=N_REQUEST_FEATURES)
    history.time_constants[:] = np.array(TIME_CONSTANTS) * capacity
    history.last_access[:] = -MAX_INTERVAL
    history.last_request[:, [INTERVAL, PREVIOUS_INTERVAL]] = np.log1p(MAX_INTERVAL) / 16

    return history._replace(
        small_regions=allocate_arrays(RegionCounts, R=(n_pages >> SMALL_REGION_BITS) + 1),
        large_regions=allocate_arrays(RegionCounts, R=(n_pages >> LARGE_REGION_BITS) + 1),
    )


@inlined
def record_request(history: History, first_page: int, n_pages: int, is_write: bool, is_sequential: bool) -> None:
    """Record a request, and advance the clock by its pages."""
    history.clock[0] += n_pages
    now = history.clock[0]
    scaled_size = log1p(n_pages) / 6

    time_constants = history.time_constants
    region_time_constant = time_constants[REGION_TIME_CONSTANT]
    global_time_constant = max(time_constants[GLOBAL_TIME_CONSTANT], 1.0)

    for page in range(first_page, first_page + n_pages):
        age = now - history.last_access[page]
        history.last_access[page] = now
        history.n_accesses[page] += 1
        for i in range(time_constants.size):
            history.recent_accesses[page, i] = history.recent_accesses[page, i] * exp(-age / time_constants[i]) + 1.0

        last_request = history.last_request[page]
        last_request[PREVIOUS_INTERVAL] = last_request[INTERVAL]
        last_request[INTERVAL] = log1p(min(age, MAX_INTERVAL)) / 16
        last_request[IS_WRITE] = is_write
        last_request[SIZE] = scaled_size
        last_request[IS_SEQUENTIAL] = is_sequential

        is_repeat = 1.0 if age < time_constants[REPEAT_TIME_CONSTANT] else 0.0
        _count_access(history.small_regions, page >> SMALL_REGION_BITS, is_repeat, now, region_time_constant)
        _count_access(history.large_regions, page >> LARGE_REGION_BITS, is_repeat, now, region_time_constant)
        history.global_accesses[0] += 1.0 - history.global_accesses[0] / global_time_constant
        history.global_repeats[0] += is_repeat - history.global_repeats[0] / global_time_constant


@inlined
def _count_access(counts: RegionCounts, region: int, is_repeat: float, now: int, time_constant: float) -> None:
    decay = exp(-(now - counts.last_access[region]) / time_constant)
    counts.accesses[region] = counts.accesses[region] * decay + 1.0
    counts.repeats[region] = counts.repeats[region] * decay + is_repeat
    counts.last_access[region] = now


@inlined
def write_page_features(history: History, page: int, view_features: Array, out: Array) -> None:
    """Write a page's current `FEATURES`, each scaled to about 1. The last two are copied from `view_features`."""
    now = history.clock[0]
    age = now - history.last_access[page]
    time_constants = history.time_constants
    small = history.small_regions
    large = history.large_regions
    small_region = page >> SMALL_REGION_BITS
    large_region = page >> LARGE_REGION_BITS

    out[0] = log1p(age) / 12
    for i in range(time_constants.size):
        out[1 + i] = log1p(history.recent_accesses[page, i] * exp(-age / time_constants[i])) / 2

    small_decay = exp(-(now - small.last_access[small_region]) / time_constants[REGION_TIME_CONSTANT])
    large_decay = exp(-(now - large.last_access[large_region]) / time_constants[REGION_TIME_CONSTANT])
    out[5] = log1p(small.accesses[small_region] * small_decay) / 4
    out[6] = log1p(large.accesses[large_region] * large_decay) / 6

    for i in range(N_REQUEST_FEATURES):
        out[7 + i] = history.last_request[page, i]
    out[12] = log1p(history.n_accesses[page]) / 4

    global_rate = history.global_repeats[0] / max(history.global_accesses[0], 1.0)
    large_rate = _repeat_rate(large, large_region, global_rate)
    out[13] = _repeat_rate(small, small_region, large_rate)
    out[14] = large_rate
    out[15] = global_rate

    out[16] = view_features[0]
    out[17] = view_features[1]


@inlined
def _repeat_rate(counts: RegionCounts, region: int, prior: float) -> float:
    rate: float = (counts.repeats[region] + PRIOR_WEIGHT * prior) / (counts.accesses[region] + PRIOR_WEIGHT)
    return rate
