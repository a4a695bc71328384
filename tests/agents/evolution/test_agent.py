"""The evolution strategy on a known function, and the agent on small missions."""

import numpy as np
import pytest

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.evolution.strategy import EvolutionStrategy
from allocenv.agents.trained import TrainedAgent
from allocenv.agents.training.loop import train


def small(**changes):
    values = {
        "problem": "task",
        "agent": "evolution",
        "params": {"n_tasks": 6, "action": "entity"},
        "train": {"total_steps": 90, "figures": False, "checkpoint_every": 30},
        "agent_params": {"population": 4, "step_size": 0.2, "fitness": {"n_instances": 6, "patience": 0.05}},
    }
    return RunConfig.from_dict(values | changes)


def test_the_strategy_finds_the_top_of_a_tilted_hill():
    """-(x - a)' H (x - a) with axes of curvature 1 to 100."""
    top, curvature = np.array([1.0, -2.0, 0.5, 3.0]), np.logspace(0, 2, 4)
    strategy = EvolutionStrategy(np.zeros(4), 0.5, 12, 0.0)
    rng = np.random.default_rng(0)
    for _ in range(150):
        population = strategy.sample(rng)
        strategy.update(population, -(((population - top) ** 2) * curvature).sum(axis=1))
    np.testing.assert_allclose(strategy.mean, top, atol=1e-3)


def test_a_step_never_gets_smaller_than_its_floor():
    strategy = EvolutionStrategy(np.zeros(3), 0.1, 4, 0.05)
    rng = np.random.default_rng(0)
    for _ in range(50):
        population = strategy.sample(rng)
        strategy.update(population, -(population**2).sum(axis=1))
        assert strategy.step_size >= 0.05


def test_a_restored_strategy_continues_bit_for_bit():
    def run(strategy, generations):
        for generation in generations:
            population = strategy.sample(np.random.default_rng(generation))
            strategy.update(population, -((population - 1) ** 2).sum(axis=1))

    uninterrupted = EvolutionStrategy(np.zeros(5), 0.5, 8, 0.3)
    run(uninterrupted, range(10))
    restored = EvolutionStrategy(np.ones(5), 0.5, 8, 0.3)
    restored.load_state_dict(uninterrupted.state_dict())

    run(uninterrupted, range(10, 20))
    run(restored, range(10, 20))
    np.testing.assert_equal(restored.state_dict(), uninterrupted.state_dict())


def test_a_short_training_improves(tmp_path):
    """It starts at too little patience: few tasks are done in time."""
    config = small(train={"total_steps": 900, "figures": False})
    train(config, tmp_path, progress=False)
    agent = TrainedAgent.from_run(tmp_path, "last").build()
    both = np.stack([agent.fitness.start(), agent.strategy.mean])
    start, learned = agent.fitness.returns(both, np.random.default_rng(99)).mean(axis=1)
    assert learned > start


def test_the_same_seed_gives_the_same_numbers_and_a_resumed_run_too(tmp_path):
    once = train(small(), tmp_path / "once", progress=False)
    part = small(train={"total_steps": 30, "figures": False, "checkpoint_every": 30})
    train(part, tmp_path / "twice", progress=False)
    train(small(), tmp_path / "twice", progress=False)
    a, b = (TrainedAgent.from_run(tmp_path / name, "last").build().strategy.mean for name in ("once", "twice"))
    np.testing.assert_array_equal(a, b)
    assert once.step == 90
    other = train(small(seed=1), tmp_path / "other", progress=False)
    assert other.step == 90
    assert not np.array_equal(TrainedAgent.from_run(tmp_path / "other", "last").build().strategy.mean, a)


def test_a_problem_without_a_fitness_function_and_wrong_settings_are_named(tmp_path):
    with pytest.raises(ConfigError, match="no fitness"):
        train(small(problem="vm", params={}), tmp_path, progress=False)
    wrong = {"fitness": {"misions": 3}}
    with pytest.raises(ConfigError, match="fitness"):
        train(small(agent_params=wrong), tmp_path / "b", progress=False)
