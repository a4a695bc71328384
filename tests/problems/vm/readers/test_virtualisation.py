"""Clusters of virtual machines are read as the command lines of OpenStack and Proxmox list them."""

import json
import subprocess

import pytest
from openpyxl import Workbook

from allocenv.problems.vm.readers import openstack_lists
from allocenv.problems.vm.readers.parsing import read_json
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.readers.rvtools_sheets import Columns, parse_percentage, read_sheets
from allocenv.tools.vm.check import check_plan
from allocenv.tools.vm.document import Move, Plan
from allocenv.tools.vm.export import export_commands, validate_style
from allocenv.tools.vm.goals import default_objective
from allocenv.tools.vm.planner import plan_snapshot
from allocenv.utils.errors import InputError
from tests.support.paths import DOCS

GIB = 2**30


def write(folder, **lists):
    for name, rows in lists.items():
        (folder / f"{name}.json").write_text(json.dumps(rows))
    return folder


def hypervisor(name, used=(0, 512), vcpus=16, memory=65536, state="up"):
    return {
        "ID": f"id-{name}",
        "Hypervisor Hostname": f"{name}.example.com",
        "Hypervisor Type": "QEMU",
        "Host IP": "10.0.0.1",
        "State": state,
        "vCPUs Used": used[0],
        "vCPUs": vcpus,
        "Memory MB Used": used[1],
        "Memory MB": memory,
    }


def service(name, status="enabled", zone="nova"):
    return {"ID": name, "Binary": "nova-compute", "Host": name, "Zone": zone, "Status": status, "State": "up"}


def server(number, host, flavor="m1.large", status="ACTIVE", **more):
    uuid = f"00000000-0000-0000-0000-{number:012d}"
    return {
        "ID": uuid,
        "Name": f"web-{number}",
        "Status": status,
        "Task State": None,
        "Flavor Name": flavor,
        "Availability Zone": "nova",
        "Host": host and f"{host}.example.com",
        **more,
    }


FLAVORS = [
    {"ID": "1", "Name": "m1.large", "RAM": 8192, "VCPUs": 4, "Properties": {}},
    {"ID": "2", "Name": "gpu", "RAM": 8192, "VCPUs": 4, "Properties": {"pci_passthrough:alias": "a100:1"}},
]


def openstack(folder, hypervisors, servers, groups=(), services=None):
    services = services or [service(each["ID"].removeprefix("id-")) for each in hypervisors]
    return write(
        folder, hypervisors=hypervisors, services=services, servers=servers, flavors=FLAVORS, groups=list(groups)
    )


def test_openstack_empties_a_host_and_the_export_names_servers_by_their_ids(tmp_path):
    """Two hosts with one server each; the third is disabled and takes none."""
    hosts = [hypervisor(name, (4, 8704)) for name in ("nova1", "nova2")] + [hypervisor("nova3")]
    services = [service("nova1"), service("nova2"), service("nova3", "disabled")]
    servers = [server(1, "nova1"), server(2, "nova2"), server(3, None, status="SHELVED_OFFLOADED")]
    cluster = read_cluster(openstack(tmp_path, hosts, servers, services=services))
    assert cluster.pm_ids == ("nova1", "nova2", "nova3")
    assert cluster.capacity[:, 0].tolist() == [16_000, 65536 - 512]  # Nova's reserve is not for servers
    plan = plan_snapshot(cluster, "empty", seconds=0.2).document
    (move,) = plan.moves
    assert {move.from_pm, move.to_pm} == {"nova1", "nova2"}
    uuid = move.vm.partition("(")[2][:-1]
    assert f"start migrate {uuid} {move.to_pm}  #" in export_commands(plan, "openstack")


def test_openstack_servers_stay_where_their_rules_are_not_in_the_lists(tmp_path):
    servers = [
        server(1, "nova1", "gpu"),
        server(2, "nova1", status="SHUTOFF"),
        server(3, "nova1", **{"Task State": "migrating"}),
        server(4, "nova1"),
        server(5, "nova1"),
        server(6, "nova1", "deleted"),
    ]
    together = {"ID": "g", "Name": "db", "Policies": ["affinity"], "Members": [servers[3]["ID"]]}
    hosts = [hypervisor("nova1", (24, 49_664), 32), hypervisor("nova2")]
    cluster = read_cluster(openstack(tmp_path, hosts, servers, [together]))
    assert [name.partition(" ")[0] for name, may in zip(cluster.vm_ids, cluster.can_move, strict=True) if may] == [
        "web-5"
    ]
    sixth = next(name for name in cluster.vm_ids if name.startswith("web-6"))
    assert cluster.pin_reasons[sixth] == "have a flavor that is not in flavors.json"
    assert cluster.used[:, 0].tolist() == [24_000, 49_664]


