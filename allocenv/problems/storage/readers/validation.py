"""Validation of the requests that a reader returns, and their conversion to a `Trace`."""

from bisect import bisect_right
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, LongArray
from allocenv.problems.storage.readers.raw import SECTOR_BYTES, ErrorLog, RawRequests, Units
from allocenv.problems.storage.readers.time_order import could_be_clock, starts_over
from allocenv.problems.storage.simulator.trace import MAX_INT64, PAGE_BYTES, Trace
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.notes import Note, Weight

MAX_REQUEST_BYTES = 1 << 30  # no block layer accepts more in one request, so a larger size is corrupt
MAX_TIME_DISTANCE_NS = 10 * 365 * 86_400 * 10**9  # ten years; a time further from the trace's median is corrupt
MAX_ADDRESS = 2**62  # in pages, with the volumes laid out one after another
MAX_PAGE_ACCESSES = 2**40

# Outside this range of mean requests per second, the unit of time is more likely wrong than not.
MIN_PLAUSIBLE_RATE = 0.1
MAX_PLAUSIBLE_RATE = 2e6
MIN_REQUESTS_FOR_RATE = 100  # a few requests may be a single burst


class _Check(NamedTuple):
    """The result of checking one field of all requests."""

    field: str
    values: Array  # [T]
    is_invalid: BoolArray  # [T]
    expected: str


def validate_requests(path: str, requests: RawRequests, units: Units, errors: ErrorLog, sort: bool) -> RawRequests:
    """Return the valid requests in order of time, and report the others to `errors`.

    Out-of-order timestamps are errors, and as few requests as possible are dropped to restore the order. With `sort`,
    the requests are stably sorted instead.

    Raises:
        InputError: the times are no timestamps, so that sorting or dropping requests would destroy the trace.
    """
    failed_checks = [check for check in _check_ranges(requests, units) if check.is_invalid.any()]
    if failed_checks:
        earliest_failure = min(failed_checks, key=lambda check: int(check.is_invalid.argmax()))
        is_invalid = np.any([check.is_invalid for check in failed_checks], axis=0)
        errors.report(_first_error(path, requests, units, earliest_failure), int(is_invalid.sum()))
        requests = requests.select(~is_invalid)

    time = requests.time
    if time is None or (np.diff(time) >= 0).all():
        return requests

    decreases = np.diff(time, prepend=time[0]) < 0
    if not could_be_clock(time, units.time_ns):
        expected = (
            "timestamps. This is probably no clock, but gaps or latencies: add the gaps up, or skip the column with "
            "`-` in --columns. If the lines are shuffled, put the file in order"
        )
        raise InputError(path, units.time_name, f"{decreases.mean():.0%} out of order", expected)
    if sort:
        return requests.select(np.argsort(time, kind="stable"))

    previous_time = time[decreases.argmax() - 1]
    condition = ", unless the clock has wrapped or restarted" if starts_over(time) else ""
    expected = (
        f"at least {previous_time}, the previous timestamp (or use `--sort`, or the parameter sort=true{condition})"
    )
    error = _first_error(path, requests, units, _Check(units.time_name, time, decreases, expected))
    if not errors.skip_bad:
        raise error  # before the slow search below

    ordered_indices = _longest_non_decreasing(time)
    errors.report(error, len(time) - len(ordered_indices))
    return requests.select(ordered_indices)


def validate_sector_alignment(path: str, requests: RawRequests, units: Units) -> None:
    """Detect sector or page counts that were mistaken for bytes. Block devices serve whole sectors.

    Raises:
        InputError: most requests are smaller than a sector, or are whole sectors that begin inside one.
    """
    offset = requests.offset * units.offset_bytes
    size = requests.size * units.size_bytes
    is_too_small = size < SECTOR_BYTES
    is_unaligned = offset % SECTOR_BYTES != 0
    mostly_unaligned = np.mean(is_unaligned) > 0.5

    if np.mean(is_too_small) > 0.5:
        field = units.size_name
        value = size[is_too_small.argmax()]
        requirement = f"at least {SECTOR_BYTES}"
        suggested_columns = f"offset:{SECTOR_BYTES},size:{SECTOR_BYTES}" if mostly_unaligned else f"size:{SECTOR_BYTES}"
    elif mostly_unaligned and np.mean(size % SECTOR_BYTES == 0) > 0.5:
        field = units.offset_name
        value = offset[is_unaligned.argmax()]
        requirement = f"multiples of {SECTOR_BYTES}"
        suggested_columns = f"offset:{SECTOR_BYTES}"
    else:
        return

    expected = (
        f"{requirement} bytes, as block devices serve whole sectors; "
        f"if they are sectors, use {suggested_columns} in --columns (if pages, {PAGE_BYTES})"
    )
    raise InputError(path, f"{field} of most requests", int(value), expected)


def sort_cautions(unsorted: RawRequests) -> list[Note]:
    """Return a caution if sorting these requests mixes parts of the file that may not be simultaneous."""
    if unsorted.time is None or not starts_over(unsorted.time):
        return []

    text = (
        "the times start over within the file, and sorting has interleaved its parts. That is right if they were "
        "recorded at the same time. If the clock has wrapped or restarted, split the file there instead."
    )
    return [Note(text, Weight.CAUTION)]


