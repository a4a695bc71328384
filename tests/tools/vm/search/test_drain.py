"""Draining machines for maintenance, and the reasons given for VMs that stay."""

from dataclasses import replace

import numpy as np
import pytest

from allocenv.core.solving import clock
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Group, PlacementRule
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.solvers.registry import PENDING_SOLVERS, SOLVERS
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.output.summary import summary_line
from allocenv.tools.vm.plan.document import Plan
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.scenarios import close_machines
from allocenv.tools.vm.search.search import PortfolioSearch
from tests.support.vm_examples import random_cluster


def plan_drain(cluster: Cluster, *machines: str, max_moves: int = 50) -> Plan:
    exact = {"exact": SOLVERS["exact"]}
    return plan_snapshot(
        cluster,
        PlanRequest(max_moves=max_moves, drain_pms=machines),
        seconds=20.0,
        search=PortfolioSearch(solvers=exact),
    ).document


def pm(name: str, cores: int, **fields) -> PM:
    return PM(name, ({"cpu": 1000 * cores},), **fields)


def vm(name: str, on: str, cores: int, **fields) -> VM:
    return VM(name, on, (0,), {"cpu": 1000 * cores}, **fields)


MACHINES = [pm("a", 8), pm("b", 8), pm("c", 4)]
VMS = [vm("large", "a", 6), vm("small", "b", 3), vm("x", "c", 1)]  # b has 5 free: large fits once small is on c


def test_other_vms_make_room_with_as_few_moves_as_possible() -> None:
    plan = plan_drain(build_cluster("x", MACHINES, VMS), "a")
    assert [(move.vm, move.to_pm) for move in plan.moves] == [("small", "c"), ("large", "b")]
    assert plan.emptied == ("a",)
    assert plan.drain == {"a": {}}

    # The VM on the drained machine does not count towards the limit.
    assert plan_drain(build_cluster("x", MACHINES, VMS), "a", max_moves=1).moves == plan.moves


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"movable": False, "pin_reason": "have a tag"}, "has a tag"),
        ({"may_run_on": frozenset("a")}, "may run on no other machine"),
        (
            {"per_cell": {"cpu": 9000}},
            "finds no room elsewhere: the VMs that must leave need 15 cores, and the machines open to them have 8 "
            "cores free",
        ),
    ],
)
def test_a_vm_that_cannot_leave_is_named_and_the_others_leave(change: dict, reason: str) -> None:
    stuck = VM(**{**vars(vm("stuck", "a", 1)), **change})
    plan = plan_drain(build_cluster("x", [pm("a", 16), *MACHINES[1:]], [stuck, *VMS]), "a")

    assert plan.drain == {"a": {"stuck": reason}}
    assert "large" in {move.vm for move in plan.moves}
    assert plan.emptied == ()


@pytest.mark.parametrize(
    ("changes", "groups", "reason"),
    [
        ({}, [Group(("v", "w"), id="host port 80")], "may not join others on the machines with room (host port 80)"),
        ({"active": False}, [], "has room only on machines that take no VMs now"),
    ],
)
def test_the_rule_that_blocks_every_machine_with_room_is_named(changes: dict, groups: list, reason: str) -> None:
    vms = [vm("v", "a", 2), vm("w", "b", 2, movable=False), vm("x", "c", 4, movable=False)]
    cluster = build_cluster("x", [pm("a", 8), pm("b", 8, **changes), pm("c", 4)], vms, groups)
    assert plan_drain(cluster, "a").drain == {"a": {"v": reason}}