def test_openstack_servers_leave_a_disabled_host_but_not_one_that_is_down(tmp_path):
    hosts = [hypervisor("nova1", (4, 8704)), hypervisor("nova2", (4, 8704), state="down"), hypervisor("nova3")]
    services = [service("nova1", "disabled"), service("nova2", "disabled"), service("nova3")]
    folder = openstack(tmp_path, hosts, [server(1, "nova1"), server(2, "nova2")], services=services)
    plan = plan_snapshot(read_cluster(folder), seconds=0.2, drain_pms=["nova1", "nova2"]).document
    assert [(move.from_pm, move.to_pm) for move in plan.moves] == [("nova1", "nova3")]
    assert [*plan.drain["nova2"].values()] == ["runs on a host that is down"]


def test_openstack_soft_rules_are_kept_if_there_is_room_and_told_if_not(tmp_path):
    servers = [server(1, "nova1"), server(2, "nova2")]
    soft = {"ID": "g", "Name": "web", "Policy": "soft-anti-affinity", "Members": [one["ID"] for one in servers]}
    hosts = [hypervisor("nova1", (4, 8704)), hypervisor("nova2", (4, 8704)), hypervisor("nova3")]
    for n, told in ((3, []), (2, ["soft-anti-affinity of group g"])):
        cluster = read_cluster(openstack(tmp_path, hosts[:n], servers, [soft]))
        plan = plan_snapshot(cluster, seconds=0.5, drain_pms=["nova1"]).document
        assert plan.emptied == ("nova1",)
        assert [*plan.breaks] == told


def test_a_soft_affinity_group_with_one_member_is_no_rule(tmp_path):
    only = server(1, "nova1")
    group = {"ID": "g", "Name": "web", "Policy": "soft-affinity", "Members": [only["ID"]]}
    cluster = read_cluster(openstack(tmp_path, [hypervisor("nova1", (4, 8704))], [only], [group]))
    assert cluster.preferences == ()


def test_notes_keep_parentheses_in_server_names(tmp_path):
    servers = [server(1, "nova1"), server(2, None, status="ERROR", Name="web (old)")]
    cluster = read_cluster(openstack(tmp_path, [hypervisor("nova1", (4, 8704))], servers))
    assert any(": web (old). " in note for note in cluster.notes)


def test_servers_that_are_shut_off_migrate_cold_where_that_is_allowed(tmp_path):
    """The stub knows server 1 as running and server 2 as shut off."""
    hosts = [hypervisor("nova1", (8, 16_896)), hypervisor("nova2")]
    folder = openstack(tmp_path, hosts, [server(1, "nova1"), server(2, "nova1", status="SHUTOFF")])
    held = plan_snapshot(read_cluster(folder), seconds=0.2, drain_pms=["nova1"]).document.drain
    assert [*held["nova1"].values()] == ["can only migrate cold (shut off)"]
    plan = plan_snapshot(read_cluster(folder, allow=["offline"]), seconds=0.2, drain_pms=["nova1"]).document
    (tmp_path / "openstack").write_text(NOVA)
    (tmp_path / "openstack").chmod(0o755)
    run = {"PATH": f"{tmp_path}:/usr/bin:/bin", "LOG": str(tmp_path / "log")}
    subprocess.run(["bash", "-c", export_commands(plan, "openstack")], env=run, check=True)
    assert sorted((tmp_path / "log").read_text().split("\n")[:-1]) == [
        "server migrate --host nova2 00000000-0000-0000-0000-000000000002",
        "server migrate --live-migration --host nova2 00000000-0000-0000-0000-000000000001",
        "server resize confirm 00000000-0000-0000-0000-000000000002",
    ]
    run["STAYS"] = "nova1"  # and the client returns 0
    script = ["bash", "-c", export_commands(plan, "openstack")]
    done = subprocess.run(script, env=run, capture_output=True, text=True, check=False)
    assert (done.returncode, "is on nova1, not on nova2" in done.stderr) == (1, True)


