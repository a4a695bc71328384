"""TODO."""

from collections.abc import Sequence
from operator import index
from typing import Any, TypeAlias

import numpy as np

from allocenv.core import Array

Seeds: TypeAlias = int | Sequence[int | None] | Array | None


def row_generators(seeds: Seeds, n: int) -> list[np.random.Generator | None]:
    """Return new generators for n rows; None for a row that keeps its own.

    An int seeds the whole batch: row b draws from `[seed, b]`. A sequence or an array has a seed, or None, for each
    row, which then begins as a single environment with that seed does.

    Raises:
        ValueError: the number of seeds is not n, or a seed is not an integer of at least 0.
    """
    if seeds is None:
        return [None] * n
    whole = whole_seed(seeds)
    if whole is not None:
        return [np.random.default_rng([whole, b]) for b in range(n)]
    each: list[Any] = list(seeds)  # type: ignore[arg-type]
    if len(each) != n:
        raise ValueError(f"Expected one seed a row, {n}, got {len(each)}.")
    return [None if seed is None else np.random.default_rng([checked_seed(seed), 0]) for seed in each]


def whole_seed(seeds: Any) -> int | None:
    """Return the one seed of a whole batch, or None where the rows have their own or there is none."""
    return checked_seed(seeds) if seeds is not None and np.ndim(seeds) == 0 else None


def checked_seed(seed: Any) -> int:
    """Return the seed as an int. Raises ValueError unless it is an integer of at least 0."""
    try:
        whole = index(seed)
    except TypeError:
        whole = -1
    if whole < 0:
        raise ValueError(f"Expected a seed that is a whole number from 0 on, got {seed!r}.")
    return whole
