"""Command-line definitions of `allocenv evaluate|plan|export storage` and `allocenv data ...`.

The implementations are in `allocenv.problems.storage`. Each command imports its own, so that `--help` stays fast.
"""

from pathlib import Path
from typing import Annotated

import typer

from allocenv.cli import options
from allocenv.cli.evaluate import evaluate_episodes

TraceName = Annotated[
    str,
    typer.Option("--trace", "--input", help="Trace file or name from `allocenv list storage`, such as cloudphysics."),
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
        "size[:BYTES], volume, or - to skip one. Example: time:s,op,offset:512,size."
    ),
]
SkipBad = Annotated[bool, typer.Option("--skip-bad", help="Skip invalid lines or records, and report how many.")]
Sort = Annotated[bool, typer.Option("--sort", help="Sort the requests by time.")]
Limit = Annotated[int | None, typer.Option(min=1, help="Use only the first N requests.")]
Devices = Annotated[
    str,
    typer.Option(
        help="Comma-separated, fastest first: H, M, L_SSD, L, or .json files from `allocenv data fit-device`."
    ),
]
Fast = Annotated[
    str | None,
    typer.Option(
        help="Capacity of the fastest device: a size such as 100GB or 64GiB, or a fraction of the data that the trace "
        "touches, such as 0.1; with more than two devices, one for each but the last (default: as in the Sibyl paper)."
    ),
]
Moves = Annotated[
    str,
    typer.Option(
        help="Who waits for page moves: charged (the causing request), background (later requests), free (nobody)."
    ),
]
Loop = Annotated[str, typer.Option(help="closed: one request at a time; open: arrivals as timed in the trace.")]
Budget = Annotated[float | None, typer.Option(help="Bandwidth limit of background migration, MB/s.")]
Endurance = Annotated[
    float | None, typer.Option(help="Limit writes to this fraction of the rated drive writes per day (DWPD).")
]
Seed = Annotated[int, typer.Option(min=0, help="Random seed.")]


#: The parameters of `evaluate storage` that apply only with --trace.
TRACE_OPTIONS = (
    "devices",
    "fast",
    "moves",
    "loop",
    "policies",
    "part",
    "budget_mb_s",
    "endurance",
    "size_curve",
    "format",
    "columns",
    "skip_bad",
    "sort",
)


def evaluate_command(
    context: typer.Context,
    trace: Annotated[
        str | None, typer.Option(help="Trace to replay: a file, or a name from `allocenv list storage`.")
    ] = None,
    devices: Devices = "H,M",
    fast: Fast = None,
    moves: Moves = "charged",
    loop: Loop = "closed",
    policies: Annotated[
        str, typer.Option(help="Comma-separated policies from `allocenv list storage`, or `all`.")
    ] = "all",
    part: Annotated[
        str, typer.Option(help="Part to measure: second-half (the first half is for training) or whole.")
    ] = "second-half",
    budget_mb_s: Budget = None,
    endurance: Endurance = None,
    size_curve: Annotated[
        bool, typer.Option("--size-curve", help="Also measure latency at fast capacities of 1, 2, 5, 10, 20 and 50 %.")
    ] = False,
    format: Format = None,
    columns: Columns = None,
    skip_bad: SkipBad = False,
    sort: Sort = False,
    instances: options.Instances = None,
    against: options.Against = "all",
    agent: Annotated[list[str] | None, typer.Option(help=options.AGENTS_HELP)] = None,
    seconds: options.Seconds = 1.0,
    set_: options.Params = None,
    engine: options.Engine = "local",
    address: options.Address = None,
    reference: options.Reference = None,
    animate: options.Animate = False,
    limit: Annotated[int | None, typer.Option(min=1, help="Use only the first N requests, or N instances.")] = None,
    seed: options.Seed = 0,
    seeds: options.Seeds = 1,
    processes: options.Processes = None,
    out: options.Out = None,
) -> None:
    """Compare placement policies on a whole block trace, or agents and solvers on episodes of the environment.

    With --trace, the policies replay that trace, and the table shows latency, load, moves and wear. The options from
    --devices to --sort apply.

    Without --trace, agents and solvers are evaluated as for any other problem. The options from --instances to
    --animate apply.
    """
    if trace is None:
        options.reject_options(context, TRACE_OPTIONS, "expected --trace as well.")
        evaluate_episodes(
            context,
            instances=instances,
            against=against,
            agent=agent,
            seconds=seconds,
            limit=limit,
            set_=set_,
            seed=seed,
            seeds=seeds,
            processes=processes,
            engine=engine,
            address=address,
            reference=reference,
            out=out,
            animate=animate,
        )
        return

    options.reject_options(
        context, options.EPISODE_OPTIONS, "not available with --trace. To evaluate on episodes, leave out --trace."
    )

    from allocenv.evaluation.runner import run_comparison
    from allocenv.problems.storage.evaluation import choose_policies, compare_policies
    from allocenv.problems.storage.readers import TraceOptions
    from allocenv.problems.storage.system import System, parse_capacities

    methods = choose_policies(policies, part)
    system = System.from_names(
        devices, parse_capacities(fast), accounting=moves, loop=loop, budget_mb_s=budget_mb_s, endurance=endurance
    )

    trace_file = TraceOptions(trace, format, limit, skip_bad, sort, columns).read()
    source = {
        "format": trace_file.format,
        "left_out": trace_file.n_skipped,
        "first_bad": trace_file.first_error,
        "others": trace_file.n_non_requests,
    }

    comparison = compare_policies(trace_file.trace, system, methods, part, with_sizes=size_curve, source=source)
    run_comparison(comparison, seed, seeds, processes or 1, out)


