"""The solvers of `missions` by name."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.core.solving import clock
from allocenv.core.solving.graph_rule import read_graph_rule
from allocenv.core.solving.rollout import policy_spec
from allocenv.core.solving.solver import Solution, SolverOptions, SolverSpec
from allocenv.problems.missions.instance import MissionInstance
from allocenv.problems.missions.instances.generators import PRESETS
from allocenv.problems.missions.loading import day_length, time_weight
from allocenv.problems.missions.problem import Missions
from allocenv.problems.missions.routing.annealing import anneal
from allocenv.problems.missions.routing.model import Routing
from allocenv.problems.missions.routing.objective import LOST_VALUE, TIME
from allocenv.problems.missions.solvers.first_schedule import best_rule_schedule
from allocenv.problems.missions.solvers.priority import CRITICAL_PATH, EARLIEST_START, HARDEST_FIRST

#: The weights of `linear`, by the preset on which they were tuned.
LINEAR_WEIGHTS = {preset: Path(__file__).with_name(f"{preset}.safetensors") for preset in PRESETS if preset != "mixed"}
LITTLE_TRAVEL = 0.7  # in units of time; the robots' mean journey is about 1


#: For `allocenv list`.
DESCRIPTIONS = {
    "earliest_start": "always serves the task that can start first",
    "critical_path": "of those, prefers the longest chain of work (LST in Kolisch, EJOR 1996)",
    "hardest_first": "prefers large teams, long journeys and tight deadlines, with tuned weights",
    "linear": "ranks the offers by a tuned weighted sum of the graph's features",
    "annealing": "a search by simulated annealing, which may form any team",
}


def solvers_for(problem: Missions) -> dict[str, SolverSpec]:
    """Return the solvers by name. The planner runs the `quick` ones in this order."""
    return {
        "linear": policy_spec(linear, "linear", learned=True),
        "hardest_first": policy_spec(HARDEST_FIRST, "hardest_first"),
        "critical_path": policy_spec(CRITICAL_PATH, "critical_path"),
        "earliest_start": policy_spec(EARLIEST_START, "earliest_start"),
        "annealing": SolverSpec(solve_by_annealing, "external"),
    }


def linear(batch: Batch[Missions]) -> IntArray:
    """Return the actions [B, 2] of the `GraphRule` that was tuned on the preset most like each row's mission."""
    mission = batch.state.mission
    has_chains = (mission.tail > mission.duration).any(axis=1)
    has_one_site = ~mission.travel[:, 0].any(axis=1)
    has_near_deadline = mission.is_at_risk.any(axis=1)
    travels_little = mission.mean_travel < LITTLE_TRAVEL * mission.time_unit
    conditions = {
        "technicians": mission.is_working_day,
        "plain_projects": has_one_site & ~has_near_deadline,
        "projects": (has_chains & travels_little) | has_near_deadline,
        "heteromrta": mission.n_skills > 1,
    }
    presets = np.select(list(conditions.values()), list(conditions), "dcmrta")

    actions = np.zeros((batch.n, 2), np.int32)
    for preset in set(presets):
        rows = presets == preset
        actions[rows] = read_graph_rule(LINEAR_WEIGHTS[preset])(batch)[rows]
    return actions


def solve_by_annealing(problem: Missions, instance: MissionInstance, options: SolverOptions) -> Solution:
    """Return the objective that the search of `plan missions` reaches.

    It may form any team, not only the offered ones, so its schedule cannot be written as actions.
    """
    deadline = clock.now() + options.seconds
    start = best_rule_schedule(instance.routing, options.seconds)
    result = anneal(instance.routing, deadline - clock.now(), options.draw_seed(), stop=options.stop, starts=[start])
    return Solution.without_actions(planner_objective(instance.routing, result.objectives), found_by="annealing")


def planner_objective(routing: Routing, objectives: Sequence[float]) -> float:
    """Combine the lexicographic objectives of the search into the objective of the environment."""
    return time_weight(routing) * objectives[TIME] + day_length(routing) * objectives[LOST_VALUE]
