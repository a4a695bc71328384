"""An agent that trains a problem's own small policy by trying many weight vectors on the same new instances.

It suits policies that choose among compiled proposals: the returns need no gradient, and whole episodes run in kernels.
"""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any

import numpy as np
import torch
from msgspec import Meta
from stable_baselines3.common.logger import Logger

from allocenv.agents.acting import Agent
from allocenv.agents.base import Trainable
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.evolution.strategy import EvolutionStrategy
from allocenv.agents.files.weights import Weights
from allocenv.core import Array, Problem
from allocenv.core.solving.rollout import Policy
from allocenv.core.spec import FitnessFunction
from allocenv.problems.registry import spec_of
from allocenv.utils.errors import FieldError, UserError
from allocenv.utils.imports import validate_arguments
from allocenv.utils.validation import convert


@dataclass(frozen=True)
class EvolutionParams:
    """The hyperparameters of the evolution strategy.

    Args:
        population: the number of weight vectors evaluated per generation.
        step_size: the initial standard deviation of the weights.
        min_step_size: a lower bound on the step size.
        fitness: keyword arguments for the problem's `FitnessFunction`.
    """

    population: Annotated[int, Meta(ge=4, le=10_000)] = 16
    step_size: Annotated[float, Meta(ge=1e-9, le=1e6)] = 0.1
    min_step_size: Annotated[float, Meta(ge=0)] = 0.02
    fitness: dict[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if self.min_step_size > self.step_size:
            raise FieldError("min_step_size", f"at most step_size, {self.step_size}")


class EvolutionAgent(Trainable):
    """CMA-ES on a problem's fitness function. The policy's weights are a moving average of the distribution's mean.

    Training steps are counted in episodes.
    """

    Params = EvolutionParams
    unused_settings = ("n_envs", "learning_rate", "learning_rate_decay", "device", "num_threads", "env_threads")
    bypasses_environment = True

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        super().__init__(config, problem, logger)
        self.fitness = _make_fitness(config, problem)
        self.strategy = self._new_strategy(self.fitness.start())
        self.n_decisions = 0
        self._last_metrics: dict[str, float] = {}

    @classmethod
    def decisions_per_step(cls, problem: Problem) -> float:
        return problem.max_steps  # its steps are episodes

    @property
    def steps_done(self) -> int:
        """The number of episodes in all generations so far."""
        n_candidates = self.strategy.population_size + 1  # the mean is evaluated too
        return self.strategy.generation * n_candidates * self.fitness.n_instances

    @property
    def decisions_done(self) -> int:
        return self.n_decisions

    def run_iteration(self) -> None:
        """Evaluate a population on new instances, and update the distribution."""
        rng = np.random.default_rng([self.config.seed, self.strategy.generation])
        population = self.strategy.sample(rng)

        candidates = np.concatenate([self.strategy.mean[None], population])
        instance_returns, n_decisions = self.fitness.play(candidates, rng)
        self.n_decisions += n_decisions

        returns = instance_returns.mean(axis=1)
        population_returns = returns[1:]
        self.strategy.update(population, population_returns)

        self._last_metrics = {
            "return": float(population_returns.mean()),
            "best": float(returns.max()),
            "step_size": self.strategy.step_size,
        }
        for name, value in self._last_metrics.items():
            self.logger.record(f"rollout/{name}", value)

    def metrics(self) -> dict[str, float]:
        return self._last_metrics

    def policy(self) -> Policy:
        return self.fitness.policy(self.strategy.average)

    def actor(self) -> Agent:
        raise UserError(
            f"{self.config.name}: `evolution` tunes a compiled rule that runs inside the simulator, so it has no "
            "`predict`. Pass it to allocenv.evaluate."
        )

    def state_dict(self) -> dict[str, Any]:
        return {"weights": self.weights(), "cma": self.strategy.state_dict(), "decisions": self.n_decisions}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.strategy.load_state_dict(saved["cma"])
        self.n_decisions = saved["decisions"]

    def weights(self) -> Weights:
        arrays = self.fitness.unflatten(self.strategy.average)
        return {name: torch.from_numpy(array) for name, array in arrays.items()}

    def load_weights(self, weights: Weights) -> None:
        arrays = {name: tensor.numpy() for name, tensor in weights.items()}
        self.strategy = self._new_strategy(self.fitness.flatten(arrays))

    def _new_strategy(self, mean: Array) -> EvolutionStrategy:
        params: EvolutionParams = self.config.agent_params
        return EvolutionStrategy(mean, params.step_size, params.population, params.min_step_size)


def _make_fitness(config: RunConfig, problem: Problem) -> FitnessFunction:
    """Return the problem's fitness function. Raises ConfigError if it has none, or if it rejects the settings."""
    make_fitness = spec_of(problem).fitness
    if make_fitness is None:
        expected = f"another agent: {config.problem} has no fitness function for it"
        raise ConfigError(config.name, "agent", config.agent, expected)

    settings = config.agent_params.fitness
    try:
        validate_arguments(make_fitness, problem, **settings)
        _validate_types(make_fitness, settings)
        return make_fitness(problem, **settings)
    except UserError as error:
        expected = f"settings of the fitness function ({error})"
        raise ConfigError(config.name, "agent_params.fitness", settings, expected) from error


def _validate_types(make_fitness: Callable[..., FitnessFunction], settings: Mapping[str, Any]) -> None:
    """Raise InputError if a setting that is annotated as a number or a text is something else."""
    for name, parameter in inspect.signature(make_fitness).parameters.items():
        if name in settings and parameter.annotation in (int, float, str):
            convert(settings[name], parameter.annotation, "fitness", name)
