"""Reader of VMware clusters: the workbook that RVTools exports from a vCenter, or a folder with its sheets as CSV.

vInfo and vHost are required. vCPU adds the load of each VM, vDatastore the hosts that see its files, vUSB its devices.

VMs stay in their cluster of vCenter, and apart where an anti-affinity rule of DRS says so. Those in other rules do not
move. Memory is never sold twice. VMs that are off and the agents of vSphere (vCLS) hold no machine.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from allocenv.problems.vm.cluster import INT_MAX, VM, Cluster, Group, Overcommit
from allocenv.problems.vm.placement_rules import PlacementRule, on_one_machine
from allocenv.problems.vm.readers import Field, Row, few_of
from allocenv.problems.vm.readers.hosts import Host, build_from_hosts
from allocenv.problems.vm.readers.rvtools_sheets import Columns, read_sheets

RULES = ("Cluster rule(s)", "Cluster rule name(s)")  # kinds and names
CLUSTER = ("VI SDK Server", "Datacenter", "Cluster")  # together, they identify a cluster
CLOSED = ("in Maintenance Mode", "in Quarantine Mode")
USAGE = ("Speed", "CPU usage %", "Memory usage %")
# Column of vInfo -> the values that leave a VM free to move, and why it stays otherwise.
FREE_TO_MOVE = {
    "Connection state": (("connected",), "are not connected to vCenter"),
    "FT State": (("notconfigured",), "have a copy for Fault Tolerance on another host"),
    "Latency Sensitivity": (("normal", "low", "medium"), "need cores of their own (Latency Sensitivity)"),
}
PASSTHROUGH = "Fixed Passthru HotPlug"
LAYOUT = {
    "vInfo": Columns(("VM", "Powerstate", "CPUs", "Memory", "Host"), (*RULES, *FREE_TO_MOVE, PASSTHROUGH, "Path")),
    "vHost": Columns(
        ("Host", "Cluster", "# Cores", "# Memory"),
        (*CLUSTER, *CLOSED, *USAGE, "VMotion support", "Current EVC", "Max EVC"),
    ),
    "vCPU": Columns((), ("VM", "Host", "Overall")),
    "vDatastore": Columns((), ("Name", "Hosts")),
    "vUSB": Columns((), ("VM", "Connected")),
}
# Excel writes truth values in the language of its user.
TRUE = ("true", "1", "yes", "wahr", "vrai", "verdadero", "vero", "waar")
FALSE = ("false", "0", "no", "falsch", "faux", "falso", "onwaar")
UNKNOWN = (
    "of DRS, reservations, HA admission control, networks and PCI devices are not planned for: vCenter checks them."
)


def read_rvtools(path: str | Path, overcommit: Overcommit = None, drain: Collection[str] = ()) -> Cluster:
    """Read a snapshot from a workbook or from a folder of CSV files.

    Args:
        overcommit: how many vCPUs a host may sell for each core that it has; None: see `hosts.py`.
        drain: hosts that have to be emptied.

    Raises:
        InputError: a missing sheet or column, or an invalid cell, with file, line and column.
    """
    sheets = read_sheets(Path(path), LAYOUT)
    host_rows = {row.id("Host"): row for row in sheets["vHost"]}
    running = [row for row in sheets["vInfo"] if _is_on(row) and not row["VM"].startswith("vCLS")]
    lost = [row for row in running if row["Host"] not in host_rows]
    if lost and len(lost) == len(running):
        raise lost[0].get("Host").wrong("a host of vHost")
    vm_rows = _by_unique_name([row for row in running if row["Host"] in host_rows])

    vms = _vms(vm_rows, host_rows, sheets)
    sold = Counter[str]()
    for vm in vms:
        sold[vm.pm] += vm.per_cell["memory"]
    fastest = max((_whole(row, "Speed") for row in sheets["vHost"] if row["Speed"]), default=0)
    hosts = [_host(row, sold[row["Host"]], fastest) for row in sheets["vHost"]]
    groups, affinities = _drs_rules(vm_rows, host_rows)
    loads = _loads(vm_rows, sheets["vCPU"], fastest)
    cluster = build_from_hosts(str(path), hosts, vms, groups, loads, overcommit, drain)

    has_rules = running and running[0].value.keys() >= set(RULES)
    notes = [f"{'VM-Host rules' if has_rules else 'Rules'} {UNKNOWN}"]
    if not sheets["vDatastore"]:
        notes.append("Without the sheet vDatastore, it is not known which hosts see the disks of a VM.")
    if lost:
        notes.append(f"VMs whose hosts are not in vHost are left out: {few_of([row.id('VM') for row in lost])}.")
    return replace(cluster, notes=(*notes, *cluster.notes), hard_rules=tuple(affinities))


def _is_on(row: Row) -> bool:
    state = row["Powerstate"].lower().replace(" ", "")
    if state not in ("poweredon", "poweredoff", "suspended"):
        raise row.get("Powerstate").wrong("poweredOn, poweredOff or suspended")
    return state == "poweredon"


def _by_unique_name(rows: Sequence[Row]) -> dict[str, Row]:
    """Return the rows by the name of their VM, numbered where folders have VMs of the same name."""
    totals = Counter(row["VM"] for row in rows)
    seen = Counter[str]()
    named = {}
    for row in rows:
        name = row.id("VM")
        seen[name] += 1
        unique = name if totals[name] == 1 else f"{name} ({seen[name]})"
        if unique in named:
            raise row.get("VM").wrong("a name that no other VM has")
        named[unique] = row
    return named


def _cluster_of(host: Row) -> str:
    return "/".join(host.text(column) for column in CLUSTER if host[column]) if host["Cluster"] else host["Host"]


def _host(row: Row, memory_sold: int, fastest: int) -> Host:
    memory = _whole(row, "# Memory", INT_MAX)
    return Host(
        name=row["Host"],
        cluster=_cluster_of(row),
        millicores=1000 * _whole(row, "# Cores"),
        memory=memory,
        active=not any(_flag(row, column) for column in CLOSED) and _flag(row, "VMotion support", default=True),
        cpu_usage=_share(row, "CPU usage %"),
        system_memory=int((_share(row, "Memory usage %") or 0) * memory) - memory_sold,
        speed=_whole(row, "Speed") / fastest if row["Speed"] and fastest else 1.0,
    )


def _vms(vm_rows: Mapping[str, Row], host_rows: Mapping[str, Row], sheets: Mapping[str, list[Row]]) -> list[VM]:
    """Return the VMs. Each may run on the hosts of its cluster that have its CPU generation and see its datastore."""
    compatible = defaultdict[tuple[str, str], set[str]](set)
    for name, row in host_rows.items():
        compatible[_cluster_of(row), row["Current EVC"] or row["Max EVC"]].add(name)
    peers = {name: frozenset(names) for names in compatible.values() for name in names}

    # By datastore and host, since the local datastores of different hosts may share a name.
    mounts: dict[tuple[str, str], frozenset[str]] = {}
    for row in sheets["vDatastore"]:
        names = {name.strip() for name in re.split("[,;]", row["Hosts"])}
        mounts |= {(row["Name"], name): peers[name] & names for name in names if name in peers}
    with_usb = {row["VM"] for row in sheets["vUSB"] if _flag(row, "Connected", default=True)}

    vms = []
    for name, row in vm_rows.items():
        datastore = row["Path"].removeprefix("[").partition("]")[0]
        stays = _why_it_stays(row, host_rows[row["Host"]], row["VM"] in with_usb)
        vms.append(
            VM(
                id=name,
                pm=row["Host"],
                cells=(0,),
                per_cell={"cpu": 1000 * _whole(row, "CPUs"), "memory": _whole(row, "Memory", INT_MAX)},
                cost=1 + _whole(row, "Memory", INT_MAX) / 2**20,  # fewer come before less memory copied, up to 1 TiB
                movable=not stays,
                may_run_on=mounts.get((datastore, row["Host"]), peers[row["Host"]]),
                pin_reason=stays,
            )
        )
    return vms


def _why_it_stays(row: Row, host: Row, has_usb: bool) -> str:
    """Return why the VM may not move, or an empty text."""
    for rule, keeps_apart in _rules(row):
        if not keeps_apart:
            return f"have a rule of DRS that may tie them to others or to hosts ({rule})"
    for column, (harmless, reason) in FREE_TO_MOVE.items():
        if row[column] and row[column].lower() not in harmless:
            return reason
    if has_usb or _flag(row, PASSTHROUGH):
        return "use a device of their host"
    return "" if _flag(host, "VMotion support", default=True) else "run on a host without vMotion"


def _loads(vm_rows: Mapping[str, Row], cpu_rows: Sequence[Row], fastest: int) -> dict[str, float]:
    """Return the load of the VMs that vCPU identifies, in millicores of the fastest host (`fastest`, in MHz)."""
    measurements = defaultdict[str, list[Row]](list)
    for row in cpu_rows:
        measurements[row["VM"]].append(row)

    loads = {}
    for name, vm in vm_rows.items():
        rows = [row for row in measurements[vm["VM"]] if row["Host"] in ("", vm["Host"])]
        if fastest and len(rows) == 1 and rows[0]["Overall"]:
            loads[name] = 1000 * _whole(rows[0], "Overall") / fastest
    return loads


def _drs_rules(vm_rows: Mapping[str, Row], host_rows: Mapping[str, Row]) -> tuple[list[Group], list[PlacementRule]]:
    """Return the rules that are known to keep VMs apart, and those known to keep them together."""
    members = defaultdict[tuple[str, str], list[str]](list)
    apart = set()
    together = set()
    for name, row in vm_rows.items():
        for rule, keeps_apart in _rules(row):
            key = _cluster_of(host_rows[row["Host"]]), rule
            members[key].append(name)
            if keeps_apart:
                apart.add(key)
            elif row[RULES[0]].lower() == "affinity" and row[RULES[1]]:
                together.add(key)

    groups = [Group(tuple(members[key]), id=key[1]) for key in sorted(apart) if len(members[key]) > 1]
    return groups, [on_one_machine(f"affinity ({key[1]})", members[key], host_rows) for key in sorted(together)]


def _rules(row: Row) -> list[tuple[str, bool]]:
    """Return the names of the VM's rules, and whether each is known to do no more than keep VMs apart."""
    cells = ["".join(c if c.isprintable() else " " for c in row[column]) for column in RULES]
    kinds, names = ([part.strip() for part in re.split("[,;]", cell) if part.strip()] for cell in cells)
    apart = ["anti" in kind.lower() and "host" not in kind.lower() for kind in kinds]
    if len(kinds) != len(names):  # one kind may hold for all; otherwise, which is which is not known
        apart = [bool(kinds and names) and all(apart)] * len(names or kinds)
    return list(zip(names or kinds, apart, strict=True))


def _flag(row: Row, column: str, default: bool = False) -> bool:
    text = row[column].lower()
    if text not in ("", *TRUE, *FALSE):
        raise row.get(column).wrong("True or False")
    return text in TRUE if text else default


def _share(row: Row, column: str) -> float | None:
    """Return a percentage as a share, or None if the cell is empty."""
    text = row[column].removesuffix("%").strip().replace(",", ".")
    return float(Field(row.source, (column,), text, row).decimal(0, 200)) / 100 if text else None  # turbo exceeds 100


def _whole(row: Row, column: str, limit: int = INT_MAX // 1000) -> int:
    """Return a whole number, which may have separators of thousands or decimal places that are zero."""
    text = re.sub(r"[.,]00?$", "", row[column])
    text = re.sub(r"(?<=\d)[^\w-](?=\d{3}\b)", "", text)
    return Field(row.source, (column,), text, row).whole(0, limit)
