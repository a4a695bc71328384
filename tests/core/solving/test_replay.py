"""Playing and replaying episodes side by side gives the same results as doing so one by one."""

import numpy as np
import pytest

import allocenv
from allocenv.core.solving.replay import replay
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
def test_a_played_episode_has_the_outcome_of_its_replay(name):
    problem, instances = problem_and_instances(name)

    episodes = rollout(problem, instances, random_legal(np.random.default_rng(0)))

    for instance, episode in zip(instances, episodes, strict=True):
        np.testing.assert_equal(outcome_of(episode.played), outcome_of(replay(problem, instance, episode.actions)))


@pytest.mark.parametrize("name", ["task", "missions", "budget", "voting"])
def test_a_rule_makes_the_same_plans_in_a_batch(name):
    problem, instances = problem_and_instances(name)
    specs = [spec for spec in solvers_of(problem).values() if spec.batch_solver]
    assert specs

    options = SolverOptions(np.inf, np.random.default_rng(0))
    for spec in specs:
        for instance, solution in zip(instances, spec.batch_solver(problem, instances), strict=True):
            np.testing.assert_array_equal(solution.actions, spec.solver(problem, instance, options).actions)
