"""Parsing of the OpenStack client's JSON lists into flavors, hypervisors and server groups."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from os.path import isfile
from pathlib import Path
from typing import NamedTuple

from allocenv.problems.vm.cluster.cluster import INT_MAX
from allocenv.problems.vm.cluster.units import UNITS
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.parsing import read_json
from allocenv.utils.errors import InputError

# After version 2.87, hypervisors lack their usage. After 2.46, servers have only the name of their flavor, not its id.
COMMANDS = {  # file name -> the command that writes it
    "hypervisors.json": "openstack --os-compute-api-version 2.87 hypervisor list --long -f json",
    "services.json": "openstack compute service list --service nova-compute -f json",
    "servers.json": "openstack --os-compute-api-version 2.46 server list --all-projects --long -f json",
    "flavors.json": "openstack flavor list --all --long -f json",
    "groups.json": "openstack server group list --all-projects --long -f json",
    "aggregates.json": "openstack aggregate list --long -f json",
}
AGGREGATES_FILE = "aggregates.json"  # the only optional list

# Prefixes of flavor properties that work on any host. All others may select specific hosts or devices.
_PORTABLE_PROPERTIES = (
    "quota:",
    "hw_rng:",
    "hw_video:",
    "hw:cpu_cores",
    "hw:cpu_sockets",
    "hw:cpu_threads",
    "hw:cpu_max_",
    "hw:watchdog_action",
    "hw:boot_menu",
    "hw:vif_multiqueue_enabled",
)
_AGGREGATE_SPEC_PREFIX = "aggregate_instance_extra_specs:"  # marks a property that the host must have
_NON_FILTERING_SUFFIXES = ("availability_zone", "_weight_multiplier")  # aggregate properties to ignore
_PROPERTY_AS_TEXT = re.compile("([^ ,=]+)=(?:'([^']*)'|([^',]*))")  # a key, and its quoted or bare value

Properties = frozenset[tuple[str, str]]  # (key, value) pairs


class Flavor(NamedTuple):
    """The size of a server, and the properties that tie it to certain hosts."""

    vcpus: int
    memory: int  # MiB
    disk: int  # GiB, unless the server boots from a volume
    ephemeral: int  # GiB
    host_requirements: Properties  # host or device requirements that the lists may not cover
    aggregate_properties: Properties  # properties required of the host's aggregates

    @property
    def demand(self) -> dict[str, int]:
        """The flavor's CPU in millicores and memory in MiB."""
        return {"cpu": UNITS["cpu"] * self.vcpus, "memory": self.memory}


class Hypervisor(NamedTuple):
    """A hypervisor with its compute service."""

    vcpus: int
    memory: int  # MiB
    vcpus_used: int
    memory_used: int
    zone: str
    aggregate_properties: Properties  # only the properties that may affect scheduling
    is_up: bool
    is_enabled: bool


class ServerGroup(NamedTuple):
    """One policy of a server group."""

    id: str
    policy: str
    members: list[str]  # UUIDs
    max_per_host: int | None  # for anti-affinity; None if it is not listed


def folder_of(path: Path) -> Path:
    """Return the folder of the lists, given itself or one of them. Raises InputError for any other file."""
    if not isfile(path):
        return path
    if path.name not in COMMANDS:
        raise InputError(str(path), "file name", path.name, f"a folder, or one of {', '.join(COMMANDS)}")
    return path.parent


def read_lists(folder: Path) -> dict[str, list[Field]]:
    """Return the entries of each list, by file name.

    Raises:
        InputError: a required list is missing or is not JSON.
    """
    lists = {}
    for file_name, command in COMMANDS.items():
        file = folder / file_name
        if isfile(file):
            lists[file_name] = read_json(file).elements()
        elif file_name != AGGREGATES_FILE:
            raise InputError(str(file), "file", "nothing", f"the output of `{command}`")
    return lists


def column_text(entry: Field, *columns: str) -> str:
    """Return the first non-empty value among these columns. Some clients write "None" for no value."""
    for column in columns:
        text = entry.as_text(column)
        if text not in ("", "None"):
            return text
    return ""


