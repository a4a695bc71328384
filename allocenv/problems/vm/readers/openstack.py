"""OpenStack reader. The input is a folder of JSON lists, exported by an administrator with the `openstack` client.

`openstack_lists.COMMANDS` gives the command for each list. The lists do not show Nova's scheduler configuration, so the
reader is conservative (and Nova checks each target again during the migration):

- A server stays in its availability zone. It may move to hosts with the same aggregate properties as its current host.
  If it needs no aggregate, it may also move to hosts without any properties.
- A host is only known to have a trait if one of its aggregates requires that trait.
- A server is pinned if its flavor selects hosts or devices in any other way.
- Usage that the listed servers do not account for becomes a pinned placeholder VM, so no host is emptied by mistake.
- If the flavors of a host's servers add up to more than the host uses, a flavor's name may have been reused for another
  size. Servers whose flavor is known only by name are then pinned there.
- The list of server groups lacks their limit per host. It is taken to be the most members that share a host now.
- Disabled hosts accept no servers, but may be emptied.
- A server without a host is pending if its status is BUILD or ERROR. Nova does not retry servers in ERROR, so plans
  only make room for them with an explicit `--objective pending`.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group, Waiting
from allocenv.problems.vm.cluster.placement_rules import PlacementRule, on_one_machine
from allocenv.problems.vm.cluster.text import singular
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.openstack_lists import (
    AGGREGATES_FILE,
    COMMANDS,
    Flavor,
    Hypervisor,
    Properties,
    ServerGroup,
    column_text,
    folder_of,
    parse_flavors,
    parse_hypervisors,
    parse_server_groups,
    read_lists,
)
from allocenv.problems.vm.readers.overcommit import (
    MAX_RATIO,
    exclude_small_hosts,
    migration_cost,
    raise_overloaded_capacity,
)
from allocenv.problems.vm.readers.pinning import SHUT_OFF, ignored_pin_reasons
from allocenv.utils.display.spelling import short_list
from allocenv.utils.notes import Note, Weight

LIVE_STATUSES = ("ACTIVE", "PAUSED")  # statuses that allow live migration
PENDING_STATUSES = ("BUILD", "ERROR")  # other servers without a host are deleted or shelved

UNKNOWN_FLAVOR = "have a flavor that is not in flavors.json"
REUSED_FLAVOR = "may differ from the flavor of that name now, since their host uses less (list them at version 2.46)"
UNLISTED_SERVERS = "stand for servers that are not listed (--all-projects; old clients: --limit -1) or not yet resized"


def read_openstack(path: str | Path, overcommit: float | None = None, allow: Collection[str] = ()) -> Cluster:
    """Read a snapshot from the lists exported with the OpenStack client.

    Args:
        path: the folder with the lists, or any one of the lists.
        overcommit: the maximum number of vCPUs per physical core.
        allow: keys of `ALLOW_SWITCHES`, which unpin some servers.

    Raises:
        InputError: `path` is another file, or a list is missing or has an invalid entry.
    """
    folder = folder_of(Path(path))
    lists = read_lists(folder)
    has_aggregates = AGGREGATES_FILE in lists
    flavors = parse_flavors(lists["flavors.json"], has_aggregates)
    hosts, service_hosts = parse_hypervisors(lists)
    server_groups = parse_server_groups(lists["groups.json"])

    servers = _ServerInventory(hosts, service_hosts, flavors, server_groups, allow)
    for server in lists["servers.json"]:
        servers.add(server)
    servers.drop_contradicted_sizes()

    host_millicores = {name: UNITS["cpu"] * host.vcpus for name, host in hosts.items()}
    vms = exclude_small_hosts(servers.running, host_millicores)
    pending_vms = exclude_small_hosts([entry.vm for entry in servers.pending], host_millicores)
    pending = [replace(entry, vm=vm) for entry, vm in zip(servers.pending, pending_vms, strict=True)]

    placeholder_vms = {name: servers.placeholder_vms(name) for name in hosts}
    vms += chain.from_iterable(placeholder_vms.values())
    pms = _build_pms(folder, hosts, servers.allocated, placeholder_vms, overcommit)
    pms, overloads = raise_overloaded_capacity(pms, vms)

    host_of = {vm.id: vm.pm for vm in vms}
    groups, affinities, preferences = _group_rules(server_groups, servers.vm_ids, host_of, hosts)
    cluster = build_with_waiting(str(folder), pms, vms, groups, {}, pending)
    return replace(
        cluster,
        overcommit=overcommit,
        preferences=tuple(preferences),
        notes=(*_notes(servers, has_aggregates), *_notes_on_limits(server_groups, groups)),
        disks=servers.local_disks,
        overloads=tuple(overloads),
        hard_rules=tuple(affinities),
        tightened=tuple(_assumptions(hosts, overcommit)),
        largest_vm={name: 0 if host.aggregate_properties else host_millicores[name] for name, host in hosts.items()},
    )


class _ServerInventory:
    """Sorts the entries of `servers.json` into running, pending and unusable servers."""

    def __init__(
        self,
        hosts: Mapping[str, Hypervisor],
        service_hosts: Mapping[str, str],
        flavors: Mapping[str, Flavor],
        groups: Sequence[ServerGroup],
        allow: Collection[str],
    ) -> None:
        self._hosts = hosts
        self._service_hosts = service_hosts
        self._flavors = flavors
        self._ignored_pin_reasons = ignored_pin_reasons(allow)
        self._affinity_members = {uuid for group in groups if group.policy == "affinity" for uuid in group.members}
        self._target_cache: dict[tuple[str, Properties, bool], frozenset[str]] = {}
        self._has_flavor_ids = False
        self._contradicting_hosts: set[str] = set()

        self.vm_ids: dict[str, str] = {}  # server UUID -> VM id
        self.running: list[VM] = []
        self.pending: list[Waiting] = []
        self.allocated = defaultdict[str, Counter[str]](Counter)  # host -> vCPUs and MiB allocated to its servers
        self.unsized_vm_ids = defaultdict[str, list[str]](list)  # host -> servers whose flavor was deleted
        self.local_disks: dict[str, int] = {}  # VM id -> GiB of disk that may be host-local
        self.unknown_hosts: list[str] = []  # hosts missing from hypervisors.json, repeated once per server

    def add(self, server: Field) -> None:
        """Add an entry of `servers.json`."""
        hostname = column_text(server, "Host")
        if "Host" not in server.value:
            raise server.missing_error("Host", f"it from `{COMMANDS['servers.json']}`")
        if not hostname and column_text(server, "Status") not in PENDING_STATUSES:
            return
        if hostname and hostname not in self._service_hosts:
            self.unknown_hosts.append(hostname)
            return

        flavor = self._flavors.get(column_text(server, "Flavor Name", "Flavor", "Flavor ID"))
        self._has_flavor_ids |= bool(column_text(server, "Flavor ID"))
        uuid = server.name("ID")
        self.vm_ids[uuid] = f"{server.text('Name')} ({uuid})"

        if not hostname:
            self._add_pending(server, uuid, flavor)
        elif flavor is None:
            self.unsized_vm_ids[self._service_hosts[hostname]].append(self.vm_ids[uuid])
        else:
            self._add_running(server, uuid, flavor, self._service_hosts[hostname])

    def drop_contradicted_sizes(self) -> None:
        """Forget the sizes on each host that uses less than its servers' flavors add up to, if only names give them."""
        if self._has_flavor_ids:
            return

        for name, host in self._hosts.items():
            if self.allocated[name]["cpu"] > host.vcpus_used or self.allocated[name]["memory"] > host.memory_used:
                self._contradicting_hosts.add(name)
                del self.allocated[name]

        for vm in self.running:
            if vm.pm in self._contradicting_hosts:
                self.unsized_vm_ids[vm.pm].append(vm.id)
        self.running = [vm for vm in self.running if vm.pm not in self._contradicting_hosts]

    def placeholder_vms(self, host_name: str) -> list[VM]:
        """Return pinned VMs for the usage that servers of known size do not explain; none if it is only memory."""
        host = self._hosts[host_name]
        allocation = self.allocated[host_name]
        unsized_ids = self.unsized_vm_ids[host_name]
        vcpus = max(host.vcpus_used - allocation["cpu"], 0)
        if not vcpus and not unsized_ids:
            return []

        # Individual sizes are unknown, so the first VM gets the whole demand and the others 1 MiB each.
        reason = UNKNOWN_FLAVOR if unsized_ids else UNLISTED_SERVERS
        if host_name in self._contradicting_hosts:
            reason = REUSED_FLAVOR
        demand = {"cpu": UNITS["cpu"] * vcpus, "memory": max(host.memory_used - allocation["memory"], 1)}
        vms = []
        for vm_id in unsized_ids or [f"others on {host_name}"]:
            vms.append(VM(vm_id, host_name, (0,), demand, movable=False, pin_reason=reason))
            demand = {"cpu": 0, "memory": 1}
        return vms

    def _add_running(self, server: Field, uuid: str, flavor: Flavor, host_name: str) -> None:
        host = self._hosts[host_name]
        vm_id = self.vm_ids[uuid]
        self.allocated[host_name].update(cpu=flavor.vcpus, memory=flavor.memory)

        pin_reason = self._pin_reason(server, uuid, flavor, host)
        if pin_reason in self._ignored_pin_reasons:
            pin_reason = ""

        local_disk = flavor.ephemeral + (flavor.disk if _boots_from_image(server) else 0)
        if local_disk:
            self.local_disks[vm_id] = local_disk

        # The server's image may require a trait, which the lists do not show.
        has_traits = any(key.startswith("trait:") for key, _ in host.aggregate_properties)
        needs_aggregate = bool(flavor.aggregate_properties) or has_traits
        vm = VM(
            id=vm_id,
            pm=host_name,
            cells=(0,),
            per_cell=flavor.demand,
            movable=not pin_reason,
            cost=migration_cost(flavor.memory),
            may_run_on=self._eligible_hosts(
                host.zone, host.aggregate_properties, include_unreserved=not needs_aggregate
            ),
            pin_reason=pin_reason,
        )
        self.running.append(vm)

    def _add_pending(self, server: Field, uuid: str, flavor: Flavor | None) -> None:
        properties = flavor.aggregate_properties if flavor else frozenset()
        may_run_on = self._eligible_hosts(
            column_text(server, "Availability Zone"), properties, include_unreserved=False
        )

        reason = ""
        if unknown_targets := self._unknown_targets_reason(uuid, flavor, frozenset()):
            reason = f"it {singular(unknown_targets)}"
        elif not may_run_on:
            reason = "no host is in its zone and aggregates"

        vm = VM(self.vm_ids[uuid], "", (0,), flavor.demand if flavor else {}, may_run_on=may_run_on)
        self.pending.append(Waiting(vm, reason=reason, retried=column_text(server, "Status") == "BUILD"))

    def _eligible_hosts(self, zone: str, properties: Properties, include_unreserved: bool) -> frozenset[str]:
        """Return the hosts in `zone` that have exactly these aggregate properties.

        Args:
            zone: the availability zone; empty for any zone.
            include_unreserved: whether to add the hosts that have no aggregate properties.
        """
        key = (zone, properties, include_unreserved)
        if key not in self._target_cache:
            accepted_properties = [properties, frozenset()] if include_unreserved else [properties]
            self._target_cache[key] = frozenset(
                name
                for name, host in self._hosts.items()
                if zone in ("", host.zone) and host.aggregate_properties in accepted_properties
            )
        return self._target_cache[key]

    def _pin_reason(self, server: Field, uuid: str, flavor: Flavor, host: Hypervisor) -> str:
        """Return why the server may not move; empty if it may."""
        if not host.is_up:
            return "run on a host that is down"

        status = column_text(server, "Status")
        if column_text(server, "Task State"):
            return "are busy with another task"
        if reason := self._unknown_targets_reason(uuid, flavor, host.aggregate_properties):
            return reason

        if status in LIVE_STATUSES:
            return ""
        return SHUT_OFF if status == "SHUTOFF" else f"have the status {status}"

    def _unknown_targets_reason(self, uuid: str, flavor: Flavor | None, host_properties: Properties) -> str:
        """Return why the server's eligible hosts cannot be determined; empty if they can."""
        if flavor is None:
            return UNKNOWN_FLAVOR
        if uuid in self._affinity_members:
            return "have to share a host with others (affinity of a server group)"

        traits = {(key, value) for key, value in host_properties if key.startswith("trait:") and value == "required"}
        if unmet_requirements := flavor.host_requirements - traits:
            key, _ = min(unmet_requirements)
            return f"have a flavor that asks for certain hosts or devices ({key})"
        return ""


