"""Choosing a default objective for a snapshot, and validating the user's objective and goal."""

from collections.abc import Collection

import numpy as np

from allocenv.core.solving.clock import counted
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.units import UNITS, amount_text
from allocenv.problems.vm.instances.sources import FixedSource
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.reward.objective import (
    CompiledObjective,
    Objective,
    compile_objective,
    objective_of,
    term_rows,
)
from allocenv.problems.vm.solvers.greedy import greedy
from allocenv.problems.vm.solvers.packing.drain import drain
from allocenv.problems.vm.solvers.registry import SOLVERS
from allocenv.tools.vm.plan.gpus import fill_obstacle
from allocenv.tools.vm.plan.transfers import MIN_GAIN
from allocenv.tools.vm.search.gpu_models import keep_gpu_models
from allocenv.tools.vm.search.scenarios import prepare_for_objective
from allocenv.utils.errors import UserError, one_line

STANDARD_CHUNK_CORES = 16  # the chunk size of the fragment rate in papers on VM rescheduling
STANDARD_CHUNK = f"cpu:{STANDARD_CHUNK_CORES}"

# The short search that tests whether an objective can be improved. Its time is counted, so that the answer repeats.
MIN_PROBE_SECONDS = 0.05
PROBE_SECONDS_PER_VM = 1e-5
MAX_PROBE_SECONDS = 5.0  # only large clusters reach this limit


def default_objective(cluster: Cluster, max_moves: int) -> str:
    """Choose an objective for the cluster.

    - `pending` if the cluster's scheduler is still trying to place some VMs.
    - `cpu:16` if machines have NUMA nodes with at least 16 cores, unless a short search frees no such chunk but can
      empty a machine.
    - `empty` otherwise, even if no machine can be emptied: smaller chunks do not justify a move.
    """
    if any(entry.retried for entry in cluster.waiting):
        return "pending"
    if cluster.n_cells <= 1 or suggest_chunk(cluster) != STANDARD_CHUNK:
        return "empty"

    for objective in (STANDARD_CHUNK, "empty"):
        if _can_improve(prepare_for_objective(cluster, objective), objective, max_moves):
            return objective
    return STANDARD_CHUNK


def planned_objective(problem: VMRescheduling, given: Collection[str]) -> dict[str, str]:
    """Return the `default_objective` of a problem's snapshots as its parameter, unless the user has given one.

    Raises:
        UserError: the snapshots have different ones, or a chunk of the user's objective fits on no machine.
    """
    assert isinstance(problem.clusters, FixedSource)
    snapshots = problem.clusters.clusters
    if "objective" in given:
        validate_chunks(snapshots[0], problem.objective, problem.compiled_objective, option="objective")
        return {}

    objectives = sorted({default_objective(keep_gpu_models(snapshot), problem.max_moves) for snapshot in snapshots})
    if len(objectives) > 1 or (objectives == ["pending"] and len(snapshots) > 1):
        raise UserError(
            f"{problem.source}: `plan vm` would choose the objective {' or '.join(objectives)} for these snapshots, "
            "but they need a common one other than pending. Choose it, as in --set objective=empty, and pass the same "
            "to `plan vm --objective`."
        )
    return {"objective": objectives[0]}


def suggest_chunk(cluster: Cluster) -> str | None:
    """Return a chunk of cores that suits the cluster, as an objective; None if there is none.

    That is the standard chunk if machines have several NUMA nodes and one can hold it, otherwise the largest VM.
    """
    if "cpu" not in cluster.cell_resources:
        return None

    column = cluster.cell_resources.index("cpu")
    n_cell_rows = cluster.n_cells * len(cluster.cell_resources)
    cell_capacities = cluster.capacity[column : n_cell_rows : cluster.n_cells or 1]
    largest_cell = int(cell_capacities[:, cluster.active].max(initial=0))
    if cluster.n_cells > 1 and largest_cell >= STANDARD_CHUNK_CORES * UNITS["cpu"]:
        return STANDARD_CHUNK

    demands = cluster.shape_demand[cluster.shape_of, column]
    fitting_demands = demands[(demands > 0) & (demands <= largest_cell)]
    return f"cpu:{int(fitting_demands.max()) / UNITS['cpu']:g}" if len(fitting_demands) else None


