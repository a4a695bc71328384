"""Generator for synthetic block traces.

The pages are divided into E extents, which lie one after another on the volume and are always requested as a whole.
Every extent is touched, so the number of pages is exact. A request that touches no new extent continues sequentially,
returns to a recent extent, or draws one by popularity: Zipf over the extents touched so far, with ranks that drift.
Feedback keeps the write and sequential fractions on target.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.jit import by_address, kernel
from allocenv.problems.storage.instances.workloads import PRESETS, Workload
from allocenv.problems.storage.simulator.trace import PAGE_BYTES, Trace
from allocenv.utils.errors import UserError

MAX_RETURN_DISTANCE = 4096  # requests
WRITE_MOSTLY_PROBABILITY = 0.9  # the probability that a request to a write-mostly extent is a write
WRITE_FEEDBACK = 50  # a deficit of this many writes makes the next request a write for certain
GAP_PROBABILITY = 1 / 64  # the probability of an address gap before an extent, which ends sequential runs
MAX_GAP_PAGES = 4096
SCRAMBLING_PRIME = 7919  # `u * prime % 1` is a second, nearly independent uniform number

NO_EXTENT = -1


@by_address
class _Extents(NamedTuple):
    """The E extents of a volume."""

    begin: LongArray  # [E]  the address of the first page
    size: LongArray  # [E]  pages
    first_touch_order: LongArray  # [E]  the order in which requests that are not sequential touch new extents
    is_write_mostly: BoolArray  # [E]


class _Targets(NamedTuple):
    """The statistics of a `Workload`, for kernels."""

    write_fraction: float
    sequential_fraction: float
    recency: float
    drift: float
    zipf_power: float  # 1 - skew, and never 0


def generate(workload: str | Workload, rng: np.random.Generator) -> Trace:
    """Return a synthetic trace with the statistics of a workload, given directly or by preset name.

    Raises:
        UserError: the preset is unknown.
    """
    if isinstance(workload, str):
        if workload not in PRESETS:
            raise UserError(f"Expected a workload among {', '.join(PRESETS)}, got {workload!r}.")
        workload = PRESETS[workload]

    extents = _draw_extents(workload, rng)
    n_extents = len(extents.begin)
    n_requests = max(workload.requests, n_extents)
    targets = _Targets(
        write_fraction=float(workload.write_fraction),
        sequential_fraction=float(workload.sequential_fraction),
        recency=float(workload.recency),
        drift=float(workload.drift),
        zipf_power=float(1 - workload.skew) or 1e-9,  # a skew of 1 is the limit of the formula
    )

    uniforms = rng.random((n_requests, 4))
    request_extents = np.empty(n_requests, np.int64)
    is_touched = np.zeros(n_extents, np.bool_)
    touched_extents = np.empty(n_extents, np.int64)
    _choose_extents(targets, extents, uniforms, is_touched, touched_extents, request_extents)

    is_write = np.empty(n_requests, np.bool_)
    _choose_operations(targets.write_fraction, extents.is_write_mostly, uniforms, request_extents, is_write)

    mean_gap_ns = 1e9 / workload.per_second
    gaps = rng.exponential(mean_gap_ns, n_requests)
    gaps *= rng.lognormal(-0.5, 1.0, n_requests)  # makes arrivals bursty; the factor's mean is 1

    return Trace.from_bytes(
        workload.name,
        time=np.cumsum(gaps).astype(np.int64),
        offset=extents.begin[request_extents] * PAGE_BYTES,
        size=extents.size[request_extents] * PAGE_BYTES,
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
        is_write_mostly=rng.random(n_extents) < workload.write_fraction,
    )


def _draw_sizes(workload: Workload, rng: np.random.Generator) -> LongArray:
    """Return geometrically distributed extent sizes, [E], which add up to the workload's number of pages."""
    n_extents = max(1, round(workload.unique_pages / workload.mean_pages))

    # Evenly spread quantiles in random order give the right mean even for few extents.
    quantile = (rng.permutation(n_extents) + 0.5) / n_extents
    size = np.ones(n_extents, np.int64)
    if workload.mean_pages > 1:
        size += np.floor(np.log1p(-quantile) / np.log1p(-1 / workload.mean_pages)).astype(np.int64)

    while excess := int(size.sum()) - workload.unique_pages:
        adjustable_extents = np.flatnonzero(size > 1) if excess > 0 else np.arange(n_extents)
        if len(adjustable_extents) == 0:
            break
        size[rng.permutation(adjustable_extents)[: abs(excess)]] -= np.sign(excess)
    return size