def _boots_from_image(server: Field) -> bool:
    image = column_text(server, "Image Name", "Image ID")
    return bool(image) and not image.startswith("N/A")  # "N/A (booted from volume)"


def _build_pms(
    folder: Path,
    hosts: Mapping[str, Hypervisor],
    allocations: Mapping[str, Counter[str]],
    placeholder_vms: Mapping[str, Sequence[VM]],
    overcommit: float | None,
) -> list[PM]:
    """Convert the hypervisors to machines. `allocated` and `placeholder_vms` are keyed by host name."""
    pms = []
    for name, host in hosts.items():
        # Unless a placeholder accounts for it, extra memory usage is Nova's own reserve and only reduces the capacity.
        reserved_memory = 0 if placeholder_vms[name] else max(host.memory_used - allocations[name]["memory"], 0)
        millicores = int(UNITS["cpu"] * host.vcpus * _overcommit_ratio(folder, host, overcommit))
        cell = {"cpu": millicores, "memory": max(host.memory - reserved_memory, 0)}
        pms.append(PM(id=name, cells=(cell,), active=host.is_up and host.is_enabled, rack=host.zone))
    return pms


def _overcommit_ratio(folder: Path, host: Hypervisor, overcommit: float | None) -> float:
    """Return the host's vCPUs per core: the lowest ratio set by its aggregates or by the user, or 1 if none is."""
    ratios = [overcommit] if overcommit else []
    for key, value in host.aggregate_properties:
        if key == "cpu_allocation_ratio":
            ratios.append(Field(str(folder / AGGREGATES_FILE), (key,), value).real(0, MAX_RATIO))
    return min(ratios, default=1.0)


