"""Room for waiting VMs: plans for the instances of "Priority Matters", replayed step by step."""

import json
from collections import Counter
from collections.abc import Iterable
from itertools import product
from pathlib import Path

import numpy as np
import pytest

from allocenv.core.solver import SolverOptions
from allocenv.problems.vm.builder import build_cluster
from allocenv.problems.vm.cluster import PM, VM, Waiting
from allocenv.problems.vm.pending import build_with_waiting, is_placeholder
from allocenv.problems.vm.placement import Placement
from allocenv.problems.vm.problem import VM as VMProblem
from allocenv.problems.vm.problem import planning_problem
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.solvers import packing
from allocenv.problems.vm.solvers.registry import PENDING_SOLVERS
from allocenv.problems.vm.solvers.room import make_room
from allocenv.problems.vm.solvers.savings import maximise_savings
from allocenv.problems.vm.solvers.shortening import shorten_plan
from allocenv.tools.vm.check import check_plan
from allocenv.tools.vm.export import export_commands
from allocenv.tools.vm.planner import plan_snapshot
from allocenv.tools.vm.scenarios import request_room
from benchmarks.kubernetes_objects import cluster as listed
from benchmarks.kubernetes_objects import node, pod
from benchmarks.priority_matters import Cell, Scheduled, drawn, scheduled, snapshot
from tests.support.kubernetes_clusters import random_cluster
from tests.support.small_clusters import random_cluster as random_hosts


def cluster_of(cell: Cell, index: int):
    return read_kubernetes(Path("x"), json.dumps(snapshot(scheduled(cell, index))))


def replayed(cluster, rules, moves):
    """Carry out the moves, each of which has to be legal; return the priority weight of the VMs left waiting."""
    now = Placement(cluster, rules)
    for vm, pm, variant in moves.tolist():
        assert now.obstacle(vm, pm, variant) is None
        now.move(vm, pm, variant)
    return now.objective()


def test_the_benchmark_is_drawn_as_its_authors_draw_it() -> None:
    sets, room = drawn(Cell(4, 4, 4, 1.0), 484806185843093489)  # a published run
    assert [one.priority for one in sets] == [3, 2, 2, 3, 3, 2]
    assert room == (1829, 1998227888)


@pytest.mark.parametrize("cell", [Cell(4, 4, 2, 0.95), Cell(8, 4, 4, 1.0), Cell(16, 4, 1, 1.0)])
def test_every_step_is_legal_and_no_fewer_pods_run_than_before(cell: Cell) -> None:
    gained = 0
    for index in range(6):
        snap = cluster_of(cell, index)
        if snap.with_placeholders is None:
            continue
        cluster = snap.with_placeholders
        problem = planning_problem(cluster, "pending", 50)
        moves = make_room(cluster, problem.rules, 50, 0.3, 0)
        placed = [vm for vm, *_ in moves.tolist() if is_placeholder(cluster, int(cluster.bin_of[vm]))]
        assert len(moves) - len(placed) <= 50
        gained += replayed(cluster, problem.rules, moves) < Placement(cluster, problem.rules).objective()
    assert gained


def test_search_in_selections_of_machines_finds_legal_plans_too(monkeypatch) -> None:
    monkeypatch.setattr(packing, "MAX_MACHINES", 8)
    snap = cluster_of(Cell(16, 4, 1, 0.95), 1)
    cluster = snap.with_placeholders
    problem = planning_problem(cluster, "pending", 50)
    moves = make_room(cluster, problem.rules, 50, 0.5, 0)
    assert replayed(cluster, problem.rules, moves) < Placement(cluster, problem.rules).objective()


def reachable(found: Scheduled) -> tuple[tuple[int, ...], int]:
    """Try every sequence of moves: the most pods placed, by priority from the highest, and the fewest moves for it."""
    sets, kinds = found.sets, [kind for held in found.held for kind in held]
    here = tuple(at for at, held in enumerate(found.held) for _ in held)
    levels = sorted({sets[kind].priority for kind in found.waiting}, reverse=True)

    def fits(places: Iterable[tuple[int, int]]) -> bool:
        used: Counter[tuple[int, int]] = Counter()
        for kind, at in places:
            for r in (0, 1):
                used[at, r] += sets[kind].needs[r]
        return all(amount <= found.room[r] for (_, r), amount in used.items())

    def placed(state: tuple[int, ...]) -> tuple[int, ...]:
        most = tuple(0 for _ in levels)
        for choice in product([None, *range(len(found.held))], repeat=len(found.waiting)):
            new = [(kind, at) for kind, at in zip(found.waiting, choice, strict=True) if at is not None]
            count = Counter(sets[kind].priority for kind, _ in new)
            value = tuple(count[level] for level in levels)
            if value > most and fits([*zip(kinds, state, strict=True), *new]):
                most = value
        return most

    best, seen, level, depth = (placed(here), 0), {here}, [here], 0
    while level:
        following, depth = [], depth + 1
        for state, i, to in product(level, range(len(here)), range(len(found.held))):
            new = (*state[:i], to, *state[i + 1 :])
            both = [*zip(kinds, state, strict=True), (kinds[i], to)]  # the pod is in both places while it moves
            if new not in seen and fits(both):
                seen.add(new)
                following.append(new)
                if (value := placed(new)) > best[0]:
                    best = value, depth
        level = following
    return best


