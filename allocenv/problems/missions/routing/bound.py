"""An upper bound on the value that any schedule can serve."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import Array
from allocenv.core.solving.mip import run_milp
from allocenv.problems.missions.routing.model import TOLERANCE, Routing

if TYPE_CHECKING:
    from scipy.sparse import csr_array

MILP_SECONDS = 0.2

# Generous allowances for rounding errors, so that the result remains a bound.
DEADLINE_SLACK = 1e3 * TOLERANCE
CAPACITY_FACTOR = 1 + 1e-6


def max_served_value(problem: Routing) -> float:
    """Return an upper bound on the total value of the served tasks.

    For each skill, the served tasks cannot take more time than the entities with that skill have. The result is the
    optimum of this multidimensional knapsack problem, or a bound on it.
    """
    from scipy.optimize import Bounds, LinearConstraint

    min_travel = _min_travel_times(problem)
    earliest_end = np.maximum(problem.shift_start.min() + min_travel, problem.earliest_start) + problem.duration
    is_covered = (problem.need <= problem.ability.sum(axis=0)).all(axis=1)
    is_possible = is_covered & np.isfinite(min_travel) & (earliest_end <= problem.latest_end + DEADLINE_SLACK)

    task_times = problem.duration + np.where(is_possible, min_travel, 0.0)
    usage = (problem.need * task_times[:, None]).T  # [K, T]
    constraints = [LinearConstraint(usage, -np.inf, _skill_capacities(problem) * CAPACITY_FACTOR)]
    if problem.precedences:
        constraints.append(LinearConstraint(_precedence_matrix(problem), -np.inf, 0.0))

    result = run_milp(
        -problem.value,
        MILP_SECONDS,
        constraints=constraints,
        integrality=np.ones(problem.n_tasks),
        bounds=Bounds(0, is_possible.astype(int)),
    )

    possible_value = float(problem.value[is_possible].sum())
    if result.mip_dual_bound is None:
        return possible_value
    return min(-float(result.mip_dual_bound), possible_value)


def _min_travel_times(problem: Routing) -> Array:
    """Return the shortest travel time to each task from any other place, [T]."""
    counts = ~np.eye(len(problem.travel_times), problem.n_tasks, dtype=np.bool_)
    counts[list(problem.breaks)] = False

    min_travel: Array = problem.travel_times[:, : problem.n_tasks].min(axis=0, initial=np.inf, where=counts)
    return min_travel


def _skill_capacities(problem: Routing) -> Array:
    """Return the sum of ability times available time over all entities, for each skill, [K]."""
    min_return = np.nan_to_num(problem.return_times.min(axis=1), posinf=0.0)
    available_time = np.maximum(problem.shift_end - problem.shift_start - min_return, 0.0)

    # Entities without the skill are left out, because their available time may be infinite.
    return np.array([available_time[ability > 0] @ ability[ability > 0] for ability in problem.ability.T])


def _precedence_matrix(problem: Routing) -> "csr_array":
    """Return the rows of `served[second] - served[first] <= 0`."""
    from scipy.sparse import csr_array

    n_rows = len(problem.precedences)
    cells = np.repeat(np.arange(n_rows), 2), np.ravel(problem.precedences)
    return csr_array((np.tile([-1.0, 1.0], n_rows), cells), shape=(n_rows, problem.n_tasks))
