"""CP-SAT and SciPy's MILP solver, run under the time limits of our clock."""

import warnings
from functools import cache
from typing import TYPE_CHECKING, Any

from allocenv.core.solving import clock
from allocenv.core.types import Array
from allocenv.utils.processes.workers import is_worker

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import CpModel, CpSolver
    from scipy.optimize import OptimizeResult

MIN_SECONDS = 0.01
MAX_WALL_SECONDS = 3_600.0  # wall-time safeguard under the counted clock, which only limits work

# The costs that the counted clock charges
SECONDS_PER_DETERMINISTIC_UNIT = 2.5  # CP-SAT's own unit of work
NODES_PER_SECOND = 200.0  # the nodes of branch and bound that count as one second
ROOT_SECONDS = 3e-3  # the fixed time of any integer program, besides the time for its variables
ROOT_SECONDS_PER_VARIABLE = 4e-5  # typical; a hard root takes many times longer


def run_cp_sat(solver: "CpSolver", model: "CpModel", seconds: float) -> Any:
    """Solve a model for at most `seconds`, and return CP-SAT's status.

    Under the counted clock, the limit applies to the solver's deterministic time.
    """
    seconds = max(seconds, MIN_SECONDS)
    if clock.is_counted():
        solver.parameters.max_time_in_seconds = MAX_WALL_SECONDS
        solver.parameters.max_deterministic_time = seconds / SECONDS_PER_DETERMINISTIC_UNIT
        solver.parameters.num_workers = 1  # several workers are not deterministic
    else:
        solver.parameters.max_time_in_seconds = seconds

    solver.parameters.catch_sigint_signal = False  # or else any later Ctrl-C would kill the process at once
    with clock.on_interrupt(solver.stop_search):
        status = solver.solve(model)

    clock.charge(SECONDS_PER_DETERMINISTIC_UNIT * float(solver.response_proto.deterministic_time))
    return status


def run_milp(cost: Array, seconds: float, **arguments: Any) -> "OptimizeResult":
    """Run `scipy.optimize.milp` to proven optimality or to the time limit.

    Args:
        cost: the coefficients to minimise, [n].
        seconds: the time limit. Under the counted clock it is converted to a node limit.
        arguments: `constraints`, `integrality` and `bounds`, as in SciPy.
    """
    from scipy.optimize import milp

    seconds = max(seconds, MIN_SECONDS)
    options = {"time_limit": seconds, "mip_rel_gap": 0.0}
    if clock.is_counted():
        options["time_limit"] = MAX_WALL_SECONDS
        options["node_limit"] = max(1, round(NODES_PER_SECOND * seconds))

    limit_highs_threads()
    result = milp(cost, options=options, **arguments)

    root_seconds = ROOT_SECONDS + ROOT_SECONDS_PER_VARIABLE * len(cost)
    clock.charge(root_seconds + (result.mip_node_count or 0) / NODES_PER_SECOND)
    return result


@cache
def limit_highs_threads() -> None:
    """In a worker, keep HiGHS from starting a thread for every other core. Call this before SciPy's solvers.

    HiGHS keeps the threads of its first run, so one trivial run settles it. Any other process may be the user's.
    """
    from scipy.optimize import linprog

    if is_worker():
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "Unrecognized options")  # SciPy passes these options on to the solver
            linprog([1.0], options={"threads": 1})
