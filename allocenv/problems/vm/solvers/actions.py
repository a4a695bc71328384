"""Conversion between the moves (VM, machine, variant) of searches and the actions (slot, placement) of the problem."""

import numpy as np

from allocenv.core import IntArray
from allocenv.core.solving.solver import Solution
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.problem import VMRescheduling


def actions_of(problem: VMRescheduling, moves: IntArray) -> IntArray:
    """Convert moves [n, 3] to actions [n, 2]."""
    vms, pms, variants = np.asarray(moves, np.int32).reshape(-1, 3).T
    return np.stack([vms, pms * problem.sizes.variants + variants], axis=1)


def moves_of(problem: VMRescheduling, actions: IntArray) -> IntArray:
    """Convert actions [n, 2] to moves [m, 3], leaving out stop actions."""
    stop_slot, _ = problem.noop_action
    vms, placements = actions[actions[:, 0] != stop_slot].T
    pms, variants = np.divmod(placements, problem.sizes.variants)
    return np.stack([vms, pms, variants], axis=1)


def target_of(
    problem: VMRescheduling, instance: Cluster, solution: Solution | None
) -> tuple[IntArray, IntArray] | None:
    """Return the placement (bin_of, variant_of) to which a solution leads, or None if there is no solution."""
    if solution is None:
        return None
    after = instance.after_moves(moves_of(problem, solution.actions).tolist())
    return after.bin_of, after.variant_of
