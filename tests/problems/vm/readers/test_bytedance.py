"""Reading and writing ByteDance's snapshots, the format of VMR2L."""

import json
import shutil
from pathlib import Path

import numpy as np
import pytest

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.readers.bytedance import read_bytedance, write_bytedance
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.utils.errors import InputError
from allocenv.utils.files.paths import data_file
from allocenv.utils.hashing import fingerprint
from tests.support.paths import DATA
from tests.support.vm_examples import CORE, assert_same_cluster

SAMPLE = DATA / "vm" / "bytedance.json"


def written_and_read_again(cluster: Cluster) -> Cluster:
    return read_bytedance(Path("again"), write_bytedance(cluster))


def test_the_machines_of_the_sample_are_read() -> None:
    cluster = read_cluster(SAMPLE)

    assert cluster.pm_ids == ("pm_0", "pm_1", "pm_2")  # from both clusters in the file
    assert cluster.active.tolist() == [True, False, True]
    assert cluster.rack_of.tolist() == [0, 0, 1]
    assert cluster.cell_resources == ("cpu", "memory")
    assert cluster.capacity[:, 0].tolist() == [44000, 184388, 44000, 184388]
    assert cluster.capacity[:, 2].tolist() == [44000, 184388, 0, 0]  # it has only one node


def test_used_resources_are_summed_from_the_vms() -> None:
    cluster = read_cluster(SAMPLE)

    # On pm_0, vm_0 takes 4 cores of node 0, and vm_1 takes 10 of each node. The file's 28 free cores are wrong.
    assert cluster.used[:, 0].tolist() == [14000, 28672, 10000, 20480]
    assert cluster.used[:, 2].tolist() == [500, 1388, 0, 0]  # half a core, and 1387.5 MB rounded up


def test_the_vms_and_groups_of_the_sample_are_read() -> None:
    cluster = read_cluster(SAMPLE)

    assert cluster.movable.tolist() == [True, True, False, True]
    assert cluster.group_scope.tolist() == [0, 1]
    assert cluster.group_of[:, 0].tolist() == [0, 1, 0, 1]
    assert cluster.vm_types[0] == "g.xlarge"


@pytest.mark.data
@pytest.mark.parametrize(
    ("name", "n_pms", "n_vms", "n_free_cores", "fragment_rate"),
    [("medium", 279, 2089, 1394, 0.9770), ("large", 1176, 4546, 18772, 0.6003)],
)
def test_the_published_clusters_have_their_known_figures(name, n_pms, n_vms, n_free_cores, fragment_rate) -> None:
    cluster = read_cluster(data_file(f"vm/bytedance/{name}.json.gz"))
    cpu_rows = [cluster.row_of("cpu", cell) for cell in range(2)]
    free_cores = (cluster.capacity - cluster.used)[cpu_rows] // CORE

    assert cluster.n_pms == n_pms
    assert cluster.n_vms == n_vms
    assert free_cores.sum() == n_free_cores
    assert 1 - 16 * (free_cores // 16).sum() / n_free_cores == pytest.approx(fragment_rate, abs=5e-5)
    assert_same_cluster(written_and_read_again(cluster), cluster)


def test_the_fingerprint_does_not_depend_on_the_path(tmp_path: Path) -> None:
    copy = shutil.copy(SAMPLE, tmp_path / "elsewhere.json")
    assert fingerprint(read_cluster(copy)) == fingerprint(read_cluster(SAMPLE))


def test_a_written_cluster_is_read_back_unchanged() -> None:
    cluster = read_cluster(SAMPLE)
    assert_same_cluster(written_and_read_again(cluster), cluster)


def test_a_written_node_has_its_total_and_free_resources() -> None:
    document = json.loads(write_bytedance(read_cluster(SAMPLE)))

    assert document["cluster_list"][0]["host_info"][0]["numa"][0] == {
        "node": 0,
        "total_cpu": 44,
        "free_cpu": 30,
        "memory_huge_total_mb": 184388,
        "memory_huge_free_mb": 155716,
    }


def test_moved_vms_are_written_on_their_new_machines() -> None:
    moved = read_cluster(SAMPLE).with_placement(np.array([2, 0, 1, 2]), np.array([0, 0, 1, 0]))
    assert written_and_read_again(moved).bin_of.tolist() == [2, 0, 1, 2]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (
            lambda cluster: cluster["host_info"][0].update(node_cpu=90),
            "host_info[0].node_cpu: found 90, expected the sum",
        ),
        (
            lambda cluster: cluster["host_info"][0].update(node_mem_mb=1),
            "host_info[0].node_mem_mb: found 1, expected at least",
        ),
        (lambda cluster: cluster["host_info"][0].pop("numa"), "host_info[0].numa: found 'nothing'"),
        (lambda cluster: cluster["host_info"][0].update(numa={}), "host_info[0].numa: found {}, expected a list"),
        (lambda cluster: cluster["host_info"][0]["numa"][1].update(node=2), "expected nodes numbered 0, 1"),
        (lambda cluster: cluster["host_info"][1].update(node_id="pm_0"), "PM id: found 'pm_0', expected unique ids"),
        (lambda cluster: cluster["vm_instance"][0].update(host_id="pm_9"), "VM vm_0: host: found 'pm_9'"),
        (
            lambda cluster: cluster["vm_instance"][0].update(allow_migration=1),
            "allow_migration: found 1, expected true or false",
        ),
        (
            lambda cluster: cluster["vm_instance"][0]["numa"][0].update(cpu=True),
            "numa[0].cpu: found True, expected a number",
        ),
        (
            lambda cluster: cluster["vm_instance"][0]["numa"][0].update(cpu=float("nan")),
            "JSON: found 'NaN is not a valid number",
        ),
        (
            lambda cluster: cluster["vm_instance"][0]["numa"][0].update(cpu=0),
            "numa[0].cpu: found 0, expected more than 0",
        ),
        (lambda cluster: cluster["vm_instance"][0]["numa"][0].update(cpu=10**400), "expected a number from 0 to"),
        (lambda cluster: cluster["vm_instance"][0]["numa"][0].update(cpu=45), "VM vm_0: cell 0: cpu: found 45000"),
        (lambda cluster: cluster["vm_instance"][0]["numa"][0].update(node=5), "VM vm_0: cells: found [5]"),
        (
            lambda cluster: cluster["vm_instance"][1]["numa"][0].update(cpu=11),
            "one or more NUMA nodes with equal amounts",
        ),
        (
            lambda cluster: cluster["vm_instance"][0]["numa"][0].update(cpu=40),
            "PM pm_0: cell 0: cpu: used by its 2 VMs",
        ),
        (
            lambda cluster: cluster["other_requirement"]["deployment_set"][0].update(granularity="room"),
            "'host' or 'rack'",
        ),
        (
            lambda cluster: cluster["other_requirement"]["deployment_set"][0].update(data=["vm_9"]),
            "member: found 'vm_9'",
        ),
        (lambda cluster: cluster["vm_instance"][0].update(instance_id="a\nb"), "expected printable text"),
    ],
)
def test_the_error_names_the_file_and_the_invalid_field(tmp_path: Path, change, message: str) -> None:
    document = json.loads(SAMPLE.read_text())
    change(document["cluster_list"][0])
    file = tmp_path / "x.json"
    file.write_text(json.dumps(document))

    with pytest.raises(InputError) as caught:
        read_cluster(file)

    assert message in str(caught.value)
    assert str(caught.value).startswith(str(file))
