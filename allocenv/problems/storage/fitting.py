"""Fitting of device models to fio measurements.

Means: service time = first page + further pages (+ seek and rotation of random I/O on a disk). A linear programme
minimises the relative errors, above all the largest, over the jobs with one I/O in flight. With q I/Os in flight and k
served in parallel, latency = service time * max(1, q / k). The 99th percentile: a lognormal factor of mean 1 on each
service time; waiting for m others averages it (Fenton-Wilkinson).
"""

import math
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
from rich.console import Console
from rich.table import Table
from scipy.optimize import linprog
from scipy.special import ndtri

from allocenv.core import Array
from allocenv.problems.storage.devices import MEAN_SQRT_DISTANCE, Device, write_device
from allocenv.problems.storage.readers.fio import Measurement, read_fio
from allocenv.utils.console import report_console
from allocenv.utils.errors import InputError, one_line

# Job file to measure a device: one I/O at a time, several block sizes, separate reads and writes; sequential for disks.
JOB_FILE = """\
; Three minutes, on a file of the device, which fio makes. For a hard disk size= should be that of your data.
; fio device.fio --filename=/mnt/DEVICE/fio.tmp --output-format=json --output=device.json
[global]
size=4g
direct=1
ioengine=psync
time_based=1
runtime=20
norandommap=1
stonewall
[read-4k]
rw=randread
bs=4k
[read-32k]
rw=randread
bs=32k
[read-128k]
rw=randread
bs=128k
[read-sequential]
rw=read
bs=128k
[write-4k]
rw=randwrite
bs=4k
[write-32k]
rw=randwrite
bs=32k
[write-128k]
rw=randwrite
bs=128k
[write-sequential]
rw=write
bs=128k
"""

DISK, HEAD_US = 3.0, 1000.0  # a disk's random I/O is this many times slower than sequential, and by this time
TRACK_US = 1000.0  # seek to the next track, which fio does not measure
LONG_US = 10_000.0  # mean seek over a whole disk: no more is concluded from the seeks within a small file
Z99 = float(ndtri(0.99))
SIGMAS = np.linspace(0, Z99, 500)  # beyond Z99 a larger sigma lowers the percentile again
AT_ONCE = np.geomspace(1, 512, 500)


@dataclass(frozen=True)
class Row:
    """Measurement and the latencies that the model predicts for it."""

    measured: Measurement
    mean_us: float
    p99_us: float

    @property
    def mean_error(self) -> float:
        """Return the relative error of the mean."""
        return self.mean_us / self.measured.mean_us - 1

    @property
    def p99_error(self) -> float:
        """Return the relative error of the 99th percentile; NaN if none was measured."""
        return self.p99_us / self.measured.p99_us - 1


@dataclass(frozen=True)
class Fit:
    """Fitted device and its errors on the measurements."""

    device: Device  # its seeks are those over the whole disk, if only a part of it was measured
    at_once: tuple[float, float]  # reads and writes served in parallel; `Device` itself serves one after the other
    rows: tuple[Row, ...]
    left_out: tuple[str, ...]  # jobs, each with the reason

    @property
    def worst_mean(self) -> float:
        """Return the largest relative error of a mean."""
        return max(abs(row.mean_error) for row in self.rows)

    @property
    def worst_p99(self) -> float:
        """Return the largest relative error of a 99th percentile; 0 if none was measured."""
        errors = [abs(row.p99_error) for row in self.rows if not math.isnan(row.p99_error)]
        return max(errors, default=0.0)


class TooFewJobs(InputError):
    """Error: the measurements do not determine a device."""


