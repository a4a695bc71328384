"""`allocenv plan vm` and `allocenv data generate vm`: their options, and what they write and print.

Heavy imports happen inside the functions, to keep `--help` fast.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from importlib import import_module
from os.path import getsize, isfile
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import numpy as np
import typer

from allocenv.core.clock import parse_seconds, perf_counter
from allocenv.problems.registry import solvers_of
from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.readers import SWITCHES
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.text import singular
from allocenv.utils.errors import one_line
from allocenv.utils.io import validate_folder, write_atomically
from allocenv.utils.process import Background

if TYPE_CHECKING:
    from allocenv.problems.vm.plan.planner import SnapshotPlan

FORMATS = "bytedance, kubernetes, openb, openstack, proxmox, rvtools or table"
ALLOW = "memory-volumes, local-volumes, jobs, offline (VMs that cannot migrate live) or replicas-together (on one node)"
STYLES = "kubectl, koordinator, virtctl, openstack or proxmox"
OF_CHECKS = {"input", "check", "repair", "allow", "format", "overcommit", "export"}  # apply with --check


def plan_command(
    context: typer.Context,
    input: Annotated[
        Path,
        typer.Option(
            help="Cluster snapshot: JSON of kubectl, openstack or pvesh, RVTools, CSV tables, ByteDance or OpenB."
        ),
    ],
    max_moves: Annotated[int, typer.Option(min=1, help="Maximum number of migrations.")] = 50,
    time: Annotated[str, typer.Option(help="Planning time limit (wall time), such as 5s, 500ms or 2m.")] = "5s",
    objective: Annotated[
        str | None,
        typer.Option(
            help="pending (schedule waiting VMs or pods), empty (free whole machines), balance (even out the load), or "
            "a fragment rate to minimise: "
            "cpu:16, cpu:64x2, 0.7*cpu:16 + 0.3*memory:64, ... (default: one that this cluster can improve)."
        ),
    ] = None,
    goal: Annotated[
        float | None,
        typer.Option(
            help="Reach this objective value with as few migrations as possible, instead of the lowest value. For "
            "empty: the share (0.3) or number (4) of machines to empty."
        ),
    ] = None,
    room: Annotated[
        list[str] | None,
        typer.Option(help="Make room for one more VM of this size: cpu:64+memory:256 (cores, GiB). Repeatable."),
    ] = None,
    drain: Annotated[
        list[str] | None,
        typer.Option(
            help="Machine that has to be emptied, for maintenance. Repeatable. All its VMs leave; --max-moves then "
            "limits the migrations of others, which make room."
        ),
    ] = None,
    avoid: Annotated[list[str] | None, typer.Option(help="Machine that receives no VMs. Repeatable.")] = None,
    allow: Annotated[
        list[str] | None, typer.Option(help=f"Allow what is avoided by default: {ALLOW}. Repeatable.")
    ] = None,
    prices: Annotated[
        Path | None,
        typer.Option(
            help="CSV of instance_type,price (an hour) for Kubernetes nodes; emptied nodes then have to be worth it."
        ),
    ] = None,
    worth: Annotated[
        float,
        typer.Option(min=0, help="Least share of the price saved for a share of the disruption, if prices are known."),
    ] = 0.5,
    overcommit: Annotated[
        float | None,
        typer.Option(
            min=1,
            max=1000,
            help="vCPUs that a virtualisation host may sell for each that it has (default: 1; Proxmox, VMware: as "
            "the fullest of its cluster, or as --drain needs).",
        ),
    ] = None,
    out: Annotated[Path, typer.Option(help="Folder for plan.json, plan.csv, curve.csv and before_after.png.")] = Path(
        "out/plan"
    ),
    wave_cap: Annotated[int, typer.Option(min=1, help="Maximum concurrent migrations.")] = 5,
    host_cap: Annotated[int, typer.Option(min=1, help="Maximum concurrent migrations per host, in and out.")] = 2,
    export: Annotated[str | None, typer.Option(help=f"Also write the migration commands for {STYLES}.")] = None,
    format: Annotated[str | None, typer.Option(help=f"Input format: {FORMATS} (default: detected).")] = None,
    learned: Annotated[bool, typer.Option(help="Also try the pretrained two-stage policy.")] = False,
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
    table: Annotated[bool, typer.Option(help="Print the table of migrations.")] = True,
    check: Annotated[
        Path | None,
        typer.Option(
            help="Make no plan, but replay this one (plan.json or its folder) on the snapshot, and report which moves "
            "are done and which still hold. The exit status is 1 if a move fails, 3 if a machine to empty keeps VMs."
        ),
    ] = None,
    repair: Annotated[
        Path | None,
        typer.Option(
            help="With --check: write the moves that still hold as a new plan, with moves for what else is on machines "
            "to drain; with --export also its commands."
        ),
    ] = None,
) -> None:
    """Plan migrations for a cluster snapshot: ordered legal moves in waves, each with its gain and reason.

    The exit status is 0 if the plan does what was asked, 3 if it was written but a machine to drain keeps VMs, the
    goal is missed, a VM still waits or no room is found, and 2 if there is an error.
    """
    if check is not None:
        for name in sorted(context.params.keys() - OF_CHECKS):
            source = context.get_parameter_source(name)
            if source is not None and source.name == "COMMANDLINE":
                raise ValueError(f"--{name.replace('_', '-')} makes a new plan: leave it out with --check.")
        from allocenv.problems.vm.plan.check import run_check

        if status := run_check(check, input, repair, format, tuple(allow or ()), overcommit, export):
            raise typer.Exit(status)
        return
    if repair is not None:
        raise ValueError("--repair: expected --check with the plan to repair.")
    given = {"--drain": drain, "--room": room, "--objective": objective, "--goal": goal}
    if (drain or room) and len(names := [name for name, value in given.items() if value not in (None, [])]) > 1:
        raise ValueError(f"{names[0]} is an objective of its own: leave out {' and '.join(names[1:])}.")
    complete = run_plan(
        input, out, time, _pretrained if learned else None, export=export, table=table, format=format,
        allow=allow or (), prices=prices, overcommit=overcommit,
        objective=objective, max_moves=max_moves, seed=seed, drain_pms=drain or (), room=room or (), avoid=avoid or (),
        goal=goal, wave_cap=wave_cap, host_cap=host_cap, worth=worth,
    )  # fmt: skip
    if not complete:
        from allocenv.problems.vm.plan.steps import FALLS_SHORT

        raise typer.Exit(FALLS_SHORT)


PROVEN_GAP = 1e-6  # share of the price
LARGE_BYTES = 30_000_000  # of a snapshot


def run_plan(
    input: Path,
    out: Path,
    time: str,
    learned: Callable[[Any], Mapping[str, Any]] | None = None,
    *,
    export: str | None = None,
    table: bool = True,
    format: str | None = None,
    allow: Collection[str] = (),
    prices: Path | None = None,
    overcommit: float | None = None,
    drain_pms: Sequence[str] = (),
    **options: Any,
) -> bool:
    """Make a plan, write its files into `out`, and print a report. Return whether all drains and goals are reached.

    Args:
        learned: returns the trained policies that plan for a problem, by name.
        options: those of `plan_snapshot`.
    """
    from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    from allocenv.utils.console import report_console
    from allocenv.utils.plotting import prepare_drawing

    console = report_console()
    if export is not None:
        from allocenv.problems.vm.plan.export import expect_style

        expect_style(export)
    validate_folder(out)
    seconds, began = parse_seconds(time), perf_counter()
    snapshot = _read(input, format, allow, prices, overcommit, drain_pms)
    if export is not None:
        expect_style(export, snapshot.format)
    limit, reading = seconds, perf_counter() - began
    from allocenv.problems.vm.plan.planner import LEAST_SHARE, plan_snapshot, shortfall
    from allocenv.problems.vm.plan.steps import plan_table, remarks, violation_lines, write_plan

    seconds = max(limit - reading, LEAST_SHARE * limit)  # the limit is for the whole command
    size = f"{snapshot.n_pms} machines, {snapshot.n_vms} VMs: planning, at most {seconds:g} s"
    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), TimeElapsedColumn())
    with Progress(*columns, console=console, transient=True) as progress:
        task = progress.add_task(size)
        prepare_drawing()
        planned = plan_snapshot(
            snapshot,
            seconds=seconds,
            drain_pms=drain_pms,
            solvers_for=lambda problem: {**solvers_of(problem), **(learned(problem) if learned else {})},
            listener=lambda problem, cost: progress.update(task, description=f"{problem.objective} {cost:.4f}"),
            **options,
        )
    document = replace(planned.document, allow=tuple(allow))
    planned = planned._replace(document=document)
    seen = planned.snapshot if document.objective == "pending" else planned.cluster
    written = write_plan(document, out)
    extras, failures = _write_extras(planned, seen, out, export)
    lines = [*violation_lines(document), *headlines(seen), *failures]
    if document.tightened:
        lines.append(f"Planned more strictly than the cluster's own rules demand: {'; '.join(document.tightened)}.")
    if reading > (1 - LEAST_SHARE) * limit:
        lines.append(
            f"Reading took {reading:.1f} s, so the search had only {seconds:.1f} s: a longer --time may find more."
        )
    are_open = dict(zip(snapshot.pm_ids, snapshot.active.tolist(), strict=True))
    kept = {one.pm for one in document.pending if document.room and document.moves and one.pm}
    kept -= {move.to_pm for move in document.moves}
    if to_close := [name for name in (*document.drain, *sorted(kept)) if are_open[name]]:
        until = "until you create yours" if kept else "before you start"
        lines.append(f"Close {', '.join(to_close)} to new VMs {until}: see the README.")
    closed = [name for name, active in zip(seen.pm_ids, seen.active, strict=True) if active and not are_open[name]]
    if (left := [name for name in closed if name not in document.emptied]) and not document.drain:
        lines.append(f"Closed to new VMs, but not empty: {', '.join(left[:5])}. --drain NAME empties a machine.")
    for name in () if document.drain else set(closed).intersection(document.emptied):
        count = sum(move.from_pm == name for move in document.moves)
        lines.append(f"{name} takes no new VMs already, but counts as emptied: {count} of the moves are for that.")
    for line in lines:
        console.print(line, markup=False, highlight=False, soft_wrap=True)
    if table and document.moves:
        console.print(plan_table(document))
    paths = ", ".join(str(path) for path in written + extras)
    missed = shortfall(planned)
    for line in [*remarks(document), *filter(None, [missed]), _verdict(planned, seen.n_pms), f"Written: {paths}"]:
        console.print(line, markup=False, highlight=False, soft_wrap=True)
    lacks = len(document.room) > sum(one.pm is not None for one in document.pending)
    if document.objective == "pending" and not document.room:
        lacks = any(pending.pm is None for pending in document.pending)
    return not missed and not lacks and not any(document.drain.values())


def _read(input: Path, *options: Any) -> Cluster:
    """Read a snapshot; a large one on another core, while this one imports what planning and drawing need."""
    if not isfile(input) or getsize(input) < LARGE_BYTES:
        return read_cluster(input, *options)
    with Background(lambda: read_cluster(input, *options)) as reading:
        for module in ("allocenv.problems.vm.plan", "matplotlib.figure", "matplotlib.backends.backend_agg"):
            import_module(module)
        return reading.result()


def _write_extras(
    planned: "SnapshotPlan", cluster: Cluster, out: Path, export: str | None
) -> tuple[list[Path], list[str]]:
    """Write the curve, the exported commands (if requested) and the figure; return written paths and error messages."""
    from allocenv.problems.vm.plan.picture import draw_small_plan
    from allocenv.problems.vm.render import figure_of_plan
    from allocenv.utils.plotting import to_png

    document, moves = planned.document, planned.moves
    curve: dict[str, Sequence[float]] = {"moves": range(len(document.curve)), "objective": document.curve}
    if document.price:
        disruption = np.append(0.0, np.cumsum([cluster.cost[vm] for vm, *_ in moves]))
        curve |= {"price": document.price, "disruption": disruption.tolist()}
    lines = [",".join(curve), *(",".join(f"{value:.9g}" for value in row) for row in zip(*curve.values(), strict=True))]
    parts: dict[str, Callable[[], str | bytes]] = {"curve.csv": lambda: "\n".join(lines) + "\n"}
    if export is not None:
        from allocenv.problems.vm.plan.export import export_commands

        parts[f"commands.{export}.txt"] = lambda: export_commands(document, export)
    parts["before_after.png"] = lambda: to_png(
        draw_small_plan(planned.cluster, moves, document, _achievement(planned, cluster.n_pms))
        or figure_of_plan(cluster, planned.problem.rules, moves)
    )
    written, failures = [], []
    for name, make in parts.items():
        try:
            write_atomically(out / name, make())
            written.append(out / name)
        except Exception as error:  # a failed extra must not lose the plan
            failures.append(f"{name} could not be written: {one_line(str(error) or type(error).__name__)}")
    return written, failures


def headlines(cluster: Cluster) -> list[str]:
    """Return the lines above every plan: how many VMs may not move, by reason, and what the file does not show."""
    lines = []
    if cluster.pin_reasons:
        what = "pods" if "pods" in cluster.host_resources else "VMs"
        head = f"{cluster.n_vms - len(cluster.pin_reasons)} of {cluster.n_vms} {what} may move:"
        for reason, count in Counter(cluster.pin_reasons.values()).most_common():
            switch = next((f" (see --allow {name})" for name, lifts in SWITCHES.items() if reason in lifts), "")
            lines.append(f"{count} {singular(reason) if count == 1 else reason}{switch}")
        lines = [f"{head} {lines[0]}"] if len(lines) == 1 else [head, *(f"  {line}" for line in lines)]
    return [*lines, *cluster.notes]


def _verdict(planned: "SnapshotPlan", n_pms: int) -> str:
    """Return the line with what the plan achieves, and what is proven about it."""
    solver = f", found by {planned.document.found_by}" if planned.document.moves else ""
    return f"{_achievement(planned, n_pms)}; {_guarantee(planned)}{solver}; {planned.result.seconds:.2f} s."


def _achievement(planned: "SnapshotPlan", n_pms: int) -> str:
    """Return what the plan achieves, for broken rules and for its objective."""
    violations = planned.document.violations
    repaired = f"{sum(violation.repaired for violation in violations)} of {len(violations)} broken rules repaired; "
    return (repaired if violations else "") + _gain(planned, n_pms)


def _gain(planned: "SnapshotPlan", n_pms: int) -> str:
    document = planned.document
    count = f"{len(document.moves)} move{'' if len(document.moves) == 1 else 's'}"
    emptied = f"{len(document.emptied)} of {n_pms} machines emptied"

    if document.objective == "pending":
        placed = sum(pending.pm is not None for pending in document.pending)
        if document.room:
            return f"Room for {placed} of {len(document.room)} after {count}"
        return f"{placed} of {len(document.pending)} that wait can run after {count}"
    if document.drain:
        free = sum(not held for held in document.drain.values())
        return f"{free} of {len(document.drain)} machines to drain emptied by {count}"
    if planned.saved is not None and document.price:
        savings = document.price[0] - document.price[-1]
        return f"{emptied} by {count}: saves {savings:.2f} of {document.price[0]:.2f} an hour"

    if document.objective == "empty":
        n_empty = n_pms - len(np.unique(planned.cluster.bin_of))
        state = f"{n_empty} of {n_pms} machines are empty already" if n_empty else "all machines stay in use"
        change = emptied
    elif document.objective == "balance":
        before, after = (f"{max(value, 0.0) ** 0.5:.1%}" for value in (document.before, document.after))
        state = f"the standard deviation of the machines' use stays {before}"
        change = f"standard deviation of the machines' use {before} -> {after}"
    else:
        state = f"{document.objective} stays {round(document.before, 4) + 0.0:.4f}"  # no -0.0000
        change = f"{document.objective} {document.before:.4f} -> {document.after:.4f}"
        change = f"{emptied}: {change}" if document.emptied else change

    if document.moves:
        return f"{change} by {count}"
    return f"no move found: {state}" if document.violations else f"Nothing to be gained: {state}"


def _guarantee(planned: "SnapshotPlan") -> str:
    """Return what is proven about the plan, for the cluster's own rules."""
    document = planned.document
    found = planned.result
    is_drained = document.drain and not any(document.drain.values())
    if is_drained and all(move.from_pm in document.drain for move in document.moves):
        return "no fewer moves are possible"  # only those that have to leave move, each once
    if document.tightened or document.violations:  # repairs are greedy, so another plan may repair more
        return "no bound known"

    if planned.saved is not None and np.isfinite(planned.saved.gap):
        if planned.saved.gap >= PROVEN_GAP:
            measure = "price" if document.price else "capacity"
            return f"at most {planned.saved.gap:.1%} of the {measure} short of the best trade against disruption"
        if document.price:
            return "proven to be the best trade against disruption"
        return "proven optimal with machines weighed by size"
    if found.proven:
        fewest = found.solution.optimal or not document.moves
        return "proven optimal" if fewest else "proven that no plan gains more, but fewer moves may do"
    if document.objective != "pending" and 0 <= document.after - found.bound < abs(document.after):
        return f"at most {document.after - found.bound:.4f} above the optimum"  # a looser bound is not informative
    return "no bound known"


def _pretrained(problem: Any) -> Mapping[str, Any]:
    from allocenv.agents.pretrained.solvers import pretrained_solvers

    return pretrained_solvers(problem)


def generate_command(
    out: Annotated[Path, typer.Option(help="Output file, in the ByteDance/VMR2L JSON schema.")],
    machines: Annotated[int, typer.Option(min=1, help="Number of physical machines.")] = 280,
    kind: Annotated[str, typer.Option(help="Type of cluster: calibrated, roomy or crowded.")] = "calibrated",
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Generate a synthetic cluster snapshot, calibrated to ByteDance's clusters."""
    from allocenv.problems.vm.instances import CALIBRATIONS, calibrated
    from allocenv.problems.vm.readers.bytedance import write_bytedance

    if kind not in CALIBRATIONS:
        raise ValueError(f"--kind: expected one of {', '.join(CALIBRATIONS)}, got {kind!r}.")
    cluster = calibrated(machines, np.random.default_rng(seed), CALIBRATIONS[kind])
    write_atomically(out, write_bytedance(cluster))
    typer.echo(f"Written: {out} ({cluster.n_pms} PMs, {cluster.n_vms} VMs)")
