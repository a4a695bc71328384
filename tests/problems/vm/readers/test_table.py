"""Clusters given as the two tables `pms.csv` and `vms.csv`."""

from pathlib import Path

import pytest

from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.planner import plan_snapshot
from allocenv.tools.vm.search.scenarios import close_machines
from allocenv.utils.errors import InputError
from tests.support.paths import DATA
from tests.support.vm_examples import assert_same_cluster

SAMPLE = DATA / "vm" / "table"


def read_tables(folder: Path, pms: str, vms: str) -> Cluster:
    (folder / "pms.csv").write_text(pms, "utf-8")
    (folder / "vms.csv").write_text(vms)
    return read_cluster(folder)


def numa_nodes(cluster: Cluster) -> list[tuple[int, ...]]:
    return [cluster.cells_of(vm, int(cluster.variant_of[vm])) for vm in range(cluster.n_vms)]


def test_the_machines_of_the_sample_are_read() -> None:
    cluster = read_cluster(SAMPLE)

    assert cluster.capacity.T.tolist() == [
        [16000, 65536, 16000, 65536, 2000],  # 32 cores and 128 GiB on two nodes, 2 GPUs
        [16000, 65536, 16000, 65536, 500],
        [8000, 16896, 0, 0, 0],  # one node of 8 cores and 16.5 GiB
    ]
    assert cluster.active.tolist() == [True, True, False]


def test_the_vms_of_the_sample_are_read() -> None:
    cluster = read_cluster(SAMPLE)

    # d has 20 cores, more than any node, so it takes both. Then c takes the first of two equally full nodes.
    assert numa_nodes(cluster) == [(1,), (0, 1), (0,), (0, 1), (0,)]
    assert cluster.shape_demand[cluster.shape_of].tolist() == [
        [4000, 8192, 1000],
        [4000, 8192, 0],
        [4000, 8192, 500],
        [10000, 20480, 0],
        [500, 256, 0],
    ]
    assert cluster.cost.tolist() == [1, 2.5, 1, 1, 1]


def test_the_placement_rules_of_the_sample_are_read() -> None:
    cluster = read_cluster(SAMPLE)

    assert cluster.movable.tolist() == [True, True, False, True, True]
    assert cluster.allowed[cluster.class_of[1]].tolist() == [True, True, False]
    assert cluster.group_scope.tolist() == [0, 1, 1]  # db applies per host, x and y per rack
    assert cluster.group_of.tolist() == [[0, -1], [-1, -1], [0, 1], [1, 2], [2, -1]]


@pytest.mark.parametrize("file", ["pms.csv", "vms.csv"])
def test_either_file_may_be_given_instead_of_the_folder(file: str) -> None:
    assert_same_cluster(read_cluster(SAMPLE / file), read_cluster(SAMPLE))


def test_a_vm_without_numa_nodes_takes_the_fullest_node_that_has_room(tmp_path: Path) -> None:
    cluster = read_tables(
        tmp_path,
        pms="id,cpu,memory_gib,numa\na,16,16,2\n",
        vms="id,pm,cpu,memory_gib,numa_nodes\nv,a,3,1,1\nw,a,5,1,\nx,a,3,1,\n",
    )

    # Beside v, the nodes have 8 and 5 free cores. The larger VM w fills node 1, which leaves node 0 for x.
    assert numa_nodes(cluster) == [(1,), (1,), (0,)]


@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        ("pms.csv", "cpu", "cores", "rack, status, gpu', expected a column cpu"),
        ("pms.csv", "gpu", "cpu", "line 1, column: found 'cpu', expected each column once"),
        ("pms.csv", "gpu", "movable", "header: found 'movable', expected one of id"),
        ("vms.csv", "cost", "price", "header: found 'price', expected one of id, pm"),
        ("pms.csv", "h2,32", "h2,many", "pms.csv: line 3, column cpu: found 'many', expected a number"),
        ("pms.csv", "h2,32", "h2,-1", "line 3, column cpu: found '-1'"),
        ("pms.csv", "h2,32", "h2,nan", "line 3, column cpu: found 'nan'"),
        ("pms.csv", "h2,32", "h1,32", "column id: found 'h1', expected a different id on each line"),
        ("pms.csv", "128,2,r1", "128,0.5,r1", "column numa: found '0.5', expected a number from 1 to 64"),
        ("pms.csv", "0.5", "half", "line 3, column gpu: found 'half'"),
        ("vms.csv", "a,h1", "a,h9", "vms.csv: line 2, column pm: found 'h9', expected the id of a machine"),
        ("vms.csv", "0+1", "0+2", "line 3, column numa_nodes: found '0+2', expected different nodes of h1"),
        ("vms.csv", "0+1", "1+1", "line 3, column numa_nodes: found '1+1'"),
        ("vms.csv", "d,h2,20", "d,h2,33", "line 5, column cpu: found '33', expected at most what its host h2 has"),
        ("vms.csv", "d,h2,20,", "d,h2,20,99", "line 5, column memory_gib: found '99"),
        ("vms.csv", "false", "maybe", "line 4, column movable: found 'maybe', expected true or false"),
        ("vms.csv", "2.5", "inf", "line 3, column cost: found 'inf'"),
        ("vms.csv", "h1;h2", "h1;h7", "permitted hosts: found 'h7'"),
        ("vms.csv", "e,h3,0.5,0.25", "e,h3,0,0", "line 6, column cpu: found '0', expected more than 0"),
        ("vms.csv", "e,h3", "d,h3", "VM id: found 'd'"),
        ("vms.csv", "a,h1", '"a,h1', "line 2: found 'unexpected end of data'"),
        ("vms.csv", "y,,\n", "y,,\nf,h1\n", "line 6: found '2 cells', expected 11, as in the header"),
    ],
)
def test_the_error_names_the_invalid_cell(tmp_path: Path, file: str, old: str, new: str, message: str) -> None:
    for name in ("pms.csv", "vms.csv"):
        text = (SAMPLE / name).read_text()
        (tmp_path / name).write_text(text.replace(old, new) if name == file else text)

    with pytest.raises(InputError) as caught:
        read_cluster(tmp_path)

    assert message in str(caught.value)


