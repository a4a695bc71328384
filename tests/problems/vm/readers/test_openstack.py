"""OpenStack clouds, read from the lists that its command line prints, and the plans made for them."""

import os
import subprocess

import pytest

from allocenv.problems.vm.readers import openstack_lists
from allocenv.problems.vm.readers.parsing import read_json
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.output.export import export_commands
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.goals import default_objective
from allocenv.utils.errors import InputError
from tests.support.notes import words
from tests.support.paths import DOCS
from tests.support.troubled_clusters import write_json

SECONDS = 0.2
SERVER_VCPUS = 4
SERVER_MB = 8192
HOST_MB = 65536
RESERVED_MB = 512  # Nova counts this as used on every host
GPU_PROPERTY = {"pci_passthrough:alias": "a100:1"}

# A stand-in for the `openstack` command. Server 1 is running and server 2 is shut off. It logs each migration, after
# which the server is on the host $NEW_HOST.
FAKE_CLIENT = """#!/bin/bash
shift 2
case "$*" in
  *"status -- "*) [[ ${@: -1} = *2 ]] && echo SHUTOFF || echo ACTIVE ;;
  *"task_state -- "*) echo None ;;
  *":host -- "*) cat "$LOG.${@: -1}" ;;
  *) echo "$@" >> "$LOG"; echo "$NEW_HOST" > "$LOG.${@: -1}" ;;
esac
"""


def hypervisor(name, n_servers=0, vcpus=16, state="up"):
    """Return a host whose usage is that of `n_servers` servers of the usual size."""
    return {
        "ID": f"id-{name}",
        "Hypervisor Hostname": f"{name}.example.com",
        "Hypervisor Type": "QEMU",
        "Host IP": "10.0.0.1",
        "State": state,
        "vCPUs Used": n_servers * SERVER_VCPUS,
        "vCPUs": vcpus,
        "Memory MB Used": RESERVED_MB + n_servers * SERVER_MB,
        "Memory MB": HOST_MB,
    }


def service(name, status="enabled", zone="nova"):
    return {"ID": name, "Binary": "nova-compute", "Host": name, "Zone": zone, "Status": status, "State": "up"}


def uuid(number):
    return f"00000000-0000-0000-0000-{number:012d}"


def server(number, host, flavor="m1.large", status="ACTIVE"):
    return {
        "ID": uuid(number),
        "Name": f"web-{number}",
        "Status": status,
        "Task State": None,
        "Flavor Name": flavor,
        "Availability Zone": "nova",
        "Host": host and f"{host}.example.com",
    }


def flavor(flavor_id, name, **fields):
    return {"ID": flavor_id, "Name": name, "RAM": SERVER_MB, "VCPUs": SERVER_VCPUS, "Properties": {}, **fields}


FLAVORS = [flavor("1", "m1.large"), flavor("2", "gpu", Properties=GPU_PROPERTY)]


def write_cloud(folder, hosts, servers, **other_lists):
    """Write the lists of a cloud. By default, all hosts are enabled and there are no server groups."""
    services = [service(host["ID"].removeprefix("id-")) for host in hosts]
    lists = {"hypervisors": hosts, "servers": servers, "services": services, "flavors": FLAVORS, "groups": []}
    for name, rows in (lists | other_lists).items():
        write_json(folder / f"{name}.json", rows)
    return folder


def server_name(vm_id):
    """Return `web-1` for the VM `web-1 (UUID)`."""
    return vm_id.partition(" ")[0]


def server_names(cluster, mask):
    return [server_name(vm_id) for vm_id, is_selected in zip(cluster.vm_ids, mask, strict=True) if is_selected]


# Hosts


@pytest.fixture
def cloud_with_disabled_host(tmp_path):
    """Two hosts with one server each, a disabled host, and a shelved server."""
    hosts = [hypervisor("nova1", n_servers=1), hypervisor("nova2", n_servers=1), hypervisor("nova3")]
    services = [service("nova1"), service("nova2"), service("nova3", "disabled")]
    servers = [server(1, "nova1"), server(2, "nova2"), server(3, None, status="SHELVED_OFFLOADED")]
    return read_cluster(write_cloud(tmp_path, hosts, servers, services=services))


def test_hosts_have_short_names_and_do_not_offer_their_reserved_memory(cloud_with_disabled_host):
    assert cloud_with_disabled_host.pm_ids == ("nova1", "nova2", "nova3")
    assert cloud_with_disabled_host.capacity[:, 0].tolist() == [16_000, HOST_MB - RESERVED_MB]