@kernel
def _choose_extents(
    targets: _Targets,
    extents: _Extents,
    uniforms: Array,
    is_touched: BoolArray,
    touched_extents: LongArray,
    request_extents: LongArray,
) -> None:
    """Choose the extent of each request.

    Args:
        targets: the statistics to reach.
        extents: the volume's extents.
        uniforms: random numbers in [0, 1), [T, 4].
        is_touched: scratch space, initially all False, [E].
        touched_extents: scratch space for the extents in order of first use, [E].
        request_extents: output for the extent of each request, [T].
    """
    n_requests = len(request_extents)
    n_extents = len(is_touched)
    n_touched = 0
    n_sequential = 0
    next_untouched = 0  # an index into `first_touch_order`

    for request in range(n_requests):
        u_new, u_sequential, u_popularity, u_distance = uniforms[request]
        n_untouched = n_extents - n_touched
        n_left = n_requests - request

        # The further the sequential requests lag behind their target, the more likely one becomes. It must leave
        # enough requests for the untouched extents.
        extent = NO_EXTENT
        if request > 0 and targets.sequential_fraction * request - n_sequential > u_sequential * 2 - 1:
            next_extent = request_extents[request - 1] + 1
            if next_extent < n_extents and (not is_touched[next_extent] or n_untouched < n_left):
                extent = next_extent

        # Otherwise, take an untouched extent, a recently used one, or a popular one.
        if extent == NO_EXTENT:
            if request == 0 or u_new * n_left < n_untouched:
                while is_touched[extents.first_touch_order[next_untouched]]:
                    next_untouched += 1
                extent = extents.first_touch_order[next_untouched]
            elif u_popularity < targets.recency:
                distance = int(min(request, MAX_RETURN_DISTANCE) ** u_distance)  # log-uniform
                extent = request_extents[request - min(distance, request)]
            else:
                u_rank = (u_popularity - targets.recency) / (1 - targets.recency)
                shift = int(targets.drift * n_extents * request / n_requests)
                extent = touched_extents[(_zipf_rank(u_rank, n_touched, targets.zipf_power) + shift) % n_touched]

        # Record the choice.
        if not is_touched[extent]:
            is_touched[extent] = True
            touched_extents[n_touched] = extent
            n_touched += 1
        if request > 0:
            n_sequential += _is_sequential(extents, request_extents[request - 1], extent)
        request_extents[request] = extent


@kernel
def _zipf_rank(quantile: float, n_ranks: int, power: float) -> int:
    """Return the rank, from 0, at a quantile of a Zipf distribution with the exponent 1 - `power`."""
    rank = int((1 + quantile * ((n_ranks + 1.0) ** power - 1)) ** (1 / power)) - 1
    return min(rank, n_ranks - 1)


@kernel
def _is_sequential(extents: _Extents, previous: int, extent: int) -> bool:
    """Return whether an extent begins at the last page of the previous one, or at the page after that."""
    distance: int = extents.begin[extent] - extents.begin[previous] - extents.size[previous]
    return -1 <= distance <= 0


@kernel
def _choose_operations(
    write_fraction: float, is_write_mostly: BoolArray, uniforms: Array, request_extents: LongArray, is_write: BoolArray
) -> None:
    """Write into `is_write`, [T], whether each request is a write."""
    # The fraction of write-mostly extents is `write_fraction`, so the others need this probability to reach it overall.
    other_probability = write_fraction * (1 - WRITE_MOSTLY_PROBABILITY) / max(1 - write_fraction, 1e-9)

    n_writes = 0
    for request in range(len(request_extents)):
        probability = WRITE_MOSTLY_PROBABILITY if is_write_mostly[request_extents[request]] else other_probability
        probability += (write_fraction * request - n_writes) / WRITE_FEEDBACK
        is_write[request] = uniforms[request, 3] * SCRAMBLING_PRIME % 1 < probability
        n_writes += is_write[request]
