"""Making room for waiting VMs, on the benchmark of "Priority Matters" and on small examples."""

import json
from collections import Counter, deque
from collections.abc import Iterable
from itertools import product
from pathlib import Path

import numpy as np
import pytest

from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Cluster, Waiting
from allocenv.problems.vm.mutable_cluster import MutableCluster
from allocenv.problems.vm.pending import build_with_waiting, is_placeholder
from allocenv.problems.vm.problem import VMRescheduling, planning_problem
from allocenv.problems.vm.readers.kubernetes.reader import read_kubernetes
from allocenv.problems.vm.readers.registry import read_cluster
from allocenv.problems.vm.solvers.packing import packing
from allocenv.problems.vm.solvers.packing.room import make_room
from allocenv.problems.vm.solvers.registry import PENDING_SOLVERS
from allocenv.tools.vm.check.replay import check_plan
from allocenv.tools.vm.output.export import export_commands
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.scenarios import request_room
from allocenv.tools.vm.search.shortening import shorten_plan
from benchmarks.clusters.kubernetes_objects import cluster as kubernetes_list
from benchmarks.clusters.kubernetes_objects import node, pod
from benchmarks.clusters.priority_matters import Cell, Scheduled, drawn, scheduled, snapshot
from tests.reference.vm_reference import all_moves
from tests.support.kubernetes_clusters import random_cluster as random_kubernetes_cluster
from tests.support.small_clusters import random_cluster as random_vm_cluster

MAX_MOVES = 50  # of running pods


def read_document(document: dict) -> Cluster:
    return read_kubernetes(Path("x"), json.dumps(document))


def read_objects(*items: dict) -> Cluster:
    return read_document(kubernetes_list(*items))


def benchmark_cluster(cell: Cell, index: int) -> Cluster:
    return read_document(snapshot(scheduled(cell, index)))


def objective_after(cluster, objective, moves):
    """Assert that the moves are legal, and return the weight of the VMs that still wait afterwards."""
    current = MutableCluster(cluster, objective)
    for move in np.asarray(moves).tolist():
        assert current.obstacle(*move) is None
        current.move(*move)
    return current.objective()


def test_the_benchmark_reproduces_a_published_instance() -> None:
    replica_sets, node_capacity = drawn(Cell(4, 4, 4, 1.0), seed=484806185843093489)

    assert [replica_set.priority for replica_set in replica_sets] == [3, 2, 2, 3, 3, 2]
    assert node_capacity == (1829, 1998227888)


@pytest.mark.slow
@pytest.mark.parametrize("cell", [Cell(4, 4, 2, 0.95), Cell(8, 4, 4, 1.0), Cell(16, 4, 1, 1.0)])
def test_plans_for_the_benchmark_are_legal_and_some_place_more_pods(cell: Cell) -> None:
    n_improved = 0
    for index in range(6):
        cluster = benchmark_cluster(cell, index).with_placeholders
        if cluster is None:
            continue
        objective = planning_problem(cluster, "pending", MAX_MOVES).compiled_objective

        moves = make_room(cluster, objective, MAX_MOVES, seconds=0.3, seed=0)

        n_migrations = sum(not is_placeholder(cluster, int(cluster.bin_of[vm])) for vm in moves[:, 0])
        assert n_migrations <= MAX_MOVES
        n_improved += objective_after(cluster, objective, moves) < objective_after(cluster, objective, [])

    assert n_improved > 0


def test_a_search_over_subsets_of_the_machines_also_places_pods(monkeypatch) -> None:
    monkeypatch.setattr(packing, "MAX_MACHINES", 8)
    cluster = benchmark_cluster(Cell(16, 4, 1, 0.95), index=1).with_placeholders
    objective = planning_problem(cluster, "pending", MAX_MOVES).compiled_objective

    moves = make_room(cluster, objective, MAX_MOVES, seconds=0.5, seed=0)

    assert objective_after(cluster, objective, moves) < objective_after(cluster, objective, [])