NOVA = """#!/bin/bash
shift 2
case "$*" in
  *status) [[ $3 = *2 ]] && echo SHUTOFF || echo ACTIVE ;;
  *task_state) echo None ;;
  *host) cat "$LOG.$3" ;;
  *) echo "$@" >> "$LOG"; echo "${STAYS:-nova2}" > "$LOG.${@: -1}" ;;
esac
"""


def test_properties_of_flavors_are_read_as_old_clients_write_them(tmp_path):
    folder = openstack(tmp_path, [hypervisor("nova1", (8, 16_896))], [server(1, "nova1"), server(2, "nova1", "gpu")])
    old = [{**FLAVORS[0], "Properties": ""}, {**FLAVORS[1], "Properties": "quota:cpu='1', hw:cpu_policy='dedicated'"}]
    write(folder, flavors=old)
    (reason,) = read_cluster(folder).pin_reasons.values()
    assert reason.endswith("(hw:cpu_policy)")


def test_a_quoted_property_keeps_its_commas(tmp_path):
    write(tmp_path, flavors=[{**FLAVORS[0], "Properties": "zones='a,b', size=large"}])
    flavors = openstack_lists.parse_flavors(read_json(tmp_path / "flavors.json").elements(), has_aggregates=False)
    assert flavors["m1.large"].host_requirements == {("zones", "a,b"), ("size", "large")}


def test_a_server_stays_if_its_flavor_could_be_either_of_two(tmp_path):
    folder = openstack(tmp_path, [hypervisor("nova1", (8, 16_896))], [server(1, "nova1"), server(2, "nova1", "3")])
    with_id = {**FLAVORS[0], "ID": "3", "Name": "small"}
    with_name = {**FLAVORS[0], "ID": "4", "Name": "3", "RAM": 1024}
    write(folder, flavors=[FLAVORS[0], with_id, with_name])

    cluster = read_cluster(folder)
    movable_vms = [vm for vm, is_movable in zip(cluster.vm_ids, cluster.movable, strict=True) if is_movable]
    assert [vm.split()[0] for vm in movable_vms] == ["web-1"]


def test_a_short_host_name_that_two_domains_share_is_refused(tmp_path):
    services = [service("nova1.east.example.com"), service("nova1.west.example.com")]
    with pytest.raises(InputError, match=r"nova1\.example\.com.*a host of services\.json"):
        read_cluster(openstack(tmp_path, [hypervisor("nova1")], [], services=services))


def test_openstack_groups_and_zones_hold(tmp_path):
    servers = [server(1, "nova1"), server(2, "nova2"), server(3, "nova3")]
    apart = {"ID": "g", "Name": "web", "Policy": "anti-affinity", "Members": ", ".join(one["ID"] for one in servers)}
    hosts = [hypervisor(f"nova{i}", (4, 8704)) for i in (1, 2, 3, 4)]
    services = [service(f"nova{i}", zone="a" if i < 4 else "b") for i in (1, 2, 3, 4)]
    cluster = read_cluster(openstack(tmp_path, hosts, servers, [apart], services))
    assert not plan_snapshot(cluster, "empty", seconds=0.2).document.moves


def test_openstack_servers_keep_off_hosts_whose_aggregates_are_for_others(tmp_path):
    """Only nova4 has room for a server without marks. With an unknown list, nova2 and nova3 would do as well."""
    hosts = [hypervisor("nova1", (8, 16_896)), *(hypervisor(f"nova{i}") for i in (2, 3, 4))]
    ssd = {**FLAVORS[0], "ID": "3", "Name": "ssd", "Properties": {"aggregate_instance_extra_specs:ssd": "true"}}
    folder = openstack(tmp_path, hosts, [server(1, "nova1"), server(2, "nova1", "ssd")])
    write(folder, flavors=[*FLAVORS, ssd])
    cluster = read_cluster(folder)
    assert cluster.allowed[cluster.class_of[0]].all()
    assert "openstack aggregate list --long -f json" in cluster.notes[0]
    assert "ssd" in cluster.pin_reasons[cluster.vm_ids[1]]
    marks = [
        ("gpu", {"gpu": "true"}, ["nova2"]),
        ("ssd", {"ssd": "true"}, ["nova1", "nova3"]),
        ("slow", {"cpu_weight_multiplier": "0.5"}, ["nova1", "nova4"]),
    ]
    rows = [{"ID": 1, "Name": name, "Properties": marks, "Hosts": on} for name, marks, on in marks]
    cluster = read_cluster(write(folder, aggregates=rows))
    assert not cluster.notes
    assert [cluster.allowed[cluster.class_of[i]].tolist() for i in (0, 1)] == [
        [True, False, True, True],
        [True, False, True, False],
    ]


