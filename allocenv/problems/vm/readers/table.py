"""Reader for a plain CSV format, for systems without a dedicated reader: `pms.csv` and `vms.csv`.

`pms.csv`, one line per machine:

| column | content |
|---|---|
| `id` | name |
| `cpu`, `memory_gib` | cores and GiB of the whole machine; fractions are allowed |
| `numa` | number of NUMA nodes, all of equal size; default 1 |
| `rack` | rack, for `rack_group` |
| `status` | `ACTIVE` (default); `DOWN`: its VMs stay; any other: it takes no VMs, but may be emptied |
| `price` | hourly price; emptying machines then saves money; give it for all machines or none |
| `overcommit` | maximum vCPUs per core; default: `--overcommit`, or 1 |
| any other | an extended resource of the whole machine, such as `gpu` |

`vms.csv`, one line per VM:

| column | content |
|---|---|
| `id`, `pm` | name and machine; without a machine, the VM is pending |
| `cpu`, `memory_gib` | cores and GiB of the whole VM, split evenly across its NUMA nodes |
| `numa_nodes` | `0`, `1`, `0+1`, ...; empty: as few nodes as have room, the fullest first |
| `movable` | `true` (default) or `false` |
| `cost` | cost of one migration, at least 0; default 1 |
| `group`, `rack_group` | names, separated by `;`: VMs of one group share no host (no rack) |
| `may_run_on` | machine names, separated by `;`; empty: any |
| `type` | a label shared by identical VMs |
| any other | demand on the extended resource of that name |

Only `id`, `cpu`, `memory_gib` and `pm` are required. Empty cells mean the default (0 for extended resources).
Plans relieve overloaded machines first, and move no VMs to them.
"""

import unicodedata
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from functools import cache, partial
from itertools import combinations
from math import comb
from os.path import isdir
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.vm.cluster.cluster import INT_MAX, MAX_VARIANTS, PM, VM, Cluster, Group, Waiting
from allocenv.problems.vm.cluster.placement_rules import PlacementRule, only_on
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.readers.fields import CsvRow
from allocenv.problems.vm.readers.overcommit import MAX_RATIO, raise_overloaded_capacity
from allocenv.problems.vm.readers.parsing import read_rows
from allocenv.utils.errors import InputError
from allocenv.utils.files.columns import truth_value
from allocenv.utils.files.headers import is_among
from allocenv.utils.files.io import read_content

PM_COLUMNS = ("id", "cpu", "memory_gib", "numa", "rack", "status", "price", "overcommit")
VM_COLUMNS = (
    "id",
    "pm",
    "cpu",
    "memory_gib",
    "numa_nodes",
    "movable",
    "cost",
    "group",
    "rack_group",
    "may_run_on",
    "type",
)
REQUIRED_COLUMNS = ("id", "cpu", "memory_gib")  # in both files
TEXT_COLUMNS = ("id", "pm", "rack", "status", "numa_nodes", "group", "rack_group", "may_run_on", "type")

MAX_NUMA_NODES = 64
MAX_PRICE = 10**6
MAX_COST = 10**9
MAX_ROUNDING = 0.005  # the share by which rounding may change the total of a resource

_SCOPE_BY_COLUMN = {"group": "host", "rack_group": "rack"}


