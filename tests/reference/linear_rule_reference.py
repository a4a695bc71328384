"""The linear rule in plain NumPy."""

import numpy as np


def reference_action(rule, batch, row):
    """Return the slot and the placement that the rule chooses in one row of a batch."""
    obs = batch.observe()
    bins = obs.bins[row]
    holders = obs.slot_bin[row]

    slot_scores = obs.slots[row] @ rule.slot + np.where(holders >= 0, (bins @ rule.holder)[holders], 0.0)
    slot = np.where(obs.slot_mask[row], slot_scores, -np.inf).argmax()

    slots = obs.slot_mask.argmax(axis=1).astype(np.int32)  # any legal ones for the other rows
    slots[row] = slot
    target = rule.target + (obs.slots[row, slot] @ rule.products if rule.products.size else 0.0)
    target_scores = np.repeat(bins @ target, batch.problem.sizes.variants)
    placement_scores = batch.placement_features(slots)[row] @ rule.placement + target_scores
    placement = np.where(batch.placement_mask(slots)[row], placement_scores, -np.inf).argmax()
    return [slot, placement]
