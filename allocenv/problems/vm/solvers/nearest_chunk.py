"""The rule `nearest_chunk`: move small VMs off the NUMA node that is nearest to freeing a whole chunk.

`greedy` makes only moves that gain at once. This rule also makes the moves that prepare a gain, and sees no more than
an agent does, so it is the baseline that an agent has to beat.
"""

from dataclasses import dataclass

import numpy as np

from allocenv.core import FloatArray, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.replay import best_solution, replay
from allocenv.core.rollout import PolicySolver
from allocenv.core.solver import Solution, SolverOptions

# Columns of `observation.SLOT_FEATURES`.
SIZE = 0
SIZE_MODULO_CHUNK = 1
SOURCE_GAIN = 5
SOURCE_DISTANCE = 7  # VMs that have to leave until the next chunk is whole
HAS_MIGRATED = 10
IS_STOP = 12

# Columns of `observation.PLACEMENT_FEATURES`.
TOTAL_GAIN = 1
TARGET_LEFT_OVER = 3
TARGET_DISTANCE = 8

PRIORITY = 100.0  # a weight that outranks all tuned ones


@dataclass(frozen=True)
class NearestChunk:
    """Policy that scores the VMs, then the targets of the best VM.

    The defaults tie for the best on the set `validation`: `python -m tests.benchmarks.tune_rules vm`.

    Args:
        size_weight: preference for small VMs, which fit into more gaps.
        distance_weight: preference for targets that are far from freeing a chunk themselves.
        left_over_weight: preference for targets that the VM fills tightly.
    """

    size_weight: float = 1.0
    distance_weight: float = 1.0
    left_over_weight: float = 0.1

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row: [B, 2]."""
        observation = batch.observe()
        vm_scores = self._score_vms(observation.slots)
        vms = np.where(observation.slot_mask, vm_scores, -np.inf).argmax(axis=1).astype(np.int32)

        target_scores = self._score_targets(batch.placement_features(vms))
        targets = np.where(batch.placement_mask(vms), target_scores, -np.inf).argmax(axis=1)

        return np.stack([vms, targets], axis=1, dtype=np.int32)

    def _score_vms(self, slots: FloatArray) -> FloatArray:
        distance = np.where(slots[..., SOURCE_GAIN] > 0, 0.0, slots[..., SOURCE_DISTANCE])
        scores: FloatArray = -distance - self.size_weight * slots[..., SIZE] - slots[..., HAS_MIGRATED]

        # A VM of whole chunks takes as many at its target as it frees. Stopping, which has size 0, comes last of all.
        scores -= PRIORITY * (slots[..., SIZE_MODULO_CHUNK] == 0)
        scores -= PRIORITY * slots[..., IS_STOP]
        return scores

    def _score_targets(self, placements: FloatArray) -> FloatArray:
        scores: FloatArray = (
            PRIORITY * placements[..., TOTAL_GAIN]
            + self.distance_weight * placements[..., TARGET_DISTANCE]
            - self.left_over_weight * placements[..., TARGET_LEFT_OVER]
        )
        return scores

    def solve(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        """Follow the rule for one episode, and drop the moves at its end that do not pay."""
        began = perf_counter()
        actions = PolicySolver(lambda *_: self)(problem, instance, options._replace(start=None)).actions

        returns = np.cumsum([0.0, *replay(problem, instance, actions).rewards])
        return best_solution(problem, instance, actions[: returns.argmax()], "nearest_chunk", began, options.start)
