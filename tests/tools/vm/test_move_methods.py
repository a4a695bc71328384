"""Pods are evicted, KubeVirt's virtual machines migrate live, and no export style confuses the two.

The objects follow KubeVirt's `services/template.go`, and its rule for disks is `checkVolumesForMigration`.
"""

import json

import pytest

import allocenv
from allocenv.tools.vm.check.report import check_vm
from allocenv.tools.vm.output.export import export_commands
from allocenv.tools.vm.output.files import read_plan
from allocenv.utils.errors import UserError
from tests.problems.vm.readers.kubernetes.test_reader import node, pod
from tests.support.troubled_clusters import write_json

pytestmark = pytest.mark.slow

VM = "production-eu-west-workers-large-6d9f7c5b8d-4kq7z"
LAUNCHER = f"virt-launcher-{VM}-"[:58] + "x7k2q"  # the API server cuts a generated name to 63 characters


def owned_pod(name, on, kind, owner, cpu="1", **spec):
    item = pod(name, on, **spec)
    item["metadata"]["ownerReferences"] = [{"kind": kind, "name": owner, "uid": f"uid-{owner}", "controller": True}]
    item["spec"]["containers"] = [{"name": "main", "resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}]
    return item


def write_cluster(folder, *others, access_mode="ReadWriteMany", devices=(), more_volumes=()):
    """Write two nodes, of which the first runs a virtual machine and an ordinary pod."""
    volumes = [{"name": "root", "persistentVolumeClaim": {"claimName": "root"}}, *more_volumes]
    claim = {"accessModes": [access_mode], "volumeName": "pv"}
    items = [
        node("a"),
        node("b"),
        owned_pod(LAUNCHER, "a", "VirtualMachineInstance", VM, volumes=volumes),
        owned_pod("web-1", "a", "ReplicaSet", "web"),
        {"kind": "PersistentVolumeClaim", "metadata": {"name": "root", "namespace": "d"}, "spec": claim},
        {"kind": "PersistentVolume", "metadata": {"name": "pv"}, "spec": {"csi": {"driver": "disks.example.com"}}},
    ]
    for device in devices:
        items[2]["spec"]["containers"][0]["resources"]["requests"][device] = "1"
        for item in items[:2]:
            item["status"]["allocatable"][device] = "1"
    return write_json(folder / "cluster.json", {"kind": "List", "items": [*items, *others]})


def plan(cluster, **options):
    return allocenv.plan("vm", cluster, seconds=0.2, out=cluster.parent / "plan", **options)


def test_a_move_says_how_it_is_made_and_names_its_owner(tmp_path):
    plan(write_cluster(tmp_path), drain="a")

    moves = read_plan(tmp_path / "plan").moves
    assert {(move.method, move.owner) for move in moves} == {("live migration", VM), ("eviction", "web")}


@pytest.mark.parametrize(
    ("style", "moved", "kept"),
    [("kubectl", "web-1", LAUNCHER), ("virtctl", LAUNCHER, "web-1")],
)
def test_a_style_plans_only_the_moves_that_it_can_make(tmp_path, style, moved, kept):
    result = plan(write_cluster(tmp_path), drain="a", export=style)

    assert [move.vm for move in result.document.moves] == [f"d/{moved}"]
    assert "see --export" in result.document.drain["a"][f"d/{kept}"]
    assert not result.is_complete
    assert "proven" not in str(result)


@pytest.mark.parametrize(("style", "method"), [("kubectl", "eviction"), ("virtctl", "live migration")])
def test_so_it_does_to_make_room_for_a_pending_pod(tmp_path, style, method):
    big = owned_pod("big-1", "b", "ReplicaSet", "big", cpu="6")
    waiting = owned_pod("new-1", "", "ReplicaSet", "new", cpu="7")

    result = plan(write_cluster(tmp_path, big, waiting), export=style)

    assert [move.method for move in result.document.moves] == [method]
    assert result.document.n_placed == 1


def test_virtctl_gets_the_whole_name_of_a_virtual_machine(tmp_path):
    plan(write_cluster(tmp_path), drain="a", export="virtctl")

    assert f"\nvirtctl migrate {VM} -n d " in (tmp_path / "plan" / "commands.virtctl.txt").read_text()


@pytest.mark.parametrize("access_mode", ["ReadWriteOnce", "ReadWriteOncePod", "ReadOnlyMany"])
def test_a_virtual_machine_stays_unless_its_claims_are_shared(tmp_path, access_mode):
    result = plan(write_cluster(tmp_path, access_mode=access_mode), drain="a")

    assert "not ReadWriteMany" in result.document.drain["a"][f"d/{LAUNCHER}"]


@pytest.mark.parametrize(("style", "moved"), [("kubectl", "web-1"), ("virtctl", LAUNCHER)])
def test_a_plan_without_methods_is_exported_only_after_a_check(tmp_path, style, moved):
    cluster = write_cluster(tmp_path)
    plan(cluster, drain="a")
    document = json.loads((tmp_path / "plan" / "plan.json").read_text())
    del document["checksum"]
    for move in document["moves"]:
        del move["method"], move["owner"]
    stored = write_json(tmp_path / "stored.json", document)

    assert check_vm(stored, cluster).is_complete
    with pytest.raises(UserError, match="allocenv check vm"):
        export_commands(read_plan(stored), style)

    assert check_vm(stored, cluster, out=tmp_path / "rest", export=style).has_failed_move
    assert [move.vm for move in read_plan(tmp_path / "rest").moves] == [f"d/{moved}"]


def instance(status, reason=""):
    conditions = [{"type": "Ready", "status": "True"}, {"type": "LiveMigratable", "status": status, "reason": reason}]
    metadata = {"name": VM, "namespace": "d"}
    return {"kind": "VirtualMachineInstance", "metadata": metadata, "spec": {}, "status": {"conditions": conditions}}


@pytest.mark.parametrize(
    ("others", "options", "reason"),
    [
        ([instance("False", "InterfaceNotLiveMigratable")], {}, "according to KubeVirt (InterfaceNotLiveMigratable)"),
        ([instance("True")], {"devices": ["intel.com/sriov"], "access_mode": "ReadWriteOnce"}, ""),
        ([], {"devices": ["nvidia.com/GA102GL_A10"]}, "holds a device"),
        ([], {"devices": ["devices.kubevirt.io/sev"]}, "holds a device"),
        ([], {"devices": ["devices.kubevirt.io/kvm", "bridge.network.kubevirt.io/br1"]}, ""),
    ],
)
def test_kubevirt_says_what_can_migrate_and_otherwise_the_devices_do(tmp_path, others, options, reason):
    result = plan(write_cluster(tmp_path, *others, **options), drain="a")

    assert result.is_complete == (not reason)
    assert reason in result.document.drain["a"].get(f"d/{LAUNCHER}", "")
    assert ("add vmi" in str(result)) == (not others)


def test_the_state_of_a_tpm_is_copied_even_from_a_local_disk(tmp_path):
    spec = {"accessModes": ["ReadWriteOnce"], "volumeName": "local"}
    claim = {"kind": "PersistentVolumeClaim", "metadata": {"name": "state", "namespace": "d"}, "spec": spec}
    disk = {"kind": "PersistentVolume", "metadata": {"name": "local"}, "spec": {"local": {"path": "/data"}}}
    state = {"name": "vm-state", "persistentVolumeClaim": {"claimName": "state"}}

    assert plan(write_cluster(tmp_path, claim, disk, more_volumes=[state]), drain="a").is_complete


def test_virtctl_selects_the_target_by_its_real_label(tmp_path):
    target = node("c.example.org")
    target["metadata"]["labels"] = {"kubernetes.io/hostname": "c"}
    plan(write_cluster(tmp_path, target), drain="a", avoid="b", export="virtctl")

    assert "kubernetes.io/hostname=c " in (tmp_path / "plan" / "commands.virtctl.txt").read_text()
    assert "kubernetes.io/hostname=c " in export_commands(read_plan(tmp_path / "plan"), "virtctl")


def cpu_labels(vendor="Intel", model="Icelake", accepts=("Icelake",), features=("vmx",), handler="new"):
    """Return the labels of KubeVirt's node labeller."""
    names = {
        "cpu-vendor": [vendor],
        "host-model-cpu": [model],
        "cpu-model": accepts,
        "cpu-model-migration": accepts,
        "cpu-feature": features,
        "host-model-required-features": features,
    }
    labels = {f"{kind}.node.kubevirt.io/{name}": "true" for kind in names for name in names[kind]}
    return labels | {"kubevirt.io/virt-handler-image-hash": handler}


OLDER_CPU = {"model": "Haswell", "accepts": ["Haswell"]}
NEWER_SOURCE = {"accepts": ["Haswell", "Icelake"]}


@pytest.mark.parametrize(
    ("target", "model", "selected", "may_move"),
    [
        ({}, "host-model", "", True),
        ({"model": "Sapphire", "accepts": ["Icelake", "Sapphire"]}, "host-model", "", True),
        ({"vendor": "AMD"}, "host-model", "", False),
        ({"features": []}, "host-model", "", False),
        ({"handler": "old"}, "host-model", "", False),
        (OLDER_CPU, "host-model", "", False),
        (OLDER_CPU, None, "", False),
        (OLDER_CPU, "host-model", "cpu-model-migration", True),  # it has started on such a node
        (OLDER_CPU, "Haswell", "cpu-model", True),
        (OLDER_CPU, None, "cpu-model", True),
        (OLDER_CPU | {"vendor": "AMD"}, "Haswell", "cpu-model", False),
    ],
)
def test_a_virtual_machine_goes_only_where_kubevirt_would_send_it(tmp_path, target, model, selected, may_move):
    selector = {f"{selected}.node.kubevirt.io/Haswell": "true"} if selected else {}
    items = [
        node("a", cpu_labels(**NEWER_SOURCE)),
        node("b", cpu_labels(**target)),
        owned_pod(LAUNCHER, "a", "VirtualMachineInstance", VM, nodeSelector=selector),
    ]
    if model:
        items.append(instance("True") | {"spec": {"domain": {"cpu": {"model": model}}}})
    result = plan(write_json(tmp_path / "cluster.json", {"kind": "List", "items": items}), drain="a")

    assert result.is_complete == may_move
    assert ("has no other node whose CPU" in result.document.drain["a"].get(f"d/{LAUNCHER}", "")) != may_move
