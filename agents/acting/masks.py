"""Action masks at inference: narrowing them, and the probabilities within them.

Shapes: B environments, A actions.
"""

from collections.abc import Mapping

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray
from allocenv.utils.errors import UserError


def narrowed_mask(obs: Mapping[str, Array], action_masks: ArrayLike) -> Array:
    """Return the `action_mask` [B, A] of observations, without the actions that `action_masks` forbids.

    Raises:
        UserError: `action_masks` is neither [A] nor [B, A], or forbids all legal actions of an environment.
    """
    if "action_mask" not in obs:
        raise UserError("action_masks: pairs have no exact mask. Create the environment without two_step=False.")

    if not np.isin(action_masks, (0, 1)).all():  # such as a mask that is added to the logits, in which 0 allows
        raise UserError(f"action_masks: expected only True and False, or 1 and 0, got {np.unique(action_masks)[:3]}.")

    legal = obs["action_mask"]
    is_allowed = np.asarray(action_masks, bool)
    if is_allowed.shape not in (legal.shape, legal.shape[1:]):
        raise UserError(f"action_masks: expected the shape {legal.shape[1:]} or {legal.shape}, got {is_allowed.shape}.")

    mask: Array = legal * is_allowed
    if (legal.any(axis=1) & ~mask.any(axis=1)).any():
        raise UserError("action_masks: expected at least one action that obs['action_mask'] allows too, got none.")
    return mask


def obeys_mask(actions: Array, mask: Array) -> bool:
    """Return whether the mask [B, A] allows all actions [B]. Rows that allow nothing, at an episode's end, pass."""
    return all(
        (0 <= action < len(row) and row[int(action)]) or not row.any()
        for action, row in zip(actions.ravel().tolist(), mask, strict=True)
    )


def one_hot(actions: Array, n_actions: int) -> Array:
    """Return the probabilities [B, A] of an agent that always takes these actions [B]."""
    is_taken: BoolArray = actions.reshape(-1, 1) == np.arange(n_actions)
    return is_taken.astype(float)


def softmax(logits: Array, n_actions: int) -> Array:
    """Return the probabilities [B, A] for the masked logits of the first actions, [B, n]. The others get zero."""
    weights = np.exp(logits - logits.max(axis=1, keepdims=True), dtype=float)
    probabilities = weights / weights.sum(axis=1, keepdims=True)
    return np.pad(probabilities, ((0, 0), (0, n_actions - logits.shape[1])))
