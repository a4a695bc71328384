"""Tune the weights of the rule `value_per_token` by CMA-ES, on synthetic pools that no instance set contains.

python -m benchmarks.tune_budget_rule [GENERATIONS]     (two minutes of one core)
"""

import sys

import numpy as np

from allocenv.agents.evolution.strategy import EvolutionStrategy
from allocenv.core import Array
from allocenv.core.batch import Batch
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.solvers.value_per_token import ValuePerToken

GENERATIONS = 60
POPULATION = 16
POOLS_PER_GENERATION = 16
STEP_SIZE = 0.25
MIN_STEP_SIZE = 0.15
PASSES = (1.0, 0.25, 2.0, 0.5, 4.0)  # one budget per generation, so that all its episodes are about equally long


def mean_values(population: Array, problem: Budget, rng: np.random.Generator) -> Array:
    """Return the mean value that each weight vector, [P, n], earns on the same new pools, [P]."""
    instances = [problem.sample_instance(rng) for _ in range(POOLS_PER_GENERATION)]
    batch = Batch(problem, len(population) * len(instances))
    batch.load(instances * len(population))
    state = batch.state

    # A rule whose weights are columns, [B, 1], scores each row with its own.
    weights = np.repeat(population, len(instances), axis=0).T[:, :, None]
    obs = batch.observe()
    scores = ValuePerToken(*weights).score_slots(obs.slots)
    rows = np.arange(batch.n)

    while (state.update < state.n_updates).any():
        slots = scores.argmax(axis=1)
        scores[rows, slots] = -np.inf
        size_scores = ValuePerToken(*weights).score_placements(obs.slots[rows, slots], batch.placement_features(slots))

        updates_before = state.update.copy()
        batch.step(np.stack([slots, size_scores.argmax(axis=1)], axis=1))

        # The scores of prompts change only between updates.
        new_rows = np.flatnonzero(state.update != updates_before)
        for row in new_rows.tolist():
            problem.observe(state, obs, row, row + 1)
        scores[new_rows] = ValuePerToken(*weights[:, new_rows]).score_slots(obs.slots[new_rows])

    return -batch.costs().reshape(len(population), -1).mean(axis=1)


def main(n_generations: int = GENERATIONS) -> None:
    rng = np.random.default_rng(0)
    strategy = EvolutionStrategy(np.array(ValuePerToken()), STEP_SIZE, POPULATION, MIN_STEP_SIZE)

    for generation in range(n_generations):
        problem = Budget(passes=PASSES[generation % len(PASSES)])
        population = strategy.sample(rng)
        strategy.update(population, mean_values(population, problem, rng))

    print(ValuePerToken(*strategy.average.round(2).tolist()))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