def test_a_drain_continues_even_if_the_machine_cannot_become_empty() -> None:
    stuck = vm("stuck", "a", 1, movable=False)
    pms = [pm("a", 16), *MACHINES[1:]]
    cluster = build_cluster("x", pms, [stuck, *VMS])
    plan = plan_drain(cluster, "a")

    assert [move.vm for move in plan.moves] == ["small", "large"]

    verdicts, rest = check_plan(plan, cluster)
    assert all(verdict.legal for verdict in verdicts)
    assert rest.moves == plan.moves  # also the move that makes room
    assert rest.drain == plan.drain == {"a": {"stuck": "is marked as not movable"}}

    half_done = build_cluster("x", pms, [stuck, VMS[0], replace(VMS[1], pm="c"), VMS[2]])
    assert [move.vm for move in check_plan(plan, half_done)[1].moves] == ["large"]

    left = build_cluster("x", pms, [stuck, *VMS[1:]])
    assert check_plan(plan, left)[1].moves == ()  # the room is no longer needed


def test_the_load_is_spread_over_the_other_machines() -> None:
    pms = [pm("a", 8), *(pm(name, 8) for name in "bcd")]
    vms = [*(vm(f"v{i}", "a", 2) for i in range(4)), vm("x", "b", 4), vm("y", "c", 2)]
    targets = [move.to_pm for move in plan_drain(build_cluster("x", pms, vms), "a").moves]

    assert sorted(held + 2 * targets.count(name) for name, held in (("b", 4), ("c", 2), ("d", 0))) == [4, 4, 6]

    apart = build_cluster("x", pms, vms, [Group(("v0", "v1", "v2"), id="apart")])
    plan = plan_drain(apart, "a")

    assert len({move.to_pm for move in plan.moves if move.vm in ("v0", "v1", "v2")}) == 3


def test_nothing_moves_if_no_vm_may_leave() -> None:
    plan = plan_drain(build_cluster("x", MACHINES, [vm("v", "a", 1, movable=False), *VMS[1:]]), "a")
    assert plan.moves == ()
    assert plan.drain == {"a": {"v": "is marked as not movable"}}


def test_a_closed_machine_may_be_emptied_but_takes_nothing() -> None:
    """The default plan would also gain by filling `a`, which is closed."""
    pms = [pm("a", 16, active=False), pm("b", 8), pm("c", 8)]
    vms = [vm("v", "a", 1), vm("w", "b", 2), vm("x", "c", 2)]
    plan = plan_snapshot(build_cluster("x", pms, vms), PlanRequest("empty"), seconds=1.0).document

    assert len(plan.emptied) == 2
    assert "a" in plan.emptied
    assert not any(move.to_pm == "a" for move in plan.moves)


@pytest.mark.parametrize("seed", range(12))
def test_every_step_is_legal_on_machines_of_any_kind(seed: int) -> None:
    """NUMA nodes, racks, groups, pins: a machine is emptied by moves that are legal one after the other."""
    cluster = random_cluster(np.random.default_rng(seed), 4, 8, 1 + seed % 2)
    plan = plan_drain(cluster, "pm1")
    closed = close_machines(cluster, ["pm1"])
    current = MutableCluster(closed, planning_problem(closed, "empty", 1).compiled_objective)

    for move in plan.moves:
        vm = cluster.vm_ids.index(move.vm)
        pm = cluster.pm_ids.index(move.to_pm)
        place = (vm, pm, cluster.variants[len(move.to_cells)].index(move.to_cells))
        assert current.obstacle(*place) is None
        current.move(*place)

    left = {cluster.vm_ids[vm] for vm in np.flatnonzero(current.bin_of == 1)}
    assert left == plan.drain["pm1"].keys()


def test_preferences_are_kept_if_possible_and_otherwise_reported() -> None:
    where = {name: name for name in "abc"}
    apart = PlacementRule("apart", ("v", "w"), where, ("v", "w"), max_neighbours=0)
    vms = [vm("v", "a", 2), vm("w", "b", 2)]

    def broken(*pms: PM) -> dict:
        cluster = build_cluster("x", pms, vms)
        object.__setattr__(cluster, "preferences", (apart,))
        return dict(plan_drain(cluster, "a").breaks)

    assert broken(*MACHINES) == {}  # v goes to c
    assert broken(*MACHINES[:2]) == {"apart": ("v", "w")}


