"""The rule `nearest_chunk`: move small VMs off the NUMA node that is nearest to freeing a whole chunk.

`greedy` only makes moves with an immediate gain. This rule also makes moves that set up a later gain, using only the
agent's observation, so it is the baseline for agents to beat.
"""

from dataclasses import dataclass

import numpy as np

from allocenv.core import FloatArray, Instance, IntArray, Problem
from allocenv.core.batch import Batch
from allocenv.core.clock import perf_counter
from allocenv.core.replay import best_solution
from allocenv.core.rollout import rollout
from allocenv.core.solver import Solution, SolverOptions
from allocenv.problems.vm.observation import (
    IS_STOP_SLOT,
    TARGET_DISTANCE,
    TARGET_REMAINDER_AFTER,
    TOTAL_GAIN,
    VM_DISTANCE,
    VM_FILLS_REMAINDER,
    VM_FITS_REMAINDER,
    VM_HAS_MIGRATED,
    VM_LEAVE_GAIN,
    VM_SIZE,
    VM_SIZE_MODULO_CHUNK,
)

PRIORITY = 100.0  # a weight that outranks all tuned ones

# The cost of one step, as charged to the counted clock
SECONDS_PER_STEP = 1e-4
SECONDS_PER_SLOT = 1e-7


@dataclass(frozen=True)
class NearestChunk:
    """A policy that scores the VMs, then the targets of the best VM.

    The defaults are the best over all validation sets: `python -m benchmarks.tune_rules vm`.

    Args:
        size_weight: preference for small VMs, which fit into more gaps.
        fit_weight: preference for VMs that fit into another node's remainder, and so break no chunk there.
        fill_weight: preference for VMs that fill such a remainder exactly. It helps only on `odd` clusters.
        distance_weight: preference for targets that are far from freeing a chunk themselves.
        remainder_weight: preference for targets that the VM fills tightly.
    """

    size_weight: float = 0.3
    fit_weight: float = 1.0
    fill_weight: float = 0.0
    distance_weight: float = 0.3
    remainder_weight: float = 1.0

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row, [B, 2]."""
        obs = batch.observe()
        vm_scores = self.score_slots(obs.slots)
        vms = np.where(obs.slot_mask, vm_scores, -np.inf).argmax(axis=1).astype(np.int32)

        target_scores = self.score_placements(obs.slots[np.arange(batch.n), vms], batch.placement_features(vms))
        targets = np.where(batch.placement_mask(vms), target_scores, -np.inf).argmax(axis=1)

        return np.stack([vms, targets], axis=1, dtype=np.int32)

    def score_slots(self, slots: FloatArray) -> FloatArray:
        """Return the score of each VM, [B, S]."""
        distance = np.where(slots[..., VM_LEAVE_GAIN] > 0, 0.0, slots[..., VM_DISTANCE])
        scores: FloatArray = -distance - self.size_weight * slots[..., VM_SIZE] - slots[..., VM_HAS_MIGRATED]
        scores += self.fit_weight * slots[..., VM_FITS_REMAINDER] + self.fill_weight * slots[..., VM_FILLS_REMAINDER]

        # Moving a VM of whole chunks uses up as many as it frees. The stop slot (size 0) gets both penalties.
        scores -= PRIORITY * (slots[..., VM_SIZE_MODULO_CHUNK] == 0)
        scores -= PRIORITY * slots[..., IS_STOP_SLOT]
        return scores

    def score_placements(self, slot: FloatArray, placements: FloatArray) -> FloatArray:
        """Return the score of each target of the chosen VM, [B, N * V]."""
        scores: FloatArray = (
            PRIORITY * placements[..., TOTAL_GAIN]
            + self.distance_weight * placements[..., TARGET_DISTANCE]
            - self.remainder_weight * placements[..., TARGET_REMAINDER_AFTER]
        )
        return scores

    def solve(self, problem: Problem, instance: Instance, options: SolverOptions) -> Solution:
        """Follow the rule for one episode or until the time is up, and drop trailing moves that do not pay off."""
        start_time = perf_counter()
        step_seconds = SECONDS_PER_STEP + SECONDS_PER_SLOT * problem.sizes.slots

        def should_stop() -> bool:
            return options.stop() or perf_counter(step_seconds) - start_time > options.seconds

        (episode,) = rollout(problem, [instance], self, stop=should_stop)
        returns = np.cumsum([0.0, *episode.rewards])
        best_prefix = episode.actions[: returns.argmax()]
        return best_solution(problem, instance, best_prefix, "nearest_chunk", start_time, options.start)
