"""Proxmox clusters, read from the lists that `pvesh` prints, and the plans made for them."""

import os
import subprocess

import pytest

from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.output.export import export_commands
from allocenv.tools.vm.plan.document import Move, Plan
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.utils.errors import InputError
from allocenv.utils.notes import Weight, with_weight
from tests.support.notes import words
from tests.support.troubled_clusters import GIB, write_json

SECONDS = 0.2

# A stand-in for `pvesh` that logs each migration. Guest 101 never arrives, and its migration exits with $EXIT_CODE.
FAKE_CLIENT = """#!/bin/bash
[ "$1" = get ] && { [[ $2 != */b/qemu/101/* ]]; exit; }
echo "$2" >> "$LOG"
[[ $2 != *qemu/101* ]] || exit $EXIT_CODE
"""


def node(name, status="online", **fields):
    return {
        "id": f"node/{name}",
        "type": "node",
        "node": name,
        "status": status,
        "maxcpu": 16,
        "cpu": 0.1,
        "maxmem": 64 * GIB,
        "mem": 2 * GIB,
        **fields,
    }


def guest(vmid, host, kind="qemu", status="running", **fields):
    return {
        "id": f"{kind}/{vmid}",
        "type": kind,
        "vmid": vmid,
        "name": f"vm-{vmid}",
        "node": host,
        "status": status,
        "template": 0,
        "maxcpu": 4,
        "maxmem": 8 * GIB,
        "mem": 1 * GIB,
        **fields,
    }


def ha_guest(vmid, host, **fields):
    """Return a guest that is managed by high availability (HA)."""
    return guest(vmid, host, hastate="started", **fields)


def write_lists(folder, **lists):
    for name, rows in lists.items():
        write_json(folder / f"{name}.json", rows)
    return folder


def guest_id(vm_id):
    """Return `qemu/100` for the VM `qemu/100 (vm-100)`."""
    return vm_id.partition(" ")[0]


def plan_emptying(path, seconds=SECONDS):
    """Return a plan that empties nodes. The guests have similar names, so they would count as replicas by default."""
    return plan_snapshot(
        read_cluster(path, allow=["replicas-together"]), PlanRequest("empty"), seconds=seconds
    ).document


# Nodes and guests


@pytest.fixture
def resources_file(tmp_path):
    """Two nodes with one running guest each, an offline node, a stopped guest and a storage."""
    nodes = [node("pve1", mem=3 * GIB), node("pve2", mem=3 * GIB), node("pve3", "offline")]
    guests = [guest(100, "pve1"), guest(101, "pve2"), guest(102, "pve1", status="stopped")]
    storage = {"id": "storage/pve1/nfs", "type": "storage", "node": "pve1"}
    return write_json(tmp_path / "x.json", [*nodes, *guests, storage])


def test_nodes_keep_headroom_and_stopped_guests_are_left_out(resources_file):
    cluster = read_cluster(resources_file, allow=["replicas-together"])

    vcpus, memory, cpu_load = cluster.capacity[:, 0].tolist()
    assert vcpus == 16_000
    assert memory == int(0.95 * 64 * 1024)
    assert cpu_load == 0.8 * 16_000
    assert "Stopped guests and templates (1) are not planned for" in words(cluster.notes)


def test_a_node_is_emptied_and_the_script_names_both_source_and_target(resources_file):
    plan = plan_emptying(resources_file)

    (move,) = plan.moves
    assert f"start migrate {guest_id(move.vm)} {move.from_pm} {move.to_pm}  #" in export_commands(plan, "proxmox")


@pytest.fixture
def folder_with_special_guests(tmp_path):
    guests = [
        guest(100, "pve1", kind="lxc"),
        guest(101, "pve1", tags="web;plb_ignore_vm"),
        ha_guest(102, "pve1"),
        guest(103, "pve1", lock="backup"),
        guest(104, "pve1", hastate="ignored"),
        guest(105, "pve1", status="paused"),
    ]
    nodes = [node("pve1"), node("pve2"), node("pve3", hastate="maintenance")]
    return write_lists(tmp_path, resources={"data": [*nodes, *guests]})


def test_containers_and_tagged_locked_paused_or_ha_guests_are_pinned(folder_with_special_guests):
    cluster = read_cluster(folder_with_special_guests)

    assert cluster.active.tolist() == [True, True, False]
    assert cluster.can_move.tolist() == [False, False, False, False, True, False]
    assert "pvesh get /cluster/ha/rules" in cluster.pin_reasons["qemu/102 (vm-102)"]


def test_an_ha_guest_may_move_once_the_ha_rules_are_known(folder_with_special_guests):
    cluster = read_cluster(write_lists(folder_with_special_guests, rules=[]))
    assert cluster.can_move.tolist() == [False, False, True, False, True, False]


