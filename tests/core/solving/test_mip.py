"""SciPy's branch and bound follows the current clock."""

import subprocess
import sys

import numpy as np
import psutil
import pytest
import scipy.optimize
from scipy.optimize import Bounds, LinearConstraint

from allocenv.core.solving import clock
from allocenv.core.solving.mip import NODES_PER_SECOND, run_milp
from allocenv.utils.processes.workers import Workers

# A knapsack with a capacity of 14. The best choice is all items but the first.
KNAPSACK = {
    "constraints": LinearConstraint(np.array([[5.0, 7.0, 4.0, 3.0]]), -np.inf, 14.0),
    "integrality": np.ones(4),
    "bounds": Bounds(0, 1),
}
COST = -np.array([8.0, 11.0, 6.0, 4.0])


@pytest.fixture
def milp_options(monkeypatch):
    """The options of each call to SciPy's `milp`."""
    calls = []
    milp = scipy.optimize.milp

    def recording_milp(*args, options, **kwargs):
        calls.append(options)
        return milp(*args, **kwargs)

    monkeypatch.setattr(scipy.optimize, "milp", recording_milp)
    return calls


def test_the_optimum_is_found():
    result = run_milp(COST, 10.0, **KNAPSACK)

    assert result.fun == -21.0
    assert result.x.tolist() == [0, 1, 1, 1]


@pytest.mark.wall_clock
def test_under_the_wall_clock_the_limit_is_in_seconds(milp_options):
    run_milp(COST, 2.0, **KNAPSACK)

    assert milp_options == [{"time_limit": 2.0, "mip_rel_gap": 0.0}]


def test_under_the_counted_clock_the_limit_is_in_nodes(milp_options):
    with clock.counted():
        start = clock.now()
        result = run_milp(COST, 2.0, **KNAPSACK)
        elapsed = clock.now() - start

    assert milp_options[0]["node_limit"] == 2.0 * NODES_PER_SECOND
    assert elapsed >= result.mip_node_count / NODES_PER_SECOND


@pytest.mark.slow
def test_a_worker_starts_no_threads_for_highs():
    def count_threads():
        before = psutil.Process().num_threads()
        run_milp(COST, 1.0, **KNAPSACK)
        return psutil.Process().num_threads() - before

    with Workers(count_threads, 1) as worker:  # HiGHS would start some from three cores on; see `.ci/cores`
        assert worker.submit().result() == 0


@pytest.mark.slow
@pytest.mark.posix("signals")
def test_cp_sat_leaves_the_handler_of_ctrl_c_alone():
    code = """
import signal
from ortools.sat.python import cp_model
from allocenv.core.solving.mip import run_cp_sat
signal.signal(signal.SIGINT, signal.SIG_IGN)
run_cp_sat(cp_model.CpSolver(), cp_model.CpModel(), seconds=1)
signal.raise_signal(signal.SIGINT)
"""
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
