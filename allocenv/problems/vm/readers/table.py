"""Reader of a plain CSV format, for clusters without a reader of their own: `pms.csv` and `vms.csv`.

`pms.csv`, one line per machine:

| column | content |
|---|---|
| `id` | name |
| `cpu`, `memory_gib` | cores and GiB of the whole machine; fractions are allowed |
| `numa` | number of NUMA nodes, each with an equal part; default 1 |
| `rack` | rack, for `rack_group` |
| `status` | `ACTIVE` (default); `DOWN`: its VMs stay; any other: it takes no VMs, but may be emptied |
| `price` | price an hour; emptying machines then saves money (default: unknown) |
| `overcommit` | vCPUs that may be sold per core; default: `--overcommit`, or 1 |
| any other | an extended resource of the whole machine, such as `gpu` |

`vms.csv`, one line per VM:

| column | content |
|---|---|
| `id`, `pm` | name and machine; without one, the VM waits for a machine |
| `cpu`, `memory_gib` | of the whole VM, taken in equal parts from its NUMA nodes |
| `numa_nodes` | `0`, `1`, `0+1`, ...; empty: as few nodes as have room, the fullest first |
| `movable` | `true` (default) or `false` |
| `cost` | cost of one migration, at least 0; default 1 |
| `group`, `rack_group` | names, separated by `;`: VMs of one group share no host (no rack) |
| `may_run_on` | machine names, separated by `;`; empty: any |
| `type` | a name for equal VMs |
| any other | demand on the extended resource of that name |

Only `id`, `cpu`, `memory_gib` and `pm` are required. Empty cells mean the default (0 for extended resources).
Plans move no VMs to an oversold machine, and relieve it first.
"""

from collections import Counter, defaultdict
from dataclasses import replace
from decimal import Decimal
from itertools import combinations
from math import comb
from os.path import exists, isdir
from pathlib import Path

from allocenv.problems.vm.cluster import MAX_VARIANTS, PM, VM, Cluster, Group, Waiting
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.placement_rules import only_on
from allocenv.problems.vm.readers import Row, read_rows
from allocenv.problems.vm.readers.hosts import settle_oversold
from allocenv.problems.vm.units import UNITS
from allocenv.utils.errors import InputError

