"""Conversions between the arguments, observations and actions of RL libraries and those of a `Batch`."""

from collections.abc import Mapping
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import ArrayLike

from allocenv.core import Array, BoolArray, IntArray, Observation, Problem, Sizes
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem

ObsDict: TypeAlias = dict[str, Array]  # an observation as Gymnasium's `Dict` spaces describe it


def as_problem(problem: str | Problem, params: Mapping[str, Any]) -> Problem:
    """Return the problem itself, or create the problem of this name with these parameters."""
    if isinstance(problem, str):
        return make_problem(problem, **params)
    if params:
        raise ValueError(f"Expected parameters only beside the name of a problem, got {', '.join(params)}.")
    return problem


def as_dict(observation: Observation) -> ObsDict:
    """Return the arrays of an observation by name, without copying them. The mask is viewed as int8."""
    obs: ObsDict = observation._asdict()
    obs["slot_mask"] = observation.slot_mask.view(np.int8)
    return obs


def from_dict(obs: Mapping[str, Array]) -> Observation:
    """Return the inverse of `as_dict`, again without copying. Further keys are ignored."""
    observation = Observation._make(obs[name] for name in Observation._fields)
    return observation._replace(slot_mask=observation.slot_mask.view(np.bool_))


def copy_row(obs: Mapping[str, Array], row: int) -> ObsDict:
    """Return a copy of one row of a batch's observation."""
    return {name: array[row].copy() for name, array in obs.items()}


def one_slot_choices(batch: Batch) -> ObsDict:
    """Return the keys that the observation of a problem with one slot has in addition; for other problems, none.

    They are `placements`, [B, N * V, P], and `action_mask`, [B, N * V].
    """
    if batch.problem.sizes.slots > 1:
        return {}

    slots = np.zeros(batch.n, np.int32)
    return {
        "placements": batch.placement_features(slots),
        "action_mask": batch.placement_mask(slots).view(np.int8),
    }


def action_masks(batch: Batch, slot_mask: BoolArray) -> BoolArray:
    """Return the action masks in sb3-contrib's format: the masks of an action's parts side by side.

    With one slot, the result is exact, [B, N * V]. Otherwise it is [B, S + N * V]: `slot_mask`, [B, S], followed by
    True for every placement, because which ones are legal depends on the slot. `TwoStepBatch` has exact masks.
    """
    sizes = batch.problem.sizes
    if sizes.slots == 1:
        return batch.placement_mask(np.zeros(batch.n, np.int32))

    any_placement = np.ones((batch.n, sizes.placements), np.bool_)
    return np.concatenate([slot_mask, any_placement], axis=1)


def as_pairs(actions: ArrayLike, n_rows: int, sizes: Sizes) -> IntArray:
    """Return one action of `spaces.action_space` per row as a new array of pairs (slot, placement), [B, 2].

    Raises:
        ValueError: the actions have the wrong shape.
    """
    actions = np.asarray(actions)
    expected_shape = (n_rows, 2) if sizes.slots > 1 else (n_rows,)
    if actions.shape != expected_shape:
        raise ValueError(f"Expected actions of shape {expected_shape}, got {actions.shape}.")

    pairs = np.zeros((n_rows, 2), np.int32)
    if sizes.slots > 1:
        pairs[:] = actions
    else:
        pairs[:, 1] = actions
    return pairs