def test_a_host_is_emptied_and_the_script_names_the_server_by_its_uuid(cloud_with_disabled_host):
    plan = plan_snapshot(cloud_with_disabled_host, PlanRequest("empty"), seconds=SECONDS).document

    (move,) = plan.moves
    assert {move.from_pm, move.to_pm} == {"nova1", "nova2"}

    moved_uuid = uuid(1 if move.from_pm == "nova1" else 2)
    assert f"start migrate {moved_uuid} {move.to_pm}  #" in export_commands(plan, "openstack")


def test_servers_leave_a_disabled_host_but_not_one_that_is_down(tmp_path):
    hosts = [hypervisor("nova1", n_servers=1), hypervisor("nova2", n_servers=1, state="down"), hypervisor("nova3")]
    services = [service("nova1", "disabled"), service("nova2", "disabled"), service("nova3")]
    write_cloud(tmp_path, hosts, [server(1, "nova1"), server(2, "nova2")], services=services)

    plan = plan_snapshot(read_cluster(tmp_path), PlanRequest(drain_pms=["nova1", "nova2"]), seconds=SECONDS).document

    assert [(move.from_pm, move.to_pm) for move in plan.moves] == [("nova1", "nova3")]
    assert list(plan.drain["nova2"].values()) == ["runs on a host that is down"]


def test_a_host_with_unlisted_servers_is_not_emptied(tmp_path):
    hosts = [hypervisor("nova1", n_servers=2), hypervisor("nova2", n_servers=1), hypervisor("nova3", n_servers=1)]
    write_cloud(tmp_path, hosts, [server(1, "nova1"), server(2, "nova2"), server(3, "nova3")])

    plan = plan_snapshot(read_cluster(tmp_path), PlanRequest("empty"), seconds=SECONDS).document

    assert plan.emptied == ("nova2", "nova3")
    assert sum("--all-projects" in reason for reason in plan.pinned) == 1


def test_an_overcommitted_host_is_overloaded_unless_the_ratio_is_given(tmp_path):
    hosts = [hypervisor("nova1", n_servers=5), hypervisor("nova2", n_servers=1)]
    servers = [server(number, "nova1") for number in range(1, 6)] + [server(6, "nova2")]
    write_cloud(tmp_path, hosts, servers)

    without_ratio = read_cluster(tmp_path)
    with_ratio = read_cluster(tmp_path, overcommit=4)

    assert [overload.pm for overload in without_ratio.overloads] == ["nova1"]
    assert not with_ratio.overloads
    assert with_ratio.can_move.all()
    assert with_ratio.capacity[0].tolist() == [64_000, 64_000]


def test_a_server_may_not_have_more_vcpus_than_its_host_has_cores(tmp_path):
    """Overcommitment lets different servers share a core, but not the vCPUs of one server."""
    write_cloud(tmp_path, [hypervisor("nova1", n_servers=1), hypervisor("nova2", vcpus=2)], [server(1, "nova1")])

    cluster = read_cluster(tmp_path, overcommit=8)

    assert cluster.capacity[0].tolist() == [128_000, 16_000]
    assert cluster.allowed[cluster.class_of[0]].tolist() == [True, False]


# Servers and flavors


def test_servers_that_are_not_known_to_be_safe_to_move_are_pinned(tmp_path):
    servers = [
        server(1, "nova1", flavor="gpu"),
        server(2, "nova1", status="SHUTOFF"),
        server(3, "nova1") | {"Task State": "migrating"},
        server(4, "nova1"),
        server(5, "nova1"),
        server(6, "nova1", flavor="deleted"),
    ]
    affinity_group = {"ID": "g", "Name": "db", "Policies": ["affinity"], "Members": [uuid(4)]}
    hosts = [hypervisor("nova1", n_servers=6, vcpus=32), hypervisor("nova2")]

    cluster = read_cluster(write_cloud(tmp_path, hosts, servers, groups=[affinity_group]))

    pin_reasons = {server_name(vm_id): reason for vm_id, reason in cluster.pin_reasons.items()}
    assert server_names(cluster, cluster.can_move) == ["web-5"]
    assert pin_reasons["web-6"] == "have a flavor that is not in flavors.json"
    assert cluster.used[:, 0].tolist() == [24_000, RESERVED_MB + 6 * SERVER_MB]