PM_COLUMNS = ("id", "cpu", "memory_gib", "numa", "rack", "status", "price", "overcommit")
VM_COLUMNS = (
    "id", "pm", "cpu", "memory_gib", "numa_nodes",
    "movable", "cost", "group", "rack_group", "may_run_on", "type",
)  # fmt: skip
REQUIRED_COLUMNS = ("id", "cpu", "memory_gib")  # of both files
MAX_NUMA = 64
_FLAGS = {"": True, "true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
_CELL = ("cpu", "memory_gib")


def read_table(path: str | Path, overcommit: float | None = None) -> Cluster:
    """Read a snapshot from the folder of both files, or from one of them in it.

    `overcommit` is the ratio of machines without one of their own.

    Raises:
        InputError: a missing or unknown column, an invalid cell (with file, line and column), a VM without `numa_nodes`
            that does not fit on its machine, or an inconsistency found by `build_cluster`.
    """
    folder = Path(path) if isdir(path) else Path(path).parent
    pms_path, vms_path = _one_of(folder, "pms"), _one_of(folder, "vms")
    header, pm_rows = read_rows(pms_path, REQUIRED_COLUMNS)
    extended = [name for name in header if name not in PM_COLUMNS]
    for name in extended:
        if name in (*VM_COLUMNS, "memory"):
            raise InputError(str(pms_path), "header", name, f"one of {', '.join(PM_COLUMNS)} or another name")
    pms = {row["id"]: _pm(row, extended, overcommit or 1.0) for row in pm_rows}
    if len(pms) < len(pm_rows):
        twice = Counter(row["id"] for row in pm_rows).most_common(1)[0][0]
        raise InputError(str(pms_path), "column id", twice, "a different id on each line")
    header, vm_rows = read_rows(vms_path, (*REQUIRED_COLUMNS, "pm"))
    for name in header:
        if name not in (*VM_COLUMNS, *extended):
            raise InputError(str(vms_path), "header", name, f"one of {', '.join((*VM_COLUMNS, *extended))}")
    down = {row["id"] for row in pm_rows if row["status"].upper() == "DOWN"}
    records = [
        replace(vm, movable=False, pin_reason="run on a machine that is down") if vm.pm in down else vm
        for vm in _vms([row for row in vm_rows if row["pm"]], extended, pms)
    ]
    machines, overloads = settle_oversold(list(pms.values()), records)
    cores = {row["id"]: row.get("cpu").scaled(1000, up=False) for row in pm_rows}
    waiting = [_waiting(row, extended, pms, cores) for row in vm_rows if not row["pm"]]
    cluster = build_with_waiting(str(folder), machines, records, _groups(vm_rows), {}, waiting)
    misplaced = [
        only_on("may_run_on", [vm.id], vm.may_run_on) for vm in records if vm.may_run_on and vm.pm not in vm.may_run_on
    ]
    return replace(
        cluster, overloads=tuple(overloads), hard_rules=tuple(misplaced), largest_vm=cores, overcommit=overcommit
    )


def recognises(path: Path, header: set[str]) -> bool:
    """Return whether this is one of the files, by its header, or a folder with both."""
    return header >= set(REQUIRED_COLUMNS) or all(exists(_one_of(path, name)) for name in ("pms", "vms"))


def _one_of(folder: Path, name: str) -> Path:
    packed = folder / f"{name}.csv.gz"
    return packed if exists(packed) else folder / f"{name}.csv"


def _pm(row: Row, extended: list[str], overcommit: float) -> PM:
    nodes = row.get("numa").whole(1, MAX_NUMA) if row["numa"] else 1
    cpu, memory = (row.get(name).scaled(unit, up=False) for name, unit in zip(_CELL, (1000, 1024), strict=True))
    cpu = int(cpu * (row.get("overcommit").decimal(1, 1000) if row["overcommit"] else Decimal(repr(overcommit))))
    return PM(
        id=row.id("id"),
        cells=({"cpu": cpu // nodes, "memory": memory // nodes},) * nodes,
        per_host={name: _extended(row, name, up=False) for name in extended},
        active=row["status"].upper() in ("", "ACTIVE"),
        rack=row["rack"],
        price=float(row.get("price").decimal(0, 10**6)) if row["price"] else 0.0,
    )


def _extended(row: Row, name: str, *, up: bool) -> int:
    return row.get(name).scaled(UNITS.get(name, 1), up=up) if row[name] else 0


def _vms(rows: list[Row], extended: list[str], pms: dict[str, PM]) -> list[VM]:
    """Return the VMs in file order. VMs without `numa_nodes` are placed after the others, largest first."""
    totals = [(row.get("cpu").scaled(1000, up=True), row.get("memory_gib").scaled(1024, up=True)) for row in rows]
    for row in rows:
        if row["pm"] not in pms:
            raise row.get("pm").wrong("the id of a machine in pms.csv")
    free = {name: [[cell["cpu"], cell["memory"]] for cell in pm.cells] for name, pm in pms.items()}
    cells: dict[int, tuple[int, ...]] = {}
    for i, row in enumerate(rows):
        if row["numa_nodes"]:
            cells[i] = _stated_nodes(row, pms[row["pm"]])
            _take(free[row["pm"]], cells[i], totals[i])
    for i in sorted(set(range(len(rows))) - cells.keys(), key=lambda i: totals[i], reverse=True):
        cells[i] = _chosen_nodes(rows[i], free[rows[i]["pm"]], totals[i], pms[rows[i]["pm"]])
        _take(free[rows[i]["pm"]], cells[i], totals[i])
    return [_vm(row, extended, cells[i], totals[i]) for i, row in enumerate(rows)]


def _waiting(row: Row, extended: list[str], pms: dict[str, PM], cores: dict[str, int]) -> Waiting:
    """Return a VM without a machine. It takes as many NUMA nodes as stated, or as few as can hold it."""
    total = row.get("cpu").scaled(1000, up=True), row.get("memory_gib").scaled(1024, up=True)
    nodes = 1 + row["numa_nodes"].count("+")
    for n in [nodes] if row["numa_nodes"] else range(1, MAX_NUMA + 1):
        cpu, memory = _part(total, n)
        fits = [
            name
            for name, pm in pms.items()
            if cores[name] >= total[0]  # vCPUs may share cores with those of other VMs, not of their own
            and sum(cell["cpu"] >= cpu and cell["memory"] >= memory for cell in pm.cells) >= n
        ]
        if fits:
            nodes = n
            break
    vm = _vm(row, extended, tuple(range(nodes)), total)
    may_run_on = frozenset(fits) if vm.may_run_on is None else vm.may_run_on.intersection(fits)
    reason = "" if may_run_on else "no machine that it may run on is large enough"
    return Waiting(replace(vm, may_run_on=may_run_on), reason=reason)


def _vm(row: Row, extended: list[str], cells: tuple[int, ...], total: tuple[int, int]) -> VM:
    if row["movable"].lower() not in _FLAGS:
        raise row.get("movable").wrong("true or false")
    if not any(total):
        raise row.get("cpu").wrong("more than 0 of cpu or memory_gib")
    permitted = _names(row, "may_run_on")
    cpu, memory = _part(total, len(cells))
    return VM(
        id=row.id("id"),
        pm=row["pm"],
        cells=cells,
        per_cell={"cpu": cpu, "memory": memory},
        per_host={name: _extended(row, name, up=True) for name in extended},
        movable=_FLAGS[row["movable"].lower()],
        cost=float(row.get("cost").decimal(0, 10**9)) if row["cost"] else 1.0,
        may_run_on=frozenset(permitted) if permitted else None,
        type=row["type"],
    )


def _stated_nodes(row: Row, pm: PM) -> tuple[int, ...]:
    parts = row["numa_nodes"].split("+")
    known = {str(k): k for k in range(len(pm.cells))}
    if len(set(parts)) < len(parts) or not known.keys() >= set(parts):
        raise row.get("numa_nodes").wrong(f"different nodes of {pm.id} from 0 to {len(known) - 1}, joined by +")
    return tuple(sorted(known[part] for part in parts))


def _chosen_nodes(row: Row, free: list[list[int]], total: tuple[int, int], pm: PM) -> tuple[int, ...]:
    """Choose as few nodes as have room for equal parts, preferring those with the least free CPU.

    On a full machine, choose as few nodes as could hold the VM alone, preferring those with the most free CPU.
    """
    for n in range(1, len(free) + 1):
        if comb(len(free), n) > MAX_VARIANTS:
            break
        cpu, memory = _part(total, n)
        fitting = [k for k, (cores, mib) in enumerate(free) if cores >= cpu and mib >= memory]
        if len(fitting) >= n:
            return min(combinations(fitting, n), key=lambda nodes: sum(free[k][0] for k in nodes))
    for n in range(1, len(free) + 1):
        cpu, memory = _part(total, n)
        if all(cell["cpu"] >= cpu and cell["memory"] >= memory for cell in pm.cells):
            return tuple(sorted(sorted(range(len(free)), key=lambda k: -free[k][0])[:n]))
    raise row.get("cpu").wrong(f"at most what its host {pm.id} has")


def _part(total: tuple[int, int], nodes: int) -> tuple[int, int]:
    return -(-total[0] // nodes), -(-total[1] // nodes)


def _take(free: list[list[int]], cells: tuple[int, ...], total: tuple[int, int]) -> None:
    cpu, memory = _part(total, len(cells))
    for k in cells:
        free[k][0] -= cpu
        free[k][1] -= memory


def _groups(rows: list[Row]) -> list[Group]:
    members: dict[tuple[str, str], list[str]] = defaultdict(list)
    for row in rows:
        for column, scope in (("group", "host"), ("rack_group", "rack")):
            for name in _names(row, column):
                members[scope, name].append(row["id"])
    return [Group(tuple(held), scope, id=name) for (scope, name), held in members.items()]


def _names(row: Row, column: str) -> list[str]:
    return [name.strip() for name in row[column].split(";") if name.strip()]
