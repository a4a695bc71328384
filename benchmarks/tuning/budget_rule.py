"""Tune `value_per_token`, `mopps` or `greso` by CMA-ES, on synthetic pools that no instance set contains.

    python -m benchmarks.tuning.budget_rule [RULE] [--generations N]     (two to four minutes of one core)

All three get the same number of episodes.
"""

import argparse
from functools import partial

import numpy as np
from scipy.special import expit, logit

from allocenv.agents.cma_es.strategy import EvolutionStrategy
from allocenv.core import Array
from allocenv.core.batch import Batch
from allocenv.problems.budget.problem import Budget
from allocenv.problems.budget.reward import GRPO_GROUP, MIN_GROUP
from allocenv.problems.budget.solvers.greso import Greso, GresoParams
from allocenv.problems.budget.solvers.mopps import Mopps, MoppsParams
from allocenv.problems.budget.solvers.planned import PlannedPolicy
from allocenv.problems.budget.solvers.registry import RULE_NAME
from allocenv.problems.budget.solvers.selector import SelectedGroups
from allocenv.problems.budget.solvers.value_per_token import ValuePerToken

GENERATIONS = 60
POPULATION = 16
POOLS_PER_GENERATION = 16
STEP_SIZE = 0.25
MIN_STEP_SIZE = 0.15
AVERAGED_GENERATIONS = 25
PASSES = (1.0, 0.25, 2.0, 0.5, 4.0)  # one budget per generation, so that all its episodes are about equally long

# The search for a published method's constants starts at its authors' values, except for the group size.
FIRST_GROUP_SIZE = 4
LOG_SCALE = 3.0  # turns a coordinate of the search into the change of a constant's logarithm or logit


def mopps_params(point: Array) -> MoppsParams:
    """Return the constants at a point of the search, [5]."""
    published = np.array(MoppsParams())
    priors = published[1:3] * np.exp(LOG_SCALE * point[1:3])
    return MoppsParams(_group_size(point[0]), *priors.tolist(), *_shifted_shares(published[3:], point[3:]))


def greso_params(point: Array) -> GresoParams:
    """Return the constants at a point of the search, [6]."""
    published = np.array(GresoParams())
    return GresoParams(_group_size(point[0]), *_shifted_shares(published[1:], point[1:]))


def _group_size(coordinate: float) -> int:
    return round(np.clip(FIRST_GROUP_SIZE * np.exp(coordinate), MIN_GROUP, GRPO_GROUP))


def _shifted_shares(shares: Array, coordinates: Array) -> list[float]:
    return expit(logit(shares) + LOG_SCALE * coordinates).tolist()


#: The first point of each rule's search, and the function that gives the constants at a point
SEARCHES = {
    RULE_NAME: (np.array(ValuePerToken()), lambda point: ValuePerToken(*point.round(2).tolist())),
    "mopps": (np.zeros(len(MoppsParams())), mopps_params),
    "greso": (np.zeros(len(GresoParams())), greso_params),
}
SELECTORS = {"mopps": Mopps, "greso": Greso}


def mean_values(rule: str, population: Array, problem: Budget, rng: np.random.Generator) -> Array:
    """Return the mean value that each point of the search, [P, n], earns on the same new pools, [P]."""
    instances = [problem.sample_instance(rng) for _ in range(POOLS_PER_GENERATION)]
    batch = Batch(problem, len(population) * len(instances))
    batch.load(instances * len(population))

    points = np.repeat(population, len(instances), axis=0)
    if rule in SELECTORS:
        _play_selectors(rule, points, batch, rng)
    else:
        _play_value_per_token(points, batch)
    return -batch.costs().reshape(len(population), -1).mean(axis=1)


def _play_selectors(rule: str, points: Array, batch: Batch[Budget], rng: np.random.Generator) -> None:
    _, params_at = SEARCHES[rule]
    planners = [SelectedGroups(partial(SELECTORS[rule], params_at(point)), rng) for point in points]
    policy = PlannedPolicy(lambda problem, state, row: planners[row](problem, state, row))

    while (batch.state.update < batch.state.n_updates).any():
        batch.step(policy(batch))


def _play_value_per_token(points: Array, batch: Batch[Budget]) -> None:
    state = batch.state

    # A rule whose weights are columns, [B, 1], scores each row with its own.
    weights = points.T[:, :, None]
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
            batch.problem.observe(state, obs, row, row + 1)
        scores[new_rows] = ValuePerToken(*weights[:, new_rows]).score_slots(obs.slots[new_rows])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rule", nargs="?", choices=SEARCHES, default=RULE_NAME)
    parser.add_argument("--generations", type=int, default=GENERATIONS)
    args = parser.parse_args()

    rng = np.random.default_rng(0)
    first_point, params_at = SEARCHES[args.rule]
    strategy = EvolutionStrategy(first_point, STEP_SIZE, POPULATION, MIN_STEP_SIZE, AVERAGED_GENERATIONS)

    for generation in range(args.generations):
        problem = Budget(passes=PASSES[generation % len(PASSES)])
        population = strategy.sample(rng)
        strategy.update(-mean_values(args.rule, population, problem, rng))

    print(params_at(strategy.average))


if __name__ == "__main__":
    main()