def count_by_priority(instance: Scheduled, replica_sets: Iterable[int]) -> tuple[int, ...]:
    """Count pods, given by their replica sets, for each priority that waits. The highest priority comes first."""
    priorities = sorted({instance.sets[index].priority for index in instance.waiting}, reverse=True)
    counts = Counter(instance.sets[index].priority for index in replica_sets)
    return tuple(counts[priority] for priority in priorities)


def fits(instance: Scheduled, pods: Iterable[tuple[int, int]]) -> bool:
    """Return whether the nodes can hold these pods, each of which is (replica set, node)."""
    used: Counter[tuple[int, int]] = Counter()
    for replica_set, host in pods:
        for resource, amount in enumerate(instance.sets[replica_set].needs):
            used[host, resource] += amount
    return all(amount <= instance.room[resource] for (_, resource), amount in used.items())


def most_placed(instance: Scheduled, running: tuple[tuple[int, int], ...]) -> tuple[int, ...]:
    """Return the best counts by priority of waiting pods that fit beside the running ones."""
    best = count_by_priority(instance, [])
    for hosts in product([None, *range(len(instance.held))], repeat=len(instance.waiting)):
        placed = [(index, host) for index, host in zip(instance.waiting, hosts, strict=True) if host is not None]
        counts = count_by_priority(instance, [index for index, _ in placed])
        if counts > best and fits(instance, [*running, *placed]):
            best = counts
    return best


def brute_force_optimum(instance: Scheduled) -> tuple[tuple[int, ...], int]:
    """Return the most pods that any sequence of moves lets start, by priority, and the fewest moves to do so."""
    start = tuple((replica_set, host) for host, held in enumerate(instance.held) for replica_set in held)
    best_counts = most_placed(instance, start)
    fewest_moves = 0

    distances = {start: 0}
    queue = deque([start])
    while queue:
        running = queue.popleft()
        if (counts := most_placed(instance, running)) > best_counts:
            best_counts = counts
            fewest_moves = distances[running]

        for (position, (replica_set, _)), target in product(enumerate(running), range(len(instance.held))):
            replacement = (replica_set, target)
            successor = (*running[:position], replacement, *running[position + 1 :])

            # While a pod moves, it occupies both nodes.
            if successor not in distances and fits(instance, [*running, replacement]):
                distances[successor] = distances[running] + 1
                queue.append(successor)
    return best_counts, fewest_moves


@pytest.mark.parametrize("index", range(8))
def test_plans_for_small_clusters_are_proven_optimal_by_priority_and_then_by_moves(index: int) -> None:
    instance = scheduled(Cell(3, 3, 2, 1.0), index)
    best_counts, fewest_moves = brute_force_optimum(instance)

    plan = plan_snapshot(read_document(snapshot(instance)), PlanRequest("pending"), seconds=5.0)

    # The pods of replica set 3 are called default/set3-0, default/set3-1 and so on.
    placed = [
        int(entry.vm.removeprefix("default/set").partition("-")[0]) for entry in plan.document.pending if entry.pm
    ]
    assert plan.result.proven
    assert count_by_priority(instance, placed) == best_counts
    assert len(plan.document.moves) == fewest_moves


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1_700_159, *range(900_001, 900_081, 2)])
def test_plans_for_random_clusters_are_legal_and_shortening_does_not_worsen_them(seed: int) -> None:
    """The seeds include clusters without movable pods, and resources that only waiting pods request."""
    cluster = read_document(random_kubernetes_cluster(seed, waiting=0.2)).with_placeholders
    if cluster is None:
        return
    objective = planning_problem(cluster, "pending", 20).compiled_objective

    moves = make_room(cluster, objective, max_moves=20, seconds=0.02, seed=seed)
    shortened = shorten_plan(cluster, objective, moves.tolist(), 60.0, n_iterations=20)

    assert objective_after(cluster, objective, shortened) <= objective_after(cluster, objective, moves) + 1e-9
    assert cluster.cost[[vm for vm, _, _ in shortened]].sum() <= cluster.cost[moves[:, 0]].sum() + 1e-3


