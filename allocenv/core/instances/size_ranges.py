"""Sizes of generated instances, given as a number or as a range to sample from."""

import numpy as np

from allocenv.utils.errors import UserError

Range = tuple[int, int]  # inclusive
Size = int | tuple[int, ...]  # as a user gives it: a number, or (low, high)


def as_range(name: str, size: Size) -> Range:
    """Return the value of the parameter `n_NAME` as a range. Raises UserError if it is malformed."""
    ends = (size, size) if isinstance(size, int) else tuple(size)
    if len(ends) != 2 or not all(isinstance(end, int) for end in ends):
        raise UserError(f"Expected n_{name} to be a number or a (low, high) pair, got {size!r}.")
    return ends[0], ends[1]


def sample_size(rng: np.random.Generator, low: int, high: int) -> int:
    """Return a size from `low` to `high`, inclusive. A fixed size draws no random number."""
    return low if low == high else int(rng.integers(low, high + 1))
