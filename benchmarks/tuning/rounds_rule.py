"""Tune the four constants of `tuned_retry` by CMA-ES, on runs of `budget/rounds` that no instance set contains.

    python -m benchmarks.tuning.rounds_rule     (about three minutes of one core)

The search plays over a hundred times as many decisions as the agent's training.
"""

from collections.abc import Sequence

import numpy as np

from allocenv.agents.cma_es.strategy import EvolutionStrategy
from allocenv.core import Array
from allocenv.core.solving.rollout import rollout
from allocenv.problems.budget.rounds.instances import Instance
from allocenv.problems.budget.rounds.problem import RolloutRounds
from allocenv.problems.budget.rounds.solvers import RetryConstants

FIRST_CONSTANTS = RetryConstants(pass_bias=-1.0, right_weight=0.5, wrong_weight=0.5, closing_level=-0.2)
GENERATIONS = 40
POPULATION = 12
RUNS_PER_GENERATION = 32
STEP_SIZE = 0.5
MIN_STEP_SIZE = 0.15
AVERAGED_GENERATIONS = 15


def mean_cost(point: Array, problem: RolloutRounds, instances: Sequence[Instance]) -> float:
    """Return the mean cost of the rule with these constants, [4]."""
    episodes = rollout(problem, instances, RetryConstants(*point).as_rule())
    return float(np.mean([episode.cost for episode in episodes]))


def main() -> None:
    rng = np.random.default_rng(0)
    problem = RolloutRounds(reserve=0.0)
    strategy = EvolutionStrategy(np.array(FIRST_CONSTANTS), STEP_SIZE, POPULATION, MIN_STEP_SIZE, AVERAGED_GENERATIONS)

    for _ in range(GENERATIONS):
        instances = [problem.sample_instance(rng) for _ in range(RUNS_PER_GENERATION)]
        strategy.update(np.array([mean_cost(point, problem, instances) for point in strategy.sample(rng)]))

    print(RetryConstants(*strategy.average.round(2).tolist()))


if __name__ == "__main__":
    main()
