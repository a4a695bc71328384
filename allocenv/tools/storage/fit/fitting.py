"""Fitting a device model to fio's measurements.

The fit has three steps.

1. The mean service time is the time for the first page, plus a time per additional page, plus seek and rotation for
   random I/O on a disk. A linear programme fits it to the jobs at queue depth 1, minimising the maximum plus the mean
   relative error.
2. With q I/Os in flight, of which the device serves k in parallel, the latency is service time * max(1, q / k).
3. The 99th percentiles determine a lognormal factor of mean 1 on each service time. Waiting for other I/Os averages
   this factor (Fenton-Wilkinson approximation).
"""

import math
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
from scipy.optimize import linprog
from scipy.special import ndtri

from allocenv.core import Array
from allocenv.problems.storage.simulator.devices import MEAN_SQRT_DISTANCE, READ, WRITE, Device
from allocenv.tools.storage.fit.fio import LatencyMeasurement, SkippedJob, read_fio
from allocenv.utils.errors import InputError, UserError, one_line

# A device is a hard disk if its random I/O is slower than sequential I/O both by this factor and by this time.
MIN_DISK_SLOWDOWN = 3.0
MIN_POSITIONING_US = 1000.0

TRACK_US = 1000.0  # the seek to the next track, which fio does not measure
MAX_EXTRAPOLATED_SEEK_US = 10_000.0  # the cap on a disk's mean seek time when extrapolated from a small test file
MIN_OVERHEAD_US = 1e-3

Z99 = float(ndtri(0.99))  # the 99th percentile of the standard normal distribution
QUANTILES = (np.arange(100) + 0.5) / 100  # equally likely points, which stand in for a distribution

# Search grids
SIGMA_GRID = np.linspace(0, Z99, 500)  # beyond Z99, a larger sigma lowers the percentile again
PARALLELISM_GRID = np.geomspace(1, 512, 500)

# The unknowns of the linear programme. Each is a pair, for READ and WRITE, which starts at this index.
OVERHEAD = 0
PER_PAGE = 2
POSITIONING = 4
N_UNKNOWNS = 6


class TooFewJobs(InputError):
    """There are too few usable measurements to fit a device."""


@dataclass(frozen=True)
class Prediction:
    """The latencies that the model predicts for a measurement."""

    measurement: LatencyMeasurement
    mean_us: float
    p99_us: float

    @property
    def mean_error(self) -> float:
        """The relative error of the mean."""
        return self.mean_us / self.measurement.mean_us - 1

    @property
    def p99_error(self) -> float:
        """The relative error of the 99th percentile; NaN if none was measured."""
        return self.p99_us / self.measurement.p99_us - 1


@dataclass(frozen=True)
class Fit:
    """A fitted device, and how well it matches the measurements."""

    device: Device  # its seek time covers the whole disk, even if only part of it was measured
    parallelism: tuple[float, float]  # concurrent reads and writes; a `Device` itself serves one I/O at a time
    predictions: tuple[Prediction, ...]
    skipped_jobs: tuple[str, ...]  # the jobs that were not used, each with the reason

    @property
    def max_mean_error(self) -> float:
        """The largest relative error of a mean."""
        return max(abs(prediction.mean_error) for prediction in self.predictions)

    @property
    def max_p99_error(self) -> float:
        """The largest relative error of a 99th percentile; 0 if none was measured."""
        errors = [abs(prediction.p99_error) for prediction in self.predictions]
        return max((error for error in errors if not math.isnan(error)), default=0.0)


class _ServiceTimes(NamedTuple):
    """The solution of the linear programme."""

    read_us: float
    write_us: float
    read_page_us: float
    write_page_us: float
    positioning_us: float  # a disk's seek plus rotation


