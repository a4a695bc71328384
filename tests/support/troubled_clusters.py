"""Random small clusters, often overloaded or against their own rules, written in the formats that `plan vm` reads.

Tests judge plans by these records, never by what a reader makes of the files.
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
from benchmarks.kubernetes_objects import HOST, ZONE, cluster, node, pod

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
    machines = [Machine(f"h{i}", rng.choice((8, 8, 16)), 32, rng.choice("abc")) for i in range(rng.randint(3, 5))]
    idle = {machine.name: float(machine.cores) for machine in machines}
    guests = []
    for i in range(rng.randint(4, 12)):
        host = rng.choice([machines[0], *machines]).name
        cores = rng.choice((1, 2, 4))
        load = min(cores * rng.choice((0.25, 1.0, 1.0)), idle[host])
        idle[host] -= load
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
    nodes = [node(m.name, str(m.cores), f"{m.gib}Gi", labels={ZONE: m.zone}) for m in machines]
    pods = [pod(g.name, g.host, str(g.cores), f"{g.gib}Gi", labels={"app": g.app}, spec=specs[g.app]) for g in guests]
    return write_json(folder / "cluster.json", cluster(*nodes, *pods))


def proxmox(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    rows = []
    for m in machines:
        size = {"maxcpu": m.cores, "maxmem": m.gib * GIB, "cpu": total(guests, m, "load") / m.cores}
        rows.append({"id": f"node/{m.name}", "type": "node", "node": m.name, "status": "online", **size})
    for i, g in enumerate(guests):
        size = {"maxcpu": g.cores, "maxmem": g.gib * GIB, "cpu": g.load / g.cores}
        names = {"id": f"qemu/{i}", "vmid": i, "name": g.name, "tags": "plb_anti_affinity_x" * (g.app == "apart")}
        rows.append({"type": "qemu", "node": g.host, "status": "running", **names, **size})
    return write_json(folder / "cluster.json", rows)


def rvtools_sheets(machines: list[Machine], guests: list[Guest]) -> dict[str, list[dict]]:
    sheets = defaultdict(list)
    for m in machines:
        size = {"# Cores": m.cores, "# Memory": 1024 * m.gib, "CPU usage %": 100 * total(guests, m, "load") / m.cores}
        sheets["vHost"].append({"Host": m.name, "Cluster": "c", "Speed": MHZ, "in Maintenance Mode": False, **size})
    for g in guests:
        rule = dict.fromkeys(("Cluster rule(s)", "Cluster rule name(s)"), "Anti Affinity" if g.app == "apart" else None)
        size = {"CPUs": g.cores, "Memory": 1024 * g.gib}
        sheets["vInfo"].append({"VM": g.name, "Powerstate": "poweredOn", "Host": g.host, **size, **rule})
        sheets["vCPU"].append({"VM": g.name, "Overall": round(g.load * MHZ)})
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
    for m in machines:
        size = {"vCPUs": m.cores, "Memory MB": 1024 * m.gib}
        used = {"vCPUs Used": total(guests, m, "cores"), "Memory MB Used": 1024 * total(guests, m, "gib")}
        lists["hypervisors"].append({"Hypervisor Hostname": m.name, "State": "up", **size, **used})
        lists["services"].append({"Host": m.name, "Zone": "nova", "Status": "enabled"})
    for g in guests:
        lists["flavors"].append({"ID": g.name, "Name": g.name, "VCPUs": g.cores, "RAM": 1024 * g.gib})
        lists["servers"].append({"ID": g.name, "Name": g.name, "Status": "ACTIVE", "Flavor": g.name, "Host": g.host})
    lists["groups"] = [{"ID": "x", "Policy": "anti-affinity", "Members": [g.name for g in guests if g.app == "apart"]}]
    for name, rows in lists.items():
        write_json(folder / f"{name}.json", rows)
    return folder


def table(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    write_csv(folder / "pms.csv", [{"id": m.name, "cpu": m.cores, "memory_gib": m.gib} for m in machines])
    vms = [
        {"id": g.name, "pm": g.host, "cpu": g.cores, "memory_gib": g.gib, "group": "x" * (g.app == "apart")}
        for g in guests
    ]
    write_csv(folder / "vms.csv", vms)
    return folder


def bytedance(folder: Path, machines: list[Machine], guests: list[Guest]) -> Path:
    (folder / "cluster.json").write_text(write_bytedance(read_table(table(folder, machines, guests))))
    return folder / "cluster.json"


# Without OpenB: its trace holds no placement that could break a rule.
WRITERS = {writer.__name__: writer for writer in (bytedance, kubernetes, openstack, proxmox, rvtools, table)}
