"""Plans as documents: ordered moves with places, gains, reasons and waves.

All moves of a wave may run at once and finish in any order, and no disruption budget is exceeded. While a wave runs,
both the old and the new place of each VM count as occupied. A move may overtake an earlier one only if they share no
host, VM or anti-affinity group, so running the waves in sequence has the same effect as the plan.

The JSON document, version 1:

| field | content |
|---|---|
| `allocenv_plan` | 1, the version of this layout |
| `source`, `format` | the snapshot the plan was made for, and its format, such as `kubernetes` |
| `objective` | the minimised objective, such as `cpu:16` (see `Objective.parse`) |
| `bound` | lower bound of the objective for any plan with the same number of moves; null: unknown |
| `found_by` | the solver |
| `wave_cap`, `host_cap` | maximum number of concurrent moves per wave, and in and out of one host |
| `curve` | the objective after 0, 1, ..., n moves |
| `price` | the price an hour of machines with VMs after 0, 1, ..., n moves, if known |
| `moves` | the moves in order, each legal when its turn comes (below) |
| `emptied` | machines that hold VMs now and none after the plan |
| `pinned` | number of VMs that may not move, by reason; the reason is worded to follow "3 VMs" |
| `pending` | VMs that wait: `vm`, the `pm` that takes it after the moves (null: none), `reason`, and `takes` as below |
| `room` | sizes of VMs to make room for, such as `cpu:64+memory:256`; then only these are in `pending` with a machine |
| `avoid` | machines that were to receive no VMs |
| `drain` | machines that were to be emptied; for each, the VMs that stay there and why |
| `breaks` | preferences (soft rules) that hold now and not after the plan, with the VMs concerned |
| `violations` | rules that are broken now: `description`, `vms`, and whether the plan has them `repaired` |
| `tightened` | rules of the search that are stricter than the cluster's own; with any, there is no `bound` |
| `overcommit`, `allow` | the ratio (if inferred: by cluster) and the switches of `--allow` used in reading |
| `known` | all pods of each controller whose pods move, so that `plan vm --check` can recognise their successors |
| `checksum` | of the other fields, to detect damage; delete it if you edit the plan |

A move has `order` (from 1), `wave` (from 1; moves of a wave may run at once), `vm`, `from` and `to` (each with `pm`
and `cells`, the NUMA nodes or GPUs), `takes` (the VM's resources in millicores, MiB, milli-GPUs, others as counted),
`gain` (decrease of the objective) and `reason`. The CSV contains only the moves.
"""

import csv
import json
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from io import StringIO
from math import ceil
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from rich.box import SIMPLE_HEAD
from rich.table import Table
from rich.text import Text

from allocenv.core import LongArray
from allocenv.core.resource_state import room_mask
from allocenv.problems.vm.cluster import Cluster, Overcommit
from allocenv.problems.vm.objective import PLACEHOLDER_RESOURCE, Rules, chunks_of, resource_of, term_rows
from allocenv.problems.vm.pending import is_placeholder
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.plan.violations import Violation
from allocenv.problems.vm.text import cells_text
from allocenv.problems.vm.units import amount_text, in_mib
from allocenv.utils.checksums import with_checksum
from allocenv.utils.errors import one_line
from allocenv.utils.io import write_atomically

VERSION = 1
MAX_TEXT = 4000  # characters of a source or a reason
WAVE_CAP, HOST_CAP = 5, 2  # KubeVirt's defaults: migrations at a time in the cluster, and out of a node
EXTRAS = ("curve.csv", "before_after.png")  # files beside those of the plan
EXPORTS = ("kubectl", "koordinator", "virtctl", "openstack", "proxmox")  # styles of commands: see `export.py`
CSV_COLUMNS = (
    "order", "wave", "vm", "takes", "from_pm", "from_cells", "to_pm", "to_cells", "gain", "reason",
)  # fmt: skip
HAS_TO_LEAVE = "has to leave "  # reason of moves from machines to drain; the machine follows
REPAIRS = "repairs "  # reason of moves that mend a broken rule; the rule follows
Transfer = tuple[int, int, int]  # vm, pm, variant
Moves = list[Transfer]