def test_openstack_servers_that_need_a_trait_go_to_hosts_reserved_for_it(tmp_path):
    """Which other hosts are like nova4, and which have the GPU, is not in the lists."""
    need = {"trait:CUSTOM_NVME": "required"}
    nvme = {**FLAVORS[0], "ID": "3", "Name": "nvme", "Properties": need}
    gpu = {**FLAVORS[1], "ID": "4", "Name": "both", "Properties": need | FLAVORS[1]["Properties"]}
    servers = [server(1, "nova1", "nvme"), server(2, "nova1", "both"), server(3, "nova4", "nvme")]
    hosts = [hypervisor("nova1", (8, 16_896)), hypervisor("nova2"), hypervisor("nova3"), hypervisor("nova4", (4, 8704))]
    folder = openstack(tmp_path, hosts, servers)
    aggregate = {"ID": 1, "Name": "nvme", "Properties": need, "Hosts": ["nova1", "nova3"]}
    cluster = read_cluster(write(folder, flavors=[*FLAVORS, nvme, gpu], aggregates=[aggregate]))
    assert cluster.allowed[cluster.class_of[0]].tolist() == [True, False, True, False]
    reasons = [cluster.pin_reasons.get(name, "").partition("(")[2] for name in cluster.vm_ids]
    assert reasons == ["", "pci_passthrough:alias)", "trait:CUSTOM_NVME)"]


def test_servers_without_a_host_wait_for_room(tmp_path):
    """Nova tries again to place those in BUILD, not those in ERROR: plans help these only if they are asked to."""
    hosts = [hypervisor("nova1", (8, 16_896), vcpus=10), hypervisor("nova2", (4, 8704), vcpus=6)]
    running = [server(1, "nova1"), server(2, "nova1"), server(3, "nova2")]
    big = {**FLAVORS[0], "ID": "3", "Name": "big", "VCPUs": 6}
    for status, usual in (("BUILD", "pending"), ("ERROR", "empty")):
        folder = openstack(tmp_path, hosts, [*running, server(4, None, "big", status)])
        write(folder, flavors=[*FLAVORS, big])
        cluster = read_cluster(folder)
        assert default_objective(cluster, 5) == usual
        assert ("ERROR without a host: web-4" in " ".join(cluster.notes)) == (status == "ERROR")
    (one,) = plan_snapshot(cluster, "pending", seconds=0.5).document.pending
    assert one.pm is None  # 2 free cores on each host, none can take a server of another
    hosts[1] = hypervisor("nova2", (4, 8704), vcpus=10)
    plan = plan_snapshot(read_cluster(write(folder, hypervisors=hosts)), "pending", seconds=0.5).document
    assert [one.pm for one in plan.pending] == ["nova2"]


def test_moves_that_may_copy_a_disk_say_so(tmp_path):
    servers = [
        server(1, "nova1", **{"Image Name": "debian"}),
        server(2, "nova1", **{"Image Name": "N/A (booted from volume)"}),
    ]
    folder = openstack(tmp_path, [hypervisor("nova1", (8, 16_896)), hypervisor("nova2")], servers)
    write(folder, flavors=[{**FLAVORS[0], "Disk": 80}])
    moves = plan_snapshot(read_cluster(folder), seconds=0.2, drain_pms=["nova1"]).document.moves
    assert {move.vm[:5]: "may copy 80 GiB of disks" in move.reason for move in moves} == {"web-1": True, "web-2": False}


def test_a_list_that_is_missing_is_named_with_its_command(tmp_path):
    page = (DOCS / "plan_vm.md").read_text()
    assert all(f"{command} > {name}\n" in page for name, command in openstack_lists.COMMANDS.items())
    openstack(tmp_path, [hypervisor("nova1")], [])
    (tmp_path / "groups.json").unlink()
    with pytest.raises(InputError, match=r"groups\.json: file: .*openstack server group list --all-projects --long"):
        read_cluster(tmp_path)
    rows = [{key: value for key, value in hypervisor("nova1").items() if "vCPUs" not in key}]
    write(tmp_path, hypervisors=rows, groups=[])
    with pytest.raises(InputError, match=r"--os-compute-api-version 2\.87"):
        read_cluster(tmp_path)