@pytest.fixture
def folder_with_container(tmp_path):
    """A node in maintenance with a VM, a container and local storage, and an empty node."""
    storage = {"id": "storage/pve1/lvm", "type": "storage", "storage": "lvm", "node": "pve1"}
    storage |= {"content": "images,rootdir", "shared": 0}
    nodes = [node("pve1", hastate="maintenance"), node("pve2")]
    return write_lists(tmp_path, resources=[*nodes, guest(100, "pve1"), guest(200, "pve1", kind="lxc"), storage])


def test_local_storage_is_noted(folder_with_container):
    assert "storage that is not shared (lvm)" in read_cluster(folder_with_container).notes[0].text


def test_a_container_leaves_a_drained_node_only_if_it_may_restart(folder_with_container):
    def drain(**options):
        cluster = read_cluster(folder_with_container, **options)
        return plan_snapshot(cluster, PlanRequest(drain_pms=["pve1"]), seconds=SECONDS).document

    assert drain().drain == {"pve1": {"lxc/200 (vm-200)": "can only migrate by a restart (containers)"}}
    assert drain(allow=["offline"]).emptied == ("pve1",)


def test_fewer_migrations_are_preferred_to_copying_less_memory(tmp_path):
    guests = [guest(100, "pve1", maxmem=32 * GIB), guest(101, "pve2"), guest(102, "pve2")]
    write_lists(tmp_path, resources=[node("pve1"), node("pve2"), *guests])

    assert [move.from_pm for move in plan_emptying(tmp_path, seconds=1.0).moves] == ["pve1"]


def test_among_equally_many_migrations_those_that_copy_less_memory_are_preferred(tmp_path):
    guests = [guest(100, "pve1", maxmem=32 * GIB), guest(101, "pve2")]
    write_lists(tmp_path, resources=[node("pve1"), node("pve2"), *guests])

    assert [move.from_pm for move in plan_emptying(tmp_path).moves] == ["pve2"]


# Overcommitment


def overcommitted_resources(guests_per_node):
    """Return nodes of 16 cores with ample memory, and so many guests of 4 vCPUs on each."""
    resources = []
    for index, n_guests in enumerate(guests_per_node, start=1):
        resources.append(node(f"pve{index}", maxmem=256 * GIB))
        resources += [guest(100 * index + number, f"pve{index}") for number in range(n_guests)]
    return resources


def test_a_half_finished_plan_is_checked_with_the_ratio_that_it_was_made_with(tmp_path):
    """The ratio is that of the fullest node before the first move."""
    resources = overcommitted_resources([6, 2, 2])
    write_lists(tmp_path, resources=resources)
    plan = plan_snapshot(read_cluster(tmp_path), PlanRequest("empty"), seconds=SECONDS).document
    assert plan.overcommit == {"the cluster": 1.5}

    first_move, _ = plan.moves
    moved_guest = next(resource for resource in resources if resource["id"] == guest_id(first_move.vm))
    moved_guest["node"] = first_move.to_pm
    write_lists(tmp_path, resources=resources)

    verdicts, _ = check_plan(plan, read_cluster(tmp_path, overcommit=plan.overcommit))

    assert [verdict.done for verdict in verdicts] == [True, False]
    assert [verdict.legal for verdict in verdicts] == [False, True]


def test_the_ratio_rises_so_that_an_evenly_overcommitted_cluster_can_drain_a_node(tmp_path):
    """After the drain, 96 vCPUs must fit on 48 cores."""
    write_lists(tmp_path, resources=overcommitted_resources([6, 6, 6, 6]))

    cluster = read_cluster(tmp_path, drain=["pve1"])

    assert cluster.overcommit == {"the cluster": 2.5}
    assert "and urgent moves (see --overcommit): 2.5" in cluster.notes[0].text
    assert len(plan_snapshot(cluster, PlanRequest(drain_pms=["pve1"]), seconds=SECONDS).document.moves) == 6


# High availability

KEEP_APART = {"rule": "apart", "type": "resource-affinity", "affinity": "negative", "resources": "vm:100,vm:101,vm:102"}


def moves_with_ha_rules(folder, rules):
    """Return the moves that empty nodes, where each of three nodes has one HA guest."""
    guests = [ha_guest(100, "pve1"), ha_guest(101, "pve2"), ha_guest(102, "pve3")]
    write_lists(folder, resources=[node("pve1"), node("pve2"), node("pve3"), *guests], rules=rules)
    return plan_emptying(folder).moves


