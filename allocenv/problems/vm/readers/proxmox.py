"""Proxmox VE reader. Export the input with:

    pvesh get /cluster/resources --output-format json > cluster.json
    pvesh get /cluster/ha/rules --output-format json > rules.json           (same folder; only if HA manages guests)
    pvesh get /cluster/ha/resources --output-format json > members.json     (likewise)

Before Proxmox VE 9, which has groups instead of rules:

    pvesh get /cluster/ha/groups --output-format json > rules.json

Pass the first file, or a folder in which it is named resources.json.

- Without the rules, HA-managed guests are pinned. With them, these guests go where HA would put them: to the available
  nodes with the highest priority. Without failback, HA leaves a guest on any node that its rule allows, so the
  priorities are only a preference (`select_service_node` in pve-ha-manager).
- Without the members, failback is not known. A guest then moves only to those nodes, but may stay where HA has left it.
- ProxLB tags (`plb_ignore_...`, `plb_pin_NODE`, `plb_affinity_...`, `plb_anti_affinity_...`) are honoured.
- Nodes in maintenance accept no guests, but may be emptied.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from os.path import isdir, isfile
from pathlib import Path

from allocenv.problems.vm.cluster.cluster import INT_MAX, VM, Cluster, Group, Overcommit
from allocenv.problems.vm.cluster.placement_rules import PlacementRule, on_one_machine, only_on
from allocenv.problems.vm.cluster.text import count_of, resolve_machine_names
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.hosts import Host, build_from_hosts, names_by_host
from allocenv.problems.vm.readers.overcommit import migration_cost
from allocenv.problems.vm.readers.parsing import read_json
from allocenv.problems.vm.readers.pinning import CONTAINER, ignored_pin_reasons
from allocenv.utils.display.spelling import short_list
from allocenv.utils.errors import InputError
from allocenv.utils.notes import Note, Weight

RESOURCES_FILE = "resources.json"
RULES_FILE = "rules.json"
MEMBERS_FILE = "members.json"

MIB = 2**20  # bytes
MAX_CPU_USAGE = 100  # relative to the core count; a guest may exceed 1, since QEMU's own threads count too
MAX_SYSTEM_MEMORY_FRACTION = 0.25  # a node's operating system seldom uses more
MAX_PRIORITY_DIGITS = 9
HA_PREFIXES = {"qemu": "vm", "lxc": "ct"}  # by guest type; HA names guests vm:100 and ct:200

UNLISTED_GUESTS = "stand for memory that no listed guest uses (root@pam sees all guests; or a large ZFS cache)"
UNKNOWN_HA_RULES = (
    f"are managed by HA, whose rules are not known (put {RULES_FILE} beside the list: "
    "pvesh get /cluster/ha/rules --output-format json; before Proxmox VE 9, /cluster/ha/groups)"
)

UNCHECKED_DISKS = Note("Whether the targets have room for local disks is not checked.", Weight.SETTING)


@dataclass
class _HaRules:
    """The enabled rules of the high availability manager, which names guests as in `vm:100`."""

    nodes: dict[str, frozenset[str]] = field(default_factory=dict)  # guest -> where HA puts it; missing: anywhere
    preferred_nodes: dict[str, frozenset[str]] = field(default_factory=dict)  # for guests without failback
    anti_affinities: dict[str, list[str]] = field(default_factory=dict)  # rule -> guests that may not share a node
    affinities: dict[str, list[str]] = field(default_factory=dict)  # rule -> guests that must share a node


def read_proxmox(
    path: str | Path,
    overcommit: Overcommit = None,
    allow: Collection[str] = (),
    drain: Collection[str] = (),
    memory_reserve: float | None = None,
) -> Cluster:
    """Read a snapshot from the cluster's resource list, and from the HA rules in the same folder.

    Args:
        path: the resource list, or its folder.
        overcommit: the maximum number of vCPUs per physical core. If None, it is inferred (see `hosts.py`). Memory is
            never overcommitted.
        allow: keys of `ALLOW_SWITCHES`, which unpin some guests.
        drain: the nodes to empty. They do not count as available to HA.
        memory_reserve: see `build_from_hosts`.

    Raises:
        InputError: an entry is invalid.
    """
    file = Path(path) / RESOURCES_FILE if isdir(path) else Path(path)
    resources = _read_list(file)
    nodes = {node.name("node"): node for node in _of_type(resources, "node") if node.as_text("status") == "online"}
    if not nodes:
        raise InputError(str(file), "document", "no node that is online", "`pvesh get /cluster/resources`, unfiltered")

    active_nodes = {name for name, node in nodes.items() if _is_active(node)}
    available_nodes = active_nodes.difference(resolve_machine_names(drain, nodes))

    all_guests = [guest for guest in _of_type(resources, *HA_PREFIXES) if guest.name("node") in nodes]
    guests = [guest for guest in all_guests if not _is_stopped(guest)]
    ha_rules = _read_ha_rules(file.parent, guests, available_nodes) if isfile(file.parent / RULES_FILE) else None

    vms = []
    loads = {}
    for guest in guests:
        vm = _parse_guest(guest, ha_rules, allow, nodes.keys())
        vms.append(vm)
        if (usage := _cpu_usage(guest)) is not None:
            loads[vm.id] = usage * vm.per_cell["cpu"]

    groups, hard_rules = _placement_rules(guests, vms, ha_rules or _HaRules(), nodes, available_nodes)
    hosts, placeholder_vms = _parse_nodes(nodes, guests)
    cluster = build_from_hosts(
        str(path), hosts, vms + placeholder_vms, groups, loads, overcommit, drain, memory_reserve
    )
    notes = [*_offline_notes(resources, nodes), *_notes(resources, n_stopped=len(all_guests) - len(guests))]
    preferences = _node_preferences(guests, ha_rules or _HaRules())
    return replace(
        cluster,
        notes=(*notes, *cluster.notes),
        hard_rules=tuple(hard_rules),
        preferences=(*cluster.preferences, *preferences),
        stopped_vms=names_by_host((guest.name("node"), _vm_id(guest)) for guest in all_guests if _is_stopped(guest)),
        plan_notes=(UNCHECKED_DISKS,) if _local_storages(resources) else (),
    )


def _read_list(file: Path) -> list[Field]:
    """Return the entries of a bare list (from `pvesh`) or of one wrapped in `data` (from the API)."""
    document = read_json(file)
    if isinstance(document.value, dict):
        document = document.require("data")
    return document.elements()


def _of_type(resources: Sequence[Field], *types: str) -> list[Field]:
    return [resource for resource in resources if resource.as_text("type") in types]


def _memory_bytes(resource: Field) -> int:
    return resource.require("maxmem").integer(0, INT_MAX * MIB)


def _cpu_usage(resource: Field) -> float | None:
    """Return the CPU usage of a node or guest as a fraction of its cores; None if it is not listed."""
    usage = resource.find("cpu")
    return None if usage is None else usage.real(0, MAX_CPU_USAGE)


def _offline_notes(resources: Sequence[Field], online_nodes: Collection[str]) -> list[Note]:
    """Return a note on the nodes that are offline or not listed, which are left out together with their guests."""
    guest_nodes = [guest.name("node") for guest in _of_type(resources, *HA_PREFIXES)]
    all_nodes = dict.fromkeys([*(node.name("node") for node in _of_type(resources, "node")), *guest_nodes])
    offline_nodes = [name for name in all_nodes if name not in online_nodes]
    if not offline_nodes:
        return []

    guests = count_of(sum(name not in online_nodes for name in guest_nodes), "guest")
    return [
        Note(f"Nodes that are not online ({short_list(offline_nodes)}) are left out, with {guests}.", Weight.SETTING)
    ]


def _is_stopped(guest: Field) -> bool:
    return guest.as_text("status") == "stopped"


def _local_storages(resources: Sequence[Field]) -> set[str]:
    """Return the storages for guests' disks that are not shared. The list does not say which guests use them."""
    local_storages = set()
    for storage in _of_type(resources, "storage"):
        if not storage.count("shared") and re.search("images|rootdir", storage.text("content")):
            local_storages.add(storage.as_text("storage"))
    return local_storages