def _group_rules(
    server_groups: Sequence[ServerGroup],
    vm_ids: Mapping[str, str],
    host_of: Mapping[str, str],
    hosts: Collection[str],
) -> tuple[list[Group], list[PlacementRule], list[PlacementRule]]:
    """Translate server groups to anti-affinity groups, affinity rules and preferences."""
    groups = []
    affinities = []
    preferences = []
    domains = {name: name for name in hosts}

    for group in server_groups:
        members = tuple(vm_ids[uuid] for uuid in group.members if uuid in vm_ids)
        if group.policy == "anti-affinity" and len(members) > 1:
            n_per_host = Counter(host_of[vm_id] for vm_id in members if vm_id in host_of)
            limit = group.max_per_host or max(n_per_host.values(), default=1)
            groups.append(Group(members, limit=limit, id=group.id))
        elif group.policy == "affinity":
            running_members = [vm_id for vm_id in members if vm_id in host_of]
            affinities.append(on_one_machine(f"affinity ({group.id})", running_members, hosts))
        elif group.policy.startswith("soft-") and len(members) > 1:
            preferences.append(_soft_group_rule(group, members, domains))
    return groups, affinities, preferences


def _soft_group_rule(group: ServerGroup, members: tuple[str, ...], domains: dict[str, str]) -> PlacementRule:
    rule = PlacementRule(f"{group.policy} of group {group.id}", members, domains, members)
    if group.policy == "soft-affinity":
        return replace(rule, min_neighbours=1)
    return replace(rule, max_neighbours=0)