def fit_device(
    paths: Iterable[str | os.PathLike[str]] | str | os.PathLike[str],
    name: str = "fitted",
    *,
    gigabytes: float = 1000.0,
    dwpd: float = math.inf,
    rpm: float = 7200.0,
) -> Fit:
    """Fit a device to fio's JSON files.

    Required are reads and writes with one I/O in flight and at least two block sizes. Jobs with more in flight show how
    many I/Os the device serves in parallel. A disk is recognised by its faster sequential jobs.

    Args:
        paths: one file or several, all of the same device.
        name: name of the device.
        gigabytes: size of the device, which fio does not report; at least that of the file it used.
        dwpd: drive writes per day under the vendor's warranty.
        rpm: disks only: separates rotation from seek in the time of random I/O.

    Raises:
        InputError: a file is not fio output.
        TooFewJobs: there are too few measurements.
    """
    if not rpm > 0:
        raise ValueError(f"Expected rpm > 0, got {rpm}.")
    paths = [paths] if isinstance(paths, str | os.PathLike) else list(paths)
    rows: list[Measurement] = []
    left_out: list[tuple[str, str]] = []
    for path in paths:
        found, mixed = read_fio(path)
        rows += found
        left_out += mixed
    source = ", ".join(os.fspath(path) for path in paths)
    for write, word in enumerate(("reads", "writes")):
        sizes = {m.pages for m in rows if m.write == bool(write) and m.depth == 1}
        if len(sizes) < 2:
            deep = [(m.job, f"{m.depth} in flight") for m in rows if m.depth > 1]
            unfit = _by_reason(left_out + deep)
            expected = f"{word} of at least two block sizes with iodepth=1" + (f"; left out: {unfit}" if unfit else "")
            raise TooFewJobs(source, "jobs", f"{len(sizes)} block sizes", expected)
    alone = [m for m in rows if m.depth == 1]
    disk = _has_head(alone, source)
    at_random = [m for m in alone if m.random]
    if not disk and {len({m.pages for m in at_random if m.write == write}) > 1 for write in (False, True)} == {True}:
        left_out += [(m.job, "sequential, which only disks need") for m in rows if not m.random]
        alone, rows = at_random, [m for m in rows if m.random]
    first, further, moving = _service_times(alone, source, disk)
    rotation = min(30e6 / rpm, moving)
    seek = moving - rotation
    track = min(TRACK_US, seek)
    device = Device(
        name, *first, *further, seek_us=seek, track_us=track, rotation_us=rotation, gigabytes=gigabytes, dwpd=dwpd
    )
    at_once = _at_once(rows, device, False), _at_once(rows, device, True)
    device = Device(
        name, *first, *further, seek_us=seek, track_us=track, rotation_us=rotation, gigabytes=gigabytes, dwpd=dwpd,
        read_sigma=_sigma(rows, device, at_once, False), write_sigma=_sigma(rows, device, at_once, True),
    )  # fmt: skip
    sigmas = device.read_sigma, device.write_sigma
    span = min((m.span_gb for m in alone if m.random and m.span_gb), default=gigabytes)
    whole = max(gigabytes, span)
    far = max(seek, min(track + (seek - track) * math.sqrt(whole / span), LONG_US))
    return Fit(
        replace(device, seek_us=far, gigabytes=whole),
        at_once,
        tuple(
            Row(m, _mean(m, device, at_once), _p99(m, device, at_once, np.array([sigmas[m.write]]))[0]) for m in rows
        ),
        tuple(f"{job} ({reason})" for job, reason in left_out),
    )


def _by_reason(left_out: list[tuple[str, str]]) -> str:
    """Return each reason for leaving jobs out once, with its first job, so that all fit into a line."""
    jobs_by_reason: dict[str, list[str]] = {}
    for job, reason in left_out:
        jobs_by_reason.setdefault(reason, []).append(job)

    phrases = []
    for reason, (first, *others) in jobs_by_reason.items():
        more = f" and {len(others)} more like it" if others else ""
        phrases.append(f"{one_line(first, 40)} ({reason}){more}")
    return ", ".join(phrases)


