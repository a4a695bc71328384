"""Reading of plans, and their replay on a newer snapshot, which skips moves that are no longer valid."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from os.path import isdir
from pathlib import Path
from typing import NamedTuple

import numpy as np

from allocenv.problems.vm.cluster import INT_MAX, Cluster, Overcommit
from allocenv.problems.vm.objective import PLACEHOLDER_RESOURCE, Objective, Rules, compile_rules
from allocenv.problems.vm.pending import is_placeholder, place_waiting_last
from allocenv.problems.vm.placement import (
    ALREADY_THERE,
    HOST_DISABLED,
    LEGAL,
    NOT_MOVABLE,
    NOT_PERMITTED,
    Obstacle,
    Placement,
)
from allocenv.problems.vm.plan.drain import held_on
from allocenv.problems.vm.plan.export import expect_style, export_commands
from allocenv.problems.vm.plan.planner import make_plan, plan_snapshot, without_useless
from allocenv.problems.vm.plan.repair import with_real_limits
from allocenv.problems.vm.plan.steps import (
    FALLS_SHORT,
    MAX_TEXT,
    REPAIRS,
    VERSION,
    Move,
    Pending,
    Plan,
    remarks,
    violation_lines,
    write_plan,
)
from allocenv.problems.vm.plan.violations import Violation, violations_of
from allocenv.problems.vm.readers import STILL_ENDING, SWITCHES, UNREADY, Field, read_json
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.scenarios import avoid_machines, close_machines, evacuate, prepare_for_objective, request_room
from allocenv.problems.vm.text import cells_text, singular
from allocenv.utils.checksums import read_verified
from allocenv.utils.console import report_console
from allocenv.utils.errors import InputError
from allocenv.utils.io import write_atomically

DONE = "done"
VM_GONE = "VM gone"
VM_ELSEWHERE = "VM elsewhere"
VM_CHANGED = "VM changed"
NOT_READY = "not ready"
HOST_GONE = "host gone"
NOT_NEEDED = "no longer needed"
REPAIR_SECONDS = 5.0  # time limit of the search for moves of VMs that the plan leaves on machines to drain


class Verdict(NamedTuple):
    """Result of checking one move of a plan."""

    move: Move  # as planned
    status: str  # LEGAL, or why it was skipped: a constant of this module or of `problem`
    detail: str  # human-readable sentence; empty if legal

    @property
    def legal(self) -> bool:
        return self.status == LEGAL

    @property
    def done(self) -> bool:
        """Return whether the move has already been made."""
        return self.status in (DONE, ALREADY_THERE)


def check_plan(plan: Plan, snapshot: Cluster, seconds: float = 0.0) -> tuple[list[Verdict], Plan]:
    """Replay the plan on a newer snapshot; return one verdict per move, and a plan of the moves that are left.

    With `seconds`, that plan also moves what else is on machines to drain, as far as a search of that time finds room.

    A move counts as done if its VM is at the planned place, or if a new pod of the same controller is there instead (an
    evicted pod comes back under a new name). A move is skipped if its VM is gone, is not at the planned source, or
    takes a different number of cells than planned; if the destination is gone or inactive; or if the move is illegal
    when its turn comes. It is no longer needed if its VM was deleted, or has left a machine that is to be emptied. The
    plan that is left also leaves out moves that do not help any more.

    Raises:
        InputError: the objective of the plan does not apply to this cluster.
    """
    snapshot = with_real_limits(snapshot)
    cluster, rules = _as_planned(plan, snapshot)
    place_of = _places(snapshot)
    successors = _successors(plan, snapshot, place_of)
    vm_index = {name: i for i, name in enumerate(cluster.vm_ids)}
    pm_index = {name: i for i, name in enumerate(cluster.pm_ids)}
    now = Placement(cluster, rules)
    verdicts, steps, waiting = [], [], []
    for i, move in enumerate(plan.moves):
        vm, pm = vm_index.get(move.vm), pm_index.get(move.to_pm)
        obstacle: Obstacle | None
        if place_of.get(move.vm) == "":
            obstacle = Obstacle(VM_ELSEWHERE, f"{move.vm} waits for a machine, the plan found it on {move.from_pm}")
        elif vm is None:
            successor = successors.get(move.vm, "")
            place = place_of.get(successor)
            obstacle = Obstacle(VM_GONE, f"{move.vm} is not in {cluster.source}")
            if place in [later.to_pm for later in plan.moves[i:] if later.vm == move.vm]:
                obstacle = Obstacle(DONE, f"{successor} is on {place} instead of {move.vm}")
            elif place is not None:
                where = f"is on {place}, not on {move.to_pm}" if place else "waits for a machine"
                obstacle = Obstacle(VM_GONE, f"{obstacle.detail}, and its successor {successor} {where}")
        elif pm is None:
            obstacle = Obstacle(HOST_GONE, f"{move.to_pm} is not in {cluster.source}")
        else:
            choices = cluster.variants[cluster.shape_nodes[cluster.shape_of[vm]]]
            variant = choices.index(move.to_cells) if move.to_cells in choices else -1
            obstacle = _moved_or_changed(now, move, vm, variant) or now.obstacle(vm, pm, variant)
            if obstacle is None:
                now.move(vm, pm, variant)
                steps.append((vm, pm, variant))
            elif obstacle.status == NOT_MOVABLE and move.vm in snapshot.pin_reasons:
                obstacle = Obstacle(NOT_MOVABLE, f"{obstacle.detail}: it {singular(snapshot.pin_reasons[move.vm])}")
            elif obstacle.status == NOT_PERMITTED and not snapshot.active[pm]:
                obstacle = Obstacle(HOST_DISABLED, f"{move.to_pm} takes no VMs now")
        if obstacle is not None and obstacle.status in (VM_GONE, VM_ELSEWHERE):
            now_on = place_of.get(successors.get(move.vm, move.vm))
            gone = now_on is None and not (snapshot.owner_of and not plan.drain)  # a pod may have an unknown successor
            if gone or (plan.drain and now_on and now_on not in (*plan.drain, move.from_pm)):
                obstacle = Obstacle(NOT_NEEDED, obstacle.detail)
        if obstacle is not None and obstacle.status in (DONE, ALREADY_THERE):
            if snapshot.pin_reasons.get(successors.get(move.vm, move.vm)) == UNREADY:
                obstacle = Obstacle(NOT_READY, obstacle.detail)
        elif obstacle is not None and plan.known and move.vm not in place_of and move.vm not in successors:
            obstacle = Obstacle(
                obstacle.status, f"{obstacle.detail}, nor is a successor: was it scaled down or replaced?"
            )
        verdicts.append(Verdict(move, *(obstacle or (LEGAL, ""))))
    for one in plan.pending:
        vm, pm = vm_index.get(one.vm, -1), pm_index.get(one.pm or "", -1)
        if vm < 0 or not is_placeholder(cluster, int(cluster.bin_of[vm])):
            continue  # it is running by now, or is gone
        ways = range(int(cluster.n_variants[cluster.shape_of[vm]])) if pm >= 0 else ()
        variant = next((way for way in ways if now.obstacle(vm, pm, way) is None), 0)
        obstacle = now.obstacle(vm, pm, variant) if pm >= 0 else Obstacle("", one.reason)
        if obstacle is None:
            now.move(vm, pm, variant)
            steps.append((vm, pm, variant))
        else:
            waiting.append(replace(one, pm=None, reason=obstacle.detail))
    # Leaving a machine that is to be emptied is useful in itself, and so is making room for those that leave.
    wanted = evacuate(cluster, plan.drain) if plan.drain else cluster
    # The objective sees neither repairs, nor that a large machine is emptied into a small one.
    legal = {vm_index[verdict.move.vm]: verdict.move for verdict in verdicts if verdict.legal}
    is_broken = bool(violations_of(now))
    repairs = {vm: move.reason for vm, move in legal.items() if is_broken and move.reason.startswith(REPAIRS)}
    emptied = {pm for pm in plan.emptied if rules.empty_weight and pm in pm_index and not now.n_held[pm_index[pm]]}
    needed = {*repairs, *(vm for vm, move in legal.items() if move.from_pm in emptied)}
    useful = without_useless(wanted, _rules(wanted, "pending") if plan.drain else rules, steps, needed)
    useful = place_waiting_last(wanted, useful)
    if seconds and plan.drain:
        useful += plan_snapshot(snapshot.after_moves(useful), seconds=seconds, drain_pms=[*plan.drain]).moves
    rest = make_plan(
        cluster, rules, plan.objective, useful,
        found_by=plan.found_by, wave_cap=plan.wave_cap, host_cap=plan.host_cap, drain=plan.drain, repairs=repairs,
    )  # fmt: skip
    why = "found no room elsewhere in time" if seconds else "is not moved by the plan"
    drain = held_on(cluster, plan.drain, useful, snapshot.active, why)
    return verdicts, replace(
        rest, pending=(*rest.pending, *waiting), drain=drain, allow=plan.allow, room=plan.room, avoid=plan.avoid
    )


def _as_planned(plan: Plan, snapshot: Cluster) -> tuple[Cluster, Rules]:
    """Return the snapshot as the plan sees it, and its objective there, which is empty if no VM waits any more."""
    try:
        cluster = (
            close_machines(snapshot, plan.drain) if plan.drain else prepare_for_objective(snapshot, plan.objective)
        )
        return cluster, _rules(cluster, plan.objective)
    except ValueError as error:
        raise InputError(snapshot.source, "objective of the plan", plan.objective, str(error)) from None


def _rules(cluster: Cluster, text: str) -> Rules:
    objective = Objective.parse(text)
    if objective.pending and not any(name.startswith(PLACEHOLDER_RESOURCE) for name in cluster.host_resources):
        objective = Objective(())
    return compile_rules(objective, cluster.n_cells, cluster.cell_resources, cluster.host_resources)


def _places(snapshot: Cluster) -> dict[str, str]:
    """Return the machine of each VM; empty: it waits for one."""
    pms = [snapshot.pm_ids[pm] for pm in snapshot.bin_of]
    return dict(zip(snapshot.vm_ids, pms, strict=True)) | {one.vm.id: "" for one in snapshot.waiting}


def _successors(plan: Plan, snapshot: Cluster, place_of: Mapping[str, str]) -> dict[str, str]:
    """Return a pod that the same controller has made since, for each VM of the plan that is gone.

    Which of its pods succeeds which is not recorded: those on planned targets are matched first.
    """
    owner_of = {vm: owner for owner, vms in plan.known.items() for vm in vms}
    new: dict[str, list[str]] = defaultdict(list)
    for pod, owner in snapshot.owner_of.items():
        if owner in plan.known and pod not in owner_of and pod in place_of:
            new[owner].append(pod)
    targets = {move.vm: move.to_pm for move in plan.moves if move.vm not in place_of}
    found: dict[str, str] = {}
    for on_target in (True, False):
        for vm, target in targets.items():
            pods = [] if vm in found else new[owner_of.get(vm, "")]
            if fitting := [pod for pod in pods if place_of[pod] == target or not on_target]:
                found[vm] = fitting[0]
                pods.remove(fitting[0])
    return found


def _moved_or_changed(now: Placement, move: Move, vm: int, variant: int) -> Obstacle | None:
    cluster = now.cluster
    if variant < 0:
        wanted = cells_text(move.to_cells) or "none"
        return Obstacle(VM_CHANGED, f"{move.vm} takes {len(now.cells(vm))} cells, the plan gives it {wanted}")
    here = cluster.pm_ids[now.bin_of[vm]], now.cells(vm)
    if here == (move.to_pm, move.to_cells):
        return Obstacle(ALREADY_THERE, f"{move.vm} is on {move.to_pm} already")
    if here != (move.from_pm, move.from_cells):
        place, planned = (
            f"{pm} {cells_text(cells) if cluster.n_cells > 1 else ''}".strip()
            for pm, cells in (here, (move.from_pm, move.from_cells))
        )
        return Obstacle(VM_ELSEWHERE, f"{move.vm} is on {place}, the plan found it on {planned}")
    return None


def run_check(
    plan_file: Path,
    input: Path,
    repair: Path | None,
    format: str | None,
    allow: tuple[str, ...],
    overcommit: float | None,
    export: str | None,
) -> int:
    """Replay a plan on a snapshot, print a report, and return the exit status.

    That is 1 if a move fails, 3 if the plan leaves VMs on a machine that it was to empty, otherwise 0. `repair` is
    where to write what is left of the plan, with moves for VMs that stay on machines to drain; `export` is a style of
    migration commands for it.
    """
    if export is not None and repair is None:
        raise ValueError("--export with --check: expected --repair beside it.")
    console = report_console()

    def say(line: str) -> None:
        console.print(line, markup=False, highlight=False, soft_wrap=True)

    document = read_plan(plan_file)
    document = replace(document, allow=tuple(dict.fromkeys((*document.allow, *allow))))
    ratio = overcommit or document.overcommit
    cluster = read_cluster(input, format, document.allow, overcommit=ratio, drain=document.drain)
    cluster = request_room(cluster, document.room) if document.room else cluster
    cluster = avoid_machines(cluster, document.avoid) if document.avoid else cluster
    if export is not None:
        expect_style(export, cluster.format)
    machines = {pm for move in document.moves for pm in (move.from_pm, move.to_pm)}.union(document.drain)
    if machines and machines.isdisjoint(cluster.pm_ids):
        some = ", ".join(sorted(machines)[:3])
        raise InputError(cluster.source, "machines", f"none of the plan's ({some}, ...)", "a snapshot of its cluster")
    verdicts, rest = check_plan(document, cluster)
    useful = {(move.vm, move.to_pm, move.to_cells) for move in rest.moves}
    verdicts = [
        Verdict(move, NOT_NEEDED, f"{move.vm} can stay on {move.from_pm}")
        if status == LEGAL and (move.vm, move.to_pm, move.to_cells) not in useful
        else Verdict(move, status, detail)
        for move, status, detail in verdicts
    ]
    done = [verdict for verdict in verdicts if verdict.done]
    needless = [verdict for verdict in verdicts if verdict.status == NOT_NEEDED]
    failed = [verdict for verdict in verdicts if not verdict.legal and verdict not in (*done, *needless)]
    for line in violation_lines(rest):
        say(line)
    for verdict in (*done, *needless, *failed):
        say(f"move {verdict.move.order}: {verdict.status}: {verdict.detail}")
    for verdict in verdicts if done else ():
        if verdict.legal:
            say(f"move {verdict.move.order}: still to be made: {verdict.move.vm} -> {verdict.move.to_pm}")
    legal = sum(verdict.legal for verdict in verdicts)
    made = f"{len(done)} done, " if done else ""
    made += f"{len(needless)} no longer needed, " if needless else ""
    holds = f"{made}{legal} of {legal + len(failed)} moves still hold"
    if done and not (legal or failed or rest.pending or document.drain):
        say(f"{made}no move is left.")
    elif document.objective == "pending":
        placed = sum(one.pm is not None for one in rest.pending)
        can_run = "have room" if document.room else "that wait can run"
        say(f"{holds}; with those {placed} of {len(rest.pending)} {can_run}.")
    elif document.drain:
        free = [name for name, held in rest.drain.items() if not held]
        absent = len(set(free).difference(cluster.pm_ids))
        unseen = f" ({absent} not in {cluster.source})" if absent else ""
        say(f"{holds}; with those {len(free)} of {len(rest.drain)} machines to drain are empty{unseen}.")
    else:
        say(f"{holds}; with those {document.objective} {rest.before:.4f} -> {rest.after:.4f}.")
    held = rest.drain or _held_on_emptied(document, rest, cluster)
    keeps, can_stay = any(held.values()), {verdict.move.vm for verdict in needless}
    held = {pm: {vm: why for vm, why in vms.items() if vm not in can_stay} for pm, vms in held.items()}
    told = remarks(replace(rest, drain=held, pending=rest.pending if document.room else ()))
    ending = [note for note in cluster.notes if note.startswith(STILL_ENDING)]
    for line in (*told, *ending):
        say(line)
    if repair is not None:
        if any(rest.drain.values()):
            kept = {move.vm for move in rest.moves}
            rest = check_plan(document, cluster, REPAIR_SECONDS)[1]
            for move in rest.moves:
                if move.vm not in kept:
                    say(f"move {move.order} of the repaired plan: {move.vm} -> {move.to_pm}")
            free = [name for name, held in rest.drain.items() if not held]
            for line in remarks(rest):
                if line not in told:
                    say(line)
            say(f"With the repaired plan {len(free)} of {len(rest.drain)} machines to drain are empty.")
        written = write_plan(rest, repair)
        if export is not None:
            written.append(written[0].with_name(f"commands.{export}.txt"))
            write_atomically(written[-1], export_commands(rest, export))
        say(f"Written: {', '.join(map(str, written))}")
    lacks = bool(document.room) and any(one.pm is None for one in rest.pending)
    return 1 if failed else FALLS_SHORT if keeps or lacks or ending else 0


def _held_on_emptied(plan: Plan, rest: Plan, snapshot: Cluster) -> dict[str, dict[str, str]]:
    """Return the VMs on machines that the plan empties for good, after the rest of it: machine -> VM -> why."""
    held: dict[str, dict[str, str]] = {name: {} for name in plan.emptied if Objective.parse(plan.objective).empty}
    planned = {move.vm for move in plan.moves}
    for vm, pm in (_places(snapshot) | {move.vm: move.to_pm for move in rest.moves}).items():
        if pm in held:
            held[pm][vm] = "cannot move as planned" if vm in planned else "is not moved by the plan"
    return held


# --- Reading ---


def read_plan(path: str | Path) -> Plan:
    """Read a plan from its JSON file or from the folder it was written to.

    Raises:
        InputError: the file is damaged or no plan of this version, or a field is missing or of the wrong type.
    """
    path = Path(path)
    document = read_json(path / "plan.json" if isdir(path) else path)
    document.get("allocenv_plan").whole(VERSION, VERSION)
    bound = document.find("bound")
    moves = [_move(found, i + 1) for i, found in enumerate(document.get("moves").each())]
    curve = document.get("curve")
    if len(curve.each()) != len(moves) + 1:
        raise InputError(curve.source, curve.name, f"{len(curve.value)} numbers", f"{len(moves) + 1}: moves + 1")
    plan = Plan(
        source=document.text("source", limit=MAX_TEXT),
        objective=_objective(document.get("objective")),
        curve=tuple(float(value.decimal(-1e9, 1e9)) for value in curve.each()),
        moves=tuple(moves),
        bound=-np.inf if bound is None else float(bound.decimal(-1e9, 1e9)),
        found_by=document.text("found_by", limit=MAX_TEXT),
        wave_cap=document.get("wave_cap").whole(1, INT_MAX),
        host_cap=document.get("host_cap").whole(1, INT_MAX),
        emptied=tuple(name.id() for name in document.each("emptied")),
        drain={pm: held.texts() for pm, held in document.members("drain").items()},
        breaks={rule: tuple(vm.id() for vm in vms.each()) for rule, vms in document.members("breaks").items()},
        pinned={reason: count.whole(0, INT_MAX) for reason, count in document.members("pinned").items()},
        pending=tuple(
            Pending(found.id("vm"), found.text("pm") or None, found.text("reason", limit=MAX_TEXT), _takes(found))
            for found in document.each("pending")
        ),
        known={name: tuple(vm.id() for vm in held.each()) for name, held in document.members("known").items()},
        price=tuple(float(price.decimal(0, 1e12)) for price in document.each("price")),
        overcommit=_overcommit(document.find("overcommit")),
        allow=tuple(_switch(name) for name in document.each("allow")),
        format=document.text("format"),
        room=tuple(size.id() for size in document.each("room")),
        avoid=tuple(name.id() for name in document.each("avoid")),
        violations=tuple(_violation(entry) for entry in document.each("violations")),
        tightened=tuple(rule.id() for rule in document.each("tightened")),
    )
    read_verified(document.source)  # last, since an error that names a field helps more
    return plan


def _overcommit(ratio: Field | None) -> Overcommit:
    if ratio is None:
        return None
    if isinstance(ratio.value, dict):
        return {cluster: float(value.decimal(1, INT_MAX)) for cluster, value in ratio.members().items()}
    return float(ratio.decimal(1, 1000))


def _violation(entry: Field) -> Violation:
    vms = tuple(vm.id() for vm in entry.each("vms"))
    return Violation(entry.text("description", limit=INT_MAX), vms, entry.flag("repaired"))


def _switch(found: Field) -> str:
    if (name := found.text()) not in SWITCHES:
        raise found.wrong(f"one of {', '.join(SWITCHES)}")
    return name


def _objective(found: Field) -> str:
    text = found.text()
    try:
        Objective.parse(text)
    except ValueError:
        raise found.wrong("an objective such as cpu:16") from None
    return text


def _move(found: Field, order: int) -> Move:
    found.get("order").whole(order, order)
    return Move(
        order=order,
        vm=found.id("vm"),
        from_pm=found.id("from", "pm"),
        from_cells=_cells(found.get("from", "cells")),
        to_pm=found.id("to", "pm"),
        to_cells=_cells(found.get("to", "cells")),
        takes=_takes(found),
        gain=float(found.get("gain").decimal(-1e9, 1e9)),
        reason=found.text("reason", limit=MAX_TEXT),
        wave=found.get("wave").whole(1, INT_MAX),
    )


def _takes(found: Field) -> dict[str, int]:
    return {name: amount.whole(0, 10**12) for name, amount in found.members("takes").items()}


def _cells(found: Field) -> tuple[int, ...]:
    cells = tuple(cell.whole(0, 1000) for cell in found.each())
    if len(set(cells)) < len(cells):
        raise found.wrong("different cells")
    return tuple(sorted(cells))
