"""Divide and conquer: its plans are legal on the whole cluster, and it finds what a careless division would lose."""

import os
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from allocenv.agents.solvers.portfolio import default_portfolio
from allocenv.core.solving.clock import FOREVER
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.planner import run_portfolio
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM, Group
from allocenv.problems.vm.instances.calibrated import calibrated_cluster
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import actions_of, moves_of
from allocenv.problems.vm.solvers.large import divide_and_conquer
from allocenv.problems.vm.solvers.large.divide_and_conquer import Divided
from allocenv.problems.vm.solvers.large.division import Divider
from allocenv.problems.vm.solvers.large.reunion import best_moves, rate_moves
from allocenv.problems.vm.solvers.registry import PENDING_SOLVERS, SOLVERS, as_solver
from allocenv.tools.vm.search.scenarios import close_machines, evacuate
from allocenv.utils.errors import UserError
from tests.reference import vm_reference as reference
from tests.support.vm_examples import CORE, random_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

GREEDY = SOLVERS["greedy"].solver
NO_MOVES = np.zeros((0, 3), np.int32)


def solve(solver, problem, seed=0, **options):
    return solver(problem, problem.clusters.example, SolverOptions(FOREVER, np.random.default_rng(seed), **options))


def random_walk(problem, cluster, options):
    """Make random legal moves. VMs may move twice, and make room for each other."""
    places = reference.home(cluster)
    candidates = reference.all_moves(cluster)

    moves = []
    for index in options.rng.integers(len(candidates), size=20 * problem.max_moves):
        if len(moves) < problem.max_moves and reference.is_legal(cluster, places, *candidates[index]):
            moves.append(candidates[index])
            places = reference.with_move(places, *candidates[index])
    return np.array(moves, np.int32).reshape(-1, 3)


def machine(name, cores=4, rack="", **per_host):
    return PM(name, ({"cpu": cores * CORE},), per_host, rack=rack)


def pod(name, pm, cores=2, **fields):
    return VM(name, pm, (0,), {"cpu": cores * CORE}, **fields)


def half_full(n_pms):
    """Return machines and pods such that every move between two of them frees a chunk of `cpu:4`."""
    return [machine(f"pm{i}") for i in range(n_pms)], [pod(f"pod{i}", f"pm{i}") for i in range(n_pms)]


def full(n_pms):
    return [machine(f"full{i}") for i in range(n_pms)], [pod(f"big{i}", f"full{i}", 4) for i in range(n_pms)]


# Legality


def constrained_cluster(rng):
    """Return a cluster with selectors, pinned VMs, inactive machines, and many groups of hosts and of racks."""
    cluster = random_cluster(rng, n_pms=int(rng.integers(2, 13)), n_vms=int(rng.integers(4, 25)))
    n_groups = 4
    return replace(
        cluster,
        rack_of=rng.integers(min(4, cluster.n_pms), size=cluster.n_pms, dtype=np.int32),
        class_of=cluster.class_of + 1,  # as `evacuate` needs it
        allowed=np.vstack([cluster.allowed[:1], cluster.allowed]),
        group_of=rng.integers(-1, n_groups, (cluster.n_vms, 1), np.int32),
        group_scope=(rng.random(n_groups) < 0.75).astype(np.int32),
        group_limit=rng.integers(1, 3, n_groups, np.int32),
        group_names=("group",) * n_groups,
    )


@pytest.mark.parametrize("objective", ["cpu:16", "cpu:8 + empty", "balance", "pending"])
@settings(max_examples=40)
@given(
    seed=st.integers(0, 2**32),
    n_parts=st.integers(1, 4),
    max_moves=st.integers(1, 16),
    move_price=st.sampled_from([0.0, 0.1]),
    has_start=st.booleans(),
)
def test_a_plan_is_legal_on_the_whole_cluster_and_no_worse_than_its_start(
    objective, seed, n_parts, max_moves, move_price, has_start
):
    cluster = constrained_cluster(np.random.default_rng(seed))
    if objective == "pending":
        drained = [cluster.pm_ids[pm] for pm in cluster.bin_of[cluster.movable][:3]]
        cluster = evacuate(close_machines(cluster, drained), drained)
    problem = VMRescheduling.on(cluster, objective=objective, max_moves=max_moves, move_price=move_price)
    walk = as_solver("walk", random_walk)
    start = solve(walk, problem, seed) if has_start else None

    solution = solve(Divided(walk, n_parts=n_parts), problem, seed, start=start)

    moves = moves_of(problem, solution.actions)
    places = reference.replay(cluster, moves)
    assert len(moves) <= max_moves
    unit = reference.reward_unit(cluster, problem.compiled_objective)
    price = unit * move_price * sum(float(cluster.cost[vm]) for vm, _, _ in moves)
    assert solution.objective == pytest.approx(reference.objective(cluster, problem.compiled_objective, places) + price)
    if move_price == 0:
        assert (
            solution.objective
            <= (start.objective if start else reference.value(cluster, problem.compiled_objective)) + 1e-9
        )


