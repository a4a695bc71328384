"""Reader of OpenStack clusters: a folder with lists of the command line client, as an administrator gets them.

`FILES` below names the lists, each with the command that writes it.

Servers stay in their availability zone, on hosts whose aggregates have the same properties as those of their own host,
or none: no filter of Nova tells these apart. A trait that a flavor requires is known only of hosts that an aggregate
reserves for it. Servers whose flavor asks for certain hosts or devices in other ways stay where they are, since the
lists do not say which hosts would do. What a host has in use beyond the listed servers stays, so that no host is
emptied by mistake. Disabled hosts take no servers, but may be emptied. Nova checks every target again when it migrates
a server.

Servers that are being built and have no host yet wait for one, and so do those in status ERROR for which Nova found
none. Nova does not try again for these, so plans make room for them only if `--objective pending` is named.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import cache
from os.path import isfile
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.vm.cluster import INT_MAX, PM, VM, Cluster, Group, Waiting
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.placement_rules import PlacementRule, on_one_machine
from allocenv.problems.vm.readers import SHUT_OFF, Field, few_of, lifted_by, read_json
from allocenv.problems.vm.readers.hosts import settle_oversold, within_cores
from allocenv.problems.vm.text import singular
from allocenv.utils.errors import InputError

FILES = {  # name -> the command that writes it
    "hypervisors.json": "openstack --os-compute-api-version 2.87 hypervisor list --long -f json",
    "services.json": "openstack compute service list --service nova-compute -f json",
    "servers.json": "openstack server list --all-projects --long -f json",
    "flavors.json": "openstack flavor list --all --long -f json",
    "groups.json": "openstack server group list --all-projects --long -f json",
    "aggregates.json": "openstack aggregate list --long -f json",
}
AGGREGATES = "aggregates.json"  # may be missing
UNSIZED = "have a flavor that is not in flavors.json"
UNLISTED = "stand for servers that are not listed (--all-projects; old clients: --limit -1) or not yet resized"
LIVE = ("ACTIVE", "PAUSED")  # states in which Nova migrates a server without stopping it
# Flavor properties that any host can serve. Others select hosts or devices, or may do so.
HARMLESS = ("quota:", "hw_rng:", "hw_video:", "hw:cpu_cores", "hw:cpu_sockets", "hw:cpu_threads", "hw:cpu_max_",
            "hw:watchdog_action", "hw:boot_menu", "hw:vif_multiqueue_enabled")  # fmt: skip
OF_AGGREGATES = "aggregate_instance_extra_specs:"  # prefix of properties that the aggregates of a host must have
Marks = frozenset[tuple[str, str]]  # properties of aggregates that may decide which servers a host takes


class Flavor(NamedTuple):
    """Size of a server, and what ties it to certain hosts."""

    vcpus: int
    memory: int  # MiB
    disk: int  # GiB, unless the server boots from a volume
    ephemeral: int  # GiB
    ties: Marks  # properties that ask for hosts which the lists may not show
    marks: Marks


class Host(NamedTuple):
    """Hypervisor with its compute service."""

    vcpus: int
    memory: int  # MiB
    vcpus_used: int
    memory_used: int
    zone: str
    marks: Marks
    is_up: bool
    is_enabled: bool


def read_openstack(path: str | Path, overcommit: float | None = None, allow: Collection[str] = ()) -> Cluster:
    """Read a snapshot from the folder of the lists. `overcommit`: how many vCPUs a host may sell for each that it has.

    Raises:
        InputError: a missing list, or an invalid entry, with file and field.
    """
    folder = Path(path).parent if isfile(path) else Path(path)
    lists = {name: _read_list(folder / name) for name in FILES if name != AGGREGATES or isfile(folder / name)}
    flavors = _flavors(lists["flavors.json"], AGGREGATES in lists)
    hosts, name_of = _hosts(lists["hypervisors.json"], lists["services.json"], _marks(lists.get(AGGREGATES, ())))

    @cache
    def open_to(zone: str, marks: Marks, unmarked: bool) -> frozenset[str]:
        """Return the hosts of the zone (empty: any) with these marks, and perhaps also those without any."""
        return frozenset(
            name
            for name, one in hosts.items()
            if zone in ("", one.zone) and (one.marks == marks or (unmarked and not one.marks))
        )

    groups = {(row.label("ID"), policy): members for row in lists["groups.json"] for policy, members in _policies(row)}
    together = {uuid for (_, policy), members in groups.items() if policy == "affinity" for uuid in members}
    ids: dict[str, str] = {}
    vms: list[VM] = []
    sold: defaultdict[str, Counter[str]] = defaultdict(Counter)
    unsized: defaultdict[str, list[str]] = defaultdict(list)  # host -> servers of flavors that were deleted
    waiting: list[Waiting] = []
    disks: dict[str, int] = {}  # server -> GiB that may lie on its host
    unknown_hosts: list[str] = []
    for server in lists["servers.json"]:
        where = _text(server, "Host")
        if "Host" not in server.value:
            raise InputError(server.source, f"{server.name}.Host", "nothing", f"it from `{FILES['servers.json']}`")
        if not where and _text(server, "Status") not in ("BUILD", "ERROR"):  # deleted or shelved
            continue
        if where and where not in name_of:
            unknown_hosts.append(where)
            continue
        flavor = flavors.get(_text(server, "Flavor Name") or _text(server, "Flavor") or _text(server, "Flavor ID"))
        uuid = server.id("ID")
        ids[uuid] = f"{server.text('Name')} ({uuid})"
        if not where:
            may_run_on = open_to(_text(server, "Availability Zone"), flavor.marks if flavor else Marks(), False)
            waiting.append(_waiting(server, ids[uuid], flavor, uuid in together, may_run_on))
            continue
        host = name_of[where]
        if flavor is None:
            unsized[host].append(ids[uuid])
            continue
        sold[host].update(cpu=flavor.vcpus, memory=flavor.memory)
        zone, marks = hosts[host].zone, hosts[host].marks
        stays = _stays(server, flavor, uuid in together, marks) if hosts[host].is_up else "run on a host that is down"
        stays = "" if stays in lifted_by(allow) else stays
        if disk := flavor.ephemeral + (flavor.disk if _boots_from_image(server) else 0):
            disks[ids[uuid]] = disk
        bound = bool(flavor.marks) or any(key.startswith("trait:") for key, _ in marks)  # an image may ask for a trait
        vms.append(
            VM(
                id=ids[uuid],
                pm=host,
                cells=(0,),
                per_cell={"cpu": 1000 * flavor.vcpus, "memory": flavor.memory},
                movable=not stays,
                cost=1 + flavor.memory / 2**20,  # fewer migrations come before less memory copied, up to 1 TiB
                may_run_on=open_to(zone, marks, not bound),
                pin_reason=stays,
            )
        )
    pms: list[PM] = []
    others: list[VM] = []
    for name, one in hosts.items():
        rest = _others(name, one, sold[name], unsized[name])
        reserve = 0 if rest else max(one.memory_used - sold[name]["memory"], 0)
        cell = {"cpu": int(1000 * one.vcpus * _ratio(folder, one, overcommit)), "memory": max(one.memory - reserve, 0)}
        pms.append(PM(id=name, cells=(cell,), active=one.is_up and one.is_enabled, rack=one.zone))
        others += rest
    cores = {name: 1000 * host.vcpus for name, host in hosts.items()}
    sized = within_cores([*vms, *(one.vm for one in waiting)], cores)
    vms, waiting = sized[: len(vms)], [replace(one, vm=vm) for one, vm in zip(waiting, sized[len(vms) :], strict=True)]
    records = [*vms, *others]
    machines, overloads = settle_oversold(pms, records)
    running = {vm.id for vm in records}
    limits = {row.label("ID"): _servers_per_host(row) for row in lists["groups.json"]}
    affinities = []
    apart, preferences, themselves = [], [], {name: name for name in hosts}
    for (name, policy), members in groups.items():
        known = tuple(ids[uuid] for uuid in members if uuid in ids)
        if policy == "anti-affinity" and len(known) > 1:
            apart.append(Group(known, limit=limits[name], id=name))
        elif policy == "affinity":
            affinities.append(on_one_machine(f"affinity ({name})", [vm for vm in known if vm in running], hosts))
        elif policy.startswith("soft-"):
            near = policy == "soft-affinity"
            rule = PlacementRule(f"{policy} of group {name}", known, themselves, known)
            preferences.append(replace(rule, min_neighbours=1) if near else replace(rule, max_neighbours=0))
    notes = []
    if unknown_hosts:
        names = few_of(sorted(set(unknown_hosts)))
        notes.append(f"Servers on hosts that are not in hypervisors.json ({names}) are left out: {len(unknown_hosts)}.")
    if AGGREGATES not in lists:
        unknown = "Host aggregates are not known: targets may be kept for other servers, such as those that need GPUs"
        notes.append(f"{unknown}. Add {AGGREGATES}: {FILES[AGGREGATES]}")
    if disks:
        notes.append("Moves that may copy a disk say so. The lists do not show whether their targets have room for it.")
    if failed := [one.vm.id.partition(" (")[0] for one in waiting if not one.retried]:
        room = "--objective pending plans room to create them anew"
        notes.append(f"In status ERROR without a host, so that Nova does not try again: {few_of(failed)}. {room}.")
    # Nova's own ratio is not in the lists, and its filters may allow more hosts than those with equal properties.
    tightened = [] if overcommit else ["an assumed ratio of vCPUs (see --overcommit)"]
    if len({(host.zone, host.marks) for host in hosts.values()}) > 1:
        tightened.append("servers keep their zone and aggregates")
    cluster = build_with_waiting(str(folder), machines, records, apart, {}, waiting)
    return replace(
        cluster, overcommit=overcommit, preferences=tuple(preferences), notes=tuple(notes), disks=disks,
        overloads=tuple(overloads), hard_rules=tuple(affinities), tightened=tuple(tightened),
        largest_vm={name: 0 if one.marks else 1000 * one.vcpus for name, one in hosts.items()},
    )  # fmt: skip


def _ratio(folder: Path, host: Host, overcommit: float | None) -> float:
    """Return the vCPUs a core of a host: the lowest ratio that its aggregates or the user state, otherwise 1."""
    stated = [
        Field(str(folder / AGGREGATES), (key,), value) for key, value in host.marks if key == "cpu_allocation_ratio"
    ]
    ratios = [float(ratio.decimal(0, 1000)) for ratio in stated]
    return min([*ratios, overcommit] if overcommit else ratios, default=1.0)


def _servers_per_host(group: Field) -> int:
    """Return how many members of an anti-affinity group may share a host."""
    limit = _properties(group, "Rules").get("max_server_per_host", 1)
    return Field(group.source, ("Rules", "max_server_per_host"), limit, group).whole(1, INT_MAX)


def _read_list(file: Path) -> list[Field]:
    if not isfile(file):
        raise InputError(str(file), "file", "nothing", f"the output of `{FILES[file.name]}`")
    return read_json(file).each()


def _text(row: Field, key: str) -> str:
    found = row.label(key)
    return "" if found == "None" else found


def _properties(row: Field, column: str = "Properties") -> dict[str, str]:
    """Return the properties of a flavor or aggregate. Old clients write them as text: hw:mem_page_size='large', ..."""
    found = row.find(column)
    if found is not None and type(found.value) is str:
        return dict(re.findall("([^ ,=]+)='?([^',]*)", found.text(limit=INT_MAX)))
    return {name: value.label() for name, value in row.members(column).items()}


def _marks(aggregates: Iterable[Field]) -> dict[str, Marks]:
    """Return the properties of the aggregates that each host is in, without those that only order hosts."""
    found: defaultdict[str, Marks] = defaultdict(Marks)
    for row in aggregates:
        if row.find("Hosts") is None:
            raise InputError(row.source, f"{row.name}.Hosts", "nothing", "it from a newer openstack client")
        pairs = _properties(row).items()
        marks = Marks(pair for pair in pairs if not pair[0].endswith(("availability_zone", "_weight_multiplier")))
        for host in row.each("Hosts"):
            found[host.id()] |= marks
    return found


def _flavors(rows: Iterable[Field], has_aggregates: bool) -> dict[str, Flavor]:
    """Return the flavors by name and by id."""
    found = {}
    for row in rows:
        properties = _properties(row)
        marks = Marks((k.removeprefix(OF_AGGREGATES), v) for k, v in properties.items() if k.startswith(OF_AGGREGATES))
        known = (*HARMLESS, OF_AGGREGATES) if has_aggregates else HARMLESS
        flavor = Flavor(
            row.get("VCPUs").whole(0, INT_MAX // 1000),
            row.get("RAM").whole(0, INT_MAX),
            row.count("Disk"),
            row.count("Ephemeral"),
            ties=Marks(pair for pair in properties.items() if not pair[0].startswith(known)),
            marks=marks,
        )
        found[row.label("ID")] = found[row.id("Name")] = flavor
    return found


def _hosts(
    hypervisors: Iterable[Field], services: Iterable[Field], marks: Mapping[str, Marks]
) -> tuple[dict[str, Host], dict[str, str]]:
    """Return the hosts by the name of their compute service, and hypervisor name -> that name."""
    known = {row.id("Host"): row for row in services}
    short = {name.partition(".")[0]: name for name in known}
    hosts, name_of = {}, {}
    for row in hypervisors:
        name = row.id("Hypervisor Hostname")
        host = name if name in known else short.get(name.partition(".")[0])
        if host is None:
            raise row.get("Hypervisor Hostname").wrong("a host of services.json")
        if row.find("vCPUs") is None:
            raise InputError(row.source, f"{row.name}.vCPUs", "nothing", f"it from `{FILES['hypervisors.json']}`")
        vcpus, memory, vcpus_used, memory_used = (
            row.get(key).whole(0, INT_MAX) for key in ("vCPUs", "Memory MB", "vCPUs Used", "Memory MB Used")
        )
        is_up = _text(row, "State") == "up" and _text(known[host], "State") != "down"
        is_enabled = _text(known[host], "Status") == "enabled"
        zone = _text(known[host], "Zone")
        hosts[host] = Host(
            vcpus, memory, vcpus_used, memory_used, zone, marks.get(host, Marks()), is_up, is_enabled
        )  # fmt: skip
        name_of[name] = name_of[host] = host
    return hosts, name_of


def _others(name: str, host: Host, sold: Counter[str], unsized: list[str]) -> list[VM]:
    """Return what the host has in use beyond the servers of known size, as VMs that stay. [] if that is only memory.

    Memory alone is Nova's own reserve, which does not keep a host from being emptied.
    """
    vcpus = max(host.vcpus_used - sold["cpu"], 0)
    if not vcpus and not unsized:
        return []
    reason = UNSIZED if unsized else UNLISTED
    rest = {"cpu": 1000 * vcpus, "memory": max(host.memory_used - sold["memory"], 1)}
    return [
        VM(each, name, (0,), {"cpu": 0, "memory": 1} if i else rest, movable=False, pin_reason=reason)
        for i, each in enumerate(unsized or [f"others on {name}"])
    ]


def _stays(server: Field, flavor: Flavor, together: bool, marks: Marks) -> str:
    """Return why the server may not move, or an empty text."""
    status = _text(server, "Status")
    if _text(server, "Task State"):
        return "are busy with another task"
    if tied := _tied(flavor, together, marks):
        return tied
    return "" if status in LIVE else SHUT_OFF if status == "SHUTOFF" else f"have the status {status}"


def _tied(flavor: Flavor | None, together: bool, marks: Marks) -> str:
    """Return why it is not known which hosts would do, or an empty text. `marks`: of the server's own host."""
    if flavor is None:
        return UNSIZED
    if together:
        return "have to share a host with others (affinity of a server group)"
    ties = flavor.ties - {(key, value) for key, value in marks if key.startswith("trait:") and value == "required"}
    return f"have a flavor that asks for certain hosts or devices ({min(ties)[0]})" if ties else ""


def _waiting(server: Field, name: str, flavor: Flavor | None, together: bool, may_run_on: frozenset[str]) -> Waiting:
    """Return a server without a host."""
    needs = {} if flavor is None else {"cpu": 1000 * flavor.vcpus, "memory": flavor.memory}
    tied = _tied(flavor, together, Marks())
    reason = f"it {singular(tied)}" if tied else "" if may_run_on else "no host is in its zone and aggregates"
    vm = VM(name, "", (0,), needs, may_run_on=may_run_on)
    return Waiting(vm, reason=reason, retried=_text(server, "Status") == "BUILD")


def _boots_from_image(server: Field) -> bool:
    image = _text(server, "Image Name") or _text(server, "Image ID")
    return bool(image) and not image.startswith("N/A")  # (booted from volume)


def _policies(row: Field) -> list[tuple[str, list[str]]]:
    """Return each policy of a server group, with its members. Old clients write lists as text."""
    policy, listed = row.find("Policy") or row.get("Policies"), row.get("Members")
    policies, uuids = (
        [each.text() for each in found.each()] if type(found.value) is list else found.text(limit=INT_MAX).split(", ")
        for found in (policy, listed)
    )
    return [(each, uuids) for each in policies]