def _service_times(
    alone: list[Measurement], source: str, disk: bool
) -> tuple[tuple[float, float], tuple[float, float], float]:
    """Return the times of first and further pages for reads and writes, and a disk's seek plus rotation, in us."""
    n, mean = len(alone), np.array([m.mean_us for m in alone])
    apart = {m.write for m in alone if not m.random} == {False, True}  # then the heads of reads and writes are known
    design = np.zeros((n, 6))
    for row, m in zip(design, alone, strict=True):  # a first page takes at least as long as a further one
        row[0 + m.write], row[2 + m.write], row[4 + (m.write and apart)] = 1, m.pages, m.random and disk
    design /= mean[:, None]
    # the smallest largest error, then mean error: -error <= model / measured - 1 <= error <= largest
    each, none, ones = np.eye(n), np.zeros((n, 1)), np.ones(n)
    solved = linprog(
        [0] * 6 + [1 / n] * n + [1],
        A_ub=np.block([[design, -each, none], [-design, -each, none], [0 * design, each, none - 1]]),
        b_ub=np.concatenate([ones, -ones, 0 * ones]),
        bounds=[(1e-3, None)] * 2 + [(0, None)] * (5 + n),
    )
    if solved.x is None:
        raise InputError(source, "mean latencies", f"{mean.min():g} to {mean.max():g} us", "those of one device")
    x = [float(value) for value in solved.x]
    return (x[0] + x[2], x[1] + x[3]), (x[2], x[3]), (x[4] + x[5]) / (1 + apart)


def _has_head(alone: list[Measurement], source: str) -> bool:
    """Return whether random I/O is slower than sequential I/O by more than noise, whatever the block sizes.

    Raises:
        TooFewJobs: it may be a disk, but there is no random I/O, or no sequential I/O to tell seeks from transfers.
    """
    both = "too, as only both tell a hard disk from flash"
    if not any(m.random for m in alone):
        raise TooFewJobs(source, "jobs", "only sequential I/O", f"random reads and writes {both}")
    if not all(m.random for m in alone):
        first, _, moving = _service_times(alone, source, True)
        return moving > max(HEAD_US, (DISK - 1) * min(first))
    slow = min(m.mean_us for m in alone if not m.write)
    if slow > HEAD_US:
        raise TooFewJobs(source, "jobs", f"only random I/O, reads from {slow:,.0f} us", f"sequential reads {both}")
    return False


def _alone(m: Measurement, d: Device) -> float:
    """Return the mean service time."""
    base = d.write_us + d.write_page_us * (m.pages - 1) if m.write else d.read_us + d.read_page_us * (m.pages - 1)
    return base + m.random * (d.seek_us + d.rotation_us)


def _waiting(m: Measurement, at_once: tuple[float, float]) -> float:
    return max(1.0, m.depth / at_once[m.write])


def _mean(m: Measurement, d: Device, at_once: tuple[float, float]) -> float:
    return _alone(m, d) * _waiting(m, at_once)


def _at_once(rows: list[Measurement], d: Device, write: bool) -> float:
    """Return how many I/Os are served in parallel: the value with the smallest maximum relative error of the means."""
    deep = [m for m in rows if m.write == write and m.depth > 1]
    if not deep:
        return 1.0
    worst = np.zeros(len(AT_ONCE))
    for m in deep:
        model = _alone(m, d) * np.maximum(1, m.depth / AT_ONCE)
        worst = np.maximum(worst, np.abs(model / m.mean_us - 1))
    return float(AT_ONCE[worst.argmin()])


def _sigma(rows: list[Measurement], d: Device, at_once: tuple[float, float], write: bool) -> float:
    """Return the lognormal's sigma with the smallest maximum relative error of the 99th percentiles."""
    worst = np.zeros(len(SIGMAS))
    for m in rows:
        if m.write == write and not math.isnan(m.p99_us):
            worst = np.maximum(worst, np.abs(_p99(m, d, at_once, SIGMAS) / m.p99_us - 1))
    return float(SIGMAS[worst.argmin()])


def _p99(m: Measurement, d: Device, at_once: tuple[float, float], sigmas: Array) -> Array:
    """Return the 99th percentile of the latency for each sigma."""
    waiting = _waiting(m, at_once)
    spread = np.sqrt(np.log1p(np.expm1(sigmas**2) / waiting))
    if not (m.random and d.seek_us) or waiting > 1:
        result: Array = _mean(m, d, at_once) * np.exp(Z99 * spread - spread**2 / 2)
        return result
    service = _alone(m, d) - d.seek_us + _seeks(d)  # [Q]
    normal = ndtri((np.arange(100) + 0.5) / 100)  # [Z]
    factor = np.exp(normal * spread[:, None] - spread[:, None] ** 2 / 2)  # [S, Z]
    quantiles: Array = np.array([np.quantile(np.outer(service, f), 0.99) for f in factor])
    return quantiles


