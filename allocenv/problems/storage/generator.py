"""The generator of synthetic block traces.

The pages are divided into E extents, which lie one after another on the volume and are always requested as a whole.
Every extent is touched, so the number of pages is exact. A request that touches no new extent continues sequentially,
returns to a recent extent, or draws one by popularity: Zipf over the extents touched so far, with ranks that drift.
Feedback keeps the shares of writes and of sequential requests on target.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import kernel, merged
from allocenv.problems.storage.trace import PAGE_BYTES, Trace
from allocenv.problems.storage.workloads import PRESETS, Workload

MAX_RETURN_DISTANCE = 4096  # requests
WRITE_MOSTLY_PROBABILITY = 0.9  # of a write to a write-mostly extent
WRITE_FEEDBACK = 50  # a deficit of this many writes makes the next request a write for certain
GAP_PROBABILITY = 1 / 64  # that unused addresses precede an extent, which ends sequential runs
MAX_GAP_PAGES = 4096
SCRAMBLING_PRIME = 7919  # `u * prime % 1` is a second, nearly independent uniform number

NO_EXTENT = -1


class _Extents(NamedTuple):
    """The E extents of a volume."""

    begin: LongArray  # [E]  the address of the first page
    size: LongArray  # [E]  pages
    first_touch_order: LongArray  # [E]  the order in which requests that are not sequential touch new extents
    is_write_mostly: BoolArray  # [E]


class _Targets(NamedTuple):
    """The statistics of a `Workload`, for kernels."""

    write_share: float
    sequential_share: float
    recency: float
    drift: float
    zipf_power: float  # 1 - skew, and never 0


def generate(workload: str | Workload, rng: np.random.Generator) -> Trace:
    """Return a synthetic trace with the statistics of a workload, or of the preset of that name.

    Raises:
        ValueError: the preset is unknown.
    """
    if isinstance(workload, str):
        if workload not in PRESETS:
            raise ValueError(f"Expected a workload among {', '.join(PRESETS)}, got {workload!r}.")
        workload = PRESETS[workload]

    extents = _draw_extents(workload, rng)
    n_extents = len(extents.begin)
    n_requests = max(workload.requests, n_extents)
    targets = _Targets(
        write_share=float(workload.write_share),
        sequential_share=float(workload.sequential_share),
        recency=float(workload.recency),
        drift=float(workload.drift),
        zipf_power=float(1 - workload.skew) or 1e-9,  # a skew of 1 is the limit of the formula
    )

    uniforms = rng.random((n_requests, 4))
    extent_of = np.empty(n_requests, np.int64)
    is_touched = np.zeros(n_extents, np.bool_)
    touched = np.empty(n_extents, np.int64)
    _choose_extents(targets, extents, uniforms, is_touched, touched, extent_of)

    is_write = np.empty(n_requests, np.bool_)
    _choose_operations(targets.write_share, extents.is_write_mostly, uniforms, extent_of, is_write)

    mean_gap_ns = 1e9 / workload.per_second
    gaps = rng.exponential(mean_gap_ns, n_requests)
    gaps *= rng.lognormal(-0.5, 1.0, n_requests)  # makes arrivals bursty; the factor's mean is 1

    return Trace.from_bytes(
        workload.name,
        time=np.cumsum(gaps).astype(np.int64),
        offset=extents.begin[extent_of] * PAGE_BYTES,
        size=extents.size[extent_of] * PAGE_BYTES,
        write=is_write,
    )


def _draw_extents(workload: Workload, rng: np.random.Generator) -> _Extents:
    size = _draw_sizes(workload, rng)
    n_extents = len(size)
    gap = rng.integers(1, MAX_GAP_PAGES, n_extents) * (rng.random(n_extents) < GAP_PROBABILITY)

    return _Extents(
        begin=np.cumsum(size + gap) - size,
        size=size,
        first_touch_order=rng.permutation(n_extents),
        is_write_mostly=rng.random(n_extents) < workload.write_share,
    )


def _draw_sizes(workload: Workload, rng: np.random.Generator) -> LongArray:
    """Return geometrically distributed sizes of extents, [E], which add up to the workload's number of pages."""
    n_extents = max(1, round(workload.unique_pages / workload.mean_pages))

    # Evenly spread quantiles in random order give the right mean even for few extents.
    quantile = (rng.permutation(n_extents) + 0.5) / n_extents
    size = np.ones(n_extents, np.int64)
    if workload.mean_pages > 1:
        size += np.floor(np.log1p(-quantile) / np.log1p(-1 / workload.mean_pages)).astype(np.int64)

    while excess := int(size.sum()) - workload.unique_pages:
        adjustable = np.flatnonzero(size > 1) if excess > 0 else np.arange(n_extents)
        if len(adjustable) == 0:
            break
        size[rng.permutation(adjustable)[: abs(excess)]] -= np.sign(excess)
    return size