@dataclass(frozen=True)
class Move:
    """One migration."""

    order: int  # from 1
    vm: str
    from_pm: str
    from_cells: tuple[int, ...]
    to_pm: str
    to_cells: tuple[int, ...]
    takes: Mapping[str, int]  # over all its cells: millicores, MiB, milli-GPUs, others as counted
    gain: float  # decrease of the objective
    reason: str
    wave: int  # from 1


@dataclass(frozen=True)
class Pending:
    """A waiting VM, and the machine that takes it after the moves."""

    vm: str
    pm: str | None
    reason: str
    takes: Mapping[str, int] = field(default_factory=dict)  # like that of a move; empty without a machine


@dataclass(frozen=True)
class Plan:
    """Ordered moves, each legal when its turn comes, and their effect on the objective. See the table above."""

    source: str
    objective: str
    curve: tuple[float, ...]
    moves: tuple[Move, ...]
    bound: float = -np.inf
    found_by: str = ""
    wave_cap: int = WAVE_CAP
    host_cap: int = HOST_CAP
    emptied: tuple[str, ...] = ()
    pinned: Mapping[str, int] = field(default_factory=dict)
    pending: tuple[Pending, ...] = ()
    drain: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    breaks: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    known: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    price: tuple[float, ...] = ()
    overcommit: Overcommit = None  # the ratio with which hosts were read, if any
    allow: tuple[str, ...] = ()  # the switches with which the snapshot was read
    format: str = ""  # of the snapshot
    room: tuple[str, ...] = ()  # sizes of VMs to make room for
    avoid: tuple[str, ...] = ()  # machines that were to receive no VMs
    violations: tuple[Violation, ...] = ()
    tightened: tuple[str, ...] = ()

    @property
    def before(self) -> float:
        return self.curve[0]

    @property
    def after(self) -> float:
        return self.curve[-1]


def takes_of(cluster: Cluster, vm: int) -> dict[str, int]:
    """Return a VM's total demand over all its cells: millicores, MiB, milli-GPUs, others as counted."""
    shape = cluster.shape_of[vm]
    c = len(cluster.cell_resources)
    amounts = cluster.shape_demand[shape].astype(np.int64)
    amounts[:c] *= cluster.shape_nodes[shape]
    names = cluster.cell_resources + cluster.host_resources
    known = (
        in_mib(*one) for one in zip(names, amounts.tolist(), strict=True) if not one[0].startswith(PLACEHOLDER_RESOURCE)
    )
    return {name: ceil(amount) for name, amount in known if amount}  # exact amounts come last


def takes_text(takes: Mapping[str, int]) -> str:
    """Format a demand as `4 cores, 8 GiB memory`."""
    return ", ".join(amount_text(name, amount) for name, amount in takes.items())


# --- Files ---


def write_plan(plan: Plan, folder: Path) -> list[Path]:
    """Write the plan as `plan.json` and `plan.csv`, and return their paths. What else a former plan left is removed."""
    for former in (*EXTRAS, *(f"commands.{style}.txt" for style in EXPORTS)):
        (folder / former).unlink(missing_ok=True)
    files = {folder / "plan.json": plan_json(plan), folder / "plan.csv": plan_csv(plan)}
    for name, text in files.items():
        write_atomically(name, text)
    return list(files)


def plan_json(plan: Plan) -> str:
    """Return the text of the plan's JSON document."""
    document = {"allocenv_plan": VERSION, **asdict(plan), "source": one_line(plan.source, MAX_TEXT)}
    document["bound"] = plan.bound if np.isfinite(plan.bound) else None
    for move in document["moves"]:
        for end in ("from", "to"):
            move[end] = {"pm": move.pop(f"{end}_pm"), "cells": move.pop(f"{end}_cells")}
    return json.dumps(with_checksum(document), indent=1) + "\n"


