"""The baseline rule `look_ahead`."""

import numpy as np
import pytest

from allocenv.core.solving.clock import counted
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.vm.problem import VMRescheduling


def play(problem, name, seed):
    rng = np.random.default_rng(seed)
    cluster = problem.sample_instance(rng)
    solution = solvers_of(problem)[name].solver(problem, cluster, SolverOptions(np.inf, rng))
    return replay(problem, cluster, solution.actions)


@pytest.mark.parametrize("objective", ["cpu:16", "cpu:32", "cpu:16+empty"])
def test_it_beats_greedy_by_legal_moves(objective):
    problem = VMRescheduling(n_pms=40, max_moves=10, objective=objective)
    plans = [play(problem, "look_ahead", seed) for seed in range(5)]
    greedy_plans = [play(problem, "greedy", seed) for seed in range(5)]

    assert not any(plan.refused for plan in plans)
    assert sum(plan.costs[-1] for plan in plans) < sum(plan.costs[-1] for plan in greedy_plans)


def test_its_plan_ends_with_the_last_move_that_pays():
    assert play(VMRescheduling(n_pms=6, max_moves=60), "look_ahead", 0).rewards[-1] > 0
    assert len(play(VMRescheduling(n_pms=6, move_price=10.0), "look_ahead", 0).rewards) == 0


@pytest.mark.parametrize("objective", ["empty", "balance", "pending", "cpu:16+balance"])
def test_it_is_not_offered_for_objectives_that_it_ignores(objective):
    assert "look_ahead" not in solvers_of(VMRescheduling(n_pms=6, objective=objective))


@pytest.mark.slow
def test_ruin_and_recreate_improves_its_plans_for_gpus():
    problem = VMRescheduling("gridlocked", n_pms=40, max_moves=12, objective="gpu:1")
    solvers = solvers_of(problem)
    rng = np.random.default_rng(0)

    improvements = []
    for cluster in problem.validation_instances(5):
        start = solvers["look_ahead"].solver(problem, cluster, SolverOptions(np.inf, rng))
        with counted():
            solution = solvers["ruin_recreate"].solver(problem, cluster, SolverOptions(0.1, rng, start))

        assert not replay(problem, cluster, solution.actions).refused
        improvements.append(start.objective - solution.objective)
    assert min(improvements) >= 0
    assert max(improvements) > 0