@kernel
def _choose_extents(
    targets: _Targets,
    extents: _Extents,
    uniforms: Array,
    is_touched: BoolArray,
    touched: LongArray,
    extent_of: LongArray,
) -> None:
    """Choose the extent of each request.

    Args:
        targets: the statistics to reach.
        extents: of the volume.
        uniforms: random numbers in [0, 1), [T, 4].
        is_touched: a buffer of False, [E].
        touched: a buffer for the extents in the order of their first requests, [E].
        extent_of: receives the result, [T].
    """
    n_requests = len(extent_of)
    n_extents = len(is_touched)
    n_touched = 0
    n_sequential = 0
    next_new = 0  # an index into `first_touch_order`

    for request in range(n_requests):
        u_new, u_sequential, u_popularity, u_distance = uniforms[request]
        n_untouched = n_extents - n_touched
        n_left = n_requests - request

        # The further the sequential requests are behind their share, the more likely one becomes. It must leave enough
        # requests for the untouched extents.
        extent = NO_EXTENT
        if request > 0 and targets.sequential_share * request - n_sequential > u_sequential * 2 - 1:
            following = extent_of[request - 1] + 1
            if following < n_extents and (not is_touched[following] or n_untouched < n_left):
                extent = following

        if extent == NO_EXTENT:
            if request == 0 or u_new * n_left < n_untouched:
                while is_touched[extents.first_touch_order[next_new]]:
                    next_new += 1
                extent = extents.first_touch_order[next_new]
            elif u_popularity < targets.recency:
                distance = int(min(request, MAX_RETURN_DISTANCE) ** u_distance)  # log-uniform
                extent = extent_of[request - min(distance, request)]
            else:
                u_rank = (u_popularity - targets.recency) / (1 - targets.recency)
                shift = int(targets.drift * n_extents * request / n_requests)
                extent = touched[(_zipf_rank(u_rank, n_touched, targets.zipf_power) + shift) % n_touched]

        if not is_touched[extent]:
            is_touched[extent] = True
            touched[n_touched] = extent
            n_touched += 1
        if request > 0:
            n_sequential += _is_sequential(extents, extent_of[request - 1], extent)
        extent_of[request] = extent


@merged
def _zipf_rank(quantile: float, n_ranks: int, power: float) -> int:
    """Return the rank, from 0, at a quantile of a Zipf distribution with the exponent 1 - `power`."""
    rank = int((1 + quantile * ((n_ranks + 1.0) ** power - 1)) ** (1 / power)) - 1
    return min(rank, n_ranks - 1)


@merged
def _is_sequential(extents: _Extents, previous: int, extent: int) -> bool:
    """Return whether an extent begins at the last page of the previous one, or at the page after that."""
    distance: int = extents.begin[extent] - extents.begin[previous] - extents.size[previous]
    return -1 <= distance <= 0


@kernel
def _choose_operations(
    write_share: float, is_write_mostly: BoolArray, uniforms: Array, extent_of: LongArray, is_write: BoolArray
) -> None:
    """Write into `is_write`, [T], whether each request is a write."""
    # The share of write-mostly extents is `write_share`, so the others need this probability to reach it overall.
    other_probability = write_share * (1 - WRITE_MOSTLY_PROBABILITY) / max(1 - write_share, 1e-9)

    n_writes = 0
    for request in range(len(extent_of)):
        probability = WRITE_MOSTLY_PROBABILITY if is_write_mostly[extent_of[request]] else other_probability
        probability += (write_share * request - n_writes) / WRITE_FEEDBACK
        is_write[request] = uniforms[request, 3] * SCRAMBLING_PRIME % 1 < probability
        n_writes += is_write[request]