@pytest.mark.parametrize("index", range(8))
def test_small_clusters_are_solved_with_a_proof_by_priority_and_then_with_the_fewest_moves(index: int) -> None:
    found = scheduled(Cell(3, 3, 2, 1.0), index)
    planned = plan_snapshot(read_kubernetes(Path("x"), json.dumps(snapshot(found))), "pending", seconds=5.0)
    priority = {f"default/set{i}": one.priority for i, one in enumerate(found.sets)}
    running = Counter(priority[one.vm.rpartition("-")[0]] for one in planned.document.pending if one.pm)
    levels = sorted({found.sets[kind].priority for kind in found.waiting}, reverse=True)
    assert planned.result.proven
    assert (tuple(running[level] for level in levels), len(planned.document.moves)) == reachable(found)


@pytest.mark.parametrize("seed", [1_700_159, *range(900_001, 900_081, 2)])
def test_room_is_made_by_legal_moves_whatever_waits_and_runs(seed: int) -> None:
    """Nothing that may move beside it, or a resource that only waiting pods ask for."""
    cluster = read_kubernetes(Path("x"), json.dumps(random_cluster(seed, waiting=0.2))).with_placeholders
    if cluster is None:
        return
    rules = planning_problem(cluster, "pending", 20).rules
    moves = make_room(cluster, rules, 20, 0.02, seed)
    fewer = np.array(shorten_plan(cluster, rules, moves.tolist(), 60.0, n_iterations=20), np.int32).reshape(-1, 3)
    assert replayed(cluster, rules, fewer) <= replayed(cluster, rules, moves) + 1e-9
    assert cluster.cost[fewer[:, 0]].sum() <= cluster.cost[moves[:, 0]].sum() + 1e-3


def test_a_plan_is_shortened_by_choosing_another_machine() -> None:
    """Instead of two small pods, one large pod gives way."""
    pods = [pod("x-1", "a"), pod("x-2", "a"), pod("y-1", "b", "2"), pod("w-1", None, "4")]
    snapshot = read_kubernetes(Path("x"), json.dumps(listed(node("a"), node("b"), *pods))).with_placeholders
    assert snapshot is not None
    rules = planning_problem(snapshot, "pending", 5).rules
    x1, x2, y1, w1 = (snapshot.vm_ids.index(f"default/{name}") for name in ("x-1", "x-2", "y-1", "w-1"))
    assert shorten_plan(snapshot, rules, [(x1, 1, 0), (x2, 1, 0), (w1, 0, 0)], 60.0) == [(y1, 0, 0), (w1, 1, 0)]


def test_a_cluster_without_an_active_machine_saves_nothing() -> None:
    cluster = build_cluster("x", [PM("a", ({"cpu": 1000},), active=False, price=2.0)], [])
    rules = planning_problem(cluster, "empty", 5).rules
    assert maximise_savings(cluster, rules, 5, 0.1).moves.shape == (0, 3)


# --- Room for one more VM ---


def fewest_for(cluster, size: str, most: int) -> int | None:
    """Try every sequence of at most `most` moves: how few leave a machine with room for a VM of the size."""
    cluster = request_room(cluster, [size]).with_placeholders
    now, new = Placement(cluster, planning_problem(cluster, "pending", most).rules), cluster.n_vms - 1
    places = [(pm, way) for pm in np.flatnonzero(cluster.active).tolist() for way in range(cluster.demand.shape[1])]
    ways = cluster.n_variants[cluster.shape_of]

    def legal(vms: Iterable[int]) -> list[tuple[int, int, int]]:
        every = [(vm, *place) for vm in vms for place in places if place[1] < ways[vm]]
        return [move for move in every if now.obstacle(*move) is None]

    def fits(depth: int) -> bool:
        if legal([new]):
            return True
        for vm, pm, way in legal(range(new)) if depth else ():
            home = int(now.bin_of[vm]), int(now.variant_of[vm])
            now.move(vm, pm, way)
            found = fits(depth - 1)
            now.move(vm, *home)
            if found:
                return True
        return False

    return next((depth for depth in range(most + 1) if fits(depth)), None)