def test_negative_resource_affinity_keeps_guests_apart(tmp_path):
    assert len(moves_with_ha_rules(tmp_path, [])) == 2
    assert not moves_with_ha_rules(tmp_path, [KEEP_APART])


def test_guests_move_to_the_node_of_highest_priority_and_disabled_rules_are_ignored(tmp_path):
    node_affinity = {"rule": "pin", "type": "node-affinity", "nodes": "pve1:2,pve2", "resources": "vm:101,vm:102"}

    moves = moves_with_ha_rules(tmp_path, [KEEP_APART | {"disable": 1}, node_affinity])

    assert {move.to_pm for move in moves} == {"pve1"}


def test_a_guest_whose_rule_and_tag_contradict_each_other_may_run_nowhere(tmp_path):
    guests = [ha_guest(100, "pve1", tags="plb_pin_pve3"), guest(101, "pve2")]
    rule = {"rule": "pin", "type": "node-affinity", "nodes": "pve1", "resources": "vm:100"}
    write_lists(tmp_path, resources=[node("pve1"), node("pve2"), node("pve3"), *guests], rules=[rule])

    cluster = read_cluster(tmp_path)

    assert not cluster.allowed[cluster.class_of[0]].any()


# Two ways to restrict vm:100 to some nodes, of which pve9 is offline. Groups preceded rules until Proxmox VE 9.
HA_NODES = "pve1:2,pve2:1,pve9"
HA_RULE = {"rule": "first", "type": "node-affinity", "strict": 1, "resources": "vm:100", "nodes": HA_NODES}
HA_GROUP = {"group": "first", "type": "group", "restricted": 1, "nodes": HA_NODES}
HA_MEMBERS = [{"sid": "vm:100", "group": "first"}, {"sid": "vm:102"}]


def targets_when_draining(folder, **ha_lists):
    """Return where each guest of pve1 goes. pve3 is the emptiest node."""
    guests = [ha_guest(100, "pve1"), guest(101, "pve2"), ha_guest(102, "pve1")]
    write_lists(folder, cluster=[node("pve1"), node("pve2"), node("pve3"), *guests], **ha_lists)

    cluster = read_cluster(folder / "cluster.json", drain=["pve1"])
    plan = plan_snapshot(cluster, PlanRequest(drain_pms=["pve1"]), seconds=0.5).document
    return {guest_id(move.vm): move.to_pm for move in plan.moves}


@pytest.mark.parametrize(
    "ha_lists", [{"rules": [HA_RULE]}, {"rules": [HA_GROUP], "members": HA_MEMBERS}], ids=["rule", "group"]
)
def test_guests_leave_for_the_nodes_that_ha_would_choose_next(tmp_path, ha_lists):
    assert targets_when_draining(tmp_path, **ha_lists) == {"qemu/100": "pve2", "qemu/102": "pve3"}


def test_ha_groups_without_the_list_of_their_members_are_refused(tmp_path):
    with pytest.raises(InputError, match="pvesh get /cluster/ha/resources"):
        targets_when_draining(tmp_path, rules=[HA_GROUP])


# The exported script


@pytest.mark.parametrize("exit_code", ["0", "2"])  # pvesh also exits with 0 if the migration fails later
@pytest.mark.posix("bash")
def test_the_script_stops_after_a_wave_in_which_a_migration_failed(tmp_path, exit_code):
    for name, text in (("pvesh", FAKE_CLIENT), ("sleep", "#!/bin/bash")):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.defpath}", "LOG": str(tmp_path / "log"), "EXIT_CODE": exit_code}

    waves = {100: 1, 101: 1, 102: 2, 103: 2}
    moves = tuple(
        Move(step, f"qemu/{vmid} (x)", "a", (0,), "b", (0,), {}, 0.1, "", wave)
        for step, (vmid, wave) in enumerate(waves.items(), start=1)
    )
    script = export_commands(Plan("x", "empty", (0.0,) * 5, moves), "proxmox")

    process = subprocess.run(["bash", "-c", script], env=environment, capture_output=True, text=True, check=False)

    assert process.returncode == 1
    assert "STOPPED" in process.stderr
    assert sorted((tmp_path / "log").read_text().split()) == ["/nodes/a/qemu/100/migrate", "/nodes/a/qemu/101/migrate"]


def test_an_offline_node_is_named_with_its_guests(tmp_path):
    absent = [
        {"id": "node/west", "type": "node", "node": "west", "status": "offline"},
        guest(9, "west", status="unknown"),
    ]
    write_lists(tmp_path, resources=[node("a"), node("b"), guest(1, "a"), *absent])

    (note,) = with_weight(read_cluster(tmp_path).notes, Weight.SETTING)

    assert "(west)" in note.text
    assert "1 guest" in note.text