@pytest.mark.parametrize(
    ("rule", "kept"),
    [
        ({"max_neighbours": 0}, {"z"}),
        ({"min_neighbours": 1}, {"x", "y"}),
        ({"max_neighbours": 0, "n_spread_domains": 2}, {"x", "y", "z"}),  # two VMs against one is an even spread
    ],
)
def test_a_preference_holds_for_some_vms(rule: dict, kept: set[str]) -> None:
    vms = ("x", "y", "z")
    preference = PlacementRule("p", vms, {"a": "1", "b": "1", "c": "2"}, vms, **rule)

    assert preference.satisfied_vms({"x": "a", "y": "b", "z": "c"}) == kept
    assert preference.satisfied_vms(dict.fromkeys(vms, "a")) == (set() if "max_neighbours" in rule else set(vms))
    assert PlacementRule("near", vms, {"a": ""}).satisfied_vms({"x": "a", "y": "b", "z": "c"}) == {"x"}


def test_groups_hold_while_their_members_leave() -> None:
    pms = [pm("a", 8, rack="1"), pm("b", 8, rack="1"), pm("c", 8, rack="2"), pm("d", 1, rack="3")]
    vms = [vm("v", "a", 2), vm("w", "c", 2)]
    plan = plan_drain(build_cluster("x", pms, vms, [Group(("v", "w"), "rack")]), "a")

    assert [(move.vm, move.to_pm) for move in plan.moves] == [("v", "b")]


def test_moving_only_the_drained_vms_is_reported_as_minimal():
    """The search proves nothing, and need not."""
    cluster = build_cluster("x", [pm("a", 8), pm("b", 8)], [vm("v", "a", 2), vm("w", "a", 2)])
    search = {"room": PENDING_SOLVERS["room"]}
    planned = plan_snapshot(cluster, PlanRequest(drain_pms=["a"]), seconds=0.2, search=PortfolioSearch(solvers=search))

    assert len(planned.document.moves) == 2

    planned = planned._replace(result=replace(planned.result, bound=-np.inf))
    assert "1 of 1 machines to drain emptied with 2 moves. No plan needs fewer moves." in summary_line(planned)


def test_the_first_attempt_gets_the_whole_time_and_is_the_only_one_if_no_other_vm_has_to_move():
    calls = []

    def recorded(name):
        def solve(problem, cluster, options):
            calls.append((name, options.seconds))
            return PENDING_SOLVERS[name].solver(problem, cluster, options)

        return PENDING_SOLVERS[name]._replace(solver=solve)

    solvers = {name: recorded(name) for name in ("ejection", "room")}
    plan = plan_snapshot(
        build_cluster("x", MACHINES, VMS),
        PlanRequest(drain_pms=["b"]),
        seconds=1000.0,
        search=PortfolioSearch(solvers=solvers),
    ).document

    assert list(plan.drained) == ["b"]
    ((name, seconds),) = calls
    assert name == "ejection"
    assert seconds > 500


def test_vms_that_fit_leave_however_short_the_time_is():
    cluster = build_cluster("x", [pm(name, 8) for name in "abc"], [vm(f"vm{index}", "a", 1) for index in range(8)])

    with clock.counted():
        planned = plan_snapshot(cluster, PlanRequest(drain_pms=["a"]), seconds=0.0008)

    assert sorted(move.to_pm for move in planned.document.moves) == list("bbbbcccc")
    assert not planned.result.out_of_time


@pytest.mark.parametrize(("cores", "reason"), [(9, "could hold 9 cores"), (6, "has 6 cores free")])
def test_a_vm_that_fits_on_no_single_machine_is_told_what_it_lacks(cores: int, reason: str) -> None:
    machines = [pm("a", 16), pm("b", 8), pm("c", 8)]
    vms = [vm("stuck", "a", cores), vm("x", "b", 3, movable=False), vm("y", "c", 3, movable=False)]

    plan = plan_drain(build_cluster("x", machines, vms), "a")

    assert plan.drain["a"]["stuck"].endswith(f"no machine open to it {reason}")
