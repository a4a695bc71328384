"""Solvers of `task` under a time limit that is too short for one episode."""

import numpy as np
import pytest

from allocenv.core.solving.solver import SolverOptions
from allocenv.problems.registry import solvers_of
from allocenv.problems.task.problem import TaskAllocation

pytestmark = pytest.mark.slow


@pytest.mark.wall_clock
def test_patience_beats_greedy_even_without_time_to_tune():
    problem = TaskAllocation(action="entity")
    rng = np.random.default_rng(0)
    instance = problem.sample_instance(rng)
    solvers = solvers_of(problem)

    hurried = solvers["patience"].solver(problem, instance, SolverOptions(1e-9, rng))
    greedy = solvers["greedy"].solver(problem, instance, SolverOptions(np.inf, rng))

    assert hurried.objective < greedy.objective
