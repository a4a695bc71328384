"""The tuned rule: give small groups to the prompts with the highest expected value per token.

A small group is mixed with a probability proportional to p (1-p). So the logarithm of a prompt's value per token is
log E[p (1-p)] + log freshness - log length. The rule weighs these terms, and adds corrections for what they leave out.
It sees only the observation.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import FloatArray, IntArray
from allocenv.core.batch import Batch
from allocenv.problems.budget import observation
from allocenv.problems.budget.problem import Budget

STOP_SCORE = -1e6  # below that of any prompt


class ValuePerToken(NamedTuple):
    """The weights of the rule, as an `ObservationRule`. With the defaults, it is greedy for the next update's value."""

    freshness: float = 1.0
    length: float = -1.0
    exploration: float = 0.0  # what a group reveals about a little-tried prompt pays off in later updates
    source_variance: float = 0.0
    length_in_source: float = 0.0
    length_as_difficulty: float = 0.0  # a long prompt is harder than its outcomes say: good if it seems easy
    group_size: float = 0.0

    def score_slots(self, slots: FloatArray, /) -> FloatArray:
        """Return the scores [..., S] of prompts, given their features [..., S, F]."""
        length_in_source = slots[..., observation.LOG_LENGTH_IN_SOURCE]
        scores: FloatArray = (
            slots[..., observation.LOG_VARIANCE]
            + self.freshness * slots[..., observation.LOG_FRESHNESS]
            + self.length * slots[..., observation.LOG_LENGTH]
            + self.exploration * slots[..., observation.UNCERTAINTY]
            + self.source_variance * slots[..., observation.LOG_SOURCE_VARIANCE]
            + self.length_in_source * length_in_source
            + self.length_as_difficulty * length_in_source * slots[..., observation.CENTRED_RATE]
            + STOP_SCORE * slots[..., observation.IS_STOP_SLOT]
        )
        return scores

    def score_placements(self, slot: FloatArray, placements: FloatArray, /) -> FloatArray:
        """Return the scores [B, V] of group sizes, given their features [B, V, P]."""
        efficiency = placements[..., observation.GROUP_EFFICIENCY]
        scores: FloatArray = efficiency + self.group_size * placements[..., observation.GROUP_SIZE]
        return scores

    def __call__(self, batch: Batch[Budget]) -> IntArray:
        """Return the best prompt and group size of each row, [B, 2]."""
        obs = batch.observe()
        slots = np.where(obs.slot_mask, self.score_slots(obs.slots), -np.inf).argmax(axis=1).astype(np.int32)

        chosen = obs.slots[np.arange(batch.n), slots]
        scores = self.score_placements(chosen, batch.placement_features(slots))
        placements = np.where(batch.placement_mask(slots), scores, -np.inf).argmax(axis=1)
        return np.stack([slots, placements], axis=1).astype(np.int32)


#: From `python -m benchmarks.tuning.budget_rule`, on synthetic pools.
TUNED_RULE = ValuePerToken(
    freshness=1.11,
    length=-1.13,
    exploration=0.23,
    source_variance=-0.08,
    length_in_source=-0.13,
    length_as_difficulty=0.62,
    group_size=0.14,
)