def plan_csv(plan: Plan) -> str:
    """Return the moves as CSV text."""
    out = StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(CSV_COLUMNS)
    for move in plan.moves:
        takes, gain = takes_text(move.takes), f"{move.gain:.9g}"
        place = (move.from_pm, cells_text(move.from_cells), move.to_pm, cells_text(move.to_cells))
        writer.writerow((move.order, move.wave, move.vm, takes, *place, gain, move.reason))
    return out.getvalue()


# --- Waves ---


def waves_of(
    cluster: Cluster, rules: Rules, steps: Sequence[Transfer], wave_cap: int = WAVE_CAP, host_cap: int = HOST_CAP
) -> list[int]:
    """Return the wave of each step, from 1.

    A wave has at most `wave_cap` steps, and at most `host_cap` of them in and out of one host. The steps must be legal
    in sequence, which guarantees at least one step per wave.
    """
    if wave_cap < 1 or host_cap < 1:
        raise ValueError(f"Expected caps of at least 1, got {wave_cap} a wave and {host_cap} a host.")
    now = Placement(cluster, rules)
    wave_of = [0] * len(steps)
    waiting = list(range(len(steps)))
    wave = 0
    while waiting:
        wave += 1
        filling = _Wave(now, host_cap)
        for i in waiting:
            if filling.admits(steps[i]):
                wave_of[i] = wave
            if filling.size == wave_cap:
                break
        for i in waiting:
            if wave_of[i]:
                now.move(*steps[i])
        waiting = [i for i in waiting if not wave_of[i]]
    return wave_of


class _Wave:
    """One wave: the steps it has admitted, and the hosts, VMs and groups of postponed steps."""

    def __init__(self, now: Placement, host_cap: int) -> None:
        self.now = now
        self.host_cap = host_cap
        self.size = 0
        self.alone = False  # no step may join the first one
        self.free = now.free.copy()
        self.moving: set[int] = set()
        self.at_host: Counter[int] = Counter()
        self.coming: Counter[tuple[int, int]] = Counter()  # (group, domain) -> arriving members
        self.evicted: Counter[str] = Counter()  # budget -> VMs being moved
        self.waiting: set[tuple[str, int]] = set()  # hosts, VMs and groups of postponed steps

    def admits(self, step: Transfer) -> bool:
        """Add the step to the wave if possible; otherwise block later steps that share a host, VM or group with it."""
        vm, pm, variant = step
        source = int(self.now.bin_of[vm])
        groups = self.now.groups(vm)
        touches = {("vm", vm), ("pm", pm), ("pm", source), *(("group", group) for group in groups)}
        cluster = self.now.cluster
        spreads = {("spread", id(rule)) for rule in cluster.spreads_of.get(vm, ())}
        touches |= spreads
        budget = cluster.budget_of.get(cluster.vm_ids[vm], "")
        allowed = not budget or self.evicted[budget] < cluster.budget_limits[budget]
        joins = allowed and not self.alone and not touches & self.waiting and self._has_room(step, source)
        if not joins and (self.size or self.waiting):
            self.waiting |= touches
            return False
        # The first step is always legal alone, even if it changes nodes on a host without room for the VM twice.
        self.alone = not joins
        self.waiting |= spreads  # whether a spread allows a move depends on the moves before it
        self.size += 1
        self.evicted[budget] += 1
        self.moving.add(vm)
        self.at_host.update({source, pm})
        self.free[:, pm] -= self.now.demand(vm, variant)
        self.coming.update((group, self.now.domain(group, pm)) for group in groups)
        return True

    def _has_room(self, step: Transfer, source: int) -> bool:
        """Return whether the step is legal while every VM of the wave occupies both its places."""
        vm, pm, variant = step
        if vm in self.moving or any(self.at_host[host] >= self.host_cap for host in (source, pm)):
            return False
        need = self.now.demand(vm, variant)
        if not room_mask(need, self.free[:, [pm]]).all():
            return False
        return all(
            int(self.now.other_members(group, vm)[pm]) + self.coming[group, self.now.domain(group, pm)]
            < self.now.cluster.group_limit[group]
            for group in self.now.groups(vm)
        )


