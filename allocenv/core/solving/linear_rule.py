"""A rule that scores each choice by a weighted sum of its features: the strongest kind of policy without a network.

It sees only what an agent sees. `python -m benchmarks.tuning.linear_rules` finds the weights of the built-in ones.

Shapes: B rows, S slots, N bins, L placements; F, G and P features of a slot, a bin and a placement.
"""

from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
from safetensors.numpy import load_file

from allocenv.core.batch import Batch
from allocenv.core.observation import NO_BIN, Observation, Sizes
from allocenv.core.solving.compiled import Chooser, LiveObservation
from allocenv.core.types import BoolArray, FloatArray, IntArray
from allocenv.jit import direct, kernel


class LinearRule(NamedTuple):
    """A policy that takes the legal slot with the highest score, and then its legal placement with the highest score.

    Features that a subclass of the problem has appended get no weight.
    """

    slot: FloatArray  # [F]
    holder: FloatArray  # [G]  of the bin that holds the slot's item
    placement: FloatArray  # [P]
    target: FloatArray  # [G]  of the bin that the placement is in
    products: FloatArray = np.zeros((0, 0), np.float32)  # [F, G]  of the slot's features with that bin's

    def __call__(self, batch: Batch) -> IntArray:
        """Return one action per row, [B, 2]."""
        obs = batch.observe()
        rows = range(batch.n)
        slots = np.array([_best_slot(self, obs, row) for row in rows], np.int32)

        features = batch.placement_features(slots)
        mask = batch.placement_mask(slots)
        placements = [
            _best_placement(self, obs.slots[row, slots[row]], obs.bins[row], features[row], mask[row]) for row in rows
        ]
        return np.column_stack([slots, placements]).astype(np.int32)

    def compiled_network(self, sizes: Sizes) -> LinearRule:
        """Return the rule itself, which needs no `Batch` to act; see `compiled.py`."""
        return self

    def chooser(self, live: LiveObservation) -> Chooser:
        """Bind the rule to an observation."""
        return partial(direct(best_action, self, live), self, live)


@cache
def read_linear_rule(file: Path) -> LinearRule:
    """Return the rule in a safetensors file, which holds an array for each field."""
    return LinearRule(**load_file(file))


@kernel
def best_action(rule: LinearRule, live: LiveObservation) -> tuple[int, int]:
    """Return the rule's slot and placement."""
    obs, masks, features = live
    slot = _best_slot(rule, obs, 0)
    return slot, _best_placement(rule, obs.slots[0, slot], obs.bins[0], features[slot], masks[slot])


@kernel
def _best_slot(rule: LinearRule, obs: Observation, row: int) -> int:
    best_slot = 0
    best_score = -np.inf

    for slot in range(obs.slot_mask.shape[1]):
        if not obs.slot_mask[row, slot]:
            continue
        score = _weighted_sum(rule.slot, obs.slots[row, slot])
        if obs.slot_bin[row, slot] != NO_BIN:
            score += _weighted_sum(rule.holder, obs.bins[row, obs.slot_bin[row, slot]])
        if score > best_score:
            best_slot = slot
            best_score = score
    return best_slot


@kernel
def _best_placement(rule: LinearRule, slot: FloatArray, bins: FloatArray, features: FloatArray, mask: BoolArray) -> int:
    """Return the best placement of a slot [F], given the bins [N, G], and its features [L, P] and mask [L]."""
    n_variants = len(mask) // len(bins)
    best_placement = 0
    best_score = -np.inf

    for placement in range(len(mask)):
        if not mask[placement]:
            continue

        target = bins[placement // n_variants]
        score = _weighted_sum(rule.placement, features[placement]) + _weighted_sum(rule.target, target)
        for column in range(len(rule.products)):
            score += slot[column] * _weighted_sum(rule.products[column], target)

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
