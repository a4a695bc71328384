"""Reader for the latency measurements in the output of `fio --output-format=json`.

fio has three timers: `slat` (submission), `clat` (completion) and their sum `lat`, the time that an application waits.

Source: fio's documentation, "Interpreting the output".
"""

import json
import math
import os
import re
from collections import Counter
from collections.abc import Iterator
from itertools import takewhile
from typing import Any, NamedTuple

from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.simulator.trace import PAGE_BYTES
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.files.io import read_text

DEFAULT_ENGINE = "psync"
SYNCHRONOUS_ENGINES = {"sync", "psync", "vsync", "pvsync", "pvsync2", "mmap"}  # engines that ignore iodepth
OPTION_ALIASES = {"readwrite": "rw", "blocksize": "bs", "blocksize_range": "bsrange"}
PAUSE_OPTIONS = {"rate", "rate_iops", "thinktime", "fsync", "fdatasync"}  # options that add pauses between I/Os
SIZE_PREFIXES = {"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}
SUMMARY_JOB_NAME = "All clients"  # the entry in which `fio --client` sums up all jobs

# fio reports queue depths as a histogram. Each bucket starts at a power of two.
DEPTH_BUCKET_KEYS = {1: "1", 2: "2", 4: "4", 8: "8", 16: "16", 32: "32", 64: ">=64"}
MAX_DEPTH_BUCKET = max(DEPTH_BUCKET_KEYS)

MAX_REPORTED_NUMBER = 1e18  # larger numbers are treated as corrupt
MAX_OVERLAP = 0.01  # jobs that share no more of the shorter one's time have taken turns; fio rounds its times

# An I/O that is faster than this base time plus the time per page was probably served from the page cache.
PAGE_CACHE_BASE_US = 15.0
PAGE_CACHE_US_PER_PAGE = 2.0


class LatencyMeasurement(NamedTuple):
    """The latency measured by one fio job, which either only reads or only writes."""

    job_name: str
    is_write: bool
    is_random: bool
    n_pages: int  # the size of each I/O, in 4 KiB pages
    queue_depth: int  # the number of I/Os in flight
    mean_us: float
    p99_us: float  # NaN if not measured
    file_size_gb: float  # the size of the test file, which limits a disk's seek distance; 0 if unknown
    is_direct: bool  # whether the job's options explicitly bypass the page cache


class SkippedJob(NamedTuple):
    """A job that cannot be used to fit a device."""

    name: str
    reason: str


class _FioJob(NamedTuple):
    """One job's entry in fio's output."""

    path: str  # the file that contains the entry
    json_path: str  # the entry's location in that file, such as `jobs[2]`
    name: str
    own_options: dict[str, str]  # the options set in the job's own section
    options: dict[str, str]  # the global options, overridden by `own_options`
    results: dict[str, Any]  # the entry's raw JSON
    stage: int  # the number of stonewalls that the job may have waited for


class _UnusableJobError(Exception):
    """A job does not measure the device's latency for a single kind of I/O. The message gives the reason."""


def read_fio(path: str | os.PathLike[str]) -> tuple[list[LatencyMeasurement], list[SkippedJob]]:
    """Read a file of fio output. Return the usable measurements and the jobs that were skipped.

    Raises:
        InputError: the file is not fio's JSON, a field has an invalid value, or the jobs ran on several devices.
    """
    path = os.fspath(path)
    runs = _read_runs(path)
    _validate_single_device(path, runs)

    measurements = []
    skipped_jobs = []
    for run in runs:
        for job in run:
            try:
                _validate_usable(job, run)
                measurements.append(_parse_measurement(job))
            except _UnusableJobError as error:
                skipped_jobs.append(SkippedJob(job.name, str(error)))

    # If one job without direct=1 hit the page cache, none of them can be trusted.
    buffered_measurements = [measurement for measurement in measurements if not measurement.is_direct]
    if any(map(_looks_like_page_cache, buffered_measurements)):
        for measurement in buffered_measurements:
            skipped_jobs.append(SkippedJob(measurement.job_name, "measured the page cache: direct=1 is missing"))
        measurements = [measurement for measurement in measurements if measurement.is_direct]
    return measurements, skipped_jobs


def _validate_single_device(path: str, runs: list[list[_FioJob]]) -> None:
    filenames = {job.options.get("filename", "") for run in runs for job in run}
    devices = sorted(name for name in filenames if re.fullmatch(r"/dev/(?!shm/).+", name))
    if len(devices) > 1:
        raise InputError(path, "filename", ", ".join(devices), "all jobs to run on one device")


def _looks_like_page_cache(measurement: LatencyMeasurement) -> bool:
    return measurement.mean_us < PAGE_CACHE_BASE_US + PAGE_CACHE_US_PER_PAGE * measurement.n_pages


def _read_runs(path: str) -> list[list[_FioJob]]:
    """Return the jobs in a file, grouped by fio run. If a run is reported several times, the last report is used."""
    documents = list(_find_json_objects(path, read_text(path)))
    reports = [document for document in documents if "jobs" in document or "client_stats" in document]

    runs = {}
    for document in reports or documents:
        jobs = list(_parse_jobs(path, document))
        run_key = repr([(job.name, job.options) for job in jobs])
        runs[run_key] = jobs
    return list(runs.values())


def _find_json_objects(path: str, text: str) -> Iterator[dict[str, Any]]:
    """Yield the JSON objects in a text, ignoring any fio messages around them. Raises InputError if there is none."""
    expected = "the JSON output of fio --output-format=json"
    object_start = re.compile(r'\{\s*("|\}|\Z)')
    end = 0
    while match := object_start.search(text, end):
        try:
            document, end = json.JSONDecoder().raw_decode(text, match.start())
        except (ValueError, RecursionError) as error:
            raise InputError(path, "content", str(error), expected) from None
        yield document

    if end == 0:
        raise InputError(path, "content", one_line(text.strip(), 40), expected)


def _parse_jobs(path: str, document: dict[str, Any]) -> Iterator[_FioJob]:
    """Yield the jobs in one fio report."""
    is_client_report = isinstance(document.get("client_stats"), list)  # written by `fio --client`
    jobs_key = "client_stats" if is_client_report else "jobs"
    entries = document.get(jobs_key)
    if not isinstance(entries, list):
        raise InputError(path, jobs_key, entries, "a list")

    global_options = _parse_options(path, "global options", document.get("global options", {}))
    stage = 0
    group = None
    for index, entry in enumerate(entries):
        json_path = f"{jobs_key}[{index}]"
        results = _as_object(path, json_path, entry)
        name = str(results.get("jobname", index))
        own_options = _parse_options(path, f"{json_path}.job options", results.get("job options", {}))
        options = global_options | own_options

        # `stonewall` and `new_group` both begin a group, but only the first waits. The output may show neither.
        has_waited = "new_group" not in options or not options.keys().isdisjoint({"stonewall", "wait_for_previous"})
        if index > 0 and results.get("groupid") != group and has_waited:
            stage += 1
        group = results.get("groupid")

        if name != SUMMARY_JOB_NAME:
            yield _FioJob(path, json_path, name, own_options, options, results, stage)


def _parse_options(path: str, field: str, section: object) -> dict[str, str]:
    """Return a section's options with aliases resolved. `buffered` is converted to its opposite, `direct`."""
    raw_options = _as_object(path, field, section)
    options = {OPTION_ALIASES.get(name, name): str(value) for name, value in raw_options.items()}
    if "buffered" in options:
        options["direct"] = "1" if options.pop("buffered") == "0" else "0"
    return options


def _validate_usable(job: _FioJob, run: list[_FioJob]) -> None:
    """Raise _UnusableJobError unless the job had the device to itself and did a single kind of I/O."""
    options = job.options
    directions = _io_directions(job)

    if job.results.get("error", 0):
        raise _UnusableJobError(f"failed with error {one_line(str(job.results['error']), 40)}")
    if "trim" in directions:
        raise _UnusableJobError("trims")
    if len(directions) > 1 or re.search("rw|readwrite", options.get("rw", "")):
        raise _UnusableJobError("mixes reads and writes")
    if not directions or options.get("ioengine") == "null":
        raise _UnusableJobError("did no I/O")
    if options.keys() & {"bssplit", "bsrange", "read_iolog"}:
        raise _UnusableJobError("mixes block sizes")
    if options.get("percentage_random", "100") != "100":
        raise _UnusableJobError("mixes random and sequential I/O")
    if options.get("direct") == "0":
        raise _UnusableJobError("direct=0 measured the page cache, not the device")
    if _merges_jobs(job, directions[0]):
        raise _UnusableJobError("is the sum of several jobs, by group_reporting: stonewall is missing")
    if any(_ran_concurrently(job, other, run) for other in run) or _stages_overlap(run):
        raise _UnusableJobError("ran at the same time as other jobs: stonewall is missing")


def _io_directions(job: _FioJob) -> list[str]:
    """Return the kinds of I/O that the job performed: any of `read`, `write` and `trim`."""
    directions = []
    for direction in ("read", "write", "trim"):
        totals = _as_object(job.path, f"{job.json_path}.{direction}", job.results.get(direction, {}))
        if totals.get("total_ios") or totals.get("io_bytes"):
            directions.append(direction)
    return directions


def _merges_jobs(job: _FioJob, direction: str) -> bool:
    """Return whether `group_reporting` has merged different jobs into this entry, which has the last one's options."""
    own_size = _parse_block_size(job.own_options.get("bs", ""), direction)
    measured_size = _measured_block_bytes(job, direction)
    if own_size and measured_size and not math.isclose(own_size, measured_size, rel_tol=0.1, abs_tol=SECTOR_BYTES):
        return True

    runtime_ms = _get_number(job, direction, "runtime")
    n_threads = round(_get_number(job, "job_runtime") / runtime_ms) if runtime_ms else 1
    return n_threads > _positive_int_option(job, "numjobs")


def _ran_concurrently(first: _FioJob, second: _FioJob, run: list[_FioJob]) -> bool:
    """Return whether two jobs overlapped in time. Clones created by `numjobs` count as one job."""
    if first.name == second.name and first.options == second.options:
        return False
    if first.results.get("hostname") != second.results.get("hostname"):
        return False
    if "job_start" not in first.results and first.stage != second.stage:
        return False  # but see `_stages_overlap`

    (start, end), (other_start, other_end) = _interval_ms(first, run), _interval_ms(second, run)
    overlap = min(end, other_end) - max(start, other_start)
    return overlap > MAX_OVERLAP * min(end - start, other_end - other_start)


def _stages_overlap(run: list[_FioJob]) -> bool:
    """Return whether a run without start times was too short for its stages to have taken turns."""
    if any("job_start" in job.results or "hostname" in job.results for job in run):
        return False

    durations_ms = Counter[int]()
    for job in run:
        durations_ms |= Counter({job.stage: round(_duration_ms(job))})
    elapsed_seconds = max(_get_number(job, "elapsed") for job in run)  # the whole run's, as an integer
    return len(durations_ms) > 1 and elapsed_seconds > 0 and durations_ms.total() > 1000 * (elapsed_seconds + 1)


def _interval_ms(job: _FioJob, run: list[_FioJob]) -> tuple[float, float]:
    """Return when a job started and ended. Older versions omit `job_start`, and times then count within a stage."""
    start = _get_number(job, "job_start")
    if "job_start" not in job.results:
        delay = re.fullmatch(r"([0-9]{1,9})s?", job.options.get("startdelay", ""))
        start = 1000.0 * int(delay[1]) if delay else 0.0

        earlier_jobs = list(takewhile(lambda other: other is not job, run))
        awaited = [other for other in earlier_jobs if other.name == job.options.get("wait_for")]
        if awaited and awaited[0].stage == job.stage:
            start = max(start, _interval_ms(max(awaited, key=_duration_ms), earlier_jobs)[1])
    return start, start + _duration_ms(job)


def _duration_ms(job: _FioJob) -> float:
    """Return how long a job ran. With `group_reporting`, `job_runtime` is the sum over its threads."""
    runtimes = [_get_number(job, direction, "runtime") for direction in _io_directions(job)]
    return max(runtimes, default=0.0) or _get_number(job, "job_runtime")


def _parse_measurement(job: _FioJob) -> LatencyMeasurement:
    (direction,) = _io_directions(job)
    queue_depth = _queue_depth(job) * _positive_int_option(job, "numjobs")
    mean_us, p99_us = _latency_us(job, direction, queue_depth)
    return LatencyMeasurement(
        job_name=job.name,
        is_write=direction == "write",
        is_random="rand" in job.options.get("rw", ""),
        n_pages=math.ceil(_block_bytes(job, direction) / PAGE_BYTES),
        queue_depth=queue_depth,
        mean_us=mean_us,
        p99_us=p99_us,
        file_size_gb=_parse_size(job.options.get("size", "")) / 1e9,
        is_direct="direct" in job.options,  # jobs with direct=0 have already been rejected
    )


def _latency_us(job: _FioJob, direction: str, queue_depth: int) -> tuple[float, float]:
    """Return the mean and 99th percentile (NaN if unknown) of the time from submission to completion."""
    total_mean, total_p99 = _timer_us(job, direction, "lat")
    completion_mean, completion_p99 = _timer_us(job, direction, "clat")
    if completion_mean and not total_mean:  # the job ran with disable_lat=1
        submission_mean, _ = _timer_us(job, direction, "slat")
        total_mean = completion_mean + submission_mean

    if total_mean:
        if math.isnan(total_p99):  # by default, fio reports percentiles only for the completion time
            total_p99 = completion_p99 + max(total_mean - completion_mean, 0.0)
        return total_mean, total_p99

    # Without timers, the mean follows from the IOPS, provided that the I/Os ran back to back, one at a time.
    iops = _get_number(job, direction, "iops")
    has_pauses = not PAUSE_OPTIONS.isdisjoint(job.options)
    if not iops or queue_depth > 1 or has_pauses:
        raise _UnusableJobError("has no latencies: remove gtod_reduce and disable_lat")
    return 1e6 / iops, math.nan


def _timer_us(job: _FioJob, direction: str, timer: str) -> tuple[float, float]:
    """Return the mean and 99th percentile of the timer `lat`, `slat` or `clat`; 0 and NaN if not measured."""
    if timer in job.results[direction]:  # fio 2 reports microseconds
        key, us_per_unit = timer, 1.0
    else:
        key, us_per_unit = f"{timer}_ns", 1e-3

    mean = _get_number(job, direction, key, "mean")
    percentile_keys = (direction, key, "percentile")
    p99 = _get_number(job, *percentile_keys, "99.000000") or _get_number(job, *percentile_keys, "99.00") or math.nan
    return mean * us_per_unit, p99 * us_per_unit


def _queue_depth(job: _FioJob) -> int:
    """Return the number of I/Os that one clone of the job had in flight, which may be lower than `iodepth`."""
    requested_depth = _positive_int_option(job, "iodepth")
    histogram = {bucket: _get_number(job, "iodepth_level", key) for bucket, key in DEPTH_BUCKET_KEYS.items()}
    if not any(histogram.values()):
        is_synchronous = job.options.get("ioengine", DEFAULT_ENGINE) in SYNCHRONOUS_ENGINES
        return 1 if is_synchronous else requested_depth

    # The requested depth is more precise than a bucket, so use it if it falls into the most common one.
    top_bucket = max(histogram, key=lambda bucket: histogram[bucket])
    reached_requested_depth = top_bucket <= min(requested_depth, MAX_DEPTH_BUCKET) < 2 * top_bucket
    return requested_depth if reached_requested_depth else top_bucket


def _block_bytes(job: _FioJob, direction: str) -> int:
    """Return the job's I/O size, taken from its own `bs` option, the measured size or the global `bs`, in that order.

    The global `bs` is the least reliable, because fio merges all global sections in its output.
    """
    measured_size = _measured_block_bytes(job, direction)
    own_size = _parse_block_size(job.own_options.get("bs", ""), direction)
    size = own_size or measured_size or _parse_block_size(job.options.get("bs", "4k"), direction)
    if not size:
        raise InputError(job.path, "bs", job.options["bs"], "a size such as 4k")
    return size


def _measured_block_bytes(job: _FioJob, direction: str) -> int:
    """Return the mean I/O size, rounded to whole sectors; 0 if it is unknown."""
    n_ios = _get_number(job, direction, "total_ios")
    is_fio_2 = "clat" in job.results[direction]  # its `io_bytes` are in kilobytes
    if not n_ios or is_fio_2:
        return 0
    return SECTOR_BYTES * round(_get_number(job, direction, "io_bytes") / n_ios / SECTOR_BYTES)


def _parse_block_size(text: str, direction: str) -> int:
    """Parse the `bs` option, which is either a single size or `READ_SIZE,WRITE_SIZE`."""
    sizes = text.split(",")[:2]
    return _parse_size(sizes[-1] if direction == "write" else sizes[0])


def _parse_size(text: str) -> int:
    """Convert a size such as `4096`, `4k` or `1MiB` to bytes. Return 0 for anything else."""
    match = re.fullmatch(r"([0-9]{1,15})([kmgt]?)i?b?", text.strip().lower())
    if match is None:
        return 0

    number, prefix = match.groups()
    return int(number) * SIZE_PREFIXES[prefix]


def _positive_int_option(job: _FioJob, option: str) -> int:
    text = job.options.get(option, "1")
    if not re.fullmatch(r"0*[1-9][0-9]{0,5}", text):
        raise InputError(job.path, option, text, "a number of at least 1")
    return int(text)


def _get_number(job: _FioJob, *keys: str) -> float:
    """Look up a number in the job's results by its nested keys. Return 0 if a key is missing."""
    field = job.json_path
    value: object = job.results
    for key in keys:
        section = _as_object(job.path, field, value)
        if key not in section:
            return 0.0
        field = f"{field}.{key}"
        value = section[key]

    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < MAX_REPORTED_NUMBER:
        raise InputError(job.path, field, value, "a number above 0")
    return float(value)


def _as_object(path: str, field: str, value: object) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise InputError(path, field, value, "an object")
    return value