def parse_flavors(entries: Iterable[Field], has_aggregates: bool) -> dict[str, Flavor]:
    """Return the flavors, keyed by both name and id. A key that could mean two different flavors is left out."""
    supported_prefixes = (*_PORTABLE_PROPERTIES, _AGGREGATE_SPEC_PREFIX) if has_aggregates else _PORTABLE_PROPERTIES

    candidates = defaultdict[str, set[Flavor]](set)
    for entry in entries:
        host_requirements = set()
        aggregate_properties = set()
        for key, value in _parse_properties(entry, "Properties").items():
            if not key.startswith(supported_prefixes):
                host_requirements.add((key, value))
            if key.startswith(_AGGREGATE_SPEC_PREFIX):
                aggregate_properties.add((key.removeprefix(_AGGREGATE_SPEC_PREFIX), value))

        flavor = Flavor(
            vcpus=entry.require("VCPUs").integer(0, INT_MAX // UNITS["cpu"]),
            memory=entry.require("RAM").integer(0, INT_MAX),
            disk=entry.count("Disk"),
            ephemeral=entry.count("Ephemeral"),
            host_requirements=frozenset(host_requirements),
            aggregate_properties=frozenset(aggregate_properties),
        )
        candidates[entry.as_text("ID")].add(flavor)
        candidates[entry.name("Name")].add(flavor)
    return {key: flavors.pop() for key, flavors in candidates.items() if len(flavors) == 1}


def parse_hypervisors(lists: Mapping[str, list[Field]]) -> tuple[dict[str, Hypervisor], dict[str, str]]:
    """Join the hypervisor, compute service and aggregate lists.

    Returns:
        The hypervisors keyed by service host name, and a map from hypervisor or service host name to the latter.
    """
    properties_by_host = _parse_aggregates(lists.get(AGGREGATES_FILE, ()))
    services = {entry.name("Host"): entry for entry in lists["services.json"]}

    # A short name identifies a host only if no other domain has a host of that name.
    short_name_counts = Counter(_short_name(host) for host in services)
    by_short_name = {_short_name(host): host for host in services if short_name_counts[_short_name(host)] == 1}

    hypervisors = {}
    service_hosts = {}
    for entry in lists["hypervisors.json"]:
        hostname = entry.name("Hypervisor Hostname")
        host = hostname if hostname in services else by_short_name.get(_short_name(hostname))
        if host is None:
            raise entry.require("Hypervisor Hostname").error("a host of services.json")
        if host in hypervisors:
            raise entry.require("Hypervisor Hostname").error(f"one hypervisor per host, but {host} has another")

        hypervisors[host] = _parse_hypervisor(entry, services[host], properties_by_host.get(host, frozenset()))
        service_hosts[hostname] = host
        service_hosts[host] = host
    return hypervisors, service_hosts


def parse_server_groups(entries: Iterable[Field]) -> list[ServerGroup]:
    """Return one record per server group and policy."""
    groups = {}
    for entry in entries:
        policy_column = entry.find("Policy") or entry.require("Policies")
        member_column = entry.require("Members")
        policies = _parse_list(policy_column)
        members = _parse_list(member_column)

        max_per_host = None
        if entry.find("Rules"):  # only `server group show` prints them, so the user has added them
            limit = _parse_properties(entry, "Rules").get("max_server_per_host", 1)
            max_per_host = Field(entry.source, ("Rules", "max_server_per_host"), limit, entry).integer(1, INT_MAX)

        group_id = entry.as_text("ID")
        for policy in policies:
            groups[group_id, policy] = ServerGroup(group_id, policy, members, max_per_host)
    return list(groups.values())


def _short_name(hostname: str) -> str:
    return hostname.partition(".")[0]


def _parse_hypervisor(entry: Field, service: Field, aggregate_properties: Properties) -> Hypervisor:
    if entry.find("vCPUs") is None:
        raise entry.missing_error("vCPUs", f"it from `{COMMANDS['hypervisors.json']}`")

    return Hypervisor(
        vcpus=entry.require("vCPUs").integer(0, INT_MAX),
        memory=entry.require("Memory MB").integer(0, INT_MAX),
        vcpus_used=entry.require("vCPUs Used").integer(0, INT_MAX),
        memory_used=entry.require("Memory MB Used").integer(0, INT_MAX),
        is_up=column_text(entry, "State") == "up" and column_text(service, "State") != "down",
        is_enabled=column_text(service, "Status") == "enabled",
        zone=column_text(service, "Zone"),
        aggregate_properties=aggregate_properties,
    )


def _parse_aggregates(entries: Iterable[Field]) -> dict[str, Properties]:
    """Return each host's aggregate properties, except those that do not filter hosts."""
    properties_by_host = defaultdict[str, Properties](frozenset)
    for entry in entries:
        if entry.find("Hosts") is None:
            raise entry.missing_error("Hosts", "it from a newer openstack client")

        properties = _parse_properties(entry, "Properties")
        filtering_properties = {
            (key, value) for key, value in properties.items() if not key.endswith(_NON_FILTERING_SUFFIXES)
        }
        for host in entry.elements("Hosts"):
            properties_by_host[host.name()] |= filtering_properties
    return properties_by_host


def _parse_properties(entry: Field, column: str) -> dict[str, str]:
    """Return a key-value column as a dict. Old clients write it as text: hw:mem_page_size='large', ..."""
    cell = entry.find(column)
    if cell is not None and type(cell.value) is str:
        matches = _PROPERTY_AS_TEXT.findall(cell.text(max_length=INT_MAX))
        return {key: quoted_value or bare_value for key, quoted_value, bare_value in matches}
    return {key: value.as_text() for key, value in entry.members(column).items()}


def _parse_list(cell: Field) -> list[str]:
    """Return a list of names. Old clients write it as text."""
    if type(cell.value) is list:
        return cell.text_list()
    return cell.text(max_length=INT_MAX).split(", ")
