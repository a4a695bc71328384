"""Tune the weights of the `task` rule `linear_cma` by CMA-ES, on missions that no instance set contains.

    python -m benchmarks.tune_linear_cma FILE [--preset NAME] [--generations N] [--seed N]

It continues from the pretrained weights on their preset, and starts from the patience rule on any other.
FILE can replace allocenv/problems/task/solvers/linear/weights.safetensors.
"""

import argparse
from dataclasses import replace
from pathlib import Path

import numpy as np
from safetensors.numpy import save

from allocenv.core import Array
from allocenv.problems.task.instances.generators import limit_needs
from allocenv.problems.task.mission import Mission
from allocenv.problems.task.problem import TaskAllocation
from allocenv.problems.task.solvers.linear.policy import play_population
from allocenv.problems.task.solvers.linear.weights import (
    PRETRAINED_PRESET,
    patience_weights,
    pretrained_weights,
    to_tensors,
)
from allocenv.utils.io import write_atomically
from benchmarks.evolution_strategy import EvolutionStrategy

GENERATIONS = 154
POPULATION = 16
STEP_SIZE = 0.08
MIN_STEP_SIZE = 0.03

N_USUAL_MISSIONS = 22  # per generation
N_VARIED_MISSIONS = 10  # these teach the policy to use the features of pressure and load
N_VALIDATION_MISSIONS = 32

# Varied missions sample these quantities log-uniformly.
FLEET_FACTOR_RANGE = (0.33, 2.0)
SLOT_FACTOR_RANGE = (0.6, 2.4)
TASKS_PER_SLOT_RANGE = (1.2, 24.0)
NEED_FACTOR_RANGE = (0.4, 4.0)

MIN_RETURN_UNIT = 0.05  # as a fraction of the value of all tasks, so that hard missions do not dominate the fitness


def tune(problem: TaskAllocation, start: Array, n_generations: int, seed: int) -> Array:
    """Return the weights [N_WEIGHTS] that CMA-ES reaches. Each generation plays new missions."""
    strategy = EvolutionStrategy(start, STEP_SIZE, POPULATION, MIN_STEP_SIZE)

    for generation in range(n_generations):
        rng = np.random.default_rng([seed, generation])
        population = strategy.sample(rng)
        missions = [problem.sample_instance(rng) for _ in range(N_USUAL_MISSIONS)]
        missions += [sample_varied_mission(problem, rng) for _ in range(N_VARIED_MISSIONS)]

        net_values = play_population(problem, missions, np.vstack([strategy.mean, population]))
        min_units = MIN_RETURN_UNIT * np.array([mission.value.sum() for mission in missions])
        relative_values = net_values[1:] / np.maximum(net_values[0], min_units)
        strategy.update(population, relative_values.mean(axis=1))

    return strategy.average


def sample_varied_mission(problem: TaskAllocation, rng: np.random.Generator) -> Mission:
    """Return a mission from the problem's preset, with randomised sizes and load."""
    fleet_factor = _log_uniform(rng, FLEET_FACTOR_RANGE)
    slot_factor = _log_uniform(rng, SLOT_FACTOR_RANGE)
    tasks_per_slot = _log_uniform(rng, TASKS_PER_SLOT_RANGE)
    need_factor = _log_uniform(rng, NEED_FACTOR_RANGE)

    n_entities = max(round(fleet_factor * problem.shape.entities), 1)
    n_slots = max(round(slot_factor * problem.shape.slots), 1)
    n_tasks = max(round(tasks_per_slot * n_slots), 1)
    resized = replace(problem, n_entities=n_entities, n_slots=n_slots, n_tasks=n_tasks)
    mission = resized.sample_instance(rng)

    need = limit_needs(np.rint(mission.need * need_factor), mission.ability).astype(np.int32)
    value = mission.value * need.sum(axis=1) / mission.need.sum(axis=1)
    return replace(mission, need=need, value=value)


def _log_uniform(rng: np.random.Generator, bounds: tuple[float, float]) -> float:
    log_low, log_high = np.log(bounds)
    return float(np.exp(rng.uniform(log_low, log_high)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("file", type=Path)
    parser.add_argument("--preset", default=PRETRAINED_PRESET)
    parser.add_argument("--generations", type=int, default=GENERATIONS)
    parser.add_argument("--seed", type=int, default=0)
    args = parser.parse_args()

    problem = TaskAllocation(args.preset, action="entity")
    start = pretrained_weights() if args.preset == PRETRAINED_PRESET else patience_weights()
    weights = tune(problem, start, args.generations, args.seed)
    write_atomically(args.file, save(to_tensors(weights)))

    missions = problem.validation_instances(N_VALIDATION_MISSIONS)
    before, after = play_population(problem, missions, np.stack([start, weights])).mean(axis=1)
    print(f"Net value on the validation missions: {before:.2f} before, {after:.2f} after. Written: {args.file}")


if __name__ == "__main__":
    main()