def _seeks(d: Device) -> Array:
    """Return equally likely seek times between random positions: distance x of a unit has density 2 (1 - x)."""
    distance = 1 - np.sqrt(1 - (np.arange(100) + 0.5) / 100)
    times: Array = d.track_us + (d.seek_us - d.track_us) / MEAN_SQRT_DISTANCE * np.sqrt(distance)
    return times


LARGEST_ERROR = 0.3  # largest relative error of a mean at which a device is written without --force


def run_fit(
    files: Sequence[Path], out: Path, name: str | None, gigabytes: float, dwpd: float | None, rpm: float, force: bool
) -> None:
    """Fit a device, write it, and print every measurement beside the model's prediction.

    Raises:
        ValueError: the model is far from the measurements and `force` is not set.
        InputError: a file is invalid.
    """
    if out.suffix != ".json":
        raise ValueError(f"--out: expected a .json file, which --devices can name, got {out}.")
    console = report_console()
    try:
        fit = fit_device(files, name or out.stem, gigabytes=gigabytes, dwpd=math.inf if dwpd is None else dwpd, rpm=rpm)
    except TooFewJobs:
        console.print("This job file measures what is needed:\n", highlight=False)
        console.print(JOB_FILE, soft_wrap=True, markup=False, highlight=False)
        raise
    good = fit.worst_mean <= LARGEST_ERROR
    if good or force:
        write_device(fit.device, out)
    _print_fit(fit, console)
    if not (good or force):
        worst = max(fit.rows, key=lambda row: abs(row.mean_error))
        raise ValueError(
            f"{out} is not written: the model misses the mean of {one_line(worst.measured.job, 40)} by "
            f"{abs(worst.mean_error):.0%}, expected up to {LARGEST_ERROR:.0%}. Measure again without other load, or "
            "write it all the same with --force."
        )
    console.print(f"Written: {out}", soft_wrap=True, markup=False)


def _print_fit(fit: Fit, console: Console) -> None:
    table = Table("job", "what", "KiB", "in flight", title=f"{fit.device.name}: what fio measured, and the model's")
    for column in ("mean us", "model", "error", "p99 us", "model", "error"):
        table.add_column(column, justify="right")
    for row in fit.rows:
        m = row.measured
        p99 = ("-", "-", "-") if math.isnan(m.p99_us) else _beside(m.p99_us, row.p99_us, row.p99_error)
        what = f"{'random ' if m.random else ''}{'write' if m.write else 'read'}"
        mean = _beside(m.mean_us, row.mean_us, row.mean_error)
        table.add_row(one_line(m.job, 40), what, f"{4 * m.pages}", f"{m.depth}", *mean, *p99)
    console.print(table)
    d = fit.device
    head = (
        f", seek {d.seek_us:.0f} over {d.gigabytes:,.0f} GB (--gigabytes), rotation {d.rotation_us:.0f}"
        if d.seek_us
        else ""
    )
    console.print(
        f"{d.name}: 4 KiB read {d.read_us:.1f} us, write {d.write_us:.1f}; each further page {d.read_page_us:.2f}, "
        f"{d.write_page_us:.2f}{head}; serves {fit.at_once[0]:.1f} reads, {fit.at_once[1]:.1f} writes at once.",
        soft_wrap=True,
        markup=False,
    )
    console.print(f"Largest error: mean {fit.worst_mean:.1%}, p99 {fit.worst_p99:.1%}.", soft_wrap=True)
    if not all(row.measured.direct for row in fit.rows):
        console.print("Caution: without direct=1, the page cache may have served some I/O. Measure again with it.")
    if fit.left_out:
        console.print(f"Left out: {one_line(', '.join(fit.left_out), 1000)}.", soft_wrap=True, markup=False)


def _beside(measured: float, model: float, error: float) -> tuple[str, str, str]:
    return f"{measured:,.1f}", f"{model:,.1f}", f"{error:+.1%}"