def test_hosts_that_sell_more_than_they_have_take_part_once_their_ratio_is_named(tmp_path):
    servers = [server(i, "nova1") for i in range(1, 6)] + [server(6, "nova2")]
    hosts = [hypervisor("nova1", (20, 41_472)), hypervisor("nova2", (4, 8704))]
    folder = openstack(tmp_path, hosts, servers)
    assert [overload.pm for overload in read_cluster(folder).overloads] == ["nova1"]
    cluster = read_cluster(folder, overcommit=4)
    assert not cluster.overloads
    assert cluster.can_move.all()
    assert cluster.capacity[0].tolist() == [64_000, 64_000]


def test_openstack_hosts_with_servers_that_are_not_listed_are_not_emptied(tmp_path):
    """nova1 has 4 more vCPUs in use than the one listed server of each host explains."""
    hosts = [hypervisor("nova1", (8, 16_896)), hypervisor("nova2", (4, 8704)), hypervisor("nova3", (4, 8704))]
    folder = openstack(tmp_path, hosts, [server(1, "nova1"), server(2, "nova2"), server(3, "nova3")])
    plan = plan_snapshot(read_cluster(folder), "empty", seconds=0.2).document
    assert plan.emptied == ("nova2", "nova3")
    assert sum("--all-projects" in reason for reason in plan.pinned) == 1
    write(folder, servers=[{key: value for key, value in server(1, "nova1").items() if key != "Host"}])
    with pytest.raises(InputError, match="Host: found 'nothing'"):
        read_cluster(folder)


def test_a_server_is_never_given_more_vcpus_than_its_host_has_cores(tmp_path):
    """The ratio lets servers share cores with others, not with themselves."""
    hosts = [hypervisor("nova1", (4, 8704)), hypervisor("nova2", vcpus=2)]
    cluster = read_cluster(openstack(tmp_path, hosts, [server(1, "nova1")]), overcommit=8)
    assert cluster.capacity[0].tolist() == [128_000, 16_000]
    assert cluster.allowed[cluster.class_of[0]].tolist() == [True, False]


def test_a_plan_still_holds_while_it_is_carried_out(tmp_path):
    """The ratio is that of the fullest node before the first move, and stays so for later checks."""
    guests = [guest(100 * i + k, f"pve{i}") for i, n in ((1, 6), (2, 2), (3, 2)) for k in range(n)]
    rows = [node("pve1", maxmem=256 * GIB), node("pve2", maxmem=256 * GIB), node("pve3", maxmem=256 * GIB)]
    write(tmp_path, resources=[*rows, *guests])
    plan = plan_snapshot(read_cluster(tmp_path), "empty", seconds=0.2).document
    assert plan.overcommit == {"the cluster": 1.5}
    assert len(plan.moves) == 2
    first = plan.moves[0]
    moved = [{**one, "node": first.to_pm} if first.vm.startswith(f"{one['id']} ") else one for one in guests]
    write(tmp_path, resources=[*rows, *moved])
    verdicts, _ = check_plan(plan, read_cluster(tmp_path, overcommit=plan.overcommit))
    assert [(verdict.done, verdict.legal) for verdict in verdicts] == [(True, False), (False, True)]


def test_a_balanced_cluster_that_sells_more_than_it_has_can_still_empty_a_host(tmp_path):
    """Each of four nodes sells 24 vCPUs for 16 cores, so that 96 have to fit on 48."""
    guests = [guest(100 * i + k, f"pve{i}") for i in range(4) for k in range(6)]
    write(tmp_path, resources=[*(node(f"pve{i}", maxmem=256 * GIB) for i in range(4)), *guests])
    cluster = read_cluster(tmp_path, drain=["pve0"])
    assert cluster.overcommit == {"the cluster": 2.5}
    assert "and urgent moves (see --overcommit): 2.5" in cluster.notes[0]
    assert len(plan_snapshot(cluster, drain_pms=["pve0"], seconds=0.2).document.moves) == 6


