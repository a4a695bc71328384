"""The evolution strategy."""

import numpy as np
import pytest

from allocenv.agents.cma_es.strategy import MAX_CORRELATED_WEIGHTS, EvolutionStrategy


def test_the_strategy_finds_the_optimum_of_an_ill_conditioned_quadratic():
    optimum = np.array([1.0, -2.0, 0.5, 3.0])
    curvature = np.logspace(0, 2, 4)
    strategy = EvolutionStrategy(np.zeros(4), 0.5, 12, 0.0, 1)
    rng = np.random.default_rng(0)

    for _ in range(150):
        population = strategy.sample(rng)
        strategy.update(((population - optimum) ** 2 * curvature).sum(axis=1))

    np.testing.assert_allclose(strategy.mean, optimum, atol=1e-3)


def test_the_step_size_never_falls_below_its_minimum():
    min_step_size = 0.05
    strategy = EvolutionStrategy(np.zeros(3), 0.1, 4, min_step_size, 1)
    rng = np.random.default_rng(0)

    for _ in range(50):
        population = strategy.sample(rng)
        strategy.update((population**2).sum(axis=1))
        assert strategy.step_size >= min_step_size


@pytest.mark.parametrize("n_weights", [1, 5, MAX_CORRELATED_WEIGHTS + 1])
def test_a_restored_strategy_goes_on_exactly(n_weights):
    def advance(strategy, generations):
        for generation in generations:
            population = strategy.sample(np.random.default_rng(generation))
            strategy.update(((population - 1) ** 2).sum(axis=1))

    first, second = (EvolutionStrategy(np.zeros(n_weights), 0.5, 8, 0.0, 3) for _ in range(2))
    advance(first, range(4))
    second.load_state_dict(first.state_dict())

    advance(first, range(4, 9))
    advance(second, range(4, 9))

    assert np.array_equal(first.average, second.average)
    assert ((first.average - 1) ** 2).sum() < n_weights


def test_the_state_of_another_version_of_cmaes_is_refused():
    strategy = EvolutionStrategy(np.zeros(3), 1.0, population_size=8, min_step_size=0.0, averaged_generations=1)
    saved = strategy.state_dict() | {"version": "0.1"}
    saved["cma"]["_old_sigma"] = saved["cma"].pop("_sigma")

    with pytest.raises(ValueError, match=r"saved with cmaes 0\.1"):
        strategy.load_state_dict(saved)
