"""Compare the counted clock with measured CPU time, for sampling and for each search.

    python -m benchmarks.speed.clock [CASE...]

It prints the measured seconds per counted second, which should be near 1. A busy neighbour on the same core slows all
work by up to a half. So each run is paired with a short run of one fixed search, and divided by that search's ratio.
"""

import sys
import time
from typing import Any, NamedTuple

import numpy as np

import allocenv
from allocenv.core import Instance, Problem
from allocenv.core.solving import clock
from allocenv.core.solving.solver import Solver, SolverOptions
from allocenv.evaluation.inputs.baselines import available_baselines

SECONDS = 0.4
SHORT_SECONDS = 0.03  # for loading kernels, and for the yardstick
N_INSTANCES = 4


class Case(NamedTuple):
    """A kind of instance, and the methods to measure on it."""

    problem: str
    params: dict[str, Any]
    methods: tuple[str, ...]


_FOR_CHUNKS = ("two_stage_beam", "vmr2l_sampled", "ruin_recreate", "annealing", "planner")
_FOR_MISSIONS = ("two_stage_beam", "two_stage_sampled", "annealing")

CASES = {
    "varied": Case("vm", {"source": "varied", "n_pms": 40, "max_moves": 10}, (*_FOR_CHUNKS, "exact")),
    "calibrated": Case("vm", {"n_pms": 280}, (*_FOR_CHUNKS, "exact")),
    "pods": Case("vm", {"source": "pods", "objective": "cpu:4"}, _FOR_CHUNKS),
    "gpus": Case("vm", {"source": "gridlocked", "objective": "gpu:1", "max_moves": 40}, _FOR_CHUNKS),
    "fill": Case("vm", {"source": "gridlocked", "objective": "fill"}, ("vmr2l_sampled", "ruin_recreate")),
    "empty": Case("vm", {"objective": "empty"}, ("emptying",)),
    "pending": Case("vm", {"objective": "pending", "n_pms": 30}, ("room", "exact")),
    "dcmrta": Case("missions", {"preset": "dcmrta"}, _FOR_MISSIONS),
    "heteromrta": Case("missions", {"preset": "heteromrta"}, _FOR_MISSIONS),
    "technicians": Case("missions", {"preset": "technicians"}, _FOR_MISSIONS),
}
YARDSTICK = Case("missions", {"preset": "heteromrta"}, ("annealing",))


class Run(NamedTuple):
    """A solver on one instance."""

    solver: Solver
    problem: Problem
    instance: Instance

    def times(self, seconds: float) -> tuple[float, float]:
        """Return the measured and the counted seconds that the run takes with this limit."""
        options = SolverOptions(seconds, np.random.default_rng(0))
        with clock.counted():
            start_time = time.process_time()
            self.solver(self.problem, self.instance, options)
            return time.process_time() - start_time, clock.now()


def runs_of(case: Case, method: str) -> list[Run]:
    """Return the method's runs on the first validation instances, with its kernels and libraries loaded."""
    problem = allocenv.make_problem(case.problem, **case.params)
    instances = problem.validation_instances(N_INSTANCES)
    problem = problem.for_instances(instances)
    solver = available_baselines(problem, instances)[method].solver

    runs = [Run(solver, problem, instance) for instance in instances]
    runs[0].times(SECONDS)
    return runs


def ratio_of(runs: list[Run], yardstick: Run) -> float:
    """Return the measured seconds per counted second, relative to those of the yardstick."""
    total_measured = 0.0
    total_counted = 0.0
    for run in runs:
        measured, counted_seconds = run.times(SECONDS)
        yardstick_measured, yardstick_counted = yardstick.times(SHORT_SECONDS)
        total_measured += measured * yardstick_counted / yardstick_measured
        total_counted += counted_seconds
    return total_measured / total_counted


def main() -> None:
    yardstick = runs_of(YARDSTICK, *YARDSTICK.methods)[0]
    measured, counted_seconds = yardstick.times(SECONDS)
    print(f"The yardstick takes {measured / counted_seconds:.2f} s per counted second. Relative to it:")

    for name in sys.argv[1:] or CASES:
        case = CASES[name]
        ratios = [f"{method} {ratio_of(runs_of(case, method), yardstick):.2f}" for method in case.methods]
        print(f"{name}: {', '.join(ratios)}", flush=True)


if __name__ == "__main__":
    main()