def node(name, status="online", mem=2, **more):
    return {
        "id": f"node/{name}",
        "type": "node",
        "node": name,
        "status": status,
        "maxcpu": 16,
        "cpu": 0.1,
        "maxmem": 64 * GIB,
        "mem": mem * GIB,
        **more,
    }


def guest(number, where, kind="qemu", status="running", **more):
    return {
        "id": f"{kind}/{number}",
        "type": kind,
        "vmid": number,
        "name": f"vm-{number}",
        "node": where,
        "status": status,
        "template": 0,
        "maxcpu": 4,
        "maxmem": 8 * GIB,
        "mem": 1 * GIB,
        **more,
    }


def test_proxmox_empties_a_node_by_commands_that_any_node_can_run(tmp_path):
    rows = [
        node("pve1", mem=3),
        node("pve2", mem=3),
        node("pve3", "offline"),
        guest(100, "pve1"),
        guest(101, "pve2"),
        guest(102, "pve1", status="stopped"),
        {"id": "storage/pve1/nfs", "type": "storage", "node": "pve1"},
    ]
    (tmp_path / "x.json").write_text(json.dumps(rows))
    cluster = read_cluster(tmp_path / "x.json", allow=["replicas-together"])
    assert cluster.capacity[:, 0].tolist() == [16_000, int(0.95 * 64 * 1024), 0.8 * 16_000]
    assert "Stopped guests and templates (1) are not planned for" in cluster.notes[0]
    plan = plan_snapshot(cluster, "empty", seconds=0.2).document
    (move,) = plan.moves
    number = move.vm.partition(" ")[0]
    assert f"start migrate {number} {move.from_pm} {move.to_pm}  #" in export_commands(plan, "proxmox")


def test_proxmox_guests_stay_for_the_reasons_that_tags_and_ha_give(tmp_path):
    guests = [
        guest(100, "pve1", "lxc"),
        guest(101, "pve1", tags="web;plb_ignore_vm"),
        guest(102, "pve1", hastate="started"),
        guest(103, "pve1", lock="backup"),
        guest(104, "pve1", hastate="ignored"),
        guest(105, "pve1", status="paused"),
    ]
    upkeep = node("pve3", hastate="maintenance")
    write(tmp_path, resources={"data": [node("pve1"), node("pve2"), upkeep, *guests]})
    cluster = read_cluster(tmp_path)
    assert cluster.active.tolist() == [True, True, False]
    assert cluster.can_move.tolist() == [False, False, False, False, True, False]
    assert "pvesh get /cluster/ha/rules" in cluster.pin_reasons["qemu/102 (vm-102)"]
    write(tmp_path, rules=[])
    assert read_cluster(tmp_path).can_move.tolist() == [False, False, True, False, True, False]


def test_proxmox_empties_a_node_in_maintenance_with_containers_if_they_may_restart(tmp_path):
    upkeep = node("pve1", hastate="maintenance")
    disks = {"id": "storage/pve1/lvm", "type": "storage", "storage": "lvm", "node": "pve1", "content": "images,rootdir"}
    rows = [upkeep, node("pve2"), guest(100, "pve1"), guest(200, "pve1", "lxc"), {**disks, "shared": 0}]
    write(tmp_path, resources=rows)
    assert "storage that is not shared (lvm)" in read_cluster(tmp_path).notes[0]
    held = plan_snapshot(read_cluster(tmp_path), seconds=0.2, drain_pms=["pve1"]).document.drain
    assert held == {"pve1": {"lxc/200 (vm-200)": "can only migrate by a restart (containers)"}}
    cluster = read_cluster(tmp_path, allow=["offline"])
    assert plan_snapshot(cluster, seconds=0.2, drain_pms=["pve1"]).document.emptied == ("pve1",)


def test_proxmox_rules_of_ha_hold(tmp_path):
    guests = [guest(number, f"pve{number - 99}", hastate="started") for number in (100, 101, 102)]
    write(tmp_path, resources=[*(node(f"pve{i}") for i in (1, 2, 3)), *guests], rules=[])
    assert (
        len(plan_snapshot(read_cluster(tmp_path, allow=["replicas-together"]), "empty", seconds=0.2).document.moves)
        == 2
    )
    apart = {"rule": "apart", "type": "resource-affinity", "affinity": "negative", "resources": "vm:100,vm:101,vm:102"}
    write(tmp_path, rules=[apart])
    assert not plan_snapshot(read_cluster(tmp_path, allow=["replicas-together"]), "empty", seconds=0.2).document.moves
    pinned = {"rule": "pin", "type": "node-affinity", "nodes": "pve1:2,pve2", "resources": "vm:101,vm:102"}
    write(tmp_path, rules=[{**apart, "disable": 1}, pinned])
    moves = plan_snapshot(read_cluster(tmp_path, allow=["replicas-together"]), "empty", seconds=0.2).document.moves
    assert {move.to_pm for move in moves} == {"pve1"}


