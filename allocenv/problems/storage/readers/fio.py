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

from allocenv.problems.storage.readers.text import SECTOR
from allocenv.problems.storage.trace import PAGE_BYTES
from allocenv.utils.errors import InputError, one_line
from allocenv.utils.io import read_text

DEFAULT_ENGINE = "psync"
SYNCHRONOUS = {"sync", "psync", "vsync", "pvsync", "pvsync2", "mmap"}  # engines that ignore iodepth
ALIASES = {"readwrite": "rw", "blocksize": "bs", "blocksize_range": "bsrange"}
PAUSES = {"rate", "rate_iops", "thinktime", "fsync", "fdatasync"}  # options that spend time between I/Os
TOTAL = "All clients"  # total over the jobs of `fio --client`, not a job

# The page cache answers within this time plus that for each page.
MEMORY_US = 15.0
MEMORY_PAGE_US = 2.0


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
    where: str  # such as `jobs[2]`
    name: str
    own_options: dict[str, str]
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
    runs = _runs(source)

    targets = {job.options.get("filename", "") for jobs in runs for job in jobs}
    devices = sorted(target for target in targets if re.fullmatch(r"/dev/(?!shm/).+", target))
    if len(devices) > 1:
        raise InputError(source, "filename", ", ".join(devices), "the jobs of one device")

    measurements = []
    left_out = []
    for jobs in runs:
        for job in jobs:
            try:
                _check_usable(job, jobs)
                measurements.append(_measurement(job))
            except _UnusableJob as reason:
                left_out.append((job.name, str(reason)))

    doubtful = [row for row in measurements if not row.direct]
    if any(row.mean_us < MEMORY_US + MEMORY_PAGE_US * row.pages for row in doubtful):
        left_out += [(row.job, "measured the page cache: direct=1 is missing") for row in doubtful]
        measurements = [row for row in measurements if row.direct]
    return measurements, left_out


def _runs(source: str) -> list[list[_Job]]:
    """Return the jobs of each run of fio in a file. Of several reports on the same jobs, the last one counts."""
    documents = list(_json_objects(source, read_text(source)))
    reports = [document for document in documents if "jobs" in document or "client_stats" in document]

    runs = {}
    for document in reports or documents:
        jobs = list(_jobs(source, document))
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


def _jobs(source: str, document: dict[str, Any]) -> Iterator[_Job]:
    field = "client_stats" if isinstance(document.get("client_stats"), list) else "jobs"  # of fio --client
    if not isinstance(document.get(field), list):
        raise InputError(source, field, document.get(field), "a list")

    global_options = _options(source, "global options", document.get("global options", {}))
    for index, report in enumerate(document[field]):
        where = f"{field}[{index}]"
        name = str(_mapping(source, where, report).get("jobname", index))
        options = _options(source, f"{where}.job options", report.get("job options", {}))
        if name != TOTAL:
            yield _Job(source, where, name, options, global_options | options, report)


def _options(source: str, field: str, section: Any) -> dict[str, str]:
    """Return a section's options under their main names."""
    options = {ALIASES.get(name, name): str(value) for name, value in _mapping(source, field, section).items()}
    if "buffered" in options:
        options["direct"] = "1" if options.pop("buffered") == "0" else "0"
    return options


def _check_usable(job: _Job, run: list[_Job]) -> None:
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
        totals = _mapping(job.source, f"{job.where}.{direction}", job.report.get(direction, {}))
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
    delay_ms = _number(second, "job_start") - _number(first, "job_start")
    return -_number(second, "job_runtime") < delay_ms < _number(first, "job_runtime")


def _measurement(job: _Job) -> Measurement:
    (direction,) = _directions(job)
    depth = _depth(job) * _count(job, "numjobs")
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

    iops = _number(job, direction, "iops")
    if not iops or depth > 1 or job.options.keys() & PAUSES:
        raise _UnusableJob("has no latencies: leave out gtod_reduce and disable_lat")
    return 1e6 / iops, math.nan


def _timer_us(job: _Job, direction: str, timer: str) -> tuple[float, float]:
    """Return the mean (0 if not measured) and the 99th percentile (NaN) of `lat`, `slat` or `clat`."""
    to_us = 1.0
    if timer not in job.report[direction]:  # since fio 3
        timer = f"{timer}_ns"
        to_us = 1e-3

    mean = _number(job, direction, timer, "mean")
    percentiles = (direction, timer, "percentile")
    p99 = _number(job, *percentiles, "99.000000") or _number(job, *percentiles, "99.00") or math.nan
    return mean * to_us, p99 * to_us


def _depth(job: _Job) -> int:
    """Return the I/Os that one copy of the job had in flight, which may be fewer than `iodepth` asked for."""
    requested = _count(job, "iodepth")
    shares = {level: _number(job, "iodepth_level", str(level)) for level in (1, 2, 4, 8, 16, 32)}
    shares[64] = _number(job, "iodepth_level", ">=64")
    if not any(shares.values()):
        return 1 if job.options.get("ioengine", DEFAULT_ENGINE) in SYNCHRONOUS else requested

    # fio rounds depths down to a level.
    level = max(shares, key=shares.__getitem__)
    return requested if level <= min(requested, max(shares)) < 2 * level else level


def _block_bytes(job: _Job, direction: str) -> int:
    """Return the size of an I/O: the job's own `bs`, else the measured one.

    The global `bs` comes last, since fio merges all global sections in its output.
    """

    def stated(text: str) -> int:
        sizes = text.split(",")[:2]  # of reads and of writes
        return _parse_size(sizes[-1] if direction == "write" else sizes[0])

    measured = 0
    ios = _number(job, direction, "total_ios")
    if ios and "clat" not in job.report[direction]:  # fio 2 counts kilobytes
        measured = SECTOR * round(_number(job, direction, "io_bytes") / ios / SECTOR)

    size = stated(job.own_options.get("bs", "")) or measured or stated(job.options.get("bs", "4k"))
    if not size:
        raise InputError(job.source, "bs", job.options["bs"], "a size as 4k")
    return size


def _parse_size(text: str) -> int:
    """Return the bytes of a size such as `4096`, `4k` or `1MiB`; 0 for anything else."""
    match = re.fullmatch(r"([0-9]{1,15})([kmgt]?)i?b?", text.strip().lower())
    return int(match[1]) << 10 * ("", "k", "m", "g", "t").index(match[2]) if match else 0


def _count(job: _Job, option: str) -> int:
    text = job.options.get(option, "1")
    if not re.fullmatch(r"0*[1-9][0-9]{0,5}", text):
        raise InputError(job.source, option, text, "a number of at least 1")
    return int(text)


def _number(job: _Job, *keys: str) -> float:
    """Return the number under these nested keys of the job's report; 0 if there is none."""
    field = job.where
    value: Any = job.report
    for key in keys:
        if key not in _mapping(job.source, field, value):
            return 0.0
        field = f"{field}.{key}"
        value = value[key]

    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 1e18:
        raise InputError(job.source, field, value, "a number above 0")
    return float(value)


def _mapping(source: str, field: str, value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise InputError(source, field, value, "an object")
    return value
