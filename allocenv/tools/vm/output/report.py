"""Terminal output for a plan: the table of moves, and the lines above and below it."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from rich.box import SIMPLE_HEAD
from rich.table import Table
from rich.text import Text

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import cells_text, singular, vm_noun
from allocenv.problems.vm.readers.pinning import ALLOW_SWITCHES
from allocenv.tools.vm.plan.document import DRAIN_PREFIX, Move, Plan
from allocenv.utils.display.spelling import short_list

MAX_ROWS = 40  # rows printed per table or list
MAX_MACHINE_NAMES = 5  # machines named in one line of advice
MAX_STOPPED_NAMES = 20  # for each machine; plan.json has all

_SERVER_UUID = re.compile(r" \([0-9a-f-]{36}\)")


def without_uuid(text: str) -> str:
    """Strip the UUIDs from OpenStack server names, which are too long for the terminal."""
    return _SERVER_UUID.sub("", text)


def violation_lines(plan: Plan) -> list[str]:
    """Return lines listing the rules that are broken now, unrepaired ones first."""
    if not plan.violations:
        return []

    lines = []
    for violation in sorted(plan.violations, key=lambda violation: violation.repaired):
        outcome = "repaired by the plan" if violation.repaired else "NOT repaired"
        lines.append(f"{without_uuid(violation.description)}: {outcome}")
    return ["Rules that are broken now:", *(f"  {line}" for line in _truncated(lines))]


def snapshot_lines(cluster: Cluster) -> list[str]:
    """Return the lines above every plan: how many VMs may not move, by reason, and what the file does not show."""
    notes = [str(note) for note in (*cluster.notes, *cluster.plan_notes)]
    if cluster.memory_reserve:
        notes.append(f"{reserve_text(cluster.memory_reserve)} is kept in reserve (see --memory-reserve).")
    if not cluster.pin_reasons:
        return notes

    n_movable = cluster.n_vms - len(cluster.pin_reasons)
    heading = f"{n_movable} of {cluster.n_vms} {vm_noun(cluster)}s may move:"
    counts = Counter(cluster.pin_reasons.values())
    reasons = [_describe_pinned(reason, count) for reason, count in counts.most_common()]

    if len(reasons) == 1:
        return [f"{heading} {reasons[0]}", *notes]
    return [heading, *(f"  {reason}" for reason in reasons), *notes]


def reserve_text(fraction: float) -> str:
    """Return a reserve of memory as in `5% of each host's memory`."""
    return f"{100 * fraction:g}% of each host's memory"


def closing_advice(plan: Plan, snapshot: Cluster, planned_cluster: Cluster) -> Iterator[str]:
    """Generate advice about machines that the operator should close to new VMs, or has closed already.

    Args:
        planned_cluster: the snapshot as the plan sees it, where closed machines are active if they may be emptied.
    """
    is_open = dict(zip(snapshot.pm_ids, snapshot.active.tolist(), strict=True))

    reserved_machines = _reserved_machines(plan)
    machines_to_close = [machine for machine in (*plan.drain, *sorted(reserved_machines)) if is_open[machine]]
    if machines_to_close:
        when = "until you create yours" if reserved_machines else "before you start"
        yield f"Close {', '.join(machines_to_close)} to new VMs {when}: see docs/tools/plan_vm.md."

    if not plan.drain:
        active_in_plan = zip(planned_cluster.pm_ids, planned_cluster.active, strict=True)
        closed_machines = [machine for machine, active in active_in_plan if active and not is_open[machine]]
        yield from _closed_machine_lines(plan, closed_machines)


def plan_table(plan: Plan, max_rows: int = MAX_ROWS) -> Table:
    """Return a table of the first moves, for a terminal of 100 columns."""
    has_reasons = any(_short_reason(move) for move in plan.moves)
    # Cells are omitted if every machine has only one, as Kubernetes nodes do.
    has_cells = any(_goes_beyond_first_cell(move) for move in plan.moves)
    domain = _common_domain(plan.moves)

    table = Table(box=SIMPLE_HEAD, pad_edge=False)
    table.add_column("move", justify="right")
    table.add_column("wave", justify="right")
    for heading in ("VM", "from", "to"):
        table.add_column(heading, overflow="fold")
    if has_reasons:
        table.add_column("why", overflow="fold")

    for move in plan.moves[:max_rows]:
        texts = _move_texts(move, has_cells=has_cells, has_reasons=has_reasons, domain=domain)
        table.add_row(str(move.order), str(move.wave), *(Text(text) for text in texts))  # names are not markup

    notes = []
    if len(plan.moves) > max_rows:
        notes.append(f"Showing the first {max_rows} of {len(plan.moves)} moves; plan.csv has all of them.")
    notes.append("Moves in the same wave can run at the same time.")
    if has_cells:
        notes.append("The numbers after a machine are its NUMA nodes or GPUs.")

    table.caption = " ".join(notes)
    table.caption_justify = "left"
    return table


def remarks(plan: Plan) -> list[str]:
    """Return the lines below the moves: pending VMs, VMs that stay on machines to drain, and broken preferences."""
    lines = []
    for entry in plan.pending:
        stays_pending = entry.pm is None and not plan.room
        lines.append(f"{entry.vm} stays pending: {entry.reason}" if stays_pending else f"{entry.vm}: {entry.reason}")
    for machine, reasons in plan.drain.items():
        lines += [f"{machine} keeps {without_uuid(vm)}: it {reason}" for vm, reason in reasons.items()]
    for machine, vms in plan.stopped.items():
        names = short_list(vms, max_names=MAX_STOPPED_NAMES)
        lines.append(f"{machine} keeps its powered-off VMs and templates, which plans do not move: {names}")
    lines = _truncated(lines)

    for rule, vms in plan.breaks.items():
        names = short_list([without_uuid(vm) for vm in vms], max_names=3)
        lines.append(f"Breaks a preference that holds now, {rule}: {names}")
    return lines


def _reserved_machines(plan: Plan) -> set[str]:
    """Return the machines on which the moves make the requested room, which other VMs could take.

    Targets of moves are left out, since they have to stay open.
    """
    if not plan.room or not plan.moves:
        return set()
    return {entry.pm for entry in plan.pending if entry.pm} - {move.to_pm for move in plan.moves}


def _closed_machine_lines(plan: Plan, closed_machines: Sequence[str]) -> Iterator[str]:
    """Generate lines about the machines that are already closed to new VMs."""
    occupied_machines = [machine for machine in closed_machines if machine not in plan.emptied]
    if occupied_machines:
        names = ", ".join(occupied_machines[:MAX_MACHINE_NAMES])
        yield f"Closed to new VMs, but not empty: {names}. --drain NAME empties a machine."

    for machine in closed_machines:
        if machine in plan.emptied:
            n_moves = sum(move.from_pm == machine for move in plan.moves)
            yield f"{machine} takes no new VMs already, but counts as emptied: {n_moves} of the moves are for that."


def _goes_beyond_first_cell(move: Move) -> bool:
    return any(cells not in ((), (0,)) for cells in (move.from_cells, move.to_cells))


def _move_texts(move: Move, *, has_cells: bool, has_reasons: bool, domain: str) -> list[str]:
    """Return the table's texts for a move (VM, source, target and reason), without the shared DNS `domain`."""
    texts = [move.from_pm, move.to_pm]
    if has_cells:
        texts = [_with_cells(move.from_pm, move.from_cells), _with_cells(move.to_pm, move.to_cells)]
    if has_reasons:
        texts.append(_short_reason(move))
    if domain:
        texts = [re.sub(rf"\.{re.escape(domain)}\b", "", text) for text in texts]
    return [without_uuid(move.vm), *texts]


def _truncated(lines: list[str]) -> list[str]:
    if len(lines) <= MAX_ROWS:
        return lines
    return [*lines[:MAX_ROWS], f"and {len(lines) - MAX_ROWS} more: see plan.json"]


def _describe_pinned(reason: str, count: int) -> str:
    text = f"{count} {singular(reason) if count == 1 else reason}"
    for switch, lifted_reasons in ALLOW_SWITCHES.items():
        if reason in lifted_reasons:
            return f"{text} (see --allow {switch})"
    return text


def _short_reason(move: Move) -> str:
    """Return a move's reason without the obvious "has to leave ..." prefix."""
    return move.reason.removeprefix(DRAIN_PREFIX + move.from_pm).removeprefix("; ")


def _with_cells(machine: str, cells: tuple[int, ...]) -> str:
    return f"{machine} {cells_text(cells)}".strip()


def _common_domain(moves: Sequence[Move]) -> str:
    """Return the DNS domain that all machines of the moves share; empty if there is none."""
    domains = {machine.partition(".")[2] for move in moves for machine in (move.from_pm, move.to_pm)}
    return domains.pop() if len(domains) == 1 else ""
