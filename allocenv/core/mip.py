"""CP-SAT and SciPy's MILP solver, run under the time limits of our clock."""

from typing import TYPE_CHECKING, Any

from allocenv.core.clock import SECONDS_PER_CHECK, is_counted, on_interrupt, perf_counter
from allocenv.core.types import Array
from allocenv.utils.c_stdout import silence_c_stdout

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import CpModel, CpSolver
    from scipy.optimize import OptimizeResult

MIN_SECONDS = 0.01
MAX_WALL_SECONDS = 3_600.0  # wall-time safeguard under the counted clock, which only limits work
NODES_PER_SECOND = 200.0  # branch-and-bound speed on the counted clock


def run_cp_sat(solver: "CpSolver", model: "CpModel", seconds: float) -> Any:
    """Solve a model for at most `seconds`, and return CP-SAT's status.

    Under the counted clock, the limit applies to the solver's deterministic time.
    """
    seconds = max(seconds, MIN_SECONDS)
    if is_counted():
        solver.parameters.max_time_in_seconds = MAX_WALL_SECONDS
        solver.parameters.max_deterministic_time = seconds
        solver.parameters.num_workers = 1  # several workers are not deterministic
    else:
        solver.parameters.max_time_in_seconds = seconds

    with on_interrupt(solver.stop_search):
        status = solver.solve(model)

    perf_counter(float(solver.response_proto.deterministic_time))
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
    if is_counted():
        options["time_limit"] = MAX_WALL_SECONDS
        options["node_limit"] = max(1, round(NODES_PER_SECOND * seconds))

    with silence_c_stdout():  # HiGHS prints output that no option disables
        result = milp(cost, options=options, **arguments)

    perf_counter((result.mip_node_count or 0) / NODES_PER_SECOND + SECONDS_PER_CHECK)
    return result
