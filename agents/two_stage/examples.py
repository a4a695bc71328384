"""Training examples for imitation learning.

Shapes: n examples, S slots, N bins, L placements; F, G, C and P features of a slot, a bin, the context and a placement.
"""

from typing import NamedTuple

import numpy as np

from allocenv.core import Array, BoolArray, FloatArray, IntArray


class Examples(NamedTuple):
    """Expert steps: the fields of an `Observation`, followed by the learning targets."""

    slots: FloatArray  # [n, S, F]
    bins: FloatArray  # [n, N, G]
    context: FloatArray  # [n, C]
    slot_mask: BoolArray  # [n, S]
    slot_bin: IntArray  # [n, S]
    acceptable: BoolArray  # [n, S]  the slots that count as the expert's choice
    actions: IntArray  # [n, 2]
    placement_features: FloatArray  # [n, L, P]  for the expert's slot
    placement_mask: BoolArray  # [n, L]
    returns: FloatArray  # [n]

    def take(self, indices: Array) -> "Examples":
        """Return the examples at these indices, or under this mask."""
        return Examples._make(array[indices] for array in self)


def concatenate(parts: list[Examples]) -> Examples:
    """Return the examples of all parts."""
    return Examples._make(np.concatenate(arrays) for arrays in zip(*parts, strict=True))


def without_duplicates(examples: Examples) -> Examples:
    """Mask out duplicate slots (same features and bin), keeping the first of each group.

    The remaining slot is acceptable if any of its duplicates was. Identical slots would otherwise split their
    probability, and greedy decoding would prefer a worse but unique slot.
    """
    rows, slots = np.nonzero(examples.slot_mask)
    keys = np.column_stack([rows, examples.slot_bin[rows, slots], examples.slots[rows, slots]])

    # Comparing each key as one string of bytes is faster than `np.unique(axis=0)`.
    byte_keys = np.ascontiguousarray(keys).view(f"V{keys.itemsize * keys.shape[1]}")[:, 0]
    _, first_of_group, group_of = np.unique(byte_keys, return_index=True, return_inverse=True)

    slot_mask = np.zeros_like(examples.slot_mask)
    slot_mask[rows[first_of_group], slots[first_of_group]] = True

    first_of_acceptable = first_of_group[group_of[examples.acceptable[rows, slots]]]
    acceptable = examples.acceptable & ~examples.slot_mask
    acceptable[rows[first_of_acceptable], slots[first_of_acceptable]] = True
    return examples._replace(slot_mask=slot_mask, acceptable=acceptable)


def without_padding(examples: Examples) -> Examples:
    """Drop the slots that are unused in every example, to save time."""
    chosen_slots, placements = examples.actions.T
    is_used = examples.slot_mask | examples.acceptable | (examples.slot_bin >= 0)
    keep_mask: Array = np.logical_or.reduce(is_used)
    keep_mask[chosen_slots] = True

    new_index = keep_mask.cumsum() - 1
    return examples._replace(
        slots=examples.slots[:, keep_mask],
        slot_mask=examples.slot_mask[:, keep_mask],
        slot_bin=examples.slot_bin[:, keep_mask],
        acceptable=examples.acceptable[:, keep_mask],
        actions=np.column_stack([new_index[chosen_slots], placements]),
    )
