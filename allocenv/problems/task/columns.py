"""Named columns for feature arrays, and feature scaling."""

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
