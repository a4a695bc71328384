"""Random small clusters, which are often overloaded or break their own rules, in the formats that `plan vm` reads.

Tests check plans against these records, so that a mistake in a reader cannot hide itself.
"""

import csv
import json
import random
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from openpyxl import Workbook

from allocenv.problems.vm.readers.bytedance import write_bytedance
from allocenv.problems.vm.readers.table import read_table
from benchmarks.clusters.kubernetes_objects import HOST, ZONE, cluster, node, pod

GIB = 2**30
MHZ = 2000


@dataclass
class Machine:
    name: str
    cores: int = 16
    gib: int = 64
    zone: str = "a"


@dataclass
class Guest:
    name: str
    host: str
    cores: int = 2
    gib: int = 4
    load: float = 0.1  # cores in use
    app: str = "web"  # guests of "apart" may not share a host; pods of "spread" have maxSkew 1 over zones


def draw(rng: random.Random) -> tuple[list[Machine], list[Guest]]:
    """Return random machines and guests. The first machine is twice as likely as another to get a guest."""
    machines = [Machine(f"h{i}", rng.choice((8, 8, 16)), 32, rng.choice("abc")) for i in range(rng.randint(3, 5))]
    idle_cores = {machine.name: float(machine.cores) for machine in machines}

    guests = []
    for i in range(rng.randint(4, 12)):
        host = rng.choice([machines[0], *machines]).name
        cores = rng.choice((1, 2, 4))
        load = min(cores * rng.choice((0.25, 1.0, 1.0)), idle_cores[host])
        idle_cores[host] -= load
        app = rng.choice(("web", "api", "apart", "spread"))
        guests.append(Guest(f"{app}-{100 + i}", host, cores, rng.choice((2, 4, 14)), load, app))
    return machines, guests


def total(guests: list[Guest], machine: Machine, field: str) -> float:
    return sum(getattr(guest, field) for guest in guests if guest.host == machine.name)


def write_json(file: Path, content: object) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(content))
    return file


def write_csv(file: Path, rows: list[dict]) -> None:
    with file.open("w", newline="") as stream:
        writer = csv.DictWriter(stream, list(dict.fromkeys(column for row in rows for column in row)))
        writer.writeheader()
        writer.writerows(rows)


def kubernetes(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    apart = {"labelSelector": {"matchLabels": {"app": "apart"}}, "topologyKey": HOST}
    spread = {"labelSelector": {"matchLabels": {"app": "spread"}}, "topologyKey": ZONE, "maxSkew": 1}
    specs = defaultdict(dict)
    specs["apart"] = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}}
    specs["spread"] = {"topologySpreadConstraints": [spread]}

    nodes = [
        node(machine.name, str(machine.cores), f"{machine.gib}Gi", labels={ZONE: machine.zone}) for machine in machines
    ]
    pods = [
        pod(
            guest.name, guest.host, str(guest.cores), f"{guest.gib}Gi", labels={"app": guest.app}, spec=specs[guest.app]
        )
        for guest in guests
    ]
    return write_json(folder / "cluster.json", cluster(*nodes, *pods))


def proxmox(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    rows = []
    for machine in machines:
        size = {
            "maxcpu": machine.cores,
            "maxmem": machine.gib * GIB,
            "cpu": total(guests, machine, "load") / machine.cores,
        }
        rows.append({"id": f"node/{machine.name}", "type": "node", "node": machine.name, "status": "online", **size})

    for i, guest in enumerate(guests):
        size = {"maxcpu": guest.cores, "maxmem": guest.gib * GIB, "cpu": guest.load / guest.cores}
        names = {
            "id": f"qemu/{i}",
            "vmid": i,
            "name": guest.name,
            "tags": "plb_anti_affinity_x" * (guest.app == "apart"),
        }
        rows.append({"type": "qemu", "node": guest.host, "status": "running", **names, **size})
    return write_json(folder / "cluster.json", rows)


def rvtools_sheets(machines: list[Machine], guests: list[Guest]) -> dict[str, list[dict]]:
    sheets = defaultdict(list)
    for machine in machines:
        cpu_usage = 100 * total(guests, machine, "load") / machine.cores
        size = {"# Cores": machine.cores, "# Memory": 1024 * machine.gib, "CPU usage %": cpu_usage}
        sheets["vHost"].append(
            {"Host": machine.name, "Cluster": "c", "Speed": MHZ, "in Maintenance Mode": False, **size}
        )

    for guest in guests:
        rule = dict.fromkeys(
            ("Cluster rule(s)", "Cluster rule name(s)"), "Anti Affinity" if guest.app == "apart" else None
        )
        size = {"CPUs": guest.cores, "Memory": 1024 * guest.gib}
        sheets["vInfo"].append({"VM": guest.name, "Powerstate": "poweredOn", "Host": guest.host, **size, **rule})
        sheets["vCPU"].append({"VM": guest.name, "Overall": round(guest.load * MHZ)})
    return sheets


def write_sheets(folder: Path, sheets: dict[str, list[dict]]) -> Path:
    for name, rows in sheets.items():
        write_csv(folder / f"RVTools_tab{name}.csv", rows)
    return folder


def rvtools(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    workbook = Workbook()
    for name, rows in rvtools_sheets(machines, guests).items():
        sheet = workbook.create_sheet(name)
        sheet.append(list(rows[0]))
        for row in rows:
            sheet.append(list(row.values()))

    workbook.save(folder / "export.xlsx")
    return folder / "export.xlsx"


def openstack(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    lists = defaultdict(list)
    for machine in machines:
        size = {"vCPUs": machine.cores, "Memory MB": 1024 * machine.gib}
        used = {"vCPUs Used": total(guests, machine, "cores"), "Memory MB Used": 1024 * total(guests, machine, "gib")}
        lists["hypervisors"].append({"Hypervisor Hostname": machine.name, "State": "up", **size, **used})
        lists["services"].append({"Host": machine.name, "Zone": "nova", "Status": "enabled"})

    for guest in guests:
        lists["flavors"].append({"ID": guest.name, "Name": guest.name, "VCPUs": guest.cores, "RAM": 1024 * guest.gib})
        lists["servers"].append(
            {"ID": guest.name, "Name": guest.name, "Status": "ACTIVE", "Flavor": guest.name, "Host": guest.host}
        )

    # The client does not list a group's rules. Unless the user adds them, no placement is known to break the group.
    members = [guest.name for guest in guests if guest.app == "apart"]
    lists["groups"] = [{"ID": "x", "Policy": "anti-affinity", "Members": members, "Rules": {"max_server_per_host": 1}}]
    for name, rows in lists.items():
        write_json(folder / f"{name}.json", rows)
    return folder


def table(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    write_csv(
        folder / "pms.csv",
        [{"id": machine.name, "cpu": machine.cores, "memory_gib": machine.gib} for machine in machines],
    )
    vms = [
        {
            "id": guest.name,
            "pm": guest.host,
            "cpu": guest.cores,
            "memory_gib": guest.gib,
            "group": "x" * (guest.app == "apart"),
        }
        for guest in guests
    ]
    write_csv(folder / "vms.csv", vms)
    return folder


def bytedance(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    (folder / "cluster.json").write_text(write_bytedance(read_table(table(folder, machines, guests))))
    return folder / "cluster.json"


# Without OpenB: its trace holds no placement that could break a rule.
WRITERS = {writer.__name__: writer for writer in (bytedance, kubernetes, openstack, proxmox, rvtools, table)}