def fit_device(
    paths: Iterable[str | os.PathLike[str]] | str | os.PathLike[str],
    name: str = "fitted",
    *,
    gigabytes: float = 1000.0,
    dwpd: float = math.inf,
    rpm: float = 7200.0,
) -> Fit:
    """Fit a device to fio's JSON files.

    The files must have reads and writes with one I/O in flight, each with at least two block sizes. Jobs with more I/Os
    in flight show how many the device serves in parallel. A disk is recognised by its faster sequential jobs.

    Args:
        paths: one file or several, all of the same device.
        name: the device name.
        gigabytes: the device capacity, which fio does not report. If fio's test file is larger, its size is used.
        dwpd: the drive writes per day that the vendor's warranty allows.
        rpm: a disk's rotational speed, used to split the positioning time into rotation and seek.

    Raises:
        InputError: a file is not fio's output.
        TooFewJobs: there are too few measurements.
    """
    if not rpm > 0:
        raise UserError(f"Expected rpm > 0, got {rpm}.")
    paths = [paths] if isinstance(paths, str | os.PathLike) else list(paths)
    source = ", ".join(os.fspath(path) for path in paths)

    measurements, skipped_jobs = _read_measurements(paths)
    _validate_block_sizes(source, measurements, skipped_jobs)

    is_disk = _is_disk(source, _at_depth_one(measurements))
    random_jobs = [job for job in measurements if job.is_random]
    random_jobs_suffice = all(_count_block_sizes(random_jobs, op) >= 2 for op in (READ, WRITE))
    if random_jobs_suffice and not is_disk:
        skipped_jobs += [
            SkippedJob(job.job_name, "sequential; only needed for disks") for job in measurements if not job.is_random
        ]
        measurements = random_jobs

    times = _fit_service_times(source, _at_depth_one(measurements), is_disk)
    device = _build_device(name, times, gigabytes, dwpd, rpm)
    device, parallelism = _fit_parallelism_and_spread(measurements, device)

    return Fit(
        device=_extrapolate_seeks(device, _at_depth_one(random_jobs)),
        parallelism=parallelism,
        predictions=tuple(_predict(job, device, parallelism[job.is_write]) for job in measurements),
        skipped_jobs=tuple(f"{job_name} ({reason})" for job_name, reason in skipped_jobs),
    )


# Selecting measurements


def _read_measurements(paths: Sequence[str | os.PathLike[str]]) -> tuple[list[LatencyMeasurement], list[SkippedJob]]:
    """Read several fio files and concatenate the results."""
    measurements = []
    skipped_jobs = []
    for path in paths:
        file_measurements, file_skipped_jobs = read_fio(path)
        measurements += file_measurements
        skipped_jobs += file_skipped_jobs
    return measurements, skipped_jobs


def _at_depth_one(jobs: list[LatencyMeasurement]) -> list[LatencyMeasurement]:
    return [job for job in jobs if job.queue_depth == 1]


def _count_block_sizes(jobs: list[LatencyMeasurement], op: int) -> int:
    """Return the number of block sizes that were measured for READ or WRITE with one I/O in flight."""
    return len({job.n_pages for job in _at_depth_one(jobs) if job.is_write == op})


def _validate_block_sizes(source: str, jobs: list[LatencyMeasurement], skipped_jobs: list[SkippedJob]) -> None:
    for op, op_name in ((READ, "reads"), (WRITE, "writes")):
        n_sizes = _count_block_sizes(jobs, op)
        if n_sizes >= 2:
            continue

        expected = f"{op_name} of at least two block sizes with iodepth=1"
        unusable_jobs = skipped_jobs + [
            SkippedJob(job.job_name, f"{job.queue_depth} in flight") for job in jobs if job.queue_depth > 1
        ]
        if unusable_jobs:
            expected += f"; left out: {_summarise_by_reason(unusable_jobs)}"
        raise TooFewJobs(source, "jobs", f"{n_sizes} block sizes", expected)


def _summarise_by_reason(skipped_jobs: list[SkippedJob]) -> str:
    """Summarise the skipped jobs in one line, naming only the first job for each reason."""
    jobs_by_reason: dict[str, list[str]] = {}
    for job_name, reason in skipped_jobs:
        jobs_by_reason.setdefault(reason, []).append(job_name)

    phrases = []
    for reason, (first, *others) in jobs_by_reason.items():
        suffix = f" and {len(others)} more like it" if others else ""
        phrases.append(f"{one_line(first, 40)} ({reason}){suffix}")
    return ", ".join(phrases)


def _is_disk(source: str, jobs: list[LatencyMeasurement]) -> bool:
    """Return whether random I/O is much slower than sequential I/O, whatever the block sizes.

    Raises:
        TooFewJobs: the device may be a disk, but only random or only sequential I/O was measured.
    """
    reason = "too, because both are needed to tell a hard disk from flash"
    if not any(job.is_random for job in jobs):
        raise TooFewJobs(source, "jobs", "only sequential I/O", f"random reads and writes {reason}")

    if all(job.is_random for job in jobs):
        min_read_us = min(job.mean_us for job in jobs if not job.is_write)
        if min_read_us > MIN_POSITIONING_US:
            jobs_summary = f"only random I/O, reads from {min_read_us:,.0f} us"
            raise TooFewJobs(source, "jobs", jobs_summary, f"sequential reads {reason}")
        return False

    times = _fit_service_times(source, jobs, is_disk=True)
    sequential_us = min(times.read_us, times.write_us)
    return times.positioning_us > max(MIN_POSITIONING_US, (MIN_DISK_SLOWDOWN - 1) * sequential_us)


