"""Agent that trains a problem's own small policy by trying many parameter vectors on the same fresh instances.

It suits policies that choose among compiled proposals: returns need no gradient, and whole episodes run in kernels.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any

import numpy as np
import torch
from msgspec import Meta
from stable_baselines3.common.logger import Logger

from allocenv.agents.acting import Agent
from allocenv.agents.base import Phase, Trainable
from allocenv.agents.config import ConfigError, RunConfig
from allocenv.core import Array, Problem
from allocenv.core.rollout import Policy
from allocenv.core.spec import FitnessFunction
from allocenv.problems.registry import spec_of

AVERAGED = 25  # generations


@dataclass
class Strategy:
    """Search distribution of a covariance matrix adaptation evolution strategy (CMA-ES); higher returns are better.

    Source: Hansen, "The CMA evolution strategy: a tutorial", arXiv 1604.00772, figure 6 and table 1, without negative
    weights. The step size has a floor, because noisy returns would shrink it too far.
    """

    mean: Array  # [n]
    size: float  # step size
    population: int
    least_size: float
    generation: int = 0
    spread: Array = field(init=False)  # [n, n]  covariance
    path: Array = field(init=False)  # [n]  evolution path
    length: Array = field(init=False)  # [n]  conjugate evolution path, for the step size
    average: Array = field(init=False)  # [n]  of the latest means; better than the last one if returns are noisy

    def __post_init__(self) -> None:
        n = len(self.mean)
        self.spread, self.path, self.length = np.eye(n), np.zeros(n), np.zeros(n)
        self.average = self.mean.copy()

    def draw(self, rng: np.random.Generator) -> Array:
        """Sample parameter vectors: [population, n]."""
        values, vectors = self._axes()
        steps = (rng.standard_normal((self.population, len(self.mean))) * values) @ vectors.T
        tried: Array = self.mean + self.size * steps
        return tried

    def learn(self, tried: Array, returns: Array) -> None:
        """Move towards the better half of the samples [population, n], given their returns [population]."""
        n = len(self.mean)
        best = np.argsort(-returns, kind="stable")[: self.population // 2]
        weights = np.log(self.population / 2 + 0.5) - np.log(np.arange(1, len(best) + 1))
        weights /= weights.sum()
        mass = 1.0 / (weights**2).sum()
        steps = (tried[best] - self.mean) / self.size
        step = weights @ steps
        values, vectors = self._axes()
        self.mean = self.mean + self.size * step
        self.generation += 1
        self.average = self.average + (self.mean - self.average) / min(self.generation, AVERAGED)
        rate = (mass + 2) / (n + mass + 5)
        self.length = (1 - rate) * self.length
        self.length += np.sqrt(rate * (2 - rate) * mass) * (vectors @ ((vectors.T @ step) / values))
        usual = np.sqrt(n) * (1 - 1 / (4 * n) + 1 / (21 * n * n))  # expected norm of a standard normal vector
        norm = float(np.linalg.norm(self.length))
        going = norm / np.sqrt(1 - (1 - rate) ** (2 * self.generation)) < (1.4 + 2 / (n + 1)) * usual
        path_rate = (4 + mass / n) / (n + 4 + 2 * mass / n)
        self.path = (1 - path_rate) * self.path + going * np.sqrt(path_rate * (2 - path_rate) * mass) * step
        one = 2 / ((n + 1.3) ** 2 + mass)
        many = min(1 - one, 2 * (mass - 2 + 1 / mass) / ((n + 2) ** 2 + mass))
        kept = 1 - one - many + (not going) * one * path_rate * (2 - path_rate)
        self.spread = kept * self.spread + one * np.outer(self.path, self.path) + many * (steps.T * weights) @ steps
        damping = 1 + 2 * max(0.0, np.sqrt((mass - 1) / (n + 1)) - 1) + rate
        self.size = max(self.size * float(np.exp(rate / damping * (norm / usual - 1))), self.least_size)

    def _axes(self) -> tuple[Array, Array]:
        """Return the standard deviations along the principal axes [n], and the axes as columns [n, n]."""
        values, vectors = np.linalg.eigh(self.spread)
        return np.sqrt(np.maximum(values, 1e-12)), vectors


@dataclass(frozen=True)
class EvolutionParams:
    """Parameters of the evolution strategy.

    `fitness` holds settings of the problem's fitness. Training steps are episodes.
    """

    population: Annotated[int, Meta(ge=4, le=10_000)] = 16
    step_size: Annotated[float, Meta(ge=1e-9, le=1e6)] = 0.1
    min_step_size: float = 0.02
    fitness: dict[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if not 0 <= self.min_step_size <= self.step_size:
            raise ValueError(f"Expected min_step_size from 0 to step_size, got {self.min_step_size}.")


class EvolutionAgent(Trainable):
    """Evolution strategy agent, evaluated at the average of the latest means of its search distribution."""

    Params = EvolutionParams
    unused_settings = ("n_envs", "learning_rate", "learning_rate_decay", "device", "num_threads", "env_threads")

    def __init__(self, config: RunConfig, problem: Problem, logger: Logger) -> None:
        self.config, self.problem, self.logger = config, problem, logger
        params = config.agent_params
        self.fitness = fitness_of(problem, config)
        self.strategy = Strategy(self.fitness.start(), params.step_size, params.population, params.min_step_size)
        self.recent: dict[str, float] = {}

    @property
    def phases(self) -> tuple[Phase, ...]:
        return (Phase("evolution", self.generation, self.episodes, self.config.train.total_steps),)

    def episodes(self) -> int:
        """Return the number of episodes played."""
        return self.strategy.generation * (self.strategy.population + 1) * self.fitness.missions

    def generation(self) -> None:
        """Evaluate a population on fresh instances and update the search distribution."""
        strategy = self.strategy
        rng = np.random.default_rng([self.config.seed, strategy.generation])
        tried = strategy.draw(rng)
        returns = self.fitness.returns(np.concatenate([strategy.mean[None], tried]), rng).mean(axis=1)
        strategy.learn(tried, returns[1:])
        self.recent = {"return": float(returns[1:].mean()), "best": float(returns.max()), "step_size": strategy.size}
        for name, value in self.recent.items():
            self.logger.record(f"rollout/{name}", value)

    def metrics(self) -> dict[str, float]:
        return self.recent

    def policy(self) -> Policy:
        return self.fitness.policy(self.strategy.average)

    def actor(self) -> Agent:
        raise ValueError(
            f"{self.config.name}: `evolution` tunes a compiled rule that runs inside the simulator, so it has no "
            "`predict`. Pass it to allocenv.evaluate."
        )

    def state_dict(self) -> dict[str, Any]:
        return {"weights": self.weights(), "strategy": dict(vars(self.strategy))}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        self.load_weights(saved["weights"])
        for name, value in saved["strategy"].items():
            setattr(self.strategy, name, value)

    def weights(self) -> Mapping[str, Any]:
        return {name: torch.from_numpy(part) for name, part in self.fitness.unflatten(self.strategy.average).items()}

    def load_weights(self, weights: Mapping[str, Any]) -> None:
        self.strategy.mean = self.fitness.flatten({name: part.numpy() for name, part in weights.items()})
        self.strategy.average = self.strategy.mean

    def close(self) -> None:
        """Do nothing: the agent holds no resources."""


def fitness_of(problem: Any, config: RunConfig) -> FitnessFunction:
    """Return the problem's fitness with the config's settings. Raises ConfigError if it has none or rejects them."""
    settings = config.agent_params.fitness
    make_fitness = spec_of(problem).fitness
    if make_fitness is None:
        raise ConfigError(config.name, "agent", config.agent, f"another agent: {config.problem} has no fitness for it")
    try:
        fitness: FitnessFunction = make_fitness(problem, **settings)
    except (TypeError, ValueError) as error:
        raise ConfigError(
            config.name, "agent_params.fitness", settings, f"settings of the fitness ({error})"
        ) from error
    return fitness
