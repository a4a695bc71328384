"""Reader of OpenStack clusters: a folder with lists of the command line client, as an administrator gets them.

`openstack_lists.COMMANDS` names the lists, each with the command that writes it.

Servers stay in their availability zone, on hosts whose aggregates have the same properties as those of their own host,
or none: no filter of Nova tells these apart. A trait that a flavor requires is known only of hosts that an aggregate
reserves for it. Servers whose flavor asks for certain hosts or devices in other ways stay where they are, since the
lists do not say which hosts would do. What a host has in use beyond the listed servers stays, so that no host is
emptied by mistake. Disabled hosts take no servers, but may be emptied. Nova checks every target again when it migrates
a server.

Servers that are being built and have no host yet are pending, and so are those in status ERROR for which Nova found
none. Nova does not try again for these, so plans make room for them only if `--objective pending` is named.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from os.path import isfile
from pathlib import Path

from allocenv.problems.vm.cluster import PM, VM, Cluster, Group, Waiting
from allocenv.problems.vm.pending import build_with_waiting
from allocenv.problems.vm.placement_rules import PlacementRule, on_one_machine
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.openstack_lists import (
    AGGREGATES_FILE,
    COMMANDS,
    Flavor,
    Hypervisor,
    Properties,
    ServerGroup,
    column_text,
    parse_flavors,
    parse_hypervisors,
    parse_server_groups,
    read_lists,
)
from allocenv.problems.vm.readers.overcommit import (
    MAX_RATIO,
    exclude_small_hosts,
    migration_cost,
    raise_oversold_capacity,
)
from allocenv.problems.vm.readers.pinning import SHUT_OFF, lifted_reasons
from allocenv.problems.vm.text import short_list, singular
from allocenv.problems.vm.units import UNITS

LIVE_STATUSES = ("ACTIVE", "PAUSED")  # Nova migrates such a server without stopping it
PENDING_STATUSES = ("BUILD", "ERROR")  # other servers without a host are deleted or shelved

UNKNOWN_FLAVOR = "have a flavor that is not in flavors.json"
UNLISTED = "stand for servers that are not listed (--all-projects; old clients: --limit -1) or not yet resized"


def read_openstack(path: str | Path, overcommit: float | None = None, allow: Collection[str] = ()) -> Cluster:
    """Read a snapshot from the lists of the OpenStack client.

    Args:
        path: the folder of the lists, or one of them.
        overcommit: the vCPUs per core that a host may sell.
        allow: keys of `ALLOW_SWITCHES`.

    Raises:
        InputError: a missing list, or an invalid entry, with file and field.
    """
    folder = Path(path).parent if isfile(path) else Path(path)
    lists = read_lists(folder)
    has_aggregates = AGGREGATES_FILE in lists
    flavors = parse_flavors(lists["flavors.json"], has_aggregates)
    hosts, service_host_of = parse_hypervisors(lists)
    server_groups = parse_server_groups(lists["groups.json"])

    servers = _Servers(hosts, service_host_of, flavors, server_groups, allow)
    for server in lists["servers.json"]:
        servers.add(server)

    host_millicores = {name: UNITS["cpu"] * host.vcpus for name, host in hosts.items()}
    vms = exclude_small_hosts(servers.running, host_millicores)
    pending_vms = exclude_small_hosts([entry.vm for entry in servers.pending], host_millicores)
    pending = [replace(entry, vm=vm) for entry, vm in zip(servers.pending, pending_vms, strict=True)]

    pms = []
    for name, host in hosts.items():
        stand_ins = servers.stand_ins(name)
        vms += stand_ins

        # Memory that no server explains is Nova's own reserve, which does not keep a host from being emptied.
        reserve = 0 if stand_ins else max(host.memory_used - servers.sold[name]["memory"], 0)
        cpu = int(host_millicores[name] * _overcommit_ratio(folder, host, overcommit))
        cell = {"cpu": cpu, "memory": max(host.memory - reserve, 0)}
        pms.append(PM(id=name, cells=(cell,), active=host.is_up and host.is_enabled, rack=host.zone))
    pms, overloads = raise_oversold_capacity(pms, vms)

    running_ids = {vm.id for vm in vms}
    groups, affinities, preferences = _group_rules(server_groups, servers.vm_ids, running_ids, hosts)
    cluster = build_with_waiting(str(folder), pms, vms, groups, {}, pending)
    return replace(
        cluster,
        overcommit=overcommit,
        preferences=tuple(preferences),
        notes=tuple(_notes(servers, has_aggregates)),
        disks=servers.local_disks,
        overloads=tuple(overloads),
        hard_rules=tuple(affinities),
        tightened=tuple(_assumptions(hosts, overcommit)),
        largest_vm={name: 0 if host.aggregate_properties else host_millicores[name] for name, host in hosts.items()},
    )


class _Servers:
    """The servers of the list, sorted into running, pending and unknown ones."""

    def __init__(
        self,
        hosts: Mapping[str, Hypervisor],
        service_host_of: Mapping[str, str],
        flavors: Mapping[str, Flavor],
        groups: Sequence[ServerGroup],
        allow: Collection[str],
    ) -> None:
        self._hosts = hosts
        self._service_host_of = service_host_of
        self._flavors = flavors
        self._lifted = lifted_reasons(allow)
        self._with_affinity = {uuid for group in groups if group.policy == "affinity" for uuid in group.members}
        self._target_cache: dict[tuple[str, Properties, bool], frozenset[str]] = {}

        self.vm_ids: dict[str, str] = {}  # by UUID
        self.running: list[VM] = []
        self.pending: list[Waiting] = []
        self.sold = defaultdict[str, Counter[str]](Counter)  # host -> vCPUs and MiB of its servers
        self.without_flavor = defaultdict[str, list[str]](list)  # host -> servers whose flavor was deleted
        self.local_disks: dict[str, int] = {}  # VM id -> GiB that may lie on its host
        self.unknown_hosts: list[str] = []  # one entry for each server on such a host

    def add(self, server: Field) -> None:
        """Add an entry of `servers.json`."""
        hostname = column_text(server, "Host")
        if "Host" not in server.value:
            raise server.missing_error("Host", f"it from `{COMMANDS['servers.json']}`")
        if not hostname and column_text(server, "Status") not in PENDING_STATUSES:
            return
        if hostname and hostname not in self._service_host_of:
            self.unknown_hosts.append(hostname)
            return

        flavor = self._flavors.get(column_text(server, "Flavor Name", "Flavor", "Flavor ID"))
        uuid = server.name("ID")
        self.vm_ids[uuid] = f"{server.text('Name')} ({uuid})"

        if not hostname:
            self._add_pending(server, uuid, flavor)
        elif flavor is None:
            self.without_flavor[self._service_host_of[hostname]].append(self.vm_ids[uuid])
        else:
            self._add_running(server, uuid, flavor, self._service_host_of[hostname])

    def stand_ins(self, host_name: str) -> list[VM]:
        """Return pinned VMs for what a host has in use beyond the servers of known size, unless that is only memory."""
        host = self._hosts[host_name]
        sold = self.sold[host_name]
        unsized_ids = self.without_flavor[host_name]
        vcpus = max(host.vcpus_used - sold["cpu"], 0)
        if not vcpus and not unsized_ids:
            return []

        # The sizes of single servers are not known, so the first takes everything and the others 1 MiB each.
        reason = UNKNOWN_FLAVOR if unsized_ids else UNLISTED
        demand = {"cpu": UNITS["cpu"] * vcpus, "memory": max(host.memory_used - sold["memory"], 1)}
        vms = []
        for vm_id in unsized_ids or [f"others on {host_name}"]:
            vms.append(VM(vm_id, host_name, (0,), demand, movable=False, pin_reason=reason))
            demand = {"cpu": 0, "memory": 1}
        return vms

    def _add_running(self, server: Field, uuid: str, flavor: Flavor, host_name: str) -> None:
        host = self._hosts[host_name]
        vm_id = self.vm_ids[uuid]
        self.sold[host_name].update(cpu=flavor.vcpus, memory=flavor.memory)

        pin_reason = self._pin_reason(server, uuid, flavor, host)
        if pin_reason in self._lifted:
            pin_reason = ""

        local_disk = flavor.ephemeral + (flavor.disk if _boots_from_image(server) else 0)
        if local_disk:
            self.local_disks[vm_id] = local_disk

        # An image may ask for a trait, and the lists do not show that.
        has_traits = any(key.startswith("trait:") for key, _ in host.aggregate_properties)
        needs_aggregate = bool(flavor.aggregate_properties) or has_traits
        vm = VM(
            id=vm_id,
            pm=host_name,
            cells=(0,),
            per_cell=flavor.demand,
            movable=not pin_reason,
            cost=migration_cost(flavor.memory),
            may_run_on=self._targets(host.zone, host.aggregate_properties, include_plain=not needs_aggregate),
            pin_reason=pin_reason,
        )
        self.running.append(vm)

    def _add_pending(self, server: Field, uuid: str, flavor: Flavor | None) -> None:
        properties = flavor.aggregate_properties if flavor else frozenset()
        may_run_on = self._targets(column_text(server, "Availability Zone"), properties, include_plain=False)

        reason = ""
        if unknown_targets := self._why_targets_unknown(uuid, flavor, frozenset()):
            reason = f"it {singular(unknown_targets)}"
        elif not may_run_on:
            reason = "no host is in its zone and aggregates"

        vm = VM(self.vm_ids[uuid], "", (0,), flavor.demand if flavor else {}, may_run_on=may_run_on)
        self.pending.append(Waiting(vm, reason=reason, retried=column_text(server, "Status") == "BUILD"))

    def _targets(self, zone: str, properties: Properties, include_plain: bool) -> frozenset[str]:
        """Return the hosts of the zone (empty: any) with these properties; with `include_plain` also those without."""
        key = (zone, properties, include_plain)
        if key not in self._target_cache:
            accepted = [properties, frozenset()] if include_plain else [properties]
            self._target_cache[key] = frozenset(
                name
                for name, host in self._hosts.items()
                if zone in ("", host.zone) and host.aggregate_properties in accepted
            )
        return self._target_cache[key]

    def _pin_reason(self, server: Field, uuid: str, flavor: Flavor, host: Hypervisor) -> str:
        """Return why the server may not move; empty if it may."""
        if not host.is_up:
            return "run on a host that is down"

        status = column_text(server, "Status")
        if column_text(server, "Task State"):
            return "are busy with another task"
        if reason := self._why_targets_unknown(uuid, flavor, host.aggregate_properties):
            return reason

        if status in LIVE_STATUSES:
            return ""
        return SHUT_OFF if status == "SHUTOFF" else f"have the status {status}"

    def _why_targets_unknown(self, uuid: str, flavor: Flavor | None, host_properties: Properties) -> str:
        """Return why it is not known which hosts could take a server, given its current host; empty if it is known."""
        if flavor is None:
            return UNKNOWN_FLAVOR
        if uuid in self._with_affinity:
            return "have to share a host with others (affinity of a server group)"

        traits = {(key, value) for key, value in host_properties if key.startswith("trait:") and value == "required"}
        if unexplained := flavor.host_requirements - traits:
            key, _ = min(unexplained)
            return f"have a flavor that asks for certain hosts or devices ({key})"
        return ""


def _boots_from_image(server: Field) -> bool:
    image = column_text(server, "Image Name", "Image ID")
    return bool(image) and not image.startswith("N/A")  # "N/A (booted from volume)"


def _overcommit_ratio(folder: Path, host: Hypervisor, overcommit: float | None) -> float:
    """Return the vCPUs per core of a host: the lowest ratio that its aggregates or the user state, otherwise 1."""
    ratios = [overcommit] if overcommit else []
    for key, value in host.aggregate_properties:
        if key == "cpu_allocation_ratio":
            ratios.append(Field(str(folder / AGGREGATES_FILE), (key,), value).real(0, MAX_RATIO))
    return min(ratios, default=1.0)


def _group_rules(
    server_groups: Sequence[ServerGroup],
    vm_ids: Mapping[str, str],
    running_ids: Collection[str],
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
            groups.append(Group(members, limit=group.max_per_host, id=group.id))
        elif group.policy == "affinity":
            running_members = [vm_id for vm_id in members if vm_id in running_ids]
            affinities.append(on_one_machine(f"affinity ({group.id})", running_members, hosts))
        elif group.policy.startswith("soft-") and len(members) > 1:
            rule = PlacementRule(f"{group.policy} of group {group.id}", members, domains, members)
            preferences.append(
                replace(rule, min_neighbours=1) if group.policy == "soft-affinity" else replace(rule, max_neighbours=0)
            )
    return groups, affinities, preferences


def _assumptions(hosts: Mapping[str, Hypervisor], overcommit: float | None) -> list[str]:
    """Return the rules of the snapshot that may be stricter than Nova's own."""
    assumptions = []
    if not overcommit:  # Nova's own ratio is not in the lists
        assumptions.append("an assumed ratio of vCPUs (see --overcommit)")

    # Nova's filters may allow more hosts than those with equal properties.
    if len({(host.zone, host.aggregate_properties) for host in hosts.values()}) > 1:
        assumptions.append("servers keep their zone and aggregates")
    return assumptions


def _notes(servers: _Servers, has_aggregates: bool) -> list[str]:
    notes = []
    if servers.unknown_hosts:
        hosts = short_list(sorted(set(servers.unknown_hosts)))
        n_servers = len(servers.unknown_hosts)
        notes.append(f"Servers on hosts that are not in hypervisors.json ({hosts}) are left out: {n_servers}.")

    if not has_aggregates:
        notes.append(
            "Host aggregates are not known: targets may be reserved for other servers, such as those that need GPUs. "
            f"Add {AGGREGATES_FILE}: {COMMANDS[AGGREGATES_FILE]}"
        )

    if servers.local_disks:
        notes.append("Moves that may copy a disk say so. The lists do not show whether their targets have room for it.")

    failed = [entry.vm.id.rpartition(" (")[0] for entry in servers.pending if not entry.retried]
    if failed:
        notes.append(
            f"In status ERROR without a host, so that Nova does not try again: {short_list(failed)}. "
            "--objective pending plans room to create them again."
        )
    return notes
