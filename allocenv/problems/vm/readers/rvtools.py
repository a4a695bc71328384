"""VMware reader. The input is an RVTools workbook exported from vCenter, or a folder with its sheets as CSV files.

The vInfo and vHost sheets are required. vCPU adds VM loads, vDatastore the hosts that mount each datastore, and vUSB
the attached devices.

- VMs stay in their vCenter cluster.
- DRS anti-affinity rules are enforced. VMs under any other DRS rule are pinned.
- Memory is never overcommitted.
- Powered-off VMs and vSphere agent VMs (vCLS) are ignored, so they do not keep a host in use.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.vm.cluster.cluster import INT_MAX, VM, Cluster, Group, Overcommit
from allocenv.problems.vm.cluster.placement_rules import PlacementRule, on_one_machine
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.readers.fields import CsvRow
from allocenv.problems.vm.readers.hosts import Host, build_from_hosts, names_by_host
from allocenv.problems.vm.readers.overcommit import migration_cost
from allocenv.problems.vm.readers.rvtools_sheets import (
    SheetColumns,
    parse_flag,
    parse_integer,
    parse_percentage,
    read_sheets,
)
from allocenv.utils.display.spelling import short_list
from allocenv.utils.errors import one_line
from allocenv.utils.notes import Note, Weight

RULE_KINDS_COLUMN = "Cluster rule(s)"
RULE_NAMES_COLUMN = "Cluster rule name(s)"
PASSTHROUGH_COLUMN = "Fixed Passthru HotPlug"
CLUSTER_COLUMNS = ("VI SDK Server", "Datacenter", "Cluster")  # together, they identify a cluster
CLOSED_COLUMNS = ("in Maintenance Mode", "in Quarantine Mode")
USAGE_COLUMNS = ("Speed", "CPU usage %", "Memory usage %")

# vInfo column -> (values that let a VM move, pin reason for any other value).
PINNING_COLUMNS = {
    "Connection state": (("connected",), "are not connected to vCenter"),
    "FT State": (("notconfigured",), "have a copy for Fault Tolerance on another host"),
    "Latency Sensitivity": (("normal", "low", "medium"), "need cores of their own (Latency Sensitivity)"),
}

SHEETS = {
    "vInfo": SheetColumns(
        required=("VM", "Powerstate", "CPUs", "Memory", "Host"),
        optional=(RULE_KINDS_COLUMN, RULE_NAMES_COLUMN, *PINNING_COLUMNS, PASSTHROUGH_COLUMN, "Path"),
    ),
    "vHost": SheetColumns(
        required=("Host", "Cluster", "# Cores", "# Memory"),
        optional=(*CLUSTER_COLUMNS, *CLOSED_COLUMNS, *USAGE_COLUMNS, "VMotion support", "Current EVC", "Max EVC"),
    ),
    "vCPU": SheetColumns(required=(), optional=("VM", "Host", "Overall")),
    "vDatastore": SheetColumns(required=(), optional=("Name", "Hosts")),
    "vUSB": SheetColumns(required=(), optional=("VM", "Connected")),
}


class _DrsRule(NamedTuple):
    """A DRS rule that applies to a VM."""

    name: str
    is_anti_affinity: bool  # True only if the rule is known to do nothing but keep VMs apart


def read_rvtools(
    path: str | Path, overcommit: Overcommit = None, drain: Collection[str] = (), memory_reserve: float | None = None
) -> Cluster:
    """Read a snapshot from a workbook or from a folder of CSV files.

    Args:
        overcommit: the maximum number of vCPUs per physical core. If None, it is inferred (see `hosts.py`).
        drain: hosts that have to be emptied.
        memory_reserve: see `build_from_hosts`.

    Raises:
        InputError: a sheet or column is missing, or a cell is invalid.
    """
    sheets = read_sheets(Path(path), SHEETS)
    host_rows = {row.name("Host"): row for row in sheets["vHost"]}

    running_rows = [row for row in sheets["vInfo"] if _is_powered_on(row) and not row["VM"].startswith("vCLS")]
    orphan_rows = [row for row in running_rows if row["Host"] not in host_rows]
    if orphan_rows and len(orphan_rows) == len(running_rows):
        raise orphan_rows[0].require("Host").error("a host of vHost")
    vm_rows = _by_unique_name([row for row in running_rows if row["Host"] in host_rows])
    vms = _parse_vms(vm_rows, host_rows, sheets)

    allocated_memory = Counter[str]()
    for vm in vms:
        allocated_memory[vm.pm] += vm.per_cell["memory"]
    max_mhz = max((parse_integer(row, "Speed") for row in sheets["vHost"] if row["Speed"]), default=0)
    hosts = [_parse_host(row, allocated_memory[row["Host"]], max_mhz) for row in sheets["vHost"]]

    groups, affinities = _group_rules(vm_rows, host_rows)
    loads = _parse_loads(vm_rows, sheets["vCPU"], max_mhz)
    cluster = build_from_hosts(str(path), hosts, vms, groups, loads, overcommit, drain, memory_reserve)

    notes = _notes(running_rows, orphan_rows, has_datastores=bool(sheets["vDatastore"]))
    stopped_rows = [row for row in sheets["vInfo"] if not _is_powered_on(row) and not row["VM"].startswith("vCLS")]
    stopped_vms = names_by_host((row["Host"], one_line(row["VM"])) for row in stopped_rows if row["VM"])
    return replace(cluster, notes=(*notes, *cluster.notes), hard_rules=tuple(affinities), stopped_vms=stopped_vms)


def _notes(running_rows: Sequence[CsvRow], orphan_rows: Sequence[CsvRow], has_datastores: bool) -> list[Note]:
    has_rules = running_rows and running_rows[0].value.keys() >= {RULE_KINDS_COLUMN, RULE_NAMES_COLUMN}
    unknown_rules = "DRS VM-Host rules" if has_rules else "DRS rules"
    text = (
        f"{unknown_rules}, reservations, HA admission control, networks and PCI devices are not planned for: "
        "vCenter checks them."
    )
    notes = [Note(text, Weight.DETAIL)]

    if not has_datastores:
        text = "Without the vDatastore sheet, it is not known which hosts can access a VM's disks."
        notes.append(Note(text, Weight.DETAIL))
    if orphan_rows:
        names = short_list([row.name("VM") for row in orphan_rows])
        notes.append(Note(f"VMs whose hosts are not in vHost are left out: {names}.", Weight.SETTING))
    return notes


# --- Hosts ---


def _cluster_of(host: CsvRow) -> str:
    if not host["Cluster"]:  # a standalone host
        return host["Host"]
    return "/".join(host.text(column) for column in CLUSTER_COLUMNS if host[column])


def _has_vmotion(host: CsvRow) -> bool:
    return parse_flag(host, "VMotion support", default=True)


def _parse_host(row: CsvRow, allocated_memory: int, max_mhz: int) -> Host:
    memory = parse_integer(row, "# Memory", INT_MAX)
    return Host(
        name=row["Host"],
        cluster=_cluster_of(row),
        millicores=UNITS["cpu"] * parse_integer(row, "# Cores"),
        memory=memory,
        active=not any(parse_flag(row, column) for column in CLOSED_COLUMNS) and _has_vmotion(row),
        cpu_usage=parse_percentage(row, "CPU usage %"),
        system_memory=int((parse_percentage(row, "Memory usage %") or 0) * memory) - allocated_memory,
        speed=parse_integer(row, "Speed") / max_mhz if row["Speed"] and max_mhz else 1.0,
    )


def _compatible_hosts(host_rows: Mapping[str, CsvRow]) -> dict[str, frozenset[str]]:
    """Map each host to the hosts in its cluster with the same CPU generation."""
    by_generation = defaultdict[tuple[str, str], set[str]](set)
    for name, row in host_rows.items():
        generation = row["Current EVC"] or row["Max EVC"]
        by_generation[_cluster_of(row), generation].add(name)

    compatible = {}
    for names in by_generation.values():
        compatible.update(dict.fromkeys(names, frozenset(names)))
    return compatible


# --- VMs ---


def _is_powered_on(row: CsvRow) -> bool:
    state = row["Powerstate"].lower().replace(" ", "")
    if state not in ("poweredon", "poweredoff", "suspended"):
        raise row.require("Powerstate").error("poweredOn, poweredOff or suspended")
    return state == "poweredon"


def _by_unique_name(rows: Sequence[CsvRow]) -> dict[str, CsvRow]:
    """Return the rows keyed by VM name. Duplicate names, which vCenter allows across folders, are numbered."""
    name_counts = Counter(row["VM"] for row in rows)
    n_seen = Counter[str]()

    by_name = {}
    for row in rows:
        name = row.name("VM")
        n_seen[name] += 1
        unique_name = name if name_counts[name] == 1 else f"{name} ({n_seen[name]})"
        if unique_name in by_name:
            raise row.require("VM").error("a name that no other VM has")
        by_name[unique_name] = row
    return by_name


def _parse_vms(
    vm_rows: Mapping[str, CsvRow], host_rows: Mapping[str, CsvRow], sheets: Mapping[str, list[CsvRow]]
) -> list[VM]:
    """Return the VMs. Each may run on hosts in its cluster with the same CPU generation and access to its datastore."""
    compatible = _compatible_hosts(host_rows)
    usb_vm_names = {row["VM"] for row in sheets["vUSB"] if parse_flag(row, "Connected", default=True)}

    # Keyed by (datastore, host), since local datastores on different hosts may share a name.
    targets: dict[tuple[str, str], frozenset[str]] = {}
    for row in sheets["vDatastore"]:
        mounted_on = set(_split_list(row["Hosts"]))
        for host in mounted_on & compatible.keys():
            targets[row["Name"], host] = compatible[host] & mounted_on

    vms = []
    for name, row in vm_rows.items():
        host = row["Host"]
        datastore = row["Path"].removeprefix("[").partition("]")[0]  # [datastore] folder/name.vmx
        pin_reason = _pin_reason(row, host_rows[host], has_usb=row["VM"] in usb_vm_names)
        cpu = UNITS["cpu"] * parse_integer(row, "CPUs")
        memory = parse_integer(row, "Memory", INT_MAX)

        vm = VM(
            id=name,
            pm=host,
            cells=(0,),
            per_cell={"cpu": cpu, "memory": memory},
            cost=migration_cost(memory),
            movable=not pin_reason,
            may_run_on=targets.get((datastore, host), compatible[host]),
            pin_reason=pin_reason,
        )
        vms.append(vm)
    return vms


def _pin_reason(row: CsvRow, host: CsvRow, has_usb: bool) -> str:
    """Return why the VM may not move; empty if it may."""
    for rule in _parse_drs_rules(row):
        if not rule.is_anti_affinity:
            return f"have a DRS rule that may tie them to others or to hosts ({rule.name})"

    for column, (harmless_values, reason) in PINNING_COLUMNS.items():
        if row[column] and row[column].lower() not in harmless_values:
            return reason

    if has_usb or parse_flag(row, PASSTHROUGH_COLUMN):
        return "use a device of their host"
    return "" if _has_vmotion(host) else "run on a host without vMotion"


def _parse_loads(vm_rows: Mapping[str, CsvRow], cpu_rows: Sequence[CsvRow], max_mhz: int) -> dict[str, float]:
    """Return the load of each VM with a unique row in the vCPU sheet, in millicores on the fastest host."""
    measurements = defaultdict[str, list[CsvRow]](list)
    for row in cpu_rows:
        measurements[row["VM"]].append(row)

    loads = {}
    for name, vm_row in vm_rows.items():
        matching_rows = [row for row in measurements[vm_row["VM"]] if row["Host"] in ("", vm_row["Host"])]
        if max_mhz and len(matching_rows) == 1 and matching_rows[0]["Overall"]:
            loads[name] = UNITS["cpu"] * parse_integer(matching_rows[0], "Overall") / max_mhz
    return loads


# --- DRS rules ---


def _group_rules(
    vm_rows: Mapping[str, CsvRow], host_rows: Mapping[str, CsvRow]
) -> tuple[list[Group], list[PlacementRule]]:
    """Translate the DRS rules of known kind to anti-affinity groups and affinity rules."""
    members = defaultdict[tuple[str, str], list[str]](list)  # by cluster and rule
    anti_affinity_keys = set()
    affinity_keys = set()
    for vm_id, row in vm_rows.items():
        for rule in _parse_drs_rules(row):
            key = (_cluster_of(host_rows[row["Host"]]), rule.name)
            members[key].append(vm_id)
            if rule.is_anti_affinity:
                anti_affinity_keys.add(key)
            elif row[RULE_KINDS_COLUMN].lower() == "affinity" and row[RULE_NAMES_COLUMN]:
                affinity_keys.add(key)

    groups = []
    for cluster, name in sorted(anti_affinity_keys):
        if len(members[cluster, name]) > 1:
            groups.append(Group(tuple(members[cluster, name]), id=name))

    affinities = []
    for cluster, name in sorted(affinity_keys):
        affinities.append(on_one_machine(f"affinity ({name})", members[cluster, name], host_rows))
    return groups, affinities


def _parse_drs_rules(row: CsvRow) -> list[_DrsRule]:
    kinds = _split_list(_printable(row[RULE_KINDS_COLUMN]))
    names = _split_list(_printable(row[RULE_NAMES_COLUMN]))
    keeps_apart = ["anti" in kind.lower() and "host" not in kind.lower() for kind in kinds]
    if len(kinds) == len(names):
        return [_DrsRule(name, is_anti_affinity) for name, is_anti_affinity in zip(names, keeps_apart, strict=True)]

    # Kinds cannot be paired with names, so a rule only counts as anti-affinity if all the listed kinds are.
    all_keep_apart = bool(kinds and names) and all(keeps_apart)
    return [_DrsRule(name, all_keep_apart) for name in names or kinds]


def _split_list(cell: str) -> list[str]:
    return [part.strip() for part in re.split("[,;]", cell) if part.strip()]


def _printable(text: str) -> str:
    return "".join(character if character.isprintable() else " " for character in text)