def test_guests_leave_for_the_nodes_that_ha_would_choose_next(tmp_path):
    """vm:100 may run on pve1 and pve2 only. pve3 is the emptiest node."""
    guests = [guest(100, "pve1", hastate="started"), guest(101, "pve2"), guest(102, "pve1", hastate="started")]
    write(tmp_path, cluster=[node("pve1"), node("pve2"), node("pve3"), *guests])
    nodes = {"nodes": "pve1:2,pve2:1,pve9"}  # pve9 is offline
    write(tmp_path, rules=[{"rule": "first", "type": "node-affinity", "strict": 1, "resources": "vm:100", **nodes}])

    def targets() -> dict[str, str]:
        cluster = read_cluster(tmp_path / "cluster.json", drain=["pve1"])
        return {
            move.vm[:8]: move.to_pm for move in plan_snapshot(cluster, seconds=0.5, drain_pms=["pve1"]).document.moves
        }

    assert targets() == {"qemu/100": "pve2", "qemu/102": "pve3"}
    write(tmp_path, rules=[{"group": "first", "type": "group", "restricted": 1, **nodes}])  # before Proxmox VE 9
    with pytest.raises(InputError, match="pvesh get /cluster/ha/resources"):
        targets()
    write(tmp_path, members=[{"sid": "vm:100", "group": "first"}, {"sid": "vm:102"}])
    assert targets() == {"qemu/100": "pve2", "qemu/102": "pve3"}


def test_fewer_migrations_come_before_less_memory_copied(tmp_path):
    """Either node can be emptied: by one large guest, or by two small ones."""
    large = guest(100, "pve1", maxmem=32 * GIB)
    write(tmp_path, resources=[node("pve1"), node("pve2"), large, guest(101, "pve2"), guest(102, "pve2")])
    (move,) = plan_snapshot(read_cluster(tmp_path, allow=["replicas-together"]), "empty", seconds=1.0).document.moves
    assert move.from_pm == "pve1"


def test_of_equal_plans_the_one_that_copies_less_memory_is_chosen(tmp_path):
    """Either node can be emptied by one move."""
    large = guest(100, "pve1", maxmem=32 * GIB)
    write(tmp_path, resources=[node("pve1"), node("pve2"), large, guest(101, "pve2")])
    (move,) = plan_snapshot(read_cluster(tmp_path, allow=["replicas-together"]), "empty", seconds=0.2).document.moves
    assert move.from_pm == "pve2"


STUB = """#!/bin/bash
[ "$1" = get ] && { [[ $2 != */b/qemu/101/* ]]; exit; }
echo "$2" >> "$LOG"
[[ $2 != *qemu/101* ]] || exit $REFUSED
"""


