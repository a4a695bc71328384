"""A plan is checked on a newer snapshot, move by move, and repaired."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group
from allocenv.problems.vm.mutable_cluster import (
    ALREADY_THERE,
    ANTI_AFFINITY,
    HOST_DISABLED,
    LEGAL,
    NO_ROOM,
    NOT_MOVABLE,
    NOT_PERMITTED,
)
from allocenv.problems.vm.reward.objective import CompiledObjective, Objective, compile_objective
from allocenv.tools.vm.check.replay import (
    HOST_GONE,
    NOT_NEEDED,
    VM_CHANGED,
    VM_ELSEWHERE,
    check_plan,
)
from allocenv.tools.vm.plan.assembly import make_plan
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.plan.gpus import gpu_change
from allocenv.tools.vm.plan.transfers import drop_useless
from allocenv.utils.errors import InputError
from tests.reference import vm_reference as reference
from tests.support.small_clusters import random_cluster, random_moves


def compiled_objective_of(cluster: Cluster, text: str = "cpu:16") -> CompiledObjective:
    return compile_objective(Objective.parse(text), cluster)


def plan_of(cluster: Cluster, moves: list[tuple[int, int, int]], text: str = "cpu:16") -> Plan:
    plan = make_plan(cluster, compiled_objective_of(cluster, text), text, moves)
    return replace(plan, gpus=gpu_change(cluster, cluster, moves, drain=()))


PMS = [PM(name, ({"cpu": 32000},) * 2, rack="r") for name in "abc"]
MOVED_VM = VM("v", "a", (0,), {"cpu": 2000})
OTHER_VMS = [VM("w", "a", (0,), {"cpu": 4000}), VM("x", "b", (0, 1), {"cpu": 8000})]
VMS = [MOVED_VM, *OTHER_VMS]


def verdict_on(pms=PMS, vms=VMS, groups=()):
    """Plan to move v from a to NUMA node 1 of b, and return the verdict on that move in the given cluster."""
    plan = plan_of(build_cluster("old", PMS, VMS), [(0, 1, 1)])
    return check_plan(plan, build_cluster("new", pms, vms, groups))[0][0]


@pytest.mark.parametrize(
    ("changes", "status", "detail"),
    [
        ({}, LEGAL, ""),
        ({"vms": OTHER_VMS}, NOT_NEEDED, "v is not in new"),
        ({"vms": [replace(MOVED_VM, pm="c"), *OTHER_VMS]}, VM_ELSEWHERE, "v is on c 0, the plan found it on a"),
        (
            {"vms": [replace(MOVED_VM, cells=(1,)), *OTHER_VMS]},
            VM_ELSEWHERE,
            "v is on a 1, the plan found it on a",
        ),
        ({"vms": [replace(MOVED_VM, pm="b", cells=(1,)), *OTHER_VMS]}, ALREADY_THERE, "v is on b already"),
        (
            {"vms": [replace(MOVED_VM, cells=(0, 1)), *OTHER_VMS]},
            VM_CHANGED,
            "v takes 2 cells, the plan gives it 1",
        ),
        ({"vms": [replace(MOVED_VM, movable=False), *OTHER_VMS]}, NOT_MOVABLE, "v may not be moved"),
        (
            {"vms": [replace(MOVED_VM, may_run_on=frozenset("a")), *OTHER_VMS]},
            NOT_PERMITTED,
            "v may not run on b",
        ),
        ({"pms": [PMS[0], replace(PMS[1], active=False), PMS[2]]}, HOST_DISABLED, "b is not active"),
        ({"pms": [PMS[0], PMS[2]], "vms": VMS[:2]}, HOST_GONE, "b is not in new"),
        (
            {"vms": [*VMS, VM("y", "b", (1,), {"cpu": 23000})]},  # 32 - 8 - 23 = 1 free
            NO_ROOM,
            "b lacks 1 core on node 1",
        ),
        ({"groups": [Group(("v", "x"))]}, ANTI_AFFINITY, "b holds 1 of its anti-affinity group, at most 1"),
        ({"groups": [Group(("v", "w", "x"), "rack", 2)]}, ANTI_AFFINITY, "the rack of b holds 2 of its"),
    ],
)
def test_each_change_to_the_cluster_gives_its_verdict(changes: dict, status: str, detail: str) -> None:
    verdict = verdict_on(**changes)
    assert verdict.status == status
    assert verdict.detail.startswith(detail)
    assert verdict.legal == (status == LEGAL)


def test_a_plan_holds_on_the_snapshot_it_was_made_on() -> None:
    for seed in range(4):
        cluster = random_cluster(seed)
        text = "cpu:16 + 0.5*empty"
        moves = random_moves(cluster, seed, 10)
        objective = compiled_objective_of(cluster, text)
        plan = plan_of(cluster, drop_useless(cluster, objective, moves), text)
        verdicts, remainder = check_plan(plan, cluster)
        assert all(verdict.legal for verdict in verdicts)
        assert remainder == plan


def test_moves_that_depend_on_a_failed_move_fail_too() -> None:
    pms = [PM(name, ({"cpu": 8000},)) for name in "abcd"]
    vms = [
        VM("v", "a", (0,), {"cpu": 8000}),
        VM("w", "b", (0,), {"cpu": 8000}),
        VM("x", "d", (0,), {"cpu": 4000}),
        VM("y", "d", (0,), {"cpu": 2000}),
    ]
    # v to c makes room for w on a; then x to b, y to b.
    plan = plan_of(build_cluster("old", pms, vms), [(0, 2, 0), (1, 0, 0), (2, 1, 0), (3, 1, 0)], "cpu:4")
    # Now c is disabled, so v stays, w has no room on a, b stays full: x and y have no room either.
    with_c_disabled = [*pms[:2], PM("c", ({"cpu": 8000},), active=False), pms[3]]
    verdicts, _ = check_plan(plan, build_cluster("new", with_c_disabled, vms))

    assert [verdict.status for verdict in verdicts] == [HOST_DISABLED, NO_ROOM, NO_ROOM, NO_ROOM]
    assert verdicts[1].detail == "a lacks 8 cores"

    # w is deleted instead: x and y still fit.
    verdicts, _ = check_plan(plan, build_cluster("new", pms, [vms[0], *vms[2:]]))
    assert [verdict.status for verdict in verdicts] == [LEGAL, NOT_NEEDED, LEGAL, LEGAL]


def test_a_repaired_plan_drops_moves_that_no_longer_gain() -> None:
    pms = [PM("a", ({"cpu": 4000},)), PM("b", ({"cpu": 4000},)), PM("c", ({"cpu": 2000},))]
    vms = [VM("v", "a", (0,), {"cpu": 1000}), VM("w", "a", (0,), {"cpu": 1000}), VM("x", "b", (0,), {"cpu": 2000})]
    plan = plan_of(build_cluster("old", pms, vms), [(0, 2, 0), (1, 2, 0)], "cpu:4")

    assert plan.after < plan.before

    newer = build_cluster("new", pms, [*vms, VM("y", "a", (0,), {"cpu": 1000}, movable=False)])
    verdicts, remainder = check_plan(plan, newer)  # both moves are legal, but `a` is never free again

    assert all(verdict.legal for verdict in verdicts)
    assert remainder.moves == ()


@pytest.mark.parametrize("seed", range(5))
def test_the_repaired_plan_is_legal_and_its_curve_right(seed: int) -> None:
    cluster = random_cluster(seed, n_vms=30)
    plan = plan_of(cluster, random_moves(cluster, seed, 12))
    newer = cluster

    for step in random_moves(cluster, seed + 100, 6):
        newer = reference.moved(newer, *step)

    verdicts, repaired = check_plan(plan, newer)
    assert not all(verdict.legal for verdict in verdicts)

    second_verdicts, repaired_again = check_plan(repaired, newer)
    assert all(verdict.legal for verdict in second_verdicts)
    assert repaired_again == repaired

    vm = {name: i for i, name in enumerate(newer.vm_ids)}
    pm = {name: i for i, name in enumerate(newer.pm_ids)}
    curve = [reference.value(newer, compiled_objective_of(newer))]

    for move in repaired.moves:
        index = vm[move.vm]
        choices = newer.variants[newer.shape_nodes[newer.shape_of[index]]]
        newer = reference.moved(newer, index, pm[move.to_pm], choices.index(move.to_cells))
        curve.append(reference.value(newer, compiled_objective_of(newer)))

    assert repaired.curve == pytest.approx(curve, abs=1e-12)
    assert repaired.bound == -np.inf


def test_an_empty_plan_stays_empty() -> None:
    plan = plan_of(build_cluster("old", PMS, VMS), [])
    assert check_plan(plan, build_cluster("old", PMS, VMS)) == ([], plan)


@pytest.mark.parametrize("objective", ["gpu:1", "cpu:0.0001", "cpu:99999999999"])
def test_an_objective_that_does_not_fit_the_cluster_is_refused(objective: str) -> None:
    cluster = build_cluster("old", PMS, VMS)
    plan = replace(plan_of(cluster, [(0, 1, 1)]), objective=objective)

    with pytest.raises(InputError, match="objective of the plan"):
        check_plan(plan, cluster)
