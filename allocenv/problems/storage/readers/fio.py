"""Reader of the latencies in the output of `fio --output-format=json`.

Source: fio's documentation, "Interpreting the output". `lat` is the time that an application waits: submission
(`slat`) plus completion (`clat`).
"""

import json
import math
import os
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from allocenv.problems.storage.readers.raw import SECTOR_BYTES
from allocenv.problems.storage.trace import PAGE_BYTES
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.io import read_text

DEFAULT_ENGINE = "psync"
SYNCHRONOUS_ENGINES = {"sync", "psync", "vsync", "pvsync", "pvsync2", "mmap"}  # engines that ignore iodepth
ALIASES = {"readwrite": "rw", "blocksize": "bs", "blocksize_range": "bsrange"}
PAUSE_OPTIONS = {"rate", "rate_iops", "thinktime", "fsync", "fdatasync"}  # options that spend time between I/Os
SIZE_PREFIXES = {"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}
TOTAL_JOB = "All clients"  # total over the jobs of `fio --client`, not a job

# The page cache answers within this time plus that for each page.
PAGE_CACHE_US = 15.0
PAGE_CACHE_US_PER_PAGE = 2.0


class Measurement(NamedTuple):
    """Measured latency of the reads or the writes of one job."""

    job: str
    write: bool
    random: bool
    pages: int  # of 4 KiB per I/O
    depth: int  # I/Os in flight
    mean_us: float
    p99_us: float  # NaN: not measured
    span_gb: float  # size of the file, over which a disk seeks; 0: not given
    direct: bool  # whether the options say that the page cache was bypassed


class _Job(NamedTuple):
    """Entry of a job in fio's output."""

    source: str
    json_path: str  # such as `jobs[2]`
    name: str
    job_options: dict[str, str]
    options: dict[str, str]  # with the global ones
    report: dict[str, Any]


class _UnusableJob(Exception):
    """A job does not show the latency of the device for one kind of I/O. The message says why."""


def read_fio(path: str | os.PathLike[str]) -> tuple[list[Measurement], list[tuple[str, str]]]:
    """Return the measurements of a file, and the name and the reason of each job that is left out.

    Raises:
        InputError: the file is not fio's JSON, a field has an invalid value, or the jobs ran on several devices.
    """
    source = os.fspath(path)
    runs = _read_runs(source)

    targets = {job.options.get("filename", "") for jobs in runs for job in jobs}
    devices = sorted(target for target in targets if re.fullmatch(r"/dev/(?!shm/).+", target))
    if len(devices) > 1:
        raise InputError(source, "filename", ", ".join(devices), "the jobs of one device")

    measurements = []
    left_out = []
    for jobs in runs:
        for job in jobs:
            try:
                _validate_usable(job, jobs)
                measurements.append(_parse_measurement(job))
            except _UnusableJob as reason:
                left_out.append((job.name, str(reason)))

    maybe_buffered = [measurement for measurement in measurements if not measurement.direct]
    if any(map(_is_as_fast_as_memory, maybe_buffered)):
        for measurement in maybe_buffered:
            left_out.append((measurement.job, "measured the page cache: direct=1 is missing"))
        measurements = [measurement for measurement in measurements if measurement.direct]
    return measurements, left_out


def _is_as_fast_as_memory(measurement: Measurement) -> bool:
    return measurement.mean_us < PAGE_CACHE_US + PAGE_CACHE_US_PER_PAGE * measurement.pages


def _read_runs(source: str) -> list[list[_Job]]:
    """Return the jobs of each run of fio in a file. Of several reports on the same jobs, the last one counts."""
    documents = list(_json_objects(source, read_text(source)))
    reports = [document for document in documents if "jobs" in document or "client_stats" in document]

    runs = {}
    for document in reports or documents:
        jobs = list(_parse_jobs(source, document))
        runs[repr([(job.name, job.options) for job in jobs])] = jobs
    return list(runs.values())


def _json_objects(source: str, text: str) -> Iterator[dict[str, Any]]:
    """Yield the JSON objects in a text, at least one. Messages of fio may surround them."""
    expected = "the JSON of fio --output-format=json"
    opening = re.compile(r'\{\s*("|\}|\Z)')
    end = 0
    while match := opening.search(text, end):
        try:
            document, end = json.JSONDecoder().raw_decode(text, match.start())
        except (ValueError, RecursionError) as error:
            raise InputError(source, "content", str(error), expected) from None
        yield document

    if end == 0:
        raise InputError(source, "content", one_line(text.strip(), 40), expected)


def _parse_jobs(source: str, document: dict[str, Any]) -> Iterator[_Job]:
    field = "client_stats" if isinstance(document.get("client_stats"), list) else "jobs"  # of fio --client
    if not isinstance(document.get(field), list):
        raise InputError(source, field, document.get(field), "a list")

    global_options = _parse_options(source, "global options", document.get("global options", {}))
    for index, report in enumerate(document[field]):
        json_path = f"{field}[{index}]"
        name = str(_as_object(source, json_path, report).get("jobname", index))
        options = _parse_options(source, f"{json_path}.job options", report.get("job options", {}))
        if name != TOTAL_JOB:
            yield _Job(source, json_path, name, options, global_options | options, report)


def _parse_options(source: str, field: str, section: object) -> dict[str, str]:
    """Return a section's options under their main names."""
    options = {ALIASES.get(name, name): str(value) for name, value in _as_object(source, field, section).items()}
    if "buffered" in options:
        options["direct"] = "1" if options.pop("buffered") == "0" else "0"
    return options


def _validate_usable(job: _Job, run: list[_Job]) -> None:
    """Raise _UnusableJob unless the job had the device to itself, for one kind of I/O."""
    options = job.options
    directions = _directions(job)

    if job.report.get("error", 0):
        raise _UnusableJob(f"failed with error {one_line(str(job.report['error']), 40)}")
    if "trim" in directions:
        raise _UnusableJob("trims")
    if len(directions) > 1 or re.search("rw|readwrite", options.get("rw", "")):
        raise _UnusableJob("mixes reads and writes")
    if not directions or options.get("ioengine") == "null":
        raise _UnusableJob("did no I/O")
    if options.keys() & {"bssplit", "bsrange", "read_iolog"}:
        raise _UnusableJob("mixes block sizes")
    if options.get("percentage_random", "100") != "100":
        raise _UnusableJob("mixes random and sequential I/O")
    if options.get("direct") == "0":
        raise _UnusableJob("direct=0 measured the page cache, not the device")
    if any(_ran_together(job, other) for other in run):
        raise _UnusableJob("ran beside other jobs: stonewall is missing")


def _directions(job: _Job) -> list[str]:
    """Return which of `read`, `write` and `trim` the job did."""
    directions = []
    for direction in ("read", "write", "trim"):
        totals = _as_object(job.source, f"{job.json_path}.{direction}", job.report.get(direction, {}))
        if totals.get("total_ios") or totals.get("io_bytes"):
            directions.append(direction)
    return directions


def _ran_together(first: _Job, second: _Job) -> bool:
    """Return whether two jobs overlapped in time. The copies that `numjobs` makes count as one job."""
    if first.name == second.name and first.options == second.options:
        return False
    if any(first.report.get(field) != second.report.get(field) for field in ("groupid", "hostname")):
        return False

    # Older versions of fio report no start; the jobs of a group start together.
    delay_ms = _report_number(second, "job_start") - _report_number(first, "job_start")
    return -_report_number(second, "job_runtime") < delay_ms < _report_number(first, "job_runtime")


def _parse_measurement(job: _Job) -> Measurement:
    (direction,) = _directions(job)
    depth = _queue_depth(job) * _count_option(job, "numjobs")
    mean_us, p99_us = _latency_us(job, direction, depth)
    return Measurement(
        job=job.name,
        write=direction == "write",
        random="rand" in job.options.get("rw", ""),
        pages=math.ceil(_block_bytes(job, direction) / PAGE_BYTES),
        depth=depth,
        mean_us=mean_us,
        p99_us=p99_us,
        span_gb=_parse_size(job.options.get("size", "")) / 1e9,
        direct="direct" in job.options,
    )


def _latency_us(job: _Job, direction: str, depth: int) -> tuple[float, float]:
    """Return the mean and the 99th percentile (or NaN) of the time from submission to completion."""
    total, total_p99 = _timer_us(job, direction, "lat")
    completion, completion_p99 = _timer_us(job, direction, "clat")
    if completion and not total:  # disable_lat=1
        total = completion + _timer_us(job, direction, "slat")[0]

    if total and math.isnan(total_p99):  # by default, fio has percentiles of the completion only
        return total, completion_p99 + max(total - completion, 0.0)
    if total:
        return total, total_p99

    iops = _report_number(job, direction, "iops")
    if not iops or depth > 1 or job.options.keys() & PAUSE_OPTIONS:
        raise _UnusableJob("has no latencies: leave out gtod_reduce and disable_lat")
    return 1e6 / iops, math.nan


def _timer_us(job: _Job, direction: str, timer: str) -> tuple[float, float]:
    """Return the mean (0 if not measured) and the 99th percentile (NaN) of `lat`, `slat` or `clat`."""
    to_us = 1.0
    if timer not in job.report[direction]:  # since fio 3
        timer = f"{timer}_ns"
        to_us = 1e-3

    mean = _report_number(job, direction, timer, "mean")
    percentiles = (direction, timer, "percentile")
    p99 = _report_number(job, *percentiles, "99.000000") or _report_number(job, *percentiles, "99.00") or math.nan
    return mean * to_us, p99 * to_us


def _queue_depth(job: _Job) -> int:
    """Return the I/Os that one copy of the job had in flight, which may be fewer than `iodepth` asked for."""
    requested = _count_option(job, "iodepth")
    shares = {level: _report_number(job, "iodepth_level", str(level)) for level in (1, 2, 4, 8, 16, 32)}
    shares[64] = _report_number(job, "iodepth_level", ">=64")
    if not any(shares.values()):
        return 1 if job.options.get("ioengine", DEFAULT_ENGINE) in SYNCHRONOUS_ENGINES else requested

    # fio rounds depths down to a level.
    usual_level = max(shares, key=shares.__getitem__)
    reached_requested = usual_level <= min(requested, max(shares)) < 2 * usual_level
    return requested if reached_requested else usual_level


def _block_bytes(job: _Job, direction: str) -> int:
    """Return the size of an I/O: the job's own `bs`, else the measured one.

    The global `bs` comes last, since fio merges all global sections in its output.
    """

    def parse_bs(text: str) -> int:
        sizes = text.split(",")[:2]  # of reads and of writes
        return _parse_size(sizes[-1] if direction == "write" else sizes[0])

    measured = 0
    n_ios = _report_number(job, direction, "total_ios")
    if n_ios and "clat" not in job.report[direction]:  # fio 2 counts kilobytes
        measured = SECTOR_BYTES * round(_report_number(job, direction, "io_bytes") / n_ios / SECTOR_BYTES)

    size = parse_bs(job.job_options.get("bs", "")) or measured or parse_bs(job.options.get("bs", "4k"))
    if not size:
        raise InputError(job.source, "bs", job.options["bs"], "a size as 4k")
    return size


def _parse_size(text: str) -> int:
    """Return the bytes of a size such as `4096`, `4k` or `1MiB`; 0 for anything else."""
    match = re.fullmatch(r"([0-9]{1,15})([kmgt]?)i?b?", text.strip().lower())
    if match is None:
        return 0

    number, prefix = match.groups()
    return int(number) * SIZE_PREFIXES[prefix]


def _count_option(job: _Job, option: str) -> int:
    text = job.options.get(option, "1")
    if not re.fullmatch(r"0*[1-9][0-9]{0,5}", text):
        raise InputError(job.source, option, text, "a number of at least 1")
    return int(text)


def _report_number(job: _Job, *keys: str) -> float:
    """Return the number under these nested keys of the job's report; 0 if there is none."""
    field = job.json_path
    value: object = job.report
    for key in keys:
        section = _as_object(job.source, field, value)
        if key not in section:
            return 0.0
        field = f"{field}.{key}"
        value = section[key]

    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 1e18:
        raise InputError(job.source, field, value, "a number above 0")
    return float(value)


def _as_object(source: str, field: str, value: object) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise InputError(source, field, value, "an object")
    return value
