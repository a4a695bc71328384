"""The planner's search. `reward/test_fill.py` and `reward/test_balance.py` compare it with brute force."""

import numpy as np

from allocenv.core.solving import clock
from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.vm.cluster.builder import build_cluster
from allocenv.problems.vm.cluster.cluster import PM, VM
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.registry import SOLVERS
from allocenv.problems.vm.solvers.ruin_recreate import ruin_and_recreate
from allocenv.tools.vm.search.goals import default_objective
from tests.support.vm_examples import CORE, compiled_objective_of


def test_a_needless_detour_of_the_start_is_removed():
    """Greedy finds nothing, because a machine is empty only after two moves."""
    pms = [PM(name, ({"cpu": 8 * CORE},)) for name in "abc"]
    vms = [VM(f"{pm}{index}", pm, (0,), {"cpu": CORE}) for pm in "abc" for index in range(2)]
    cluster = build_cluster("x", pms, vms)
    start = np.array([(0, 1, 0), (1, 2, 0), (2, 2, 0), (3, 2, 0), (0, 2, 0)])

    with clock.counted():
        moves = ruin_and_recreate(
            cluster, compiled_objective_of(cluster, "empty"), 5, 1.0, np.random.default_rng(0), start, stop=lambda: True
        )

    assert moves.tolist() == start[1:].tolist()


def test_a_long_round_ends_at_the_time_limit():
    problem = VMRescheduling(n_pms=300, max_moves=1_000)
    (cluster,) = problem.validation_instances(1)

    with clock.counted():
        SOLVERS["ruin_recreate"].solver(problem, cluster, SolverOptions(0.02, np.random.default_rng(0)))
        assert clock.tick() < 0.05


def test_the_default_objective_is_chunks_if_only_several_moves_free_one():
    """Each NUMA node has 12 free cores and four VMs of 2 cores that may move. Machine c could be emptied."""
    pms = [PM(name, ({"cpu": 24 * CORE},) * 2) for name in "abc"]
    places = [(pm, cell) for pm in "ab" for cell in range(2)]
    vms = [
        VM(f"{pm}{cell}-{i}", pm, (cell,), {"cpu": 2 * CORE}, movable=i < 4) for pm, cell in places for i in range(6)
    ]
    vms += [VM("c0", "c", (0,), {"cpu": CORE})]

    assert default_objective(build_cluster("x", pms, vms), max_moves=4) == "cpu:16"
