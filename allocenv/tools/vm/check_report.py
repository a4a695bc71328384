"""`allocenv plan vm --check`: the report on a plan that is replayed on a newer snapshot."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from allocenv.problems.vm.cluster import Cluster
from allocenv.problems.vm.objective import Objective
from allocenv.problems.vm.readers.kubernetes.reader import TERMINATING_NOTE
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check import NOT_NEEDED, MoveCheck, check_plan, vm_locations
from allocenv.tools.vm.document import Plan
from allocenv.tools.vm.export import commands_file_name, export_commands, validate_style
from allocenv.tools.vm.files import read_plan, write_plan
from allocenv.tools.vm.phrases import vm_noun
from allocenv.tools.vm.report import EXIT_INCOMPLETE, EXIT_MOVE_FAILS, print_lines, remarks, violation_lines
from allocenv.tools.vm.scenarios import avoid_machines, request_room
from allocenv.utils.console import report_console
from allocenv.utils.errors import InputError, UserError
from allocenv.utils.io import write_atomically

REPLANNING_SECONDS = 5.0  # for the moves of VMs that the plan leaves on machines to drain
MAX_EXAMPLE_NAMES = 3  # machines named in an error message


def run_check(
    plan_file: Path,
    snapshot_path: Path,
    repair_folder: Path | None = None,
    format: str | None = None,
    allow: tuple[str, ...] = (),
    overcommit: float | None = None,
    export: str | None = None,
) -> int:
    """Replay a plan on a snapshot, print a report, and return the exit status.

    Args:
        plan_file: `plan.json` or its folder.
        snapshot_path: the newer snapshot. `format`, `allow` and `overcommit` are passed to `read_cluster`; the options
            that the plan was made with still apply.
        repair_folder: where to write the rest of the plan, with extra moves for VMs left on drained machines.
        export: the style of migration commands to write to `repair_folder`, if any.

    Returns:
        1 if a move fails; 3 if a machine to empty keeps VMs, or the requested room is not there; otherwise 0.
    """
    if export is not None and repair_folder is None:
        raise UserError("--export with --check: expected --repair beside it.")

    plan = read_plan(plan_file)
    plan = replace(plan, allow=tuple(dict.fromkeys((*plan.allow, *allow))))
    snapshot = _read_snapshot(plan, snapshot_path, format, overcommit)
    if export is not None:
        validate_style(export, snapshot.format)
    _validate_same_cluster(plan, snapshot)

    checks, remainder = check_plan(plan, snapshot)
    checks = _mark_unneeded(checks, remainder)
    stranded_vms = remainder.drain or _remaining_on_emptied(plan, remainder, snapshot)
    remark_lines = _remarks(remainder, checks, stranded_vms)
    terminating_notes = [note for note in snapshot.notes if note.startswith(TERMINATING_NOTE)]

    console = report_console()
    print_lines(console, violation_lines(remainder))
    print_lines(console, _move_lines(checks))
    print_lines(console, [_summary(plan, remainder, checks, snapshot), *remark_lines, *terminating_notes])

    if repair_folder is not None:
        has_stranded_vms = any(remainder.drain.values())
        if has_stranded_vms:
            _, extended_plan = check_plan(plan, snapshot, REPLANNING_SECONDS)
            print_lines(console, _extension_lines(remainder, extended_plan, remark_lines))
            remainder = extended_plan
        paths = _write_remainder(remainder, repair_folder, export)
        print_lines(console, [f"Written: {', '.join(str(path) for path in paths)}"])

    if any(_has_failed(check) for check in checks):
        return EXIT_MOVE_FAILS
    lacks_room = bool(plan.room) and remainder.n_placed < len(remainder.pending)
    has_occupied_machines = any(stranded_vms.values())
    has_terminating_pods = bool(terminating_notes)
    return EXIT_INCOMPLETE if has_occupied_machines or lacks_room or has_terminating_pods else 0


def _read_snapshot(plan: Plan, path: Path, format: str | None, overcommit: float | None) -> Cluster:
    """Read a snapshot with the options that the plan was made with."""
    snapshot = read_cluster(path, format, plan.allow, overcommit=overcommit or plan.overcommit, drain=plan.drain)
    if plan.room:
        snapshot = request_room(snapshot, plan.room)
    if plan.avoid:
        snapshot = avoid_machines(snapshot, plan.avoid)
    return snapshot


def _validate_same_cluster(plan: Plan, snapshot: Cluster) -> None:
    machines = set(plan.drain)
    for move in plan.moves:
        machines.update((move.from_pm, move.to_pm))

    if machines and machines.isdisjoint(snapshot.pm_ids):
        examples = ", ".join(sorted(machines)[:MAX_EXAMPLE_NAMES])
        raise InputError(
            snapshot.source, "machines", f"none of the plan's ({examples}, ...)", "a snapshot of its cluster"
        )


def _mark_unneeded(checks: Sequence[MoveCheck], remainder: Plan) -> list[MoveCheck]:
    """Return the checks, with NOT_NEEDED for the legal moves that the remaining plan has dropped."""
    useful_moves = {(move.vm, move.to_pm, move.to_cells) for move in remainder.moves}

    marked_checks = []
    for check in checks:
        move = check.move
        if check.legal and (move.vm, move.to_pm, move.to_cells) not in useful_moves:
            check = MoveCheck(move, NOT_NEEDED, f"{move.vm} can stay on {move.from_pm}")
        marked_checks.append(check)
    return marked_checks


def _has_failed(check: MoveCheck) -> bool:
    return not check.legal and not check.done and check.status != NOT_NEEDED


def _move_lines(checks: Sequence[MoveCheck]) -> Iterator[str]:
    done_checks = [check for check in checks if check.done]
    unneeded_checks = [check for check in checks if check.status == NOT_NEEDED]
    failed_checks = [check for check in checks if _has_failed(check)]
    for check in done_checks + unneeded_checks + failed_checks:
        yield f"move {check.move.order}: {check.status}: {check.detail}"

    # The outstanding moves are only worth listing once the plan has been started.
    if done_checks:
        for move in (check.move for check in checks if check.legal):
            yield f"move {move.order}: still to be made: {move.vm} -> {move.to_pm}"


def _summary(plan: Plan, remainder: Plan, checks: Sequence[MoveCheck], snapshot: Cluster) -> str:
    n_done = sum(check.done for check in checks)
    n_unneeded = sum(check.status == NOT_NEEDED for check in checks)
    n_legal = sum(check.legal for check in checks)
    n_open = len(checks) - n_done - n_unneeded

    counts = []
    if n_done:
        counts.append(f"{n_done} done")
    if n_unneeded:
        counts.append(f"{n_unneeded} no longer needed")

    if n_done and not (n_open or remainder.pending or plan.drain):
        return f"{', '.join(counts)}, no move is left."
    counts.append(f"{n_legal} of {n_open} moves still hold")
    return f"{', '.join(counts)}; with those {_outcome(plan, remainder, snapshot)}."


def _outcome(plan: Plan, remainder: Plan, snapshot: Cluster) -> str:
    """Return what the remaining moves achieve."""
    if plan.objective == "pending":
        placed_text = f"{remainder.n_placed} of {len(remainder.pending)}"
        return (
            f"{placed_text} have room" if plan.room else f"{placed_text} pending {vm_noun(snapshot)}s can be scheduled"
        )

    if plan.drain:
        text = f"{len(remainder.drained)} of {len(remainder.drain)} machines to drain are empty"
        n_absent = len(set(remainder.drained).difference(snapshot.pm_ids))
        return f"{text} ({n_absent} not in {snapshot.source})" if n_absent else text

    return f"{plan.objective} {remainder.before:.4f} -> {remainder.after:.4f}"


def _remaining_on_emptied(plan: Plan, remainder: Plan, snapshot: Cluster) -> dict[str, dict[str, str]]:
    """Return the VMs that end up on machines which the plan was to empty: machine -> VM -> reason."""
    aims_to_empty_machines = bool(Objective.parse(plan.objective).empty)
    if not aims_to_empty_machines:  # other objectives empty machines only by chance
        return {}

    planned_vms = {move.vm for move in plan.moves}
    final_locations = vm_locations(snapshot) | {move.vm: move.to_pm for move in remainder.moves}

    stranded_vms: dict[str, dict[str, str]] = {machine: {} for machine in plan.emptied}
    for vm, machine in final_locations.items():
        if machine in stranded_vms:
            stranded_vms[machine][vm] = "cannot move as planned" if vm in planned_vms else "is not moved by the plan"
    return stranded_vms


def _remarks(remainder: Plan, checks: Sequence[MoveCheck], stranded_vms: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Return the remarks on the remaining plan, skipping VMs that the move lines already cover."""
    explained_vms = {check.move.vm for check in checks if check.status == NOT_NEEDED}
    unexplained_vms = {}
    for machine, reasons in stranded_vms.items():
        unexplained_vms[machine] = {vm: reason for vm, reason in reasons.items() if vm not in explained_vms}
    return remarks(replace(remainder, drain=unexplained_vms, pending=remainder.pending if remainder.room else ()))


def _extension_lines(remainder: Plan, extended_plan: Plan, printed_remarks: Sequence[str]) -> Iterator[str]:
    """Generate lines describing the moves that replanning has added to a drain."""
    already_moved = {move.vm for move in remainder.moves}
    for move in extended_plan.moves:
        if move.vm not in already_moved:
            yield f"move {move.order} of the repaired plan: {move.vm} -> {move.to_pm}"

    yield from (line for line in remarks(extended_plan) if line not in printed_remarks)
    n_drained = len(extended_plan.drained)
    yield f"With the repaired plan {n_drained} of {len(extended_plan.drain)} machines to drain are empty."


def _write_remainder(remainder: Plan, folder: Path, export: str | None) -> list[Path]:
    paths = write_plan(remainder, folder)
    if export is not None:
        commands_path = folder / commands_file_name(export)
        write_atomically(commands_path, export_commands(remainder, export))
        paths.append(commands_path)
    return paths
