"""Named columns for feature arrays, and feature scaling."""

import numpy as np

from allocenv.jit import kernel

TIME_UNIT = 0.1  # observed times are in tenths of the horizon


class Columns:
    """The columns of a feature array, in order. Pretrained weights depend on that order, so add new ones at the end.

    Args:
        descriptions: the initial column descriptions, for an array that extends another one.
    """

    def __init__(self, descriptions: tuple[str, ...] = ()) -> None:
        self.descriptions = descriptions

    def add(self, description: str) -> int:
        """Append a column and return its index, which kernels can use as a constant."""
        self.descriptions += (description,)
        return len(self.descriptions) - 1


@kernel
def clip(value: float, low: float, high: float) -> float:
    """Return the value limited to [low, high]."""
    return min(max(value, low), high)


@kernel
def to_unit(value: float, limit: float) -> float:
    """Map [0, limit] to [0, 1], and clip values outside."""
    return min(max(value, 0.0), limit) / limit


@kernel
def to_signed_unit(value: float, limit: float) -> float:
    """Map [-limit, limit] to [-1, 1], and clip values outside."""
    return min(max(value, -limit), limit) / limit


@kernel
def unit_ratio(numerator: float, denominator: float) -> float:
    """Return the ratio clipped to [0, 1]; 0 unless both numbers are finite and the denominator is positive."""
    if not np.isfinite(numerator) or not np.isfinite(denominator) or denominator <= 0.0:
        return 0.0
    return min(max(numerator / denominator, 0.0), 1.0)


@kernel
def log_ratio(numerator: float, denominator: float, limit: float) -> float:
    """Return log2 of the ratio, mapped from [-limit, limit] to [-1, 1]."""
    if numerator <= 0.0:
        return -1.0
    if denominator <= 0.0:
        return 1.0
    return to_signed_unit(np.log2(numerator / denominator), limit)