def _notes(resources: Sequence[Field], n_stopped: int) -> list[Note]:
    notes = []
    if local_storages := _local_storages(resources):
        names = ", ".join(sorted(local_storages)[:5])
        notes.append(Note(f"Disks on storage that is not shared ({names}) are copied on migration.", Weight.DETAIL))
    if n_stopped:
        text = f"Stopped guests and templates ({n_stopped}) are not planned for: their nodes still hold them."
        notes.append(Note(text, Weight.DETAIL))
    return notes


# --- Nodes ---


def _is_active(node: Field) -> bool:
    return node.as_text("hastate") in ("", "online")  # not in maintenance


def _parse_nodes(nodes: Mapping[str, Field], guests: Sequence[Field]) -> tuple[list[Host], list[VM]]:
    """Return the hosts, and pinned placeholder VMs for memory that neither guests nor the system account for."""
    guest_bytes = Counter[str]()
    for guest in guests:
        guest_bytes[guest.name("node")] += _bytes_on_node(guest)

    hosts = []
    placeholder_vms = []
    for name, node in nodes.items():
        system_bytes = node.count("mem") - guest_bytes[name]
        if system_bytes > MAX_SYSTEM_MEMORY_FRACTION * _memory_bytes(node):
            demand = {"cpu": 0, "memory": system_bytes // MIB}
            placeholder_vms.append(
                VM(f"others on {name}", name, (0,), demand, movable=False, pin_reason=UNLISTED_GUESTS)
            )
            system_bytes = 0

        host = Host(
            name=name,
            cluster="the cluster",
            millicores=node.require("maxcpu").scaled(UNITS["cpu"], round_up=False),
            memory=_memory_bytes(node) // MIB,
            active=_is_active(node),
            cpu_usage=_cpu_usage(node),
            system_memory=system_bytes // MIB,
        )
        hosts.append(host)
    return hosts, placeholder_vms


# --- Guests ---


def _vm_id(guest: Field) -> str:
    return f"{guest.name('id')} ({guest.as_text('name')})"


def _bytes_on_node(guest: Field) -> int:
    """Return the memory that a guest takes of its node; if that is not listed, the most that it can take.

    With a balloon driver, a virtual machine's `mem` is only what it uses inside (`vmstatus` in qemu-server).
    """
    if guest.as_text("type") == "lxc":
        return guest.count("mem")
    return guest.count("memhost") or _memory_bytes(guest)  # listed from Proxmox VE 9 on


def _ha_name(guest: Field) -> str:
    return f"{HA_PREFIXES[guest.as_text('type')]}:{guest.as_text('vmid')}"


def _is_ha_managed(guest: Field) -> bool:
    return guest.as_text("hastate") not in ("", "ignored")


def _tags(guest: Field, prefix: str) -> list[str]:
    return [tag for tag in re.split("[;, ]", guest.as_text("tags")) if tag.startswith(prefix)]


def _parse_guest(guest: Field, ha_rules: _HaRules | None, allow: Collection[str], nodes: Set[str]) -> VM:
    node_sets = []
    if pin_tags := _tags(guest, "plb_pin_"):
        node_sets.append(frozenset(tag.removeprefix("plb_pin_") for tag in pin_tags))
    if ha_rules is not None and _is_ha_managed(guest) and _ha_name(guest) in ha_rules.nodes:
        node_sets.append(ha_rules.nodes[_ha_name(guest)])
    # Rules that contradict each other leave no node.
    may_run_on = frozenset(nodes).intersection(*node_sets) if node_sets else None

    vm_id = _vm_id(guest)
    pin_reason = _pin_reason(guest, ha_rules, allow)
    cpu = guest.require("maxcpu").scaled(UNITS["cpu"], round_up=True)
    memory_bytes = _memory_bytes(guest)
    return VM(
        id=vm_id,
        pm=guest.name("node"),
        cells=(0,),
        per_cell={"cpu": cpu, "memory": -(-memory_bytes // MIB)},
        movable=not pin_reason,
        cost=migration_cost(memory_bytes / MIB),
        may_run_on=may_run_on,
        pin_reason=pin_reason,
    )


def _pin_reason(guest: Field, ha_rules: _HaRules | None, allow: Collection[str]) -> str:
    """Return why the guest may not move; empty if it may."""
    is_managed = _is_ha_managed(guest)
    if guest.as_text("status") != "running":
        return "are paused"
    if guest.as_text("lock"):
        return "are locked by another task"
    if _tags(guest, "plb_ignore"):
        return "have a tag plb_ignore"
    if _tags(guest, "plb_affinity"):
        return "must share a node with others (tag plb_affinity)"

    if is_managed:
        if ha_rules is None:
            return UNKNOWN_HA_RULES
        if any(_ha_name(guest) in members for members in ha_rules.affinities.values()):
            return "must share a node with others (HA rule)"

    if guest.as_text("type") == "lxc" and CONTAINER not in ignored_pin_reasons(allow):
        return CONTAINER
    return ""


def _placement_rules(
    guests: Sequence[Field], vms: Sequence[VM], ha_rules: _HaRules, nodes: Collection[str], available_nodes: Set[str]
) -> tuple[list[Group], list[PlacementRule]]:
    """Return the anti-affinity groups and the hard rules: guest affinities, and node affinities that are broken now."""
    anti_affinities, affinities = _guest_groups(guests, ha_rules)
    groups = [Group(tuple(members), id=name) for name, members in anti_affinities.items() if len(members) > 1]

    hard_rules = [on_one_machine(f"affinity ({name})", members, nodes) for name, members in affinities.items()]
    for vm in vms:
        if vm.may_run_on is not None and vm.pm in available_nodes - vm.may_run_on:
            hard_rules.append(only_on("node affinity (HA or plb_pin)", [vm.id], vm.may_run_on))
    return groups, hard_rules


def _node_preferences(guests: Sequence[Field], ha_rules: _HaRules) -> list[PlacementRule]:
    """Return a preference for each set of nodes that guests without failback would rather run on."""
    vm_ids = defaultdict[frozenset[str], list[str]](list)
    for guest in guests:
        if _is_ha_managed(guest) and _ha_name(guest) in ha_rules.preferred_nodes:
            vm_ids[ha_rules.preferred_nodes[_ha_name(guest)]].append(_vm_id(guest))
    return [only_on("node priority (HA)", members, nodes) for nodes, members in vm_ids.items()]


def _guest_groups(guests: Sequence[Field], ha_rules: _HaRules) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return the VM ids under each anti-affinity rule, and under each affinity rule, from tags and from HA."""
    anti_affinities = defaultdict[str, list[str]](list)
    affinities = defaultdict[str, list[str]](list)
    for guest in guests:
        for tag in _tags(guest, "plb_anti_affinity"):
            anti_affinities[tag].append(_vm_id(guest))
        for tag in _tags(guest, "plb_affinity"):
            affinities[tag].append(_vm_id(guest))

    vm_ids = {_ha_name(guest): _vm_id(guest) for guest in guests}
    for rule, members in ha_rules.anti_affinities.items():
        anti_affinities[f"rule {rule}"] = [vm_ids[name] for name in members if name in vm_ids]
    for rule, members in ha_rules.affinities.items():
        affinities[f"rule {rule}"] = [vm_ids[name] for name in members if name in vm_ids]
    return anti_affinities, affinities


# --- High availability ---


def _read_ha_rules(folder: Path, running_guests: Sequence[Field], available_nodes: Set[str]) -> _HaRules:
    """Read the HA rules or groups. With failback, HA moves guests back to their preferred nodes, so these bind."""
    entries = _read_list(folder / RULES_FILE)
    has_groups = any(entry.find("group") for entry in entries)
    members = _read_members(folder / MEMBERS_FILE, is_required=has_groups)
    failback_of = {member.name("sid"): member.as_text("failback") != "0" for member in members}
    node_of = {_ha_name(guest): guest.name("node") for guest in running_guests}

    rules = _HaRules()
    for entry in entries:
        if entry.as_text("disable") == "1":
            continue

        guests = _guests_of_rule(entry, members)
        if entry.as_text("type") in ("node-affinity", "group"):
            priorities = _parse_priorities(entry.require("nodes"))
            if "1" in (entry.as_text("strict"), entry.as_text("restricted")):
                rules.nodes.update(dict.fromkeys(guests, frozenset(priorities) & available_nodes))

            best_nodes = _best_nodes(priorities, available_nodes)
            for guest in guests if best_nodes else ():
                if entry.as_text("nofailback") == "1" or failback_of.get(guest) is False:
                    rules.preferred_nodes[guest] = best_nodes
                elif guest not in failback_of and node_of.get(guest) in rules.nodes.get(guest, available_nodes):
                    rules.nodes[guest] = best_nodes | {node_of[guest]}  # with failback, HA would have moved it
                else:
                    rules.nodes[guest] = best_nodes
        elif entry.as_text("affinity") == "negative":
            rules.anti_affinities[entry.as_text("rule")] = guests
        else:
            rules.affinities[entry.as_text("rule")] = guests
    return rules


def _guests_of_rule(entry: Field, members: Sequence[Field]) -> list[str]:
    """Return the HA names of the guests under a rule or group. Only rules list their guests themselves."""
    is_group = entry.find("group") is not None
    if is_group:
        return [member.name("sid") for member in members if member.as_text("group") == entry.as_text("group")]
    return [name.strip() for name in entry.require("resources").text(max_length=INT_MAX).split(",")]


def _read_members(file: Path, is_required: bool) -> list[Field]:
    """Return HA's own entries for its guests, which have their group or their failback setting."""
    if isfile(file):
        return _read_list(file)
    if is_required:
        expected = (
            "the output of `pvesh get /cluster/ha/resources --output-format json`, with the members of the groups"
        )
        raise InputError(str(file), "file", "nothing", expected)
    return []


def _best_nodes(all_priorities: Mapping[str, int], available_nodes: Set[str]) -> frozenset[str]:
    """Return the available nodes with the highest priority."""
    priorities = {node: priority for node, priority in all_priorities.items() if node in available_nodes}
    highest = max(priorities.values(), default=0)
    return frozenset(node for node, priority in priorities.items() if priority == highest)


def _parse_priorities(nodes: Field) -> dict[str, int]:
    """Parse the nodes of a rule, such as `pve1:2,pve2`. A missing priority is 0."""
    priorities = {}
    for node in nodes.text(max_length=INT_MAX).split(","):
        name, _, priority = node.strip().partition(":")
        priority = priority or "0"
        if not priority.isdecimal() or len(priority) > MAX_PRIORITY_DIGITS:
            raise nodes.error("nodes with priorities, as pve1:2,pve2")
        priorities[name] = int(priority)
    return priorities
