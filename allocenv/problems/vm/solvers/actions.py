"""TODO."""

from typing import TYPE_CHECKING

import numpy as np

from allocenv.core import IntArray
from allocenv.core.solver import Solution
from allocenv.problems.vm.cluster import Cluster

if TYPE_CHECKING:
    from allocenv.problems.vm.problem import VM


def actions_of(problem: "VM", moves: IntArray) -> IntArray:
    """Convert moves (VM, PM, variant) [n, 3] to actions [n, 2]."""
    moves = np.asarray(moves, np.int32).reshape(-1, 3)
    return np.stack([moves[:, 0], moves[:, 1] * problem.sizes.variants + moves[:, 2]], axis=1)


def moves_of(problem: "VM", actions: IntArray) -> IntArray:
    """Convert actions [n, 2] to moves (VM, PM, variant) [m, 3], without stop actions."""
    actions = actions[actions[:, 0] != problem.noop_action[0]]
    variants = problem.sizes.variants
    return np.stack([actions[:, 0], actions[:, 1] // variants, actions[:, 1] % variants], axis=1)


def target_of(problem: "VM", instance: Cluster, start: Solution | None) -> tuple[IntArray, IntArray] | None:
    """Return the placement after the actions of a solution: bin_of and variant_of [M]."""
    if start is None:
        return None
    bin_of, variant_of = instance.bin_of.copy(), instance.variant_of.copy()
    for vm, pm, variant in moves_of(problem, start.actions):
        bin_of[vm], variant_of[vm] = pm, variant
    return bin_of, variant_of
