"""TODO."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from allocenv.core import Array, BoolArray, IntArray, Observation, Problem, Sizes
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem


def as_problem(problem: str | Problem, params: dict[str, Any]) -> Problem:
    """Return the problem itself, or create the one of this name with these parameters."""
    if isinstance(problem, str):
        return make_problem(problem, **params)
    if params:
        raise ValueError(f"Expected parameters only beside the name of a problem, got {', '.join(params)}.")
    return problem


def action_masks(batch: Batch, slot_mask: BoolArray) -> BoolArray:
    """Return the masks in sb3-contrib's format: the parts of an action side by side, one row per instance.

    With one slot, the masks are exact: [B, N * V]. For pairs, they are [B, S + N * V]: slots are exact, by slot_mask
    [B, S], but every placement counts as possible, because legality depends on the slot. TwoStepBatch choices are exact.
    """
    sizes = batch.problem.sizes
    if sizes.slots == 1:
        return batch.placement_mask(np.zeros(batch.n, np.int32))
    return np.concatenate([slot_mask, np.ones((batch.n, sizes.placements), np.bool_)], axis=1)


def as_dict(observation: Observation) -> dict[str, Array]:
    """Return the arrays of a batch by name; masks are int8 and share their memory."""
    arrays: dict[str, Array] = observation._asdict()
    arrays["slot_mask"] = observation.slot_mask.view(np.int8)
    return arrays


def from_dict(arrays: Mapping[str, Array]) -> Observation:
    """Return the inverse of `as_dict`, which shares the arrays' memory; further keys are left out."""
    observation = Observation._make(arrays[name] for name in Observation._fields)
    return observation._replace(slot_mask=observation.slot_mask.view(np.bool_))


def one_slot_choices(batch: Batch) -> dict[str, Array]:
    """Return `placements` [B, N * V, P] and `action_mask` [B, N * V] if the problem has one slot, else nothing."""
    if batch.problem.sizes.slots > 1:
        return {}
    slots = np.zeros(batch.n, np.int32)
    return {"placements": batch.placement_features(slots), "action_mask": batch.placement_mask(slots).view(np.int8)}


def copy_row(arrays: dict[str, Array], b: int) -> dict[str, Array]:
    """Return a copy of one instance's arrays from those of a batch."""
    return {name: array[b].copy() for name, array in arrays.items()}


def as_pairs(actions: Any, n: int, sizes: Sizes) -> IntArray:
    """Return actions of `action_space`, one for each of n instances, as fresh pairs (slot, placement): [n, 2]."""
    actions = np.asarray(actions)
    pairs = np.zeros((n, 2), np.int32)
    if sizes.slots > 1:
        _expect_shape(actions, (n, 2))
        pairs[:] = actions
    else:
        _expect_shape(actions, (n,))
        pairs[:, 1] = actions
    return pairs


def _expect_shape(actions: Array, shape: tuple[int, ...]) -> None:
    if actions.shape != shape:
        raise ValueError(f"Expected actions of shape {shape}, got {actions.shape}.")
