"""The VM solvers as the planner calls them, with every plan replayed in the environment."""

from typing import NamedTuple

import numpy as np
import pytest

from allocenv.agents.solvers.portfolio import default_portfolio
from allocenv.core.batch import Batch
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import Solution, SolverOptions, SolverSpec
from allocenv.planner import run_portfolio
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import moves_of, target_of
from allocenv.problems.vm.solvers.registry import SOLVERS, as_solver
from allocenv.tools.vm.planner import PlanRequest, plan_snapshot
from allocenv.tools.vm.search.search import PortfolioSearch
from tests.support.small_clusters import random_cluster
from tests.support.vm_crowded_clusters import crowded_cluster

SECONDS = {"ruin_recreate": 0.05, "exact": 20.0}
DEFAULT_SECONDS = 5.0  # the other solvers finish long before this limit
OBJECTIVES = ["cpu:4", "cpu:4x2", "0.7*cpu:4 + 0.3*memory:3", "empty", "cpu:3 + 0.5*empty"]


class Outcome(NamedTuple):
    """The result of one sequence of actions."""

    sort_key: tuple[float, ...]
    cost: float
    n_moves: int


def solve(name, problem, cluster, start=None, seconds=None):
    options = SolverOptions(seconds or SECONDS.get(name, DEFAULT_SECONDS), np.random.default_rng(0), start)
    return SOLVERS[name].solver(problem, cluster, options)


def run_planner(problem, cluster):
    return run_portfolio(problem, cluster, default_portfolio(problem), seconds=1.0)


def legal_migrations(batch):
    """Return the legal actions of the first row, apart from stopping."""
    slots = np.flatnonzero(batch.observe().slot_mask[0, :-1]).tolist()
    return [
        (slot, placement)
        for slot in slots
        for placement in np.flatnonzero(batch.placement_mask(np.array([slot], np.int32))[0]).tolist()
    ]


def all_outcomes(problem, cluster):
    """Play every sequence of legal migrations in the environment."""
    batch = Batch(problem, 1)
    outcomes = []
    sequences = [[]]
    while sequences:
        actions = sequences.pop()
        batch.load([cluster])
        rewards = [float(batch.step(np.array([action], np.int32)).rewards[0]) for action in actions]
        cost = float(batch.costs()[0])
        outcomes.append(Outcome(problem.sort_key(np.array([cost]), np.array(rewards)), cost, len(actions)))

        if len(actions) < problem.max_moves:
            sequences += [[*actions, action] for action in legal_migrations(batch)]
    return outcomes


@pytest.mark.slow
@pytest.mark.parametrize("name", SOLVERS)
@pytest.mark.parametrize("seed", range(8))
def test_every_solver_returns_a_legal_plan_that_is_no_worse_than_doing_nothing(name, seed):
    cluster = random_cluster(seed, n_cells=1 + seed % 3) if seed % 2 else crowded_cluster(seed)
    problem = VMRescheduling.on(cluster, objective=OBJECTIVES[seed % len(OBJECTIVES)], max_moves=1 + seed % 4)

    solution = solve(name, problem, cluster, seconds=1.0 if name == "exact" else None)

    episode = replay(problem, cluster, solution.actions)
    assert not episode.illegal.any()
    assert len(solution.actions) <= problem.max_moves
    assert solution.objective == pytest.approx(episode.costs[-1], abs=1e-12)
    assert solution.objective <= episode.costs[0] + 1e-12
    assert solution.bound <= solution.objective + 1e-9


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_exact_finds_the_best_sequence_and_no_solver_beats_it(seed):
    cluster = crowded_cluster(seed, tied_memory=seed % 3 == 0)
    problem = VMRescheduling.on(cluster, objective=OBJECTIVES[seed % len(OBJECTIVES)], max_moves=2)
    optimum = min(outcome.cost for outcome in all_outcomes(problem, cluster))

    solutions = {name: solve(name, problem, cluster) for name in SOLVERS}

    assert solutions["exact"].objective == pytest.approx(optimum, abs=1e-9)
    assert solutions["exact"].proven
    for name, solution in solutions.items():
        assert solution.objective >= optimum - 1e-9, name


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 3, 5, 7, 8, 14, 22])
def test_exact_weighs_the_price_of_moves_against_their_gain(seed):
    cluster = crowded_cluster(seed)
    problem = VMRescheduling.on(cluster, objective="cpu:4", max_moves=2, move_price=0.4)
    best_key = min(outcome.sort_key for outcome in all_outcomes(problem, cluster))

    episode = replay(problem, cluster, solve("exact", problem, cluster).actions)

    assert problem.sort_key(episode.costs, episode.rewards) == pytest.approx(best_key, abs=1e-5)  # rewards are float32