def _assumptions(hosts: Mapping[str, Hypervisor], overcommit: float | None) -> list[str]:
    """Return the reader's assumptions that may be stricter than Nova's rules."""
    assumptions = []
    if not overcommit:  # Nova's own ratio is not in the lists
        assumptions.append("an assumed vCPU ratio (see --overcommit)")

    # Nova's filters may allow more hosts than those with equal properties.
    if len({(host.zone, host.aggregate_properties) for host in hosts.values()}) > 1:
        assumptions.append("servers keep their zone and aggregates")
    return assumptions


def _notes_on_limits(server_groups: Sequence[ServerGroup], groups: Sequence[Group]) -> list[Note]:
    """Return a note on the anti-affinity groups that are assumed to allow several servers on a host."""
    unlisted = {group.id for group in server_groups if group.max_per_host is None}
    assumed = [f"{group.id}: {group.limit}" for group in groups if group.id in unlisted and group.limit > 1]
    if not assumed:
        return []

    text = (
        f"groups.json lacks the limits of anti-affinity groups, so the most members on one host count as allowed "
        f'({short_list(assumed)}). To set a limit, add "Rules": {{"max_server_per_host": 1}} to the group.'
    )
    return [Note(text, Weight.SETTING)]


def _notes(servers: _ServerInventory, has_aggregates: bool) -> list[Note]:
    notes = []
    if servers.unknown_hosts:
        hosts = short_list(sorted(set(servers.unknown_hosts)))
        n_servers = len(servers.unknown_hosts)
        text = f"Servers on hosts that are not in hypervisors.json ({hosts}) are left out: {n_servers}."
        notes.append(Note(text, Weight.SETTING))

    if not has_aggregates:
        text = (
            "Host aggregates are not known: targets may be reserved for other servers, such as those that need GPUs. "
            f"Add {AGGREGATES_FILE}: {COMMANDS[AGGREGATES_FILE]}"
        )
        notes.append(Note(text, Weight.DETAIL))

    if servers.local_disks:
        text = "Moves that may copy a disk say so. The lists do not show whether the targets have disk space."
        notes.append(Note(text, Weight.DETAIL))

    failed_names = [entry.vm.id.rpartition(" (")[0] for entry in servers.pending if not entry.retried]
    if failed_names:
        text = (
            f"Nova does not retry servers in status ERROR without a host: {short_list(failed_names)}. "
            "--objective pending makes room to recreate them."
        )
        notes.append(Note(text, Weight.DETAIL))
    return notes