@settings(max_examples=60)
@given(seed=st.integers(0, 2**32), n_parts=st.integers(1, 5))
def test_a_move_in_a_part_is_legal_in_the_cluster_unless_a_rack_is_over_its_limit_already(seed, n_parts):
    rng = np.random.default_rng(seed)
    cluster = constrained_cluster(rng)
    divider = Divider(cluster, n_parts)
    home = reference.home(cluster)

    parts = divider.parts(divider.divide(NO_MOVES, rng))

    assert sorted(np.concatenate([part.pms for part in parts])) == list(range(cluster.n_pms))
    for part in parts:
        subcluster = divider.cut_out(part)
        local_moves = np.array(reference.legal_moves(subcluster, reference.home(subcluster)), np.int32).reshape(-1, 3)
        for vm, pm, variant in part.to_global(local_moves).tolist():
            stays_in_rack = cluster.rack_of[pm] == cluster.rack_of[cluster.bin_of[vm]]
            assert stays_in_rack or reference.is_legal(cluster, home, vm, pm, variant)


def test_when_two_parts_send_replicas_to_one_rack_only_the_second_chain_is_dropped():
    pms = [machine(f"pm{i}", rack=rack) for i, rack in enumerate("azbzcc")]
    cluster = build_cluster("racks", pms, half_full(6)[1], [Group(("pod0", "pod2"), "rack")])
    problem = VMRescheduling.on(cluster, objective="cpu:4")
    needs_the_room = (3, 2, 0)

    rated = rate_moves(problem, cluster, np.array([(0, 1, 0), (2, 3, 0), needs_the_room, (4, 5, 0)], np.int32))

    assert rated.moves.tolist() == [[0, 1, 0], [4, 5, 0]]


# Quality


@pytest.mark.parametrize(("params", "expected_vms"), [({"max_moves": 3}, [3, 0, 1]), ({"max_moves": 2}, [3])])
def test_the_moves_that_gain_most_come_first_and_none_is_left_that_only_prepares(params, expected_vms):
    pods = [pod("a", "pm0", 1), pod("b", "pm0", 1), pod("c", "pm1"), pod("d", "pm2"), pod("e", "pm3")]
    cluster = build_cluster("chains", half_full(4)[0], pods)
    problem = VMRescheduling.on(cluster, objective="cpu:4", **params)
    rated = rate_moves(problem, cluster, np.array([(0, 1, 0), (1, 1, 0), (3, 3, 0)], np.int32))

    plan = best_moves(problem, cluster, rated.moves, rated.rates)

    assert rated.rates.tolist() == [0.5, 0.5, 1.0]
    assert plan.moves[:, 0].tolist() == expected_vms


def test_a_plan_ends_at_its_goal():
    problem = VMRescheduling.on(build_cluster("goal", *half_full(40)), objective="cpu:4", goal=0.76)

    solution = solve(Divided(GREEDY, n_parts=4), problem)

    assert len(solution.actions) == 5  # each gains 0.05


@pytest.mark.parametrize("confinement", ["selector", "gpu"])
def test_machines_that_only_fit_each_others_pods_stay_together(confinement):
    pms, pods = full(60)
    for pool in range(1, 6):
        names = [f"pool{pool}a", f"pool{pool}b"]
        gpus = {f"gpu{pool}": 1} if confinement == "gpu" else {}
        selector = frozenset(names) if confinement == "selector" else None
        pms += [machine(name, **dict.fromkeys(gpus, 2)) for name in names]
        pods += [pod(f"on {name}", name, per_host=gpus, may_run_on=selector) for name in names]
    problem = VMRescheduling.on(build_cluster("pools", pms, pods), objective="cpu:4")

    solution = solve(Divided(GREEDY, n_parts=10, max_rounds=1), problem)

    assert solution.objective == pytest.approx(0)


def test_a_drained_pod_meets_its_only_target():
    pms, pods = full(60)
    pms += [machine("drained"), machine("target")]
    pods += [pod("picky", "drained", may_run_on=frozenset({"target"}))]
    cluster = evacuate(close_machines(build_cluster("drain", pms, pods), ["drained"]), ["drained"])
    problem = VMRescheduling.on(cluster, objective="pending")

    solution = solve(Divided(PENDING_SOLVERS["ejection"].solver, n_parts=15, max_rounds=1), problem)

    assert moves_of(problem, solution.actions).tolist() == [[60, 61, 0]]


