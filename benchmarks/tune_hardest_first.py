"""Tune the three constants of the `missions` rule `hardest_first` on a grid, with the linear policy's fitness function.

python -m benchmarks.tune_hardest_first
"""

from itertools import product

import numpy as np

from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.solvers.training import LinearFitness
from allocenv.problems.missions.solvers.weights import hardest_first_weights

SIZE_BONUSES = (0.0, 0.3, 0.6, 1.0, 1.5)
DISTANCE_BONUSES = (0.0, 0.3, 0.6, 1.0)
RISK_BONUSES = (1.0, 2.0, 3.0, 5.0)
N_MISSIONS = 600
N_SHOWN = 5


def main() -> None:
    grid = list(product(SIZE_BONUSES, DISTANCE_BONUSES, RISK_BONUSES))
    population = np.array([hardest_first_weights(*constants).ravel() for constants in grid])
    returns = LinearFitness(Missions(), N_MISSIONS).returns(population, np.random.default_rng(0)).mean(axis=1)

    for index in np.argsort(-returns)[:N_SHOWN]:
        print(f"size, distance and risk bonus {grid[index]}: mean return {returns[index]:.4f}")


if __name__ == "__main__":
    main()