def test_shortening_moves_one_large_pod_instead_of_two_small_ones() -> None:
    pods = [pod("x-1", "a"), pod("x-2", "a"), pod("y-1", "b", cpu="2"), pod("w-1", None, cpu="4")]
    cluster = read_objects(node("a"), node("b"), *pods).with_placeholders
    objective = planning_problem(cluster, "pending", 5).compiled_objective

    def move(name: str, target: str) -> tuple[int, int, int]:
        return cluster.vm_ids.index(f"default/{name}"), cluster.pm_ids.index(target), 0

    shortened = shorten_plan(cluster, objective, [move("x-1", "b"), move("x-2", "b"), move("w-1", "a")], 60.0)

    assert shortened == [move("y-1", "a"), move("w-1", "b")]


def test_a_plan_is_proven_by_a_packing_bound_if_there_are_too_many_states_to_search() -> None:
    plan = plan_snapshot(benchmark_cluster(Cell(4, 8, 1, 1.0), index=2), PlanRequest("pending"), seconds=1.0)

    assert plan.result.proven
    assert [entry.pm is not None for entry in plan.document.pending] == [True, True, False]


@pytest.mark.parametrize("name", ["room", "exact"])
def test_with_fewer_moves_than_waiting_vms_the_most_important_are_placed(name: str) -> None:
    pms = [PM("a", ({"cpu": 8},))]
    running = [VM("running", "a", (0,), {"cpu": 1})]
    waiting = [Waiting(VM(f"priority-{i}", "", (0,), {"cpu": 1}), priority=i) for i in range(3)]
    cluster = build_with_waiting("test", pms, running, [], {}, waiting).with_placeholders
    problem = VMRescheduling.on(cluster, objective="pending", max_moves=2)

    solution = PENDING_SOLVERS[name].solver(problem, cluster, SolverOptions(5.0, np.random.default_rng(0)))

    assert [cluster.vm_ids[vm] for vm, _ in solution.actions] == ["priority-2", "priority-1"]


# Room for one more VM, as `--room` requests it


def fewest_moves_for_room(cluster: Cluster, size: str, max_moves: int) -> int | None:
    """Return the fewest moves after which a VM of this size fits, or None if `max_moves` are not enough."""
    cluster = request_room(cluster, [size]).with_placeholders
    current = MutableCluster(cluster, planning_problem(cluster, "pending", max_moves).compiled_objective)
    new_vm = cluster.n_vms - 1

    def fits_after(n_moves: int) -> bool:
        legal_moves = [move for move in all_moves(cluster) if current.obstacle(*move) is None]
        if any(vm == new_vm for vm, _, _ in legal_moves):
            return True
        if n_moves == 0:
            return False

        for vm, pm, variant in legal_moves:
            source = (int(current.bin_of[vm]), int(current.variant_of[vm]))
            current.move(vm, pm, variant)
            has_room = fits_after(n_moves - 1)
            current.move(vm, *source)
            if has_room:
                return True
        return False

    return next((n_moves for n_moves in range(max_moves + 1) if fits_after(n_moves)), None)


@pytest.mark.parametrize("seed", range(6))
def test_room_for_one_more_vm_takes_the_fewest_moves(seed: int) -> None:
    cluster = random_vm_cluster(seed, n_pms=3, n_vms=8)
    size = ("cpu:28+memory:40", "cpu:48x2+memory:64", "gpu:4+cpu:4")[seed % 3]
    search_depth = 2
    fewest_moves = fewest_moves_for_room(cluster, size, search_depth)

    plan = plan_snapshot(cluster, PlanRequest(room=[size]), seconds=5.0).document

    has_room = plan.pending[0].pm is not None
    if fewest_moves is None:
        assert not has_room or len(plan.moves) > search_depth
    else:
        assert has_room
        assert len(plan.moves) == fewest_moves


def test_room_is_not_made_on_a_tainted_node() -> None:
    tainted = node("a", cpu="16", taints=[{"key": "dedicated", "effect": "NoSchedule"}])
    cluster = read_objects(tainted, node("b", cpu="8"), pod("x-1", "b", cpu="2"))

    assert request_room(cluster, ["cpu:8"]).waiting[0].vm.may_run_on == {"b"}


