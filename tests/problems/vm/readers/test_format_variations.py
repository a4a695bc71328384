"""Harmless variations of a format give the same cluster, and fields that restrict moves are used or refused."""

import json

import pytest

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.utils.errors import InputError
from benchmarks.clusters.kubernetes_objects import budget, node, pod
from tests.support.notes import words
from tests.support.paths import DATA
from tests.support.troubled_clusters import (
    Guest,
    Machine,
    kubernetes,
    openstack,
    proxmox,
    rvtools,
    rvtools_sheets,
    write_json,
    write_sheets,
)

CASES = DATA / "cases" / "vm"
MACHINES = [Machine("a"), Machine("b")]
GUESTS = [Guest("x-1", "a"), Guest("y-1", "b", load=2)]


def essentials(cluster: Cluster) -> tuple:
    return cluster.pm_ids, cluster.vm_ids, cluster.capacity.tolist(), cluster.used.tolist()


def test_an_export_of_an_old_vcenter_is_read():
    assert read_cluster(CASES / "rv_old").can_move.sum() == 6


@pytest.mark.parametrize("memory", ["4096", "4096.0", "4,096", "4.096", "4 096", "4,096.00"])
def test_a_workbook_and_its_sheets_as_csv_are_the_same_cluster(tmp_path, memory):
    sheets = rvtools_sheets(MACHINES, GUESTS)
    sheets["vInfo"][0] |= {"Memory": memory, "Powerstate": "PoweredOn"}
    sheets["vInfo"].append({**sheets["vInfo"][0], "VM": "lost", "Host": "unlisted"})
    write_sheets(tmp_path, sheets)
    renamed_sheet = (tmp_path / "RVTools_tabvInfo.csv").rename(tmp_path / "vinfo.csv")

    cluster = read_cluster(renamed_sheet)

    assert essentials(cluster) == essentials(read_cluster(rvtools(tmp_path, MACHINES, GUESTS)))
    assert "not in vHost are left out: lost" in words(cluster.notes)


def test_a_workbook_that_lacks_a_sheet_is_refused(tmp_path):
    file = rvtools(tmp_path, MACHINES, guests=[])
    with pytest.raises(InputError, match=r"sheet vInfo .* RVTools_tabvInfo\.csv"):
        read_cluster(file)


def test_a_truncated_workbook_is_refused(tmp_path):
    file = rvtools(tmp_path, MACHINES, guests=[])
    file.write_bytes(file.read_bytes()[:500])

    with pytest.raises(InputError, match=r"an RVTools \.xlsx workbook"):
        read_cluster(file)


@pytest.mark.parametrize(
    ("sheet", "cells"),
    [
        ("vHost", {"in Maintenance Mode": "WAHR"}),
        ("vHost", {"in Quarantine Mode": "True"}),
        ("vHost", {"VMotion support": "False"}),
        ("vHost", {"VI SDK Server": "another vCenter"}),
        ("vHost", {"Max EVC": "intel-haswell"}),
        ("vInfo", {"FT State": "running"}),
        ("vInfo", {"Connection state": "orphaned"}),
        ("vInfo", {"Latency Sensitivity": "high"}),
        ("vInfo", {"Path": "[local] x/x.vmx"}),
        ("vUSB", {"Connected": "True"}),
    ],
)
def test_fields_of_rvtools_keep_a_vm_off_the_other_host(tmp_path, sheet, cells):
    sheets = rvtools_sheets(MACHINES, GUESTS[:1])
    sheets["vDatastore"] = [{"Name": "local", "Hosts": name} for name in "ab"]
    sheets["vUSB"] = [{"VM": "x-1", "Connected": "False"}]

    def may_move() -> bool:
        cluster = read_cluster(write_sheets(tmp_path, sheets))
        return cluster.can_move[0] and cluster.active[1] and cluster.allowed[cluster.class_of[0], 1]

    assert may_move()
    sheets[sheet][-1] |= cells
    assert not may_move()


@pytest.mark.parametrize(
    ("sheet", "column"), [("vHost", "in Maintenance Mode"), ("vHost", "CPU usage %"), ("vInfo", "Powerstate")]
)
def test_a_value_that_is_not_understood_is_refused(tmp_path, sheet, column):
    sheets = rvtools_sheets(MACHINES, GUESTS)
    sheets[sheet][0][column] = "perhaps"

    with pytest.raises(InputError, match=f"line 2, column {column}: found 'perhaps'"):
        read_cluster(write_sheets(tmp_path, sheets))


def test_memory_that_a_host_uses_itself_is_not_free_for_vms(tmp_path):
    sheets = rvtools_sheets(MACHINES, GUESTS)
    sheets["vHost"][0]["Memory usage %"] = 50

    cluster = read_cluster(write_sheets(tmp_path, sheets))

    assert (cluster.capacity - cluster.used)[cluster.row_of("memory"), 0] == 32 * 1024


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("writer", [proxmox, kubernetes])
def test_json_is_recognised_in_any_layout_and_encoding(tmp_path, writer, encoding):
    file = writer(tmp_path, MACHINES, GUESTS)
    expected = essentials(read_cluster(file))

    document = json.loads(file.read_text())
    if writer is proxmox:
        document = {"success": 1, "data": document}  # as its web API answers
    file.write_text(json.dumps(document, indent=2).replace("/", "\\/"), encoding)

    assert essentials(read_cluster(file)) == expected


@pytest.mark.parametrize(
    "files",
    [
        ("nodes", "default/pods", "default/budgets"),
        (
            "cluster-resources/nodes",
            "cluster-resources/pods/default",
            "cluster-resources/pod-disruption-budgets/default",
        ),
    ],
)
def test_dumps_and_support_bundles_are_read_as_folders(tmp_path, files):
    objects = node("a"), pod("web-1", "a", labels={"app": "web"}), budget("web", "web", 0)
    for name, item in zip(files, objects, strict=True):
        typed_list = {"kind": f"{item.pop('kind')}List", "items": [item]}
        write_json(tmp_path / f"{name}.json", [item] if name.startswith("cluster-resources") else typed_list)
    write_json(tmp_path / "empty" / "pods.json", {"kind": "PodList", "items": None})

    assert "protected by budget web" in read_cluster(tmp_path).pin_reasons["default/web-1"]


def test_limits_in_the_lists_of_openstack_are_used_and_unlisted_hosts_are_noted(tmp_path):
    openstack(tmp_path, MACHINES, [*(Guest(name, "a") for name in "xyz"), Guest("lost", "unlisted")])
    group = {"ID": "g", "Policy": "anti-affinity", "Members": [*"xyz"], "Rules": {"max_server_per_host": 2}}
    write_json(tmp_path / "groups.json", [group])
    write_json(tmp_path / "aggregates.json", [{"Hosts": ["b"], "Properties": {"cpu_allocation_ratio": "2.0"}}])

    cluster = read_cluster(tmp_path / "servers.json", overcommit=4)

    assert cluster.group_limit.tolist() == [2]
    assert cluster.capacity[0].tolist() == [64_000, 32_000]
    assert "(unlisted) are left out" in cluster.notes[0].text
