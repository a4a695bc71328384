"""Reader of Proxmox VE clusters.

    pvesh get /cluster/resources --output-format json > cluster.json
    pvesh get /cluster/ha/rules --output-format json > rules.json           (beside it, if HA manages guests)

Before Proxmox VE 9, which has groups instead of rules:

    pvesh get /cluster/ha/groups --output-format json > rules.json
    pvesh get /cluster/ha/resources --output-format json > members.json

The input is the first file, or a folder where it is called resources.json. Without the rules, guests that HA manages
stay. With them, they go where HA would put them: to the available nodes with the highest priority. The tags of the load
balancer ProxLB (`plb_ignore_...`, `plb_pin_NODE`, `plb_affinity_...`, `plb_anti_affinity_...`) are honoured. Nodes in
maintenance take no guests, but may be emptied.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Set
from dataclasses import replace
from os.path import isdir, isfile
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.vm.cluster import INT_MAX, VM, Cluster, Group, Overcommit
from allocenv.problems.vm.placement_rules import on_one_machine, only_on
from allocenv.problems.vm.readers import CONTAINER, Field, lifted_by, read_json
from allocenv.problems.vm.readers.hosts import Host, build_from_hosts
from allocenv.problems.vm.text import resolve_machine_names
from allocenv.utils.errors import InputError

RESOURCES, RULES, MEMBERS = "resources.json", "rules.json", "members.json"
MIB = 2**20
MAX_USAGE = 100  # times its cores; a guest may be measured above 1, since the threads of QEMU count too
UNEXPLAINED = 0.25  # share of a node's memory; its system seldom uses more
UNLISTED = "stand for memory that no listed guest uses (root@pam sees all guests; or a large cache of ZFS)"
HA_KIND = {"qemu": "vm", "lxc": "ct"}  # how HA names guests: vm:100, ct:200


class Rules(NamedTuple):
    """What HA demands of guests, which are named as in `vm:100`."""

    nodes: Mapping[str, frozenset[str]]  # guest -> where HA puts it; any other: anywhere
    apart: Mapping[str, list[str]]  # rule -> guests that may not share a node
    together: Mapping[str, list[str]]  # rule -> guests that must share a node


def read_proxmox(
    path: str | Path, overcommit: Overcommit = None, allow: Collection[str] = (), drain: Collection[str] = ()
) -> Cluster:
    """Read a snapshot from the list of the cluster's resources, with the rules of HA beside it, or from their folder.

    Args:
        drain: nodes to be emptied, where HA puts no guests either.
        overcommit: how many vCPUs a node may sell for each core that it has; None: see `hosts.py`,
            since Proxmox itself sets no limit. Memory is never sold twice.

    Raises:
        InputError: an invalid entry, with file and field.
    """
    file = Path(path) / RESOURCES if isdir(path) else Path(path)
    rows = _read_list(file)
    nodes = [row for row in rows if row.label("type") == "node" and row.label("status") == "online"]
    online = {row.id("node"): row for row in nodes}
    if not online:
        raise InputError(str(file), "document", "no node that is online", "`pvesh get /cluster/resources`, unfiltered")
    available = {name for name, row in online.items() if _is_active(row)}.difference(
        resolve_machine_names(drain, online)
    )
    rules = _rules(file.parent, available) if isfile(file.parent / RULES) else None
    guests = [row for row in rows if row.label("type") in HA_KIND and row.id("node") in online]
    stopped = [row for row in guests if row.label("status") == "stopped"]
    guests = [row for row in guests if row.label("status") != "stopped"]
    taken = Counter[str]()
    for row in guests:
        taken[row.id("node")] += row.count("mem")
    groups: defaultdict[str, list[str]] = defaultdict(list)
    vms, ids = [], {}
    loads = {}
    for row in guests:
        vm = _vm(row, rules, groups, allow, online.keys())
        vms.append(vm)
        ids[_ha_name(row)] = vm.id
        if (usage := _cpu_usage(row)) is not None:
            loads[vm.id] = usage * vm.per_cell["cpu"]
    for rule, members in ({} if rules is None else rules.apart).items():
        groups[f"rule {rule}"] = [ids[name] for name in members if name in ids]
    together = {tag: groups.pop(tag) for tag in list(groups) if tag.startswith("plb_affinity")}
    for rule, members in ({} if rules is None else rules.together).items():
        together[f"rule {rule}"] = [ids[name] for name in members if name in ids]
    hard_rules = [on_one_machine(f"affinity ({name})", members, online) for name, members in together.items()]
    for vm in vms:
        if vm.may_run_on is not None and vm.pm in available - vm.may_run_on:
            hard_rules.append(only_on("node affinity (HA or plb_pin)", [vm.id], vm.may_run_on))

    hosts = []
    for name, row in online.items():
        others = _others(name, row, taken[name])
        hosts.append(_host(name, row, 0 if others else row.count("mem") - taken[name]))
        vms += [others] if others else []
    apart = [Group(tuple(members), id=name) for name, members in groups.items() if len(members) > 1]
    cluster = build_from_hosts(str(path), hosts, vms, apart, loads, overcommit, drain)

    notes = []
    storages = [row for row in rows if row.label("type") == "storage" and not row.count("shared")]
    local = {row.label("storage") for row in storages if re.search("images|rootdir", row.text("content"))}
    if local:
        notes.append(f"Disks on storage that is not shared ({', '.join(sorted(local)[:5])}) are copied on migration.")
    if stopped:
        notes.append(f"Stopped guests and templates ({len(stopped)}) are not planned for: their nodes still hold them.")
    return replace(cluster, notes=(*notes, *cluster.notes), hard_rules=tuple(hard_rules))


def _read_list(file: Path) -> list[Field]:
    """Return the entries as `pvesh` prints them, or as the API does, within `data`."""
    document = read_json(file)
    return (document.get("data") if isinstance(document.value, dict) else document).each()


def _ha_name(row: Field) -> str:
    return f"{HA_KIND[row.label('type')]}:{row.label('vmid')}"


def _host(name: str, row: Field, system_bytes: int) -> Host:
    return Host(
        name=name,
        cluster="the cluster",
        millicores=row.get("maxcpu").scaled(1000, up=False),
        memory=row.get("maxmem").whole(0, INT_MAX * MIB) // MIB,
        active=_is_active(row),
        cpu_usage=_cpu_usage(row),
        system_memory=system_bytes // MIB,
    )


def _cpu_usage(row: Field) -> float | None:
    """Return the measured share of a node's or guest's cores that is busy, if the list has it."""
    usage = row.find("cpu")
    return None if usage is None else float(usage.decimal(0, MAX_USAGE))


def _is_active(node: Field) -> bool:
    return node.label("hastate") in ("", "online")  # not in maintenance


def _others(name: str, row: Field, taken: int) -> VM | None:
    """Return the memory that is in use beyond the guests' own, as a VM that stays, or None if that is the system's."""
    own = row.count("mem") - taken
    if own <= UNEXPLAINED * row.get("maxmem").whole(0, INT_MAX * MIB):
        return None
    return VM(f"others on {name}", name, (0,), {"cpu": 0, "memory": own // MIB}, movable=False, pin_reason=UNLISTED)


def _vm(
    row: Field, rules: Rules | None, groups: defaultdict[str, list[str]], allow: Collection[str], nodes: Set[str]
) -> VM:
    """Return the guest, and enter it into the groups that its tags name."""
    tags = [tag for tag in re.split("[;, ]", row.label("tags")) if tag]
    pins = frozenset(tag.removeprefix("plb_pin_") for tag in tags if tag.startswith("plb_pin_"))
    name = f"{row.id('id')} ({row.label('name')})"
    managed = row.label("hastate") not in ("", "ignored")
    stays = ""
    if row.label("status") != "running":
        stays = "are paused"
    elif row.label("lock"):
        stays = "are locked by another task"
    elif any(tag.startswith("plb_ignore") for tag in tags):
        stays = "have a tag plb_ignore"
    elif any(tag.startswith("plb_affinity") for tag in tags):
        stays = "must share a node with others (tag plb_affinity)"
    elif managed and rules is None:
        what = "pvesh get /cluster/ha/rules --output-format json; before Proxmox VE 9, /cluster/ha/groups"
        how = f"put {RULES} beside the list: {what}"
        stays = f"are managed by HA, whose rules are not known ({how})"
    elif managed and rules is not None and any(_ha_name(row) in group for group in rules.together.values()):
        stays = "must share a node with others (rule of HA)"
    elif row.label("type") == "lxc" and CONTAINER not in lifted_by(allow):
        stays = CONTAINER
    for tag in tags:
        if tag.startswith(("plb_anti_affinity", "plb_affinity")):
            groups[tag].append(name)
    preferred = rules.nodes.get(_ha_name(row)) if managed and rules is not None else None
    asked = [pins] if pins else []
    if preferred is not None:
        asked.append(preferred)  # rules that contradict each other leave no node
    return VM(
        id=name,
        pm=row.id("node"),
        cells=(0,),
        per_cell={
            "cpu": row.get("maxcpu").scaled(1000, up=True),
            "memory": -(-row.get("maxmem").whole(0, INT_MAX * MIB) // MIB),
        },
        movable=not stays,
        cost=1 + row.get("maxmem").whole(0, INT_MAX * MIB) / 2**40,  # fewer come before less memory copied, up to 1 TiB
        may_run_on=frozenset(nodes).intersection(*asked) if asked else None,
        pin_reason=stays,
    )


def _rules(folder: Path, available: Set[str]) -> Rules:
    """Return the enabled rules, or the groups. HA moves guests back to the preferred nodes, so they are binding."""
    rows = _read_list(folder / RULES)
    in_group: defaultdict[str, list[str]] = defaultdict(list)
    if any(row.find("group") for row in rows):
        if not isfile(folder / MEMBERS):
            how = "the output of `pvesh get /cluster/ha/resources --output-format json`, with the members of the groups"
            raise InputError(str(folder / MEMBERS), "file", "nothing", how)
        for one in _read_list(folder / MEMBERS):
            in_group[one.label("group")].append(one.id("sid"))
    nodes: dict[str, frozenset[str]] = {}
    apart: dict[str, list[str]] = {}
    together: dict[str, list[str]] = {}
    for row in rows:
        if row.label("disable") == "1":
            continue
        guests = in_group[row.label("group")]
        if row.find("group") is None:
            guests = [name.strip() for name in row.get("resources").text(limit=INT_MAX).split(",")]
        if row.label("type") in ("node-affinity", "group"):
            priorities = {name: value for name, value in _priorities(row.get("nodes")).items() if name in available}
            best = max(priorities.values(), default=0)
            if priorities or "1" in (row.label("strict"), row.label("restricted")):  # otherwise, any node will do
                nodes |= dict.fromkeys(guests, frozenset(name for name, value in priorities.items() if value == best))
        elif row.label("affinity") == "negative":
            apart[row.label("rule")] = guests
        else:
            together[row.label("rule")] = guests
    return Rules(nodes, apart, together)


def _priorities(nodes: Field) -> dict[str, int]:
    """Read the nodes of a rule, such as `pve1:2,pve2`; a missing priority is 0."""
    found = {}
    for node in nodes.text(limit=INT_MAX).split(","):
        name, _, priority = node.strip().partition(":")
        if not (priority or "0").isdecimal() or len(priority) > 9:
            raise nodes.wrong("nodes with priorities, as pve1:2,pve2")
        found[name] = int(priority or 0)
    return found
