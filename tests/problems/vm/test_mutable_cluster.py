"""`MutableCluster`, which moves VMs one at a time, checked against the reference and on examples."""

import numpy as np
import pytest

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Group
from allocenv.problems.vm.mutable_cluster import (
    ALREADY_THERE,
    ANTI_AFFINITY,
    HOST_DISABLED,
    NO_ROOM,
    NOT_MOVABLE,
    NOT_PERMITTED,
    MutableCluster,
    Obstacle,
)
from allocenv.problems.vm.reward.objective import chunks_of, objective_of
from tests.reference import vm_reference as reference
from tests.support.small_clusters import random_cluster, random_moves
from tests.support.vm_examples import CORE, compiled_objective_of

MIXTURE = "0.5*cpu:16 + 0.3*cpu:32x2 + 0.2*memory:24 + 0.1*gpu:2 + 0.4*empty"


@pytest.mark.parametrize("objective", ["cpu:16", "cpu:16x2", "gpu:3", "empty", MIXTURE])
@pytest.mark.parametrize("n_cells", [1, 2, 4])
def test_the_objective_matches_the_reference_after_every_move(objective: str, n_cells: int) -> None:
    for seed in range(3):
        cluster = random_cluster(seed, n_cells=n_cells)
        compiled_objective = compiled_objective_of(cluster, objective)
        current = MutableCluster(cluster, compiled_objective)
        assert current.objective() == pytest.approx(reference.value(cluster, compiled_objective), abs=1e-12)

        for move in random_moves(cluster, seed, max_moves=8):
            cluster = reference.moved(cluster, *move)
            current.move(*move)
            assert current.objective() == pytest.approx(reference.value(cluster, compiled_objective), abs=1e-12)

        assert np.array_equal(current.free, cluster.capacity - cluster.used)


@pytest.mark.parametrize("seed", range(6))
def test_the_legal_moves_match_the_reference(seed: int) -> None:
    cluster = random_cluster(seed, n_vms=30)
    current = MutableCluster(cluster, compiled_objective_of(cluster))
    for move in random_moves(cluster, seed, max_moves=3):
        cluster = reference.moved(cluster, *move)
        current.move(*move)

    legal_moves = [move for move in reference.all_moves(cluster) if current.obstacle(*move) is None]

    assert legal_moves == reference.legal_moves(cluster, reference.home(cluster))
    assert len(legal_moves) > 20


def test_a_double_numa_chunk_pairs_different_cells() -> None:
    cells = tuple({"cpu": cores * CORE} for cores in (43, 8, 15, 7))
    cluster = build_cluster("x", [PM("a", cells)], [])
    objective = compiled_objective_of(cluster, "cpu:16x2")

    # The cells hold 5, 1, 1 and 0 half chunks. Only two halves of the first cell find a partner in another.
    assert chunks_of(objective, cluster.capacity).tolist() == [[2]]
    assert objective_of(cluster, objective) == pytest.approx(1 - 2 * 16 / 73)  # 73 cores are free


def test_a_full_cluster_has_a_fragment_rate_of_zero() -> None:
    cluster = build_cluster("x", [PM("a", ({"cpu": 4000},))], [VM("v", "a", (0,), {"cpu": 4000})])
    assert objective_of(cluster, compiled_objective_of(cluster)) == 0.0


def obstacle_for(vm: str, pm: str) -> Obstacle | None:
    """Return why a VM cannot move to the first node of a machine, in a cluster with every kind of obstacle."""
    cells = ({"cpu": 8000, "memory": 8192},) * 2
    pms = [PM("a", cells, rack="r"), PM("b", cells, {"gpu": 1000}, rack="r"), PM("off", cells, active=False)]

    one_core = {"cpu": 1000, "memory": 0}
    vms = [
        VM("big", "a", (0,), {"cpu": 6000, "memory": 1024}),
        VM("two", "b", (0, 1), {"cpu": 4000, "memory": 1024}),
        VM("gpu", "b", (1,), one_core, {"gpu": 1000}),
        VM("fixed", "a", (1,), one_core, movable=False),
        VM("home", "a", (1,), one_core, may_run_on=frozenset(["a"])),
        VM("twin", "b", (1,), one_core),
    ]
    cluster = build_cluster("x", pms, vms, [Group(("home", "twin")), Group(("big", "gpu"), "rack")])

    current = MutableCluster(cluster, compiled_objective_of(cluster, "cpu:4"))
    return current.obstacle(cluster.vm_ids.index(vm), cluster.pm_ids.index(pm), 0)


@pytest.mark.parametrize(
    ("vm", "pm", "status", "detail"),
    [
        ("big", "a", ALREADY_THERE, "big is on a node 0 already"),
        ("big", "off", HOST_DISABLED, "off is not active"),
        ("fixed", "b", NOT_MOVABLE, "fixed may not be moved"),
        ("home", "b", NOT_PERMITTED, "home may not run on b"),
        ("two", "a", NO_ROOM, "a lacks 2 cores on node 0"),  # it needs 4, and 8 - 6 are free
        ("gpu", "a", NO_ROOM, "a lacks 1 gpu"),
        ("twin", "a", ANTI_AFFINITY, "a holds 1 of its anti-affinity group, at most 1"),
    ],
)
def test_an_obstacle_names_its_cause(vm: str, pm: str, status: str, detail: str) -> None:
    assert obstacle_for(vm, pm) == Obstacle(status, detail)


def test_a_vm_cannot_move_within_a_rack_that_holds_another_member_of_its_group() -> None:
    assert obstacle_for("big", "b") is not None


def test_a_group_member_may_change_nodes_on_its_own_machine() -> None:
    assert obstacle_for("twin", "b") is None
