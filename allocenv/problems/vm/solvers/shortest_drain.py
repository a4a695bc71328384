"""The rule `shortest_drain`: begin to empty the machine that takes the fewest moves, counting those that make room.

It reads the drains of `observation/drains/` from the agent's observation, so it is the baseline for agents to beat
when they empty machines.
"""

import numpy as np

from allocenv.core import Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.solving.solver import Solution, SolverOptions
from allocenv.problems.vm.observation import general
from allocenv.problems.vm.solvers.look_ahead import follow_rule

STOP_SCORE = 1e-6  # below the score of any drain's first move
SLOWDOWN = 2.0  # of a step, compared with one of `look_ahead`


def shortest_drain(batch: Batch) -> IntArray:
    """Return one action per row, [B, 2]: the first move of the shortest drain, or stop if there is none."""
    obs = batch.observe()
    vm_scores = np.where(obs.slot_mask, obs.slots[..., general.VM_DRAIN_RANK], -np.inf)
    vm_scores[:, -1] = STOP_SCORE
    vms = vm_scores.argmax(axis=1).astype(np.int32)

    is_planned = batch.placement_features(vms)[..., general.TARGET_IS_PLANNED]
    targets = np.where(batch.placement_mask(vms), is_planned, -np.inf).argmax(axis=1)
    return np.stack([vms, targets], axis=1, dtype=np.int32)


def solve_by_drains(problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
    """Follow the rule for one episode; see `follow_rule`."""
    return follow_rule(shortest_drain, "shortest_drain", problem, instance, options, SLOWDOWN, general.VIEW)
