"""The command `allocenv data fit-device`: fit a device, write it, and report the errors of the fit."""

import math
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console
from rich.table import Table

from allocenv.problems.storage.simulator.devices import write_device
from allocenv.problems.storage.simulator.trace import PAGE_BYTES
from allocenv.tools.storage.fit.fitting import Fit, Prediction, TooFewJobs, fit_device
from allocenv.utils.display.console import print_lines, report_console
from allocenv.utils.errors import UserError, one_line
from allocenv.utils.files.ownership import keeping_earlier, validate_not_input
from allocenv.utils.notes import Note, Weight

MAX_MEAN_ERROR = 0.3  # a fit with a larger relative error is only written with --force
MAX_JOB_NAME_LENGTH = 40  # characters

# A fio job file with everything a fit needs: queue depth 1, several block sizes, separate reads and writes, and
# sequential I/O for disks.
JOB_FILE = """\
; Takes three minutes, on a file that fio creates on the device. For a hard disk, set size= to the size of your data.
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


def run_fit(
    files: Sequence[Path], out: Path, name: str | None, gigabytes: float, dwpd: float | None, rpm: float, force: bool
) -> None:
    """Fit a device, write it to `out`, and print every measurement beside the model's prediction.

    The other arguments are those of `fit_device`.

    Raises:
        UserError: the model is far from the measurements, and `force` is not set.
        InputError: a file is invalid.
    """
    if out.suffix != ".json":
        raise UserError(f"--out: expected a .json file for use with --devices, got {out}.")
    validate_not_input([out], files, "--out")

    console = report_console()
    try:
        fit = fit_device(files, name or out.stem, gigabytes=gigabytes, dwpd=math.inf if dwpd is None else dwpd, rpm=rpm)
    except TooFewJobs:
        console.print("This fio job file produces the required measurements:\n", highlight=False)
        console.print(JOB_FILE, soft_wrap=True, markup=False, highlight=False)
        raise

    should_write = force or fit.max_mean_error <= MAX_MEAN_ERROR
    if should_write:
        with keeping_earlier(out, lambda line: print_lines(console, [line])):
            write_device(fit.device, out)
    console.print(_prediction_table(fit))
    _print_summary(console, fit)

    if not should_write:
        worst = max(fit.predictions, key=lambda prediction: abs(prediction.mean_error))
        job_name = one_line(worst.measurement.job_name, MAX_JOB_NAME_LENGTH)
        raise UserError(
            f"{out} was not written: the modelled mean latency of {job_name} is off by {abs(worst.mean_error):.0%}, "
            f"above the limit of {MAX_MEAN_ERROR:.0%}. The model's latency grows in a straight line with the size, "
            "which not every device's does. If this one was idle while you measured it, accept the error with --force."
        )
    console.print(f"Written: {out}", soft_wrap=True, markup=False)


def _prediction_table(fit: Fit) -> Table:
    table = Table("job", "pattern", "KiB", "in flight", title=f"{fit.device.name}: measured and modelled latencies")
    for heading in ("mean us", "model", "error", "p99 us", "model", "error"):
        table.add_column(heading, justify="right")

    for prediction in fit.predictions:
        table.add_row(*_table_row(prediction))
    return table


def _table_row(prediction: Prediction) -> list[str]:
    job = prediction.measurement
    operation = "write" if job.is_write else "read"
    return [
        one_line(job.job_name, MAX_JOB_NAME_LENGTH),
        f"random {operation}" if job.is_random else operation,
        str(job.n_pages * PAGE_BYTES // 1024),
        str(job.queue_depth),
        *_comparison_cells(job.mean_us, prediction.mean_us, prediction.mean_error),
        *_comparison_cells(job.p99_us, prediction.p99_us, prediction.p99_error),
    ]


def _comparison_cells(measured_us: float, predicted_us: float, error: float) -> tuple[str, str, str]:
    if math.isnan(measured_us):
        return "-", "-", "-"
    return f"{measured_us:,.1f}", f"{predicted_us:,.1f}", f"{error:+.1%}"


def _print_summary(console: Console, fit: Fit) -> None:
    device = fit.device

    summary = (
        f"{device.name}: 4 KiB read {device.read_us:.1f} us, write {device.write_us:.1f}; "
        f"each further page {device.read_page_us:.2f}, {device.write_page_us:.2f}"
    )
    if device.seek_us:
        summary += f", seek {device.seek_us:.0f} over {device.gigabytes:,.0f} GB (--gigabytes)"
        summary += f", rotation {device.rotation_us:.0f}"
    console.print(f"{summary}. {_describe_parallelism(fit)}", soft_wrap=True, markup=False)
    console.print(f"Largest error: mean {fit.max_mean_error:.1%}, p99 {fit.max_p99_error:.1%}.", soft_wrap=True)

    if not all(prediction.measurement.is_direct for prediction in fit.predictions):
        text = "without direct=1, the page cache may have served some I/O. Measure again with it."
        console.print(str(Note(text, Weight.CAUTION)))
    if fit.skipped_jobs:
        console.print(f"Left out: {one_line(', '.join(fit.skipped_jobs), 1000)}.", soft_wrap=True, markup=False)


def _describe_parallelism(fit: Fit) -> str:
    """Return how many requests the simulation serves at once, and the device as far as deep queues have shown it."""
    jobs = [prediction.measurement for prediction in fit.predictions]
    measured = [
        f"{fit.parallelism[is_write]:.1f} {operation}"
        for is_write, operation in enumerate(("reads", "writes"))
        if any(job.is_write == is_write and job.queue_depth > 1 for job in jobs)
    ]
    contrast = f", whereas the device served {' or '.join(measured)} at once" if measured else ""
    return f"The simulation serves one request at a time{contrast}."
