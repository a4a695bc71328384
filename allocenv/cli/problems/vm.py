"""Options and help of `allocenv plan vm`, `allocenv check vm` and `allocenv data generate vm`.

The functions import the implementation themselves, to keep `--help` fast.
"""

from pathlib import Path
from typing import Annotated

import numpy as np
import typer

from allocenv.cli.options import AGENT_SOURCES
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import write_atomically

EXIT_MOVE_FAILS = 1
EXIT_INCOMPLETE = 3

FORMATS_HELP = "bytedance, kubernetes, openb, openstack, proxmox, rvtools or table"
STYLES_HELP = "kubectl, virtctl, openstack or proxmox"
ALLOW_HELP = (
    "memory-volumes, local-volumes, jobs, offline (VMs that cannot migrate live), replicas-together (on one node), "
    "gpu-models (moves to another model of GPU) or other-schedulers (moves for their pending pods)"
)
DEFAULT_OUT = Path("out/plan")

Snapshot = Annotated[
    Path,
    typer.Option(help="Cluster snapshot: kubectl, openstack or pvesh JSON, RVTools, CSV tables, ByteDance or OpenB."),
]
Format = Annotated[str | None, typer.Option(help=f"Input format: {FORMATS_HELP} (default: detected).")]
Allow = Annotated[list[str] | None, typer.Option(help=f"Allow what is avoided by default: {ALLOW_HELP}. Repeatable.")]
Export = Annotated[str | None, typer.Option(help=f"Also write the migration commands for {STYLES_HELP}.")]


def plan_command(
    input: Snapshot,
    max_moves: Annotated[int, typer.Option(min=1, help="Maximum number of migrations.")] = 50,
    seconds: Annotated[float, typer.Option(help="Time limit for reading and planning, in seconds of wall time.")] = 5.0,
    objective: Annotated[
        str | None,
        typer.Option(
            help="pending (schedule pending pods or VMs), empty (free whole machines), balance (even out the load), "
            "fill (make stranded GPUs usable), or a fragment rate to minimise: cpu:16, cpu:64x2, 0.7*cpu:16 + "
            "0.3*memory:64, ... (default: one that this cluster can improve)."
        ),
    ] = None,
    goal: Annotated[
        float | None,
        typer.Option(
            help="Reach this objective value with as few migrations as possible, instead of the lowest value. For "
            "empty: the fraction (0.3) or number (4) of machines to empty. For balance: the standard deviation (0.05)."
        ),
    ] = None,
    room: Annotated[
        list[str] | None,
        typer.Option(help="Make room for one more VM of this size: cpu:64+memory:256 (cores, GiB). Repeatable."),
    ] = None,
    drain: Annotated[
        list[str] | None,
        typer.Option(
            help="Machine to empty for maintenance. Repeatable. All its VMs leave; --max-moves then "
            "limits the other migrations, which make room."
        ),
    ] = None,
    avoid: Annotated[list[str] | None, typer.Option(help="Machine that receives no VMs. Repeatable.")] = None,
    allow: Allow = None,
    prices: Annotated[
        Path | None,
        typer.Option(help="CSV of instance_type,price (per hour) for Kubernetes nodes; see --worth."),
    ] = None,
    worth: Annotated[
        float,
        typer.Option(
            min=0,
            help="With prices: empty a machine only if its share of the price is at least this many times its "
            "share of the disruption.",
        ),
    ] = 0.5,
    overcommit: Annotated[
        float | None,
        typer.Option(
            min=1,
            max=1000,
            help="Maximum vCPUs per physical core (default: 1; for Proxmox and VMware, the ratio of the cluster's "
            "fullest host, or what --drain needs).",
        ),
    ] = None,
    memory_reserve: Annotated[
        float | None,
        typer.Option(help="For Proxmox and VMware: the fraction of each host's memory to keep free (default: 0.05)."),
    ] = None,
    out: Annotated[
        Path, typer.Option(help="Folder for plan.json, plan.csv, curve.csv and before_after.png.")
    ] = DEFAULT_OUT,
    wave_cap: Annotated[int, typer.Option(min=1, help="Maximum concurrent migrations.")] = 5,
    host_cap: Annotated[int, typer.Option(min=1, help="Maximum concurrent migrations per host, in and out.")] = 2,
    export: Export = None,
    format: Format = None,
    agent: Annotated[
        str | None,
        typer.Option(
            help=f"An agent whose plan the search may start from, besides the pretrained one: {AGENT_SOURCES}."
        ),
    ] = None,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
    table: Annotated[bool, typer.Option(help="Print the table of migrations.")] = True,
) -> None:
    """Plan migrations for a cluster snapshot: ordered legal moves in waves, each with its gain and reason.

    The exit status is 0 if the plan does what was asked, 3 if it was written but a machine to drain keeps VMs, the
    goal is missed, a VM stays pending or no room is found, and 2 if there is an error.
    """
    from allocenv.tools.vm.pipeline import plan_vm
    from allocenv.utils.display.console import report_console, spinner

    console = report_console()
    with spinner(console) as show_progress:
        plan = plan_vm(
            input,
            max_moves=max_moves,
            seconds=seconds,
            objective=objective,
            goal=goal,
            room=room,
            drain=drain,
            avoid=avoid,
            allow=allow,
            prices=prices,
            worth=worth,
            overcommit=overcommit,
            memory_reserve=memory_reserve,
            out=out,
            wave_cap=wave_cap,
            host_cap=host_cap,
            export=export,
            format=format,
            agent=agent,
            seed=seed,
            table=table,
            on_progress=show_progress,
        )

    plan.print_report(console)
    if not plan.is_complete:
        raise typer.Exit(EXIT_INCOMPLETE)


