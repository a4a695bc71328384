"""Alibaba's OpenB trace: its pods are placed by best fit, and each GPU is a cell."""

import shutil
from pathlib import Path

import numpy as np
import pytest

from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.utils.errors import InputError
from allocenv.utils.files.paths import data_file
from tests.support.paths import DATA

SAMPLE = DATA / "vm" / "openb"


def test_each_gpu_is_a_cell() -> None:
    cluster = read_cluster(SAMPLE)

    assert cluster.cell_resources == ("gpu",)
    assert cluster.host_resources == ("cpu", "memory")
    assert cluster.capacity[:4].T.tolist() == [[0] * 4, [1000, 1000, 0, 0], [1000] * 4]

    # The demand of p4 on each of its two GPUs, followed by its demand on the machine.
    assert cluster.shape_demand[cluster.shape_of[4]].tolist() == [1000, 16000, 32768]


def test_pods_are_placed_by_best_fit() -> None:
    cluster = read_cluster(SAMPLE)

    places = {
        name: (cluster.pm_ids[cluster.bin_of[vm]], cluster.cells_of(vm, int(cluster.variant_of[vm])))
        for vm, name in enumerate(cluster.vm_ids)
    }

    # p6 is left out, because no machine has 8 GPUs.
    assert places == {
        "p0": ("n0", ()),  # it needs no GPU, and n0 has none
        "p1": ("n1", (0,)),  # it needs a T4
        "p2": ("n1", (0,)),  # it shares that GPU: 460 + 500 of 1000
        "p3": ("n1", (1,)),
        "p4": ("n2", (0, 1)),  # it needs V100s
        "p5": ("n2", (2,)),  # no GPU of n1 has 600 left
    }


def test_a_pod_that_names_a_gpu_model_may_only_run_on_it() -> None:
    cluster = read_cluster(SAMPLE)

    allowed = cluster.allowed[cluster.class_of].astype(int)

    assert allowed.tolist() == [[1, 1, 1], [0, 1, 0], [1, 1, 1], [1, 1, 1], [0, 0, 1], [1, 1, 1]]


@pytest.mark.data
@pytest.mark.parametrize(
    ("name", "n_placed", "n_classes"),
    [("openb_pod_list_default.csv.gz", 7716, 1), ("openb_pod_list_gpuspec33.csv.gz", 6753, 14)],
)
def test_the_real_trace_fills_the_cluster(name: str, n_placed: int, n_classes: int) -> None:
    cluster = read_cluster(data_file("vm/openb") / name)

    assert cluster.n_pms == 1523
    assert cluster.n_vms == n_placed
    assert len(cluster.allowed) == n_classes
    assert cluster.capacity[:8].sum() == 6212 * 1000  # up to 8 GPUs per machine, in thousandths
    assert cluster.allowed[cluster.class_of, cluster.bin_of].all()
    assert np.isin(cluster.shape_nodes, [0, 1, 2, 4, 8]).all()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A writable copy of the sample."""
    for file in SAMPLE.iterdir():
        shutil.copyfile(file, tmp_path / file.name)
    return tmp_path


@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        ("openb_node_list.csv", "96000,262144,4", "96000,262144,99", "line 4, column gpu: found '99'"),
        ("openb_node_list.csv", "model", "models", "node list: found []"),
        ("openb_node_list.csv", "n1", "n2", "PM id: found 'n2'"),
        ("openb_pod_list_default.csv", "460", "1460", "line 3, column gpu_milli: found '1460'"),
        ("openb_pod_list_default.csv", "p1,4000", "p1,x", "line 3, column cpu_milli: found 'x'"),
        ("openb_pod_list_default.csv", "p1,4000", "p1,4000,", "line 3: found '12 cells', expected 11"),
        ("openb_pod_list_default.csv", "p1,", "p2,", "VM id: found 'p2'"),
    ],
)
def test_the_error_names_the_invalid_cell(folder: Path, file: str, old: str, new: str, message: str) -> None:
    (folder / file).write_text((SAMPLE / file).read_text().replace(old, new))

    with pytest.raises(InputError) as caught:
        read_cluster(folder)

    assert message in str(caught.value)


def test_one_of_several_pod_lists_must_be_named_if_none_is_the_default(folder: Path) -> None:
    (folder / "openb_pod_list_default.csv").rename(folder / "a.csv")
    shutil.copy(folder / "a.csv", folder / "b.csv")

    with pytest.raises(InputError, match=r"pod list: found \[\]"):
        read_cluster(folder)
    assert read_cluster(folder / "a.csv").n_vms == 6
