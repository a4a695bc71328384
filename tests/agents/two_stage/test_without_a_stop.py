"""A user's problem whose episodes have to be finished, and whose objective rises on the way."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import pytest

from allocenv import Problem, Sizes
from allocenv.agents.two_stage import TwoStageSolver
from allocenv.core.solving.replay import replay
from allocenv.core.solving.solver import SolverOptions

JOBS = np.array([1.0, 4.0, 3.0, 2.0])
OPTIMAL_MAKESPAN = 5


class State(NamedTuple):
    jobs: np.ndarray
    loads: np.ndarray
    steps: np.ndarray


@dataclass(frozen=True)
class Makespan(Problem):
    """Four jobs on two machines."""

    max_steps = 4
    sizes = Sizes(4, 2, 1, slot_features=1, bin_features=1, context=0)

    def sample_instance(self, rng):
        return JOBS

    def allocate_state(self, n_rows):
        return State(np.zeros((n_rows, 4)), np.zeros((n_rows, 2)), np.zeros(n_rows, int))

    def reset_row(self, state, row, instance):
        state.jobs[row] = instance
        state.loads[row] = 0
        state.steps[row] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        out[lo:hi] = state.jobs[range(lo, hi), slots[lo:hi], None] > 0

    def act(self, state, row, slot, placement):
        state.loads[row, placement] += state.jobs[row, slot]
        state.jobs[row, slot] = 0

    def is_over(self, state, row):
        return not state.jobs[row].any()

    def cost(self, state, row):
        return float(state.loads[row].max())

    def observe(self, state, out, lo, hi):
        out.slots[..., 0] = state.jobs
        out.slot_mask[:] = state.jobs > 0
        out.bins[..., 0] = state.loads


@pytest.mark.parametrize("seconds", [1e-6, 0.1])
def test_a_plan_finishes_the_episode(network_for, seconds):
    solver = TwoStageSolver(network_for(Makespan()).for_decoding())

    solution = solver(Makespan(), JOBS, SolverOptions(seconds, np.random.default_rng(0)))

    replayed = replay(Makespan(), JOBS, solution.actions)
    assert not replayed.refused
    assert solution.objective == replayed.costs[-1] >= OPTIMAL_MAKESPAN


def test_an_interrupted_plan_has_an_infinite_objective(network_for):
    solver = TwoStageSolver(network_for(Makespan()).for_decoding())

    solution = solver(Makespan(), JOBS, SolverOptions(1.0, np.random.default_rng(0), stop=lambda: True))

    assert solution.objective == np.inf