@pytest.mark.parametrize("seed", range(6))
def test_room_for_one_more_vm_takes_the_fewest_moves(seed: int) -> None:
    cluster = random_hosts(seed, n_pms=3, n_vms=8)
    size = ("cpu:28+memory:40", "cpu:48x2+memory:64", "gpu:4+cpu:4")[seed % 3]
    least = fewest_for(cluster, size, 2)
    document = plan_snapshot(cluster, room=[size], seconds=5.0).document
    placed = document.pending[0].pm is not None
    assert (placed and len(document.moves) == least) if least is not None else (len(document.moves) > 2 or not placed)


def test_the_vm_to_make_room_for_is_kept_off_machines_that_would_not_take_it(tmp_path: Path) -> None:
    taint = {"taints": [{"key": "dedicated", "effect": "NoSchedule"}]}
    tainted = node("a", "16") | {"spec": taint}
    pods = read_kubernetes(Path("x"), json.dumps(listed(tainted, node("b", "8"), pod("x-1", "b", "2"))))
    assert request_room(pods, ["cpu:8"]).waiting[0].vm.may_run_on == {"b"}
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib,overcommit\na,16,64,4\nb,32,64,4\n")
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib\nx,a,8,8\n")
    assert request_room(read_cluster(tmp_path), ["cpu:32"]).waiting[0].vm.may_run_on == {"b"}  # of 64 that a may sell
    for size in ("64:256", "empty", "2*cpu:4", "disk:4"):
        with pytest.raises(ValueError, match="--room: expected"):
            request_room(pods, [size])


def test_a_double_numa_vm_fits_on_no_machine_with_a_single_node() -> None:
    cluster = build_cluster("x", [PM("a", ({"cpu": 16_000},))], [])
    with_request = request_room(cluster, ["cpu:8x2"])
    assert "large enough" in with_request.waiting[0].reason
    assert with_request.with_placeholders is None


def test_room_is_kept_until_the_end_and_nothing_tries_to_start_the_vm() -> None:
    pods = [pod("x-1", "a", "2"), pod("x-2", "b", "2"), pod("w-1", None, "9")]
    snapshot = read_kubernetes(Path("x"), json.dumps(listed(node("a"), node("b"), node("c", "1"), *pods)))
    plan = plan_snapshot(snapshot, room=["cpu:4"], seconds=5.0).document
    assert [(move.vm, move.to_pm) for move in plan.moves] == [("default/x-1", "b")]
    assert [(one.vm, one.pm) for one in plan.pending] == [("a pod of 4 cores", "a")]
    commands = export_commands(plan, "kubectl")
    assert "\nEMPTIED=(a)" in commands
    assert "\nplace " not in commands
    verdicts, rest = check_plan(plan, request_room(snapshot, plan.room))
    assert (verdicts[0].legal, rest.pending[0].pm, rest.room) == (True, "a", ("cpu:4",))


def test_machines_to_avoid_receive_nothing() -> None:
    """They may be named with or without their domain, as the tools of a cloud do, but not with another one."""
    pms = [PM(name, ({"cpu": 8000},)) for name in ("a", "b.x.net", "c")]
    cluster = build_cluster("x", pms, [VM("v", "a", (0,), {"cpu": 2000}), VM("w", "b.x.net", (0,), {"cpu": 3000})])
    (move,) = plan_snapshot(cluster, drain_pms=["a.x.net"], avoid=["b"], seconds=5.0).document.moves
    assert (move.from_pm, move.to_pm) == ("a", "c")
    with pytest.raises(ValueError, match="--drain: expected a machine"):
        plan_snapshot(cluster, drain_pms=["b.y.net"])
    with pytest.raises(ValueError, match="--avoid: expected a machine"):
        plan_snapshot(cluster, "empty", avoid=["d"])


def test_a_plan_is_proven_where_moves_reach_too_many_states_but_no_packing_holds_more() -> None:
    full = read_kubernetes(Path("x"), json.dumps(snapshot(scheduled(Cell(4, 8, 1, 1.0), 2))))
    planned = plan_snapshot(full, "pending", seconds=1.0)
    assert (planned.result.proven, [one.pm is None for one in planned.document.pending]) == (True, [False, False, True])


@pytest.mark.parametrize("name", ["room", "exact"])
def test_with_fewer_moves_than_waiting_vms_the_most_important_are_placed(name: str) -> None:
    pms = [PM("a", ({"cpu": 8},))]
    running = [VM("running", "a", (0,), {"cpu": 1})]
    waiting = [Waiting(VM(f"priority-{i}", "", (0,), {"cpu": 1}), priority=i) for i in range(3)]
    cluster = build_with_waiting("test", pms, running, [], {}, waiting).with_placeholders
    problem = VMProblem.on(cluster, objective="pending", max_moves=2)

    solution = PENDING_SOLVERS[name].solver(problem, cluster, SolverOptions(5.0, np.random.default_rng(0)))

    assert [cluster.vm_ids[vm] for vm, _ in solution.actions] == ["priority-2", "priority-1"]