@pytest.mark.parametrize("refused", ["0", "2"])  # pvesh also returns 0 if the migration failed later
def test_the_script_stops_after_a_wave_in_which_a_migration_failed(tmp_path, refused):
    """The guest 101 cannot migrate; the rest of its wave is finished, the next wave never starts."""
    for name, text in (("pvesh", STUB), ("sleep", "#!/bin/bash")):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    moves = [Move(i + 1, f"qemu/{100 + i} (x)", "a", (0,), "b", (0,), {}, 0.1, "", 1 + i // 2) for i in range(4)]
    script = export_commands(Plan("x", "empty", (0.0,) * 5, tuple(moves)), "proxmox")
    run = {"PATH": f"{tmp_path}:/usr/bin:/bin", "LOG": str(tmp_path / "log"), "REFUSED": refused}
    done = subprocess.run(["bash", "-c", script], env=run, capture_output=True, text=True, check=False)
    assert (done.returncode, "STOPPED" in done.stderr) == (1, True)
    made = sorted((tmp_path / "log").read_text().split())
    assert made == ["/nodes/a/qemu/100/migrate", "/nodes/a/qemu/101/migrate"]


@pytest.mark.parametrize(
    ("value", "number_format"),
    [(45, "General"), (0.45, "0%"), (0.45, "0.00%"), (45, '0" %"'), (45, r"0\%"), ("45%", "0%")],
)
def test_rvtools_percentages_are_read_as_excel_displays_them(tmp_path, value, number_format):
    workbook = Workbook()
    sheet = workbook.create_sheet("vHost")
    sheet.append(["Cluster", "CPU usage %"])
    sheet.append([None, value])
    sheet["B2"].number_format = number_format
    workbook.save(tmp_path / "export.xlsx")

    (row,) = read_sheets(tmp_path / "export.xlsx", {"vHost": Columns(["CPU usage %"], [])})["vHost"]
    assert parse_percentage(row, "CPU usage %") == pytest.approx(0.45)


def test_vms_of_vmware_stay_in_their_cluster(tmp_path):
    """Thousands are written as the system does, and notes have several lines. `off` and the agent hold no host."""
    info = ["VM;Powerstate;CPUs;Memory;Annotation;Host"]
    for name, state, host in (("a", "On", "e1"), ("a", "On", "e2"), ("off", "Off", "e2"), ("vCLS-1", "On", "e2")):
        info.append(f'{name};powered{state};24;32.768;"two\nlines";{host}')
    hosts = ["Host;Datacenter;Cluster;in Maintenance Mode;# Cores;# Memory"]
    hosts += [f"e{i};DC;{cluster};False;32;524.157" for i, cluster in ((1, "one"), (2, "one"), (3, "two"))]
    for name, lines in (("vInfo", info), ("vHost", hosts)):
        (tmp_path / f"RVTools_tab{name}.csv").write_text("\n".join(lines))
    cluster = read_cluster(tmp_path)
    assert cluster.vm_ids == ("a (1)", "a (2)")
    assert cluster.capacity[:, 0].tolist() == [32_000, int(0.95 * 524_157)]
    assert cluster.allowed[cluster.class_of[0]].tolist() == [True, True, False]
    assert "DRS rules" in cluster.notes[0]
    with pytest.raises(ValueError, match="got one of format rvtools"):
        validate_style("openstack", cluster.format)


def test_rules_of_vmware_that_keep_vms_apart_hold_and_vms_with_others_stay(tmp_path):
    """Kinds stand in the order of the names. Where their numbers differ, it is not known which is which."""
    rules = [
        ("Anti Affinity", "AA"),
        ("Anti Affinity, Affinity", "AA, near"),
        ("", ""),
        ("Affinity", "near"),
        ("Affinity;Anti Affinity", "near;AA;more"),
    ]
    info = ["VM;Powerstate;CPUs;Memory;Host;Cluster rule(s);Cluster rule name(s)"]
    info += [f'vm{i};poweredOn;4;8192;e{i};"{kinds}";"{names}"' for i, (kinds, names) in enumerate(rules)]
    hosts = ["Host;Datacenter;Cluster;in Maintenance Mode;# Cores;# Memory"]
    hosts += [f"e{i};DC;one;False;32;524157" for i in range(5)]
    for name, lines in (("vInfo", info), ("vHost", hosts)):
        (tmp_path / f"RVTools_tab{name}.csv").write_text("\n".join(lines))
    cluster = read_cluster(tmp_path)
    assert {name: reason[-6:] for name, reason in cluster.pin_reasons.items()} == dict.fromkeys(
        ("vm1", "vm3", "vm4"), "(near)"
    )
    assert "VM-Host rules" in cluster.notes[0]
    moves = plan_snapshot(cluster, drain_pms=["e0"], avoid=["e3"], seconds=0.2).document.moves
    assert [(move.vm, move.to_pm) for move in moves] == [("vm0", "e2")]


def test_rules_that_contradict_each_other_are_not_taken_for_no_rule(tmp_path):
    """HA wants the guest on pve1, its tag on pve3: nothing is known that pve2 would satisfy."""
    torn = guest(100, "pve1", hastate="started", tags="plb_pin_pve3")
    rule = {"rule": "pin", "type": "node-affinity", "nodes": "pve1", "resources": "vm:100"}
    write(tmp_path, resources=[node("pve1"), node("pve2"), node("pve3"), torn, guest(101, "pve2")], rules=[rule])
    cluster = read_cluster(tmp_path)
    assert not cluster.allowed[cluster.class_of[0]].any()
