"""TODO."""

from typing import (
    TYPE_CHECKING,
    NamedTuple,
)

import numpy as np

from allocenv.core.types import BoolArray, FloatArray, IntArray

if TYPE_CHECKING:
    pass


class Sizes(NamedTuple):
    """Sizes of the arrays of one observation and of the action space."""

    slots: int  # S
    bins: int  # N
    variants: int  # V: placements are N * V
    slot_features: int  # F
    bin_features: int  # G
    context: int  # C
    placement_features: int = 1  # P

    @property
    def placements(self) -> int:
        return self.bins * self.variants


class FeatureNames(NamedTuple):
    """Meaning of each column of the observed arrays."""

    slots: tuple[str, ...]
    bins: tuple[str, ...]
    context: tuple[str, ...]
    placements: tuple[str, ...]


class Observation(NamedTuple):
    """Observation of B instances: new arrays, float32 scaled to about [-1, 1]."""

    slots: FloatArray  # [B, S, F]
    bins: FloatArray  # [B, N, G]
    context: FloatArray  # [B, C]
    slot_mask: BoolArray  # [B, S]  slots with at least one legal placement
    slot_bin: IntArray  # [B, S]  the bin that holds the slot's item, or -1

    @classmethod
    def zeros(cls, n: int, sizes: Sizes) -> "Observation":
        slots, bins, _, slot_features, bin_features, context, _ = sizes
        slot_bin = np.empty((n, slots), np.int32)
        slot_bin.fill(-1)
        return cls(
            np.zeros((n, slots, slot_features), np.float32),
            np.zeros((n, bins, bin_features), np.float32),
            np.zeros((n, context), np.float32),
            np.zeros((n, slots), np.bool_),
            slot_bin,
        )

    def clear(self) -> None:
        """Reset the arrays to those of `zeros`."""
        self.slots.fill(0.0)
        self.bins.fill(0.0)
        self.context.fill(0.0)
        self.slot_mask.fill(False)
        self.slot_bin.fill(-1)