def test_a_server_is_pinned_if_its_flavor_is_ambiguous(tmp_path):
    """One flavor has the id 3, and another has that name."""
    flavors = [flavor("1", "m1.large"), flavor("3", "small"), flavor("4", "3", RAM=1024)]
    servers = [server(1, "nova1"), server(2, "nova1", flavor="3")]

    cluster = read_cluster(write_cloud(tmp_path, [hypervisor("nova1", n_servers=2)], servers, flavors=flavors))

    assert server_names(cluster, cluster.movable) == ["web-1"]


def test_flavor_properties_are_read_from_the_text_that_old_clients_print(tmp_path):
    dedicated = flavor("2", "dedicated", Properties="quota:cpu='1', hw:cpu_policy='dedicated'")
    flavors = [flavor("1", "m1.large", Properties=""), dedicated]
    servers = [server(1, "nova1"), server(2, "nova1", flavor="dedicated")]

    cluster = read_cluster(write_cloud(tmp_path, [hypervisor("nova1", n_servers=2)], servers, flavors=flavors))

    (reason,) = cluster.pin_reasons.values()
    assert reason.endswith("(hw:cpu_policy)")


def test_a_quoted_property_keeps_its_commas(tmp_path):
    file = write_json(tmp_path / "flavors.json", [flavor("1", "m1.large", Properties="zones='a,b', size=large")])

    flavors = openstack_lists.parse_flavors(read_json(file).elements(), has_aggregates=False)

    assert flavors["m1.large"].host_requirements == {("zones", "a,b"), ("size", "large")}


def test_notes_keep_parentheses_in_server_names(tmp_path):
    servers = [server(1, "nova1"), server(2, None, status="ERROR") | {"Name": "web (old)"}]

    cluster = read_cluster(write_cloud(tmp_path, [hypervisor("nova1", n_servers=1)], servers))

    assert ": web (old). " in words(cluster.notes)


def test_a_move_that_may_copy_a_disk_says_so(tmp_path):
    servers = [
        server(1, "nova1") | {"Image Name": "debian"},
        server(2, "nova1") | {"Image Name": "N/A (booted from volume)"},
    ]
    hosts = [hypervisor("nova1", n_servers=2), hypervisor("nova2")]
    write_cloud(tmp_path, hosts, servers, flavors=[flavor("1", "m1.large", Disk=80)])

    plan = plan_snapshot(read_cluster(tmp_path), PlanRequest(drain_pms=["nova1"]), seconds=SECONDS).document

    mentions_disk = {server_name(move.vm): "may copy 80 GiB of disks" in move.reason for move in plan.moves}
    assert mentions_disk == {"web-1": True, "web-2": False}


# Server groups, zones and aggregates


def test_anti_affinity_and_availability_zones_restrict_moves(tmp_path):
    """The only host without a member of the group is in another zone."""
    servers = [server(1, "nova1"), server(2, "nova2"), server(3, "nova3")]
    group = {"ID": "g", "Name": "web", "Policy": "anti-affinity", "Members": ", ".join(map(uuid, (1, 2, 3)))}
    zones = {"nova1": "a", "nova2": "a", "nova3": "a", "nova4": "b"}
    hosts = [hypervisor(name, n_servers=1) for name in zones]
    services = [service(name, zone=zone) for name, zone in zones.items()]

    cluster = read_cluster(write_cloud(tmp_path, hosts, servers, groups=[group], services=services))

    assert not plan_snapshot(cluster, PlanRequest("empty"), seconds=SECONDS).document.moves


@pytest.mark.parametrize(("n_hosts", "broken_rules"), [(3, []), (2, ["soft-anti-affinity of group g"])])
def test_a_soft_rule_is_kept_if_there_is_room_and_reported_otherwise(tmp_path, n_hosts, broken_rules):
    hosts = [hypervisor("nova1", n_servers=1), hypervisor("nova2", n_servers=1), hypervisor("nova3")]
    group = {"ID": "g", "Name": "web", "Policy": "soft-anti-affinity", "Members": [uuid(1), uuid(2)]}
    write_cloud(tmp_path, hosts[:n_hosts], [server(1, "nova1"), server(2, "nova2")], groups=[group])

    plan = plan_snapshot(read_cluster(tmp_path), PlanRequest(drain_pms=["nova1"]), seconds=0.5).document

    assert plan.emptied == ("nova1",)
    assert list(plan.breaks) == broken_rules


