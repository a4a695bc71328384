"""`allocenv check vm`: the report on a plan that is replayed on a newer snapshot."""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import vm_noun
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.reward.objective import Objective
from allocenv.tools.vm.check.replay import NOT_NEEDED, MoveCheck, check_plan, vm_locations
from allocenv.tools.vm.output.export import commands_file_name, export_commands, validate_style
from allocenv.tools.vm.output.files import PLAN_FILES, read_plan, write_plan
from allocenv.tools.vm.output.report import remarks, violation_lines
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.plan.methods import pin_for_style
from allocenv.tools.vm.search.scenarios import avoid_machines, request_room
from allocenv.utils.display.console import written_lines
from allocenv.utils.errors import ArgumentError, InputError
from allocenv.utils.notes import Weight, with_weight
from allocenv.utils.options import repeated_option

REPLANNING_SECONDS = 5.0  # for the moves of VMs that the plan leaves on machines to drain
MAX_EXAMPLE_NAMES = 3  # machines named in an error message


@dataclass(frozen=True, repr=False)
class CheckReport:
    """The result of replaying a plan on a newer snapshot. Its `str()` is the report of `allocenv check vm`."""

    checks: Sequence[MoveCheck]  # one for each move of the plan
    remainder: Plan  # the moves that are still to be made
    is_complete: bool  # whether the moves that hold still empty their machines, make the room and start the gangs
    lines: Sequence[str]

    @property
    def has_failed_move(self) -> bool:
        """Whether a move that is neither done nor unnecessary has become illegal."""
        return any(_has_failed(check) for check in self.checks)

    def __str__(self) -> str:
        return "\n".join(self.lines)


def check_vm(
    plan: str | os.PathLike[str],
    input: str | os.PathLike[str],
    *,
    out: str | os.PathLike[str] | None = None,
    export: str | None = None,
    allow: str | Sequence[str] | None = None,
    overcommit: float | None = None,
    format: str | None = None,
) -> CheckReport:
    """Replay a plan on a snapshot, as `allocenv check vm` does. Nothing is printed.

    Args:
        plan: `plan.json` or its folder.
        input: the newer snapshot. The options that the plan was made with still apply.
        out: the folder for the rest of the plan, with extra moves for VMs left on drained machines.
        export: the style of migration commands to write to `out`, if any.
        allow: further kinds of VMs and pods that may move, such as `"jobs"`, as for `allocenv plan vm --allow`.
        overcommit: the most vCPUs per physical core; by default the plan's.
        format: the snapshot's format; by default it is detected.

    Raises:
        UserError: an option is invalid, or (InputError) a file is invalid or describes another cluster.
    """
    if out is not None:
        PLAN_FILES.validate_folder(Path(out), inputs=[input, plan, Path(plan, PLAN_FILES.main)])
    elif export is not None:
        raise ArgumentError("`export`: requires `out`, the folder for the repaired plan and its commands.")

    document = read_plan(Path(plan))
    document = replace(document, allow=tuple(dict.fromkeys((*document.allow, *repeated_option(allow)))))
    snapshot = _read_snapshot(document, Path(input), format, overcommit)
    if export is not None:
        validate_style(export, snapshot.format)
        snapshot = pin_for_style(snapshot, export)
    _validate_same_cluster(document, snapshot)

    checks, remainder = check_plan(document, snapshot)
    checks = _mark_unneeded(checks, remainder)
    stranded_vms = remainder.drain or _remaining_on_emptied(document, remainder, snapshot)
    remark_lines = _remarks(remainder, checks, stranded_vms)
    objections = with_weight(snapshot.notes, Weight.OBJECTION)  # such as pods that are still terminating

    lines = [*violation_lines(remainder), *_move_lines(checks)]
    lines += [_summary(document, remainder, checks, snapshot), *remark_lines, *map(str, objections)]

    if out is not None:
        if any(remainder.drain.values()):  # VMs are left on machines to drain
            _, extended_plan = check_plan(document, snapshot, REPLANNING_SECONDS)
            lines += _extension_lines(remainder, extended_plan, remark_lines)
            remainder = extended_plan
        lines += written_lines(_write_remainder(remainder, Path(out), export))

    lacks_room = bool(document.room) and remainder.n_placed < len(remainder.pending)
    has_lost_gang = any(entry.gang and entry.pm is None for entry in remainder.pending)
    is_complete = not (lacks_room or has_lost_gang or any(stranded_vms.values()) or objections)
    return CheckReport(checks, remainder, is_complete, lines)


def _read_snapshot(plan: Plan, path: Path, format: str | None, overcommit: float | None) -> Cluster:
    """Read a snapshot with the options that the plan was made with."""
    overcommit_used = overcommit or plan.overcommit
    snapshot = read_cluster(path, format, plan.allow, None, overcommit_used, plan.drain, plan.memory_reserve)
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

    pending = [entry for entry in remainder.pending if remainder.room or (entry.gang and entry.pm is None)]
    return remarks(replace(remainder, drain=unexplained_vms, pending=tuple(pending)))


def _extension_lines(remainder: Plan, extended_plan: Plan, printed_remarks: Sequence[str]) -> Iterator[str]:
    """Generate lines describing the moves that replanning has added to a drain."""
    earlier_moves = {(move.vm, move.from_pm, move.to_pm) for move in remainder.moves}
    for move in extended_plan.moves:
        if (move.vm, move.from_pm, move.to_pm) not in earlier_moves:
            yield f"move {move.order} of the repaired plan: {move.vm} -> {move.to_pm}"

    yield from (line for line in remarks(extended_plan) if line not in printed_remarks)
    n_drained = len(extended_plan.drained)
    yield f"With the repaired plan {n_drained} of {len(extended_plan.drain)} machines to drain are empty."


def _write_remainder(remainder: Plan, folder: Path, export: str | None) -> list[Path]:
    commands = {} if export is None else {commands_file_name(export): export_commands(remainder, export)}
    return write_plan(remainder, folder, commands)
