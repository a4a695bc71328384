"""The script that tunes `linear_cma`, and its evolution strategy."""

import numpy as np
import pytest

from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.linear.policy import play_population
from allocenv.problems.task.solvers.linear.weights import patience_weights
from benchmarks.evolution_strategy import EvolutionStrategy
from benchmarks.tune_linear_cma import sample_varied_mission, tune


def test_the_strategy_finds_the_optimum_of_an_ill_conditioned_quadratic():
    optimum = np.array([1.0, -2.0, 0.5, 3.0])
    curvature = np.logspace(0, 2, 4)
    strategy = EvolutionStrategy(np.zeros(4), 0.5, 12, 0.0)
    rng = np.random.default_rng(0)

    for _ in range(150):
        population = strategy.sample(rng)
        strategy.update(population, -(((population - optimum) ** 2) * curvature).sum(axis=1))

    np.testing.assert_allclose(strategy.mean, optimum, atol=1e-3)


def test_the_step_size_never_falls_below_its_minimum():
    min_step_size = 0.05
    strategy = EvolutionStrategy(np.zeros(3), 0.1, 4, min_step_size)
    rng = np.random.default_rng(0)

    for _ in range(50):
        population = strategy.sample(rng)
        strategy.update(population, -(population**2).sum(axis=1))
        assert strategy.step_size >= min_step_size


def test_a_varied_mission_has_other_sizes_and_no_impossible_task():
    mission = sample_varied_mission(TaskAllocation(n_tasks=4, action="entity"), np.random.default_rng(0))

    assert (mission.n_entities, mission.slots) != (60, 5)
    assert mission.n_abilities == 3
    assert len(mission.impossible_tasks) == 0


@pytest.mark.slow
def test_a_short_tuning_improves_on_an_impatient_rule():
    problem = TaskAllocation(n_tasks=6, action="entity")
    start = patience_weights(tolerance=0.05)
    weights = tune(problem, start, n_generations=3, seed=0)

    before, after = play_population(problem, problem.validation_instances(20), np.stack([start, weights])).mean(axis=1)
    assert after > before