def test_a_soft_affinity_group_with_one_member_is_ignored(tmp_path):
    group = {"ID": "g", "Name": "web", "Policy": "soft-affinity", "Members": [uuid(1)]}
    write_cloud(tmp_path, [hypervisor("nova1", n_servers=1)], [server(1, "nova1")], groups=[group])

    assert read_cluster(tmp_path).preferences == ()


@pytest.fixture
def cloud_with_ssd_server(tmp_path):
    """The folder of four hosts. The first has an ordinary server and one that needs an aggregate with SSDs."""
    hosts = [hypervisor("nova1", n_servers=2), hypervisor("nova2"), hypervisor("nova3"), hypervisor("nova4")]
    servers = [server(1, "nova1"), server(2, "nova1", flavor="ssd")]
    ssd_flavor = flavor("3", "ssd", Properties={"aggregate_instance_extra_specs:ssd": "true"})
    return write_cloud(tmp_path, hosts, servers, flavors=[*FLAVORS, ssd_flavor])


def test_a_server_that_needs_an_aggregate_is_pinned_without_the_list_of_aggregates(cloud_with_ssd_server):
    cluster = read_cluster(cloud_with_ssd_server)

    assert cluster.allowed[cluster.class_of[0]].all()
    assert "ssd" in cluster.pin_reasons[cluster.vm_ids[1]]
    assert "openstack aggregate list --long -f json" in cluster.notes[0].text


def test_aggregates_restrict_the_hosts_of_each_server(cloud_with_ssd_server):
    aggregates = [
        {"ID": 1, "Name": "gpu", "Properties": {"gpu": "true"}, "Hosts": ["nova2"]},
        {"ID": 2, "Name": "ssd", "Properties": {"ssd": "true"}, "Hosts": ["nova1", "nova3"]},
        {"ID": 3, "Name": "slow", "Properties": {"cpu_weight_multiplier": "0.5"}, "Hosts": ["nova1", "nova4"]},
    ]
    write_json(cloud_with_ssd_server / "aggregates.json", aggregates)

    cluster = read_cluster(cloud_with_ssd_server)

    ordinary_hosts, ssd_hosts = cluster.allowed[cluster.class_of].tolist()
    assert ordinary_hosts == [True, False, True, True]
    assert ssd_hosts == [True, False, True, False]
    assert not cluster.notes


def test_a_server_that_needs_a_trait_moves_only_within_the_aggregate_reserved_for_it(tmp_path):
    """The lists do not say which hosts have GPUs, or which have the trait outside the aggregate, as nova4 does."""
    trait = {"trait:CUSTOM_NVME": "required"}
    flavors = [*FLAVORS, flavor("3", "nvme", Properties=trait), flavor("4", "both", Properties=trait | GPU_PROPERTY)]
    servers = [server(1, "nova1", "nvme"), server(2, "nova1", "both"), server(3, "nova4", "nvme")]
    hosts = [
        hypervisor("nova1", n_servers=2),
        hypervisor("nova2"),
        hypervisor("nova3"),
        hypervisor("nova4", n_servers=1),
    ]
    aggregate = {"ID": 1, "Name": "nvme", "Properties": trait, "Hosts": ["nova1", "nova3"]}

    cluster = read_cluster(write_cloud(tmp_path, hosts, servers, flavors=flavors, aggregates=[aggregate]))

    nvme_server, gpu_server, server_outside = cluster.vm_ids
    assert cluster.allowed[cluster.class_of[0]].tolist() == [True, False, True, False]
    assert nvme_server not in cluster.pin_reasons
    assert cluster.pin_reasons[gpu_server].endswith("(pci_passthrough:alias)")
    assert cluster.pin_reasons[server_outside].endswith("(trait:CUSTOM_NVME)")


# Servers without a host


def cloud_with_unplaced_server(folder, status, nova2_vcpus=6):
    """Return a cloud with an unplaced server of 6 vCPUs. By default, both hosts have only 2 free vCPUs."""
    hosts = [hypervisor("nova1", n_servers=2, vcpus=10), hypervisor("nova2", n_servers=1, vcpus=nova2_vcpus)]
    servers = [server(1, "nova1"), server(2, "nova1"), server(3, "nova2"), server(4, None, "big", status)]
    return read_cluster(write_cloud(folder, hosts, servers, flavors=[*FLAVORS, flavor("3", "big", VCPUs=6)]))


@pytest.mark.parametrize(("status", "objective", "is_noted"), [("BUILD", "pending", False), ("ERROR", "empty", True)])
def test_the_default_objective_makes_room_only_for_servers_that_nova_retries(tmp_path, status, objective, is_noted):
    cluster = cloud_with_unplaced_server(tmp_path, status)

    assert default_objective(cluster, 5) == objective
    assert ("ERROR without a host: web-4" in words(cluster.notes)) == is_noted


