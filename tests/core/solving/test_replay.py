"""Playing and replaying episodes side by side gives the same results as doing so one by one."""

import numpy as np
import pytest

import allocenv
from allocenv.core.solving.replay import replay, replay_together
from allocenv.core.solving.rollout import rollout
from allocenv.core.solving.solver import SolverOptions
from allocenv.heuristics import random_legal
from allocenv.problems.registry import solvers_of
from tests.support.training import SMALL_PARAMS


def problem_and_instances(name):
    problem = allocenv.make_problem(name, **SMALL_PARAMS[name])
    return problem, [problem.sample_instance(np.random.default_rng(seed)) for seed in range(4)]


def outcome_of(result):
    return result.costs[[0, -1]], result.rewards, result.illegal, result.metrics, result.refused


@pytest.mark.parametrize("name", allocenv.PROBLEMS)
def test_whole_unfinished_empty_and_illegal_plans_are_judged_as_on_their_own(name):
    problem, instances = problem_and_instances(name)
    plans = [episode.actions for episode in rollout(problem, instances, random_legal(np.random.default_rng(0)))]
    plans[1] = plans[1][:2]
    plans[2] = plans[2][:0]
    plans[3][0] = problem.sizes.slots, problem.sizes.placements

    for instance, plan, result in zip(instances, plans, replay_together(problem, instances, plans), strict=True):
        np.testing.assert_equal(outcome_of(result), outcome_of(replay(problem, instance, plan)))


@pytest.mark.parametrize("name", ["task", "missions", "budget", "voting"])
def test_a_rule_makes_the_same_plans_in_a_batch(name):
    problem, instances = problem_and_instances(name)
    specs = [spec for spec in solvers_of(problem).values() if spec.batch_solver]
    assert specs

    options = SolverOptions(np.inf, np.random.default_rng(0))
    for spec in specs:
        for instance, solution in zip(instances, spec.batch_solver(problem, instances), strict=True):
            np.testing.assert_array_equal(solution.actions, spec.solver(problem, instance, options).actions)
