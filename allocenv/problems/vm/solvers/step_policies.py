"""The heuristics of VM rescheduling, one migration at a time.

They compute a whole plan, from which some drop the last moves if those do not pay off. So a policy follows that plan.
"""

import math
from dataclasses import replace
from functools import partial

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.core.solving.clock import counted
from allocenv.core.solving.rollout import MakePolicy
from allocenv.core.solving.solver import Solver, SolverOptions
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.problem import VMRescheduling
from allocenv.problems.vm.solvers.actions import actions_of, moves_of
from allocenv.problems.vm.solvers.registry import solvers_for

HEURISTICS = (
    *("greedy", "best_fit", "fewest_first", "shortest_drain"),
    *("look_ahead", "linear", "filter_score", "ejection"),
)


class PlanFollower:
    """A policy for one episode in a batch of one row. It plans again if another policy has left its plan."""

    def __init__(self, solver: Solver, problem: VMRescheduling, rng: np.random.Generator) -> None:
        self._solver = solver
        self._problem = problem
        self._rng = rng
        self._start: Cluster | None = None  # of the plan
        self._steps_at_start = 0
        self._moves: IntArray = np.zeros((0, 3), np.int32)

    def __call__(self, batch: Batch[VMRescheduling]) -> IntArray:
        """Return the plan's next action, [1, 2], which stops once the plan has ended."""
        cluster = self._problem.snapshot(batch.instances[0], batch.state, 0)
        steps_left = int(batch.state.model.steps_left[0])
        if not self._is_on_plan(cluster, steps_left):
            self._plan(cluster, steps_left)

        next_move = self._moves[self._steps_at_start - steps_left :][:1]
        return actions_of(self._problem, next_move) if len(next_move) else np.array([self._problem.noop_action])

    def _is_on_plan(self, cluster: Cluster, steps_left: int) -> bool:
        n_made = self._steps_at_start - steps_left
        if self._start is None or not 0 <= n_made <= len(self._moves):
            return False

        expected = self._start.after_moves(self._moves[:n_made].tolist())
        same_machines = np.array_equal(expected.bin_of, cluster.bin_of)
        return same_machines and np.array_equal(expected.variant_of, cluster.variant_of)

    def _plan(self, cluster: Cluster, steps_left: int) -> None:
        problem = replace(self._problem.for_instances([cluster]), max_moves=max(steps_left, 1))
        with counted():
            solution = self._solver(problem, cluster, SolverOptions(math.inf, self._rng))

        self._start, self._steps_at_start = cluster, steps_left
        self._moves = moves_of(problem, solution.actions)


def step_policies(problem: VMRescheduling) -> dict[str, MakePolicy]:
    """Return those of the `HEURISTICS` that suit the problem."""
    solvers = solvers_for(problem)
    return {name: partial(PlanFollower, solvers[name].solver) for name in HEURISTICS if name in solvers}