# --- Gains and reasons ---

WHOLE = -1  # in place of a cell: the machine as a whole


class Change(NamedTuple):
    """Number of chunks of a term that fit on a cell or machine, before and after a move."""

    term: int
    pm: int
    cell: int  # or WHOLE
    chunks: tuple[int, int]
    free: tuple[int, int]


@dataclass(frozen=True)
class Step:
    """One move that has been carried out, and its effects."""

    vm: int
    source: int
    cells: tuple[int, ...]  # cells it left
    pm: int
    variant: int
    gain: float
    changes: tuple[Change, ...]
    empties: bool
    needed: LongArray  # [K*C + P]  demand on the destination
    left: LongArray  # [K*C + P]  amount freed at the source
    room: LongArray  # [K*C + P]  free at the destination before the move

    @property
    def wins(self) -> list[Change]:
        """The changes that add chunks, highest-weighted term first."""
        return [change for change in self.changes if change.chunks[1] > change.chunks[0]]


def carry_out(now: Placement, vm: int, pm: int, variant: int) -> Step:
    """Make the move and record its effects. The caller must have checked `obstacle`."""
    source = int(now.bin_of[vm])
    cells, left = now.cells(vm), now.demand(vm, int(now.variant_of[vm]))
    room = now.free[:, pm].copy()
    hosts = [source] if source == pm else [source, pm]
    before, objective = now.free[:, hosts].copy(), now.objective()
    now.move(vm, pm, variant)
    return Step(
        vm=vm,
        source=source,
        cells=cells,
        pm=pm,
        variant=variant,
        gain=objective - now.objective(),
        changes=tuple(_changes(now, hosts, before)),
        empties=source != pm and now.n_held[source] == 0,
        needed=now.demand(vm, variant),
        left=left,
        room=room,
    )


def reasons_of(
    cluster: Cluster,
    rules: Rules,
    steps: Sequence[Step],
    drain: Collection[str] = (),
    repairs: Mapping[int, str] | None = None,
) -> list[str]:
    """Return one sentence for each step. All VMs have to leave the machines to `drain`; `repairs`: VM -> reason."""
    later: dict[tuple[Any, ...], list[int]] = defaultdict(list)  # what happens where -> the steps, in order
    for i, step in enumerate(steps):
        for win in step.wins:
            later["wins", win.pm, win.cell].append(i)
        later["comes", step.pm].append(i)
        if step.empties:
            later["empties", step.source].append(i)
    found = []
    for i, step in enumerate(steps):
        source, disk = cluster.pm_ids[step.source], cluster.disks.get(cluster.vm_ids[step.vm])
        why = HAS_TO_LEAVE + source if source in drain else _reason(cluster, rules, steps, i, later)
        why = (repairs or {}).get(step.vm, why)
        found.append(why + (f"; may copy {disk} GiB of disks" if disk else ""))
    return found


