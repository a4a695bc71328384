"""`allocenv plan vm` and `allocenv data generate vm`.

The functions import the implementation themselves, to keep `--help` fast.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import cache, partial
from os.path import getsize, isfile
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, TypedDict

import numpy as np
import typer

import allocenv
from allocenv.cli.options import AGENT_SOURCES
from allocenv.core.clock import parse_seconds, perf_counter
from allocenv.problems.vm.cluster import Cluster
from allocenv.utils.errors import UserError
from allocenv.utils.io import validate_folder, write_atomically
from allocenv.utils.process import Background

if TYPE_CHECKING:
    from rich.console import Console
    from typing_extensions import Unpack

    from allocenv.agents.acting import Agent
    from allocenv.problems.vm.problem import VM
    from allocenv.tools.vm.planner import SnapshotPlan
    from allocenv.tools.vm.search import SolverFactory

FORMATS_HELP = "bytedance, kubernetes, openb, openstack, proxmox, rvtools or table"
STYLES_HELP = "kubectl, koordinator, virtctl, openstack or proxmox"
ALLOW_HELP = (
    "memory-volumes, local-volumes, jobs, offline (VMs that cannot migrate live) or replicas-together (on one node)"
)
CHECK_OPTIONS = {
    "input",
    "check",
    "repair",
    "allow",
    "format",
    "overcommit",
    "export",
}  # the options valid with --check
DEFAULT_OUT = Path("out/plan")

MIN_SEARCH_FRACTION = 0.3  # the search gets at least this fraction of the time limit, however long reading takes
LARGE_SNAPSHOT_BYTES = 30_000_000


class PlannerOptions(TypedDict, total=False):
    """Arguments of `plan_snapshot` that `run_plan` only passes on."""

    objective: str | None
    max_moves: int
    seed: int
    room: Sequence[str]
    avoid: Sequence[str]
    goal: float | None
    wave_cap: int
    host_cap: int
    min_savings_ratio: float


def plan_command(
    context: typer.Context,
    input: Annotated[
        Path,
        typer.Option(
            help="Cluster snapshot: kubectl, openstack or pvesh JSON, RVTools, CSV tables, ByteDance or OpenB."
        ),
    ],
    max_moves: Annotated[int, typer.Option(min=1, help="Maximum number of migrations.")] = 50,
    time: Annotated[str, typer.Option(help="Planning time limit (wall time), such as 5s, 500ms or 2m.")] = "5s",
    objective: Annotated[
        str | None,
        typer.Option(
            help="pending (schedule pending pods or VMs), empty (free whole machines), balance (even out the load), or "
            "a fragment rate to minimise: cpu:16, cpu:64x2, 0.7*cpu:16 + 0.3*memory:64, ... (default: one that this "
            "cluster can improve)."
        ),
    ] = None,
    goal: Annotated[
        float | None,
        typer.Option(
            help="Reach this objective value with as few migrations as possible, instead of the lowest value. For "
            "empty: the fraction (0.3) or number (4) of machines to empty."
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
    allow: Annotated[
        list[str] | None, typer.Option(help=f"Allow what is avoided by default: {ALLOW_HELP}. Repeatable.")
    ] = None,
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
    out: Annotated[
        Path, typer.Option(help="Folder for plan.json, plan.csv, curve.csv and before_after.png.")
    ] = DEFAULT_OUT,
    wave_cap: Annotated[int, typer.Option(min=1, help="Maximum concurrent migrations.")] = 5,
    host_cap: Annotated[int, typer.Option(min=1, help="Maximum concurrent migrations per host, in and out.")] = 2,
    export: Annotated[str | None, typer.Option(help=f"Also write the migration commands for {STYLES_HELP}.")] = None,
    format: Annotated[str | None, typer.Option(help=f"Input format: {FORMATS_HELP} (default: detected).")] = None,
    agent: Annotated[
        str | None,
        typer.Option(
            help=f"An agent whose plan the search may start from, besides the pretrained one: {AGENT_SOURCES}."
        ),
    ] = None,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
    table: Annotated[bool, typer.Option(help="Print the table of migrations.")] = True,
    check: Annotated[
        Path | None,
        typer.Option(
            help="Instead of planning, replay this plan (plan.json or its folder) on the snapshot and report which "
            "moves are done and which still hold. The exit status is 1 if a move fails, 3 if a machine to empty keeps "
            "VMs."
        ),
    ] = None,
    repair: Annotated[
        Path | None,
        typer.Option(
            help="With --check: folder for a new plan with the moves that still hold, plus moves for any other VMs on "
            "drained machines. With --export, its commands are written too."
        ),
    ] = None,
) -> None:
    """Plan migrations for a cluster snapshot: ordered legal moves in waves, each with its gain and reason.

    The exit status is 0 if the plan does what was asked, 3 if it was written but a machine to drain keeps VMs, the
    goal is missed, a VM stays pending or no room is found, and 2 if there is an error.
    """
    if check is not None:
        _reject_planning_options(context)
        from allocenv.tools.vm.check_report import run_check

        if status := run_check(check, input, repair, format, tuple(allow or ()), overcommit, export):
            raise typer.Exit(status)
        return

    if repair is not None:
        raise UserError("--repair: expected --check with the plan to repair.")
    _reject_conflicting_objectives(drain, room, objective, goal)

    is_complete = run_plan(
        input,
        out,
        time,
        agent=agent,
        export=export,
        table=table,
        format=format,
        allow=allow or (),
        prices=prices,
        overcommit=overcommit,
        drain_pms=drain or (),
        objective=objective,
        max_moves=max_moves,
        seed=seed,
        room=room or (),
        avoid=avoid or (),
        goal=goal,
        wave_cap=wave_cap,
        host_cap=host_cap,
        min_savings_ratio=worth,
    )
    if not is_complete:
        from allocenv.tools.vm.report import EXIT_INCOMPLETE

        raise typer.Exit(EXIT_INCOMPLETE)


def run_plan(
    input: Path,
    out: Path,
    time: str,
    *,
    agent: str | None = None,
    export: str | None = None,
    table: bool = True,
    format: str | None = None,
    allow: Collection[str] = (),
    prices: Path | None = None,
    overcommit: float | None = None,
    drain_pms: Sequence[str] = (),
    **options: "Unpack[PlannerOptions]",
) -> bool:
    """Make a plan, write its files into `out`, and print a report. The arguments are the options of `plan_command`.

    Returns:
        Whether the plan does all that was asked.
    """
    from allocenv.tools.vm.export import validate_style
    from allocenv.utils.console import report_console

    if export is not None:
        validate_style(export)
    validate_folder(out)
    time_limit = parse_seconds(time)
    own_agent = None if agent is None else allocenv.load(agent)
    solvers_for = _solver_factory(own_agent)

    start_time = perf_counter()
    snapshot = _read_snapshot(input, format, allow, prices, overcommit, drain_pms)
    if export is not None:
        validate_style(export, snapshot.format)
    reading_seconds = perf_counter() - start_time

    from allocenv.tools.vm.outputs import write_outputs
    from allocenv.tools.vm.summary import agent_line, is_complete

    # The limit is for the whole command.
    console = report_console()
    search_seconds = max(time_limit - reading_seconds, MIN_SEARCH_FRACTION * time_limit)
    snapshot_plan = _plan_with_progress(console, snapshot, search_seconds, drain_pms, solvers_for, options)
    snapshot_plan = snapshot_plan._replace(document=replace(snapshot_plan.document, allow=tuple(allow)))

    paths, warnings = write_outputs(snapshot_plan, out, export)
    if snapshot_plan.document.tightened:
        rules = "; ".join(snapshot_plan.document.tightened)
        warnings.append(f"Planned more strictly than the cluster's own rules demand: {rules}.")
    if reading_seconds > (1 - MIN_SEARCH_FRACTION) * time_limit:
        warnings.append(
            f"Reading took {reading_seconds:.1f} s, so the search had only {search_seconds:.1f} s: "
            "a longer --time may find more."
        )

    if own_agent is not None:
        warnings.append(agent_line(snapshot_plan, own_agent.name))

    _print_report(console, snapshot_plan, warnings, paths, table)
    return is_complete(snapshot_plan)


def _reject_conflicting_objectives(
    drain: list[str] | None, room: list[str] | None, objective: str | None, goal: float | None
) -> None:
    """Raise ValueError if --drain or --room is combined with another option that sets the objective."""
    objectives = {"--drain": drain, "--room": room, "--objective": objective, "--goal": goal}
    given_flags = [name for name, value in objectives.items() if value not in (None, [])]
    if (drain or room) and len(given_flags) > 1:
        raise UserError(f"{given_flags[0]} is an objective of its own: leave out {' and '.join(given_flags[1:])}.")


def _reject_planning_options(context: typer.Context) -> None:
    """Raise ValueError if the command line has an option that does not apply with --check."""
    for name in sorted(context.params.keys() - CHECK_OPTIONS):
        source = context.get_parameter_source(name)
        if source is not None and source.name == "COMMANDLINE":
            raise UserError(f"--{name.replace('_', '-')} makes a new plan: leave it out with --check.")


def _read_snapshot(
    path: Path,
    format: str | None,
    allow: Collection[str],
    prices: Path | None,
    overcommit: float | None,
    drain_pms: Sequence[str],
) -> Cluster:
    """Read a snapshot. A large one is read in the background while the planning and drawing modules are imported."""
    from allocenv.problems.vm.readers.registry import read_cluster

    def read() -> Cluster:
        return read_cluster(path, format, allow, prices, overcommit, drain_pms)

    if not isfile(path) or getsize(path) < LARGE_SNAPSHOT_BYTES:
        return read()

    with Background(read) as reading:
        import matplotlib.backends.backend_agg  # noqa: F401

        from allocenv.tools.vm import outputs  # noqa: F401

        return reading.result()


def _plan_with_progress(
    console: "Console",
    snapshot: Cluster,
    seconds: float,
    drain_pms: Sequence[str],
    solvers_for: "SolverFactory",
    options: PlannerOptions,
) -> "SnapshotPlan":
    """Plan while a spinner shows the best objective so far."""
    from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    from allocenv.tools.vm.planner import plan_snapshot
    from allocenv.utils.plotting import prepare_drawing

    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), TimeElapsedColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        task = progress.add_task(f"{snapshot.n_pms} machines, {snapshot.n_vms} VMs: planning, at most {seconds:g} s")

        def show_objective(problem: "VM", value: float) -> None:
            progress.update(task, description=f"{problem.objective} {value:.4f}")

        prepare_drawing()
        return plan_snapshot(
            snapshot,
            seconds=seconds,
            drain_pms=drain_pms,
            solvers_for=solvers_for,
            listener=show_objective,
            **options,
        )


def _solver_factory(agent: "Agent | None") -> "SolverFactory":
    """Return the function that chooses the solvers for a problem."""
    from allocenv.agents.portfolio import default_portfolio, portfolio_with

    if agent is None:
        return default_portfolio

    # The planner asks several times for the same problem, and an agent that does not fit should be reported once.
    return cache(partial(portfolio_with, agent))


def _print_report(
    console: "Console", snapshot_plan: "SnapshotPlan", warnings: Sequence[str], paths: Sequence[Path], show_table: bool
) -> None:
    from allocenv.tools.vm import report
    from allocenv.tools.vm.outputs import reported_cluster
    from allocenv.tools.vm.summary import missed_goal_text, summary_line

    plan = snapshot_plan.document
    cluster = reported_cluster(snapshot_plan)
    report.print_lines(console, [*report.violation_lines(plan), *report.snapshot_lines(cluster), *warnings])
    report.print_lines(console, report.closing_advice(plan, snapshot_plan.snapshot, cluster))

    if show_table and plan.moves:
        console.print(report.plan_table(plan))

    lines = report.remarks(plan)
    if goal_message := missed_goal_text(snapshot_plan):
        lines.append(goal_message)
    lines.append(summary_line(snapshot_plan))
    lines.append(f"Written: {', '.join(str(path) for path in paths)}")
    report.print_lines(console, lines)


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
    typer.echo(f"Written: {out} ({cluster.n_pms} PMs, {cluster.n_vms} VMs)")