# Step 1: service times


def _fit_service_times(source: str, jobs: list[LatencyMeasurement], is_disk: bool) -> _ServiceTimes:
    """Fit the mean latencies of jobs with one I/O in flight."""
    # Positioning can be fitted separately for reads and writes only if both have sequential jobs.
    separate_positioning = {job.is_write for job in jobs if not job.is_random} == {False, True}

    # An overhead plus a time per page ensures that the first page takes at least as long as a further one.
    design = np.zeros((len(jobs), N_UNKNOWNS))
    for coefficients, job in zip(design, jobs, strict=True):
        op = WRITE if job.is_write else READ
        coefficients[OVERHEAD + op] = 1
        coefficients[PER_PAGE + op] = job.n_pages
        coefficients[POSITIONING + (op if separate_positioning else READ)] = job.is_random and is_disk

    measured_us = np.array([job.mean_us for job in jobs])
    solution = _minimise_relative_errors(design / measured_us[:, None])
    if solution is None:
        latencies = f"{measured_us.min():g} to {measured_us.max():g} us"
        raise InputError(source, "mean latencies", latencies, "latencies from a single device")

    total_positioning_us = solution[POSITIONING + READ] + solution[POSITIONING + WRITE]
    return _ServiceTimes(
        read_us=solution[OVERHEAD + READ] + solution[PER_PAGE + READ],
        write_us=solution[OVERHEAD + WRITE] + solution[PER_PAGE + WRITE],
        read_page_us=solution[PER_PAGE + READ],
        write_page_us=solution[PER_PAGE + WRITE],
        positioning_us=total_positioning_us / 2 if separate_positioning else total_positioning_us,
    )


def _minimise_relative_errors(design: Array) -> list[float] | None:
    """Return the x >= 0 that minimises the largest plus the mean of |design @ x - 1|; None if the solver fails."""
    n_jobs = len(design)
    identity = np.eye(n_jobs)
    zeros = np.zeros((n_jobs, 1))
    ones = np.ones((n_jobs, 1))

    # The variables are x, the error of each job, and the largest error.
    costs = [0] * N_UNKNOWNS + [1 / n_jobs] * n_jobs + [1]
    constraints = np.block(
        [
            [design, -identity, zeros],  # design @ x - error <= 1
            [-design, -identity, zeros],  # -design @ x - error <= -1
            [np.zeros_like(design), identity, -ones],  # error - largest <= 0
        ]
    )
    upper_bounds = np.repeat([1.0, -1.0, 0.0], n_jobs)
    lower_bounds = np.zeros(len(costs))
    lower_bounds[[OVERHEAD + READ, OVERHEAD + WRITE]] = MIN_OVERHEAD_US

    result = linprog(costs, A_ub=constraints, b_ub=upper_bounds, bounds=[(low, None) for low in lower_bounds])
    if result.x is None:
        return None
    return [float(value) for value in result.x[:N_UNKNOWNS]]


def _build_device(name: str, times: _ServiceTimes, gigabytes: float, dwpd: float, rpm: float) -> Device:
    half_turn_us = 30e6 / rpm
    rotation_us = min(half_turn_us, times.positioning_us)
    seek_us = times.positioning_us - rotation_us

    return Device(
        name=name,
        read_us=times.read_us,
        write_us=times.write_us,
        read_page_us=times.read_page_us,
        write_page_us=times.write_page_us,
        seek_us=seek_us,
        track_us=min(TRACK_US, seek_us),
        rotation_us=rotation_us,
        gigabytes=gigabytes,
        dwpd=dwpd,
    )


def _extrapolate_seeks(device: Device, random_jobs: list[LatencyMeasurement]) -> Device:
    """Scale the mean seek time from fio's test file up to the device's full capacity."""
    measured_gb = min((job.file_size_gb for job in random_jobs if job.file_size_gb), default=device.gigabytes)
    capacity_gb = max(device.gigabytes, measured_gb)

    extrapolated_us = device.track_us + (device.seek_us - device.track_us) * math.sqrt(capacity_gb / measured_gb)
    seek_us = max(device.seek_us, min(extrapolated_us, MAX_EXTRAPOLATED_SEEK_US))
    return replace(device, seek_us=seek_us, gigabytes=capacity_gb)