def check_command(
    plan: Annotated[Path, typer.Option(help="The plan to check: plan.json or its folder.")],
    input: Snapshot,
    out: Annotated[
        Path | None,
        typer.Option(
            help="Folder for a repaired plan: the moves that still hold, plus moves for any other VMs on the machines "
            "to drain (default: none is written)."
        ),
    ] = None,
    export: Export = None,
    allow: Allow = None,
    overcommit: Annotated[
        float | None, typer.Option(min=1, max=1000, help="Maximum vCPUs per physical core (default: as in the plan).")
    ] = None,
    format: Format = None,
) -> None:
    """Replay a plan on a newer snapshot, and report which moves are done and which still hold.

    The exit status is 0 if the plan still holds, 1 if a move fails, 3 if a machine to empty keeps VMs or a gang can no
    longer start, and 2 if there is an error.
    """
    from allocenv.tools.vm.check.report import check_vm

    report = check_vm(plan, input, out=out, export=export, allow=allow, overcommit=overcommit, format=format)
    typer.echo(report)

    if report.has_failed_move:
        raise typer.Exit(EXIT_MOVE_FAILS)
    if not report.is_complete:
        raise typer.Exit(EXIT_INCOMPLETE)


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file, in the ByteDance/VMR2L JSON schema.")],
    machines: Annotated[int, typer.Option(min=1, help="Number of physical machines.")] = 280,
    kind: Annotated[str, typer.Option(help="Type of cluster: calibrated, roomy or crowded.")] = "calibrated",
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Generate a synthetic cluster snapshot, calibrated to ByteDance's clusters."""
    from allocenv.problems.vm.instances.calibrated import CALIBRATIONS, calibrated_cluster
    from allocenv.problems.vm.readers.bytedance import write_bytedance

    if kind not in CALIBRATIONS:
        raise UserError(f"--kind: expected one of {', '.join(CALIBRATIONS)}, got {kind!r}.")

    cluster = calibrated_cluster(machines, np.random.default_rng(seed), CALIBRATIONS[kind])
    write_atomically(out, write_bytedance(cluster))
    typer.echo(f"Written: {out} ({cluster.n_pms} machines, {cluster.n_vms} VMs)")