def test_later_rounds_give_the_moves_to_the_pool_that_can_use_them():
    pms, pods = full(140)
    pool_pms, pool_pods = half_full(20)
    selector = frozenset(pm.id for pm in pool_pms)
    pods += [replace(pool_pod, may_run_on=selector) for pool_pod in pool_pods]
    problem = VMRescheduling.on(build_cluster("pool", pms + pool_pms, pods), objective="cpu:4", max_moves=10)

    assert solve(Divided(GREEDY, n_parts=8, max_rounds=1), problem).objective > 0.5
    assert solve(Divided(GREEDY, n_parts=8), problem).objective == pytest.approx(0)


def test_the_planner_divides_a_large_cluster_and_ends_near_the_undivided_agent(monkeypatch):
    cluster = calibrated_cluster(400, np.random.default_rng(1000))
    problem = VMRescheduling.on(cluster, max_moves=100)
    undivided = solve(default_portfolio(problem)["vmr2l"].solver, problem)

    monkeypatch.setattr(divide_and_conquer, "PMS_PER_PART", 100)
    agent = default_portfolio(problem)["vmr2l"]
    result = run_portfolio(problem, cluster, {"agent": agent}, seconds=5.0)

    assert isinstance(agent.solver, Divided)
    assert result.solution.objective <= 1.01 * undivided.objective < 0.6 * result.start


# Workers and failures


@pytest.mark.wall_clock
@pytest.mark.slow
def test_the_plan_is_the_same_in_one_process_and_in_several(tmp_path):
    def walk(problem, cluster, options):
        (tmp_path / str(os.getpid())).touch()
        wait_until(lambda: len(list(tmp_path.iterdir())) >= 3)
        return random_walk(problem, cluster, options)

    problem = VMRescheduling.on(calibrated_cluster(40, np.random.default_rng(0)), objective="balance", max_moves=40)
    solver = Divided(as_solver("walk", walk), n_parts=8, max_rounds=2)

    together = solve(solver, problem, workers=3)
    alone = solve(solver, problem, workers=1)

    assert len(alone.actions) > 0
    assert together.actions.tolist() == alone.actions.tolist()
    assert len(list(tmp_path.iterdir())) == 3  # the second round has the workers of the first


def raise_an_error(problem):
    raise ZeroDivisionError("no luck")


def return_an_illegal_plan(problem):
    return Solution(actions_of(problem, np.array([(0, 0, 0)])), 0.0)


@pytest.mark.parametrize("fail", [raise_an_error, return_an_illegal_plan])
def test_a_failing_part_does_not_discard_the_others(fail, caplog):
    def solver(problem, cluster, options):
        return fail(problem) if "pm0" in cluster.pm_ids else GREEDY(problem, cluster, options)

    problem = VMRescheduling.on(build_cluster("pairs", *half_full(40)), objective="cpu:4")

    solution = solve(Divided(solver, n_parts=4, max_rounds=1), problem)

    assert solution.objective == pytest.approx(0.25)
    assert "failed on 1 of 4 parts" in caplog.text


@pytest.mark.wall_clock
@pytest.mark.slow
def test_a_worker_that_dies_loses_no_part(tmp_path):
    main_process = os.getpid()

    def solver(problem, cluster, options):
        if os.getpid() != main_process:
            (tmp_path / "died").touch()
            os._exit(1)
        wait_until((tmp_path / "died").exists)
        return GREEDY(problem, cluster, options)

    problem = VMRescheduling.on(build_cluster("pairs", *half_full(50)), objective="cpu:4")

    solution = solve(Divided(solver, n_parts=5, max_rounds=1), problem, workers=2)

    assert solution.objective == 0


@pytest.mark.parametrize(
    ("fail", "error", "message"),
    [(raise_an_error, ZeroDivisionError, "no luck"), (return_an_illegal_plan, UserError, "illegal")],
)
def test_a_solver_that_fails_on_every_part_is_not_taken_for_one_that_finds_nothing(fail, error, message):
    problem = VMRescheduling.on(build_cluster("pairs", *half_full(8)), objective="cpu:4")

    with pytest.raises(error, match=message):
        solve(Divided(lambda problem, cluster, options: fail(problem), n_parts=2), problem)


def test_the_rule_on_the_graph_does_not_join_the_planner():
    problem = VMRescheduling(source="gridlocked", objective="gpu:1", n_pms=1_000, max_moves=200)

    portfolio = default_portfolio(problem)

    assert isinstance(portfolio["look_ahead"].solver, Divided)
    assert "linear" not in portfolio


def test_a_large_cluster_is_balanced_in_parts_even_with_few_moves():
    problem = VMRescheduling.on(calibrated_cluster(1000, np.random.default_rng(0)), objective="balance", max_moves=20)

    solution = solve(default_portfolio(problem)["greedy"].solver, problem)

    assert solution.found_by == "divided"
    assert len(solution.actions) == 20
    assert solution.objective < reference.value(problem.clusters.example, problem.compiled_objective)