def test_room_is_not_made_on_a_host_with_too_few_physical_cores(tmp_path: Path) -> None:
    """Host a may allocate 64 vCPUs, but not 32 of them to one VM."""
    (tmp_path / "pms.csv").write_text("id,cpu,memory_gib,overcommit\na,16,64,4\nb,32,64,4\n")
    (tmp_path / "vms.csv").write_text("id,pm,cpu,memory_gib\nx,a,8,8\n")

    assert request_room(read_cluster(tmp_path), ["cpu:32"]).waiting[0].vm.may_run_on == {"b"}


@pytest.mark.parametrize("size", ["64:256", "empty", "2*cpu:4", "disk:4"])
def test_an_invalid_size_is_refused(size: str) -> None:
    cluster = read_objects(node("a"), pod("x-1", "a"))
    with pytest.raises(ValueError, match="--room: expected"):
        request_room(cluster, [size])


def test_a_double_numa_vm_fits_on_no_machine_with_a_single_node() -> None:
    cluster = build_cluster("x", [PM("a", ({"cpu": 16_000},))], [])

    with_request = request_room(cluster, ["cpu:8x2"])

    assert "large enough" in with_request.waiting[0].reason
    assert with_request.with_placeholders is None


@pytest.fixture
def half_full_nodes() -> Cluster:
    """Two half-full nodes of 4 cores, a tiny node, and a pending pod that fits nowhere."""
    pods = [pod("x-1", "a", cpu="2"), pod("x-2", "b", cpu="2"), pod("w-1", None, cpu="9")]
    return read_objects(node("a"), node("b"), node("c", cpu="1"), *pods)


def test_a_plan_for_room_lists_only_the_requested_pod(half_full_nodes: Cluster) -> None:
    plan = plan_snapshot(half_full_nodes, PlanRequest(room=["cpu:4"]), seconds=5.0).document

    assert [(move.vm, move.to_pm) for move in plan.moves] == [("default/x-1", "b")]
    assert [(entry.vm, entry.pm) for entry in plan.pending] == [("a pod of 4 cores", "a")]


def test_the_script_keeps_the_room_free_and_starts_no_pod(half_full_nodes: Cluster) -> None:
    plan = plan_snapshot(half_full_nodes, PlanRequest(room=["cpu:4"]), seconds=5.0).document

    script = export_commands(plan, "kubectl")

    assert "\nEMPTIED=(a)" in script
    assert "\nplace " not in script


def test_checking_a_plan_keeps_its_request_for_room(half_full_nodes: Cluster) -> None:
    plan = plan_snapshot(half_full_nodes, PlanRequest(room=["cpu:4"]), seconds=5.0).document

    verdicts, remaining_plan = check_plan(plan, request_room(half_full_nodes, plan.room))

    assert verdicts[0].legal
    assert remaining_plan.pending[0].pm == "a"
    assert remaining_plan.room == ("cpu:4",)


# Machines to drain and to avoid


@pytest.fixture
def three_hosts() -> Cluster:
    """Three hosts, of which only the second has a domain in its name."""
    pms = [PM(name, ({"cpu": 8000},)) for name in ("a", "b.x.net", "c")]
    return build_cluster("x", pms, [VM("v", "a", (0,), {"cpu": 2000}), VM("w", "b.x.net", (0,), {"cpu": 3000})])


def test_an_avoided_machine_receives_no_vm_and_names_match_with_or_without_a_domain(three_hosts: Cluster) -> None:
    plan = plan_snapshot(three_hosts, PlanRequest(drain_pms=["a.x.net"], avoid=["b"]), seconds=5.0).document
    assert [(move.from_pm, move.to_pm) for move in plan.moves] == [("a", "c")]


def test_a_machine_name_with_another_domain_is_refused(three_hosts: Cluster) -> None:
    with pytest.raises(ValueError, match="--drain: expected a machine"):
        plan_snapshot(three_hosts, PlanRequest(drain_pms=["b.y.net"]))


def test_an_unknown_machine_to_avoid_is_refused(three_hosts: Cluster) -> None:
    with pytest.raises(ValueError, match="--avoid: expected a machine"):
        plan_snapshot(three_hosts, PlanRequest("empty", avoid=["d"]))