# Steps 2 and 3: parallelism and spread


def _fit_parallelism_and_spread(jobs: list[LatencyMeasurement], device: Device) -> tuple[Device, tuple[float, float]]:
    """Return the device with fitted sigmas, and its read and write parallelism."""
    reads = [job for job in jobs if not job.is_write]
    writes = [job for job in jobs if job.is_write]
    read_parallelism = _fit_parallelism(reads, device)
    write_parallelism = _fit_parallelism(writes, device)

    device = replace(
        device,
        read_sigma=_fit_sigma(reads, device, read_parallelism),
        write_sigma=_fit_sigma(writes, device, write_parallelism),
    )
    return device, (read_parallelism, write_parallelism)


def _fit_parallelism(jobs: list[LatencyMeasurement], device: Device) -> float:
    """Return the parallelism that minimises the worst relative error in mean latency; 1 if no job has a deep queue."""
    max_error = np.zeros(len(PARALLELISM_GRID))
    for job in jobs:
        if job.queue_depth > 1:
            predicted_us = _service_us(job, device) * np.maximum(1, job.queue_depth / PARALLELISM_GRID)
            max_error = np.maximum(max_error, np.abs(predicted_us / job.mean_us - 1))
    return float(PARALLELISM_GRID[max_error.argmin()])


def _fit_sigma(jobs: list[LatencyMeasurement], device: Device, parallelism: float) -> float:
    """Return the lognormal sigma that minimises the worst relative error in the 99th percentile."""
    max_error = np.zeros(len(SIGMA_GRID))
    for job in jobs:
        if not math.isnan(job.p99_us):
            predicted_us = _p99_us(job, device, parallelism, SIGMA_GRID)
            max_error = np.maximum(max_error, np.abs(predicted_us / job.p99_us - 1))
    return float(SIGMA_GRID[max_error.argmin()])


# The model's latencies


def _predict(job: LatencyMeasurement, device: Device, parallelism: float) -> Prediction:
    sigma = device.write_sigma if job.is_write else device.read_sigma
    mean_us = _service_us(job, device) * _queueing_factor(job, parallelism)
    (p99_us,) = _p99_us(job, device, parallelism, np.array([sigma]))
    return Prediction(job, mean_us, p99_us)


def _service_us(job: LatencyMeasurement, device: Device) -> float:
    """Return the mean service time of one of the job's I/Os."""
    if job.is_write:
        transfer_us = device.write_us + device.write_page_us * (job.n_pages - 1)
    else:
        transfer_us = device.read_us + device.read_page_us * (job.n_pages - 1)

    positioning_us = device.seek_us + device.rotation_us if job.is_random else 0.0
    return transfer_us + positioning_us


def _queueing_factor(job: LatencyMeasurement, parallelism: float) -> float:
    """Return the job's latency as a multiple of its service time."""
    return max(1.0, job.queue_depth / parallelism)


def _p99_us(job: LatencyMeasurement, device: Device, parallelism: float, sigmas: Array) -> Array:
    """Return the 99th percentile of the job's latency for each of the sigmas."""
    service_us = _service_us(job, device)
    queueing_factor = _queueing_factor(job, parallelism)
    averaged_sigmas = np.sqrt(np.log1p(np.expm1(sigmas**2) / queueing_factor))

    seeks_vary = job.is_random and device.seek_us > 0 and queueing_factor == 1
    if not seeks_vary:
        p99_us: Array = service_us * queueing_factor * np.exp(Z99 * averaged_sigmas - averaged_sigmas**2 / 2)
        return p99_us

    # The product of a seek time and a lognormal factor has no closed form, so take all pairs of their quantiles.
    service_quantiles = service_us - device.seek_us + _seek_quantiles(device)
    sigma = averaged_sigmas[:, None]
    factor_quantiles = np.exp(ndtri(QUANTILES) * sigma - sigma**2 / 2)  # [sigmas, quantiles]
    return np.array([np.quantile(np.outer(service_quantiles, factors), 0.99) for factors in factor_quantiles])


def _seek_quantiles(device: Device) -> Array:
    """Return equally likely seek times between random positions, whose distance x has the density 2 (1 - x)."""
    distance = 1 - np.sqrt(1 - QUANTILES)
    seek_us: Array = device.track_us + (device.seek_us - device.track_us) / MEAN_SQRT_DISTANCE * np.sqrt(distance)
    return seek_us
