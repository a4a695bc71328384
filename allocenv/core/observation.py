"""The observation format shared by all problems: slot features, bin features and context features."""

import math
from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from allocenv.core.types import Array, BoolArray, FloatArray, IntArray
from allocenv.utils.errors import UserError

NO_BIN = -1
FIRST_VIEW = 1

#: The parts of an observation that hold features, as opposed to masks and indices.
FEATURE_KEYS = ("slots", "bins", "context", "placements")


class Sizes(NamedTuple):
    """The axis lengths of an observation and of the action space.

    Args:
        slots: S, the most items that an observation shows.
        bins: N, the most places.
        variants: V, the ways in which a bin can hold an item.
        slot_features: F, the features of a slot.
        bin_features: G, the features of a bin.
        context: C, the features of the whole state.
        placement_features: P, the features of a placement for the chosen slot.
    """

    slots: int
    bins: int
    variants: int
    slot_features: int
    bin_features: int
    context: int
    placement_features: int = 1

    @property
    def placements(self) -> int:
        """The number of placements, N * V."""
        return self.bins * self.variants


class LaterFeature(str):
    """The description of a column that a problem shows only from a later `view` on. `FeatureTable.add` makes it."""

    view: int


class FeatureNames(NamedTuple):
    """The meaning of each column of the observed arrays."""

    slots: tuple[str, ...]
    bins: tuple[str, ...]
    context: tuple[str, ...]
    placements: tuple[str, ...]

    @property
    def newest_view(self) -> int:
        """The first view that has all columns."""
        return max(_view_of(name) for names in self for name in names)

    def with_view_number(self, view: int) -> FeatureNames:
        """Return the columns that a view has. They are the first ones of each array."""
        return FeatureNames._make(tuple(name for name in names if _view_of(name) <= view) for names in self)


def validate_view_number(view: int, newest: int) -> None:
    """Raise UserError unless a problem whose newest view has this number has the given one."""
    if view not in range(FIRST_VIEW, newest + 1):
        raise UserError(f"Expected view {' or '.join(map(str, range(FIRST_VIEW, newest + 1)))}, got {view!r}.")


def _view_of(description: str) -> int:
    return description.view if isinstance(description, LaterFeature) else FIRST_VIEW


class Observation(NamedTuple):
    """The observation of B episodes. Built-in features are scaled to about [-1, 1]."""

    slots: FloatArray  # [B, S, F]
    bins: FloatArray  # [B, N, G]
    context: FloatArray  # [B, C]
    slot_mask: BoolArray  # [B, S]  the slots with a legal placement, or a shortlist of them
    slot_bin: IntArray  # [B, S]  the bin that holds the slot's item, or NO_BIN

    @classmethod
    def zeros(cls, n_rows: int, sizes: Sizes) -> Observation:
        """Return an empty observation for `Problem.observe` to fill: zero features, no legal slots, no placed items."""
        slot_bin = np.empty((n_rows, sizes.slots), np.int32)
        slot_bin.fill(NO_BIN)  # faster than `np.full`, and this runs in every step
        return cls(
            np.zeros((n_rows, sizes.slots, sizes.slot_features), np.float32),
            np.zeros((n_rows, sizes.bins, sizes.bin_features), np.float32),
            np.zeros((n_rows, sizes.context), np.float32),
            np.zeros((n_rows, sizes.slots), np.bool_),
            slot_bin,
        )

    def clear(self) -> None:
        """Reset the arrays to what `zeros` returns."""
        self.slots.fill(0.0)
        self.bins.fill(0.0)
        self.context.fill(0.0)
        self.slot_mask.fill(False)
        self.slot_bin.fill(NO_BIN)


class LegalPairs(NamedTuple):
    """The n decisions that agents may take in B episodes, ordered by row and then by slot."""

    rows: Array  # [n]  of integers, like the next two
    slots: Array  # [n]
    placements: Array  # [n]
    features: FloatArray  # [n, P]


def validate_finite(obs: Mapping[str, Array]) -> None:
    """Raise UserError if a feature is NaN or infinite. The message names the array and the column.

    Agents test their inputs, since their outputs need not show it: a compiled ReLU turns NaN into 0.
    """
    description = describe_non_finite(obs)
    if description:
        method = "placement_features" if "placements" in description else "observe"
        advice = f"Look for a division by zero in the problem's `{method}`"
        raise UserError(f"Expected finite features, but the observation has {description}. {advice}.")


def describe_non_finite(obs: Mapping[str, Array]) -> str:
    """Return the first feature that is not finite, as in "NaN in `slots[:, 2]`"; empty if all are.

    Args:
        obs: arrays by name, whose last axis holds the columns. Only those of `FEATURE_KEYS` are read.
    """
    for key in FEATURE_KEYS:
        features = obs.get(key)
        if features is None or math.isfinite(np.vdot(features, features)):  # several times faster than `np.isfinite`
            continue

        positions = np.argwhere(~np.isfinite(features))
        if len(positions):  # otherwise, only the sum of squares has overflowed
            value = features[tuple(positions[0])]
            column = positions[0, -1]
            index = f"{column}" if key == "context" else f":, {column}"
            return f"{'NaN' if np.isnan(value) else value} in `{key}[{index}]`"
    return ""


class FeatureTable:
    """The columns of one array of an observation. They are numbered in the order in which they are added.

    Stored agents depend on that order and on the number of columns. So add new ones at the end, with the number of a
    new `view`. The arrays of earlier views lack those columns, so a kernel must test an array's width before it writes.

    Args:
        descriptions: the first columns, for an array that extends another one.
    """

    def __init__(self, descriptions: tuple[str, ...] = ()) -> None:
        self.descriptions = descriptions

    def __len__(self) -> int:
        return len(self.descriptions)

    def add(self, *descriptions: str, view: int = FIRST_VIEW) -> int:
        """Add a column for each description, and return the index of the first. The reference page lists them.

        Args:
            descriptions: the meaning of each column.
            view: the first value of the problem's parameter `view` that shows them.
        """
        column = len(self.descriptions)
        if column and view < _view_of(self.descriptions[-1]):
            raise ValueError(f"{descriptions[0]!r} of view {view} must precede the columns of later views.")

        for description in descriptions:
            if view != FIRST_VIEW:
                description = LaterFeature(description)
                description.view = view
            self.descriptions += (description,)
        return column
