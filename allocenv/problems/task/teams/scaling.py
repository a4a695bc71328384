"""The scaling of features."""

from allocenv.jit import kernel

TIME_UNIT = 0.1  # observed times are in tenths of the horizon

# The plain rules have time and slots to spare by design, which the features "pressure" and "load" would show as a
# reason to wait. So they are held at the ends of their ranges: every task is pressing, and the fleet is large enough.
PLAIN_PRESSURE = 2.0
PLAIN_LOAD = -2.0


@kernel
def clip(value: float, low: float, high: float) -> float:
    """Return the value limited to [low, high]."""
    return min(max(value, low), high)
