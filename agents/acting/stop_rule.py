"""The rule by which a policy's most likely actions include waiting or stopping.

The chance of acting is spread over many slots, and that of stopping lies on one. So stopping can be the single most
likely action of a policy that nearly always acts. A young policy that took it would wait for ever. Instead, it stops
only if the probability of that exceeds `Problem.min_stop_probability`.

The rule belongs to a policy, which applies it in its own `predict`. An evaluation adds it to no agent.
"""

import numpy as np

from allocenv.core import FloatArray, Problem
from allocenv.wrappers.spaces import StopRule


def stop_action(problem: Problem, n_slots: int, n_placements: int) -> tuple[int, int]:
    """Return the stop action at another size. If it uses the last slot or placement, it does so at every size."""
    slot, placement = problem.noop_action
    if slot == problem.sizes.slots - 1:
        slot = n_slots - 1
    if placement == problem.sizes.placements - 1:
        placement = n_placements - 1
    return slot, placement


def mask_unlikely_stop(slot_logits: FloatArray, rule: StopRule) -> None:
    """Set the stop slot's logit to -inf in those rows of the masked `slot_logits` [B, S] that may not stop."""
    stop_slot, threshold = rule
    if threshold == 0.0:
        return

    weights = np.exp(slot_logits - slot_logits.max(axis=1, keepdims=True))
    is_unlikely = weights[:, stop_slot] <= threshold * weights.sum(axis=1)
    slot_logits[is_unlikely, stop_slot] = -np.inf