@pytest.mark.parametrize(("nova2_vcpus", "expected_host"), [(6, None), (10, "nova2")])
def test_a_failed_server_is_placed_on_request_if_there_is_room(tmp_path, nova2_vcpus, expected_host):
    cluster = cloud_with_unplaced_server(tmp_path, "ERROR", nova2_vcpus)

    plan = plan_snapshot(cluster, PlanRequest("pending"), seconds=0.5).document

    assert [entry.pm for entry in plan.pending] == [expected_host]


# Cold migration and the exported script


def drain_host_with_stopped_server(folder, allow=()):
    hosts = [hypervisor("nova1", n_servers=2), hypervisor("nova2")]
    write_cloud(folder, hosts, [server(1, "nova1"), server(2, "nova1", status="SHUTOFF")])
    return plan_snapshot(read_cluster(folder, allow=allow), PlanRequest(drain_pms=["nova1"]), seconds=SECONDS).document


def run_script(plan, folder, new_host):
    """Run a plan's script with the fake client, which writes its log to `folder / "log"`."""
    (folder / "openstack").write_text(FAKE_CLIENT)
    (folder / "openstack").chmod(0o755)

    environment = {"PATH": f"{folder}:{os.defpath}", "LOG": str(folder / "log"), "NEW_HOST": new_host}
    script = export_commands(plan, "openstack")
    return subprocess.run(["bash", "-c", script], env=environment, capture_output=True, text=True, check=False)


def test_a_stopped_server_stays_by_default(tmp_path):
    plan = drain_host_with_stopped_server(tmp_path)
    assert list(plan.drain["nova1"].values()) == ["can only migrate cold (shut off)"]


@pytest.mark.posix("bash")
def test_a_stopped_server_migrates_cold_if_that_is_allowed(tmp_path):
    plan = drain_host_with_stopped_server(tmp_path, allow=["offline"])

    process = run_script(plan, tmp_path, new_host="nova2")

    assert process.returncode == 0, process.stderr
    assert sorted((tmp_path / "log").read_text().splitlines()) == [
        f"server migrate --host=nova2 -- {uuid(2)}",
        f"server migrate --live-migration --host=nova2 -- {uuid(1)}",
        f"server resize confirm -- {uuid(2)}",
    ]


@pytest.mark.posix("bash")
def test_the_script_fails_if_a_server_stays_although_the_client_reports_success(tmp_path):
    plan = drain_host_with_stopped_server(tmp_path, allow=["offline"])

    process = run_script(plan, tmp_path, new_host="nova1")

    assert process.returncode == 1
    assert "is on nova1, not on nova2" in process.stderr


# Invalid lists


def test_the_guide_shows_the_command_for_every_list():
    guide = (DOCS / "tools" / "plan_vm.md").read_text("utf-8")
    for file_name, command in openstack_lists.COMMANDS.items():
        assert f"{command} > {file_name}\n" in guide


def test_the_error_for_a_missing_list_names_its_command(tmp_path):
    write_cloud(tmp_path, [hypervisor("nova1")], [])
    (tmp_path / "groups.json").unlink()

    with pytest.raises(InputError, match=r"groups\.json: file: .*openstack server group list --all-projects --long"):
        read_cluster(tmp_path)


def test_the_error_for_hosts_without_vcpus_names_the_api_version_that_lists_them(tmp_path):
    host = hypervisor("nova1")
    del host["vCPUs"], host["vCPUs Used"]

    with pytest.raises(InputError, match=r"--os-compute-api-version 2\.87"):
        read_cluster(write_cloud(tmp_path, [host], []))


def test_a_list_of_servers_without_their_hosts_is_refused(tmp_path):
    incomplete_server = server(1, "nova1")
    del incomplete_server["Host"]

    with pytest.raises(InputError, match="Host: found 'nothing'"):
        read_cluster(write_cloud(tmp_path, [hypervisor("nova1", n_servers=1)], [incomplete_server]))


def test_a_short_host_name_that_two_domains_share_is_refused(tmp_path):
    services = [service("nova1.east.example.com"), service("nova1.west.example.com")]
    with pytest.raises(InputError, match=r"nova1\.example\.com.*a host of services\.json"):
        read_cluster(write_cloud(tmp_path, [hypervisor("nova1")], [], services=services))