def clock_cautions(trace: Trace) -> list[Note]:
    """Return a caution if the rate of requests suggests that the times were read in the wrong unit."""
    if not trace.timed or len(trace) < MIN_REQUESTS_FOR_RATE:
        return []

    seconds = float(trace.requests.time[-1] - trace.requests.time[0]) / 1e9
    if MIN_PLAUSIBLE_RATE * seconds <= len(trace) <= MAX_PLAUSIBLE_RATE * seconds:
        return []

    text = (
        f"{len(trace):,} requests in {seconds:.3g} s is unusual for a device. "
        "If the times have another unit, name it in --columns, such as time:ms or time:us."
    )
    return [Note(text, Weight.CAUTION)]


def build_trace(path: str, requests: RawRequests, units: Units, name: str) -> Trace:
    """Build a trace from validated requests.

    Raises:
        InputError: the pages of the requests are too many or too far apart.
    """
    n_requests = len(requests.position)
    time = None if requests.time is None else (requests.time - requests.time[0]) * units.time_ns
    offset = requests.offset * units.offset_bytes
    size = requests.size * units.size_bytes
    is_write = np.zeros(n_requests, np.bool_) if requests.is_write is None else requests.is_write.astype(np.bool_)

    volume = _number_volumes(requests.volume)
    if volume is not None:
        n_volumes = int(volume.max()) + 1
        furthest_request = int(offset.argmax())
        pages_per_volume = (
            int(offset[furthest_request] + size[furthest_request]) // PAGE_BYTES + 3
        )  # with the gap between volumes
        if pages_per_volume * n_volumes >= MAX_ADDRESS:
            expected = f"an offset below {MAX_ADDRESS * PAGE_BYTES // (n_volumes + 1)} bytes for {n_volumes} volumes"
            check = _Check(units.offset_name, requests.offset, offset == offset[furthest_request], expected)
            raise _first_error(path, requests, units, check)

    n_pages = (offset + size - 1) // PAGE_BYTES - offset // PAGE_BYTES + 1
    n_accesses = int(n_pages.sum())
    if n_accesses >= MAX_PAGE_ACCESSES:
        raise InputError(path, "pages touched", n_accesses, f"fewer than 2**40 pages of {PAGE_BYTES} bytes")

    if time is not None and len(time) > 1 and time[0] == time[-1]:  # a placeholder, not a clock
        time = None

    try:
        return Trace.from_bytes(name, time, offset, size, is_write, volume)
    except InputError as error:
        raise error.with_source(path) from None
    except UserError as error:
        raise InputError(path, "requests", str(error), "a trace") from None


def _check_ranges(requests: RawRequests, units: Units) -> Iterator[_Check]:
    time = requests.time
    if time is not None and len(time) > 0:
        yield _Check(units.time_name, time, time < 0, "0 to 2**63 - 1")

        middle = len(time) // 2
        median = int(np.partition(time, middle)[middle])
        max_distance = MAX_TIME_DISTANCE_NS // units.time_ns
        min_time = max(median - max_distance, 0)
        max_time = min(median + max_distance, MAX_INT64)
        is_outlier = (time < min_time) | (time > max_time)
        way_out = "if the clock was set during the recording, skip those lines with --skip-bad or --set skip_bad=true"
        expected = f"{min_time} to {max_time}, within ten years of the median ({way_out})"
        yield _Check(units.time_name, time, is_outlier, expected)

    size = requests.size
    max_size = MAX_REQUEST_BYTES // units.size_bytes
    yield _Check(units.size_name, size, size < 1, "at least 1")
    yield _Check(units.size_name, size, size > max_size, f"at most {max_size} (1 GiB per request)")

    offset = requests.offset
    max_offset = (MAX_INT64 - MAX_REQUEST_BYTES) // units.offset_bytes
    yield _Check(units.offset_name, offset, offset < 0, "0 to 2**63 - 1 bytes")
    yield _Check(units.offset_name, offset, offset > max_offset, f"at most {max_offset}, to end below 2**63 bytes")


def _first_error(path: str, requests: RawRequests, units: Units, check: _Check) -> InputError:
    """Return the error for the first request that fails a check."""
    index = int(check.is_invalid.argmax())
    location = f"{units.position_name} {requests.position[index]}, {check.field}"
    return InputError(path, location, int(check.values[index]), check.expected)


def _number_volumes(volume: Array | None) -> LongArray | None:
    """Number the volumes [T] in the order of their first appearance; None if there is only one."""
    if volume is None or (volume == volume[0]).all():
        return None

    _, first_appearance, sorted_index = np.unique(volume, return_index=True, return_inverse=True)
    rank = np.argsort(np.argsort(first_appearance))
    volume_index: LongArray = rank[sorted_index]
    return volume_index


def _longest_non_decreasing(values: LongArray) -> LongArray:
    """Return the indices of a longest non-decreasing subsequence (patience sorting)."""
    # Entry k describes the subsequence of length k + 1 that ends with the smallest value.
    last_values: list[int] = []
    last_indices: list[int] = []
    predecessor = np.full(len(values), -1, np.int64)

    for index, value in enumerate(values.tolist()):
        length = bisect_right(last_values, value)
        if length > 0:
            predecessor[index] = last_indices[length - 1]

        if length == len(last_values):
            last_values.append(value)
            last_indices.append(index)
        else:
            last_values[length] = value
            last_indices[length] = index

    subsequence = []
    index = last_indices[-1]
    while index >= 0:
        subsequence.append(index)
        index = int(predecessor[index])
    return np.array(subsequence[::-1], np.int64)