def validate_chunks(
    cluster: Cluster, objective: str, compiled_objective: CompiledObjective, option: str = "--objective"
) -> None:
    """Raise UserError if a chunk of the objective fits on no machine, even without VMs."""
    for i, term in enumerate(Objective.parse(objective).terms):
        capacities = cluster.capacity[term_rows(compiled_objective, i)]
        largest = int(capacities[:, cluster.active].max(initial=0))
        if largest < compiled_objective.term_chunk[i]:
            raise UserError(
                f"{option}: expected a chunk that fits on a machine, got {term.resource}:{term.chunk:g}; "
                f"the largest has {amount_text(term.resource, largest)}. Try {suggest_chunk(cluster)} or empty."
            )


def validate_fill(snapshot: Cluster, weights: CompiledObjective) -> None:
    """Raise UserError if the objective includes `fill`, and that has no meaning for the cluster."""
    if weights.fill_weight and (obstacle := fill_obstacle(snapshot)):
        raise UserError(f"--objective fill does not apply to this cluster: {obstacle}.")


def goal_value(cluster: Cluster, objective: str, goal: float) -> float:
    """Return the objective value to reach.

    For `empty`, `goal` is a fraction (below 1) or number of machines to empty. For `balance`, it is a standard
    deviation, as in the report, whereas the objective is a variance.

    Raises:
        UserError: a goal for `pending` or a sum with `balance`, a standard deviation out of range, or no machine to
            empty.
    """
    if objective == "pending":
        raise UserError("--goal: expected an --objective with a value to reach, such as empty, not pending.")
    if objective == "balance":
        if not 0 <= goal < 1:
            raise UserError(f"--goal: expected a standard deviation such as 0.05, which means 5%, got {goal:g}.")
        return goal**2
    if Objective.parse(objective).balance:
        raise UserError(
            f"--goal: for balance, a goal is a standard deviation, which the sum {one_line(objective)} is not. "
            "Use --objective balance alone, or leave out the goal."
        )
    if objective != "empty" or not np.isfinite(goal):
        return goal
    if goal <= 0:
        raise UserError(f"--goal: expected a fraction of the machines to empty such as 0.3, or a number, got {goal:g}.")

    n_held = np.bincount(cluster.bin_of, minlength=cluster.n_pms)[cluster.active]
    n_to_empty = np.ceil(goal * cluster.n_pms - MIN_GAIN) if goal < 1 else np.ceil(goal)

    # The objective is the negated fraction of empty machines. A half-machine margin absorbs rounding errors.
    n_empty = (n_held == 0).sum() + n_to_empty - 0.5
    return float(-n_empty / max(len(n_held), 1))


def _can_improve(cluster: Cluster, objective: str, max_moves: int) -> bool:
    """Return whether a heuristic, or else a short search, finds any gain."""
    if not cluster.can_move.any():
        return False

    compiled_objective = compile_objective(Objective.parse(objective), cluster)
    probe_objective = compiled_objective._replace(goal=objective_of(cluster, compiled_objective) - MIN_GAIN)
    if compiled_objective.empty_weight:
        moves = drain(cluster, probe_objective, max_moves, MAX_PROBE_SECONDS)
    else:
        moves = greedy(cluster, probe_objective, max_moves=1).moves
    if len(moves):
        return True

    problem = VMRescheduling.on(cluster, objective=objective, max_moves=min(max_moves, cluster.n_vms))
    seconds = float(np.clip(PROBE_SECONDS_PER_VM * cluster.n_vms, MIN_PROBE_SECONDS, MAX_PROBE_SECONDS))
    with counted():
        solution = SOLVERS["ruin_recreate"].solver(problem, cluster, SolverOptions(seconds, np.random.default_rng(0)))
    return solution.objective < probe_objective.goal