def test_tables_with_semicolons_and_decimal_commas_are_read(tmp_path: Path) -> None:
    cluster = read_tables(
        tmp_path,
        pms="id;cpu;memory_gib\na;32;64,5\n",
        vms='id;pm;cpu;memory_gib;group\nv;a;4;1,5;"x;y"\nw;a;4;1;"x;y"\n',
    )

    assert cluster.capacity[:, 0].tolist() == [32_000, 66_048]
    assert cluster.group_names == ("x", "y")


def test_vms_without_a_machine_are_pending(tmp_path: Path) -> None:
    """x needs both NUMA nodes of a machine, where v or w is in its way. No machine has 64 cores for y."""
    cluster = read_tables(
        tmp_path,
        pms="id,cpu,memory_gib,numa,overcommit\na,32,64,2,\nb,32,64,2,4\n",
        vms="id,pm,cpu,memory_gib\nv,a,8,8\nw,b,8,40\nx,,32,40\ny,,64,1\n",
    )

    plan = plan_snapshot(cluster, seconds=0.5).document

    assert [(move.vm, move.to_pm) for move in plan.moves] == [("v", "b")]
    assert [(entry.vm, entry.pm) for entry in plan.pending] == [("x", "a"), ("y", None)]


# Host a has 32 cores, but its VMs have 40.
TWO_HOSTS = "id,cpu,memory_gib\na,32,64\nb,32,64\n"
OVERCOMMITTED_VMS = "id,pm,cpu,memory_gib\nv,a,20,1\nw,a,20,1\nx,b,1,1\n"


def test_an_overcommitted_host_counts_as_full_and_is_reported(tmp_path: Path) -> None:
    cluster = read_tables(tmp_path, TWO_HOSTS, OVERCOMMITTED_VMS)

    assert cluster.can_move.all()
    assert cluster.capacity[0, 0] == cluster.used[0, 0]
    assert [overload.description for overload in cluster.overloads] == [
        "a allocates 40 cores but has 32 cores (if that is intended, give the ratio with --overcommit)"
    ]


def test_vms_may_leave_an_overcommitted_host_that_is_closed(tmp_path: Path) -> None:
    cluster = close_machines(read_tables(tmp_path, TWO_HOSTS, OVERCOMMITTED_VMS), ["a"])

    assert cluster.can_move.all()
    assert cluster.allowed[cluster.class_of].tolist() == [[False, True]] * 3


def test_the_column_overcommit_multiplies_the_cores_of_a_host(tmp_path: Path) -> None:
    cluster = read_tables(tmp_path, "id,cpu,memory_gib,overcommit\na,32,64,1.5\nb,32,64,\n", OVERCOMMITTED_VMS)

    assert cluster.active.all()
    assert cluster.capacity[0].tolist() == [48000, 32000]


@pytest.mark.parametrize(("status", "is_active", "may_leave"), [("active", True, True), ("Down", False, False)])
def test_a_status_may_be_typed_in_full_width_letters(tmp_path: Path, status, is_active, may_leave) -> None:
    typed = "".join(chr(ord(letter) + 0xFEE0) for letter in status)
    pms = f"id,cpu,memory_gib,status\na,8,32,{typed}\nb,8,32,\n"

    cluster = read_tables(tmp_path, pms, "id,cpu,memory_gib,pm\nweb,2,4,a\n")

    assert (cluster.active[0], cluster.movable[0]) == (is_active, may_leave)
