"""CMA-ES for noisy returns, built on the `cmaes` package.

Source: Hansen, "The CMA Evolution Strategy: A Tutorial", arXiv 1604.00772.
"""

import numpy as np
from cmaes import CMA

from allocenv.core import Array

AVERAGING_GENERATIONS = 25  # the time constant of `EvolutionStrategy.average`


class EvolutionStrategy:
    """A normal distribution over weight vectors [n] that moves towards those with higher returns.

    Args:
        mean: the initial mean, [n].
        step_size: the initial standard deviation.
        population_size: the number of samples per generation, P.
        min_step_size: a floor for the step size, which noisy returns would otherwise shrink too far.

    Attributes:
        average: a moving average of the means, [n]. With noisy returns it is better than the last mean.
    """

    def __init__(self, mean: Array, step_size: float, population_size: int, min_step_size: float) -> None:
        self.population_size = population_size
        self.min_step_size = min_step_size
        self.average = np.array(mean, np.float64)
        self._cma = CMA(mean=self.average.copy(), sigma=step_size, population_size=population_size)

    @property
    def mean(self) -> Array:
        """The mean of the distribution, [n]."""
        return np.array(self._cma.mean)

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
        return np.stack([self._cma.ask() for _ in range(self.population_size)])

    def update(self, population: Array, returns: Array) -> None:
        """Adapt the distribution to a population, [P, n], and its returns, [P]."""
        costs = -returns  # `cmaes` minimises
        self._cma.tell(list(zip(population, costs, strict=True)))
        self._cma._sigma = max(self.step_size, self.min_step_size)

        window = min(self.generation, AVERAGING_GENERATIONS)
        self.average = self.average + (self.mean - self.average) / window