class _Size(NamedTuple):
    """The CPU and memory of a VM or machine."""

    cpu: int  # millicores
    memory: int  # MiB

    def per_node(self, n_nodes: int) -> _Size:
        """Return one of `n_nodes` equal parts, rounded up."""
        return _Size(-(-self.cpu // n_nodes), -(-self.memory // n_nodes))

    def fits_in(self, cell: Mapping[str, int]) -> bool:
        return self.cpu <= cell["cpu"] and self.memory <= cell["memory"]


def read_table(path: str | Path, overcommit: float | None = None) -> Cluster:
    """Read a snapshot from two CSV files.

    Args:
        path: the folder with both files, or either file.
        overcommit: the vCPUs per core for machines with an empty `overcommit` column.

    Raises:
        InputError: a file of another name, a missing or unknown column, an invalid cell (with file, line and column),
            a VM without `numa_nodes` that does not fit on its machine, or a fault found by `build_cluster`.
    """
    folder = Path(path) if isdir(path) else Path(path).parent
    pm_path, vm_path = _table_path(Path(path), "pms"), _table_path(Path(path), "vms")
    if not isdir(path) and Path(path) not in (pm_path, vm_path):
        reason = "a snapshot is read from pms.csv and vms.csv, so this file would be ignored"
        raise InputError.saying(str(path), f"{reason}. Give each snapshot a folder of its own, with those names")

    pm_rows, extended_resources = _read_pm_rows(pm_path)
    pms = {row["id"]: _parse_pm(row, extended_resources, overcommit or 1.0) for row in pm_rows}
    vm_rows = _read_vm_rows(vm_path, extended_resources)

    units = {"cpu": UNITS["cpu"], "memory_gib": UNITS["memory"]}
    units |= {resource: UNITS.get(resource, 1) for resource in extended_resources}
    for column, unit in units.items():
        _validate_rounding(vm_rows, column, unit, round_up=True)
        _validate_rounding(pm_rows, column, unit, round_up=False)

    vms = _parse_running_vms([row for row in vm_rows if row["pm"]], extended_resources, pms)
    vms = _pin_on_down_machines(vms, pm_rows)

    host_millicores = {row["id"]: _parse_size(row, round_up=False).cpu for row in pm_rows}
    pending_rows = [row for row in vm_rows if not row["pm"]]
    hosts_fn = cache(partial(_large_enough_pms, pms, host_millicores))  # many VMs have the same size
    pending_vms = [_parse_pending_vm(row, extended_resources, hosts_fn) for row in pending_rows]

    feasible_pms, overloads = raise_overloaded_capacity(list(pms.values()), vms)
    cluster = build_with_waiting(str(folder), feasible_pms, vms, _parse_groups(vm_rows), {}, pending_vms)

    return replace(
        cluster,
        overloads=tuple(overloads),
        hard_rules=tuple(_broken_rules(vms)),
        largest_vm=host_millicores,
        overcommit=overcommit,
    )


def is_table(path: Path, header: Sequence[str]) -> bool:
    """Return whether the path is one of the two files, given its header, or a folder with both."""
    if all(map(is_among(header), REQUIRED_COLUMNS)):
        return True
    return isdir(path) and all(_files_named(path, name) for name in ("pms", "vms"))


def _files_named(folder: Path, name: str) -> list[Path]:
    return sorted(file for file in folder.glob("*") if file.name.lower() in (f"{name}.csv", f"{name}.csv.gz"))


def _table_path(path: Path, name: str) -> Path:
    """Return the file `pms` or `vms`, given a folder or a file in it. Raises InputError if that leaves a choice."""
    if not isdir(path) and path.name.lower() in (f"{name}.csv", f"{name}.csv.gz"):
        return path

    folder = path if isdir(path) else path.parent
    first, *others = _files_named(folder, name) or [folder / f"{name}.csv"]
    for other in others:
        if read_content(other) != read_content(first):
            raise InputError.saying(str(folder), f"{first.name} and {other.name} differ. Remove one of them")
    return first


def _is_number(column: str) -> bool:
    return column not in TEXT_COLUMNS


def _read_pm_rows(path: Path) -> tuple[list[CsvRow], list[str]]:
    """Return the rows of `pms.csv`, and the names of its extended resources."""
    header, rows = read_rows(path, REQUIRED_COLUMNS, (*PM_COLUMNS, *UNITS), _is_number)

    is_reserved = is_among((*PM_COLUMNS, *VM_COLUMNS, "memory"))
    extended_resources = [column for column in header if column not in PM_COLUMNS]
    for column in extended_resources:
        if is_reserved(column):
            raise InputError(str(path), "header", column, f"one of {', '.join(PM_COLUMNS)} or another name")

    id_counts = Counter(row.name("id") for row in rows)
    if len(id_counts) < len(rows):
        duplicate, _ = id_counts.most_common(1)[0]
        raise InputError(str(path), "column id", duplicate, "a different id on each line")

    unpriced_rows = [row for row in rows if not row["price"]]
    if 0 < len(unpriced_rows) < len(rows):  # such a machine would seem free, and attract all VMs
        raise unpriced_rows[0].require("price").error("a price, since other machines have one (0 if it is free)")
    return rows, extended_resources


def _read_vm_rows(path: Path, extended_resources: Sequence[str]) -> list[CsvRow]:
    known_columns = (*VM_COLUMNS, *extended_resources)
    header, rows = read_rows(path, (*REQUIRED_COLUMNS, "pm"), known_columns, _is_number)

    for column in header:
        if column not in known_columns:
            raise InputError(str(path), "header", column, f"one of {', '.join(known_columns)}")
    return rows


def _validate_rounding(rows: Sequence[CsvRow], column: str, unit: int, *, round_up: bool) -> None:
    """Raise InputError if rounding changes a column's total noticeably. Machines would then seem overloaded."""
    n_rows = Counter(row[column] for row in rows)
    cells = [row.require(column) for row in _distinct(rows, column) if row[column]]
    stored = [cell.scaled(unit, round_up=round_up) for cell in cells]
    exact = [unit * cell.real(0, INT_MAX) for cell in cells]

    errors = [abs(rounded - amount) for rounded, amount in zip(stored, exact, strict=True)]
    total_error = sum(n_rows[cell.value] * error for cell, error in zip(cells, errors, strict=True))
    total = sum(n_rows[cell.value] * amount for cell, amount in zip(cells, exact, strict=True))
    if total_error > MAX_ROUNDING * total:
        step = "whole numbers" if unit == 1 else f"steps of 1/{unit}"
        change = f"rounding to {step} changes this column's total by {total_error / total:.1%}"
        raise cells[errors.index(max(errors))].error(f"larger amounts, since {change}: multiply it in both files")


def _distinct(rows: Sequence[CsvRow], *columns: str) -> list[CsvRow]:
    """Return the first row with each combination of these cells. Parsing is slow, and most VMs are alike."""
    first_rows: dict[tuple[str, ...], CsvRow] = {}
    for row in rows:
        first_rows.setdefault(tuple(map(row.value.get, columns)), row)
    return list(first_rows.values())


def _parse_size(row: CsvRow, *, round_up: bool) -> _Size:
    cpu = row.require("cpu").scaled(UNITS["cpu"], round_up=round_up)
    memory = row.require("memory_gib").scaled(UNITS["memory"], round_up=round_up)
    return _Size(cpu, memory)


def _parse_extended(row: CsvRow, resources: Sequence[str], *, round_up: bool) -> dict[str, int]:
    amounts = dict.fromkeys(resources, 0)
    for resource in resources:
        if row[resource]:
            amounts[resource] = row.require(resource).scaled(UNITS.get(resource, 1), round_up=round_up)
    return amounts


def _parse_names(row: CsvRow, column: str) -> list[str]:
    if "," in row[column]:  # one name, or two?
        raise row.require(column).error("names without commas, separated by semicolons")
    return [name.strip() for name in row[column].split(";") if name.strip()]


def _parse_pm(row: CsvRow, extended_resources: Sequence[str], default_ratio: float) -> PM:
    n_nodes = row.require("numa").integer(1, MAX_NUMA_NODES) if row["numa"] else 1
    size = _parse_size(row, round_up=False)
    ratio = row.require("overcommit").decimal(1, MAX_RATIO) if row["overcommit"] else Decimal(repr(default_ratio))

    cell = {"cpu": int(size.cpu * ratio) // n_nodes, "memory": size.memory // n_nodes}
    return PM(
        id=row.name("id"),
        cells=(cell,) * n_nodes,
        per_host=_parse_extended(row, extended_resources, round_up=False),
        active=_status(row) in ("", "ACTIVE"),
        rack=row["rack"],
        price=row.require("price").real(0, MAX_PRICE) if row["price"] else 0.0,
    )


def _parse_vm(row: CsvRow, extended_resources: Sequence[str], cells: tuple[int, ...], size: _Size) -> VM:
    movable = truth_value(row["movable"] or True)
    if movable is None:
        raise row.require("movable").error("true or false")
    if size.cpu == 0 and size.memory == 0:
        raise row.require("cpu").error("more than 0 of cpu or memory_gib")

    node_demand = size.per_node(len(cells))
    permitted_pms = _parse_names(row, "may_run_on")
    return VM(
        id=row.name("id"),
        pm=row["pm"],
        cells=cells,
        per_cell={"cpu": node_demand.cpu, "memory": node_demand.memory},
        per_host=_parse_extended(row, extended_resources, round_up=True),
        movable=movable,
        cost=row.require("cost").real(0, MAX_COST) if row["cost"] else 1.0,
        may_run_on=frozenset(permitted_pms) if permitted_pms else None,
        type=row["type"],
    )


def _parse_running_vms(rows: Sequence[CsvRow], extended_resources: Sequence[str], pms: Mapping[str, PM]) -> list[VM]:
    """Return the VMs in file order. Those without `numa_nodes` are assigned nodes last, largest first."""
    distinct_rows = _distinct(rows, "cpu", "memory_gib")
    size_of = {(row["cpu"], row["memory_gib"]): _parse_size(row, round_up=True) for row in distinct_rows}
    sizes = [size_of[row["cpu"], row["memory_gib"]] for row in rows]
    for row in rows:
        if row["pm"] not in pms:
            raise row.require("pm").error("the id of a machine in pms.csv")

    explicit_indices = [i for i, row in enumerate(rows) if row["numa_nodes"]]
    implicit_indices = [i for i, row in enumerate(rows) if not row["numa_nodes"]]
    implicit_indices.sort(key=lambda i: sizes[i], reverse=True)

    free = {pm.id: [dict(cell) for cell in pm.cells] for pm in pms.values()}
    cells = {}
    for i in explicit_indices + implicit_indices:
        row = rows[i]
        pm = pms[row["pm"]]
        if row["numa_nodes"]:
            cells[i] = _parse_numa_nodes(row, pm)
        else:
            cells[i] = _choose_numa_nodes(row, pm, free[pm.id], sizes[i])
        _allocate(free[pm.id], cells[i], sizes[i])

    return [_parse_vm(row, extended_resources, cells[i], sizes[i]) for i, row in enumerate(rows)]


def _allocate(free: Sequence[dict[str, int]], cells: Sequence[int], size: _Size) -> None:
    """Subtract a VM from its machine's free resources, in equal parts from each of its NUMA nodes."""
    node_demand = size.per_node(len(cells))
    for cell in cells:
        free[cell]["cpu"] -= node_demand.cpu
        free[cell]["memory"] -= node_demand.memory


def _status(row: CsvRow) -> str:
    return unicodedata.normalize("NFKC", row["status"]).upper()


def _pin_on_down_machines(vms: Sequence[VM], pm_rows: Sequence[CsvRow]) -> list[VM]:
    down_pms = {row["id"] for row in pm_rows if _status(row) == "DOWN"}
    reason = "run on a machine that is down"
    return [replace(vm, movable=False, pin_reason=reason) if vm.pm in down_pms else vm for vm in vms]


def _broken_rules(vms: Sequence[VM]) -> list[PlacementRule]:
    """Return a rule for each VM that runs on a machine outside its `may_run_on`."""
    rules = []
    for vm in vms:
        if vm.may_run_on and vm.pm not in vm.may_run_on:
            rules.append(only_on("may_run_on", [vm.id], vm.may_run_on))
    return rules


def _parse_numa_nodes(row: CsvRow, pm: PM) -> tuple[int, ...]:
    names = row["numa_nodes"].split("+")
    valid_names = {str(cell) for cell in range(len(pm.cells))}
    if len(set(names)) < len(names) or not valid_names.issuperset(names):
        raise row.require("numa_nodes").error(f"different nodes of {pm.id} from 0 to {len(pm.cells) - 1}, joined by +")
    return tuple(sorted(int(name) for name in names))


def _choose_numa_nodes(row: CsvRow, pm: PM, free: Sequence[Mapping[str, int]], size: _Size) -> tuple[int, ...]:
    """Choose the NUMA nodes of a VM whose row names none."""
    if len(free) == 1 and size.fits_in(free[0]):  # the usual case
        return (0,)

    cells = _best_fit_nodes(free, size) or _emptiest_nodes(pm, free, size)
    if cells is None:
        column = "memory_gib" if size.memory > sum(cell["memory"] for cell in pm.cells) else "cpu"
        raise row.require(column).error(f"at most what its host {pm.id} has")
    return cells


def _best_fit_nodes(free: Sequence[Mapping[str, int]], size: _Size) -> tuple[int, ...] | None:
    """Return as few nodes as have room for equal parts, preferring the least free CPU; None if the machine is full."""
    n_cells = len(free)
    for n_nodes in range(1, n_cells + 1):
        if comb(n_cells, n_nodes) > MAX_VARIANTS:
            break
        node_demand = size.per_node(n_nodes)
        cells_with_room = [cell for cell in range(n_cells) if node_demand.fits_in(free[cell])]
        if len(cells_with_room) >= n_nodes:
            choices = combinations(cells_with_room, n_nodes)
            return min(choices, key=lambda cells: sum(free[cell]["cpu"] for cell in cells))
    return None


def _emptiest_nodes(pm: PM, free: Sequence[Mapping[str, int]], size: _Size) -> tuple[int, ...] | None:
    """Return as few nodes as could hold the VM alone, preferring the most free CPU; None if the VM is too large."""
    n_cells = len(pm.cells)
    emptiest_first = sorted(range(n_cells), key=lambda cell: -free[cell]["cpu"])
    for n_nodes in range(1, n_cells + 1):
        node_demand = size.per_node(n_nodes)
        if all(node_demand.fits_in(capacity) for capacity in pm.cells):
            return tuple(sorted(emptiest_first[:n_nodes]))
    return None


def _parse_pending_vm(
    row: CsvRow, extended_resources: Sequence[str], hosts_fn: Callable[[_Size, int], frozenset[str]]
) -> Waiting:
    """Parse a VM that has no machine. It takes the stated number of NUMA nodes, or as few as can hold it."""
    size = _parse_size(row, round_up=True)

    if row["numa_nodes"]:
        n_nodes = 1 + row["numa_nodes"].count("+")
    else:
        possible_counts = (n for n in range(1, MAX_NUMA_NODES + 1) if hosts_fn(size, n))
        n_nodes = next(possible_counts, 1)

    vm = _parse_vm(row, extended_resources, tuple(range(n_nodes)), size)
    may_run_on = hosts_fn(size, n_nodes)
    if vm.may_run_on is not None:
        may_run_on &= vm.may_run_on

    reason = "" if may_run_on else "no machine that it may run on is large enough"
    return Waiting(replace(vm, may_run_on=may_run_on), reason=reason)


def _large_enough_pms(
    pms: Mapping[str, PM], host_millicores: Mapping[str, int], size: _Size, n_nodes: int
) -> frozenset[str]:
    """Return the ids of the machines that could hold the VM on `n_nodes` NUMA nodes if they were empty."""
    # A VM's vCPUs may share cores with other VMs, but not with each other.
    candidates = (pm for pm in pms.values() if host_millicores[pm.id] >= size.cpu)
    node_demand = size.per_node(n_nodes)
    return frozenset(pm.id for pm in candidates if sum(node_demand.fits_in(cell) for cell in pm.cells) >= n_nodes)


def _parse_groups(rows: Sequence[CsvRow]) -> list[Group]:
    members = defaultdict[tuple[str, str], list[str]](list)
    for row in rows:
        for column, scope in _SCOPE_BY_COLUMN.items():
            for name in _parse_names(row, column):
                members[scope, name].append(row["id"])
    return [Group(tuple(vm_ids), scope, id=name) for (scope, name), vm_ids in members.items()]
