"""The scaling of features."""

from allocenv.jit import kernel

TIME_UNIT = 0.1  # observed times are in tenths of the horizon


@kernel
def clip(value: float, low: float, high: float) -> float:
    """Return the value limited to [low, high]."""
    return min(max(value, low), high)
