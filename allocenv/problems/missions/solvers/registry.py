"""The solvers of `missions` by name."""

from collections.abc import Sequence

from allocenv.core import Array
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import Solution, SolverOptions, SolverSpec
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.annealing import anneal
from allocenv.problems.missions.routing.model import Routing
from allocenv.problems.missions.routing.objective import LOST_VALUE, TIME
from allocenv.problems.missions.solvers.linear import LinearPolicy
from allocenv.problems.missions.solvers.sampling import LinearSampler
from allocenv.problems.missions.solvers.weights import (
    earliest_start_weights,
    hardest_first_weights,
    pretrained_weights,
)
from allocenv.problems.missions.state import day_length, time_weight


def solvers_for(problem: Missions) -> dict[str, SolverSpec]:
    """Return the solvers by name. The planner runs the `quick` ones in this order."""
    linear_weights = pretrained_weights()
    return {
        "linear": _one_episode("linear", linear_weights, learned=True),
        "hardest_first": _one_episode("hardest_first", hardest_first_weights()),
        "earliest_start": _one_episode("earliest_start", earliest_start_weights()),
        "linear_sampled": SolverSpec(LinearSampler(linear_weights, "linear_sampled"), "anytime", learned=True),
        "hardest_first_sampled": SolverSpec(LinearSampler(hardest_first_weights(), "hardest_first_sampled"), "none"),
        "annealing": SolverSpec(solve_by_annealing, "external"),
    }


def _one_episode(name: str, weights: Array, learned: bool = False) -> SolverSpec:
    return SolverSpec(PolicySolver(lambda problem, rng: LinearPolicy(weights), name), "quick", learned)


def solve_by_annealing(problem: Missions, instance: MissionInstance, options: SolverOptions) -> Solution:
    """Return the objective that the search of `plan missions` reaches.

    It may form any team, not only the proposed ones, so its schedule cannot be written as actions.
    """
    result = anneal(instance.routing, options.seconds, options.draw_seed(), stop=options.stop)
    return Solution.without_actions(planner_objective(instance.routing, result.objectives), found_by="annealing")


def planner_objective(routing: Routing, objectives: Sequence[float]) -> float:
    """Combine the lexicographic objectives of the search into the objective of the environment."""
    return time_weight(routing) * objectives[TIME] + day_length(routing) * objectives[LOST_VALUE]
