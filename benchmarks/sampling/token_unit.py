"""Measure what it is worth to know the true mean length of the samples in `voting`, and of the rollouts in `budget`.

    python -m benchmarks.sampling.token_unit   # eight minutes

Both problems give their budget in that unit, although the lengths themselves are hidden. Here each method plans once
with the true unit, and once with that of another instance. Both plans are then scored on the true instance.
"""

from collections.abc import Callable
from typing import Any

import numpy as np

from allocenv.core import Array, Instance, Problem
from allocenv.core.reporting.statistics import difference_interval
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import Solver, SolverOptions
from allocenv.evaluation.inputs.baselines import available_baselines
from allocenv.problems.budget.model import copy_row
from allocenv.problems.registry import make_problem
from allocenv.problems.score_scale import scale_methods

N_INSTANCES = {"voting": 1_000, "budget": 100}


def voting_with_unit_of(problem: Any, instance: Any, other: Any) -> Instance:
    return instance._replace(mean_tokens=other.mean_tokens)


def budget_with_unit_of(problem: Any, instance: Any, other: Any) -> Instance:
    state = problem.allocate_state(1)
    problem.reset_row(state, 0, instance)
    state.mean_length[0] = state.beliefs.guessed_length[0] = other.pool.mean_length
    return instance._replace(snapshot=copy_row(state, 0))


WITH_UNIT_OF: dict[str, Callable[[Any, Any, Any], Instance]] = {
    "voting": voting_with_unit_of,
    "budget": budget_with_unit_of,
}


def cost_of(problem: Problem, solver: Solver, shown: Instance, true: Instance) -> float:
    """Return the cost on the true instance of the plan that a solver makes for the one that it is shown."""
    result = replay(problem, true, solver(problem, shown, SolverOptions(np.inf, np.random.default_rng(0))).actions)
    assert not result.refused, result.refused
    return float(result.costs[-1])


def measure(name: str) -> None:
    """Print the score that the best rule and the pretrained agent of a problem lose with another unit."""
    problem = make_problem(name)
    instances = problem.validation_instances(N_INSTANCES[name])
    others = [*instances[1:], instances[0]]
    misled = [WITH_UNIT_OF[name](problem, instance, other) for instance, other in zip(instances, others, strict=True)]

    solvers = available_baselines(problem, instances)
    naive, (rule,) = scale_methods(problem)

    def costs(method: str, shown: list[Instance]) -> Array:
        solver = solvers[method].solver
        return np.array([cost_of(problem, solver, *pair) for pair in zip(shown, instances, strict=True)])

    score_unit = np.mean(costs(naive, instances) - costs(rule, instances))
    for method in (rule, "two_stage"):
        loss = difference_interval((costs(method, misled) - costs(method, instances)) / score_unit)
        print(f"{name}, {method}: another unit costs a score of {loss.mean:.3f} [{loss.low:.3f}, {loss.high:.3f}]")


if __name__ == "__main__":
    for problem_name in WITH_UNIT_OF:
        measure(problem_name)
