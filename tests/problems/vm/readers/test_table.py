"""The plain tables: defaults, fractions, groups, and errors that name the line."""

from pathlib import Path

import numpy as np
import pytest

from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.tools.vm.planner import plan_snapshot
from allocenv.tools.vm.scenarios import close_machines
from allocenv.utils.errors import InputError
from tests.support.paths import DATA

SAMPLE = DATA / "vm" / "table"


def same(left, right) -> None:
    for name in set(left.__dataclass_fields__) - {"source", "format"}:
        a, b = getattr(left, name), getattr(right, name)
        assert np.array_equal(a, b) if isinstance(a, np.ndarray) else a == b, name


def test_the_sample_means_what_it_says() -> None:
    cluster = read_cluster(SAMPLE)
    assert cluster.capacity.T.tolist() == [
        [16000, 65536, 16000, 65536, 2000],  # 32 cores and 128 GiB on two nodes, 2 GPUs
        [16000, 65536, 16000, 65536, 500],
        [8000, 16896, 0, 0, 0],  # one node of 8 cores and 16.5 GiB
    ]
    assert cluster.active.tolist() == [True, True, False]
    cells = [cluster.cells_of(m, int(cluster.variant_of[m])) for m in range(cluster.n_vms)]
    # d (20 cores) before c (4 cores): no node has 20, so both; then c the first of two equal ones.
    assert cells == [(1,), (0, 1), (0,), (0, 1), (0,)]
    assert cluster.shape_demand[cluster.shape_of].tolist() == [
        [4000, 8192, 1000],
        [4000, 8192, 0],
        [4000, 8192, 500],
        [10000, 20480, 0],
        [500, 256, 0],
    ]
    assert cluster.movable.tolist() == [True, True, False, True, True]
    assert cluster.cost.tolist() == [1, 2.5, 1, 1, 1]
    assert cluster.allowed[cluster.class_of[1]].tolist() == [True, True, False]
    assert cluster.group_scope.tolist() == [0, 1, 1]  # db; x, y
    assert cluster.group_of.tolist() == [[0, -1], [-1, -1], [0, 1], [1, 2], [2, -1]]


def test_either_file_will_do() -> None:
    expected = read_cluster(SAMPLE)
    same(read_cluster(SAMPLE / "pms.csv"), expected)
    same(read_cluster(SAMPLE / "vms.csv"), expected)


def test_vms_without_nodes_take_the_fullest_that_has_room(tmp_path: Path) -> None:
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib,numa\na,16,16,2\n")
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib,numa_nodes\nv,a,3,1,1\nw,a,5,1,\nx,a,3,1,\n")
    cluster = read_cluster(tmp_path)
    cells = [cluster.cells_of(m, int(cluster.variant_of[m])) for m in range(3)]
    # Free 8 and 5: w (5) is placed before x and goes to node 1, x then has only node 0.
    assert cells == [(1,), (1,), (0,)]


@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        ("pms.csv", "cpu", "cores", "rack, status, gpu', expected a column cpu"),
        ("pms.csv", "gpu", "cpu", "header: found 'cpu', expected a different name for each column"),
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
        ("vms.csv", "false", "maybe", "line 4, column movable: found 'maybe', expected true or false"),
        ("vms.csv", "2.5", "inf", "line 3, column cost: found 'inf'"),
        ("vms.csv", "h1;h2", "h1;h7", "permitted hosts: found 'h7'"),
        ("vms.csv", "e,h3,0.5,0.25", "e,h3,0,0", "line 6, column cpu: found '0', expected more than 0"),
        ("vms.csv", "e,h3", "d,h3", "VM id: found 'd'"),
        ("vms.csv", "a,h1", '"a,h1', "line 2: found 'unexpected end of data'"),
        ("vms.csv", "y,,\n", "y,,\nf,h1\n", "line 6: found '2 cells', expected 11, as in the header"),
    ],
)
def test_a_broken_cell_is_named(tmp_path: Path, file: str, old: str, new: str, message: str) -> None:
    for name in ("pms.csv", "vms.csv"):
        text = (SAMPLE / name).read_text()
        (tmp_path / name).write_text(text.replace(old, new) if name == file else text)
    with pytest.raises(InputError) as caught:
        read_cluster(tmp_path)
    assert message in str(caught.value)


def test_tables_of_a_german_spreadsheet_are_read(tmp_path: Path) -> None:
    (tmp_path / "pms.csv").write_text("id;cpu;memory_gib\na;32;64,5\n")
    (tmp_path / "vms.csv").write_text("id;pm;cpu;memory_gib;group\nv;a;4;1,5;'x;y'\nw;a;4;1;'x;y'\n".replace("'", '"'))
    cluster = read_cluster(tmp_path)
    assert cluster.capacity[:, 0].tolist() == [32_000, 66_048]
    assert cluster.group_names == ("x", "y")


def test_vms_without_a_machine_wait_for_one(tmp_path: Path) -> None:
    """x needs both NUMA nodes of a machine, and v is in its way on `a`, w on `b`. No machine has 64 cores for y."""
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib,numa,overcommit\na,32,64,2,\nb,32,64,2,4\n")
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib\nv,a,8,8\nw,b,8,40\nx,,32,40\ny,,64,1\n")
    plan = plan_snapshot(read_cluster(tmp_path), seconds=0.5).document
    assert [(move.vm, move.to_pm) for move in plan.moves] == [("v", "b")]
    assert [(one.vm, one.pm) for one in plan.pending] == [("x", "a"), ("y", None)]


def test_a_host_that_sells_more_than_it_has_takes_no_more_unless_its_ratio_is_named(tmp_path: Path) -> None:
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib\nv,a,20,1\nw,a,20,1\nx,b,1,1\n")
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib\na,32,64\nb,32,64\n")
    cluster = read_cluster(tmp_path)
    assert cluster.can_move.all()
    assert cluster.capacity[0, 0] == cluster.used[0, 0]
    (overload,) = cluster.overloads
    assert (
        overload.description
        == "a allocates 40 cores but has 32 cores (if that is intended, give the ratio with --overcommit)"
    )
    leaving = close_machines(cluster, ["a"])
    assert leaving.can_move.all()
    assert leaving.allowed[leaving.class_of].tolist() == [[False, True]] * 3  # nobody enters
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib,overcommit\na,32,64,1.5\nb,32,64,\n")
    cluster = read_cluster(tmp_path)
    assert cluster.active.all()
    assert cluster.capacity[0].tolist() == [48000, 32000]