def plan_command(
    trace: TraceName,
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
    from allocenv.problems.storage.plan.command import run_plan
    from allocenv.problems.storage.readers import TraceOptions

    source = TraceOptions(trace, format, limit, skip_bad, sort, columns)
    run_plan(source, devices, fast, loop, stack, out)


def export_command(
    trace: Annotated[
        str | None,
        typer.Option(help="Trace file or known name; the first half is for training, the second half for evaluation."),
    ] = None,
    devices: Annotated[str, typer.Option(help="Comma-separated, fastest first, such as H,M or H,M,L_SSD.")] = "H,M",
    fast: Fast = None,
    out: Annotated[Path, typer.Option(help="Folder for NAME.h and NAME.json.")] = Path("out/export"),
    weights: Annotated[
        Path | None,
        typer.Option(
            help="Export this NAME.json from an earlier export instead of training; --trace then evaluates it."
        ),
    ] = None,
    name: Annotated[
        str, typer.Option(help="File name, and prefix of every name in the C header; a C identifier.")
    ] = "placement",
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
    format: Annotated[str | None, typer.Option(help="Trace format (default: detected).")] = None,
    columns: Annotated[
        str | None, typer.Option(help="Columns of a text trace; see `allocenv plan storage --help`.")
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Export the policy even if simpler rules are faster.")] = False,
) -> None:
    """Train a placement policy on a trace and export it as a C header if it beats simpler rules."""
    from allocenv.problems.storage.export.exporter import ExportOptions, run_export
    from allocenv.problems.storage.readers import TraceOptions

    source = None if trace is None else TraceOptions(trace, format, columns=columns)
    run_export(
        ExportOptions(
            source=source, weights=weights, devices=devices, fast=fast, out=out, name=name, seed=seed, force=force
        )
    )


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file; compressed if its name ends with .gz, .xz or .zst.")],
    like: Annotated[
        str, typer.Option(help="Workload to imitate, such as hm_1, prxy_0 or cloudphysics_writes.")
    ] = "hm_1",
    requests: Annotated[
        int | None, typer.Option(min=1, help="Approximate number of requests (default: as in the workload).")
    ] = None,
    hours: Annotated[
        float | None,
        typer.Option(min=0.001, help="Approximate duration (default: at 100 requests a second)."),
    ] = None,
    format: Annotated[str, typer.Option(help="Output format: msr, fio_iolog3, oracle_general or table.")] = "msr",
    seed: Seed = 0,
) -> None:
    """Write a synthetic block trace with the published statistics of a workload."""
    import numpy as np

    from allocenv.problems.storage.generator import generate
    from allocenv.problems.storage.readers.write import validate_format, write_trace
    from allocenv.problems.storage.workloads import PRESETS, SECONDS_PER_HOUR

    validate_format(format, "--format")
    if like not in PRESETS:
        raise ValueError(f"--like: expected one of {', '.join(PRESETS)}, got {like!r}.")

    workload = PRESETS[like]
    if hours is not None:
        workload = workload.with_duration(hours, requests)
    elif requests is not None:
        workload = workload.with_requests(requests)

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
    from allocenv.problems.storage.fit_report import run_fit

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
    from allocenv.problems.storage.readers import TraceOptions
    from allocenv.problems.storage.readers.write import validate_format, write_trace

    validate_format(to, "--to")
    result = TraceOptions(input, format, limit, skip_bad, sort, columns).read()
    losses = write_trace(result.trace, output, to)

    typer.echo(f"Written: {output} ({len(result.trace)} requests as {to}, from {result.format})")
    if losses:
        typer.echo(f"Lost, because {to} cannot hold it: {', '.join(losses)}.")


def statistics_command(
    trace: Annotated[
        str, typer.Argument(help="Trace file or name from `allocenv list storage`, such as cloudphysics.")
    ],
    format: Format = None,
    columns: Columns = None,
    limit: Limit = None,
    skip_bad: SkipBad = False,
    sort: Sort = False,
) -> None:
    """Print a block trace's statistics: requests, writes, sizes, reuse and sequential fraction."""
    from allocenv.problems.storage.readers import TraceOptions
    from allocenv.problems.storage.trace_statistics import print_statistics

    result = TraceOptions(trace, format, limit, skip_bad, sort, columns).read()
    print_statistics(result.trace, result.format)