@pytest.mark.slow
@pytest.mark.parametrize("seed", [3, 5, 7, 8, 9, 14, 15, 17])
def test_exact_and_the_planner_reach_a_goal_with_the_fewest_moves(seed):
    cluster = crowded_cluster(seed)
    outcomes = all_outcomes(VMRescheduling.on(cluster, objective="cpu:4", max_moves=2), cluster)
    costs = sorted({outcome.cost for outcome in outcomes})
    goal = costs[min(seed % 2, len(costs) - 1)]  # the lowest or the second lowest
    fewest_moves = min(outcome.n_moves for outcome in outcomes if outcome.cost <= goal)
    problem = VMRescheduling.on(cluster, objective="cpu:4", max_moves=2, goal=goal)

    for solution in (solve("exact", problem, cluster), run_planner(problem, cluster).solution):
        assert solution.objective <= goal + 1e-9
        assert len(solution.actions) == fewest_moves


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 4, 5, 7, 11, 15])
def test_planning_again_after_an_optimal_plan_proposes_nothing(seed):
    cluster = crowded_cluster(seed, cells=1 + seed % 2)
    params = {"objective": OBJECTIVES[seed % len(OBJECTIVES)], "max_moves": 2 * cluster.n_vms}
    problem = VMRescheduling.on(cluster, **params)
    first = run_planner(problem, cluster)
    assert first.proven
    assert len(first.solution.actions) > 0

    improved = cluster.with_placement(*target_of(problem, cluster, first.solution))
    second = run_planner(VMRescheduling.on(improved, **params), improved)

    assert len(second.solution.actions) == 0
    assert second.proven
    assert second.start == pytest.approx(first.solution.objective)


@pytest.mark.parametrize("name", SOLVERS)
def test_a_solver_keeps_a_start_that_it_cannot_improve(name):
    cluster = crowded_cluster(7)
    problem = VMRescheduling.on(cluster, objective="cpu:4", max_moves=2)
    optimum = solve("exact", problem, cluster)
    assert len(optimum.actions) > 0

    start = Solution(optimum.actions, optimum.objective, found_by="another solver")

    assert solve(name, problem, cluster, start).objective == pytest.approx(optimum.objective, abs=1e-12)


def test_the_stop_action_is_not_a_move():
    problem = VMRescheduling.on(crowded_cluster(4))
    actions = np.array([[3, 2 * problem.sizes.variants + 1], problem.noop_action], np.int32)

    assert moves_of(problem, actions).tolist() == [[3, 2, 1]]


@pytest.mark.parametrize(
    ("order", "expected_calls"), [(["cheap", "costly"], ["cheap"]), (["costly", "cheap"], ["costly", "cheap"])]
)
def test_planning_continues_only_while_cheaper_moves_could_empty_as_many_machines(order, expected_calls):
    """Either VM can move to the other's machine. Each solver proposes one of these two plans."""
    pms = [PM(name, ({"cpu": 4000},)) for name in "ab"]
    vms = [VM("cheap", "a", (0,), {"cpu": 1000}, cost=1.0), VM("costly", "b", (0,), {"cpu": 1000}, cost=5.0)]
    cluster = build_cluster("x", pms, vms)
    moves = {"cheap": (0, 1, 0), "costly": (1, 0, 0)}
    calls = []

    def solver_that_moves(vm):
        def search(*_):
            calls.append(vm)
            return [moves[vm]]

        return as_solver(f"move {vm}", search)

    first, second = map(solver_that_moves, order)
    solvers = {"first": SolverSpec(first, "quick"), "second": SolverSpec(second, "anytime")}

    plan = plan_snapshot(
        cluster, PlanRequest("empty", max_moves=1), seconds=1.0, search=PortfolioSearch(solvers=solvers)
    ).document

    assert [move.vm for move in plan.moves] == ["cheap"]
    assert calls == expected_calls
