"""A rule that scores each choice by a weighted sum of its features: the strongest kind of policy without a network.

It sees only what an agent sees. `python -m benchmarks.tuning.linear_rules` finds the weights of the built-in ones.

Shapes: B rows, S slots, N bins, L placements; F, G and P features of a slot, a bin and a placement.
"""

from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np
from safetensors.numpy import load_file

from allocenv.core.batch import Batch
from allocenv.core.observation import NO_BIN, Observation, Sizes
from allocenv.core.solving.compiled import Chooser, LiveObservation
from allocenv.core.types import BoolArray, FloatArray, IntArray
from allocenv.jit import kernel


class LinearRule(NamedTuple):
    """A policy that takes the legal slot with the highest score, and then its legal placement with the highest score.

    Features that a subclass of the problem has appended get no weight.
    """

    slot: FloatArray  # [F]
    holder: FloatArray  # [G]  of the bin that holds the slot's item
    placement: FloatArray  # [P]
    target: FloatArray  # [G]  of the bin that the placement is in

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row, [B, 2]."""
        obs = batch.observe()
        rows = range(batch.n)
        slots = np.array([_best_slot(self.slot, self.holder, obs, row) for row in rows], np.int32)

        features = batch.placement_features(slots)
        mask = batch.placement_mask(slots)
        placements = [
            _best_placement(self.placement, self.target, obs.bins[row], features[row], mask[row]) for row in rows
        ]
        return np.column_stack([slots, placements]).astype(np.int32)

    def compiled_network(self, sizes: Sizes) -> "LinearRule":
        """Return the rule itself, which needs no `Batch` to act; see `compiled.py`."""
        return self

    def chooser(self, live: LiveObservation) -> Chooser:
        """Bind the rule to an observation."""
        obs, masks, features = live
        bins = obs.bins[0]

        def choose() -> tuple[int, int]:
            slot = _best_slot(self.slot, self.holder, obs, 0)
            return slot, _best_placement(self.placement, self.target, bins, features[slot], masks[slot])

        return choose


@cache
def read_linear_rule(file: Path) -> LinearRule:
    """Return the rule in a safetensors file, which holds an array for each field."""
    return LinearRule(**load_file(file))


@kernel
def _best_slot(slot_weights: FloatArray, holder_weights: FloatArray, obs: Observation, row: int) -> int:
    best_slot = 0
    best_score = -np.inf

    for slot in range(obs.slot_mask.shape[1]):
        if not obs.slot_mask[row, slot]:
            continue
        score = _weighted_sum(slot_weights, obs.slots[row, slot])
        if obs.slot_bin[row, slot] != NO_BIN:
            score += _weighted_sum(holder_weights, obs.bins[row, obs.slot_bin[row, slot]])
        if score > best_score:
            best_slot = slot
            best_score = score
    return best_slot


@kernel
def _best_placement(
    placement_weights: FloatArray, target_weights: FloatArray, bins: FloatArray, features: FloatArray, mask: BoolArray
) -> int:
    """Return the best placement of one slot, given the bins [N, G], and its features [L, P] and mask [L]."""
    n_variants = len(mask) // len(bins)
    best_placement = 0
    best_score = -np.inf

    for placement in range(len(mask)):
        if not mask[placement]:
            continue
        score = _weighted_sum(placement_weights, features[placement])
        score += _weighted_sum(target_weights, bins[placement // n_variants])
        if score > best_score:
            best_placement = placement
            best_score = score
    return best_placement


@kernel
def _weighted_sum(weights: FloatArray, features: FloatArray) -> float:
    total = 0.0
    for column in range(min(len(weights), len(features))):
        total += weights[column] * features[column]
    return total