def _changes(now: Placement, hosts: list[int], before: LongArray) -> list[Change]:
    rules, after = now.rules, now.free[:, hosts]
    out = []
    for t, chunk in enumerate(rules.term_chunk):
        if now.coefficients.chunk[t] == 0:  # observed, but no part of the objective
            continue
        rows = term_rows(rules, t)
        for h, pm in enumerate(hosts):
            if not now.cluster.active[pm]:
                continue
            if rules.term_nodes[t] == 1:
                spots = [(cell, int(before[r, h]), int(after[r, h])) for cell, r in enumerate(rows)]
                found = [Change(t, pm, k, (b // int(chunk), a // int(chunk)), (b, a)) for k, b, a in spots]
            else:
                counts = [int(chunks_of(rules, free[:, [h]])[t, 0]) for free in (before, after)]
                totals = [int(free[rows, h].sum()) for free in (before, after)]
                found = [Change(t, pm, WHOLE, (counts[0], counts[1]), (totals[0], totals[1]))]
            out += [change for change in found if change.chunks[0] != change.chunks[1]]
    return out


def _reason(
    cluster: Cluster, rules: Rules, steps: Sequence[Step], i: int, later: Mapping[tuple[Any, ...], list[int]]
) -> str:
    step = steps[i]
    source = cluster.pm_ids[step.source]
    if step.empties and rules.empty_weight and cluster.active[step.source]:
        return f"empties {source}"
    if step.wins and step.gain > 0:
        return _won(cluster, rules, step)
    for j in _after(i, [j for k in (*step.cells, WHOLE) for j in later["wins", step.source, k]]):
        win = next(win for win in steps[j].wins if win.pm == step.source)
        return f"a step towards {_chunk(cluster, rules, win)} (move {j + 1})"
    for j in _after(i, later["empties", step.source] if rules.empty_weight else []):
        return f"helps to empty {source} (move {j + 1})"
    for j in _after(i, later["comes", step.source]):
        if not room_mask(steps[j].needed, (steps[j].room - step.left)[:, None]).all():
            waits = is_placeholder(cluster, steps[j].source)
            return f"makes room on {source} for {cluster.vm_ids[steps[j].vm]}{'' if waits else f' (move {j + 1})'}"
    for j in _after(i, later["comes", step.source]):
        if is_placeholder(cluster, steps[j].source):
            return f"lets {cluster.vm_ids[steps[j].vm]} run on {source}"
    if step.wins:
        return _won(cluster, rules, step)
    if rules.load_weight and step.gain > 0:
        return f"evens out the load of {source} and {cluster.pm_ids[step.pm]}"
    if step.empties:
        return f"empties {source}"
    return "changes nothing that the objective counts"


def _after(i: int, found: list[int]) -> list[int]:
    return sorted(j for j in found if j > i)


def _won(cluster: Cluster, rules: Rules, step: Step) -> str:
    win, *more = step.wins
    text = f"completes {_chunk(cluster, rules, win)} ({_span(cluster, rules, win)})"
    others = sum(change.chunks[1] - change.chunks[0] for change in more)
    lost = sum(c.chunks[0] - c.chunks[1] for c in step.changes if c.chunks[1] < c.chunks[0])
    if others:
        text += f" and {others} more chunk{'' if others == 1 else 's'}"
    return text + (f", gives up {lost} elsewhere" if lost else "")


def _chunk(cluster: Cluster, rules: Rules, win: Change) -> str:
    """Format the gained chunks, such as `a free 16-core chunk on pm_12 node 0`."""
    name = resource_of(cluster, rules, win.term)
    whole = int(rules.term_chunk[win.term]) * max(int(rules.term_nodes[win.term]), 1)
    amount, _, unit = amount_text(name, whole).partition(" ")
    size = f"{amount}-core" if name == "cpu" else f"{amount}-GiB memory" if name == "memory" else f"{amount}-{unit}"
    count = win.chunks[1] - win.chunks[0]
    what = f"a free {size} chunk" if count == 1 else f"{count} free {size} chunks"
    where = cluster.pm_ids[win.pm]
    if win.cell != WHOLE and cluster.n_cells > 1:
        where += f" {cluster.cell_word} {win.cell}"
    elif rules.term_nodes[win.term] == 2:
        where = f"two {cluster.cell_word}s of {where}"
    return f"{what} on {where}"


def _span(cluster: Cluster, rules: Rules, win: Change) -> str:
    """Format the free amounts, such as `14 -> 16 free`."""
    name = resource_of(cluster, rules, win.term)
    before, after = (amount_text(name, amount).partition(" ")[0] for amount in win.free)
    return f"{before} -> {after} free"


def replayed(cluster: Cluster, rules: Rules, steps: Sequence[Transfer]) -> Placement | None:
    """Return the placement after the steps, or None if one of them is not legal."""
    now = Placement(cluster, rules)
    for step in steps:
        if now.obstacle(*step) is not None:
            return None
        now.move(*step)
    return now


# --- In the terminal ---

FALLS_SHORT = 3  # exit status
MOST_ROWS = 40  # per table
_UUID = re.compile(r" \([0-9a-f-]{36}\)")  # of OpenStack's servers: the files have it, a terminal no room for it


def without_uuid(text: str) -> str:
    """Return the text without the ids that follow the names of OpenStack's servers."""
    return _UUID.sub("", text)


def violation_lines(plan: Plan) -> list[str]:
    """Return the lines above a plan that list the rules which are broken now, first those that stay so."""
    lines = [
        f"  {without_uuid(violation.description)}: {'repaired by the plan' if violation.repaired else 'NOT repaired'}"
        for violation in sorted(plan.violations, key=lambda violation: violation.repaired)
    ]
    if len(lines) > MOST_ROWS:
        lines[MOST_ROWS:] = [f"  and {len(lines) - MOST_ROWS} more: see plan.json"]
    return ["Rules that are broken now:", *lines] if lines else []


def plan_table(plan: Plan, most: int = MOST_ROWS) -> Table:
    """Return a table of the first moves, for a terminal of 100 columns."""
    reasons = [move.reason.removeprefix(f"{HAS_TO_LEAVE}{move.from_pm}").removeprefix("; ") for move in plan.moves]
    table = Table(box=SIMPLE_HEAD, pad_edge=False)
    for name in ("move", "wave"):
        table.add_column(name, justify="right")
    for name in ("VM", "from", "to", "why")[: 4 if any(reasons) else 3]:
        table.add_column(name, overflow="fold")
    domains = {name.partition(".")[2] for move in plan.moves for name in (move.from_pm, move.to_pm)}
    domain = re.compile(rf"\.{re.escape(domains.pop())}\b" if len(domains) == 1 and all(domains) else "$^")
    # Omit cells if every machine has only one, as Kubernetes nodes do.
    has_cells = any(cells not in ((), (0,)) for move in plan.moves for cells in (move.from_cells, move.to_cells))
    for move, why in zip(plan.moves[:most], reasons, strict=False):
        source, target = (cells_text(c) if has_cells else "" for c in (move.from_cells, move.to_cells))
        places = f"{move.from_pm} {source}".strip(), f"{move.to_pm} {target}".strip()
        texts = (
            without_uuid(move.vm),
            *(domain.sub("", text) for text in (*places, *([why] if any(reasons) else []))),
        )
        table.add_row(str(move.order), str(move.wave), *map(Text, texts))  # names are not markup
    if len(plan.moves) > most:
        table.caption = f"and {len(plan.moves) - most} more: see plan.csv"
    return table


def remarks(plan: Plan) -> list[str]:
    """Return the lines below the moves: VMs that wait or hold a machine that is to be emptied, preferences broken."""
    lines = [f"{one.vm}: {'' if one.pm or plan.room else 'waits: '}{one.reason}" for one in plan.pending]
    lines += [f"{pm} keeps {without_uuid(vm)}: it {why}" for pm, held in plan.drain.items() for vm, why in held.items()]
    if len(lines) > MOST_ROWS:
        lines[MOST_ROWS:] = [f"and {len(lines) - MOST_ROWS} more: see plan.json"]
    for rule, vms in plan.breaks.items():
        some = ", ".join(without_uuid(vm) for vm in vms[:3]) + (f" and {len(vms) - 3} more" if len(vms) > 3 else "")
        lines.append(f"Breaks a preference that holds now, {rule}: {some}")
    return lines
