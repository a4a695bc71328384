"""CMA-ES for noisy costs, built on the `cmaes` package.

Sources: Hansen, "The CMA Evolution Strategy: A Tutorial", arXiv 1604.00772; Ros and Hansen, "A Simple Modification in
CMA-ES Achieving Linear Time and Space Complexity", PPSN 2008, for many weights.
"""

from collections.abc import Mapping
from copy import deepcopy
from importlib.metadata import version
from typing import Any

import numpy as np
from cmaes import CMA, SepCMA

from allocenv.core import Array
from allocenv.utils.errors import UserError

MAX_CORRELATED_WEIGHTS = 100  # a larger covariance matrix would take thousands of generations to learn


class EvolutionStrategy:
    """A normal distribution over weight vectors [n] that moves towards those with lower costs.

    Args:
        mean: the initial mean, [n].
        step_size: the initial standard deviation.
        population_size: the number of samples per generation, P.
        min_step_size: a floor for the step size, which noisy costs would otherwise shrink too far.
        averaged_generations: the time constant of `average`.

    Attributes:
        average: a moving average of the means, [n]. With noisy costs it is better than the last mean.
    """

    def __init__(
        self, mean: Array, step_size: float, population_size: int, min_step_size: float, averaged_generations: int
    ) -> None:
        self.population_size = population_size
        self.min_step_size = min_step_size
        self.averaged_generations = averaged_generations
        self.average = np.array(mean, np.float64)

        # `cmaes` needs two dimensions, so a single weight gets a companion without any effect.
        padded_mean = np.resize(self.average, max(len(mean), 2))
        strategy_class = CMA if len(mean) <= MAX_CORRELATED_WEIGHTS else SepCMA
        self._cma = strategy_class(mean=padded_mean, sigma=step_size, population_size=population_size)
        self._population = np.zeros((0, len(padded_mean)))

    @property
    def mean(self) -> Array:
        """The mean of the distribution, [n]."""
        return np.array(self._cma._mean[: len(self.average)])

    @property
    def step_size(self) -> float:
        """The overall scale of the distribution."""
        return float(self._cma._sigma)

    @property
    def generation(self) -> int:
        """The number of updates so far."""
        return int(self._cma.generation)

    def sample(self, rng: np.random.Generator) -> Array:
        """Return a population, [P, n]. It depends only on the distribution and on `rng`."""
        self._cma.reseed_rng(int(rng.integers(2**32)))
        self._population = np.stack([self._cma.ask() for _ in range(self.population_size)])
        return self._population[:, : len(self.average)].copy()

    def update(self, costs: Array) -> None:
        """Adapt the distribution to the costs [P] of the latest population. Only their order matters."""
        self._cma.tell(list(zip(self._population, costs, strict=True)))
        self._cma._sigma = max(self.step_size, self.min_step_size)

        window = min(self.generation, self.averaged_generations)
        self.average = self.average + (self.mean - self.average) / window

    def state_dict(self) -> dict[str, Any]:
        """Return the state between two generations, as arrays and numbers."""
        attributes = {name: value for name, value in vars(self._cma).items() if name != "_rng"}  # `sample` seeds it
        return deepcopy({"average": self.average, "cma": attributes, "version": version("cmaes")})

    def load_state_dict(self, saved: Mapping[str, Any]) -> None:
        """Resume exactly where `state_dict` was taken. Raises UserError if `cmaes` now keeps another state."""
        if saved["cma"].keys() != vars(self._cma).keys() - {"_rng"}:
            advice = "Install that version, or pass the run as --init to a new one"
            raise UserError(f"This run was saved with cmaes {saved['version']}, which keeps another state. {advice}.")

        self.average = np.array(saved["average"])
        vars(self._cma).update(deepcopy(saved["cma"]))
