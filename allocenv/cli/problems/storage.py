"""Command-line definitions of `allocenv plan storage` and `allocenv data ...`.

The implementations are in `allocenv.tools.storage`. Each command imports its own, so that `--help` stays fast.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from allocenv.utils.errors import UserError
from allocenv.utils.files.ownership import keeping_earlier, validate_not_input
from allocenv.utils.limits import GENERATED_REQUESTS, validate_size
from allocenv.utils.options import validate_range

if TYPE_CHECKING:
    from allocenv.problems.storage.instances.sources import TraceOptions
    from allocenv.problems.storage.readers.registry import ReadResult

DEFAULT_REQUESTS = 20_000  # few enough that a network replays them in seconds

TraceName = Annotated[
    str,
    typer.Option(help="Trace file or name from `allocenv list storage`, such as cloudphysics."),
]
Format = Annotated[
    str | None,
    typer.Option(
        help="Trace format (default: detected). Required for headerless files: alibaba, arc, fiu, mqsim, tencent."
    ),
]
Columns = Annotated[
    str | None,
    typer.Option(
        help="Columns of a text file in any other format, left to right: time:UNIT, op[:CODE=read], offset[:BYTES], "
        "size[:BYTES], volume, only:VALUE to keep only the lines with this value, or - to skip one. "
        "Example: time:s,op,offset:512,size."
    ),
]
SkipBad = Annotated[bool, typer.Option("--skip-bad", help="Skip invalid lines or records, and report how many.")]
Sort = Annotated[bool, typer.Option("--sort", help="Sort the requests by time.")]
Limit = Annotated[int | None, typer.Option(min=1, help="Use only the first N requests.")]
Seed = Annotated[int, typer.Option(min=0, help="Random seed.")]


def plan_command(
    input: TraceName,
    stack: Annotated[str, typer.Option(help="Comma-separated caches: opencas, bcache, lvm, zfs; or all.")] = "all",
    devices: Annotated[
        str,
        typer.Option(help="Cache device, then the device behind it: H, M, L_SSD, L, or .json files from `fit-device`."),
    ] = "H,M",
    fast: Annotated[
        str | None,
        typer.Option(
            help="Cache capacity: a size such as 100GB or 64GiB, or a fraction of the touched data (default: 0.1)."
        ),
    ] = None,
    loop: Annotated[
        str | None,
        typer.Option(help="open: requests arrive at their timestamps (default if available); closed: one at a time."),
    ] = None,
    out: Annotated[Path, typer.Option(help="Folder for plan.json.")] = Path("out/advice"),
    format: Format = None,
    columns: Columns = None,
    limit: Limit = None,
    skip_bad: SkipBad = False,
    sort: Sort = False,
) -> None:
    """Recommend settings for common storage caches on a trace, including whether to switch the cache off.

    Settings are chosen on each half of the trace and compared with "off" and the default on the other half.
    """
    from allocenv.tools.storage.plan.pipeline import plan_storage
    from allocenv.utils.display.console import progress_bar, report_console

    console = report_console()
    with progress_bar(console) as show_progress:
        plan = plan_storage(
            input,
            stack=stack,
            devices=devices,
            fast=fast,
            loop=loop,
            out=out,
            format=format,
            columns=columns,
            limit=limit,
            skip_bad=skip_bad,
            sort=sort,
            on_progress=show_progress,
        )
    plan.print_report(console)


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file; compressed if its name ends with .gz, .xz or .zst.")],
    like: Annotated[
        str, typer.Option(help="Workload to imitate, such as hm_1, prxy_0 or cloudphysics_writes.")
    ] = "hm_1",
    requests: Annotated[
        int | None,
        typer.Option(
            min=1,
            help=f"Approximate number of requests (default: {DEFAULT_REQUESTS:,}; with --hours, as in the workload).",
        ),
    ] = None,
    hours: Annotated[
        float | None,
        typer.Option(help="Approximate duration (default: at 100 requests a second)."),
    ] = None,
    format: Annotated[str, typer.Option(help="Output format: msr, fio_iolog3, oracle_general or table.")] = "msr",
    seed: Seed = 0,
) -> None:
    """Write a synthetic block trace with the published statistics of a workload."""
    import numpy as np

    from allocenv.problems.storage.instances.generator import generate
    from allocenv.problems.storage.instances.workloads import PRESETS, SECONDS_PER_HOUR
    from allocenv.problems.storage.readers.write import validate_format, write_trace

    validate_format(format, "--format")
    validate_range("--hours", hours, 0.001, 10_000)
    workloads = {name.removeprefix("like_"): workload for name, workload in PRESETS.items()}
    if like not in workloads:
        raise UserError(f"--like: expected one of {', '.join(workloads)}, got {like!r}.")

    workload = workloads[like]
    if hours is not None:
        workload = workload.with_duration(hours, requests)
    else:
        workload = workload.with_requests(requests or DEFAULT_REQUESTS)

    validate_size("--requests" if requests else "--hours", requests or workload.requests, GENERATED_REQUESTS)
    trace = generate(workload, np.random.default_rng(seed))
    write_trace(trace, out, format)

    actual_hours = float(trace.requests.time[-1]) / (SECONDS_PER_HOUR * 1e9)
    typer.echo(f"Written: {out} ({len(trace)} requests on {trace.n_pages} pages in {actual_hours:.3g} hours)")


def fit_device_command(
    files: Annotated[list[Path], typer.Argument(help="Outputs of `fio --output-format=json` for one device.")],
    out: Annotated[Path, typer.Option(help="Device file to write (.json), for use with --devices.")],
    name: Annotated[str | None, typer.Option(help="Device name (default: the file name).")] = None,
    gigabytes: Annotated[
        float,
        typer.Option(help="Capacity in GB (10**9 bytes), which fio does not report; a disk's seeks depend on it."),
    ] = 1000.0,
    dwpd: Annotated[float | None, typer.Option(help="Rated drive writes per day (default: no limit).")] = None,
    rpm: Annotated[float, typer.Option(help="Rotational speed; hard disks only.")] = 7200.0,
    force: Annotated[
        bool, typer.Option("--force", help="Write the device even if the model is far from the measurements.")
    ] = False,
) -> None:
    """Fit a device model to fio measurements and report its error.

    The measurements must include reads and writes at iodepth 1 with at least two block sizes.
    """
    from allocenv.tools.storage.fit.report import run_fit

    run_fit(files, out, name, gigabytes, dwpd, rpm, force)


def convert_command(
    input: Annotated[
        str, typer.Argument(help="Trace file or name from `allocenv list storage`, such as cloudphysics.")
    ],
    output: Annotated[Path, typer.Argument(help="Output file; compressed if its name ends with .gz, .xz or .zst.")],
    to: Annotated[str, typer.Option(help="Output format: msr, fio_iolog3, oracle_general or table.")],
    format: Format = None,
    columns: Columns = None,
    limit: Limit = None,
    skip_bad: SkipBad = False,
    sort: Sort = False,
) -> None:
    """Convert a block trace to another format, and list the information that is lost."""
    from allocenv.problems.storage.instances.sources import TraceOptions
    from allocenv.problems.storage.readers.write import validate_format, write_trace

    validate_format(to, "--to")
    validate_not_input([output], [input], "OUTPUT")
    if output.parent.is_dir() and Path(input).is_dir() and output.parent.samefile(input):
        raise UserError(f"{output} would become a piece of the trace in {input}. Choose an OUTPUT in another folder.")

    result = _read_trace(input, TraceOptions(format, limit, skip_bad, sort, columns))
    with keeping_earlier(output, typer.echo):
        losses = write_trace(result.trace, output, to)

    typer.echo(f"Written: {output} ({len(result.trace)} requests as {to}, from {result.format})")
    if losses:
        typer.echo(f"Lost, because {to} cannot hold it: {', '.join(losses)}.")


def statistics_command(
    input: Annotated[
        str, typer.Argument(help="Trace file or name from `allocenv list storage`, such as cloudphysics.")
    ],
    format: Format = None,
    columns: Columns = None,
    limit: Limit = None,
    skip_bad: SkipBad = False,
    sort: Sort = False,
) -> None:
    """Print a block trace's statistics: requests, writes, sizes, reuse and sequential fraction."""
    from allocenv.problems.storage.instances.sources import TraceOptions
    from allocenv.tools.storage.trace_statistics import print_statistics

    result = _read_trace(input, TraceOptions(format, limit, skip_bad, sort, columns))
    print_statistics(result.trace, result.format)


def _read_trace(name: str, options: "TraceOptions") -> "ReadResult":
    """Read a trace, and print its format and what was skipped."""
    from allocenv.problems.storage.instances.sources import reading_notes

    result = options.read(name)
    for note in reading_notes(result):
        typer.echo(str(note))
    return result
